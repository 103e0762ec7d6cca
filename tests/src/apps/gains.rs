//! What counts as gain and as harm in the pairs of a mix.

use super::mix::Member;
use trimtab_stats::pairs::{Pair, Pairs};
use trimtab_stats::row::{Bound, Row};

/// One guest in one phase.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measured {
    /// Its application's figure.
    pub(super) figure: Option<f64>,
    /// Its [second figure](super::app::App::second).
    pub(super) second: Option<f64>,
    /// Its CPU time per second.
    pub(super) cpus: f64,
    /// Only for a job whose speed the daemon has shown.
    pub(super) speed: Option<Speed>,
}

/// What the daemon has said of a job, and what the job did at those times.
#[derive(Clone, Copy, Debug)]
pub(super) struct Speed {
    /// The mean of the shown speeds, 0..=1.
    pub(super) shown: f64,
    /// Its work per second.
    pub(super) rate: f64,
}

/// Picks one of a guest's two figures.
type Which = fn(&Measured) -> Option<f64>;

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

    /// For each of a guest's figures: what it has to keep and what it has got, and the bound on their ratio beyond which it is harmed.
    pub(super) fn kept(&self, guest: usize) -> Vec<(Pairs<f64>, Bound)> {
        let app = self.members[guest].app;
        let one = |(which, longer): (Which, f64)| {
            if app.is_service() {
                return (self.pairs.of(|all| which(&all[guest])).complete(), Bound::AtMost(longer));
            }
            let against_due = |pair: &Pair<Figures>| Pair {
                base: which(&pair.base[guest]).zip(self.due(guest, &pair.base)).map(|(own, due)| own * due),
                changed: which(&pair.changed[guest]),
            };
            (Pairs(self.pairs.each(against_due)).complete(), Bound::AtLeast(0.95))
        };
        let both: [(Which, f64); 2] = [(|it| it.figure, 1.2), (|it| it.second, 1.3)];
        both.into_iter().take(1 + usize::from(app.second().is_some())).map(one).collect()
    }

    pub(super) fn is_harmless(&self) -> bool {
        let mut kept = (0..self.members.len()).flat_map(|guest| self.kept(guest));
        kept.all(|(pairs, bound)| Row::new("", pairs.median_ratio(), bound, "1").passes())
    }

    /// The geometric mean of all guests' speeds. A service's speed is the inverse of its latency.
    pub(super) fn speed(&self) -> Pairs<f64> {
        let root = 1.0 / self.members.len() as f64;
        let factor = |(member, measured): (&Member, &Measured)| {
            Some(measured.figure?.powf(if member.app.is_service() { -root } else { root }))
        };
        let speed = |phase: &Figures| self.members.iter().zip(phase).map(factor).product::<Option<f64>>();
        self.pairs.of(speed).complete()
    }

    /// The part of its untouched work that a guest has to keep: less than all only if it had more than its entitlement.
    fn due(&self, guest: usize, untouched: &Figures) -> Option<f64> {
        let got = got(self.members[guest], &untouched[guest])?;
        Some((entitlement(&self.members, guest, untouched)? / got).min(1.0))
    }
}

/// What a guest has got of the resource that limits it: the disk's KiB/s, or CPUs.
fn got(member: Member, measured: &Measured) -> Option<f64> {
    if member.app.is_disk_bound() { measured.figure } else { Some(measured.cpus) }
}

/// A guest's weighted share of what it and its rivals got together. Light services take what they need, and are no rivals.
pub(super) fn entitlement(members: &[Member], guest: usize, untouched: &Figures) -> Option<f64> {
    let (mut total, mut weights) = (0.0, 0.0);
    for (member, measured) in members.iter().zip(untouched) {
        let app = member.app;
        if (!app.is_service() || app.is_busy()) && app.is_disk_bound() == members[guest].app.is_disk_bound() {
            total += got(*member, measured)?;
            weights += f64::from(member.weight);
        }
    }
    Some(total * f64::from(members[guest].weight) / weights)
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::mix::Mix;
    use super::*;

    /// One pair, from each guest's untouched CPU time, untouched figure and tuned figure. Second figures equal the first.
    pub(crate) fn pair(mix: Mix, guests: &[[f64; 3]]) -> Gains {
        let phase = |at: usize| {
            guests
                .iter()
                .map(|it| Measured { figure: Some(it[at]), second: Some(it[at]), cpus: it[0], speed: None })
                .collect()
        };
        Gains { members: mix.members(), pairs: Pairs(vec![Pair { base: phase(1), changed: phase(2) }]) }
    }

    #[test]
    fn a_guest_may_lose_only_what_it_had_beyond_its_entitlement() {
        for (xz, p90, is_harmless) in [(72.0, 11.0, true), (70.0, 11.0, false), (100.0, 12.5, false)] {
            let guests = [[0.6, 20.0, 20.0], [0.6, 100.0, xz], [0.6, 100.0, 75.0], [0.1, 10.0, p90]];
            assert_eq!(pair(Mix::Postgres, &guests).is_harmless(), is_harmless, "{xz}, {p90}");
        }
        assert!(!pair(Mix::Batch, &[[1.0, 100.0, 94.0], [1.0, 100.0, 120.0]]).is_harmless());
        for (zstd, is_harmless) in [(72.0, true), (70.0, false)] {
            let guests = [[0.5, 20.0, 30.0], [0.8, 100.0, zstd], [0.5, 10.0, 10.0]];
            assert_eq!(pair(Mix::GromacsBusy, &guests).is_harmless(), is_harmless, "{zstd}");
        }
        for (deep, is_harmless) in [(10.0, true), (9.0, false)] {
            let guests = [[0.1, 2.0, 9.0], [0.1, 18.0, deep], [1.5, 1.0, 1.0], [0.1, 5.0, 5.0]];
            assert_eq!(pair(Mix::Fio, &guests).is_harmless(), is_harmless, "{deep}");
        }
    }
}
