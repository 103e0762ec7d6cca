//! Gives the decisions about power their view of the cluster.

use super::Node;
use crate::cluster::peer::HostId;
use crate::cluster::plan::{Guest, Move};
use crate::cluster::power::{self, PowerConfig, PowerNotice, Seen, Stage, Survey};
use crate::cluster::summary::Summary;
use crate::units::MonoNs;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::collections::BTreeMap;

static NO_NOTICE: PowerNotice = PowerNotice { stage: Stage::On, takes_part: false, calls: BTreeMap::new() };

impl Node {
    /// The hosts that are up, and those that are off on purpose.
    pub fn survey(&self) -> Survey<'_> {
        let notice = |host| self.board.get(host).map_or(&NO_NOTICE, |it| &it.power);
        let peers =
            self.peers().map(|(peer, summary)| (peer.host, Seen { summary, notice: notice(peer.host) }));
        let own = Seen { summary: Some(&self.summary), notice: &self.board.own().power };
        let up: BTreeMap<_, _> = peers.chain([(self.own().host, own)]).collect();
        let off = self.board.sleepers().map(|(it, sleeper)| (it.host, sleeper));
        let off = off.filter(|(host, _)| !up.contains_key(host)).collect();
        Survey::new(up, off)
    }

    /// Has all hosts forget one that is off.
    pub fn forget(&mut self, host: HostId) {
        self.board.withdraw(host);
        self.gossip_soon();
    }

    /// The guests of this host.
    pub fn guests(&self) -> Vec<Guest> {
        self.own.guests()
    }

    /// Whether room on this host is promised to a guest.
    pub fn expects_guests(&self) -> bool {
        !self.promises.is_empty()
    }

    /// See [`power::check_departure`].
    ///
    /// # Errors
    /// What holds this host.
    pub fn check_departure(&self, now: MonoNs) -> Result<(), String> {
        power::check_departure(self.all_summaries(now), &self.own.guests(), &mut StdRng::seed_from_u64(now.0))
    }

    /// See [`power::spread`]. `None` unless hosts are off or have just been woken.
    pub fn spread(&self, now: MonoNs, config: &PowerConfig) -> Option<Move> {
        let is_woken = |host| self.board.get(host).is_some_and(|it| it.power.stage == Stage::Woken);
        let woken = self.peers().filter(|(peer, _)| is_woken(peer.host));
        let woken: Vec<&str> = woken.filter_map(|(_, summary)| Some(summary?.name.as_str())).collect();
        let is_saving = !woken.is_empty() || self.board.sleepers().next().is_some();
        if !is_saving || self.expects_guests() || !config.is_crowded(&self.own.steady()) {
            return None;
        }
        let random = &mut StdRng::seed_from_u64(now.0);
        power::spread(config, &self.all_summaries(now), &woken, &self.own.guests(), random)
    }

    fn all_summaries(&self, now: MonoNs) -> Vec<Summary> {
        self.hosts(now, self.summary.clone()).into_iter().map(|(_, host)| host).collect()
    }
}
