//! Measures a mix's first guest while the others are paused.
//!
//! This is done before the daemon starts, and after its last phase. In between, the daemon would learn what it is meant to estimate.

use super::tenant::Tenant;
use crate::scenario::paired::SETTLE;
use crate::{Error, Result};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A service's p99, or a job's work per second. Returns once the others work again.
pub(super) fn measure(tenants: &[Tenant], seconds: u32) -> Result<f64> {
    let (first, others) = (&tenants[0], &tenants[1..]);
    others.iter().try_for_each(|it| it.guest.stop())?;
    sleep(SETTLE);
    let span = loop {
        let start = Instant::now();
        sleep(Duration::from_secs(seconds.into()));
        let span = start..Instant::now();
        first.wait_past(span.end)?;
        if !first.has_packed(&span) {
            break span;
        }
    };
    others.iter().try_for_each(|it| it.guest.cont())?;
    let now = Instant::now();
    others.iter().try_for_each(|tenant| tenant.wait_past(now))?;
    let figure = if first.member.app.is_service() { first.second(&span) } else { first.reports.rate(&span) };
    figure
        .ok_or_else(|| Error::Guest(format!("{} has reported nothing while it was alone", first.member.name)))
}
