//! The copying phase of a migration: one long call to libvirt, watched until it returns or has to be aborted.
//!
//! qemu stops throttling when its migration ends, however it ends, so an aborted guest runs on at full speed.

use super::{MoveEvent, MoveSpec, Mover, Outcome, Signals, Stage};
use crate::libvirt::Hypervisor;
use crate::libvirt::moving::{Act, Activity, Migration};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use trimtab_policy::cluster::migration::NO_CERTIFICATE;
use trimtab_policy::cluster::promise::Question;
use trimtab_policy::cluster::transfer::{Overrun, Race, Watch};
use trimtab_policy::cluster::wire::Message;
use trimtab_policy::units::GuestId;

/// How often the transfer's progress is polled.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// How often the target's promise, which lasts 10 s, is renewed while it starts qemu.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);
/// How long a missing certificate is remembered. The admin may have named another directory in qemu.conf, which trimtabd cannot read.
const NO_CERTIFICATE_TTL: Duration = Duration::from_secs(600);

const OUTRUNS: &str = "writes to its disks faster than the link carries it";

/// The certificate that qemu last missed on the way to each target.
///
/// libvirt looks for certificates only after the target has started qemu, so finding out costs a whole start.
#[derive(Default)]
pub(super) struct MissingCertificates(Mutex<BTreeMap<String, (Instant, PathBuf)>>);

impl MissingCertificates {
    /// Takes the path from qemu's "Unable to access credentials PATH: REASON". Returns whether the error is that one.
    fn note(&self, uri: &str, error: &str) -> bool {
        let Some((_, rest)) = error.split_once(NO_CERTIFICATE) else { return false };
        if let Some((path, _)) = rest.split_once(": ") {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            all.insert(uri.to_owned(), (Instant::now(), path.trim().into()));
        }
        true
    }

    /// The certificate, if this host still lacks it, so that encryption cannot work whatever the target has.
    fn still_missing(&self, uri: &str) -> Option<PathBuf> {
        let (since, path) = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(uri)?.clone();
        (since.elapsed() < NO_CERTIFICATE_TTL && matches!(path.try_exists(), Ok(false))).then_some(path)
    }
}

/// Why an attempt has ended without the guest on its target.
enum Abort {
    /// The move is over, with this outcome.
    For(Outcome),
    /// Only synchronous writes would let the copy of the disks end.
    Outrun,
}

/// Synchronous writes slow a guest, and stop it while the link is down. So they are for a guest that has to leave and could not otherwise.
fn why_not_synchronous(spec: &MoveSpec) -> Option<&'static str> {
    if spec.migration.limits.first_throttle_percent().is_none() {
        Some("must not be slowed (cluster.max_throttle_percent)")
    } else {
        (!spec.needs.must).then_some("only an evacuation slows its writes")
    }
}

impl From<Overrun> for Outcome {
    fn from(overrun: Overrun) -> Self {
        let why = format!("given up: {overrun}");
        if overrun == Overrun::Stall { Self::Stayed(why) } else { Self::GivenUp(why) }
    }
}

impl<H: Hypervisor> Mover<H> {
    /// Runs the migration. The error is the move's outcome if the handover finds that the guest has stayed.
    pub(super) async fn transfer(
        &self,
        spec: &MoveSpec,
        migration: &Migration,
        signals: &Signals,
    ) -> Result<(), Outcome> {
        self.in_flight().insert(spec.guest);
        let (began, mut migration) = (Instant::now(), migration.clone());
        let result = loop {
            match self.attempt(spec, &migration, signals, began).await {
                Ok(()) => break Ok(()),
                Err(Abort::For(outcome)) => break Err(outcome),
                Err(Abort::Outrun) => {
                    if let Some(why) = why_not_synchronous(spec) {
                        break Err(Outcome::GivenUp(format!("given up: it {OUTRUNS}, and {why}")));
                    }
                    let name = &spec.needs.guest.name;
                    self.emit(MoveEvent::Note(format!(
                        "{name} {OUTRUNS}: the copy begins again, and its writes wait for the target (move {})",
                        spec.mark.id
                    )));
                    migration.synchronous_writes = true;
                }
            }
        };
        self.in_flight().remove(&spec.guest);
        result
    }

    /// Runs the migration once. `began` is when its first attempt did.
    async fn attempt(
        &self,
        spec: &MoveSpec,
        migration: &Migration,
        signals: &Signals,
        began: Instant,
    ) -> Result<(), Abort> {
        self.emit(MoveEvent::Stage(spec.guest, Stage::Copying(None)));
        let call = self.copy(spec, migration);
        tokio::pin!(call);
        tokio::select! {
            result = &mut call => result.map_err(|why| Abort::For(Outcome::Stayed(why))),
            why = self.watch(spec, migration, signals, began) => {
                self.emit(MoveEvent::Stage(spec.guest, Stage::Aborting));
                // libvirt forgets an abort that comes before its job. One that comes too late fails, and the guest moves.
                let abort = async {
                    loop {
                        drop(self.hypervisor.act(spec.guest, Act::Abort).await);
                        sleep(PROGRESS_INTERVAL).await;
                    }
                };
                tokio::select! {
                    result = &mut call => result.map_err(|_| why),
                    never = abort => never,
                }
            }
        }
    }

    /// Calls libvirt: with encryption, and without if qemu has no certificates.
    async fn copy(&self, spec: &MoveSpec, migration: &Migration) -> Result<(), String> {
        let call = async |encrypted| {
            let migration = Migration { encrypted, ..migration.clone() };
            self.hypervisor.migrate(spec.guest, &migration).await.map_err(|error| error.to_string())
        };
        let why = match self.certificates.still_missing(&migration.uri) {
            _ if spec.conditions.is_rdma => "RDMA bypasses TLS".to_owned(),
            Some(path) => format!("{} is missing", path.display()),
            None => match call(true).await {
                Err(error) if self.certificates.note(&migration.uri, &error) => error,
                result => return result,
            },
        };
        let (name, uri) = (&spec.needs.guest.name, &migration.uri);
        tracing::warn!(
            "the memory of {name} goes to {uri} unencrypted, see 'trimtabctl cluster check': {why}"
        );
        call(false).await
    }

    /// Reports the progress, and returns when the transfer has to be aborted.
    async fn watch(
        &self,
        spec: &MoveSpec,
        migration: &Migration,
        signals: &Signals,
        began: Instant,
    ) -> Abort {
        let size_mib = spec.needs.guest.memory_mib.saturating_add(migration.passage.copied_mib());
        let mut watch = Watch::new(spec.migration.limits, size_mib);
        let mut race = (!migration.synchronous_writes).then(Race::default);
        let mut renewed = began;
        loop {
            if let Some(stop) = signals.stopped() {
                return Abort::For(stop.outcome());
            }
            if timeout(PROGRESS_INTERVAL, signals.wake.notified()).await.is_ok()
                && signals.stopped().is_some()
            {
                continue;
            }
            let found = self.hypervisor.domain_status(spec.guest).await.ok().flatten();
            // The target would resume a guest that the admin has paused.
            if found.as_ref().is_some_and(|found| found.activity == Activity::PausedByUser) {
                return Abort::For(Outcome::Stayed("given up: it was paused".to_owned()));
            }
            let progress = found.map(|found| found.progress).unwrap_or_default();
            let at_s = began.elapsed().as_secs_f64();
            if let Some(overrun) = watch.observe(at_s, &progress) {
                return Abort::For(overrun.into());
            }
            if race.as_mut().is_some_and(|race| race.is_lost(at_s, &progress)) {
                return Abort::Outrun;
            }
            // libvirt reports 0 remaining until the first pass has started.
            let left = progress.remaining.filter(|bytes| *bytes > 0).map(|bytes| bytes >> 20);
            self.emit(MoveEvent::Stage(spec.guest, Stage::Copying(left)));
            if !watch.has_begun() && renewed.elapsed() > RENEWAL_INTERVAL {
                renewed = Instant::now();
                let question = Message::Ask(Question::Reserve(spec.mark.id, spec.needs.clone()));
                // The answer changes nothing: qemu is already being started there.
                self.emit(MoveEvent::Ask(spec.mark.to, question, oneshot::channel().0));
            }
        }
    }

    /// Holds a migration that a previous daemon started to the same limits. Returns the outcome if it aborts it.
    pub(super) async fn watch_orphaned(
        &self,
        guest: GuestId,
        watch: &mut Option<Watch>,
        signals: &Signals,
    ) -> Option<Outcome> {
        let found =
            self.hypervisor.domain_status(guest).await.ok()?.filter(|found| found.is_migrating_out)?;
        let progress = found.progress;
        // The size is unknown until the target has started qemu.
        if let Some(bytes) = progress.total.filter(|bytes| *bytes > 0) {
            watch.get_or_insert_with(|| Watch::new(signals.limits, bytes >> 20));
        }
        let at_s = progress.elapsed_ms.unwrap_or(0) as f64 / 1000.0;
        let overrun = watch.as_mut().unwrap_or(&mut Watch::new(signals.limits, 0)).observe(at_s, &progress);
        let outcome = signals.stopped().map(super::Stop::outcome).or(overrun.map(Outcome::from))?;
        drop(self.hypervisor.act(guest, Act::Abort).await);
        Some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn encryption_is_left_out_only_while_this_host_lacks_the_certificate() {
        let error = |path: &str| format!("'object-add': {NO_CERTIFICATE} {path}: No such file or directory");
        let known = MissingCertificates::default();
        assert!(!known.note("a", "no route to host"));
        assert!(known.note("b", &error("/no/such/ca-cert.pem")));
        // Only the target lacks this one, and it may have got it by the next move.
        assert!(known.note("c", &error(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"))));
        let missing = || ["a", "b", "c"].map(|uri| known.still_missing(uri));
        assert_eq!(missing(), [None, Some("/no/such/ca-cert.pem".into()), None]);
        sleep(NO_CERTIFICATE_TTL).await;
        assert_eq!(missing(), [None, None, None]);
    }
}
