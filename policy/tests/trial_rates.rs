//! The trial's error rates stay within the bounds that docs/internals/TUNER.md promises.

#[path = "../examples/trial_rates/sim.rs"]
mod sim;

use sim::{Kind, Normal, run};

fn kept(gain: f64, noise: f64, rho: f64, has_phases: bool) -> f64 {
    run(Kind { gain, noise, rho, has_phases }, 4_000, &mut Normal::new(7)).kept_rate()
}

#[test]
fn useless_and_harmful_changes_are_rarely_kept() {
    for has_phases in [false, true] {
        for noise in [0.03, 0.10, 0.20] {
            for rho in [0.0, 0.3, 0.6] {
                let rates = [0.0, -0.05].map(|gain| kept(gain, noise, rho, has_phases));
                assert!(
                    rates[0] <= 0.02 && rates[1] <= 0.005,
                    "noise {noise}, rho {rho}, phases {has_phases}: {rates:?}"
                );
            }
        }
    }
}

#[test]
fn clear_gains_are_rarely_reverted() {
    for (gain, noise) in [(0.05, 0.01), (0.10, 0.03), (0.20, 0.05), (0.50, 0.10)] {
        let rates = [false, true].map(|has_phases| kept(gain, noise, 0.3, has_phases));
        assert!(rates[0] >= 0.95 && rates[1] >= 0.75, "gain {gain}, noise {noise}: {rates:?}");
    }
}
