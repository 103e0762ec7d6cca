//! Whole hosts with invented hardware. `cargo xtask bench cluster` times and repeats the same scenarios.

use trimtab_tests::can_run;
use trimtab_tests::scenario::machines::{health, power};

/// Both scenarios mostly wait, so they run side by side, each on hosts of its own.
#[test]
fn live_a_failing_host_is_emptied_and_an_unneeded_one_goes_off() {
    if !can_run("live_a_failing_host_is_emptied_and_an_unneeded_one_goes_off") {
        return;
    }
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let [weak_s, strong_s] = health::play().unwrap_or_else(|error| panic!("health: {error}"));
            println!("cordoned after {weak_s:.1} s, emptied after {strong_s:.1} s");
        });
        let result = power::Site::start().and_then(|mut site| {
            site.goes_off()?;
            site.is_remembered()?;
            site.down()
        });
        result.unwrap_or_else(|error| panic!("power: {error}"));
    });
}
