//! The objective and the entitlement floor of the scenario. Pure.

/// Weighted speedup: sum(w_i rate_i / solo_i) / sum(w_i). A guest without a solo rate (it wants nothing) does not count.
pub fn weighted_speedup(weights: &[f64], rates: &[f64], solo: &[f64]) -> f64 {
    let mut sum = 0.0;
    let mut total = 0.0;
    for ((w, rate), solo) in weights.iter().zip(rates).zip(solo) {
        if *solo > 0.0 {
            sum += w * rate / solo;
            total += w;
        }
    }
    if total > 0.0 { sum / total } else { 0.0 }
}

/// Fraction of its entitlement that a guest must get if it wants it.
pub const FLOOR: f64 = 0.9;

/// Measurement tolerance on the floor, doubled for comparisons with the baseline; same as the daemon's.
const SLACK: f64 = 0.01;
/// Standard errors from which a shortfall is significant; same as the daemon's.
const ERRORS: f64 = 2.0;

/// Each guest's floor in CPUs. Its entitlement is its weighted share of `capacity`, capped at what it uses alone.
fn floors(weights: &[f64], solo_cpu: &[f64], capacity: f64) -> Vec<f64> {
    let total: f64 = weights.iter().sum();
    weights.iter().zip(solo_cpu).map(|(w, solo)| FLOOR * (w / total * capacity).min(*solo)).collect()
}

/// The smallest of `got / floor` over the guests, >= 1 when the floor holds.
pub fn floor_margin(weights: &[f64], cpu: &[f64], solo_cpu: &[f64], capacity: f64) -> f64 {
    let floors = floors(weights, solo_cpu, capacity);
    let of_floor = cpu.iter().zip(&floors).filter(|(_, floor)| **floor > 0.0).map(|(cpu, floor)| cpu / floor);
    of_floor.fold(f64::INFINITY, f64::min)
}

/// A guest's CPU use and work in one window.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Got {
    /// Mean CPU use, in CPUs.
    pub cpu: f64,
    /// Standard error of the mean.
    pub error: f64,
    /// Its work, in any unit: MB/s of the writer, CPUs of a burner.
    pub rate: f64,
}

/// All guests' CPU use and work in one window.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Seen {
    /// The writer, then the burners.
    pub each: [Got; 3],
    /// Mean of the two identical burners. They trade CPU time at random, so the mean is less noisy than either.
    pub burners: Got,
}

/// Scores a guest by the best of three ratios: CPU to floor, CPU to baseline, and work to baseline. The first two get `errors` standard
/// errors in the guest's favour.
fn fares(floor: f64, got: &Got, had: &Got, errors: f64) -> f64 {
    let of_floor = (got.cpu + errors * got.error) / (floor * (1.0 - SLACK));
    let lost = 1.0 - 2.0 * SLACK;
    let of_had = (got.cpu + errors * got.error.hypot(had.error)) / (had.cpu * lost);
    let of_work = got.rate / (had.rate * lost);
    if floor > 0.0 && had.cpu > 0.0 { of_floor.max(of_had).max(of_work) } else { f64::INFINITY }
}

/// Scores the worst guest by the daemon's rule; at least 1 if no guest is harmed.
///
/// A guest is harmed if it gets less CPU than its floor, less than it did untouched, and also does less work. The shortfall must be
/// significant for the guest or for the burners' mean. One burner is too noisy to show a shortfall of a few per cent. Without the second
/// condition, a writer that is below its floor anyway would count as harmed by what helps it.
pub fn harmless(weights: &[f64; 3], got: &Seen, had: &Seen, solo_cpu: &[f64; 3], capacity: f64) -> f64 {
    let floors = floors(weights, solo_cpu, capacity);
    let fares_of = |(i, &floor): (usize, &f64)| {
        let alone = |errors| fares(floor, &got.each[i], &had.each[i], errors);
        let alike = if i == 0 { alone(ERRORS) } else { fares(floor, &got.burners, &had.burners, ERRORS) };
        alone(ERRORS).min(alone(0.0).max(alike))
    };
    floors.iter().enumerate().map(fares_of).fold(f64::INFINITY, f64::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weighted_speedup_is_one_alone_and_counts_weights() {
        assert_eq!(weighted_speedup(&[2.0, 1.0, 1.0], &[100.0, 2.0, 2.0], &[100.0, 2.0, 2.0]), 1.0);
        assert_eq!(weighted_speedup(&[2.0, 1.0, 1.0], &[50.0, 2.0, 1.0], &[100.0, 2.0, 2.0]), 0.625);
        assert_eq!(weighted_speedup(&[1.0, 1.0], &[1.0, 9.0], &[2.0, 0.0]), 0.5);
    }

    #[test]
    fn floor_counts_demand_and_weight() {
        // Entitled to 1/3 of 2 CPUs each; 0.6 is exactly the floor.
        let margin = floor_margin(&[1.0; 3], &[0.8, 0.6, 0.6], &[2.0; 3], 2.0);
        assert!((margin - 1.0).abs() < 1e-9, "{margin}");
        assert!(floor_margin(&[1.0; 3], &[0.9, 0.5, 0.6], &[2.0; 3], 2.0) < 1.0);
        // A guest that wants only 0.1 and gets it is not below its floor.
        assert!(floor_margin(&[1.0; 3], &[0.1, 0.9, 0.9], &[0.1, 2.0, 2.0], 2.0) > 1.0);
    }

    #[test]
    fn harm_is_below_the_floor_and_below_what_was_had_beyond_the_noise() {
        let one = |cpu, error, rate| Got { cpu, error, rate };
        // `of_mean` is the error of the burners' mean, in which their own errors may cancel.
        let seen = |cpu: [f64; 3], error, of_mean| Seen {
            each: cpu.map(|cpu| one(cpu, error, cpu)),
            burners: one(f64::midpoint(cpu[1], cpu[2]), of_mean, f64::midpoint(cpu[1], cpu[2])),
        };
        let judge = |got: &Seen, had: &Seen| harmless(&[1.0; 3], got, had, &[2.0; 3], 2.0);
        let fares = |got, had, error| judge(&seen(got, error, error), &seen(had, 0.0, 0.0));
        // The floor of each is 0.6.
        assert!(fares([0.8, 0.6, 0.6], [0.6, 0.7, 0.7], 0.0) >= 1.0);
        assert!(fares([1.0, 0.5, 0.5], [0.6, 0.7, 0.7], 0.0) < 1.0, "two fell below it");
        assert!(fares([0.5, 0.75, 0.75], [0.5, 0.8, 0.7], 0.0) >= 1.0, "the first was below it before");
        assert!(fares([0.4, 0.8, 0.8], [0.5, 0.8, 0.7], 0.0) < 1.0, "and fell deeper");
        assert!(fares([1.0, 0.5, 0.5], [0.6, 0.7, 0.7], 0.05) >= 1.0, "within two errors of the floor");
        assert!(fares([1.0, 0.5, 0.5], [0.6, 0.7, 0.7], 0.04) < 1.0, "beyond them");
        let writes = |rate| {
            let mut got = seen([0.3, 0.8, 0.8], 0.0, 0.0);
            got.each[0].rate = rate;
            judge(&got, &seen([0.5, 0.8, 0.7], 0.0, 0.0))
        };
        assert!(writes(0.7) >= 1.0, "does more with less CPU");
        assert!(writes(0.48) < 1.0, "does less, too");
        let trading = |got| judge(&seen(got, 0.1, 0.005), &seen([0.6, 0.9, 0.5], 0.1, 0.005));
        assert!(trading([0.8, 0.72, 0.49]) >= 1.0, "one is behind the other by chance");
        assert!(trading([0.9, 0.65, 0.45]) < 1.0, "together they fell");
        assert!(trading([0.8, 0.9, 0.15]) < 1.0, "one fell by more than chance");
    }
}
