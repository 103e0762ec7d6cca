//! All that takes a capability: opening perf events, measuring working sets, and setting the guests' threads and cgroups.
//! docs/reference/TRUST.md has the promises.
//!
//! `service` does it, in `trimtabd --helper` for the packaged daemon, and else in the caller's own process as far as that is allowed.
//! [`Helper`] is the caller's end of both. Must not: use another module of the daemon, or take an event or a policy from the caller.

mod damon;
mod deadline;
pub mod group;
mod guest;
mod link;
pub mod memory;
pub mod perf;
mod reservations;
mod room;
mod server;
mod service;
mod starters;
mod status;
mod streams;
#[cfg(test)]
mod tests;
mod wire;
mod working_sets;

pub use server::{end_reservations, serve};
pub use starters::{Starter, guests_without_libvirt};
pub use wire::Setting;
pub use working_sets::working_set_kib;

use link::Link;
use perf::{Found, Group, TraceFormat};
use service::Service;
use std::io::{self, ErrorKind, Seek as _};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use trimtab_base::topology::CpuSet;
use wire::{Answer, Reply, Request};

/// The units set this variable to the path of trimtab-helper.socket.
const SOCKET: &str = "TRIMTAB_HELPER";

/// Where the privileged work is done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// In the process behind this socket.
    Socket(PathBuf),
    /// In this process. It makes no reservations, since nobody would end them if it were killed.
    #[default]
    Here,
    /// Nowhere.
    Off,
}

impl Place {
    /// The place that the environment names, unless `sensors.helper` is off.
    pub fn find(is_on: bool) -> Self {
        match std::env::var_os(SOCKET) {
            _ if !is_on => Self::Off,
            Some(socket) => Self::Socket(socket.into()),
            None => Self::Here,
        }
    }
}

/// One connection to the helper, which its clones share. It is made when it is needed, and made again after the helper has ended.
#[derive(Clone, Debug, Default)]
pub struct Helper {
    place: Place,
    patience: Duration,
    link: Arc<Mutex<Link>>,
    here: Arc<Mutex<Service>>,
}

impl PartialEq for Helper {
    fn eq(&self, other: &Self) -> bool {
        (&self.place, self.patience) == (&other.place, other.patience)
    }
}

impl Eq for Helper {}

/// Whether a call has failed because the helper is off or does not answer, and not because the request was refused.
pub fn is_away(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotConnected
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn unexpected() -> io::Error {
    io::Error::other("the helper has answered another question")
}

/// Every call fails with the kernel's error, if the thread is no guest's, or if the helper [`is_away`].
impl Helper {
    /// A call waits for at most `patience`. After that, further calls fail at once until its answer has come.
    pub fn new(place: Place, patience: Duration) -> Self {
        Self { place, patience, ..Self::default() }
    }

    fn ask(&self, request: &Request) -> io::Result<Reply> {
        match &self.place {
            Place::Socket(path) => lock(&self.link).ask(path, self.patience, request),
            Place::Here => lock(&self.here).answer(request, 0),
            Place::Off => Err(io::Error::new(ErrorKind::NotConnected, "sensors.helper is false")),
        }
    }

    /// How long a call waits.
    pub fn patience(&self) -> Duration {
        self.patience
    }

    /// Whether it is meant to change other users' processes, whether or not it answers now.
    pub fn is_privileged(&self) -> bool {
        match self.place {
            Place::Socket(_) => true,
            Place::Here => rustix::process::geteuid().is_root(),
            Place::Off => false,
        }
    }

    /// Its state for `trimtabctl status`, as of the last call.
    pub fn status(&self) -> String {
        const LOST: &str = "no reservations for gangs, and qemu's own threads may stay pinned";
        match (&self.place, lock(&self.link).failure()) {
            (Place::Socket(_), None) => "on".to_owned(),
            (Place::Socket(_), Some(why)) => format!("off: {why}; no perf events, {LOST}"),
            (Place::Off, _) => format!("off: by configuration; no perf events, {LOST}"),
            (Place::Here, _) => format!("off: only the packaged service has it; {LOST}"),
        }
    }

    /// Finds out which perf events can be opened.
    pub fn probe(&self) -> io::Result<Found> {
        match self.ask(&Request::Probe)? {
            (Answer::Found(found), _) => Ok(found),
            _ => Err(unexpected()),
        }
    }

    /// Opens the hardware counters of a thread of the qemu `pid`.
    pub fn counters(&self, pid: i32, tid: i32, guest_only: bool) -> io::Result<Group> {
        match self.ask(&Request::Counters { pid, tid, guest_only })? {
            (Answer::Counters(events), files) => Ok(Group::new(events, files)),
            _ => Err(unexpected()),
        }
    }

    /// Opens the event that records a thread's context switches, and if `is_sampling` where it runs.
    pub fn switches(&self, pid: i32, tid: i32, is_sampling: bool) -> io::Result<OwnedFd> {
        self.ask(&Request::Switches { pid, tid, is_sampling })?.1.pop().ok_or_else(unexpected)
    }

    /// Opens the tracepoints of a CPU's context switches and of its wake-ups, for all threads of the host.
    pub fn scheduler(&self, cpu: u32) -> io::Result<(TraceFormat, [OwnedFd; 2])> {
        match self.ask(&Request::Scheduler { cpu })? {
            (Answer::Format(format), files) => Ok((format, files.try_into().map_err(|_| unexpected())?)),
            _ => Err(unexpected()),
        }
    }

    /// Opens the energy counters of the CPUs and the memory. Each comes with its joules per count.
    pub fn energy(&self) -> io::Result<Vec<(OwnedFd, f64)>> {
        match self.ask(&Request::Energy)? {
            (Answer::Scales(scales), files) => Ok(files.into_iter().zip(scales).collect()),
            _ => Err(unexpected()),
        }
    }

    /// Has the measurement of working sets go on, and fails if its last round has. [`working_set_kib`] has the results.
    pub fn measure_working_sets(&self) -> io::Result<()> {
        self.ask(&Request::WorkingSets).map(drop)
    }

    /// Gives the affinity of qemu's main thread to those of its companions that still have the one that it had `before`.
    pub fn follow_emulator(&self, pid: i32, before: &CpuSet) -> io::Result<()> {
        self.ask(&Request::Follow { pid, before: before.to_string() }).map(drop)
    }

    /// Whether a change that has failed so may have taken effect, because the helper or systemd has not answered.
    pub fn is_in_doubt(&self, error: &io::Error) -> bool {
        self.is_privileged() && (is_away(error) || error.kind() == ErrorKind::TimedOut)
    }

    /// Changes a setting of the guest. A failure may be [in doubt](Self::is_in_doubt).
    pub fn set(&self, pid: i32, setting: Setting) -> io::Result<()> {
        self.ask(&Request::Set { pid, setting }).map(drop)
    }

    /// The names of the tap devices that the guest's qemu has open.
    pub fn taps(&self, pid: i32) -> io::Result<Vec<String>> {
        match self.ask(&Request::Taps { pid })? {
            (Answer::Taps(names), _) => Ok(names),
            _ => Err(unexpected()),
        }
    }

    /// Has the connections of the guest's migration fail once their link has been dead for as long as libvirt waits.
    pub fn bound_streams(&self, pid: i32) -> io::Result<()> {
        self.ask(&Request::BoundStreams { pid }).map(drop)
    }

    /// libvirt's `<domstatus>` of the guest `name`, without passwords.
    pub fn libvirt_status(&self, pid: i32, name: String) -> io::Result<String> {
        let mut file =
            std::fs::File::from(self.ask(&Request::Status { pid, name })?.1.pop().ok_or_else(unexpected)?);
        file.rewind()?;
        io::read_to_string(file)
    }

    /// The guest's reservation in microseconds for each vCPU: `Some(None)` if it has none, and `None` if it cannot have one either.
    pub fn reservation(&self, pid: i32) -> Option<Option<u64>> {
        let request = Request::Reservation { pid };
        // Without a helper, a reservation that a dead one has left is still seen.
        match self.ask(&request).or_else(|_| lock(&self.here).answer(&request, 0)) {
            Ok((Answer::Reserved(runtime_us), _)) => Some(Some(runtime_us)),
            Ok((Answer::Reservable, _)) => Some(None),
            _ => None,
        }
    }

    /// Reserves this time for all of the guest's vCPUs or for none. The reservation ends with this connection at the latest.
    pub fn reserve(&self, pid: i32, runtime_us: u64) -> io::Result<()> {
        self.ask(&Request::Reserve { pid, runtime_us }).map(drop)
    }

    /// Ends the guest's reservation. If no thread has one, that needs neither a helper nor a capability.
    pub fn release(&self, pid: i32) -> io::Result<()> {
        let request = Request::Release { pid };
        self.ask(&request).or_else(|_| lock(&self.here).answer(&request, 0)).map(drop)
    }
}
