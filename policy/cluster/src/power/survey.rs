//! The capacity and load of the whole cluster, and whether they leave the reserve.

use super::{Call, PowerConfig, PowerNotice, Size, Sleeper};
use crate::peer::HostId;
use crate::summary::{Admission, Summary};
use std::collections::{BTreeMap, BTreeSet};

/// This many hosts always stay on.
pub(super) const MIN_HOSTS: usize = 2;

/// A host that is up.
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    /// Its latest summary, if one has arrived.
    pub summary: Option<&'a Summary>,
    /// Its notice.
    pub notice: &'a PowerNotice,
}

/// The capacity of a set of hosts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pool {
    hosts: usize,
    total: Size,
    pub(super) largest: Size,
}

impl Pool {
    pub(super) fn with(self, host: Size) -> Self {
        Self { hosts: self.hosts + 1, total: self.total.plus(1.0, host), largest: self.largest.max(host) }
    }

    pub(super) fn without(self, host: Size) -> Self {
        Self { hosts: self.hosts.saturating_sub(1), total: self.total.plus(-1.0, host), ..self }
    }

    /// Whether the hosts carry this load and still have the reserve.
    pub(super) fn carries(&self, load: Size, config: &PowerConfig) -> bool {
        let working = self.total.plus(-f64::from(config.reserve_hosts), self.largest);
        self.hosts >= MIN_HOSTS && working.less_reserve(config, 1.0).covers(load)
    }
}

/// The cluster at one moment.
#[derive(Debug, Default)]
pub struct Survey<'a> {
    /// The hosts that are up, including this one.
    pub(super) up: BTreeMap<HostId, Seen<'a>>,
    /// The hosts that are off on purpose.
    pub off: BTreeMap<HostId, &'a Sleeper>,
    /// The hosts that are up, but of another version.
    pub(super) outsiders: BTreeSet<HostId>,
    /// The calls of all hosts.
    pub calls: BTreeMap<HostId, Call>,
    /// The hosts that take guests, and their capacity together.
    pub(super) open: BTreeMap<HostId, Size>,
    pub(super) pool: Pool,
    /// The load on those hosts, and on its way to them.
    pub(super) load: Size,
    /// Hosts that are up, but whose summary has not arrived yet.
    pub(super) unheard: usize,
    /// Open hosts that can be relied on to wake others.
    pub(super) wakers: usize,
}

impl<'a> Survey<'a> {
    /// Sums up the hosts.
    pub fn new(up: BTreeMap<HostId, Seen<'a>>, off: BTreeMap<HostId, &'a Sleeper>) -> Self {
        let mut all = Self { off, ..Self::default() };
        for (id, Seen { summary, notice }) in &up {
            for (target, call) in &notice.calls {
                let known = all.calls.entry(*target).or_insert(*call);
                known.has_failed &= call.has_failed;
                known.by_admin |= call.by_admin;
                known.has_command |= call.has_command;
            }
            all.unheard += usize::from(summary.is_none());
            let Some((host, (capacity, load))) = summary.zip(summary.and_then(Size::of)) else { continue };
            if host.admission != Admission::Cordoned {
                all.load = all.load.plus(1.0, load);
            }
            if host.admission == Admission::Open && !notice.stage.is_going() {
                all.open.insert(*id, capacity);
                all.pool = all.pool.with(capacity);
                all.wakers += usize::from(notice.takes_part);
            }
        }
        Self { up, ..all }
    }

    /// Adds the hosts of another version.
    #[must_use]
    pub fn with_outsiders(self, outsiders: BTreeSet<HostId>) -> Self {
        Self { outsiders, ..self }
    }

    /// The hosts that can be called: first those on their way off, which then stay on.
    pub(super) fn spare(&self) -> impl Iterator<Item = (HostId, Sleeper)> {
        let going = self.up.iter().filter(|(_, it)| it.notice.stage.is_going()).filter_map(|(id, it)| {
            let (name, (size, _)) = (it.summary?.name.clone(), Size::of(it.summary?)?);
            Some((*id, Sleeper { name, size, ..Sleeper::default() }))
        });
        let off = self.off.iter().map(|(id, host)| (*id, (*host).clone()));
        going.chain(off).filter(|(id, _)| !self.calls.contains_key(id))
    }

    /// Whether some host is waking this one.
    pub fn is_called(&self, host: HostId) -> bool {
        self.calls.get(&host).is_some_and(|call| !call.has_failed)
    }
}
