//! Gives the decisions about power their view of the cluster.

use super::gossip::Gossip;
use super::planning::Planner;
use crate::plan::Move;
use crate::power::{self, PowerConfig, PowerNotice, Seen, Stage, Survey};
use crate::summary::Summary;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::MonoNs;

static NO_NOTICE: PowerNotice = PowerNotice { stage: Stage::On, takes_part: false, calls: BTreeMap::new() };

pub(super) fn survey<'a>(gossip: &'a Gossip, planner: &'a Planner) -> Survey<'a> {
    let notice = |host| gossip.board.get(host).map_or(&NO_NOTICE, |it| &it.power);
    let peers =
        gossip.members().map(|(peer, summary)| (peer.host, Seen { summary, notice: notice(peer.host) }));
    let own = Seen { summary: Some(&planner.summary), notice: &gossip.board.own().power };
    let up: BTreeMap<_, _> = peers.chain([(gossip.peers.own().host, own)]).collect();
    let off = gossip.board.sleepers().map(|(it, sleeper)| (it.host, sleeper));
    let outsiders: BTreeSet<_> = gossip.outsiders.all().map(|(host, _)| host).collect();
    // A host that has come back with another version cannot take back its notice.
    let off = off.filter(|(host, _)| !up.contains_key(host) && !outsiders.contains(host)).collect();
    Survey::new(up, off).with_outsiders(outsiders)
}

pub(super) fn check_departure(gossip: &Gossip, planner: &Planner, now: MonoNs) -> Result<(), String> {
    power::check_departure(
        all_summaries(gossip, planner, now),
        &planner.own.guests(),
        &mut StdRng::seed_from_u64(now.0),
    )
}

pub(super) fn spread(gossip: &Gossip, planner: &Planner, now: MonoNs, config: &PowerConfig) -> Option<Move> {
    let is_woken = |host| gossip.board.get(host).is_some_and(|it| it.power.stage == Stage::Woken);
    let woken = gossip.members().filter(|(peer, _)| is_woken(peer.host));
    let woken: Vec<&str> = woken.filter_map(|(_, summary)| Some(summary?.name.as_str())).collect();
    let is_saving = !woken.is_empty() || gossip.board.sleepers().next().is_some();
    if !is_saving || !planner.promises.is_empty() || !config.is_crowded(&planner.own.steady()) {
        return None;
    }
    let random = &mut StdRng::seed_from_u64(now.0);
    power::spread(config, &all_summaries(gossip, planner, now), &woken, &planner.own.guests(), random)
}

fn all_summaries(gossip: &Gossip, planner: &Planner, now: MonoNs) -> Vec<Summary> {
    planner.hosts(gossip, now, planner.summary.clone()).into_iter().map(|(_, host)| host).collect()
}
