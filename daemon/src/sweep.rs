//! Puts back what the guests' records name, for `trimtabd --restore` and for the guests that a stopping engine has not finished with.
//!
//! Guests are restored concurrently, so a hung one delays no other.

use crate::actuators::Actuator;
use crate::cli::RestoreScope;
use crate::control_loop::undo::Leftovers;
use crate::libvirt::{GuestRef, Hypervisor, LibvirtError};
use anyhow::ensure;
use std::collections::{BTreeMap, BTreeSet};
use tokio::task::JoinSet;
use tokio::time::Instant;
use trimtab_base::units::{GuestId, UnixMs};
use trimtab_tuner::control::Families;
use trimtab_tuner::decision::Holdings;
use trimtab_tuner::engine::Restoration;
use trimtab_tuner::knob::Knob;

/// Maximum rounds of writes per guest: enough to retry a rejected change and then remove the record.
const MAX_ROUNDS: usize = 4;

/// Restores what the engine of a stopping daemon has left, or has never read.
///
/// # Errors
/// Something may be left, on the guests that it names.
pub(crate) async fn finish_stop<H: Hypervisor>(
    actuator: &Actuator<H>,
    wall: UnixMs,
    scope: RestoreScope,
    families: Families,
    left: Leftovers,
    deadline: Instant,
) -> anyhow::Result<()> {
    let restored = restore_all(actuator, wall, scope, families, &left.records, &left.settled);
    let left = match tokio::time::timeout_at(deadline, restored).await {
        Ok(Ok(failed)) => failed,
        _ => left.names.iter().map(|name| format!("{name} (libvirt does not answer)")).collect(),
    };
    ensure!(left.is_empty(), "not back yet: {}", left.join("; "));
    Ok(())
}

/// Restores all guests but the `settled` ones, concurrently. `records` stand in for those that are missing from the guests' metadata.
/// Returns a message for each that failed.
pub(crate) async fn restore_all<H: Hypervisor>(
    actuator: &Actuator<H>,
    wall: UnixMs,
    scope: RestoreScope,
    families: Families,
    records: &BTreeMap<GuestId, Holdings>,
    settled: &BTreeSet<GuestId>,
) -> anyhow::Result<Vec<String>> {
    let mut guests = JoinSet::new();
    for guest in
        actuator.hypervisor().guests().await?.into_iter().filter(|guest| !settled.contains(&guest.id))
    {
        let (actuator, stand_in) = (actuator.clone(), records.get(&guest.id).cloned());
        guests.spawn(async move {
            let done = restore_one(&actuator, wall, &guest, scope, families, stand_in).await;
            let is_gone = |error: &anyhow::Error| matches!(error.downcast_ref(), Some(LibvirtError::Gone(_)));
            done.err().filter(|error| !is_gone(error)).map(|error| format!("{} ({error:#})", guest.name))
        });
    }
    Ok(guests.join_all().await.into_iter().flatten().collect())
}

async fn restore_one<H: Hypervisor>(
    actuator: &Actuator<H>,
    wall: UnixMs,
    guest: &GuestRef,
    scope: RestoreScope,
    families: Families,
    stand_in: Option<Holdings>,
) -> anyhow::Result<()> {
    let mut record = actuator.carried(guest.id, &guest.name).await?.1.into_holdings();
    let left = stand_in.filter(|_| record.is_empty()).unwrap_or_else(|| record.clone());
    // Records written by a newer version.
    let unknown = left.knobs.keys().filter(|&&knob| families.of(knob).is_none()).map(Knob::to_string);
    let unknown: Vec<_> = left.unread.iter().cloned().chain(unknown).collect();
    if !left.knobs.is_empty() {
        let keeps_lasting = scope == RestoreScope::Temporary;
        let mut restoration =
            Restoration::new(guest.id, &guest.name, families, actuator.online(), keeps_lasting);
        let (mut values, mut why) = (actuator.hypervisor().knobs(guest.id).await?, String::new());
        let mut changes = restoration.read(&values, &left, wall);
        for round in 0.. {
            changes.extend(restoration.read(&values, &record, wall));
            changes.drain(..).for_each(|change| tracing::info!("{}: {change}: left as it is", guest.name));
            let Some(batch) = restoration.next_batch() else { break };
            ensure!(round < MAX_ROUNDS, "{why}");
            let written = actuator.write(&batch).await;
            restoration.written(&batch, written.saved, &written.outcomes);
            record = batch.save.clone().filter(|_| written.saved).unwrap_or(record);
            if let Some(failure) = written.failure(&batch) {
                why = failure;
                record = actuator.carried(guest.id, &guest.name).await?.1.into_holdings();
                values = actuator.hypervisor().knobs(guest.id).await?;
            } else {
                values.extend(batch.steps.into_iter().map(|step| (step.knob, step.to)));
            }
        }
    }
    ensure!(unknown.is_empty(), "left as it is, for a newer trimtabd: {}", unknown.join(" "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_loop::legacy::Legacy;
    use crate::libvirt::fake::FakeHypervisor;
    use crate::libvirt::held::to_xml;
    use std::sync::Arc;
    use trimtab_base::topology::CpuSet;
    use trimtab_store::OriginalRow;
    use trimtab_tuner::control::priority::SHARES;
    use trimtab_tuner::decision::HeldKnob;
    use trimtab_tuner::knob::KnobValue;
    use trimtab_tuner::sample::CpuGroups;

    #[tokio::test]
    async fn every_guest_gets_back_what_it_carries_but_one_that_hangs() {
        let fake = FakeHypervisor::with_guests(3, 2, 2);
        let (number, id) = (KnobValue::Number, FakeHypervisor::id);
        let held = HeldKnob::new(number(1024), number(4096));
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
        let (families, none) = (Families::default(), BTreeMap::new());
        assert_eq!(
            restore_all(&actuator, UnixMs(0), RestoreScope::Temporary, families, &none, &BTreeSet::new())
                .await
                .unwrap()
                .len(),
            1
        );
        assert_eq!(fake.guest(id(0)).unwrap().knobs[&SHARES], number(4096), "may outlive the daemon");
        let left = restore_all(&actuator, UnixMs(0), RestoreScope::All, families, &none, &BTreeSet::new())
            .await
            .unwrap();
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
        let held = HeldKnob::new(KnobValue::Number(0), KnobValue::Number(7));
        let holdings = Holdings { knobs: [(Knob::new("net.limit"), held)].into(), ..Holdings::default() };
        let record = to_xml(&holdings, &CpuSet::first(2), CpuGroups::None);
        fake.edit(FakeHypervisor::id(0), |guest| guest.metadata.held = Some(record.clone()));
        let actuator = Actuator::new(Arc::new(fake.clone()), "/sys".into());
        let (families, none) = (Families::default(), BTreeMap::new());
        let left = restore_all(&actuator, UnixMs(0), RestoreScope::All, families, &none, &BTreeSet::new())
            .await
            .unwrap();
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
        let left = restore_all(
            &actuator,
            UnixMs(0),
            RestoreScope::All,
            Families::default(),
            legacy.records(),
            &BTreeSet::new(),
        )
        .await
        .unwrap();
        assert_eq!(left, Vec::<String>::new());
        let shares = |n| fake.guest(id(n)).unwrap().knobs[&SHARES].clone();
        assert_eq!((shares(0), shares(1)), (number(1024), number(777)));
    }
}
