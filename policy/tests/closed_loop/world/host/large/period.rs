//! One period of the CPU quotas: a guest runs until its quota is used up, and then all its threads stop together.

use super::cells::Cells;
use super::constants::Constants;
use super::share::Steady;
use super::steady;
use super::tenant::Tenant;
use crate::world::host::{Host, Load};

/// The mean over a period. The periods of all guests begin together.
pub(super) fn steady(host: &Host, constants: &Constants, tenants: &[Tenant]) -> Steady {
    let working = tenants.iter().filter(|tenant| tenant.guest.load != Load::Idle);
    let cells = Cells::new(&host.topology, working.flat_map(|it| &it.setting.threads).map(|(_, cpus)| cpus));
    let mut mean = Steady::idle(tenants, host);
    let mut stopped = vec![false; tenants.len()];
    let (mut left, mut gap) = (1.0_f64, 0.0_f64);
    loop {
        let now = steady::solve(host, constants, tenants, &cells, &stopped);
        let lasts = |n: usize| {
            let (quota, run) = (tenants[n].setting.quota?, now.guests[n].run());
            (run > 0.0).then(|| (n, ((quota - mean.guests[n].run()) / run).max(0.0)))
        };
        gap = gap.min(left);
        left -= gap;
        let ending = (0..tenants.len()).filter_map(lasts).filter(|(_, time)| *time < left - 1e-9);
        let first = ending.min_by(|a, b| a.1.total_cmp(&b.1));
        let time = first.map_or(left, |(_, time)| time);
        for (n, share) in mean.guests.iter_mut().enumerate() {
            share.add(&now.guests[n], time, gap);
            if stopped[n] {
                share.throttle(&tenants[n], time + gap);
            }
        }
        mean.busy.iter_mut().zip(&now.busy).for_each(|(sum, busy)| *sum += time * busy);
        let Some((n, _)) = first else { return mean };
        stopped[n] = true;
        left -= time;
        // The CPUs that it leaves idle until the balancer has found them, spread over the host.
        gap = constants.turn_gap * now.guests[n].run() / host.topology.cpus.len() as f64;
    }
}
