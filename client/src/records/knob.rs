//! Words for the knobs' values, which records carry as bare numbers.

use trimtab_tuner::knob::cpu::{NO_LIMIT, PERIOD_US, QUOTA, RESERVATION, RESERVATION_PERIOD_US};

/// Whether the knob bounds a guest's CPU time, as it does for turns.
pub fn is_cpu_limit(knob: &str) -> bool {
    [QUOTA.as_str(), RESERVATION.as_str()].contains(&knob)
}

/// A knob's value. Microseconds of CPU time say nothing without their period.
pub fn knob_value(knob: &str, value: &str) -> String {
    match value.parse::<i64>().ok().filter(|_| is_cpu_limit(knob)) {
        None => value.to_owned(),
        Some(NO_LIMIT) => "none".to_owned(),
        Some(us) if knob == QUOTA.as_str() => format!("{:.2} CPUs", us as f64 / PERIOD_US as f64),
        Some(us) => format!("{:.1} of {} ms", us as f64 / 1e3, RESERVATION_PERIOD_US / 1000),
    }
}
