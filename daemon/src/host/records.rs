//! The records of held knobs, one file for each process, on a tmpfs. They outlive the daemon, but neither the guest nor the boot.

use super::Process;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use std::fs::Permissions;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use trimtab_cli::file;

/// The record of a guest with 1,024 pinned vCPUs has a tenth of this.
const MAX_BYTES: u64 = 1 << 20;

/// The directory of the records.
#[derive(Debug)]
pub(crate) struct Records(pub(crate) PathBuf);

impl Records {
    fn path(&self, Process { pid, started }: Process) -> PathBuf {
        self.0.join(format!("{pid}-{started}.xml"))
    }

    /// The element that libvirt would keep in the guest's metadata.
    pub(crate) fn read(&self, process: Process) -> io::Result<Option<String>> {
        match file::read_to_string(self.path(process), MAX_BYTES) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            text => text.map(Some),
        }
    }

    /// The service must be able to read what `trimtabd --restore` has written as root, with any umask. The directory keeps others out.
    pub(crate) fn write(&self, process: Process, xml: &str) -> io::Result<()> {
        let (path, mode) = (self.path(process), 0o644);
        let mut new = file::beside(&path, mode)?;
        new.as_file().set_permissions(Permissions::from_mode(mode))?;
        new.write_all(xml.as_bytes())?;
        file::persist(new, &path)
    }

    /// Deletes the records of processes that have ended.
    ///
    /// # Errors
    /// A record's process exists, and /proc hides it.
    pub(crate) fn sweep(&self) -> io::Result<()> {
        for path in std::fs::read_dir(&self.0).into_iter().flatten().flatten().map(|entry| entry.path()) {
            let number = path.file_name().and_then(|name| name.to_str()?.split_once('-')?.0.parse().ok());
            let Some(pid) = number.and_then(Pid::from_raw) else { continue };
            match Process::of(pid.as_raw_pid()) {
                Some(process) if self.path(process) == path => {}
                None if test_kill_process(pid) != Err(Errno::SRCH) => {
                    return Err(io::Error::other(format!("/proc hides process {pid}, which has been tuned")));
                }
                _ => drop(std::fs::remove_file(&path)),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_lasts_as_long_as_its_process() {
        let dir = tempfile::tempdir().unwrap();
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let (records, process) =
            (Records(dir.path().to_owned()), Process::of(child.id().cast_signed()).unwrap());
        let earlier = Process { started: process.started - 1, ..process };
        records.write(earlier, "another's").unwrap();
        assert_eq!(records.read(process).unwrap(), None);
        records.write(process, "<held/>").unwrap();
        records.sweep().unwrap();
        assert_eq!(
            [process, earlier].map(|of| records.read(of).unwrap()),
            [Some("<held/>".to_owned()), None]
        );
        child.kill().unwrap();
        child.wait().unwrap();
        records.sweep().unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
