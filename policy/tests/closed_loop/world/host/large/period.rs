//! One period of the CPU quotas or reservations: a guest runs until its time is used up, and then all its threads stop together.

use super::cells::Cells;
use super::constants::Constants;
use super::share::Steady;
use super::steady;
use super::steady::requests::{cpu_s, device_s};
use super::tenant::Tenant;
use crate::world::host::{Host, Load};
use trimtab_tuner::control::gang::{PERIOD_US, RESERVATION_PERIOD_US};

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
        let reserved = (0..tenants.len()).filter(|n| tenants[*n].setting.is_reserved);
        let covered = reserved.map(|n| now.guests[n].run()).sum::<f64>() / host.topology.cpus.len() as f64;
        for (n, share) in mean.guests.iter_mut().enumerate() {
            let runnable: f64 = now.guests[n].threads.iter().map(|thread| thread.run + thread.wait).sum();
            let is_starved = first.is_some() && now.guests[n].run() < 0.1 * runnable;
            share.stands += time
                * match tenants[n].guest.load {
                    // No weight gets a woken thread past a reservation, but the kernel looks for another CPU.
                    Load::Writer => covered.min(1.0).powi(2),
                    _ => f64::from(stopped[n] || is_starved),
                };
            share.add(&now.guests[n], time, gap);
            if stopped[n] {
                share.throttle(&tenants[n], time + gap);
            }
        }
        mean.busy.iter_mut().zip(&now.busy).for_each(|(sum, busy)| *sum += time * busy);
        let Some((n, _)) = first else { break };
        stopped[n] = true;
        left -= time;
        // The CPUs that it leaves idle until the balancer has found them, spread over the host.
        let turn_gap = if tenants[n].setting.is_reserved { 0.0 } else { constants.turn_gap };
        gap = turn_gap * now.guests[n].run() / host.topology.cpus.len() as f64;
    }
    let has_quota = tenants.iter().any(|it| it.setting.quota.is_some() && !it.setting.is_reserved);
    let period_s = if has_quota { PERIOD_US } else { RESERVATION_PERIOD_US } as f64 / 1e6;
    for (share, tenant) in mean.guests.iter_mut().zip(tenants).filter(|(share, _)| share.stands > 0.0) {
        share.turn_s = share.stands * period_s * (1.0 + tenant.guest.program.turns_stall_longer);
        if tenant.guest.load == Load::Writer {
            share.delay_requests(tenant.guest, cpu_s(tenant.guest) + device_s(tenant.guest));
        }
    }
    mean
}
