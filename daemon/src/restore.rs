//! `trimtabd --restore`: restores knobs without a running daemon, using the originals in each guest's metadata or in a schema 4
//! journal.
//!
//! Used when the service has failed for good, when the package is removed, and on hosts without a daemon that receive a tuned guest.
//! Guests are restored concurrently, so a hung one delays no other.

use crate::actuators::Actuator;
use crate::cli::{Cli, RestoreScope};
use crate::config::Config;
use crate::control_loop::legacy::Legacy;
use crate::libvirt::{GuestRef, Hypervisor, LibvirtDbus, LibvirtEvent, remains};
use crate::run::Clock;
use crate::sensors::cpu_groups;
use crate::setup::{Registry, libvirt_config, store_options, unfinished_work, with_cli_overrides};
use anyhow::{Context as _, bail, ensure};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use trimtab_client::bus::Bus;
use trimtab_client::proxy::NAME;
use trimtab_store::Store;
use trimtab_tuner::decision::{Holdings, Step, Turn};
use trimtab_tuner::family::{Families, Undo};
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::knobs::Knobs;

/// Timeout for connecting to libvirt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter timeout for `--restore=temporary`, which runs after every exit and delays the restart.
const CONNECT_TIMEOUT_AT_EXIT: Duration = Duration::from_secs(2);
/// Maximum rounds of writes per guest: enough to retry a rejected change and then remove the record.
const MAX_ROUNDS: usize = 4;

/// Restores the knobs of all guests.
///
/// # Errors
/// The daemon is running, libvirt is unreachable, or the named knobs could not be restored.
pub async fn restore(
    cli: &Cli,
    config: Config,
    scope: RestoreScope,
    registry: &Registry,
) -> anyhow::Result<()> {
    let lifted = registry.families.0.iter().any(|family| family.spec().undo == Undo::AtEveryExit);
    if scope == RestoreScope::Temporary && !lifted {
        return Ok(());
    }
    let config = with_cli_overrides(cli, config)?;
    let address: Bus = config.dbus.bus.parse()?;
    let bus = address.builder().build().await.context("cannot reach the bus")?;
    let names = zbus::fdo::DBusProxy::new(&bus).await?;
    if names.name_has_owner(NAME.try_into()?).await? {
        bail!("trimtabd is running: ask it, with trimtabctl restore --all");
    }
    let libvirt = Arc::new(LibvirtDbus::start(libvirt_config(&config)?, registry.knobs));
    let connected = async { while libvirt.next_event().await != LibvirtEvent::Connected {} };
    let timeout = if scope == RestoreScope::All { CONNECT_TIMEOUT } else { CONNECT_TIMEOUT_AT_EXIT };
    tokio::time::timeout(timeout, connected).await.context("libvirt does not answer")?;
    let actuator = Actuator::new(libvirt.clone(), "/sys".into()).with_groups(cpu_groups());
    // The guests' metadata is enough if there is no journal.
    let journal = store_options(&config, &address).map(|options| Store::load(&options)).unwrap_or_default();
    let (legacy, _) = unfinished_work(&journal);
    let left = restore_all(&actuator, &*libvirt, scope, registry.families, &legacy).await?;
    if scope == RestoreScope::All {
        remains::list(&*libvirt, None).await.iter().for_each(|line| tracing::warn!("{line}"));
    }
    ensure!(left.is_empty(), "not back yet, try again later: {}", left.join("; "));
    Ok(())
}

/// Restores all guests concurrently. Returns a message for each that failed.
async fn restore_all<H: Hypervisor>(
    actuator: &Actuator<H>,
    hypervisor: &H,
    scope: RestoreScope,
    families: Families,
    legacy: &Legacy,
) -> anyhow::Result<Vec<String>> {
    let mut guests = JoinSet::new();
    for guest in hypervisor.guests().await? {
        let (actuator, old) = (actuator.clone(), legacy.of(guest.id).cloned());
        guests.spawn(async move {
            let done = restore_one(&actuator, &guest, scope, families, old).await;
            done.err().map(|error| format!("{} ({error:#})", guest.name))
        });
    }
    Ok(guests.join_all().await.into_iter().flatten().collect())
}

async fn restore_one<H: Hypervisor>(
    actuator: &Actuator<H>,
    guest: &GuestRef,
    scope: RestoreScope,
    families: Families,
    old: Option<Holdings>,
) -> anyhow::Result<()> {
    let online = actuator.online();
    let (_, saved) = actuator.carried(guest.id, &guest.name).await?;
    // The guest's metadata is newer than schema 4 records.
    let left = old.filter(|_| saved.holdings().is_empty()).unwrap_or_else(|| saved.holdings().clone());
    // Records written by a newer version.
    let unknown = left.knobs.keys().filter(|&&knob| families.of(knob).is_none()).map(Knob::to_string);
    let unknown: Vec<_> = left.unread.iter().cloned().chain(unknown).collect();
    let finished = || match unknown.as_slice() {
        [] => Ok(()),
        all => bail!("left as it is, for a newer trimtabd: {}", all.join(" ")),
    };
    if left.knobs.is_empty() {
        return finished();
    }
    let values = actuator.hypervisor().knobs(guest.id).await?;
    let mut knobs = Knobs::default();
    for moved in knobs.adopt(&left, &values, &|knob, a, b| families.same(knob, a, b, &online)) {
        // Record the override, or the next daemon would overwrite the admin's value.
        if let Some(family) = families.of(moved.knob) {
            tracing::info!("{}: {moved}: left as it is", guest.name);
            knobs.take_over(family.spec().name, moved.to_string(), Clock::wall());
        }
    }
    knobs.saved(saved.holdings());
    let ends = |knob| scope == RestoreScope::All || families.is_temporary(&left.knobs, knob);
    let held: Vec<_> = knobs.all_held().map(|(&knob, held)| (knob, held.original.clone())).collect();
    for (knob, original) in held.into_iter().filter(|(knob, _)| ends(*knob)) {
        knobs.put_back(knob, &original);
    }
    let mut why = String::new();
    for _ in 0..MAX_ROUNDS {
        let (save, steps) = knobs.next(KnobValue::clone);
        if save.is_none() && steps.is_empty() {
            return finished();
        }
        let name = &guest.name;
        let step = |(knob, from, to)| Step { guest: guest.id, guest_name: name.clone(), knob, from, to };
        let steps = steps.into_iter().map(step).collect();
        let turn = Turn { guest: guest.id, guest_name: name.clone(), save, steps };
        let turned = actuator.turn(&turn).await;
        if let Some(record) = turn.save.as_ref().filter(|_| turned.saved) {
            knobs.saved(record);
        }
        for (step, outcome) in turn.steps.iter().zip(&turned.outcomes) {
            tracing::info!("{name}: {} {} -> {}: {outcome}", step.knob, step.from, step.to);
            why = format!("{}: {outcome}", step.knob);
            knobs.done(step.knob, &step.to, outcome);
        }
    }
    bail!("{why}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::libvirt::fake::FakeHypervisor;
    use crate::libvirt::held::to_xml;
    use trimtab_base::topology::CpuSet;
    use trimtab_store::OriginalRow;
    use trimtab_tuner::decision::HeldKnob;
    use trimtab_tuner::family::priority::SHARES;
    use trimtab_tuner::sample::CpuGroups;

    #[tokio::test]
    async fn every_guest_gets_back_what_it_carries_but_one_that_hangs() {
        let fake = FakeHypervisor::with_guests(3, 2, 2);
        let (number, id) = (KnobValue::Number, FakeHypervisor::id);
        let held = HeldKnob { original: number(1024), set: number(4096), restore_to: None };
        let holdings = Holdings { knobs: [(SHARES, held)].into(), ..Holdings::default() };
        for n in 0..2 {
            fake.edit(id(n), |guest| {
                guest.metadata.held = Some(to_xml(&holdings, &CpuSet::first(2), CpuGroups::None));
                guest.knobs.insert(SHARES, number(4096));
            });
        }
        // Somebody else has turned it since.
        fake.edit(id(2), |guest| {
            guest.metadata.held = Some(to_xml(&holdings, &CpuSet::first(2), CpuGroups::None));
            guest.knobs.insert(SHARES, number(555));
        });
        fake.edit(id(1), |guest| guest.hung = true);
        let actuator = Actuator::new(Arc::new(fake.clone()), "/sys".into());
        let (families, none) = (Families::default(), Legacy::default());
        assert_eq!(
            restore_all(&actuator, &fake, RestoreScope::Temporary, families, &none).await.unwrap().len(),
            1
        );
        assert_eq!(fake.guest(id(0)).unwrap().knobs[&SHARES], number(4096), "may outlive the daemon");
        let left = restore_all(&actuator, &fake, RestoreScope::All, families, &none).await.unwrap();
        assert!(left.len() == 1 && left[0].starts_with("g1 ("), "{left:?}");
        let restored = fake.guest(id(0)).unwrap();
        assert_eq!(restored.knobs[&SHARES], number(1024));
        assert_eq!(restored.metadata.held.as_deref(), Some("<held></held>"));
        assert_eq!(fake.writes().len(), 1, "nothing else was turned");
        let theirs = fake.guest(id(2)).unwrap().metadata.held.unwrap();
        assert!(theirs.contains("set to 555 by somebody else"), "{theirs}");
    }

    #[tokio::test]
    async fn a_knob_that_only_a_newer_version_knows_is_named() {
        let fake = FakeHypervisor::with_guests(1, 2, 2);
        let held = HeldKnob { original: KnobValue::Number(0), set: KnobValue::Number(7), restore_to: None };
        let holdings = Holdings { knobs: [(Knob::new("net.limit"), held)].into(), ..Holdings::default() };
        let record = to_xml(&holdings, &CpuSet::first(2), CpuGroups::None);
        fake.edit(FakeHypervisor::id(0), |guest| guest.metadata.held = Some(record.clone()));
        let actuator = Actuator::new(Arc::new(fake.clone()), "/sys".into());
        let (families, none) = (Families::default(), Legacy::default());
        let left = restore_all(&actuator, &fake, RestoreScope::All, families, &none).await.unwrap();
        assert_eq!(left, ["g0 (left as it is, for a newer trimtabd: net.limit)"]);
        assert!(fake.guest(FakeHypervisor::id(0)).unwrap().metadata.held.unwrap().contains("net.limit"));
    }

    #[tokio::test]
    async fn what_version_0_1_had_on_record_goes_back_where_it_still_holds() {
        let fake = FakeHypervisor::with_guests(2, 2, 2);
        let (number, id) = (KnobValue::Number, FakeHypervisor::id);
        let text = |value| serde_json::to_string(&number(value)).unwrap();
        let row = |n| OriginalRow {
            guest: id(n).to_string(),
            guest_name: format!("g{n}"),
            pid: None,
            knob: SHARES.to_string(),
            value: text(1024),
            set: text(4096),
            restore_to: None,
        };
        let legacy = Legacy::new(&[row(0), row(1)], &[], &[]);
        // The second one was turned by the admin since.
        for (n, value) in [(0, 4096), (1, 777)] {
            fake.edit(id(n), |guest| drop(guest.knobs.insert(SHARES, number(value))));
        }
        let actuator = Actuator::new(Arc::new(fake.clone()), "/sys".into());
        let left =
            restore_all(&actuator, &fake, RestoreScope::All, Families::default(), &legacy).await.unwrap();
        assert_eq!(left, Vec::<String>::new());
        let shares = |n| fake.guest(id(n)).unwrap().knobs[&SHARES].clone();
        assert_eq!((shares(0), shares(1)), (number(1024), number(777)));
    }
}
