//! Which recorded facts can explain a loss in an area, and what would cure them. A cause is a known mechanism that is present; its
//! share of the loss is not measured.

use super::checkup::Advice;
use super::recorded::Recorded;
use crate::spec::file::Area;
use serde::Serialize;

/// Steal time that is worth naming.
const STEAL: f64 = 0.05;
/// With less of its memory on huge pages, in percent, a guest counts as having none.
const HUGE_PAGES: f64 = 50.0;

/// Something that costs a guest speed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Cause {
    pub(crate) cause: String,
    pub(crate) cure: String,
    /// What `trimtabctl checkup` calls it, such as `huge-pages`; `None` for what the checkup does not look for.
    pub(crate) kind: Option<String>,
    /// The checkup's finding of that kind, if it has one.
    pub(crate) advice: Option<Advice>,
}

/// A cause that the runs have shown, its cure, and its kind.
type Found = (String, &'static str, Option<&'static str>);

/// The causes of a loss in `area`; none if none is known.
pub(super) fn of(area: Area, recorded: &Recorded) -> Vec<Cause> {
    let mut found = everywhere(area, recorded);
    found.extend(match area {
        Area::Compute => flags(recorded).into_iter().collect(),
        Area::MemoryBandwidth | Area::MemoryLatency | Area::FirstTouch => memory(area, recorded),
        Area::Messages => topology(recorded).into_iter().collect(),
        Area::Network => cards(recorded).into_iter().collect(),
        Area::Disk => disk(recorded),
        Area::Clock | Area::Timers => clock(recorded).into_iter().collect(),
        Area::Noise | Area::WakeUps | Area::Unmapping => Vec::new(),
    });
    found.extend(bottleneck(area, recorded));
    let advice = recorded.advice().unwrap_or_default();
    let with_advice = |(cause, cure, kind): Found| {
        let advice = advice.iter().find(|advice| Some(advice.kind.as_str()) == kind).cloned();
        Cause { cause, cure: cure.to_owned(), kind: kind.map(str::to_owned), advice }
    };
    let mut causes: Vec<Cause> = found.into_iter().map(with_advice).collect();
    for advice in advice.into_iter().filter(|advice| advice.costs_in(area) && !advice.cure.is_empty()) {
        if !causes.iter().any(|cause| cause.advice.as_ref() == Some(&advice)) {
            let [cause, cure] = [&advice.reason, &advice.cure].map(|it| it.trim_end_matches('.').to_owned());
            causes.push(Cause { cause, cure, kind: Some(advice.kind.clone()), advice: Some(advice) });
        }
    }
    causes
}

fn everywhere(area: Area, recorded: &Recorded) -> Vec<Found> {
    let mut found = Vec::new();
    if recorded.guest.text("type") == "qemu" {
        found.push(("qemu emulates its CPUs".to_owned(), "run it under KVM", Some("emulation")));
    }
    // The time in which a quota holds a vCPU back counts as steal time, so without any the quota was not reached.
    let has_waited = recorded.steal.is_none_or(|steal| steal >= STEAL);
    let (of_vcpus, of_service): (Vec<_>, Vec<_>) =
        recorded.quotas().into_iter().partition(|(_, xml)| matches!(*xml, "<quota>" | "<global_quota>"));
    let waiting = recorded
        .steal
        .filter(|steal| *steal >= STEAL)
        .map(|steal| format!("its vCPUs waited {:.0} % of the time", 100.0 * steal));
    if let Some(waiting) = waiting.as_ref().filter(|_| of_vcpus.is_empty()) {
        found.push((
            format!("{waiting} for the host's CPUs (steal time)"),
            "give it CPUs of its own, or move other work off its host",
            Some("waiting"),
        ));
    }
    let waiting = waiting.map(|waiting| format!(", and {waiting}")).unwrap_or_default();
    let quota =
        |(limit, _), more: &str| (format!("a quota limits {limit}{more}"), "lift the quota", Some("quota"));
    found.extend(of_vcpus.into_iter().filter(|_| has_waited).map(|it| quota(it, &waiting)));
    found.extend(
        of_service.into_iter().filter(|_| matches!(area, Area::Disk | Area::Network)).map(|it| quota(it, "")),
    );
    found
}

fn flags(recorded: &Recorded) -> Option<Found> {
    let missing = recorded.missing_flags();
    let cause = format!("its CPU lacks the host's {}", missing.join(", "));
    (!missing.is_empty()).then_some((cause, "give it the host's CPU model", Some("cpu-model")))
}

fn memory(area: Area, Recorded { guest, host, .. }: &Recorded) -> Vec<Found> {
    let mut found = Vec::new();
    if let Some(percent) = guest.number("huge_pages").filter(|percent| *percent < HUGE_PAGES) {
        let cause = format!("only {percent} % of its memory is on the host's huge pages");
        found.push((cause, "back its memory with huge pages", Some("huge-pages")));
    }
    if area == Area::FirstTouch && guest.text("returns_pages") == "on" {
        let cause = "it returns free memory to its host, which must then supply it again".to_owned();
        found.push((cause, "turn freePageReporting off in its <memballoon>", None));
    }
    if area != Area::MemoryBandwidth
        && guest.text("thp") == "never"
        && matches!(host.text("thp"), "always" | "madvise")
    {
        found.push((
            "its own transparent huge pages are off".to_owned(),
            "boot it with transparent_hugepage=madvise",
            None,
        ));
    }
    let is_flat =
        guest.number("numa_nodes").is_some_and(|nodes| nodes <= 1.0) && guest.text("memory_bound").is_empty();
    if let Some(nodes) = host.number("numa_nodes").filter(|nodes| *nodes > 1.0 && is_flat) {
        let cause = format!("its memory may be on any of the host's {nodes} NUMA nodes");
        found.push((cause, "bind it to one node, or show it the nodes", Some("pinning")));
    }
    found
}

/// The checkup sees only the clock of the host.
fn clock(recorded: &Recorded) -> Option<Found> {
    let source = Some(recorded.guest.text("clocksource")).filter(|it| matches!(*it, "hpet" | "acpi_pm"))?;
    let cure = "use kvm-clock: enable the timer kvmclock in its <clock>, and boot it without clocksource=";
    Some((format!("it reads the time from an emulated device ({source})"), cure, None))
}

fn topology(Recorded { guest, host, .. }: &Recorded) -> Option<Found> {
    if guest.number("cpus") == Some(1.0) && host.number("cpus") > Some(1.0) {
        return Some(("its ranks share its only vCPU".to_owned(), "give it a vCPU for each rank", None));
    }
    let (sockets, real) =
        (guest.number("sockets")?, host.number("sockets").filter(|sockets| *sockets > 0.0)?);
    let cause = format!("it sees {sockets} sockets, where its host has {real}");
    (sockets > real).then_some((cause, "make its vCPUs the cores of one socket", Some("sockets")))
}

fn cards(recorded: &Recorded) -> Option<Found> {
    let model = recorded.guest.text("cards").split_whitespace().find(|model| !model.starts_with("virtio"))?;
    Some((format!("it has an emulated NIC ({model})"), "give it a virtio NIC", Some("emulated-nic")))
}

fn disk(recorded: &Recorded) -> Vec<Found> {
    let Some(disk) = recorded.disk() else { return Vec::new() };
    let (name, mut found) = (disk.name, Vec::new());
    let controllers = || recorded.guest.text("scsi").split_whitespace();
    let is_scsi_emulated =
        controllers().next().is_some() && controllers().all(|model| !model.starts_with("virtio"));
    if matches!(disk.bus, "ide" | "sata" | "usb") || disk.bus == "scsi" && is_scsi_emulated {
        found.push((
            format!("its disk {name} is emulated ({})", disk.bus),
            "attach the disk as virtio",
            Some("emulated-disk"),
        ));
    }
    if disk.bus == "virtio" && !disk.has_thread {
        found.push((
            format!("its disk {name} has no IOThread"),
            "give the disk an IOThread",
            Some("iothreads"),
        ));
    }
    if matches!(disk.cache, "writethrough" | "directsync") {
        found.push((
            format!("the host flushes every write to {name} (cache {})", disk.cache),
            "use cache='none'",
            Some("cache-mode"),
        ));
    }
    found
}

fn bottleneck(area: Area, recorded: &Recorded) -> Option<Found> {
    let name = recorded.bottleneck.as_deref()?;
    let tuned = "trimtabd, which the study pauses, tunes this in mode enforce";
    let (cure, kind) = match (name, area) {
        ("disk", Area::Disk) => (tuned, Some("disk")),
        ("io-service", Area::Disk) | ("cpu" | "co-scheduling", _) => (tuned, Some("waiting")),
        ("cache", _) => (tuned, Some("shared-cores")),
        ("disk-limit", Area::Disk) => ("raise the disk's limit: `virsh blkdeviotune`", Some("disk-limit")),
        ("pinned-in", _) => ("let it use more of the host's CPUs: `virsh vcpupin`", Some("pinned-in")),
        ("memory", _) => ("give it more memory", Some("memory")),
        // One that libvirt does not know of, such as that of a systemd slice.
        ("quota", _) if recorded.quotas().is_empty() => {
            ("lift the quota of its control group", Some("quota"))
        }
        _ => return None,
    };
    Some((format!("trimtabd names the bottleneck `{name}`"), cure, kind))
}

#[cfg(test)]
mod tests {
    use super::super::recorded::Facts;
    use super::*;

    fn facts(text: &str) -> Facts {
        Facts(
            text.split(';')
                .filter_map(|fact| fact.split_once('='))
                .map(|(k, v)| (k.to_owned(), v.to_owned()))
                .collect(),
        )
    }

    /// The causes of a guest that is healthy but for `flaw`, each with the XML of its advice. That is stored as by release 0.3.0.
    fn causes(area: Area, flaw: &str, change: impl Fn(&mut Recorded)) -> Vec<String> {
        let alike = "cpus=4;sockets=1;numa_nodes=1;thp=always;flags=sse2 avx avx2 fma";
        let advice = r#"[{"reason": "", "xml": "<quota>-1</quota>"}, {"reason": "", "xml": "<cpu mode='host-model'/>"},
            {"reason": "", "xml": "<target dev='vdb' bus='virtio'/>"}]"#;
        let guest = facts(&format!(
            "{alike};type=kvm;huge_pages=97;disks=vda,virtio,none,yes hda,ide,-,-;advice={advice};{flaw}"
        ));
        let mut recorded = Recorded {
            guest,
            host: facts(alike),
            steal: Some(0.01),
            busiest_disk: Some(0),
            ..Recorded::default()
        };
        change(&mut recorded);
        let shown =
            |cause: Cause| cause.cause + &cause.advice.map(|it| format!(": {}", it.xml)).unwrap_or_default();
        of(area, &recorded).into_iter().map(shown).collect()
    }

    #[test]
    fn a_healthy_guest_has_no_cause_in_any_area() {
        use Area::*;
        let exits = [FirstTouch, WakeUps, Unmapping, Timers, Clock];
        for area in
            [Compute, MemoryBandwidth, MemoryLatency, Messages, Network, Disk, Noise].into_iter().chain(exits)
        {
            assert_eq!(causes(area, "global_quota=400;vcpu_quota=100", |_| {}), [""; 0], "{area:?}");
            assert_eq!(of(area, &Recorded::default()), [], "nothing was recorded");
        }
    }

    #[test]
    fn a_flaw_is_named_with_its_advice_where_it_costs_and_nowhere_else() {
        let (no_avx2, none) = ("flags=sse2 avx", [""; 0]);
        assert_eq!(
            causes(Area::Compute, no_avx2, |_| {}),
            ["its CPU lacks the host's avx2, fma: <cpu mode='host-model'/>"]
        );
        assert_eq!(causes(Area::Disk, no_avx2, |_| {}), none);
        let throttled = |it: &mut Recorded| (it.steal, it.bottleneck) = (Some(0.5), Some("quota".to_owned()));
        assert_eq!(
            causes(Area::Noise, "vcpu_quota=50", throttled),
            [
                "a quota limits each vCPU to 50 % of a CPU, and its vCPUs waited 50 % of the time: <quota>-1</quota>"
            ]
        );
        assert_eq!(
            causes(Area::Compute, "global_quota=300;emulator_quota=50", |_| {}),
            none,
            "never reached"
        );
        let on_second = |it: &mut Recorded| it.busiest_disk = Some(1);
        assert_eq!(
            causes(Area::Disk, "", on_second),
            ["its disk hda is emulated (ide): <target dev='vdb' bus='virtio'/>"]
        );
        assert_eq!(causes(Area::Compute, "", on_second), none);
        assert_eq!(causes(Area::Disk, "disks=sda,scsi,none,-;scsi=virtio-scsi", |_| {}), none);
        assert_eq!(
            causes(Area::MemoryLatency, "huge_pages=3", |_| {}),
            ["only 3 % of its memory is on the host's huge pages"]
        );
        assert_eq!(causes(Area::Network, "cards=virtio e1000", |_| {}), ["it has an emulated NIC (e1000)"]);
        assert_eq!(causes(Area::Messages, "sockets=4", |_| {}), ["it sees 4 sockets, where its host has 1"]);
        assert_eq!(
            causes(Area::Clock, "clocksource=hpet", |_| {}),
            ["it reads the time from an emulated device (hpet)"]
        );
        assert_eq!(causes(Area::Clock, "clocksource=kvm-clock;returns_pages=on", |_| {}), none);
        assert!(
            causes(Area::FirstTouch, "returns_pages=on", |_| {})[0].starts_with("it returns free memory")
        );
        assert!(causes(Area::Compute, "", |it| it.steal = Some(0.3))[0].contains("30 % of the time"));
    }
}
