//! Notices: what every host must know about another. Summaries reach only a few peers; notices are passed on until all have them.
//!
//! Each host writes its own notice, and the highest version wins. A host with nothing to say posts none.

pub use super::network::SPREAD_S;

use super::peer::HostId;
use crate::health::HealthNotice;
use crate::power::{PowerNotice, Sleeper, Stage};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Old notices repeated per round, for hosts that missed them.
const REPEATS: usize = 4;
/// Space for notices in one frame.
const MAX_BYTES: usize = 12 << 10;
/// The longest reason, in bytes.
pub const MAX_REASON: usize = 200;

/// What a host tells all others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Notice {
    /// Why it takes no guests.
    pub reason: Option<String>,
    /// Its signs of failure, and its response.
    pub health: HealthNotice,
    /// Whether it is off on purpose, and whom it wakes.
    pub power: PowerNotice,
}

/// A notice with its author and version.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Posting {
    /// The author.
    pub host: HostId,
    /// The author's boot number, and a count within that boot.
    pub version: (u32, u32),
    /// The content.
    pub notice: Notice,
}

/// The latest notice of each host.
#[derive(Debug)]
pub struct Board {
    own: Posting,
    others: BTreeMap<HostId, Posting>,
    /// Hosts whose notices have not been passed on yet.
    news: BTreeSet<HostId>,
    /// Peers that have passed this host's current notice back to it.
    witnesses: BTreeSet<HostId>,
}

impl Board {
    pub(super) fn new(host: HostId, boot: u32) -> Self {
        let own = Posting { host, version: (boot, 0), notice: Notice::default() };
        Self { own, others: BTreeMap::new(), news: BTreeSet::new(), witnesses: BTreeSet::new() }
    }

    /// The notice of another host, which may be down.
    pub fn get(&self, host: HostId) -> Option<&Notice> {
        self.others.get(&host).map(|posting| &posting.notice)
    }

    /// This host's notice.
    pub fn own(&self) -> &Notice {
        &self.own.notice
    }

    /// How many peers are known to have this host's notice.
    pub fn witnesses(&self) -> usize {
        self.witnesses.len()
    }

    /// The other hosts whose last word was that they go off.
    pub fn sleepers(&self) -> impl Iterator<Item = (&Posting, &Sleeper)> {
        self.others.values().filter_map(|posting| match &posting.notice.power.stage {
            Stage::Off(sleeper) => Some((posting, sleeper)),
            _ => None,
        })
    }

    /// Empties the notice of a host that is gone. If it is not, it posts its notice again.
    pub(super) fn withdraw(&mut self, host: HostId) {
        if let Some(posting) = self.others.get_mut(&host) {
            (posting.version.1, posting.notice) = (posting.version.1.saturating_add(1), Notice::default());
            self.news.insert(host);
        }
    }

    /// Replaces this host's notice, and returns whether it has changed.
    pub(super) fn post(&mut self, mut notice: Notice) -> bool {
        notice.reason.iter_mut().for_each(|text| text.truncate(text.floor_char_boundary(MAX_REASON)));
        let is_new = notice != self.own.notice;
        if is_new {
            self.own.notice = notice;
            self.own.version.1 += 1;
            self.witnesses.clear();
        }
        is_new
    }

    /// Takes notices from a peer, and returns whether there is news to pass on.
    pub(super) fn merge(&mut self, from: HostId, postings: Vec<Posting>) -> bool {
        for posting in postings {
            if posting == self.own {
                self.witnesses.insert(from);
            } else if posting.host == self.own.host {
                // An earlier daemon's notice has to be replaced, if only by an empty one. So has a withdrawal.
                let count = if posting.version.0 == self.own.version.0 { posting.version.1 } else { 0 };
                self.own.version.1 = self.own.version.1.max(count.saturating_add(1));
            } else if self.others.get(&posting.host).is_none_or(|known| known.version < posting.version) {
                self.news.insert(posting.host);
                self.others.insert(posting.host, posting);
            }
        }
        !self.news.is_empty()
    }

    /// The notices for one round of gossip: this host's, the news, and a few old ones.
    pub(super) fn next_round(&mut self, random: &mut StdRng) -> Vec<Posting> {
        let own = Some(&self.own).filter(|own| own.version.1 > 0);
        let news = self.news.iter().filter_map(|host| self.others.get(host));
        let mut old: Vec<_> = self.others.values().filter(|it| !self.news.contains(&it.host)).collect();
        if old.len() > REPEATS {
            old = old.into_iter().sample(random, REPEATS);
        }
        let mut bytes = 0;
        let fits = |posting: &&Posting| {
            bytes += postcard::serialized_size(posting).unwrap_or(0);
            bytes <= MAX_BYTES
        };
        let round: Vec<Posting> = own.into_iter().chain(news).chain(old).take_while(fits).cloned().collect();
        self.news.retain(|host| round.iter().all(|sent| sent.host != *host));
        round
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn notices_are_passed_on_and_a_restarted_host_withdraws_its_own() {
        let random = &mut StdRng::seed_from_u64(1);
        let [mut a, mut b, mut c] = [0, 1, 2].map(|id| Board::new(HostId(id), 1));
        assert!(!a.post(Notice::default()) && a.next_round(random).is_empty());
        a.post(Notice { reason: Some("ü".repeat(MAX_REASON)), ..Notice::default() });
        assert!(b.merge(a.own.host, a.next_round(random)) && c.merge(b.own.host, b.next_round(random)));
        assert_eq!(c.get(HostId(0)).unwrap().reason.as_ref().unwrap().len(), MAX_REASON);
        a = Board::new(HostId(0), 2);
        a.merge(c.own.host, c.next_round(random));
        c.merge(a.own.host, a.next_round(random));
        c.merge(b.own.host, b.next_round(random));
        assert_eq!(c.get(HostId(0)), Some(&Notice::default()));
    }

    #[test]
    fn a_host_that_was_forgotten_by_mistake_is_heard_again() {
        let random = &mut StdRng::seed_from_u64(1);
        let [mut a, mut b] = [0, 1].map(|id| Board::new(HostId(id), 1));
        let notice = |reason: &str| Notice { reason: Some(reason.to_owned()), ..Notice::default() };
        a.post(notice("off"));
        b.merge(a.own.host, a.next_round(random));
        b.withdraw(a.own.host);
        a.post(notice("failing"));
        a.merge(b.own.host, b.next_round(random));
        b.merge(a.own.host, a.next_round(random));
        assert_eq!((b.get(a.own.host), a.witnesses()), (Some(&notice("failing")), 0));
    }
}
