//! What libvirt and the host's files answer to the controller's calls.

use crate::agenda::{Life, What};
use crate::host::Host;
use crate::state::Site;
use crate::{invariants, libvirt, migration};
use trimtab_base::units::GuestId;
use trimtab_cluster::controller::{Call, Done, Event, Setback, Ticket};
use trimtab_cluster::domain::{self, Act, Activity, DomainStatus, Ending};
use trimtab_cluster::migration::{Disks, expand_uri};
use trimtab_cluster::peer::HostId;
use trimtab_cluster::safety::{
    self, Definition, DiskCopy, Findings, Inventory, Passage, Request, Response, Source, Twin,
};

/// How long a target works on a request before it says that it is pending.
const PENDING_MS: u64 = 1_500;
const AWAY: &str = "libvirt is away";

/// Works on a call, and sends its result to the daemon.
pub(crate) fn work(site: &mut Site, life: Life, ticket: Ticket, call: Call) {
    let at = life.host;
    if !site.hosts[at].is_on
        || site.hosts[at].daemon_of(life.number).is_some_and(|it| it.withdrawn.remove(&ticket))
    {
        return;
    }
    site.steps += 1;
    let (host, mut ms) = (&mut site.hosts[at], 1);
    let done = match call {
        Call::RecordRequest(id, to) => {
            host.disk.requested.insert(id, (to, false, None));
            Done::Ok
        }
        Call::RecordDeparture(id, _, definition) => {
            host.disk.requested.entry(id).and_modify(|it| it.2 = definition);
            Done::Ok
        }
        Call::RecordEnd(id, ending) => {
            host.disk.requested.retain(|of, _| *of != id || ending == Ending::Stayed);
            host.disk.requested.entry(id).and_modify(|(_, has_failed, _)| *has_failed = true);
            host.disk.made.retain(|of, _| *of != id || ending != Ending::Moved);
            Done::Ok
        }
        Call::RecordAbandoned(id) => {
            host.disk.requested.remove(&id);
            Done::Ok
        }
        Call::Respond(source, number, request) => {
            let Some(wait_ms) = time_to_check(site, life, (source, number)) else { return };
            if (1..=PENDING_MS).contains(&wait_ms) {
                return site
                    .agenda
                    .after_ms(wait_ms, What::Call(life, ticket, Call::Respond(source, number, request)));
            }
            ms += wait_ms.min(PENDING_MS);
            Done::Response(match wait_ms {
                0 => serve(site, at, request).map_or_else(Response::Refused, Response::Done),
                _ => Response::Pending,
            })
        }
        Call::Migrate(guest, migration) => match migrate(site, life, ticket, guest, &migration) {
            Ok(()) => return,
            Err(why) => Done::Migrated(Err(Setback::Other(why))),
        },
        _ if !host.has_libvirt() => Done::Failed(AWAY.to_owned()),
        Call::FailedMoves => failed_moves(host),
        Call::RestoreKnobs(_) if host.knobs_are_stuck => {
            Done::Failed("1 of 1 knobs are not back yet".to_owned())
        }
        Call::RestoreKnobs(guest) => {
            host.domains.entry(guest).and_modify(|it| it.is_tuned = false);
            Done::Ok
        }
        Call::Status(guest) => Done::Status(status(site, at, guest)),
        Call::Act(guest, Act::Undefine) => undefine(site, at, guest),
        Call::Act(guest, _) if host.domain(guest).is_none() => Done::Gone(format!("{guest} is gone")),
        Call::Act(guest, what) => act(site, at, guest, what).map_or_else(Done::Failed, |takes_ms| {
            ms += takes_ms;
            Done::Ok
        }),
        Call::Inventory(guest, conditions, _) => inventory(host, guest, conditions.disks),
        Call::CheckUnchanged(_) => Done::Ok,
        Call::Leftovers => Done::Leftovers(host.disk.leftovers.clone()),
    };
    site.agenda.tell(ms, life, Event::Done(ticket, done));
}

fn inventory(host: &Host, guest: GuestId, setting: Disks) -> Done {
    let Some(domain) = host.domain(guest) else { return Done::Failed("it has ended".to_owned()) };
    let (name, has_old_qemu) = (domain.guest.name.clone(), host.has_old_qemu);
    Done::Inventory(Box::new(Inventory { guest, name, setting, has_old_qemu, ..Inventory::default() }))
}

fn status(site: &Site, host: usize, guest: GuestId) -> Option<DomainStatus> {
    let (domain, progress) = (site.hosts[host].domain(guest)?, migration::progress(site, host, guest));
    Some(DomainStatus {
        domain: domain.number,
        activity: domain.activity,
        busy: progress.is_some() || domain.has_backup_job || !domain.is_complete,
        is_migrating_out: progress.is_some(),
        progress: progress.unwrap_or_default(),
        persistent: site.hosts[host].defined.contains(&guest),
        autostart: domain.autostart,
        mark: domain.mark,
    })
}

fn failed_moves(host: &Host) -> Done {
    let failed = host.disk.requested.iter().filter(|(_, (_, has_failed, _))| *has_failed);
    let is_here = |it: &Definition| host.defined.contains(&it.guest);
    Done::FailedMoves(failed.map(|(id, (to, _, it))| (*id, *to, it.clone().filter(is_here))).collect())
}

fn undefine(site: &mut Site, host: usize, guest: GuestId) -> Done {
    if site.hosts[host].domain(guest).is_some() || !site.hosts[host].defined.remove(&guest) {
        return Done::Gone(format!("{guest} is gone"));
    }
    invariants::after_undefining(site, guest);
    Done::Ok
}

/// Returns how long it takes.
fn act(site: &mut Site, host: usize, guest: GuestId, act: Act) -> Result<u64, String> {
    let domain = site.hosts[host].domain_mut(guest).filter(|it| it.activity != Activity::Changing);
    let domain = domain.ok_or("domain is not running")?;
    match act {
        Act::Mark(mark) => {
            domain.mark = mark;
            libvirt::announce(site, host, Event::Changed(guest));
        }
        Act::Autostart => domain.autostart = true,
        Act::Resume => libvirt::set_activity(site, host, guest, Activity::Running),
        Act::Pause => libvirt::set_activity(site, host, guest, Activity::PausedByUser),
        Act::Destroy => return Ok(libvirt::destroy(site, host, guest)),
        Act::Undefine => unreachable!("the domain is active"),
        Act::Downtime(ms) => {
            let job = migration::unfinished(site, host, guest)?;
            job.precopy.iter_mut().for_each(|it| it.downtime_s = f64::from(ms) / 1000.0);
        }
        Act::PauseForCopy => {
            migration::unfinished(site, host, guest)?;
            libvirt::set_activity(site, host, guest, Activity::PausedByMigration);
        }
        Act::Abort => migration::unfinished(site, host, guest)?.failure = Some("canceled by client"),
    }
    Ok(0)
}

fn migrate(
    site: &mut Site,
    life: Life,
    ticket: Ticket,
    guest: GuestId,
    it: &domain::Migration,
) -> Result<(), String> {
    let source = &mut site.hosts[life.host];
    source.tally.migrations += 1;
    if !source.has_libvirt() {
        return Err(AWAY.to_owned());
    }
    let template = source.settings.cluster.libvirt_uri.clone();
    let to = site.hosts.iter().position(|host| expand_uri(&template, &host.name) == it.uri);
    migration::begin(site, (life.host, to.ok_or("no such host")?), guest, Some((life, ticket, it)))
}

/// How much longer a daemon needs for a source's request; `None` if it has ended.
fn time_to_check(site: &mut Site, life: Life, request: (HostId, u64)) -> Option<u64> {
    let (now, host) = (site.agenda.now, &mut site.hosts[life.host]);
    let check_ms = host.check_ms;
    let checks = &mut host.daemon_of(life.number)?.checks;
    Some(if check_ms == 0 {
        0
    } else {
        checks.entry(request).or_insert(now.after_ms(check_ms)).ms_since(now)
    })
}

fn serve(site: &mut Site, at: usize, request: Request) -> Result<Passage, String> {
    if !site.hosts[at].has_libvirt() {
        return Err(AWAY.to_owned());
    }
    match request {
        Request::Judge(guest) => judge(site, at, &guest),
        Request::Prepare(id, guest) => {
            let passage = judge(site, at, &guest)?;
            site.hosts[at].disk.made.extend(passage.copies.first().map(|_| (id, guest.guest)));
            Ok(passage)
        }
        Request::Abandon(id, definition) => {
            let (host, defined) = (&mut site.hosts[at], definition.map(|it| it.guest));
            if defined.iter().chain(host.disk.made.get(&id)).any(|guest| host.domains.contains_key(guest)) {
                return Err("the guest is still active there".to_owned());
            }
            host.disk.made.remove(&id);
            if let Some(guest) = defined {
                undefine(site, at, guest);
            }
            Ok(Passage::default())
        }
    }
}

/// Disks are one number here, so the real judge sees none.
fn judge(site: &Site, at: usize, guest: &Inventory) -> Result<Passage, String> {
    let host = &site.hosts[at];
    host.obstacle.clone().map_or(Ok(()), Err)?;
    let qemu = if host.has_old_qemu { 7_002_000 } else { 10_000_000 };
    let (twin, is_defined) =
        (host.domain(guest.guest).map(|_| Twin::Active), host.defined.contains(&guest.guest));
    let findings = Findings { qemu, twin, is_defined, ..Findings::default() };
    let mut passage = safety::judge(guest, &findings)?;
    let source = || site.hosts.iter().find_map(|host| host.domain(guest.guest));
    let copied = (guest.setting == Disks::Copied).then(source).flatten().filter(|it| it.guest.disks_mib > 0);
    passage.copies.extend(copied.map(|it| {
        let (path, bytes) = (format!("/images/{}", guest.name), it.guest.disks_mib << 20);
        DiskCopy {
            disk: "vda".to_owned(),
            from: Source::File(path.clone()),
            pool: "images".to_owned(),
            path,
            format: "raw".to_owned(),
            capacity_bytes: bytes,
            data_bytes: bytes,
            keeps_holes: false,
        }
    }));
    Ok(passage)
}
