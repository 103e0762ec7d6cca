//! The cluster benchmark's `moves` part: how long moves take.
//!
//! trimtabd does all the moving, except in the comparison with `virsh migrate`.

use crate::sheet::{Bound, Sheet};
use std::time::Duration;
use trimtab_stats::sample::median;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::moves::{SHARED, migrate, moving};
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::times::rfc3339;
use trimtab_tests::trimtab::Move;
use trimtab_tests::{Guest, GuestSpec, Host, Process, Site};

/// Number of evacuations for the prediction error.
const EVACUATIONS: usize = 9;
/// Number of moves in each direction for the downtime comparison.
const COMPARED: usize = 20;

const ERROR: &str = "36 moves of 4 mixed guests: predicted duration, median error";
const STILL_ERROR: &str = "the same: predicted downtime, median error";
const TOOK: &str = "the same: median duration";
const DOWNTIME: &str = "20 moves: downtime more than by virsh migrate, difference of medians";
const BY_HAND: &str = "20 moves by virsh migrate: downtime, median";

pub(crate) fn sheet() -> Sheet {
    Sheet::default()
        .with(ERROR, Bound::AtMost(25.0), "%")
        .with(STILL_ERROR, Bound::AtMost(25.0), "%")
        .with(TOOK, Bound::Reported, "s")
        .with(DOWNTIME, Bound::AtMost(300.0), "ms")
        .figure("move.downtime", DOWNTIME)
        .with(BY_HAND, Bound::Reported, "ms")
}

pub(crate) fn measure(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("starting two private libvirt hosts");
    let site = Site::of(2).cluster(SHARED).start()?;
    compare(progress, &site, sheet)?;
    predict(progress, &site, sheet)?;
    Ok(site.down()?)
}

/// Compares downtimes: trimtabd moves a guest to the second host, and `virsh migrate` moves it back.
fn compare(progress: &Progress, site: &Site, sheet: &mut Sheet) -> Result<()> {
    let (first, second) = (Events::of(site.host(0))?, Events::of(site.host(1))?);
    let guest = site.host(0).guest(&moving("mem:16"))?;
    guest.booted()?;
    let (mut ours, mut by_hand) = (Vec::new(), Vec::new());
    for round in 1..=COMPARED {
        progress.step(format!("there by trimtabd, back by hand, {round} of {COMPARED}"));
        leave(site, 0)?;
        ours.extend(downtime_ms(&first, &second, &guest));
        std::thread::sleep(Duration::from_secs(1));
        let command = migrate(guest.name(), "qemu+tls://hosta/system", false) + " --tls";
        site.host(1).virsh(&[&command])?;
        by_hand.extend(downtime_ms(&second, &first, &guest));
        std::thread::sleep(Duration::from_secs(1));
    }
    let told: Vec<f64> =
        site.daemons[0].moves()?.iter().filter_map(|it| Some(1000.0 * it.downtime_s?)).collect();
    progress.say(&format!("  ms, by trimtabd {ours:.0?}, which says {told:.0?}; by hand {by_hand:.0?}"));
    sheet.fill(DOWNTIME, median(&ours).zip(median(&by_hand)).map(|(ours, by_hand)| ours - by_hand));
    sheet.fill(BY_HAND, median(&by_hand));
    Ok(site.host(0).virsh(&[&format!("destroy {0}; undefine {0}", guest.name())]).map(drop)?)
}

/// Measures the prediction error by repeatedly evacuating guests of different sizes and loads.
fn predict(progress: &Progress, site: &Site, sheet: &mut Sheet) -> Result<()> {
    let kinds = [(96, "idle"), (256, "mem:100"), (384, "cpu:1"), (512, "mem:16")];
    let spec = |(n, (mem_mib, load)): (usize, &(u64, &str))| GuestSpec {
        name: format!("mixed{}", n + 1),
        vcpus: 1,
        max_vcpus: 1,
        mem_mib: *mem_mib,
        max_mem_mib: *mem_mib,
        ..moving(load)
    };
    let specs: Vec<GuestSpec> = kinds.iter().enumerate().map(spec).collect();
    site.host(0).guests(&specs)?;
    for round in 0..EVACUATIONS {
        progress.step(format!("four guests leave their host, {} of {EVACUATIONS}", round + 1));
        leave(site, round % 2)?;
    }
    let mut all: Vec<Move> = Vec::new();
    for (at, name) in ["hosta", "hostb"].into_iter().enumerate() {
        let mixed = |it: &Move| it.from == name && it.guest.starts_with("mixed");
        all.extend(site.daemons[at].moves()?.into_iter().filter(mixed));
    }
    all.sort_by(|a, b| a.began.cmp(&b.began));
    let line = |it: &Move| {
        format!(
            "  {}: {:?} s, expected {:?}; still {:?} s",
            it.guest, it.seconds, it.expected_s, it.downtime_s
        )
    };
    progress.say(&all.iter().map(line).collect::<Vec<_>>().join("\n"));
    let error = |expected: Option<f64>, was: Option<f64>| Some(100.0 * (expected? / was? - 1.0).abs());
    let of = |value: &dyn Fn(&Move) -> Option<f64>| median(&all.iter().filter_map(value).collect::<Vec<_>>());
    sheet.fill(ERROR, of(&|it| error(it.expected_s, it.seconds)));
    sheet.fill(STILL_ERROR, of(&|it| error(it.expected_downtime_s, it.downtime_s)));
    sheet.fill(TOOK, of(&|it| it.seconds));
    Ok(())
}

/// Evacuates the host, then uncordons it.
fn leave(site: &Site, at: usize) -> Result<()> {
    site.ctl(at, &["evacuate", "--wait"])?;
    Ok(site.ctl(at, &["uncordon"]).map(drop)?)
}

/// Records a host's libvirt lifecycle events with timestamps.
struct Events(Process);

impl Events {
    fn of(host: &Host) -> Result<Self> {
        let mut command = host.command("stdbuf");
        command.args(["-oL", "virsh", "event", "--event", "lifecycle", "--loop", "--timestamp"]);
        Ok(Self(host.spawn(command, &host.dir().join("log/events.out"))?))
    }

    /// Times of the guest's `what` events, in seconds since the epoch.
    fn times(&self, guest: &Guest, what: &str) -> Vec<f64> {
        let output = self.0.output();
        let is = |line: &&str| line.contains(&format!("'{}': {what}", guest.name()));
        // 2026-12-22 04:22:34.123+0000: event 'lifecycle' for domain 'g': Suspended Migrated
        let time = |line: &str| rfc3339(&format!("{}Z", line.get(..23)?.replace(' ', "T")));
        output.lines().filter(is).filter_map(time).collect()
    }
}

/// Time from the guest's last suspension on one host to its resumption on the other.
fn downtime_ms(from: &Events, to: &Events, guest: &Guest) -> Option<f64> {
    let stopped = from.times(guest, "Suspended").into_iter().next_back()?;
    let runs = to.times(guest, "Resumed").into_iter().find(|at| *at >= stopped)?;
    Some(1000.0 * (runs - stopped))
}
