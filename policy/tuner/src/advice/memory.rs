//! Losses to the kind of memory that a guest has.

use super::Advice;
use super::case::{Case, Cure};
use super::platform::Way;
use super::size::{self, Basis, Size};
use crate::identify::Bottleneck;
use crate::identify::footprint::{RESIDENT, SWAP_WAIT, lost_to_swap};
use crate::knob::Name;
use crate::reason::cause;
use crate::sample::Origin::{Incus, KubeVirt, Nova, Proxmox};

/// In a smaller process, qemu's own small pages count too much.
const RESIDENT_MIN_KIB: f64 = 1024.0 * 1024.0;

pub(super) fn of(case: Case) -> [Option<Advice>; 3] {
    [swap(case), split_pages(case), balloon(case)]
}

/// A guest that waits for little else seems idle, so its role does not count.
fn swap(case: Case) -> Option<Advice> {
    let Case { host, guest, .. } = case;
    let lost = Some(lost_to_swap(&guest.readings, &guest.finding.features));
    let lost = lost.filter(|lost| lost * 100.0 >= host.config.identify.contention_pct)?;
    let cure = "Move guests away, or add memory. In the mode enforce, trimtabd has the kernel swap cold memory first. If zswap is off, `echo 1 > /sys/module/zswap/parameters/enabled` keeps swapped pages compressed in memory.";
    case.advise(
        "swap",
        Size::seen(Basis::Measured, lost).of_load(guest.readings.get(&SWAP_WAIT)? / lost),
        format!("It {}.", cause(host, guest, Bottleneck::Swap)),
        Cure::by_hand(cure),
    )
}

fn split_pages(case: Case) -> Option<Advice> {
    let reading = |name| case.guest.readings.get(&name).copied();
    let part =
        reading(Name::new("huge_pages")).filter(|part| *part < 0.5 && !case.definition.lacks_huge_pages)?;
    reading(RESIDENT).filter(|kib| *kib >= RESIDENT_MIN_KIB)?;
    let reason = format!(
        "Only {:.0} % of its memory is in huge pages. Ballooning, swapping and KSM split them.",
        100.0 * part
    );
    let cure = Cure {
        xml: "<hugepages/>  <!-- in <memoryBacking>, only after you have reserved enough -->".to_owned(),
        ..Cure::by_hand(
            "Restart it while the host has free memory. If the loss comes back, reserve huge pages for it.",
        )
    };
    let cure = cure.or([
        Way::named(Nova, "hw:mem_page_size=large"),
        Way::named(Proxmox, "the option hugepages, with numa"),
        Way::named(Incus, "limits.memory.hugepages"),
        Way::named(KubeVirt, "domain.memory.hugepages.pageSize"),
    ]);
    let loads = case.running().into_iter().map(|run| (1.0 - part) * run);
    case.advise("huge-pages", size::HUGE_PAGES.of_each(loads), reason, cure)
}

/// A balloon makes no guest faster, so this is only for a host whose admin wants memory back, and that has no swap to offload it to.
fn balloon(case: Case) -> Option<Advice> {
    let has = case.definition.balloon.unwrap_or_default();
    let is_wanted = case.host.config.memory.reclaim && case.host.swap_kib.0 == 0;
    if !is_wanted || case.definition.is_pinned || (has.deflates && has.period_s > 0) {
        return None;
    }
    let period_s = if has.period_s > 0 { has.period_s } else { 5 };
    let cure = Cure {
        what: "Give it a balloon with autodeflate and statistics.".to_owned(),
        xml: format!(
            "<memballoon model='virtio' autodeflate='on'>\n  <stats period='{period_s}'/>\n</memballoon>"
        ),
        edits: vec![format!("--memballoon model=virtio,autodeflate=on,stats.period={period_s}")],
        ways: vec![Way::Cannot(Nova)],
    };
    case.advise(
        "balloon",
        Size::default(),
        "It can lend no memory to others, although policy.memory.reclaim is on.",
        cure,
    )
}
