//! The other hosts that run nodes of a job, as their own reports show them.

use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::job::{Heard, MAX_HOSTS, Report, Round};
use trimtab_base::units::{HostId, MonoNs, UnixMs};

/// Turns are shorter than 100 ms. A job lost a tenth of its speed with clocks 10 ms apart, and three quarters at 50 ms.
const CLOCKS_APART_MS: i64 = 10;
/// How long clocks count as apart after a report has shown it. A report that was long on its way does not.
const APART_FOR_MS: u64 = 30_000;
/// Outside a round, a host is silent after this time without a report.
const SILENT_MS: u64 = 20_000;
/// A silent host is waited for this long. Then the job is tuned on the others.
const FORGET_MS: u64 = 300_000;

#[derive(Clone, Debug)]
struct Member {
    name: String,
    heard: MonoNs,
    report: Report,
    /// By how many ms its clock is ahead at least, and when that was last seen.
    ahead: Option<(i64, MonoNs)>,
}

/// The other hosts of one job.
#[derive(Clone, Debug, Default)]
pub(super) struct Members {
    all: BTreeMap<HostId, Member>,
    /// Hosts that only others have named. They get a report, and become members by answering it.
    hearsay: BTreeSet<HostId>,
    /// When one last came or went.
    pub(super) changed: MonoNs,
}

impl Members {
    /// None, since `now`.
    pub(super) fn new(now: MonoNs) -> Self {
        Self { changed: now, ..Self::default() }
    }

    /// Takes in a report. Returns whether its sender is new.
    pub(super) fn hear(&mut self, now: MonoNs, wall: UnixMs, heard: Heard) -> bool {
        let Heard { from, name, report, .. } = heard;
        let before = self.all.remove(&from);
        // One too many shows that the job is too large.
        let stays = report.has_nodes && self.all.len() < MAX_HOSTS;
        if stays != before.is_some() {
            self.changed = now;
        }
        if stays {
            self.hearsay.extend(report.hosts.iter().take(MAX_HOSTS).filter(|id| !self.all.contains_key(id)));
            // No report arrives before it was sent, so of two hosts the one that is behind finds out.
            let ahead_ms = report.sent.0.saturating_sub(wall.0);
            let ahead = (ahead_ms > CLOCKS_APART_MS).then_some((ahead_ms, now));
            let ahead = ahead.or(before.as_ref().and_then(|member| member.ahead));
            self.all.insert(from, Member { name, heard: now, report, ahead });
        }
        stays && before.is_none()
    }

    /// Forgets what is out of date.
    pub(super) fn expire(&mut self, now: MonoNs) {
        let count = self.all.len();
        self.all.retain(|_, member| now.ms_since(member.heard) < FORGET_MS);
        if self.all.len() < count {
            self.changed = now;
        }
        for member in self.all.values_mut() {
            member.ahead.take_if(|(_, seen)| now.ms_since(*seen) >= APART_FOR_MS);
        }
    }

    pub(super) fn ids(&self) -> impl ExactSizeIterator<Item = HostId> + '_ {
        self.all.keys().copied()
    }

    pub(super) fn take_hearsay(&mut self) -> BTreeSet<HostId> {
        std::mem::take(&mut self.hearsay)
    }

    /// The latest report of each.
    pub(super) fn reports(&self) -> impl Iterator<Item = &Report> {
        self.all.values().map(|member| &member.report)
    }

    /// Why these hosts cannot act as one now. In a `round`, each has to have reported within three fifths of a block.
    pub(super) fn why_not_one(&self, now: MonoNs, round: Option<Round>) -> Option<String> {
        if self.all.len() >= MAX_HOSTS {
            return Some(format!("the job runs on more than {MAX_HOSTS} hosts"));
        }
        let silent_ms = round.map_or(SILENT_MS, |round| u64::from(round.block_ms) * 3 / 5);
        self.all.values().find_map(|member| match member.ahead {
            Some((ms, _)) => Some(format!("the clock of {} is {ms} ms or more ahead", member.name)),
            None if now.ms_since(member.heard) > silent_ms => {
                Some(format!("{} has fallen silent", member.name))
            }
            None if member.report.hosts.len() != self.all.len() => {
                Some(format!("{} does not know the same hosts of the job", member.name))
            }
            None => None,
        })
    }

    /// Why a host has left the round or declined it, and whether the change has failed there.
    pub(super) fn ending(&self, round: Round) -> Option<(String, bool)> {
        let ended = |member: &Member| {
            let ending = member.report.ended.as_ref().filter(|ending| ending.round == round)?;
            let why: String = ending.why.chars().filter(|c| !c.is_control()).collect();
            // Those that only follow pass on where it began.
            let why = if why.starts_with("on ") { why } else { format!("on {}: {why}", member.name) };
            Some((why, ending.is_failure))
        };
        self.all.values().filter_map(ended).max_by_key(|(_, is_failure)| *is_failure)
    }

    /// Names a host with a node that needs turns and cannot have them.
    pub(super) fn lacking_turns(&self) -> Option<&str> {
        self.all.values().find(|member| member.report.lacks_turns).map(|member| member.name.as_str())
    }

    /// Names a host that is not in this round.
    pub(super) fn outsider(&self, round: Round) -> Option<&str> {
        self.all.values().find(|member| member.report.round != Some(round)).map(|member| member.name.as_str())
    }
}
