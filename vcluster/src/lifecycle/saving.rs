//! Whether the memory of a cluster's nodes may be saved.

use crate::config::Park;
use crate::error::{Error, Result};
use crate::record::Record;

/// Checks what can be known about parking a cluster without asking the hosts.
pub(crate) fn check_parkable(record: &Record, park: &Park) -> Result<()> {
    check_saveable(record, park).map_err(|why| Error::Unparkable(record.name.clone(), why))
}

/// Checks what can be known about checkpoints of a cluster without asking the hosts.
pub(crate) fn check_copyable(record: &Record, park: &Park) -> Result<()> {
    let checked = if record.shared && !record.slurm {
        Err("it mounts shared directories, whose files would not go back to a checkpoint with it; \
             start it from another directory, or with --out")
    } else {
        check_saveable(record, park)
    };
    checked.map_err(|why| Error::NoCheckpoint(record.name.clone(), why))
}

/// Says why the memory of a cluster's nodes is not to be saved, if that is so.
fn check_saveable(record: &Record, park: &Park) -> Result<(), &'static str> {
    let why = if let Some(tie) = record.tie() {
        tie
    } else if record.slurm {
        "it is a Slurm node, and slurmctld would kill the jobs of a silent node after SlurmdTimeout"
    } else if record.shared {
        "it mounts shared directories, and could not be restored if one of its open files were deleted or renamed; \
         start it from another directory, or with --out"
    } else if park.dir.as_os_str().is_empty() {
        "the admin has not set park.dir in vcluster.toml"
    } else {
        return Ok(());
    };
    Err(why)
}
