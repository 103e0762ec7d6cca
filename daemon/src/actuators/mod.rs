//! Writes the knobs of one guest in a way that can safely be repeated and undone.
//!
//! A batch first checks that the guest responds and has no job. It saves the original values in the guest's metadata, because only knobs
//! recorded there may be changed. It skips knobs that someone else has changed since the step was planned and those that need a knob whose
//! write has failed, and writes the others (live only). It reads back whatever libvirt's answers leave in doubt.
//!
//! `Refused` means that the knob is unchanged, and `Unknown` that this could not be determined. Retrying is up to the
//! reconciler.

use crate::libvirt::held::{self, Saved};
use crate::libvirt::{Found, Hypervisor, KnobValues, LibvirtError, Metadata, online_cpus};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::control::Families;
use trimtab_tuner::decision::{Batch, Outcome, Step};
use trimtab_tuner::knob::cpu::{PERIOD, PERIOD_US, QUOTA};
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::CpuGroups;

/// How often to ask a briefly busy guest again. Giving up at once would count against the plan.
const BUSY_TRIES: usize = 5;
const BUSY_DELAY: Duration = Duration::from_millis(200);

/// Writes knobs through libvirt.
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

/// The result of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// Whether the guest's metadata now has the requested record.
    pub saved: bool,
    /// The outcome of each step.
    pub outcomes: Vec<Outcome>,
}

impl Written {
    /// Why the batch has failed, if it has.
    pub fn failure(&self, batch: &Batch) -> Option<String> {
        let failed = batch.steps.iter().zip(&self.outcomes).find(|(_, outcome)| outcome.failure().is_some());
        let step = failed.map(|(step, outcome)| format!("{}: {outcome}", step.knob));
        step.or_else(|| (!self.saved).then(|| "its record cannot be saved".to_owned()))
    }
}

/// A write that is still to be read back, with the error if libvirt did not confirm it; or the outcome of one that changed nothing.
type Attempt = Result<Option<LibvirtError>, Outcome>;

/// Whether a failed call may nevertheless have taken effect.
fn may_have_succeeded(error: &LibvirtError) -> bool {
    matches!(error, LibvirtError::Timeout { .. } | LibvirtError::Away(_))
}

/// Whether the knob is sure to have the very value whose write libvirt has confirmed. The kernel takes a quota as it is or refuses it, but
/// one for another period is rounded. A pin may be narrowed, and a balloon may not follow.
fn is_exact(knob: Knob, found: &KnobValues) -> bool {
    knob == QUOTA && found.get(&PERIOD).is_none_or(|period| period.number() == Some(PERIOD_US))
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
        Ok(self.with_record(id, name, self.hypervisor.metadata(id).await?))
    }

    /// Reads the same, and the values of the guest's knobs.
    pub async fn carried_and_knobs(
        &self,
        id: GuestId,
        name: &str,
    ) -> (Result<(Metadata, Saved), LibvirtError>, Result<KnobValues, LibvirtError>) {
        let (metadata, knobs) = self.hypervisor.metadata_and_knobs(id).await;
        (metadata.map(|metadata| self.with_record(id, name, metadata)), knobs)
    }

    fn with_record(&self, id: GuestId, name: &str, metadata: Metadata) -> (Metadata, Saved) {
        let saved = held::read(id, name, metadata.held.as_deref(), &self.online(), self.groups);
        (metadata, saved)
    }

    /// Saves the record, then applies the steps. Idempotent, and bounded by the libvirt timeouts.
    pub async fn write(&self, batch: &Batch) -> Written {
        let written = self.attempt(batch).await;
        for (step, outcome) in batch.steps.iter().zip(&written.outcomes) {
            tracing::info!("{}: {} {} -> {}: {outcome}", step.guest_name, step.knob, step.from, step.to);
        }
        written
    }

    async fn attempt(&self, batch: &Batch) -> Written {
        let refused =
            |why: String| Written { saved: false, outcomes: vec![Outcome::Refused(why); batch.steps.len()] };
        let mut job = self.hypervisor.job_active(batch.guest).await;
        for _ in 0..BUSY_TRIES {
            if !matches!(job, Err(LibvirtError::Busy { .. } | LibvirtError::NoSlot { .. })) {
                break;
            }
            tokio::time::sleep(BUSY_DELAY).await;
            job = self.hypervisor.job_active(batch.guest).await;
        }
        match job {
            Ok(false) => {}
            Ok(true) => return refused("a libvirt job (migration, backup, ...) is active".to_owned()),
            Err(error) => return refused(error.to_string()),
        }
        let record = batch.save.as_ref().map(|record| held::to_xml(record, &self.online(), self.groups));
        let saved = match &record {
            None => Ok(()),
            Some(xml) => self.hypervisor.set_held(batch.guest, xml).await,
        };
        if let Err(error) = &saved {
            tracing::warn!(%error, guest = batch.guest_name, "what its knobs were cannot be written into its metadata");
        }
        if batch.steps.is_empty() {
            return Written { saved: saved.is_ok(), outcomes: Vec::new() };
        }
        let (id, name) = (batch.guest, &batch.guest_name);
        let carried = match record.filter(|_| saved.is_ok()) {
            Some(xml) => Ok(held::read(id, name, Some(&xml), &self.online(), self.groups)),
            None => self.carried(id, name).await.map(|(_, carried)| carried),
        };
        let found = self.read(batch).await;
        match (carried, found) {
            (Ok(carried), Ok(found)) => {
                let written = self.write_steps(batch, &carried, &found).await;
                Written { saved: saved.is_ok(), outcomes: self.verify(batch, &found.values, written).await }
            }
            (Err(error), _) | (_, Err(error)) => refused(error.to_string()),
        }
    }

    /// Reads only the knobs of the batch: a trial switches every few seconds, and libvirt's work is taken from the guests.
    async fn read(&self, batch: &Batch) -> Result<Found, LibvirtError> {
        let wanted: Vec<Knob> = batch.steps.iter().map(|step| step.knob).collect();
        self.hypervisor.some_knobs(batch.guest, &wanted).await
    }

    /// Whether `current` counts as `value`. Some numeric knobs, such as the balloon, drift by themselves.
    fn is_at(&self, knob: Knob, value: &KnobValue, current: &KnobValue) -> bool {
        let drifts =
            || value.number().is_some() && Families::default().same(knob, value, current, &self.online());
        value == current || drifts()
    }

    /// Writes the knobs in order, except those that need one whose write libvirt has not confirmed.
    async fn write_steps(&self, batch: &Batch, saved: &Saved, found: &Found) -> Vec<Attempt> {
        let (mut attempts, mut failed) = (Vec::new(), Vec::new());
        for step in &batch.steps {
            let attempt = match batch.needs.get(&step.knob).filter(|first| failed.contains(*first)) {
                Some(first) => Err(Outcome::Refused(format!("{first} has to be set first"))),
                None => self.write_step(step, saved, found).await,
            };
            failed.extend((!matches!(attempt, Ok(None) | Err(Outcome::AlreadySo))).then_some(step.knob));
            attempts.push(attempt);
        }
        attempts
    }

    async fn write_step(&self, step: &Step, saved: &Saved, found: &Found) -> Attempt {
        let refused = |why: String| Err(Outcome::Refused(why));
        let Some(current) = found.values.get(&step.knob) else {
            return refused("the guest has no such knob".to_owned());
        };
        let unanswered = saved.holdings().knobs.get(&step.knob).into_iter().flat_map(|held| &held.or);
        if ![&step.from, &step.to]
            .into_iter()
            .chain(unanswered)
            .any(|ours| self.is_at(step.knob, ours, current))
        {
            return refused(format!("somebody moved it: it is {current} and not {}", step.from));
        }
        // Like the kernel, require only one online CPU: an original must be restorable even if some of its CPUs have
        // gone offline.
        if step.to.cpus().is_some_and(|cpus| cpus.and(&self.online()).is_empty()) {
            return refused(format!("CPU {} is not online", step.to));
        }
        let change = saved.permit(step).map_err(Outcome::Refused)?;
        // Write even if the value seems to be set already: for some threads only the effective value can be read.
        match self.hypervisor.set_knob(&change, found).await {
            Ok(()) => Ok(None),
            Err(error) if may_have_succeeded(&error) => Ok(Some(error)),
            Err(_) if step.to.number().is_some() && *current == step.to => Err(Outcome::AlreadySo),
            Err(error) => refused(error.to_string()),
        }
    }

    /// Determines the outcome of each write, by reading the knobs back if one is in doubt.
    async fn verify(&self, batch: &Batch, before: &KnobValues, written: Vec<Attempt>) -> Vec<Outcome> {
        let is_in_doubt = |(step, written): (&Step, &Attempt)| {
            written.as_ref().is_ok_and(|unconfirmed| unconfirmed.is_some() || !is_exact(step.knob, before))
        };
        let after = if batch.steps.iter().zip(&written).any(is_in_doubt) {
            self.read(batch).await.map(|found| found.values)
        } else {
            Ok(batch.steps.iter().map(|step| (step.knob, step.to.clone())).collect())
        };
        let judge = |(step, written): (&Step, Attempt)| {
            let unconfirmed = match written {
                Ok(unconfirmed) => unconfirmed,
                Err(outcome) => return outcome,
            };
            let reply =
                unconfirmed.as_ref().map_or_else(|| "the write was accepted".to_owned(), ToString::to_string);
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
        batch.steps.iter().zip(written).map(judge).collect()
    }
}

#[cfg(test)]
mod tests;
