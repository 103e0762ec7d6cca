//! libvirt's domains: they start, pause, run and end, and their host's daemon hears of it.

use crate::agenda::{Input, What};
use crate::guest::{Domain, Guest};
use crate::invariants;
use crate::state::{Site, life_of, next_number, trace};
use rand::RngExt;
use std::sync::Arc;
use trimtab_base::units::GuestId;
use trimtab_cluster::controller::Event;
use trimtab_cluster::domain::Activity;
use trimtab_cluster::settle::Mark;
use trimtab_cluster::state::LibvirtState;

/// Sends an event to the host's daemon, which then lists the guests.
pub(crate) fn announce(site: &mut Site, host: usize, event: Event) {
    let Some(life) = life_of(site, host) else { return };
    let Some(daemon) = site.hosts[host].daemon.as_mut().filter(|it| it.libvirt == LibvirtState::Connected)
    else {
        return;
    };
    daemon.is_listed = false;
    site.agenda.tell(1, life, event);
    site.agenda.after_ms(site.random.random_range(2..6), What::Daemon(life, Input::Listed));
}

/// Starts a paused qemu, and returns its domain id.
pub(crate) fn create(
    site: &mut Site,
    host: usize,
    guest: Arc<Guest>,
    mark: Option<Mark>,
    is_complete: bool,
) -> u32 {
    let (id, number) = (guest.id, next_number(site));
    let activity = if is_complete { Activity::PausedByUser } else { Activity::PausedByMigration };
    trace(site, host, format_args!("libvirt: {} is created, {activity:?}", guest.name));
    let (autostart, is_tuned, has_backup_job, is_stale) = Default::default();
    let domain =
        Domain { guest, activity, mark, autostart, is_tuned, has_backup_job, number, is_complete, is_stale };
    site.hosts[host].domains.insert(id, domain);
    announce(site, host, Event::Lifecycle(id));
    number
}

pub(crate) fn set_activity(site: &mut Site, host: usize, id: GuestId, activity: Activity) {
    let Some(domain) = site.hosts[host].domain(id).filter(|it| it.activity != activity) else { return };
    trace(site, host, format_args!("libvirt: {} is {activity:?}", domain.guest.name));
    if activity == Activity::Running {
        invariants::before_running(site, host, domain);
        for (at, other) in site.hosts.iter_mut().enumerate() {
            other.domains.entry(id).and_modify(|it| it.is_stale = at != host);
        }
    }
    site.hosts[host].domains.entry(id).and_modify(|it| it.activity = activity);
    announce(site, host, Event::Lifecycle(id));
}

/// Ends a domain at once.
pub(crate) fn remove(site: &mut Site, host: usize, id: GuestId) -> Option<Domain> {
    let domain = site.hosts[host].domains.remove(&id)?;
    trace(site, host, format_args!("libvirt: {} has ended", domain.guest.name));
    announce(site, host, Event::Lifecycle(id));
    Some(domain)
}

/// Ends a domain for somebody else than Trimtab, which is then not to blame if the guest is gone.
pub(crate) fn kill(site: &mut Site, host: usize, id: GuestId) {
    if remove(site, host, id).is_some_and(|it| it.is_whole()) {
        site.harmed.insert(id);
    }
}

/// Ends a domain for Trimtab. For a moment libvirt still lists it, without its metadata. Returns how long that is.
pub(crate) fn destroy(site: &mut Site, host: usize, id: GuestId) -> u64 {
    let Some(domain) = site.hosts[host].domain_mut(id) else { return 0 };
    let (before, ms) = (domain.clone(), site.random.random_range(1..200));
    (domain.activity, domain.mark, domain.is_complete) = (Activity::Changing, None, false);
    invariants::after_ending(site, host, &before);
    site.agenda.after_ms(ms, What::Ended(host, id, before.number));
    ms
}
