//! Carries out the requests.

use super::guest::Guests;
use super::perf::{self, Found};
use super::reservations::{self, Reservations};
use super::room::Slices;
use super::starters::unless_absent;
use super::status::{self, PID_DIR};
use super::streams;
use super::wire::{Answer, Reply, Request, Setting};
use super::working_sets::WorkingSets;
use std::io;
use std::os::fd::RawFd;
use std::path::Path;
use std::time::Duration;

/// The default serves its own process, which has no more rights than its caller and so takes any process for a guest.
#[derive(Debug, Default)]
pub(super) struct Service {
    guests: Guests,
    found: Option<Found>,
    reservations: Option<Reservations>,
    working_sets: Option<WorkingSets>,
    slices: Slices,
}

impl Service {
    /// Serves other processes, for the guests that have a pid file in this directory, and those of Proxmox and Incus.
    pub(super) fn of_libvirt(pid_dir: &Path) -> Self {
        // An earlier helper may have protected guests.
        let mut slices = Slices::default();
        slices.watch();
        Self {
            slices,
            guests: Guests::of_libvirt(pid_dir),
            found: None,
            reservations: Some(Reservations::new()),
            working_sets: Some(WorkingSets::new(pid_dir)),
        }
    }

    /// `client` is the connection that a reservation ends with.
    pub(super) fn answer(&mut self, request: &Request, client: RawFd) -> io::Result<Reply> {
        let answer = match *request {
            Request::Probe => Answer::Found(self.probe()),
            Request::Counters { pid, tid, guest_only } => {
                let thread = self.guests.get(pid)?.thread(tid)?;
                let events = self.probe().hardware.map_err(io::Error::from_raw_os_error)?;
                let files = thread.open(|tid| perf::open_counters(tid, &events, guest_only))?;
                return Ok((Answer::Counters(events), files));
            }
            Request::Switches { pid, tid, is_sampling } => {
                let thread = self.guests.get(pid)?.thread(tid)?;
                return Ok((Answer::Done, vec![thread.open(|tid| perf::open_switches(tid, is_sampling))?]));
            }
            Request::Scheduler { cpu } => {
                return perf::open_scheduler(cpu).map(|(format, files)| (Answer::Format(format), files));
            }
            Request::Energy => {
                let (files, scales) = perf::open_energy().into_iter().unzip();
                return Ok((Answer::Scales(scales), files));
            }
            Request::WorkingSets => {
                let sets = self.working_sets.as_mut();
                sets.ok_or_else(|| io::Error::other("they need trimtab-helper.service"))?
                    .go_on()
                    .map(|()| Answer::Done)?
            }
            Request::Follow { pid, ref before } => {
                let before = before.parse().map_err(|_| io::Error::other("that is no list of CPUs"))?;
                self.guests.get(pid)?.follow_main_thread(&before).map(|()| Answer::Done)?
            }
            Request::Set { pid, ref setting } => {
                if matches!(setting, Setting::Protection(_)) {
                    self.slices.watch();
                }
                self.guests.get(pid)?.set(setting).map(|()| Answer::Done)?
            }
            Request::Taps { pid } => Answer::Taps(self.guests.get(pid)?.taps()),
            Request::Status { pid, ref name } => {
                self.guests.get(pid)?;
                return Ok((Answer::Done, vec![status::open(Path::new(PID_DIR), name, pid)?]));
            }
            Request::BoundStreams { pid } => {
                streams::bound(&*self.guests.get(pid)?).map(|()| Answer::Done)?
            }
            Request::Reservation { pid } => self.reservation(pid)?,
            Request::Reserve { pid, runtime_us } => {
                let all = self.reservations.as_mut();
                let all =
                    all.ok_or_else(|| io::Error::other("a reservation needs trimtab-helper.service"))?;
                all.reserve(self.guests.get(pid)?, runtime_us, client).map(|()| Answer::Done)?
            }
            Request::Release { pid } => {
                self.reservations.iter_mut().for_each(|all| all.release(|lease| lease.pid() == pid));
                // A process that has ended has no reservation.
                unless_absent(self.guests.get(pid))?
                    .map_or(Ok(()), |guest| reservations::end(&guest))
                    .map(|()| Answer::Done)?
            }
        };
        Ok((answer, Vec::new()))
    }

    /// Only a denial is probed again, since the admin can lift it.
    fn probe(&mut self) -> Found {
        self.found.take_if(|found| found.software.is_err());
        self.found.get_or_insert_with(perf::probe).clone()
    }

    fn reservation(&mut self, pid: i32) -> io::Result<Answer> {
        let vcpus = self.guests.get(pid)?.vcpus();
        let leased = self.reservations.as_ref().and_then(|all| all.runtime_us(pid));
        Ok(match leased.or_else(|| reservations::left_on(&vcpus)) {
            Some(runtime_us) => Answer::Reserved(runtime_us),
            None if self.reservations.is_some() && reservations::check(&vcpus).is_ok() => Answer::Reservable,
            None => Answer::Unreservable,
        })
    }

    /// Does what is due for the reservations and the slices, and returns the time until it has to be called again.
    pub(super) fn tend(&mut self) -> Option<Duration> {
        let reservations = self.reservations.as_mut().and_then(Reservations::tend);
        reservations.into_iter().chain(self.slices.tend()).min()
    }

    /// Ends the reservations of a connection.
    pub(super) fn end_leases(&mut self, client: RawFd) {
        self.reservations.iter_mut().for_each(|all| all.release(|lease| lease.client == client));
    }
}
