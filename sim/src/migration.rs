//! libvirt's migration, with its own recovery (`qemu_migration.c`, `qemu_process.c`): the source copies the guest and pauses it, asks the
//! target to finish, and ends its copy only on a yes. Without an answer it lets its copy run again.

use crate::agenda::{Life, What};
use crate::precopy::Precopy;
use crate::state::{Break, Migration, Phase, Site, next_number};
use crate::{invariants, libvirt};
use rand::RngExt;
use trimtab_base::units::GuestId;
use trimtab_cluster::channel::Channel;
use trimtab_cluster::controller::{Done, Event, Setback, Ticket};
use trimtab_cluster::domain::{self, Activity};
use trimtab_cluster::transfer::Progress;

/// libvirtd gives up a connection that has been silent for this long.
const KEEPALIVE_MS: u64 = 30_000;
const STEP_MS: u64 = 250;
/// Even a small guest takes this long to copy.
const MIN_COPY_S: f64 = 1.0;
/// What the core that sends one stream of a busy guest manages: 14 Gbit/s.
const STREAM_MIB_PER_S: f64 = 1_650.0;

/// Starts a job. `call` is Trimtab's; without one, somebody migrates by hand.
pub(crate) fn begin(
    site: &mut Site,
    (from, to): (usize, usize),
    guest: GuestId,
    call: Option<(Life, Ticket, &domain::Migration)>,
) -> Result<(), String> {
    let domain = site.hosts[from].domain(guest).ok_or("no such domain")?;
    if domain.has_backup_job || site.migrations.values().any(|it| it.is_job_on(from, guest)) {
        return Err("cannot acquire state change lock".to_owned());
    }
    if call.is_some() {
        invariants::before_migrating(site, from, domain);
    }
    let disks_mib = call.map_or(0, |(.., it)| it.passage.copied_mib());
    let limits = call.map(|(.., it)| it.limits).unwrap_or_default();
    let precopy = (domain.guest.dirty_mib_per_s > 0.0).then(|| {
        Precopy::new(
            domain.guest.memory_mib as f64,
            limits.first_throttle_percent(),
            !site.hosts[from].has_old_qemu,
        )
    });
    let migration = Migration {
        guest,
        from,
        to,
        caller: call.map(|(life, ticket, _)| (life, ticket)),
        is_trimtabs: call.is_some(),
        phase: Phase::Starting,
        began: site.agenda.now,
        incoming: None,
        total_mib: (domain.guest.memory_mib + disks_mib) as f64,
        sent_mib: 0.0,
        precopy,
        channel: call.map_or(Channel::Clear(1), |(.., it)| it.channel),
        disks_mib: disks_mib as f64,
        is_outrun: disks_mib > 0
            && domain.guest.outruns_copy
            && call.is_none_or(|(.., it)| !it.synchronous_writes),
        heard: site.agenda.now,
        failure: None,
    };
    let number = next_number(site);
    site.migrations.insert(number, migration);
    site.agenda.after_ms(site.hosts[to].qemu_start_ms, What::Migration(number));
    Ok(())
}

/// The statistics of the job that migrates a guest away, if there is one.
pub(crate) fn progress(site: &Site, host: usize, guest: GuestId) -> Option<Progress> {
    let it = site.migrations.values().find(|it| it.is_job_on(host, guest))?;
    let elapsed_ms = Some(site.agenda.now.ms_since(it.began));
    if it.phase == Phase::Starting {
        return Some(Progress { elapsed_ms, ..Progress::default() });
    }
    let [sent, total] = [it.sent_mib, it.total_mib].map(|mib| (mib as u64) << 20);
    let (precopy, guest) = (it.precopy.as_ref(), site.hosts[host].domain(guest));
    Some(Progress {
        elapsed_ms,
        total: Some(total),
        copied: Some(sent),
        memory_copied: Some((it.memory_sent_mib() as u64) << 20),
        remaining: Some(precopy.map_or(total.saturating_sub(sent), |it| (it.left_mib as u64) << 20)),
        syncs: precopy.map(|it| it.syncs),
        throttle_percent: precopy.map(|it| it.throttle_percent).or(guest.map(|it| it.guest.throttle_percent)),
        disks: it.is_outrun.then_some((sent, total + sent)),
    })
}

/// A job, unless it is too late to change its course.
pub(crate) fn unfinished(site: &mut Site, host: usize, guest: GuestId) -> Result<&mut Migration, String> {
    let is_open = |it: &&mut Migration| {
        it.is_job_on(host, guest) && matches!(it.phase, Phase::Starting | Phase::Copying)
    };
    site.migrations.values_mut().find(is_open).ok_or_else(|| "no job is active".to_owned())
}

/// Takes the next step of a job.
pub(crate) fn step(site: &mut Site, number: u32) {
    let Some(mut it) = site.migrations.remove(&number) else { return };
    site.steps += 1;
    let is_linked = site.hosts[it.to].is_on
        && site.network.reaches(it.from, it.to)
        && site.network.reaches(it.to, it.from);
    if is_linked {
        it.heard = site.agenda.now;
    }
    let is_dead = site.agenda.now.ms_since(it.heard) >= KEEPALIVE_MS;
    let next_ms = match (it.phase, it.failure) {
        (Phase::Abandoned(is_asked), _) if is_linked || is_dead => {
            if !(is_asked && is_linked && finish(site, &it)) && has_incoming(site, &it) {
                libvirt::remove(site, it.to, it.guest);
            }
            None
        }
        (Phase::Abandoned(_), _) => Some(STEP_MS),
        (_, Some(why)) => fail(site, &mut it, Setback::Other(why.to_owned())),
        _ if site.hosts[it.from].domain(it.guest).is_none() => {
            fail(site, &mut it, other("domain is not running"))
        }
        _ if is_dead => fail(site, &mut it, other("connection closed due to keepalive timeout")),
        _ if !is_linked => Some(STEP_MS),
        (Phase::Starting, _) => {
            start_target(site, &mut it).map_or_else(|why| fail(site, &mut it, why), |()| Some(STEP_MS))
        }
        (Phase::Copying, _) => copy(site, &mut it),
        (Phase::Finishing, _) => ask_to_finish(site, &mut it),
        (Phase::Finished(false), _) => fail(site, &mut it, other("the target did not finish")),
        (Phase::Finished(true), _) => {
            if let Some(ended) = libvirt::remove(site, it.from, it.guest) {
                invariants::after_ending(site, it.from, &ended);
            }
            site.hosts[it.from].defined.remove(&it.guest);
            site.hosts[it.from].tally.moved += 1;
            report(site, &mut it, Ok(()));
            None
        }
    };
    if let Some(ms) = next_ms {
        site.migrations.insert(number, it);
        site.agenda.after_ms(ms, What::Migration(number));
    }
}

fn other(why: &str) -> Setback {
    Setback::Other(why.to_owned())
}

/// Whether the target still has this job's copy, and that is not complete.
fn has_incoming(site: &Site, it: &Migration) -> bool {
    let found = site.hosts[it.to].domain(it.guest);
    found.is_some_and(|found| {
        Some(found.number) == it.incoming && found.activity == Activity::PausedByMigration
    })
}

fn start_target(site: &mut Site, it: &mut Migration) -> Result<(), Setback> {
    let (source, target) =
        (site.hosts[it.from].domain(it.guest).ok_or(other("domain is not running"))?, &site.hosts[it.to]);
    if !target.has_libvirtd {
        return Err(other("unable to connect to server"));
    }
    if target.domain(it.guest).is_some() || target.refuses.contains(&source.guest.name) {
        return Err(other("qemu does not start on the target"));
    }
    if source.guest.cpu_model.is_some_and(|model| model != target.cpu_model) {
        return Err(Setback::CpuMismatch("guest CPU doesn't match specification".to_owned()));
    }
    it.incoming = Some(libvirt::create(site, it.to, source.guest.clone(), source.mark, false));
    it.phase = Phase::Copying;
    match it.is_trimtabs {
        true => invariants::after_receiving(site, it),
        false => site.hosts[it.to].last_start = Some(site.agenda.now),
    }
    Ok(())
}

fn copy(site: &mut Site, it: &mut Migration) -> Option<u64> {
    if !has_incoming(site, it) {
        return fail(site, it, other("the target has closed the connection"));
    }
    let (host, step_s) = (&site.hosts[it.from], STEP_MS as f64 / 1000.0);
    let domain = host.domain(it.guest)?;
    let (guest, rate) = (&domain.guest, host.mib_per_s.min(it.total_mib / MIN_COPY_S));
    let is_sent = if let Some(precopy) = &mut it.precopy {
        let streams = if let Channel::Clear(count) = it.channel { count } else { 1 };
        let rate = rate.min(f64::from(streams) * STREAM_MIB_PER_S);
        it.sent_mib += rate * step_s;
        precopy.advance(
            step_s,
            rate,
            if domain.activity == Activity::Running { guest.dirty_mib_per_s } else { 0.0 },
        )
    } else {
        it.sent_mib += rate * step_s;
        it.sent_mib >= it.total_mib
    };
    if !is_sent || it.is_outrun || guest.throttle_percent > 0 {
        return Some(STEP_MS);
    }
    invariants::before_completing(site, it);
    libvirt::set_activity(site, it.from, it.guest, Activity::PausedByMigration);
    site.hosts[it.to].domains.entry(it.guest).and_modify(|copy| copy.is_stale = false);
    it.phase = Phase::Finishing;
    Some(site.random.random_range(1..100))
}

fn ask_to_finish(site: &mut Site, it: &mut Migration) -> Option<u64> {
    let broken = site.at_finish.take();
    if broken == Some(Break::Late) {
        fail(site, it, other("the target does not finish"));
        return Some(site.random.random_range(1..3_000));
    }
    let is_whole = finish(site, it);
    it.phase = Phase::Finished(is_whole);
    if is_whole && (!it.is_trimtabs || broken == Some(Break::Runs)) {
        libvirt::set_activity(site, it.to, it.guest, Activity::Running);
    }
    let reply_ms = site.random.random_range(2..300);
    match broken {
        Some(Break::Reply | Break::Runs) => it.failure = Some("the connection is closed"),
        Some(Break::Kill) => {
            site.agenda.after_ms(1, What::KillLibvirt(it.from));
            site.agenda.after_ms(site.random.random_range(100..3_000), What::StartLibvirt(it.from));
        }
        Some(Break::Late) | None => {}
    }
    Some(reply_ms)
}

/// The target completes its copy, if it still has it.
fn finish(site: &mut Site, it: &Migration) -> bool {
    let has_copy = has_incoming(site, it);
    if has_copy {
        if site.hosts[it.from].defined.contains(&it.guest) {
            site.hosts[it.to].defined.insert(it.guest);
        }
        site.hosts[it.to].domains.entry(it.guest).and_modify(|copy| copy.is_complete = true);
        libvirt::set_activity(site, it.to, it.guest, Activity::PausedByUser);
    }
    has_copy
}

/// The source gives up, and lets its copy run again.
fn fail(site: &mut Site, it: &mut Migration, why: Setback) -> Option<u64> {
    let is_paused =
        site.hosts[it.from].domain(it.guest).is_some_and(|it| it.activity == Activity::PausedByMigration);
    if matches!(it.phase, Phase::Finishing | Phase::Finished(_)) || it.phase == Phase::Copying && is_paused {
        libvirt::set_activity(site, it.from, it.guest, Activity::Running);
    }
    it.phase = Phase::Abandoned(it.phase == Phase::Finishing);
    report(site, it, Err(why));
    it.incoming.map(|_| site.random.random_range(1..100))
}

fn report(site: &mut Site, it: &mut Migration, result: Result<(), Setback>) {
    if let Some((life, ticket)) = it.caller.take() {
        site.agenda.tell(1, life, Event::Done(ticket, Done::Migrated(result)));
    }
}

/// The calls on a host fail, because libvirt-dbus or libvirtd has ended. Their jobs go on.
pub(crate) fn disconnect(site: &mut Site, host: usize) {
    let mut all = std::mem::take(&mut site.migrations);
    for it in all.values_mut().filter(|it| it.from == host) {
        report(site, it, Err(other("the connection to libvirt is lost")));
    }
    site.migrations = all;
}

/// A host's libvirtd has ended. As a source it leaves a paused copy paused; as a target it loses the copies that are not complete.
pub(crate) fn interrupt(site: &mut Site, host: usize) {
    let mut all = std::mem::take(&mut site.migrations);
    for it in all.values_mut() {
        if it.from == host && it.is_job_on(host, it.guest) {
            it.phase = Phase::Abandoned(it.phase == Phase::Finishing);
        } else if it.to == host {
            it.failure = Some("the connection is closed");
            let has_just_finished = it.phase == Phase::Finished(true) && it.is_trimtabs;
            if has_incoming(site, it) || has_just_finished && site.random.random_bool(0.5) {
                libvirt::remove(site, host, it.guest);
            }
        }
    }
    site.migrations = all;
}
