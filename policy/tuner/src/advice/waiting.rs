//! The loss that a guest's bottleneck stands for.

use super::Advice;
use super::case::{Case, Cure, Nova};
use super::plan::{nodes, pin_cure, pins};
use super::size::{Basis, Size};
use crate::control::network;
use crate::control::placement::seats::Seats;
use crate::control::placement::{EMULATOR, vcpu};
use crate::identify::Bottleneck;
use crate::identify::network::Direction;
use crate::knob::KnobValue;
use crate::layout::union;
use crate::reason::{UNKNOWN, cause, others};
use std::collections::BTreeSet;
use trimtab_base::topology::CpuSet;

const CROWDED: &str =
    "Move some of the load to another host, or give this guest more CPU shares at its neighbours' cost.";
const SLEEP: &str = "set OMP_WAIT_POLICY=passive for OpenMP, or pass --mca mpi_yield_when_idle 1 to Open MPI";
const TURNS: &str = "In the mode enforce, Trimtab tries turns, in which all its vCPUs run at the same time.";

pub(super) fn of(case: Case) -> Option<Advice> {
    let finding = Some(&case.guest.finding).filter(|it| it.role.is_active())?;
    let (shown, by_hand) = (case.guest.shown(), Cure::by_hand);
    let lost = shown.lost?;
    let (kind, part, cure) = match finding.bottleneck {
        Bottleneck::Unknown | Bottleneck::None | Bottleneck::Vcpus | Bottleneck::Quota | Bottleneck::Swap => {
            return None;
        }
        Bottleneck::DiskLimit if case.guest.limited => return None,
        Bottleneck::CoScheduling | Bottleneck::Cpu | Bottleneck::IoService | Bottleneck::PinnedIn
            if is_stuck(case) =>
        {
            let size = Size::seen(Basis::AtLeast, lost.cpu).of_load(case.computing());
            let reason = "Its vCPUs wait for each other on one isolated CPU. The kernel moves no thread between isolated CPUs.";
            let cure = "Pin each vCPU to an isolated CPU of its own, or take those CPUs out of isolcpus=.";
            return case.advise("isolated-cpus", size, reason, by_hand(cure));
        }
        Bottleneck::CoScheduling => ("waiting", lost.cpu, against_spinning("Make its threads give way")),
        Bottleneck::Cpu if case.guest.may_spin() => {
            ("waiting", lost.cpu, against_spinning("If its threads spin, make them give way"))
        }
        Bottleneck::Cpu | Bottleneck::IoService => ("waiting", lost.cpu, by_hand(CROWDED)),
        Bottleneck::PinnedIn => (
            "pinned-in",
            lost.cpu,
            without_own_threads(case).or_else(|| widened(case)).unwrap_or_else(|| by_hand(CROWDED)),
        ),
        Bottleneck::Cache => (
            "shared-cores",
            lost.cache,
            by_hand("Run no more busy vCPUs than there are cores, and pin no two guests to one core."),
        ),
        Bottleneck::Disk => {
            ("disk", lost.disk, by_hand("Move its disk to another device, or limit those of its neighbours."))
        }
        Bottleneck::DiskLimit => ("disk-limit", lost.disk, by_hand("Raise the limit unless it is intended.")),
        Bottleneck::Memory => ("memory", lost.memory, by_hand("Give it more memory.")),
        Bottleneck::Network if lost.network > 0.0 => ("network", lost.network, bandwidth(case)),
        Bottleneck::Network => ("waiting", lost.cpu, by_hand(CROWDED)),
    };
    let basis = if shown.speed.is_some() { Basis::Measured } else { Basis::AtLeast };
    let size = Size::seen(basis, part).of_load(case.computing().max(case.on_disk()));
    let mut reason = format!("It {}.", cause(case.host, case.guest, finding.bottleneck));
    let rivals = (finding.bottleneck == Bottleneck::PinnedIn).then(|| others(case.host, case.guest));
    reason.extend(rivals.filter(|it| it != UNKNOWN).map(|it| format!(" It competes with {it}.")));
    case.advise(kind, size, reason, cure)
}

/// Whether two of its vCPUs are on the same isolated CPU, although they may use others.
fn is_stuck(case: Case) -> bool {
    let (usable, mut seen) = (case.host.cpus(), BTreeSet::new());
    let may_move = |n: u32| {
        case.guest.knobs.original(vcpu(n)).and_then(KnobValue::cpus).is_some_and(|cpus| cpus.len() > 1)
    };
    let mut isolated =
        case.guest.last_cpus.iter().filter(|(n, cpu)| !usable.contains(**cpu) && may_move(**n));
    isolated.any(|(_, cpu)| !seen.insert(cpu))
}

/// vCPUs that each have a CPU of their own keep it, if it is mostly qemu's other threads that they wait for.
fn without_own_threads(case: Case) -> Option<Cure> {
    let (now, features) = (pins(case)?, &case.guest.finding.features);
    let used = union(&now);
    let is_dedicated = used.len() == now.len() && now.iter().all(|pin| pin.len() == 1);
    let meets = case.guest.knobs.original(EMULATOR)?.cpus()?.is_subset(&used);
    let others = Seats::of(case.host).open_to(case.guest.id).minus(&used);
    (is_dedicated && meets && 2.0 * features.service().0 >= features.vcpu().1 && !others.is_empty()).then(|| Cure {
        what: format!("Move qemu's other threads off the CPUs of its vCPUs, to those of {others} that you keep for nothing else."),
        nova: Nova::Flavor(vec!["hw:emulator_threads_policy=isolate".to_owned()]),
        ..pin_cure(case, &now, Some(&others))
    })
}

/// The cure inside the guest comes first, because it costs the neighbours nothing.
fn against_spinning(opening: &str) -> Cure {
    Cure::by_hand(format!(
        "{opening} while they wait for each other: in the guest, {SLEEP}. {TURNS} {CROWDED}"
    ))
}

/// Lets it use the CPUs that are dedicated to nobody else: those of its own NUMA nodes, if enough of them are idle.
fn widened(case: Case) -> Option<Cure> {
    let Case { host, guest, .. } = case;
    let (now, open) = (pins(case)?, Seats::of(host).open_to(guest.id));
    let (nodes, used) = (nodes(host), union(&now));
    let near = |pin: &CpuSet| union(nodes.values().filter(|it| !it.and(pin).is_empty())).and(&open).or(pin);
    let idle: f64 = near(&used).iter().filter_map(|cpu| Some(1.0 - host.busy.get(&cpu)?)).sum();
    let has_room = idle >= guest.finding.features.wait.min(guest.finding.idle_elsewhere) / 2.0;
    let wider: Vec<CpuSet> = now.iter().map(|pin| if has_room { near(pin) } else { open.or(pin) }).collect();
    let all = union(&wider);
    (wider != now).then(|| Cure {
        what: format!("Let it use the CPUs {all}, unless you keep them for something else."),
        nova: Nova::Configured("[compute] cpu_shared_set"),
        ..pin_cure(case, &wider, Some(&all))
    })
}

/// The queue of what is received stands at the far end.
fn bandwidth(case: Case) -> Cure {
    Cure::by_hand(match network::filled_by(case.host, case.guest) {
        Some((link, Direction::Sent, _)) => format!(
            "If `tc qdisc show` has a pfifo or bfifo on {link}, fq_codel in its place lets small messages pass. Otherwise limit the \
             guests that fill the link."
        ),
        Some(_) => "Limit the guests that fill the link.".to_owned(),
        None => "Raise the limit unless it is intended.".to_owned(),
    })
}
