//! The objective: weighted speedup, subject to a floor for each guest (docs/internals/TUNER.md).
//!
//! It is sum(w_i s_i) / sum(w_i) over the active guests, where s_i is the estimated speed relative to running alone. A
//! score has one term per guest, and prints as a table. This is the weighted speedup of Snavely and Tullsen (ASPLOS 2000), which alone
//! could be raised by starving some guests.

use serde::{Deserialize, Serialize};
use std::fmt;
use trimtab_base::units::GuestId;

/// Speeds up to this value count as zero.
const SPEED_MIN: f64 = 0.01;

/// A guest with serial I/O claims this many times the CPU time that it would use: it only gets that on CPUs which are not full.
const SERIAL_HEADROOM: f64 = 1.5;

/// One active guest's line in the score.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Term {
    /// The guest.
    pub guest: GuestId,
    /// Its current name.
    pub name: String,
    /// Its weight.
    pub weight: u32,
    /// Estimated speed relative to running alone, 0..=1, as far as it follows from waiting for CPUs.
    pub speed: f64,
    /// The part of that speed which it loses otherwise: to spinning, to shared cores and caches, and to Trimtab's limit on its disk.
    #[serde(default)]
    pub other_loss: f64,
    /// Whether it waits for its own I/O, and so needs more of the CPUs than it uses.
    #[serde(default)]
    pub is_serial: bool,
    /// Whether it is a service, which would use no more CPU time if it were faster.
    #[serde(default)]
    pub serves: bool,
    /// CPU that it gets, in CPUs.
    pub run: f64,
    /// CPU that its threads wait for, in CPUs.
    pub wait: f64,
    /// The CPU time that it would use if it ran alone. Filled in by [`score`].
    pub want: f64,
    /// Its weight's share of the host and of what others leave of theirs, in CPUs. Filled in by [`score`].
    pub entitled: f64,
    /// The CPU time that it must get: `floor_pct` of the smaller of `want` and `entitled`. Filled in by [`score`].
    pub floor: f64,
}

impl Term {
    /// Its speed with all losses.
    pub fn net_speed(&self) -> f64 {
        self.speed * (1.0 - self.other_loss)
    }
    /// What it adds to the objective, before the division by all weights.
    pub fn worth(&self) -> f64 {
        f64::from(self.weight) * self.net_speed()
    }
    /// The part of its share that it does not hand on.
    pub(crate) fn claim(&self) -> f64 {
        if self.is_serial { SERIAL_HEADROOM * self.want } else { self.want }
    }
    /// The CPU time that it would use if each unit of weight could have `level` CPUs.
    pub(crate) fn due(&self, level: f64) -> f64 {
        self.want.min(f64::from(self.weight) * level)
    }
    /// Whether the guest gets less than its floor.
    pub fn is_below(&self) -> bool {
        self.run < self.floor - 1e-9
    }
    /// The shortfall against the floor, in CPUs.
    pub fn missing(&self) -> f64 {
        (self.floor - self.run).max(0.0)
    }
    /// The CPU time that it would use alone. A starving guest has no speed to extrapolate from, so its wait time is
    /// used.
    fn wanted(&self) -> f64 {
        if self.serves {
            self.run
        } else if self.speed > SPEED_MIN {
            self.run / self.speed
        } else {
            self.run + self.wait
        }
    }
}

/// The objective with its terms.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Score {
    /// The objective, 0..=1; absent when no guest is active.
    pub value: Option<f64>,
    /// One term per active guest, in order of identity.
    pub terms: Vec<Term>,
    /// The CPUs that they share; 0 when no guest is active.
    #[serde(default)]
    pub capacity: f64,
    /// The CPUs that each unit of weight could have, after all guests have handed on what they do not claim.
    #[serde(default)]
    pub level: f64,
}

impl Score {
    /// The sum of the terms' [`Term::worth`].
    pub fn worth(&self) -> f64 {
        self.terms.iter().map(Term::worth).sum()
    }
    /// Guests below their floor.
    pub fn below(&self) -> impl Iterator<Item = &Term> {
        self.terms.iter().filter(|t| t.is_below())
    }
    /// Like `level`, if no headroom were kept for guests with serial I/O.
    pub(crate) fn full_level(&self) -> f64 {
        level(&self.terms, self.capacity, |t| t.want)
    }
    /// Like `level`, but with only as much headroom as is really left idle.
    pub(crate) fn used_level(&self) -> f64 {
        level(&self.terms, self.terms.iter().map(|t| t.run).sum(), |t| t.want).max(self.level)
    }
    /// The term of one guest.
    pub fn term(&self, guest: GuestId) -> Option<&Term> {
        self.terms.binary_search_by_key(&guest, |t| t.guest).ok().map(|at| &self.terms[at])
    }
}

/// Scores the active guests that share `capacity` CPUs. `floor_pct` is the floor as a percentage of the entitlement.
///
/// The capacity is less than the number of CPUs if other processes run or an outer hypervisor steals time.
pub fn score(mut terms: Vec<Term>, capacity: f64, floor_pct: f64) -> Score {
    terms.sort_by_key(|t| t.guest);
    let weights: f64 = terms.iter().map(|t| f64::from(t.weight)).sum();
    if weights <= 0.0 {
        return Score::default();
    }
    let value = terms.iter().map(Term::worth).sum::<f64>() / weights;
    for t in &mut terms {
        t.want = t.wanted().min(capacity);
    }
    let level = level(&terms, capacity, Term::claim);
    for t in &mut terms {
        t.entitled =
            (f64::from(t.weight) * level).min(t.claim()).max(f64::from(t.weight) * capacity / weights);
        t.floor = floor_pct / 100.0 * t.want.min(t.entitled);
    }
    Score { value: Some(value), terms, capacity, level }
}

/// The CPUs for each unit of weight once every guest has handed on what it does not claim (weighted max-min fairness).
fn level(terms: &[Term], mut capacity: f64, claim: fn(&Term) -> f64) -> f64 {
    let mut claims: Vec<(f64, f64)> = terms.iter().map(|t| (claim(t), f64::from(t.weight))).collect();
    let mut weights: f64 = claims.iter().map(|(_, weight)| weight).sum();
    claims.sort_by(|a, b| (a.0 / a.1).total_cmp(&(b.0 / b.1)));
    for (claim, weight) in claims {
        if claim * weights > capacity * weight {
            return capacity / weights;
        }
        (capacity, weights) = (capacity - claim, weights - weight);
    }
    f64::MAX
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<20} {:>7} {:>6} {:>6} {:>6} {:>8} {:>6}",
            "guest", "weight", "speed", "run", "want", "entitled", "floor"
        )?;
        for t in &self.terms {
            let mark = if t.is_below() { "  below its floor" } else { "" };
            writeln!(
                f,
                "{:<20} {:>7} {:>6.3} {:>6.2} {:>6.2} {:>8.2} {:>6.2}{mark}",
                t.name, t.weight, t.speed, t.run, t.want, t.entitled, t.floor
            )?;
        }
        match self.value {
            Some(value) => write!(f, "objective {value:.3}"),
            None => f.write_str("objective absent: no guest is active"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn term(n: u8, weight: u32, speed: f64, run: f64) -> Term {
        Term { guest: GuestId([n; 16]), name: format!("g{n}"), weight, speed, run, ..Term::default() }
    }

    #[test]
    fn objective_is_the_weighted_mean_of_speeds() {
        let s = score(
            vec![term(1, 2048, 0.5, 0.59), term(2, 1024, 0.35, 0.7), term(3, 1024, 0.35, 0.7)],
            2.0,
            90.0,
        );
        assert!((s.value.unwrap() - 0.425).abs() < 1e-12);
        assert_eq!(score(vec![], 2.0, 90.0), Score::default());
    }

    #[test]
    fn floor_is_of_the_smaller_of_want_and_entitlement() {
        let s = score(
            vec![term(1, 1024, 0.25, 0.5), term(2, 1024, 1.0, 0.1), term(3, 1024, 0.5, 0.9)],
            2.0,
            90.0,
        );
        let below: Vec<&str> = s.below().map(|t| t.name.as_str()).collect();
        assert_eq!(below, ["g1"], "g2 has all it wants, g3 has its share: {s}");
        assert!((s.terms[0].floor - 0.9 * 0.95).abs() < 1e-12, "half of what g2 leaves: {s}");
        assert!((s.terms[0].missing() - 0.355).abs() < 1e-12);
        assert!(s.to_string().contains("below its floor"));
    }

    #[test]
    fn a_large_guest_gets_what_small_ones_leave() {
        let small = (1..60).map(|n| Term { is_serial: true, ..term(n, 1024, 1.0, 0.2) });
        let s = score(small.chain([term(0, 1024, 1.0, 64.0)]).collect(), 128.0, 90.0);
        assert!((s.terms[0].floor - 57.6).abs() < 1e-9 && (s.terms[1].floor - 0.18).abs() < 1e-9, "{s}");
    }

    #[test]
    fn who_gets_nothing_is_below_its_floor() {
        let starving = Term { wait: 1.0, ..term(1, 1024, 0.01, 0.0) };
        let s = score(vec![starving, term(2, 1024, 1.0, 1.9)], 2.0, 90.0);
        assert!((s.terms[0].want - 1.0).abs() < 1e-12 && s.terms[0].is_below(), "{s}");
    }
}
