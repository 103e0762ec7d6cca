//! Decides whether a guest can change hosts without losing anything, and which of its disks are copied where.
//!
//! The source reports an [`Inventory`], the target its [`Findings`], and [`judge`] decides. Whatever they do not show to be safe
//! keeps the guest where it is. Reasons are written to follow the target's name, which they call "there".
//!
//! Must not: advise anything that loses data when it is followed to the letter.

mod access;
mod cpu;
mod disks;
mod media;
mod reasons;
mod report;
mod sight;
mod state;

pub use cpu::Cpu;
pub use disks::{file_names, reserve_bytes};
pub use report::{
    Definition, Disk, DiskCopy, Export, Findings, Inventory, Layer, Listener, Medium, Need, OldCopy, Passage,
    Pool, Presence, Request, Response, Role, Source, Tie, Twin, Unwritable,
};
pub use sight::{Found, Likeness, Mount, Server, Sight, Stamp};
pub use state::{new_nvram, own_nvram};

use crate::channel::PARALLEL_QEMU;
use reasons::Reasons;

/// The part of [`judge`] that needs no target, so that no host is asked about a guest that none could take.
///
/// # Errors
/// What ties the guest to its host, and what would help.
pub fn judge_alone(guest: &Inventory) -> Result<(), String> {
    let mut reasons = Reasons::new(guest);
    for Tie { token, why } in &guest.ties {
        match token {
            Some(token) => reasons.unless_allowed(token, why),
            None => reasons.add(why.clone()),
        }
    }
    for presence in guest.needs.values() {
        if let Presence::EndsAtHost(name) = presence {
            let why = format!(
                "its network {name} ends at this host, so it would lose its neighbours and connections: put it on a bridge"
            );
            reasons.unless_allowed(&format!("network:{name}"), &why);
        }
    }
    reasons.end()
}

/// Decides on one guest and one target.
///
/// # Errors
/// Why the guest stays, and what would help.
pub fn judge(guest: &Inventory, there: &Findings) -> Result<Passage, String> {
    judge_alone(guest)?;
    let mut reasons = Reasons::new(guest);
    if let Some(Err(why)) = guest.cpu.as_ref().map(|cpu| cpu.fits(&there.cpu)) {
        reasons.unless_allowed("cpu", &format!("{why}: give it a named CPU model"));
    }
    judge_twin(there, &mut reasons);
    judge_needs(there, &mut reasons);
    judge_display(there, &mut reasons);
    access::judge(there, &mut reasons);
    let (copies, vouches) = disks::judge(there, &mut reasons);
    let nvram = state::judge_nvram(there, &mut reasons);
    state::judge_tpm(there, &mut reasons);
    let ejected = guest.disks.iter().filter(|disk| media::is_ejected(disk, guest, there));
    let ejected = ejected.map(|disk| disk.chain[0].source.clone()).collect();
    let (takes_streams, is_defined) = (there.qemu >= PARALLEL_QEMU, there.is_defined);
    reasons.end().map(|()| Passage { copies, vouches, nvram, ejected, takes_streams, is_defined })
}

fn judge_twin(there: &Findings, reasons: &mut Reasons<'_>) {
    let why = match there.twin {
        None => return,
        Some(Twin::Name) => "another guest there has its name: rename one of them",
        Some(Twin::Active) => "a guest with its UUID is active there",
        Some(Twin::Renamed) => "a guest with its UUID is defined there under another name",
        // The next start would continue from that memory, on disks that have changed since.
        Some(Twin::Saved) => "a guest with its UUID has a managed save there",
    };
    reasons.add(why.to_owned());
}

fn judge_needs(there: &Findings, reasons: &mut Reasons<'_>) {
    for (need, here) in &reasons.guest.needs {
        match there.needs.get(need) {
            Some(Presence::EndsAtHost(name)) => {
                let why = format!("its network {name} ends at that host, so it would lose its neighbours");
                reasons.unless_allowed(&format!("network:{name}"), &why);
            }
            // What the source does not find either is hidden from the daemons. libvirt refuses the guest if it is missing.
            Some(Presence::Missing) if *here != Presence::Missing || matches!(need, Need::Network(_)) => {
                reasons.add(format!("{need} is missing there"));
            }
            _ => {}
        }
    }
}

fn judge_display(there: &Findings, reasons: &mut Reasons<'_>) {
    for listener in &there.unavailable {
        let why = match listener {
            Listener::Address(address) => format!(
                "its display listens on {address}, which that host lacks: set the address in each host's qemu.conf instead"
            ),
            Listener::Port(port) => {
                format!("the port {port} of its display is taken there: set autoport='yes'")
            }
        };
        reasons.unless_allowed("listen", &why);
    }
}
