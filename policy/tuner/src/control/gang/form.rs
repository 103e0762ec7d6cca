//! The two knobs by which a gang can take turns, and which of them it gets.
//!
//! A quota works with any pins, and its periods can follow the wall clock. But the kernel applies it well only in long periods, so it stops
//! the gang, and whoever needs the gang's CPUs, for tens of milliseconds. A reservation has turns as short as the kernel's own time
//! slices, but its vCPUs cannot be pinned. So it is used where somebody's tail of latency is at stake.

use super::{FAMILY, NO_LIMIT, PERIOD_US, QUOTA, RESERVATION, RESERVATION_PERIOD_US};
use crate::control::priority;
use crate::host::{Guest, Host};
use crate::knob::Knob;
use crate::reach;

/// How a gang takes turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// High shares, and a limit on the whole guest.
    Quota,
    /// `SCHED_DEADLINE` for each vCPU.
    Reservation,
}

/// The number of the guest's vCPUs that have to run together.
pub(super) fn ranks(guest: &Guest) -> f64 {
    f64::from(
        Some(guest.finding.features.busy_vcpus()).filter(|busy| *busy > 1).unwrap_or(guest.known_vcpus()),
    )
}

/// The guests on the gang's CPUs, itself included, whose tail is guarded and would not be protected by high shares.
pub(super) fn exposed<'h>(host: &'h Host, gang: &Guest) -> Vec<&'h Guest> {
    let is_exposed = |guest: &&Guest| guest.finding.features.has_tail && !priority::is_light(host, guest);
    let mut guests: Vec<&Guest> = host.present().filter(is_exposed).collect();
    if !guests.is_empty() {
        let near = reach::around(host, [gang.id].into(), &[]);
        guests.retain(|guest| near.contains(&guest.id));
    }
    guests
}

impl Form {
    const ALL: [Self; 2] = [Self::Reservation, Self::Quota];

    pub(super) fn knob(self) -> Knob {
        match self {
            Self::Quota => QUOTA,
            Self::Reservation => RESERVATION,
        }
    }

    pub(super) fn of_knob(knob: Knob) -> Option<Self> {
        Self::ALL.into_iter().find(|form| form.knob() == knob)
    }

    /// The form in which the guest takes turns, or rests from them.
    pub(super) fn held(guest: &Guest) -> Option<Self> {
        Self::ALL.into_iter().find(|form| guest.knobs.is_owned_by(form.knob(), FAMILY.name))
    }

    /// The form that the gang's turns need now.
    ///
    /// # Errors
    /// Why neither will do, worded to follow the family's name.
    pub(super) fn needed(host: &Host, gang: &Guest) -> Result<Self, String> {
        // The turns of a job's nodes must begin by the clock, and be long enough for messages between hosts.
        let may_reserve = !gang.is_node && gang.knobs.values.contains_key(&RESERVATION);
        if may_reserve && Self::held(gang) == Some(Self::Reservation) {
            return Ok(Self::Reservation);
        }
        let exposed = exposed(host, gang);
        if let Some(Guest { name, .. }) = exposed.iter().find(|guest| guest.stalls.is_none()) {
            return Err(format!(
                "could stall {name}, which answers packets and whose stalls are not measured"
            ));
        }
        if may_reserve && !exposed.is_empty() {
            return Ok(Self::Reservation);
        }
        let cpus = host.topology.cpus.len() as f64;
        match exposed.iter().find(|guest| guest.id == gang.id || ranks(gang) + ranks(guest) > cpus) {
            None => Ok(Self::Quota),
            Some(Guest { name, .. }) => Err(format!(
                "would stall {name}, which answers packets: short turns need the helper, and a job that is on one host and not pinned"
            )),
        }
    }

    /// The CPUs that the guest has for each microsecond of the knob, and those that it takes besides: only vCPUs are reserved.
    fn scale(self, guest: &Guest) -> (f64, f64) {
        match self {
            Self::Quota => (1.0 / PERIOD_US as f64, 0.0),
            Self::Reservation => {
                (ranks(guest) / RESERVATION_PERIOD_US as f64, guest.finding.features.service().0)
            }
        }
    }

    /// The knob's value for so many CPUs, in steps that are finer than any refit.
    pub(super) fn value(self, guest: &Guest, cpus: f64) -> i64 {
        let (per_us, besides) = self.scale(guest);
        self.rounded((cpus - besides) / per_us)
    }

    /// The CPUs that the knob's present value gives the guest, unless it rests.
    pub(super) fn cpus(self, guest: &Guest) -> Option<f64> {
        self.limit(guest).map(|us| self.cpus_at(guest, us))
    }

    /// The CPUs that this value of the knob gives the guest.
    pub(super) fn cpus_at(self, guest: &Guest, us: i64) -> f64 {
        let (per_us, besides) = self.scale(guest);
        us as f64 * per_us + besides
    }

    /// The kernel takes no quota below 1 ms (`min_cfs_quota_period` in kernel/sched/core.c), and the helper no reservation below half of that.
    /// At a reload, systemd rounds a scope's quota to whole milliseconds.
    pub(super) fn rounded(self, us: f64) -> i64 {
        let (step, least) = if self == Self::Quota { (1_000, 1_000) } else { (20, 500) };
        ((us / step as f64).round() as i64 * step).max(least)
    }

    /// The knob's value on the guest, unless it rests.
    pub(super) fn limit(self, guest: &Guest) -> Option<i64> {
        guest.knobs.number(self.knob()).filter(|value| *value != NO_LIMIT)
    }
}
