//! What counts as gain and as harm in the pairs of a mix.

use super::mix::Member;
use trimtab_stats::pairs::{Pair, Pairs};
use trimtab_stats::row::{Bound, Row};
use trimtab_stats::sample::Ratio;

/// One guest in one phase.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measured {
    /// Its application's figure.
    pub(super) figure: Option<f64>,
    /// Its CPU time per second.
    pub(super) cpus: f64,
}

/// The guests in the order of their mix.
pub(super) type Figures = Vec<Measured>;

/// A mix untouched and tuned, several times.
pub(super) struct Gains {
    pub(super) members: Vec<Member>,
    pub(super) pairs: Pairs<Figures>,
}

impl Gains {
    /// A mix of which nothing is measured yet.
    pub(super) fn of(members: Vec<Member>) -> Self {
        Self { members, pairs: Pairs::default() }
    }

    /// A guest's figure.
    pub(super) fn figures(&self, guest: usize) -> Pairs<f64> {
        self.pairs.of(|all| all[guest].figure).complete()
    }

    /// A guest's CPU time, tuned over untouched.
    pub(super) fn cpus(&self, guest: usize) -> Option<Ratio> {
        self.pairs.of(|all| all[guest].cpus).mean_ratio()
    }

    /// A guest's tuned figure over what it has to keep, and the bound beyond which it is harmed.
    pub(super) fn kept(&self, guest: usize) -> (Option<Ratio>, Bound) {
        if self.members[guest].app.is_service() {
            return (self.figures(guest).mean_ratio(), Bound::AtMost(1.15));
        }
        let against_due = |pair: &Pair<Figures>| Pair {
            base: self.due(guest, &pair.base),
            changed: pair.changed[guest].figure,
        };
        (Pairs(self.pairs.each(against_due)).complete().mean_ratio(), Bound::AtLeast(0.95))
    }

    pub(super) fn is_harmless(&self) -> bool {
        let mut kept = (0..self.members.len()).map(|guest| self.kept(guest));
        kept.all(|(ratio, bound)| Row::new("", ratio.map(|ratio| ratio.value), bound, "1").passes())
    }

    /// The geometric mean of all guests' speeds, tuned over untouched. A service's speed is the inverse of its latency.
    pub(super) fn speed(&self) -> Option<Ratio> {
        let root = 1.0 / self.members.len() as f64;
        let factor = |(member, measured): (&Member, &Measured)| {
            Some(measured.figure?.powf(if member.app.is_service() { -root } else { root }))
        };
        let speed = |phase: &Figures| self.members.iter().zip(phase).map(factor).product::<Option<f64>>();
        self.pairs.of(speed).complete().mean_ratio()
    }

    /// A guest's untouched figure, scaled down to its entitlement if it had more. That is its weighted share of what it and its rivals
    /// got together: of the disk for those that the disk limits, and of the CPUs for the others. Services take what they need.
    fn due(&self, guest: usize, untouched: &Figures) -> Option<f64> {
        let (own, on_disk) = (&untouched[guest], self.members[guest].app.is_disk_bound());
        let got = |measured: &Measured| if on_disk { measured.figure } else { Some(measured.cpus) };
        let (mut total, mut weights) = (0.0, 0.0);
        for (member, measured) in self.members.iter().zip(untouched) {
            if !member.app.is_service() && member.app.is_disk_bound() == on_disk {
                total += got(measured)?;
                weights += f64::from(member.weight);
            }
        }
        let entitlement = total * f64::from(self.members[guest].weight) / weights;
        Some(own.figure? * (entitlement / got(own)?).min(1.0))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::mix::Mix;
    use super::*;

    /// One pair, from each guest's untouched CPU time, untouched figure and tuned figure.
    pub(crate) fn pair(mix: Mix, guests: &[[f64; 3]]) -> Gains {
        let phase =
            |at: usize| guests.iter().map(|it| Measured { figure: Some(it[at]), cpus: it[0] }).collect();
        Gains { members: mix.members(), pairs: Pairs(vec![Pair { base: phase(1), changed: phase(2) }]) }
    }

    #[test]
    fn a_guest_may_lose_only_what_it_had_beyond_its_entitlement() {
        for (xz, p90, is_harmless) in [(72.0, 11.0, true), (70.0, 11.0, false), (100.0, 12.0, false)] {
            let guests = [[0.6, 20.0, 20.0], [0.6, 100.0, xz], [0.6, 100.0, 75.0], [0.1, 10.0, p90]];
            assert_eq!(pair(Mix::Postgres, &guests).is_harmless(), is_harmless, "{xz}, {p90}");
        }
        assert!(!pair(Mix::Batch, &[[1.0, 100.0, 94.0], [1.0, 100.0, 120.0]]).is_harmless());
        for (deep, is_harmless) in [(10.0, true), (9.0, false)] {
            let guests = [[0.1, 2.0, 9.0], [0.1, 18.0, deep], [1.5, 1.0, 1.0], [0.1, 5.0, 5.0]];
            assert_eq!(pair(Mix::Fio, &guests).is_harmless(), is_harmless, "{deep}");
        }
    }
}
