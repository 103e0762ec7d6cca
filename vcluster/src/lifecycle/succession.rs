//! Lets a deputy take over a cluster with checkpoints when its coordinator is lost, and never sooner (docs/internals/DECISIONS.md).
//!
//! A coordinator gives orders for [`TENURE`] after it has renamed the cluster's token, or while it has the promise of every host that
//! could take over. A deputy takes over when it has seen no rename for [`SILENCE`], and its promise has run out. So one has stopped
//! before the other begins, and neither a file server nor a link that fails by itself unseats a coordinator.

use super::cluster::Cluster;
use super::handover::point_to;
use super::intent::Cause;
use super::time::{FIRST_PATIENCE, Now, Timer};
use super::{ending, restart};
use crate::error::{Error, Result};
use crate::order::{Answer, Epoch};
use crate::record::Stage;
use std::collections::BTreeSet;
use std::time::Duration;

const TENURE: Duration = Duration::from_secs(15);
/// Longer than [`TENURE`] by more than an order may travel.
const SILENCE: Duration = Duration::from_secs(20);
/// How much longer than a rename a promise counts, on both sides, so that one which is 20 s late is still of use.
const PROMISE_MARGIN: Duration = Duration::from_secs(11);
/// How many deputies a cluster has, if there are that many hosts.
const DEPUTIES: usize = 2;
/// How often other hosts are asked to replace a deputy that is missing or silent.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);
/// A silent deputy that nobody has replaced is given up after this time.
const GIVE_UP: Duration = Duration::from_secs(600);
/// A mirror's coordinator while it knows none.
const NOBODY: &str = "nobody";

/// The name of the file that shows who coordinates a cluster, and that it is alive. A rename needs no free space, and of two hosts that
/// rename the same file only one succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Token {
    /// Grows when a host takes the cluster over from a lost one.
    pub term: u32,
    /// Grows while the coordinator lives.
    pub beat: u64,
}

/// How long this host may go on giving orders for the cluster.
pub(crate) fn time_left(cluster: &Cluster, now: Now) -> Duration {
    let rivals = cluster.intent.protection.iter().flat_map(|it| &it.rivals);
    let promises = rivals.filter(|host| !cluster.is_coordinated_by(host));
    let Some(promised) = promises.map(|host| cluster.tenure.promises.get(host).copied()).min() else {
        return Duration::MAX;
    };
    let until = promised.max(cluster.tenure.beat.map(|at| at + TENURE));
    until.map_or(Duration::ZERO, |it| (it + patience(cluster)).saturating_sub(now.uptime))
}

/// How much longer both sides wait while a deputy could only end the job. A deputy reads that from the stored state, which lags.
fn patience(cluster: &Cluster) -> Duration {
    if cluster.awaits_first() { FIRST_PATIENCE } else { Duration::ZERO }
}

/// Notes that a rename of the token, begun at this time, has succeeded.
pub(crate) fn has_beaten(cluster: &mut Cluster, begun: Now) {
    cluster.tenure.beat = Some(begun.uptime);
}

/// Stops coordinating. As a mirror, the cluster finds its successor.
pub(crate) fn step_down(cluster: &mut Cluster) {
    point_to(cluster, NOBODY);
}

/// The search for deputies.
pub(crate) struct Deputies {
    begun: Duration,
    search: Timer,
}

impl Deputies {
    pub(crate) fn new(now: Now) -> Self {
        Self { begun: now.uptime, search: Timer::default() }
    }

    /// The hosts whose promise is needed.
    pub(crate) fn rivals(cluster: &Cluster) -> Vec<String> {
        let all = cluster.intent.protection.iter().flat_map(|it| &it.rivals);
        all.filter(|host| !cluster.is_coordinated_by(host)).cloned().collect()
    }

    /// The time since a host's promise has run out.
    fn overdue(&self, cluster: &Cluster, host: &str, now: Now) -> Duration {
        now.since(cluster.tenure.promises.get(host).copied().unwrap_or(self.begun + TENURE))
    }

    /// How many further hosts should be asked now.
    pub(crate) fn wanted(&mut self, cluster: &Cluster, now: Now) -> usize {
        let named = cluster.intent.protection.iter().flat_map(|it| &it.deputies);
        let is_there =
            |host: &&String| !cluster.is_coordinated_by(host) && self.overdue(cluster, host, now).is_zero();
        let missing = DEPUTIES.saturating_sub(named.filter(is_there).count());
        if missing > 0 && self.search.is_due(now, SEARCH_PAUSE) { missing } else { 0 }
    }

    /// Takes in a host's answer to an order sent at this time. It takes the place of a deputy whose promise has run out.
    pub(crate) fn answered(&self, cluster: &mut Cluster, host: String, answer: Option<&Answer>, sent: Now) {
        let has_promised = answer == Some(&Answer::Done);
        if has_promised {
            let until = cluster.tenure.promises.entry(host.clone()).or_default();
            *until = (sent.uptime + TENURE + PROMISE_MARGIN).max(*until);
        }
        let Some(protection) = &cluster.intent.protection else { return };
        let all: BTreeSet<String> =
            protection.deputies.iter().cloned().chain(has_promised.then_some(host)).collect();
        let rank = |host: &String| (self.overdue(cluster, host, sent), !protection.deputies.contains(host));
        let mut all: Vec<String> =
            all.into_iter().filter(|it| !cluster.is_coordinated_by(it) && rank(it).0 < GIVE_UP).collect();
        all.sort_by_key(rank);
        all.truncate(DEPUTIES);
        for protection in cluster.intent.protection.iter_mut() {
            protection.rivals.extend(all.iter().cloned());
            protection.deputies = all.iter().cloned().collect();
        }
    }
}

/// Notes that the stored state now names only these deputies.
pub(crate) fn stored(cluster: &mut Cluster, named: &BTreeSet<String>) {
    for protection in cluster.intent.protection.iter_mut() {
        protection.rivals = named.union(&protection.deputies).cloned().collect();
    }
}

/// Whether a stored state lets this host take over.
fn is_eligible(stored: &Cluster, own: &str) -> bool {
    stored.is_coordinated_by(own)
        || stored.intent.protection.as_ref().is_some_and(|it| it.deputies.contains(own))
}

/// Whether a host should mirror a stored cluster without being asked to.
pub(crate) fn concerns(stored: &Cluster, own: &str) -> bool {
    is_eligible(stored, own) || stored.intent.protection.as_ref().is_some_and(|it| it.home == own)
}

/// Makes a mirror of a stored state.
pub(crate) fn as_mirror(mut stored: Cluster, token: Option<Token>, own: &str) -> Cluster {
    (stored.caller, stored.intent.is_handing_over) = (None, false);
    stored.tenure.term = token.map_or(u32::MAX, |it| it.term);
    if stored.is_coordinated_by(own) {
        step_down(&mut stored);
    }
    stored
}

/// Promises the coordinator of this term not to take over for now.
///
/// # Errors
/// Another host has taken over already.
pub(crate) fn promise(
    mirror: &mut Cluster,
    own: &str,
    (coordinator, term): (&str, u32),
    now: Now,
) -> Result<()> {
    if mirror.is_coordinated_by(own) || term < mirror.tenure.term {
        return Err(Error::BadRequest("another host has taken the cluster over"));
    }
    (mirror.tenure.term, mirror.tenure.promised) = (term, now.uptime);
    mirror.tenure.promises.clear();
    point_to(mirror, coordinator);
    Ok(())
}

/// What a mirror has found in a cluster's directory.
pub(crate) struct Look {
    pub token: Option<Token>,
    pub stored: Option<Cluster>,
    pub is_gone: bool,
}

/// What a mirror is to do.
pub(crate) enum Act {
    Wait,
    /// Rename this token to the next term, and then [`take_over`].
    Claim(Token, Box<Cluster>),
    /// The cluster has ended, but its coordinator has not got to removing all.
    Remove,
    /// It has ended.
    End,
}

/// How long a mirror has seen the same token.
pub(crate) struct Watch(Option<Token>, Duration);

impl Watch {
    pub(crate) fn new(now: Now) -> Self {
        Self(None, now.uptime)
    }

    /// Takes in a look. `is_answered`: the mirror's coordinator answers.
    pub(crate) fn observe(
        &mut self,
        mirror: &mut Cluster,
        look: Look,
        (own, is_answered): (&str, bool),
        now: Now,
    ) -> Act {
        if look.token != self.0 {
            *self = Self(look.token, now.uptime);
        }
        // Without a promise of this run, it counts from the start of the service, since the last run may have made one.
        let silence = now.since(self.1.max(mirror.tenure.promised + PROMISE_MARGIN));
        let of_another = look.stored.as_ref().filter(|it| !it.is_coordinated_by(own));
        let is_silent = silence >= SILENCE + of_another.map_or(Duration::ZERO, patience);
        mirror.tenure.term = look.token.map_or(mirror.tenure.term, |it| it.term);
        let Some(stored) = look.stored else {
            return if look.is_gone && is_silent { Act::End } else { Act::Wait };
        };
        let was_own = stored.is_coordinated_by(own);
        if !is_answered && !was_own && !mirror.intent.is_handing_over {
            point_to(mirror, &stored.record().coordinator);
        }
        // A parked cluster has lost nothing, and waits for its coordinator.
        let is_parked = |it: &Cluster| it.record().parked.is_some() && !it.record().is_kept();
        let is_parked = !was_own && (is_parked(&stored) || is_parked(mirror));
        // Without a checkpoint a deputy could only end the job, whose nodes may well run on.
        let may_run = !was_own && stored.awaits_first() && stored.record().may_last_until(now.unix_s);
        // An end that is stored has yet to be carried out. Any other must not be taken back by a restart.
        let has_ended = mirror.record().stage >= Stage::Ending
            && !mirror.record().checkpoints.is_kept
            && !stored.is(Stage::Ending);
        match look.token {
            _ if !is_silent || !is_eligible(&stored, own) => Act::Wait,
            None => Act::Remove,
            Some(_) if is_parked || may_run || has_ended => Act::Wait,
            Some(token) => {
                // No more promises to this term.
                mirror.tenure.term = token.term + 1;
                Act::Claim(token, Box::new(stored))
            }
        }
    }
}

/// Makes this host the coordinator, in the term that it began to claim at `begun`, and has the cluster restarted if its job ran.
pub(crate) fn take_over(mirror: &mut Cluster, mut stored: Cluster, (own, term): (&str, u32), begun: Now) {
    let (lost, seen) = (stored.record().coordinator.clone(), mirror.record().clone());
    (stored.caller, stored.stop) = (mirror.caller.take(), mirror.stop.take());
    stored.intent.end = stored.intent.end.take().or(mirror.intent.end.take());
    // Beyond any handover that the stored state has missed, which a mirror would take the next one for.
    (stored.intent.handovers, stored.intent.is_handing_over) = (stored.intent.handovers + 100, false);
    for protection in stored.intent.protection.iter_mut() {
        protection.deputies.insert(lost.clone());
        protection.deputies.remove(own);
        protection.rivals.extend(protection.deputies.iter().cloned());
        (protection.epoch, protection.is_taken_over) = (Epoch { term, restart: 0 }, true);
        protection.has_lost_client = stored.caller.is_none();
    }
    has_beaten(&mut stored, begun);
    stored.note_shown(seen.checkpoints.shown);
    stored.update(|record| {
        (record.coordinator, record.revision) = (own.to_owned(), record.revision + seen.revision);
        record.checkpoints.restarts = record.checkpoints.restarts.max(seen.checkpoints.restarts);
    });
    *mirror = stored;
    let loss = Error::Remote(format!("its coordinator {lost} was lost"));
    if mirror.record().is_kept() {
        restart::next_epoch(mirror);
    } else if !mirror.is(Stage::Ending)
        && let Err(why) = restart::after_loss(mirror, loss, begun)
    {
        ending::begin(mirror, &Cause::Other(why.to_string()));
    }
}
