//! Measures the false-keep and false-revert rates of the trial test, and prints them as tables:
//! `cargo run -p trimtab-policy --release --example trial_rates`.

mod sim;

use sim::{Kind, Normal, run};

const TRIALS: u32 = 10_000;
const GAINS: [f64; 9] = [-0.20, -0.05, 0.0, 0.03, 0.05, 0.10, 0.20, 0.30, 0.50];

fn main() {
    let mut random = Normal::new(1);
    println!("per cent kept (mean ticks to the verdict), {TRIALS} trials a cell");
    print!("| phases | noise | rho |");
    for gain in GAINS {
        print!(" {:+.0} % |", gain * 100.0);
    }
    println!("\n|---|---|---|{}", "---|".repeat(GAINS.len()));
    for has_phases in [false, true] {
        for noise in [0.01, 0.03, 0.05, 0.10, 0.20] {
            for rho in [0.0, 0.3, 0.6] {
                print!("| {} | {:.0} % | {rho} |", if has_phases { "yes" } else { "no" }, noise * 100.0);
                for gain in GAINS {
                    let tally = run(Kind { gain, noise, rho, has_phases }, TRIALS, &mut random);
                    let ticks = f64::from(tally.ticks) / f64::from(tally.trials);
                    print!(" {:.1} ({ticks:.0}) |", tally.kept_rate() * 100.0);
                }
                println!();
            }
        }
    }
}
