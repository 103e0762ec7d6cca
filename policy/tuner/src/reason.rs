//! Describes bottlenecks and plans for the admin.

use crate::control::{Plan, home_node, names, network};
use crate::host::{Guest, Host};
use crate::identify::Bottleneck;
use crate::identify::footprint::{SWAP_FAULTS, SWAPPED};
use crate::identify::network::Direction;
use crate::reach;
use trimtab_base::topology::CpuSet;

/// The maximum number of guests listed by name.
const MAX_NAMED: usize = 3;
/// Who is blamed if nobody can be named.
pub(crate) const UNKNOWN: &str = "other processes";

/// The sentence that justifies a plan. `seen` is the bottleneck that the plan's family detected, which may not be the
/// guest's main one.
pub(crate) fn why(host: &Host, plan: &Plan, seen: Option<Bottleneck>) -> String {
    // No bottleneck shows that a guest is far from its memory.
    let guest = host.guests.get(&plan.beneficiary).filter(|_| plan.recipe != home_node::RECIPE);
    let Some(guest) = guest else { return format!("{}.", plan.what) };
    let cause = match seen.unwrap_or(guest.finding.bottleneck) {
        Bottleneck::DiskLimit
        | Bottleneck::Memory
        | Bottleneck::None
        | Bottleneck::Unknown
        | Bottleneck::Quota => "does not need it any more".to_owned(),
        // No plan is against that, but the guest waits for CPUs, too.
        Bottleneck::Swap => cause(host, guest, Bottleneck::Cpu),
        seen => cause(host, guest, seen),
    };
    format!("{} {cause}: {}.", guest.name, plan.what)
}

/// Describes a bottleneck, worded to follow the guest's name.
pub(crate) fn cause(host: &Host, guest: &Guest, bottleneck: Bottleneck) -> String {
    let finding = &guest.finding;
    let lost = (1.0 - finding.cpu_speed().unwrap_or(1.0)) * 100.0;
    match bottleneck {
        Bottleneck::PinnedIn => {
            let idle = finding.idle_elsewhere;
            format!("waits {lost:.0} % of its time while {idle:.1} CPUs that it may not use are idle")
        }
        Bottleneck::Cpu | Bottleneck::IoService => {
            let others = others(host, guest);
            let is_one = others != UNKNOWN && !others.contains(" and ");
            let waits = match finding.features.wait_per_slice_s.filter(|_| guest.serves()) {
                Some(s) => format!("serves requests and waits {:.2} ms before each time slice", 1e3 * s),
                None => format!("waits {lost:.0} % of its time"),
            };
            format!("{waits} for CPUs that {others} {}", if is_one { "fills" } else { "fill" })
        }
        Bottleneck::CoScheduling => {
            let together = finding.features.together.unwrap_or_default() * 100.0;
            format!(
                "has all its vCPUs running during {together:.0} % of the time, because it shares the CPUs with {}",
                others(host, guest)
            )
        }
        Bottleneck::Disk => {
            let rate = finding.features.disk_bps.unwrap_or_default() / 1e6;
            format!("gets {rate:.1} MB/s of a device that others use, too, not the part of its weight")
        }
        Bottleneck::Cache => format!(
            "loses {:.0} % of its speed to the cores and caches that it shares with {}",
            finding.lost.cache * 100.0,
            others(host, guest)
        ),
        Bottleneck::Network => network_cause(host, guest),
        Bottleneck::Vcpus => "keeps all its vCPUs busy while the host has idle CPUs".to_owned(),
        Bottleneck::DiskLimit => "gets all that a limit on its disk allows".to_owned(),
        Bottleneck::Memory => "has too little memory".to_owned(),
        Bottleneck::Swap => {
            let reading = |name| guest.readings.get(&name).copied().unwrap_or_default();
            let (mib, faults) = (reading(SWAPPED) / 1024.0, reading(SWAP_FAULTS));
            format!(
                "waits for the host's swap, which has {mib:.0} MiB of its memory, in {faults:.0} major faults a second"
            )
        }
        Bottleneck::Quota => "is kept from running by a limit on its CPU time".to_owned(),
        Bottleneck::None | Bottleneck::Unknown => "waits for nothing that is known".to_owned(),
    }
}

fn network_cause(host: &Host, guest: &Guest) -> String {
    if let Some(limit) = network::reached_limit(guest) {
        return format!("gets all that the limit on its NIC allows, {:.1} MB/s", limit / 1e6);
    }
    match network::filled_by(host, guest).filter(|_| guest.finding.lost.network > 0.0) {
        Some((link, direction, large)) => {
            let verb = if direction == Direction::Sent { "sent" } else { "received" };
            let by =
                if large.is_empty() { String::new() } else { format!(" by {}", names(large.into_iter())) };
            format!("waits for the link {link}, which is full of what is {verb}{by}")
        }
        None => format!(
            "has its packets carried by vhost threads that share the CPUs with {}",
            others(host, guest)
        ),
    }
}

/// The CPUs of a guest's vCPUs, and of its other threads if it does I/O.
fn working_cpus(guest: &Guest, all: &CpuSet) -> CpuSet {
    reach::cpus_of_roles(guest, all, |role| !role.is_service() || guest.finding.role.does_io())
}

/// Lists the other active guests that can meet the guest on a CPU, or in a cache if that is its bottleneck, and the host's known
/// processes. The busiest come first: `a, b, c and 2 more`.
pub(crate) fn others(host: &Host, guest: &Guest) -> String {
    let all = host.cpus();
    let own = working_cpus(guest, &all);
    let near = if guest.finding.bottleneck == Bottleneck::Cache {
        reach::whole_caches(&host.topology, &own)
    } else {
        own
    };
    let meets = |other: &&Guest| near == all || !working_cpus(other, &all).and(&near).is_empty();
    let guests = host.present().filter(|it| it.id != guest.id && it.finding.role.is_active()).filter(meets);
    let guests = guests.map(|it| ("", &it.name, it.finding.features.run));
    let mut others: Vec<_> =
        guests.chain(host.processes.iter().map(|(name, cpus)| ("the host's ", name, *cpus))).collect();
    others.sort_by(|a, b| b.2.total_cmp(&a.2));
    let mut names: Vec<String> =
        others.iter().take(MAX_NAMED).map(|(whose, name, _)| format!("{whose}{name}")).collect();
    if others.len() > MAX_NAMED {
        names.push(format!("{} more", others.len() - MAX_NAMED));
    }
    match names.pop() {
        None => UNKNOWN.to_owned(),
        Some(last) if names.is_empty() => last,
        Some(last) => format!("{} and {last}", names.join(", ")),
    }
}
