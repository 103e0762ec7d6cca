//! What must stay true (docs/internals/ARCHITECTURE.md). The models call these checks at the moment that could break one.

use crate::guest::Domain;
use crate::state::{Migration, Site};
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_cluster::channel::Channel;
use trimtab_cluster::controller::Controller;
use trimtab_cluster::domain::Activity;

/// The time in which a daemon learns what has happened on its own host or on another.
const NEWS_MS: u64 = 30_000;
/// After this much on its main connection, GnuTLS has changed its key twice, and qemu crashes at the target's answer.
const CRASH_MIB: f64 = 65_536.0;

fn copies(site: &Site, guest: GuestId) -> impl Iterator<Item = (usize, &Domain)> {
    site.hosts.iter().enumerate().filter_map(move |(at, host)| Some((at, host.domain(guest)?)))
}

fn now_s(site: &Site) -> f64 {
    site.agenda.now.secs_since(MonoNs(0))
}

/// A copy is about to run.
pub(crate) fn before_running(site: &Site, host: usize, domain: &Domain) {
    let (name, now_s) = (&domain.guest.name, now_s(site));
    let twin = copies(site, domain.guest.id).find(|(at, it)| *at != host && it.activity == Activity::Running);
    assert!(twin.is_none(), "{now_s:.3} s: {name} runs twice, on h{host} and elsewhere");
    assert!(domain.is_complete, "{now_s:.3} s: {name} runs on h{host} without all of its memory");
    assert!(
        !domain.is_stale,
        "{now_s:.3} s: {name} is set back: another copy has run since the one on h{host} was made"
    );
}

/// Trimtab, or a migration that it has started, has ended this copy.
pub(crate) fn after_ending(site: &Site, host: usize, ended: &Domain) {
    let (guest, now_s) = (&ended.guest, now_s(site));
    assert!(
        ended.activity != Activity::Running,
        "{now_s:.3} s: h{host} has destroyed {} while it ran",
        guest.name
    );
    let is_left = site.harmed.contains(&guest.id) || copies(site, guest.id).any(|(_, it)| it.is_whole());
    assert!(is_left, "{now_s:.3} s: {} is lost: h{host} has ended its last whole copy", guest.name);
}

/// Trimtab has libvirt migrate a guest.
pub(crate) fn before_migrating(site: &Site, from: usize, domain: &Domain) {
    let (name, now_s) = (&domain.guest.name, now_s(site));
    assert!(!domain.is_tuned, "{now_s:.3} s: {name} leaves h{from} with its knobs turned");
    assert!(domain.mark.is_some(), "{now_s:.3} s: {name} leaves h{from} without a mark");
    // It could be resumed beside the one on a third host.
    let left = copies(site, domain.guest.id).find(|(at, it)| *at != from && it.is_complete);
    assert!(
        left.is_none(),
        "{now_s:.3} s: {name} leaves h{from} while an earlier move has left a copy behind"
    );
}

/// A migration has sent all of its guest.
pub(crate) fn before_completing(site: &Site, it: &Migration) {
    let is_parallel = matches!(it.channel, Channel::Clear(2..));
    let is_old = [it.from, it.to].iter().any(|at| site.hosts[*at].has_old_qemu);
    assert!(!(is_parallel && is_old), "{:.3} s: an old qemu is given parallel streams", now_s(site));
    assert!(
        it.channel != Channel::Single || it.memory_sent_mib() < CRASH_MIB,
        "{:.3} s: qemu crashes, since it has encrypted too much on one connection",
        now_s(site)
    );
}

/// Trimtab has removed a definition.
pub(crate) fn after_undefining(site: &Site, guest: GuestId) {
    let is_left = site.hosts.iter().any(|it| it.defined.contains(&guest));
    assert!(is_left, "{:.3} s: the last definition of {guest} is removed", now_s(site));
}

/// The target of one of Trimtab's migrations has started qemu.
pub(crate) fn after_receiving(site: &Site, migration: &Migration) {
    let host = &site.hosts[migration.to];
    let used_mib: u64 = host.domains().map(|it| it.guest.memory_mib).sum();
    let is_surprised = host.last_start.is_some_and(|at| migration.began.ms_since(at) < NEWS_MS);
    assert!(
        used_mib <= host.memory_mib || is_surprised,
        "{:.3} s: {} has promised its room twice: {used_mib} of {} MiB",
        now_s(site),
        host.name,
        host.memory_mib
    );
}

/// A daemon has decided to switch its host off.
pub(crate) fn before_switching_off(site: &Site, at: usize) {
    let (host, now) = (&site.hosts[at], site.agenda.now);
    let is_surprised = host.last_start.is_some_and(|at| now.ms_since(at) <= host.interval_ms);
    let is_expecting = site.migrations.values().any(|it| it.to == at && it.is_trimtabs);
    let is_empty = (host.domains.is_empty() || is_surprised) && !is_expecting;
    assert!(is_empty, "{:.3} s: {} switches itself off, and is not empty", now_s(site), host.name);
    let knows = |controller: &Controller| {
        controller
            .node()
            .is_some_and(|node| node.board().sleepers().any(|(_, it)| it.macs.contains(&host.mac)))
    };
    // One that has just been killed may have known.
    let others = site.hosts.iter().filter(|it| it.mac != host.mac);
    let wakers =
        others.filter(|it| it.controller().is_some_and(knows) || now.ms_since(it.daemon_changed) < NEWS_MS);
    let count = wakers.count();
    assert!(
        count >= 2,
        "{:.3} s: {} switches itself off, and {count} hosts know how to wake it",
        now_s(site),
        host.name
    );
}

/// What is left of moves on the hosts that are on; `None` if nothing is.
pub(crate) fn unsettled(site: &Site) -> Option<String> {
    if let Some(it) = site.migrations.values().next() {
        return Some(format!("libvirt is migrating: {it:?}"));
    }
    site.hosts.iter().filter(|host| host.is_on).find_map(|host| {
        let is_left =
            |it: &&Domain| it.mark.is_some() || !it.is_whole() || it.activity == Activity::PausedByMigration;
        let left = if let Some(it) = host.domains().find(is_left) {
            format!("a copy or a mark: {it:?}")
        } else if let Some(it) = host.disk.moves.iter().find(|it| it.seconds.is_none()) {
            format!("a move without an end in its journal: {it:?}")
        } else if !host.disk.made.is_empty() || !host.disk.requested.is_empty() {
            format!("the files of a move: {:?}, {:?}", host.disk.made, host.disk.requested)
        } else if host.controller()?.node()?.expects_guests() {
            "a promise".to_owned()
        } else {
            format!(
                "request {} of another host in its trimtab-link",
                host.daemon.as_ref()?.unanswered.first()?
            )
        };
        Some(format!("{} still has {left}", host.name))
    })
}
