//! Memory: when the host is short of memory, idle guests lend it what they have not used lately (docs/internals/algorithms/memory.md).
//!
//! | recipe | change |
//! |---|---|
//! | `lend-memory` | balloons take half of what was free throughout the last 10 s, above a reserve |
//! | `give-memory` | a guest that lacks memory gets all that its definition allows |
//!
//! A guest gets everything back when it begins to work, or at the first sign of a shortage. A balloon splits the host's huge pages, and
//! deflating it does not join them, so no block without it could show what it costs a guest that works. Only balloons with autodeflate are used, since others
//! have caused OOM kills. The family is off unless `memory.reclaim` is set.

use super::{Family, Fitted, Kind, Lent, Monitor, Plan, Spec, Undo, step};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::memory::RESERVE;
use crate::identify::{Bottleneck, GuestRole};
use crate::knob::{Knob, KnobValue, Name};
use crate::rates::Rates;
use crate::sample::MemoryStats;
use trimtab_base::mode::Mode;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// Static description of the memory family.
pub static SPEC: Spec = Spec {
    fitted: Some(&Memory),
    monitor: Some(&Memory),
    modes: &[Mode::Enforce],
    settle_ms: 4_000,
    ..Spec::new("memory", "memory", Undo::AtEveryExit, Kind::Lent(&Memory))
};

/// The balloon target: the guest's memory in KiB.
pub const KNOB: Knob = Name::new("memory.kib");

const MIB: i64 = 1024;
/// The smallest change worth making, in KiB.
const STEP_MIN: i64 = 4 * MIB;
/// The memory that every guest keeps for its kernel.
const MIN_GUEST_KIB: i64 = 64 * MIB;
/// How far a balloon may miss its target, since it moves whole pages.
const TOLERANCE_KIB: i64 = MIB;
/// Memory is returned voluntarily only if the host stays this many percentage points above the threshold, so that it is
/// not taken again at once.
const HYSTERESIS_PCT: f64 = 2.0;

/// A guest that has been active for this long works. A step of its balloon keeps it busy for some seconds, too.
const WORKS_AFTER_MS: u64 = 15_000;

/// The memory family.
#[derive(Clone, Copy, Debug)]
pub struct Memory;

impl Family for Memory {
    fn spec(&self) -> &'static Spec {
        &SPEC
    }

    fn why_unsuitable(&self, host: &Host, guest: &Guest) -> Option<String> {
        let why = "a balloon would free nothing: its memory is locked, encrypted, in huge pages or pinned for a host device";
        (host.config.memory.reclaim && is_pinned(guest)).then(|| why.to_owned())
    }

    fn why_blocked(&self, host: &Host, guest: &Guest) -> Option<String> {
        let off = || (!host.config.memory.reclaim).then(|| "memory.reclaim is false".to_owned());
        host.why_blocked(guest, SPEC.name).or_else(off).or_else(|| self.why_unsuitable(host, guest))
    }

    fn addresses(&self, guest: &Guest) -> bool {
        guest.finding.bottleneck == Bottleneck::Memory
    }

    fn owns(&self, knob: Knob) -> bool {
        knob == KNOB
    }

    /// More than the target counts too, because the balloon deflates by itself.
    fn is_reached(&self, wanted: &KnobValue, found: &KnobValue, _usable: &CpuSet) -> bool {
        wanted.number().zip(found.number()).is_some_and(|(wanted, found)| found >= wanted - TOLERANCE_KIB)
    }
}

impl Lent for Memory {
    fn next_loan(&self, host: &Host) -> Option<Plan> {
        let free = |guest: &&Guest| self.why_blocked(host, guest).is_none() && !is_held(guest);
        let plan = |recipe: &str, steps: Vec<Step>, what: String| {
            Some(Plan::new(&SPEC, recipe, steps.first()?.guest, steps, what))
        };
        for guest in host.present().filter(free) {
            if let (Some(sign), Some(step)) = (guest.memory_use.shortage(), grow(host, guest)) {
                let what =
                    format!("{} {sign}: it gets all the memory that its definition allows.", guest.name);
                return plan("give-memory", vec![step], what);
            }
        }
        let available = available_pct(host).filter(|_| is_short(host))?;
        let steps: Vec<Step> = host.present().filter(free).filter_map(|guest| shrink(host, guest)).collect();
        let names: Vec<&str> = steps.iter().map(|step| step.guest_name.as_str()).collect();
        let what = format!(
            "The host has {available:.0} % of its memory available: {} lend what they did not use for 10 s, and get it back as soon as they work or need it.",
            names.join(", ")
        );
        plan("lend-memory", steps, what)
    }

    fn check_harmless(&self, host: &Host, steps: &[Step]) -> Result<String, String> {
        let taken = steps.iter().filter(|step| step.to.number() < step.from.number());
        let mut guests = taken.filter_map(|step| host.guests.get(&step.guest));
        let harm = guests.find_map(|guest| Some(format!("{} {}", guest.name, guest.memory_use.shortage()?)));
        harm.map_or_else(|| Ok("no guest has shown that it lacks memory".to_owned()), Err)
    }
}

impl Fitted for Memory {
    fn fit(&self, host: &Host) -> Vec<Step> {
        let held = host.present().filter(|guest| host.may_tune(guest, SPEC.name) && is_held(guest));
        held.filter_map(|guest| refit(host, guest)).collect()
    }
}

impl Monitor for Memory {
    fn observe(&self, host: &mut Host, rates: &Rates) {
        let backoff_ms = (host.config.arbiter.backoff_first_ms, host.config.arbiter.backoff_max_ms);
        for (id, rates) in &rates.guests {
            let Some(guest) = host.guests.get_mut(id) else { continue };
            let held = guest.knobs.held(KNOB).and_then(|held| held.set.number());
            let read_bytes_per_s = rates.disk.map(|disk| disk.read_bytes_per_s);
            guest.memory_use.changed = guest.current_habit.changed;
            guest.memory_use.window_ms = host.config.identify.window_ms;
            // libvirt knows the balloon size even when the guest's statistics are stale.
            let current = |memory: MemoryStats| rates.balloon_kib.unwrap_or(memory.current_kib);
            let memory = rates.memory.map(|memory| MemoryStats { current_kib: current(memory), ..memory });
            guest.memory_use.update(host.now, memory.as_ref(), read_bytes_per_s, held, backoff_ms);
        }
    }

    fn bottlenecks(&self, host: &Host) -> Vec<(GuestId, Bottleneck, f64)> {
        let shortage = host.present().filter(|guest| guest.memory_use.shortage().is_some());
        shortage.map(|guest| (guest.id, Bottleneck::Memory, guest.finding.features.blocked())).collect()
    }
}

fn is_held(guest: &Guest) -> bool {
    guest.knobs.held(KNOB).is_some()
}

/// Whether ballooning this guest would free no memory on the host.
fn is_pinned(guest: &Guest) -> bool {
    guest.definition.as_ref().is_some_and(|definition| definition.is_pinned)
}

fn kib(guest: &Guest) -> Option<i64> {
    guest.knobs.number(KNOB)
}

fn available_pct(host: &Host) -> Option<f64> {
    let (total, available) = host.memory_kib.filter(|(total, _)| *total > 0)?;
    Some(100.0 * available as f64 / total as f64)
}

fn is_short(host: &Host) -> bool {
    available_pct(host).is_some_and(|available| available < host.config.memory.take_below_pct)
}

/// Whether the host can spare `kib` and stay clear of the threshold.
fn can_give(host: &Host, kib: i64) -> bool {
    let Some((total, available)) = host.memory_kib else { return false };
    let left = 100.0 * (available as f64 - kib as f64) / (total as f64).max(1.0);
    left >= host.config.memory.take_below_pct + HYSTERESIS_PCT
}

/// The minimum memory that the guest keeps.
fn min_kib(guest: &Guest) -> i64 {
    let configured = guest.memory_min_mib().and_then(|mib| i64::try_from(mib).ok());
    configured.unwrap_or(0).saturating_mul(MIB).max(MIN_GUEST_KIB)
}

/// A step up to the guest's maximum memory, if the host can spare it.
fn grow(host: &Host, guest: &Guest) -> Option<Step> {
    let (now, max) = (kib(guest)?, i64::try_from(guest.definition.as_ref()?.memory_kib?).ok()?);
    (max > now + TOLERANCE_KIB && can_give(host, max - now))
        .then(|| step(guest, KNOB, KnobValue::Number(max)))?
}

/// A step that takes half of an idle guest's spare memory.
fn shrink(host: &Host, guest: &Guest) -> Option<Step> {
    let (now, (free, total)) = (kib(guest)?, guest.memory_use.min_free_kib(host.now)?);
    let spare = free as f64 - RESERVE * total as f64;
    let to = (now - (spare / 2.0) as i64).max(min_kib(guest)) / MIB * MIB;
    (now - to >= STEP_MIN && guest.finding.role == GuestRole::Idle)
        .then(|| step(guest, KNOB, KnobValue::Number(to)))?
}

/// The next adjustment for a guest whose balloon is held.
fn refit(host: &Host, guest: &Guest) -> Option<Step> {
    let held = guest.knobs.held(KNOB)?;
    let (now, original) = (held.set.number()?, held.original.number()?);
    let back = || step(guest, KNOB, held.original.clone());
    let watched = guest.memory_use.has_fresh_stats(host.now) && !is_pinned(guest);
    let uncontrolled = !host.config.memory.reclaim || !watched;
    let works = guest.active_since.is_some_and(|since| host.now.ms_since(since) >= WORKS_AFTER_MS);
    if now < original && (uncontrolled || works || guest.memory_use.shortage().is_some()) {
        return back();
    }
    if uncontrolled {
        return None;
    }
    if guest.memory_use.shortage().is_some() {
        return grow(host, guest);
    }
    if now < original.min(min_kib(guest)) {
        return step(guest, KNOB, KnobValue::Number(original.min(min_kib(guest))));
    }
    if now < original && can_give(host, total_lent_kib(host)) {
        return back();
    }
    if is_short(host) { shrink(host, guest) } else { None }
}

/// The memory lent by all guests together.
fn total_lent_kib(host: &Host) -> i64 {
    let held = host.present().filter_map(|guest| guest.knobs.held(KNOB));
    held.filter_map(|held| Some((held.original.number()? - held.set.number()?).max(0))).sum()
}
