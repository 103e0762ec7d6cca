//! Memory: three controllers for a host that is short of it (docs/internals/MEMORY.md).
//!
//! | controller | change | needs |
//! |---|---|---|
//! | `protection` | the kernel swaps the working sets of the guests at work last | swap |
//! | `offload` | cold pages go to the swap ahead of need | swap, and `memory.reclaim` |
//! | `loans` | idle guests lend what is free inside them | a balloon, and `memory.reclaim` |

mod loans;
mod offload;
mod protection;

pub(crate) use protection::why_waiting_for_swap;

use super::{Controller, Family, Proof, Resource, Scope, Spec, Undo};
use crate::host::{Guest, Host};
use crate::identify::Bottleneck;
use crate::identify::footprint::{RESERVED, SWAPPED};
use crate::knob::{Knob, Name};

/// The memory family.
pub static FAMILY: Family = Family {
    controllers: &[
        Spec::new::<loans::Loans>(Proof::Harmless("no guest has shown that it lacks memory")),
        for_host::<protection::Protection>(
            protection::RECIPE,
            "it only changes which pages the kernel takes first",
        ),
        for_host::<offload::Offload>(offload::RECIPE, "its steps follow what the guests lose to the swap"),
    ],
    owns: |knob| [KNOB, PROTECTED, OFFLOADED].contains(&knob),
    addresses: |guest| matches!(guest.finding.bottleneck, Bottleneck::Memory | Bottleneck::Swap),
    why_unsuitable: |host, guest| {
        let why = "nothing can be reclaimed: its memory is locked, encrypted, in huge pages or pinned for a host device";
        (host.config.memory.reclaim && is_pinned(guest)).then(|| why.to_owned())
    },
    why_unusable: |host, guest| {
        let needs_balloon = guest.finding.bottleneck != Bottleneck::Swap;
        (needs_balloon && !host.config.memory.reclaim).then(|| "memory.reclaim is false".to_owned())
    },
    settle_ms: 4_000,
    // More than the target counts too, because the balloon deflates by itself.
    is_reached: |knob, wanted, found, _| {
        let sizes = wanted.number().zip(found.number());
        knob == KNOB && sizes.is_some_and(|(wanted, found)| found >= wanted - TOLERANCE_KIB)
    },
    ..Family::new("memory", Resource::Memory, Undo::AtEveryExit)
};

/// The balloon target: the guest's memory in KiB.
pub const KNOB: Knob = Name::new("memory.kib");
/// The memory of the guest's cgroup that the kernel reclaims last (`memory.low`), in KiB.
pub const PROTECTED: Knob = Name::new("memory.protected_kib");
/// All that the kernel has been asked to reclaim from the guest's cgroup, in KiB. Raising it asks for the difference. Any other change only
/// ends the last request: pages come back when the guest touches them.
pub const OFFLOADED: Knob = Name::new("memory.offloaded_kib");

/// The time between two steps of offloading, in which the guests' losses are measured once. No step goes on for longer.
pub const STEP_MS: u64 = 10_000;

const MIB: i64 = 1024;
/// The smallest change worth making, in KiB.
const STEP_MIN: i64 = 4 * MIB;
/// How far a balloon may miss its target, since it moves whole pages.
const TOLERANCE_KIB: i64 = MIB;
/// A shortage ends this many percentage points above the threshold at which it begins.
const HYSTERESIS_PCT: f64 = 2.0;

/// A controller with one decision for all guests.
const fn for_host<C: Controller + Default>(recipe: &'static str, summary: &'static str) -> Spec {
    Spec { recipe: Some(recipe), scope: Scope::Host, ..Spec::new::<C>(Proof::Harmless(summary)) }
}

/// Whether the host can get none of this guest's memory back.
fn is_pinned(guest: &Guest) -> bool {
    guest.definition.as_ref().is_some_and(|definition| definition.is_pinned)
        || guest.readings.contains_key(&RESERVED)
}

fn reading(guest: &Guest, name: Name) -> f64 {
    guest.readings.get(&name).copied().unwrap_or(0.0)
}

/// The memory that the admin wants the guest to keep.
fn configured_min_kib(guest: &Guest) -> i64 {
    guest.memory_min_mib().and_then(|mib| i64::try_from(mib).ok()).unwrap_or(0).saturating_mul(MIB)
}

/// The memory that the guest is known to need on the host while it works, and that which it may need.
fn needed_kib(guest: &Guest) -> [f64; 2] {
    guest.need.kib(&guest.readings).map(|kib| kib.max(configured_min_kib(guest) as f64))
}

/// Rounds down to whole MiB, which pages of every size divide.
fn whole_mib(kib: f64) -> i64 {
    kib as i64 / MIB * MIB
}

fn available_pct(host: &Host) -> Option<f64> {
    let (total, available) = host.memory_kib.filter(|(total, _)| *total > 0)?;
    Some(100.0 * available as f64 / total as f64)
}

/// The memory that is available beyond the threshold and `more_pct`; negative if there is less.
fn surplus_kib(host: &Host, more_pct: f64) -> Option<f64> {
    let (total, available) = host.memory_kib?;
    Some(available as f64 - total as f64 * (host.config.memory.take_below_pct + more_pct) / 100.0)
}

fn is_short(host: &Host) -> bool {
    surplus_kib(host, 0.0).is_some_and(|surplus| surplus < 0.0)
}

/// Whether the host can spare `kib` and stay clear of the threshold.
fn can_give(host: &Host, kib: f64) -> bool {
    surplus_kib(host, HYSTERESIS_PCT).is_some_and(|surplus| surplus >= kib)
}

fn swapped_kib(host: &Host) -> f64 {
    host.present().map(|guest| reading(guest, SWAPPED)).sum()
}

/// Why the controllers that work with the swap have no more to do, if that is so.
fn why_swap_is_needless(host: &Host) -> Option<&'static str> {
    if host.swap_kib.0 == 0 {
        Some("the host has no swap")
    } else {
        can_give(host, swapped_kib(host)).then_some("the host has room for all of its guests' memory")
    }
}
