//! What saving power means for guests: whether all can leave a host, and which one moves when a host fills up again.
//!
//! In both functions the first host is the one on which the guests run.

use super::{PowerConfig, Size};
use crate::plan::{self, Guest, Hold, Move};
use crate::summary::{Admission, Summary};
use rand::rngs::StdRng;

/// A guest that wants less brings no relief.
const MIN_CORES: f64 = 0.1;

/// Checks that every guest could leave without making another host short of CPU.
///
/// # Errors
/// What holds the host.
pub fn check_departure(mut hosts: Vec<Summary>, guests: &[Guest], random: &mut StdRng) -> Result<(), String> {
    if let Some(guest) = guests.iter().find(|guest| guest.hold == Some(Hold::MovedByOther)) {
        return Err(format!("somebody has moved {} back to it", guest.name));
    }
    hosts[0].admission = Admission::Evacuating;
    let plan = plan::own(&mut hosts, 0, guests, random);
    if let Some(it) = plan.rejected.first() {
        return Err(format!("{} cannot leave: {}", it.guest, it.why));
    }
    let mut short = hosts.iter().filter(|host| host.cpu.is_some_and(|cpu| cpu.is_short()));
    let target = short.find(|host| plan.moves.iter().any(|it| it.to == host.name));
    target.map_or(Ok(()), |host| Err(format!("{} would be short of CPU", host.name)))
}

/// The move that relieves a host which has used half of its share of the reserve. Balancing would wait until guests suffer.
///
/// The target keeps its whole share. A guest that rests after a move may only go to one of the `woken` hosts.
pub fn spread(
    config: &PowerConfig,
    hosts: &[Summary],
    woken: &[&str],
    guests: &[Guest],
    random: &mut StdRng,
) -> Option<Move> {
    let (own, others) = hosts.split_first().filter(|(own, _)| config.is_crowded(own))?;
    let (capacity, load) = Size::of(own)?;
    let lacks_cpu = load.cores > capacity.less_reserve(config, 0.5).cores;
    let relief = |guest: &Guest| if lacks_cpu { guest.cores } else { guest.memory_mib as f64 };
    let mut movable: Vec<_> =
        guests.iter().filter(|it| it.rules.together.is_none() && relief(it) >= MIN_CORES).collect();
    movable.sort_by(|a, b| relief(b).total_cmp(&relief(a)));
    movable.into_iter().find_map(|guest| {
        let size = Size { cores: guest.cores, memory_mib: guest.memory_mib as f64 };
        let suits = |host: &&Summary| {
            guest.hold.is_none_or(|hold| hold == Hold::Rests && woken.contains(&host.name.as_str()))
                && Size::of(host)
                    .is_some_and(|(all, load)| all.less_reserve(config, 1.0).covers(load.plus(1.0, size)))
                && plan::check_fit(host, guest, false).is_ok()
        };
        // The planner applies the guest's own constraints.
        let mut hosts = vec![Summary { admission: Admission::Evacuating, ..own.clone() }];
        hosts.extend(others.iter().filter(suits).cloned());
        let found = plan::own(&mut hosts, 0, std::slice::from_ref(guest), random).moves.pop()?;
        Some(Move { why: format!("{} is filling up after hosts were switched off", own.name), ..found })
    })
}

impl PowerConfig {
    /// Whether an open host has used half of its share of the reserve.
    pub fn is_crowded(&self, host: &Summary) -> bool {
        host.admission == Admission::Open
            && Size::of(host).is_some_and(|(all, load)| !all.less_reserve(self, 0.5).covers(load))
    }
}
