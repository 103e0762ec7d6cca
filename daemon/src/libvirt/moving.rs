//! The libvirt calls for migration: querying a domain, migrating it, and the steps of the handover.
//!
//! A migration is a single call that can last minutes. It bypasses the slots of `limits` but occupies a libvirt-dbus thread,
//! which is why a host migrates one guest at a time. Must not: undefine an active guest.

pub use super::metadata::MARK_NAMESPACE as NAMESPACE;

pub use trimtab_cluster::domain::{Act, Activity, DomainStatus, Migration};

use super::limits::Subject;
use super::link::{Link, connect_proxy, domain_proxy, guest_of};
use super::proxies::{AFFECT_LIVE, LIST_ACTIVE, METADATA_ELEMENT, Parameters};
use super::relocate::{changed, relocated};
use super::{LibvirtError, errors, metadata, online_cpus, stats};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_cluster::channel::Channel;
use trimtab_cluster::controller::Setback;
use trimtab_cluster::migration::with_advice;
use trimtab_cluster::transfer::Progress;
use trimtab_tuner::control::priority;
use trimtab_tuner::sample::CpuGroups;
use zbus::Variant;

/// XML prefix of the element that holds a guest's mark.
const PREFIX: &str = "trimtab-move";

/// The time for which a parallel stream may go without a timeout.
const STREAMS_INTERVAL: Duration = Duration::from_secs(1);

/// `virDomainState`.
const RUNNING: i32 = 1;
const BLOCKED: i32 = 2;
const PAUSED: i32 = 3;
const SHUTDOWN: i32 = 4;
const SHUT_OFF: i32 = 5;
/// `virDomainPausedReason`.
const PAUSED_BY_USER: i32 = 1;
const PAUSED_BY_MIGRATION: i32 = 2;
const SHUTTING_DOWN: i32 = 8;
const STARTING_UP: i32 = 11;
/// libvirt tried to resume the guest after a failed migration and could not, e.g. because the target holds the disk's lock
/// (`qemuMigrationSrcRestoreDomainState`). libvirt 9.0 leaves the reason at `PAUSED_BY_MIGRATION`.
const API_ERROR: i32 = 14;
/// `VIR_DOMAIN_JOB_OPERATION_MIGRATION_OUT`.
const MIGRATION_OUT: u64 = 5;

/// `virDomainMigrateFlags`.
const LIVE: u32 = 1;
const PEER_TO_PEER: u32 = 2;
const TUNNELLED: u32 = 4;
const PERSIST_DEST: u32 = 8;
const UNDEFINE_SOURCE: u32 = 16;
const START_PAUSED: u32 = 32;
const COPY_DISKS: u32 = 64;
const UNSAFE: u32 = 512;
const ABORT_ON_IO_ERROR: u32 = 4096;
/// Throttles a guest that outruns the link. Post-copy is not used instead, because a fault during it can lose the guest.
const AUTO_CONVERGE: u32 = 8192;
const ENCRYPTED: u32 = 1 << 16;
const PARALLEL: u32 = 1 << 17;
const SYNCHRONOUS_WRITES: u32 = 1 << 18;

/// `VIR_DOMAIN_XML_SECURE | VIR_DOMAIN_XML_MIGRATABLE`. The target gets only the XML passed to it (`qemuMigrationSrcBeginXML` in
/// src/qemu/qemu_migration.c), so without `SECURE` the console would lose its password.
const XML_FOR_TARGET: u32 = 1 | 8;
/// `VIR_DOMAIN_XML_INACTIVE`: the persistent definition.
const XML_INACTIVE: u32 = 2;
/// `VIR_CONNECT_LIST_DOMAINS_INACTIVE`.
const LIST_INACTIVE: u32 = 2;
/// `VIR_DOMAIN_UNDEFINE_KEEP_NVRAM`, `_CHECKPOINTS_METADATA` and `_KEEP_TPM`. The two files may be the running guest's.
const UNDEFINE_ONLY: u32 = 8 | 16 | 64;
/// The children of `cputune` that set CPU affinity.
const PINS: [&str; 3] = ["vcpupin", "emulatorpin", "iothreadpin"];

/// The `VIR_MIGRATE_PARAM_*` that are set. libvirt checks each one's type.
fn parameters<'a>(
    migration: &'a Migration,
    live: Option<&'a str>,
    defined: Option<&'a str>,
) -> Vec<(&'static str, Variant<'a>)> {
    let network = Some(migration.migrate_uri.as_str())
        .filter(|uri| !uri.is_empty() && migration.channel != Channel::Tunnel);
    let throttle = migration.limits.first_throttle_percent().map(u32::cast_signed);
    let streams = parallel_streams(migration.channel).map(u32::cast_signed);
    let all = [
        ("destination_xml", live.map(Variant::from)),
        ("persistent_xml", defined.map(Variant::from)),
        ("migrate_uri", network.map(Variant::from)),
        ("bandwidth", migration.limits.bandwidth_mib_per_s.map(|rate| u64::from(rate).into())),
        ("auto_converge.initial", throttle.map(Variant::from)),
        ("parallel.connections", streams.map(Variant::from)),
    ];
    // Without a list, libvirt copies every writable disk, and so a shared one onto itself.
    let copies = migration.passage.copies.iter();
    let sparse =
        copies.clone().filter(|copy| copy.keeps_holes).map(|copy| ("migrate_disks_detect_zeroes", copy));
    let disks = copies
        .map(|copy| ("migrate_disks", copy))
        .chain(sparse)
        .map(|(name, copy)| (name, copy.disk.as_str().into()));
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).chain(disks).collect()
}

fn parallel_streams(channel: Channel) -> Option<u32> {
    match channel {
        Channel::Clear(streams @ 2..) => Some(streams),
        Channel::Single | Channel::Tunnel | Channel::Clear(_) => None,
    }
}

fn flags(migration: &Migration) -> u32 {
    let writes = if migration.synchronous_writes { SYNCHRONOUS_WRITES } else { 0 };
    let copied = if migration.passage.copies.is_empty() { 0 } else { COPY_DISKS | writes };
    let disks = copied | if migration.passage.vouches { UNSAFE } else { 0 };
    let definition = if migration.persistent { PERSIST_DEST | UNDEFINE_SOURCE } else { 0 };
    let throttle = migration.limits.first_throttle_percent().map_or(0, |_| AUTO_CONVERGE);
    let encrypted = match migration.channel {
        Channel::Single => ENCRYPTED,
        Channel::Tunnel => TUNNELLED,
        Channel::Clear(_) => 0,
    };
    let parallel = parallel_streams(migration.channel).map_or(0, |_| PARALLEL);
    LIVE | PEER_TO_PEER
        | START_PAUSED
        | ABORT_ON_IO_ERROR
        | throttle
        | disks
        | definition
        | encrypted
        | parallel
}

/// See `Hypervisor::domain_status`.
pub(super) async fn domain_status(
    link: &Arc<Link>,
    id: GuestId,
    path: String,
) -> Result<Option<DomainStatus>, LibvirtError> {
    let root = link.config.path.clone();
    let work = move |bus| async move {
        let running = connect_proxy(&bus, root).await?.list_domains(LIST_ACTIVE).await?;
        if !running.iter().any(|path| guest_of(path.as_str()) == Some(id)) {
            return Ok(None);
        }
        let domain = domain_proxy(&bus, path).await?;
        let state = domain.get_state(0).await?;
        let activity = match state {
            (RUNNING | BLOCKED, _) => Activity::Running,
            (PAUSED, PAUSED_BY_USER) => Activity::PausedByUser,
            (PAUSED, PAUSED_BY_MIGRATION | API_ERROR) => Activity::PausedByMigration,
            // It has ended since it was listed.
            (SHUT_OFF, _) => return Ok(None),
            (SHUTDOWN, _) | (PAUSED, SHUTTING_DOWN | STARTING_UP) => Activity::Changing,
            _ => Activity::Stopped,
        };
        let (job, mark) = if state == (PAUSED, STARTING_UP) {
            // The other two calls would wait for qemu's monitor, which may never answer.
            let xml = domain.get_metadata(METADATA_ELEMENT, NAMESPACE, AFFECT_LIVE).await.unwrap_or_default();
            let element = roxmltree::Document::parse(&xml).ok();
            (None, element.and_then(|it| it.root_element().text()?.parse().ok()))
        } else {
            // This call fails on the target of a migration.
            let job = domain.get_job_stats(0).await.ok();
            (job, metadata::of_domain(&domain.get_xml_desc(0).await?).ok().and_then(|it| it.mark))
        };
        let job_stat = |name: &str| {
            let value = job.as_ref().and_then(|(_, stats)| stats.get(name));
            value.and_then(|value| stats::number(value))
        };
        let is_migrating_out = job_stat("operation") == Some(MIGRATION_OUT);
        let progress = Progress {
            elapsed_ms: job_stat("time_elapsed"),
            total: job_stat("data_total"),
            copied: job_stat("data_processed"),
            memory_copied: job_stat("memory_processed"),
            remaining: job_stat("data_remaining"),
            syncs: job_stat("memory_iteration"),
            throttle_percent: job_stat("auto_converge_throttle"),
            disks: job_stat("disk_processed")
                .zip(job_stat("disk_total"))
                .filter(|_| job_stat("memory_processed").is_none_or(|bytes| bytes == 0)),
        };
        Ok(Some(DomainStatus {
            domain: domain.id().await?,
            activity,
            busy: job.as_ref().is_none_or(|(kind, _)| *kind != 0),
            is_migrating_out,
            progress,
            persistent: domain.persistent().await?,
            autostart: domain.autostart().await?,
            mark,
        }))
    };
    // Accounted to the host, since only the migration statistics need the guest's monitor.
    link.call("GetState", Subject::Host, link.config.read_timeout, work).await
}

/// See `Hypervisor::migrate`.
pub(super) async fn migrate(
    link: &Arc<Link>,
    id: GuestId,
    path: String,
    pid: Option<i32>,
    migration: &Migration,
) -> Result<(), LibvirtError> {
    let refused = |error: zbus::Error| LibvirtError::Refused {
        call: "MigrateToURI3",
        subject: link.names.label(id),
        text: errors::text(&error),
    };
    let domain = domain_proxy(&link.calls()?, path).await.map_err(refused)?;
    let xml = domain.get_xml_desc(XML_FOR_TARGET).await.map_err(refused)?;
    let online = online_cpus(Path::new("/sys")).unwrap_or_default();
    let adapted = |xml: &str, online: &CpuSet| {
        let moved = relocated(xml, &migration.passage);
        xml_for_target(moved.as_deref().unwrap_or(xml), online, migration.cpu_groups).or(moved)
    };
    let live = adapted(&xml, &online);
    let mut defined = None;
    if migration.persistent {
        let xml = domain.get_xml_desc(XML_FOR_TARGET | XML_INACTIVE).await.map_err(refused)?;
        // The pins in a definition are the admin's.
        defined = adapted(&xml, &CpuSet::default());
    }
    let parameters = Parameters(parameters(migration, live.as_deref(), defined.as_deref()));
    tokio::select! {
        result = domain.migrate_to_uri3(&migration.uri, parameters, flags(migration)) => result.map_err(refused),
        never = bound_streams(link, pid), if parallel_streams(migration.channel).is_some() => never,
    }
}

/// Keeps asking the helper, because qemu connects its streams only once the target is ready and the disks are copied.
async fn bound_streams(link: &Link, pid: Option<i32>) -> ! {
    let Some(pid) = pid else { std::future::pending().await };
    loop {
        tokio::time::sleep(STREAMS_INTERVAL).await;
        let helper = link.config.helper.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || helper.bound_streams(pid)).await {
            tracing::debug!(%error, pid, "a dead link could hold up the migration");
        }
    }
}

/// Adapts a domain's XML to a host with other CPUs or another cgroup version; `None` if nothing has to change.
///
/// A guest that was once pinned keeps pins to all CPUs, which would restrict it on a larger host and be refused by a smaller one.
/// And libvirt passes shares on unchanged, although the default is 1024 with cgroup v1 and 100 with v2.
fn xml_for_target(xml: &str, online: &CpuSet, [here, there]: [CpuGroups; 2]) -> Option<String> {
    let document = roxmltree::Document::parse(xml).ok()?;
    let tuning = document.root_element().children().find(|node| node.has_tag_name("cputune"))?;
    let replacement = |node: roxmltree::Node<'_, '_>| {
        let cpus = node.attribute("cpuset").and_then(|list| list.parse::<CpuSet>().ok());
        if PINS.iter().any(|name| node.has_tag_name(*name)) {
            let is_to_all = !online.is_empty() && cpus?.and(online) == *online;
            return is_to_all.then(String::new);
        }
        let shares = node.text().filter(|_| node.has_tag_name("shares"))?.trim().parse().ok()?;
        if priority::usual(here) == Some(shares) {
            return Some(String::new());
        }
        let same = priority::translated(shares, here, there).filter(|same| *same != shares)?;
        Some(format!("<shares>{same}</shares>"))
    };
    changed(xml, tuning.children().filter_map(|node| Some((node.range(), replacement(node)?))).collect())
}

/// Whether libvirt refused a migration because the target's CPU cannot run the guest's CPU model.
///
/// The target's libvirt checks that before any memory is copied. It cannot be asked beforehand: libvirt-dbus lacks `CompareHypervisorCPU`.
pub fn is_cpu_mismatch(error: &str) -> bool {
    ["CPU doesn't match specification", "CPU is incompatible with host CPU"]
        .iter()
        .any(|text| error.contains(text))
}

/// Reads the error of a migration, which is only a text.
pub fn setback(error: String) -> Setback {
    if is_cpu_mismatch(&error) { Setback::CpuMismatch(error) } else { Setback::Other(with_advice(error)) }
}

/// Fails with [`LibvirtError::Gone`] unless the domain is defined and shut off.
async fn check_inactive(link: &Arc<Link>, path: &str) -> Result<(), LibvirtError> {
    let root = link.config.path.clone();
    let list = move |bus| async move { connect_proxy(&bus, root).await?.list_domains(LIST_INACTIVE).await };
    let inactive = link.call("ListDomains", Subject::Host, link.config.read_timeout, list).await?;
    let is_listed = inactive.iter().any(|it| guest_of(it.as_str()) == guest_of(path));
    if is_listed { Ok(()) } else { Err(LibvirtError::Gone(path.to_owned())) }
}

/// See `Hypervisor::act`.
pub(super) async fn act(link: &Arc<Link>, path: String, act: Act) -> Result<(), LibvirtError> {
    let call = match act {
        Act::Mark(_) => "SetMetadata",
        Act::Resume => "Resume",
        Act::Pause | Act::PauseForCopy => "Suspend",
        Act::Downtime(_) => "MigrateSetMaxDowntime",
        Act::Destroy => "Destroy",
        Act::Undefine => check_inactive(link, &path).await.map(|()| "Undefine")?,
        Act::Autostart => "Autostart",
        Act::Abort => "AbortJob",
    };
    let work = move |bus| async move {
        let domain = domain_proxy(&bus, path).await?;
        match act {
            Act::Mark(mark) => {
                let text = mark.map(|mark| mark.to_string()).unwrap_or_default();
                let xml = format!("<move>{text}</move>");
                domain.set_metadata(METADATA_ELEMENT, &xml, PREFIX, NAMESPACE, AFFECT_LIVE).await
            }
            Act::Resume => domain.resume().await,
            Act::Pause => domain.suspend().await,
            Act::Destroy => domain.destroy(0).await,
            Act::Undefine => domain.undefine(UNDEFINE_ONLY).await,
            Act::Autostart => domain.set_autostart(true).await,
            Act::Abort => domain.abort_job().await,
            Act::Downtime(ms) => domain.migrate_set_max_downtime(ms.into(), 0).await,
            Act::PauseForCopy => {
                domain.suspend().await?;
                // If the job has just failed, the pause counts as a user's, and nobody would end it (`qemuDomainSuspend`).
                match domain.get_state(0).await? {
                    (PAUSED, PAUSED_BY_USER) => domain.resume().await,
                    _ => Ok(()),
                }
            }
        }
    };
    let result = link.call(call, Subject::Host, link.config.write_timeout, work).await;
    // Nobody waits for these.
    if let (Err(error), Act::Downtime(_) | Act::PauseForCopy) = (&result, act) {
        tracing::warn!("a move could not be hastened: {error}");
    }
    result
}

/// See `Hypervisor::may_act`. `path` names no guest, which is fine because the bus checks its policy first.
pub(super) async fn may_act(link: &Arc<Link>, path: String) -> bool {
    let Ok(bus) = link.calls() else { return false };
    let Ok(domain) = domain_proxy(&bus, path).await else { return false };
    match domain.resume().await {
        Err(zbus::Error::FDO(error)) => !matches!(*error, zbus::fdo::Error::AccessDenied(_)),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trimtab_cluster::safety::Passage;
    use trimtab_cluster::transfer::Limits;

    #[test]
    fn only_pins_to_all_cpus_stay_behind() {
        let xml = |pins: &str| format!("<domain><cputune><shares>9</shares>{pins}</cputune></domain>");
        let (one, all) = ("<vcpupin vcpu='0' cpuset='1'/>", "<emulatorpin cpuset='0-3'/>");
        let online: CpuSet = "0-1".parse().unwrap();
        let unpinned = |xml: &str| xml_for_target(xml, &online, <[CpuGroups; 2]>::default());
        assert_eq!(unpinned(&xml(&[all, one, all].concat())), Some(xml(one)));
        assert_eq!(unpinned(&xml(one)), None);
        assert_eq!(xml_for_target(&xml(all), &CpuSet::default(), <[CpuGroups; 2]>::default()), None);
    }

    #[test]
    fn a_guest_keeps_its_weight_among_others() {
        use CpuGroups::{None as Unknown, V1, V2};
        let xml = |shares: &str| format!("<domain><cputune>{shares}<period>9</period></cputune></domain>");
        let of = |shares: i64| xml(&format!("<shares>{shares}</shares>"));
        let there = |shares, groups| xml_for_target(&of(shares), &CpuSet::first(2), groups);
        assert_eq!(there(2048, [V1, V2]), Some(of(200)));
        assert_eq!(there(200, [V2, V1]), Some(of(2048)));
        // Clamped to the target's maximum.
        assert_eq!(there(262_144, [V1, V2]), Some(of(10_000)));
        // The source's default becomes the target's default.
        assert_eq!(there(1024, [V1, V2]), Some(xml("")));
        assert_eq!(there(100, [V2, Unknown]), Some(xml("")));
        assert_eq!((there(2048, [V1, V1]), there(2048, [V1, Unknown])), (None, None));
    }

    #[test]
    fn migrate_uri_is_passed_to_libvirt_only_if_set() {
        let migration = |template: &str| Migration {
            migrate_uri: trimtab_cluster::migration::expand_uri(template, "b.x.org"),
            limits: Limits { throttle_percent: 0, ..Limits::default() },
            ..Migration::default()
        };
        assert_eq!(
            parameters(&migration("tcp://{short}-ib"), None, None),
            [("migrate_uri", "tcp://b-ib".into())]
        );
        assert_eq!(
            parameters(&migration(""), Some("<domain/>"), None),
            [("destination_xml", "<domain/>".into())]
        );
    }

    #[test]
    fn limits_reach_libvirt_in_the_types_that_it_wants() {
        let limits = Limits { throttle_percent: 10, bandwidth_mib_per_s: Some(5), ..Limits::default() };
        let migration = Migration { limits, ..Migration::default() };
        let expected = [("bandwidth", 5u64.into()), ("auto_converge.initial", 10i32.into())];
        assert_eq!(parameters(&migration, None, None), expected);
        let unthrottled = Migration { limits: Limits { throttle_percent: 0, ..limits }, ..migration.clone() };
        assert_eq!(flags(&migration) ^ flags(&unthrottled), AUTO_CONVERGE);
    }

    #[test]
    fn each_channel_reaches_libvirt() {
        let (network, streams) =
            (("migrate_uri", "tcp://b".into()), |n: i32| ("parallel.connections", n.into()));
        for (channel, expected_flags, expected) in [
            (Channel::Single, ENCRYPTED, vec![&network]),
            (Channel::Tunnel, TUNNELLED, vec![]),
            (Channel::Clear(1), 0, vec![&network]),
            (Channel::Clear(2), PARALLEL, vec![&network, &streams(2)]),
        ] {
            let limits = Limits { throttle_percent: 0, ..Limits::default() };
            let migration =
                Migration { channel, limits, migrate_uri: "tcp://b".into(), ..Migration::default() };
            assert_eq!(flags(&migration) & (ENCRYPTED | PARALLEL | TUNNELLED), expected_flags, "{channel:?}");
            assert_eq!(Vec::from_iter(&parameters(&migration, None, None)), expected, "{channel:?}");
        }
    }

    #[test]
    fn a_cpu_that_does_not_fit_is_told_from_other_errors() {
        let error = "operation failed: guest CPU doesn't match specification: missing features: avx512f";
        assert_eq!(setback(error.to_owned()), Setback::CpuMismatch(error.to_owned()));
        assert_eq!(setback("no route".to_owned()), Setback::Other("no route".to_owned()));
    }

    #[test]
    fn a_copy_never_starts_by_itself() {
        for vouches in [false, true] {
            for persistent in [false, true] {
                let passage = Passage { vouches, ..Passage::default() };
                let flags = flags(&Migration { passage, persistent, ..Migration::default() });
                assert_eq!((flags & COPY_DISKS, flags & UNSAFE != 0), (0, vouches));
                assert_eq!(flags & START_PAUSED, START_PAUSED);
                assert_eq!(flags & UNDEFINE_SOURCE != 0, persistent && flags & PERSIST_DEST != 0);
            }
        }
    }
}
