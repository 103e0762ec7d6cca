//! Which measure is a guest's work in a pair of blocks. What later blocks reveal about the guest holds for the earlier ones, too.

use super::{Measure, Side, Subject, Unit};
use crate::host::{Guest, Host};
use crate::spin::Coupling;
use crate::trial::Pair;
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;

/// CPU times that differ by less than this factor count as equal.
const SAME_CPU: f64 = 1.04;

/// A guest's CPU time in a pair of blocks, in CPUs.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::supervise) struct CpuTime {
    pub(in crate::supervise) off: f64,
    pub(in crate::supervise) on: f64,
    /// What it was entitled to with the change, and the part of that which it could use.
    pub(in crate::supervise) entitled: f64,
    pub(in crate::supervise) due: f64,
}

/// One guest in both blocks of a pair.
#[derive(Clone, Debug)]
pub(in crate::supervise) struct GuestPair {
    pub(in crate::supervise) subject: Subject,
    pub(in crate::supervise) cpu: CpuTime,
    /// By each of the subject's measures, if both blocks show it.
    speeds: Vec<Option<Pair>>,
    /// Its work if it spins more than was measured. The samples miss waiting code that also runs while all vCPUs do.
    /// For LAMMPS, they showed less than half of the true gain of turns.
    if_tighter: Option<Pair>,
    /// Its work, if both blocks show it.
    pub(in crate::supervise) work: Option<(Measure, Pair)>,
    /// The other measures by which it must not suffer.
    pub(in crate::supervise) guards: Vec<(Measure, Pair)>,
}

/// Two neighbouring blocks.
#[derive(Clone, Debug)]
pub(in crate::supervise) struct Compared {
    pub(in crate::supervise) guests: BTreeMap<GuestId, GuestPair>,
    /// The power of CPUs and memory.
    pub(in crate::supervise) watts: Option<Pair>,
    /// The CPU time of transient guests, without and with the change.
    pub(in crate::supervise) transients: (f64, f64),
}

impl GuestPair {
    pub(in crate::supervise) fn new(subject: Subject, speeds: Vec<Option<Pair>>, cpu: CpuTime) -> Self {
        let mut pair = Self { subject, cpu, speeds, if_tighter: None, work: None, guards: Vec::new() };
        pair.choose_work(false);
        pair
    }

    fn choose_work(&mut self, believes_figure: bool) {
        let Subject { coupling, side, ref measures, .. } = self.subject;
        let mut all: Vec<_> = measures.iter().copied().zip(self.speeds.iter().copied()).collect();
        let is_own = |(measure, _): &(Measure, Option<Pair>)| matches!(measure.unit, Unit::Own(_));
        all.retain(|measured| !is_own(measured) || (believes_figure && measured.1.is_some()));
        if coupling == Coupling::Independent || all.iter().any(is_own) {
            all.retain(|(measure, _)| !measure.unit.is_together());
        }
        if let [(first, together), (_, cpu), ..] = all[..]
            && first.unit.is_together()
        {
            match coupling {
                Coupling::Spinning(Some(loss)) => {
                    all.retain(|(measure, _)| coupling.is_tight() || !measure.unit.is_together());
                    let unspun = together.zip(cpu).map(|(together, cpu)| mix(loss, together, cpu));
                    self.if_tighter =
                        together.zip(cpu).map(|(together, cpu)| mix(f64::midpoint(loss, 1.0), together, cpu));
                    all.insert(0, (Measure { unit: Unit::Unspun, scale: 1.0 }, unspun));
                }
                // Time together that is not known to help does not speak for another guest's change.
                Coupling::Unknown if side != Side::Gains => all.swap(0, 1),
                _ => {}
            }
        }
        let mut known = all.into_iter().map(|(measure, pair)| Some((measure, pair?)));
        (self.work, self.guards) = (known.next().flatten(), known.flatten().collect());
    }

    /// Whether it is known to spin, so that its CPU time is not its work.
    pub(in crate::supervise) fn spins(&self) -> bool {
        matches!(self.subject.coupling, Coupling::Spinning(_))
            && self.subject.measures.iter().any(|measure| measure.unit.is_together())
    }

    /// Its work if it spins as much as it may, and as little.
    pub(in crate::supervise) fn bounds(&self) -> Option<[Pair; 2]> {
        let (measure, work) = self.work.filter(|(measure, _)| measure.unit != Unit::Promptness)?;
        let guard = |is: fn(Unit) -> bool| {
            self.guards.iter().find(|(measure, _)| is(measure.unit)).map_or(work, |(_, pair)| *pair)
        };
        Some(match measure.unit {
            unit if unit.is_together() => [work, guard(Unit::is_cpu)],
            unit if unit.is_cpu() => [guard(Unit::is_together), work],
            Unit::Unspun => [self.if_tighter.unwrap_or(work), work],
            _ => [work; 2],
        })
    }

    /// Takes it to spin as much as the samples leave possible.
    pub(in crate::supervise) fn tighten(&mut self) {
        if let Some((Measure { unit: Unit::Unspun, .. }, work)) = &mut self.work {
            *work = self.if_tighter.unwrap_or(*work);
        }
    }

    /// The work that reports may claim: time together only if the admin says that the guest spins.
    pub(in crate::supervise) fn reported(&self) -> Option<Pair> {
        self.bounds()
            .map(|[most, least]| if self.subject.coupling == Coupling::Spinning(None) { most } else { least })
    }
}

/// The work of vCPUs that lose this part of the CPU time in which they run apart.
fn mix(loss: f64, together: Pair, cpu: Pair) -> Pair {
    let mixed = |together: f64, cpu: f64| loss * together + (1.0 - loss) * cpu;
    let noise = together.noise.zip(cpu.noise).map(|(one, other)| mixed(one.sqrt(), other.sqrt()).powi(2));
    Pair { off: mixed(together.off, cpu.off), on: mixed(together.on, cpu.on), noise }
}

/// Chooses each guest's work in all these pairs by what is known now.
///
/// An application's figure is not believed where it could win or keep CPU time beyond the guest's entitlement.
pub(in crate::supervise) fn revise(host: &Host, compared: &mut [Compared]) {
    let mut sums: BTreeMap<GuestId, (f64, f64, f64)> = BTreeMap::new();
    for (id, GuestPair { cpu, .. }) in compared.iter().flat_map(|compared| &compared.guests) {
        let sum = sums.entry(*id).or_default();
        *sum = (sum.0 + cpu.off, sum.1 + cpu.on, sum.2 + cpu.entitled);
    }
    for (id, pair) in compared.iter_mut().flat_map(|compared| &mut compared.guests) {
        if let Some(now) =
            host.guests.get(id).map(Guest::coupling).filter(|coupling| *coupling != Coupling::Unknown)
        {
            pair.subject.coupling = now;
        }
        let (off, on, entitled) = sums[id];
        pair.choose_work(off.max(on) <= SAME_CPU * entitled.max(off.min(on)));
    }
}
