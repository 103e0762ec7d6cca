//! Writes the knobs of one guest in a way that can safely be repeated and undone.
//!
//! A turn first checks that the guest responds and has no job. It saves the original values in the guest's metadata and
//! reads them back, because only knobs recorded there may be changed. It skips knobs that someone else has changed
//! since the step was planned, writes the others (live only) and reads them back.
//!
//! `Refused` means that the knob is unchanged, and `Unknown` that this could not be determined. Retrying is up to the
//! engine.

use crate::libvirt::held::{self, Saved};
use crate::libvirt::{Hypervisor, LibvirtError, Metadata, online_cpus};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::decision::{Outcome, Step, Turn};
use trimtab_tuner::family::Families;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::CpuGroups;

/// How often to ask a briefly busy guest again. Giving up at once would count against the plan.
const BUSY_TRIES: usize = 5;
const BUSY_DELAY: Duration = Duration::from_millis(200);

/// Turns knobs through libvirt.
#[derive(Debug)]
pub struct Actuator<H> {
    hypervisor: Arc<H>,
    sys_root: PathBuf,
    groups: CpuGroups,
}

impl<H> Clone for Actuator<H> {
    fn clone(&self) -> Self {
        Self { hypervisor: self.hypervisor.clone(), sys_root: self.sys_root.clone(), groups: self.groups }
    }
}

/// The result of a turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turned {
    /// Whether the guest's metadata now has the requested record.
    pub saved: bool,
    /// The outcome of each step.
    pub outcomes: Vec<Outcome>,
}

/// Whether a failed call may nevertheless have taken effect.
fn may_have_succeeded(error: &LibvirtError) -> bool {
    matches!(error, LibvirtError::Timeout { .. } | LibvirtError::Away(_))
}

impl<H: Hypervisor> Actuator<H> {
    /// Creates an actuator. `sys_root` is `/sys`, or a test fixture.
    pub fn new(hypervisor: Arc<H>, sys_root: PathBuf) -> Self {
        Self { hypervisor, sys_root, groups: CpuGroups::None }
    }

    /// Sets the cgroup version of the host's CPU controller.
    #[must_use]
    pub fn with_groups(self, groups: CpuGroups) -> Self {
        Self { groups, ..self }
    }

    /// The connection to libvirt.
    pub fn hypervisor(&self) -> &H {
        &self.hypervisor
    }

    /// The host's online CPUs; empty if they cannot be read.
    pub fn online(&self) -> CpuSet {
        online_cpus(&self.sys_root).unwrap_or_default()
    }

    /// Reads the guest's metadata: the admin's settings and Trimtab's record of held knobs. Logs invalid entries.
    ///
    /// # Errors
    /// The libvirt call failed.
    pub async fn carried(&self, id: GuestId, name: &str) -> Result<(Metadata, Saved), LibvirtError> {
        let metadata = self.hypervisor.metadata(id).await?;
        let saved = held::read(id, name, metadata.held.as_deref(), &self.online(), self.groups);
        Ok((metadata, saved))
    }

    /// Saves the record, then applies the steps. Idempotent, and bounded by the libvirt timeouts.
    pub async fn turn(&self, turn: &Turn) -> Turned {
        let refused =
            |why: String| Turned { saved: false, outcomes: vec![Outcome::Refused(why); turn.steps.len()] };
        let mut job = self.hypervisor.job_active(turn.guest).await;
        for _ in 0..BUSY_TRIES {
            if !matches!(job, Err(LibvirtError::Busy { .. } | LibvirtError::NoSlot { .. })) {
                break;
            }
            tokio::time::sleep(BUSY_DELAY).await;
            job = self.hypervisor.job_active(turn.guest).await;
        }
        match job {
            Ok(false) => {}
            Ok(true) => return refused("a libvirt job (migration, backup, ...) is active".to_owned()),
            Err(error) => return refused(error.to_string()),
        }
        let saved = match &turn.save {
            None => Ok(()),
            Some(record) => {
                let xml = held::to_xml(record, &self.online(), self.groups);
                self.hypervisor.set_held(turn.guest, &xml).await
            }
        };
        if let Err(error) = &saved {
            tracing::warn!(%error, guest = turn.guest_name, "what its knobs were cannot be written into its metadata");
        }
        if turn.steps.is_empty() {
            return Turned { saved: saved.is_ok(), outcomes: Vec::new() };
        }
        let carried = self.carried(turn.guest, &turn.guest_name).await;
        let found = self.read(turn).await;
        match (carried, found) {
            (Ok((_, carried)), Ok(found)) => {
                let mut steps: Vec<(usize, &Step)> = turn.steps.iter().enumerate().collect();
                steps.sort_by_key(|(_, step)| !Families::default().goes_first(step));
                let mut written = BTreeMap::new();
                for (at, step) in steps {
                    written.insert(at, self.write_step(step, &carried, found.get(&step.knob)).await);
                }
                let written = written.into_values().collect();
                Turned { saved: saved.is_ok(), outcomes: self.verify(turn, &found, written).await }
            }
            (Err(error), _) | (_, Err(error)) => refused(error.to_string()),
        }
    }

    /// Reads only the knobs of the turn: a trial switches every few seconds, and libvirt's work is taken from the guests.
    async fn read(&self, turn: &Turn) -> Result<BTreeMap<Knob, KnobValue>, LibvirtError> {
        let wanted: Vec<Knob> = turn.steps.iter().map(|step| step.knob).collect();
        self.hypervisor.some_knobs(turn.guest, &wanted).await
    }

    /// Whether `current` counts as `value`. Some numeric knobs, such as the balloon, drift by themselves.
    fn is_at(&self, knob: Knob, value: &KnobValue, current: &KnobValue) -> bool {
        let drifts =
            || value.number().is_some() && Families::default().same(knob, value, current, &self.online());
        value == current || drifts()
    }

    /// Writes one knob. Returns `Ok(Some(_))` if libvirt did not confirm the write, and `Err` if it was refused.
    async fn write_step(
        &self,
        step: &Step,
        saved: &Saved,
        current: Option<&KnobValue>,
    ) -> Result<Option<LibvirtError>, Outcome> {
        let refused = |why: String| Err(Outcome::Refused(why));
        match current {
            None => return refused("the guest has no such knob".to_owned()),
            Some(current)
                if !self.is_at(step.knob, &step.from, current)
                    && !self.is_at(step.knob, &step.to, current) =>
            {
                return refused(format!("somebody moved it: it is {current} and not {}", step.from));
            }
            Some(_) => {}
        }
        // Like the kernel, require only one online CPU: an original must be restorable even if some of its CPUs have
        // gone offline.
        if step.to.cpus().is_some_and(|cpus| cpus.and(&self.online()).is_empty()) {
            return refused(format!("CPU {} is not online", step.to));
        }
        let change = saved.permit(step).map_err(Outcome::Refused)?;
        // Write even if the value seems to be set already: for some threads only the effective value can be read.
        match self.hypervisor.set_knob(&change).await {
            Ok(()) => Ok(None),
            Err(error) if may_have_succeeded(&error) => Ok(Some(error)),
            Err(error) => refused(error.to_string()),
        }
    }

    /// Reads the knobs back to determine the outcome of each write.
    async fn verify(
        &self,
        turn: &Turn,
        before: &BTreeMap<Knob, KnobValue>,
        written: Vec<Result<Option<LibvirtError>, Outcome>>,
    ) -> Vec<Outcome> {
        if written.iter().all(Result::is_err) {
            return written.into_iter().filter_map(Result::err).collect();
        }
        let after = self.read(turn).await;
        let judge = |(step, written): (&Step, Result<Option<LibvirtError>, Outcome>)| {
            let unconfirmed = match written {
                Ok(unconfirmed) => unconfirmed,
                Err(outcome) => return outcome,
            };
            let reply =
                unconfirmed.as_ref().map_or_else(|| "libvirt has taken it".to_owned(), ToString::to_string);
            match after.as_ref().map(|knobs| knobs.get(&step.knob)) {
                Ok(Some(current)) if self.is_at(step.knob, &step.to, current) => {
                    if before.get(&step.knob) == Some(current) { Outcome::AlreadySo } else { Outcome::Done }
                }
                Ok(Some(current)) if unconfirmed.is_none() => {
                    Outcome::Refused(format!("{reply}, and it reads back as {current}"))
                }
                Ok(Some(current)) => Outcome::Unknown(format!("{reply}, and it reads back as {current}")),
                // A knob can vanish when it is reset: a guest-wide quota does if its vCPUs have quotas of their own.
                Ok(None) if unconfirmed.is_none() => Outcome::Done,
                Ok(None) => Outcome::Refused(format!("{reply}, and the knob is gone")),
                Err(error) => Outcome::Unknown(format!("{reply}, and it could not be read back: {error}")),
            }
        };
        turn.steps.iter().zip(written).map(judge).collect()
    }
}

#[cfg(test)]
mod tests;
