//! Disk: shares a contended device among guests in proportion to their weights (docs/internals/TUNER.md).
//!
//! | recipe | change |
//! |---|---|
//! | `share-disk` | each guest on the device gets a limit: its weight's part of what the device delivers |
//!
//! CPU shares do not help when the device is the bottleneck, and the kernel's I/O weights need a scheduler that few
//! hosts use. Limits work everywhere but must add up to the device's throughput, so they are refitted every two
//! seconds. Unused bandwidth goes to the other guests, and without competition there is no limit. Disks that the admin
//! has limited are left alone.
//!
//! One guest's gain is another's loss here, so the objective cannot judge the limits. They are judged by the weights and by the total.
//! On a device that is not full nobody gains, and the trial ends.

pub use crate::knob::device::NO_LIMIT;

use super::{
    Controller, Family, Gain, Plan, Proof, Resource, Situation, Spec, Throughput, Undo, Want, names, release,
    step,
};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::{Bottleneck, GuestRole};
use crate::knob::{Knob, KnobValue};
use crate::rates::Rates;
use crate::rules::Rule;
use crate::trial::mean;
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;

/// The disk family.
pub static FAMILY: Family = Family {
    controllers: &[Spec::new::<Disk>(Proof::Shares(verdict))],
    owns: |knob| target(&knob).is_some(),
    addresses: |guest| guest.finding.bottleneck == Bottleneck::Disk,
    why_unsuitable: |_, guest| {
        let disks = guest.finding.role.does_io().then(|| guest.disks.names_if_several())??;
        Some(format!("it uses several disks ({disks}), so its share of one device is not known"))
    },
    settle_ms: 2_500,
    rule_values,
    ..Family::new("disk", Resource::Disk, Undo::AtEveryExit)
};

/// A kind of disk limit. Each covers reads and writes together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Bytes a second: the knob `vda.bytes_per_s`.
    Bytes,
    /// Requests a second: `vda.requests_per_s`. Only rules set it.
    Requests,
}

/// Each kind of limit with the suffix of its knob name.
pub const LIMITS: [(Limit, &str); 2] = [(Limit::Bytes, ".bytes_per_s"), (Limit::Requests, ".requests_per_s")];

impl Limit {
    /// The knob for a disk target such as `vda`; `None` if that does not make a valid knob name.
    pub fn of(self, target: &str) -> Option<Knob> {
        let (_, end) = LIMITS.iter().find(|(limit, _)| *limit == self)?;
        format!("{target}{end}").parse().ok()
    }
}

/// Leaves a guest effectively unlimited while its knob stays held, so that it remains part of the sharing.
const UNREACHABLE_LIMIT: i64 = 1_000_000_000_000;

/// A guest with this many requests in flight on average is disk-bound. Less is enough to stay so under a limit: one that gains by the
/// limits finds a shorter queue.
const BUSY_IN_FLIGHT: f64 = 0.5;
const BUSY_IN_FLIGHT_LIMITED: f64 = 0.3;
/// CPUs are not what is short while this part of them is idle.
const IDLE_CPUS: f64 = 0.2;
/// The sum of the limits relative to the measured throughput. Less would waste bandwidth; more would not enforce the
/// weights.
/// Without a margin, spare capacity would never be found. One of 3 % matches the weights better, but follows the device too slowly.
const HEADROOM: f64 = 1.05;
/// If every guest reaches this fraction of its limit, the device has spare capacity and the limits grow by `GROWTH`.
const AT_LIMIT: f64 = 0.97;
const GROWTH: f64 = 1.25;
/// A device that delivers this many times what it last did without limits may no longer be the bottleneck.
const MUCH_FASTER: f64 = 1.5;
/// A guest below this fraction of its limit is slow for reasons of its own. Just after the limits have grown, the
/// heaviest guest may briefly get only 0.63.
const MIN_LIMIT_USE: f64 = 0.6;
/// The deviation from the weighted shares that justifies a trial.
const MIN_DEVIATION: f64 = 0.15;
/// A limit is rewritten only if it is off by more than this fraction.
const REFIT_TOLERANCE: f64 = 0.03;
/// The fraction of the total throughput that the limits must preserve.
const MIN_THROUGHPUT_KEPT: f64 = 0.92;
/// A guest below this fraction of its limit cannot use its share, and the others get what it leaves of `MIN_THROUGHPUT_FITTED`.
const SHARE_USED: f64 = 0.8;
const MIN_THROUGHPUT_FITTED: f64 = 0.96;
/// A guest that has used its share keeps it through a dip of this length. What it leaves meanwhile goes to the others.
const DIP_S: f64 = 4.0;
/// For this long afterwards its share counts as what sets its pace. That outlasts a block in which the limits are lifted.
const PACED_S: f64 = 15.0;
/// The time from one fit to the next.
const REFIT_INTERVAL_MS: u64 = 2_000;

/// Splits a knob name into its disk target and kind of limit.
pub fn target(knob: &Knob) -> Option<(&str, Limit)> {
    LIMITS.iter().find_map(|(limit, end)| Some((knob.as_str().strip_suffix(end)?, *limit)))
}

/// One guest's use of a device.
struct DiskUser<'h> {
    guest: &'h Guest,
    knob: Knob,
    /// Throughput and its limit, in bytes per second.
    rate: f64,
    limit: i64,
    /// Whether it would use more bandwidth if it could.
    wants_more: bool,
}

impl DiskUser<'_> {
    /// The part of its limit that it uses, if it has one that can be reached.
    fn limit_use(&self) -> Option<f64> {
        (self.limit > NO_LIMIT && self.limit < UNREACHABLE_LIMIT).then(|| self.rate / self.limit as f64)
    }

    /// The part of its throughput that Trimtab's limit costs it, while it reaches that.
    fn lost_to_limit(&self) -> Option<f64> {
        let (unlimited, _) =
            self.guest.disks.unlimited_bps.filter(|_| self.limit_use() >= Some(NEAR_LIMIT))?;
        Some((1.0 - self.rate / unlimited.max(1.0)).max(0.0))
    }
}

/// The limit applies to each disk separately.
fn rule_values(_: &Host, guest: &Guest, rule: &Rule) -> Vec<(Knob, KnobValue)> {
    let bytes = rule.disk_mb_per_s.map(|mb| (Limit::Bytes, (mb * 1e6).round() as i64));
    let requests = rule.disk_iops.map(|iops| (Limit::Requests, i64::from(iops)));
    let knobs = |(limit, max): (Limit, i64)| {
        let is_one = |knob: &&Knob| target(knob).is_some_and(|(_, of)| of == limit);
        let mut knobs: Vec<Knob> = guest.knobs.values.keys().filter(is_one).copied().collect();
        // If no disk can be limited, return a knob that does not exist, so that the engine warns about it.
        knobs.extend(limit.of("disks").filter(|_| knobs.is_empty()));
        knobs.into_iter().map(move |knob| (knob, max))
    };
    let limit_steps = bytes.into_iter().chain(requests).flat_map(knobs);
    let stricter = limit_steps.filter(|(knob, max)| !guest.knobs.is_limited_to(*knob, *max));
    stricter.map(|(knob, max)| (knob, KnobValue::Number(max))).collect()
}

fn verdict(work: &[Throughput]) -> Result<String, String> {
    let off = |rate: fn(&Throughput) -> f64| {
        deviation(&work.iter().map(|guest| (f64::from(guest.weight), rate(guest))).collect::<Vec<_>>())
    };
    let sum = |rate: fn(&Throughput) -> f64| work.iter().map(rate).sum::<f64>();
    let (before, after) = (off(|w| w.before), off(|w| w.after));
    let left = sum(|w| w.after) / sum(|w| w.before).max(1.0);
    let summary = format!(
        "the guests' parts of the disk are off their weights by {:.0} % at most, {:.0} % without limits; together they get {:.0} % of what they get without",
        after * 100.0,
        before * 100.0,
        left * 100.0
    );
    if after < before && left >= MIN_THROUGHPUT_KEPT { Ok(summary) } else { Err(summary) }
}

#[derive(Default)]
struct Disk;

impl Controller for Disk {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let mut plans = Vec::new();
        for (device, users) in devices(host) {
            if !is_unfair(&users) || users.iter().any(is_held) {
                continue;
            }
            let steps = limit_steps(&users);
            let worst = users
                .iter()
                .filter(|user| user.wants_more)
                .min_by(|a, b| per_weight(a).total_cmp(&per_weight(b)));
            let Some(worst) = worst.filter(|_| !steps.is_empty()) else { continue };
            let names = names(users.iter().map(|user| user.guest));
            let what = format!("limits by weight for {names} on {device}, which follow what it delivers");
            // The guest that it is for is taken to get its weighted share.
            let gain = Gain::Estimated(host.worth(worst.guest.id) * deviation(&shares(&users)));
            plans.push(Plan::new(FAMILY.name, "share-disk", worst.guest.id, steps, what).gaining(gain));
        }
        plans
    }

    fn want(&mut self, host: &mut Host, _: &Situation<'_>) -> Vec<Want> {
        // Only the first tick of each interval fits.
        if host.now.0 / 1_000_000 % REFIT_INTERVAL_MS >= host.tick_ms() {
            return Vec::new();
        }
        // A guest that now uses several disks drops out of the sharing.
        let left =
            host.present().filter(|guest| guest.disks.main().is_none() && host.may_tune(guest, FAMILY.name));
        let devices = devices(host);
        // Just after a switch, the rates are not those of the limits.
        let is_settled = |user: &DiskUser<'_>| user.guest.stable_since < host.sampled_at;
        let shared =
            devices.values().filter(|users| users.iter().any(is_held) && users.iter().all(is_settled));
        left.flat_map(|guest| release(guest, &FAMILY, "its guests no longer share one device"))
            .chain(shared.flat_map(|users| limit_steps(users)).map(Want::Value))
            .collect()
    }

    fn observe(&self, host: &mut Host, rates: &Rates) {
        let dt_s = rates.dt_s.unwrap_or_default();
        for (id, rates) in rates.guests.iter().filter(|(_, rates)| !rates.disks.is_empty()) {
            let Some(guest) = host.guests.get_mut(id) else { continue };
            guest.disks.update(&rates.disks, dt_s);
            if user_of(guest).is_some_and(|user| is_held(&user) && user.limit_use() >= Some(SHARE_USED)) {
                guest.disks.since_share_used_s = Some(0.0);
            }
        }
        let (mut free, mut limited) = (Vec::new(), Vec::new());
        for users in devices(host).values() {
            let total: f64 = users.iter().map(|user| user.rate).sum();
            if users.iter().all(|user| user.limit == NO_LIMIT) {
                free.extend(users.iter().map(|user| (user.guest.id, user.rate, total)));
            }
            limited.extend(users.iter().filter_map(|user| Some((user.guest.id, user.lost_to_limit()?))));
        }
        for (id, own, total) in free {
            let Some(guest) = host.guests.get_mut(&id) else { continue };
            let (was_own, was_total) = guest.disks.unlimited_bps.unwrap_or((own, total));
            guest.disks.unlimited_bps = Some((f64::midpoint(was_own, own), f64::midpoint(was_total, total)));
        }
        for (id, lost) in limited {
            host.guests.entry(id).and_modify(|guest| guest.finding.slow_by(lost));
        }
        host.guests.values_mut().for_each(|guest| guest.is_paced_by_disk = is_paced(guest));
    }

    fn bottlenecks(&self, host: &Host) -> Vec<(GuestId, Bottleneck, f64)> {
        let limited = host.present().filter(|guest| reaches_a_limit(guest));
        let mut found: Vec<_> = limited
            .map(|guest| (guest.id, Bottleneck::DiskLimit, guest.finding.features.blocked()))
            .collect();
        let has_idle_cpus = mean(host.busy.values()).is_some_and(|busy| 1.0 - busy >= IDLE_CPUS);
        for users in devices(host).values() {
            let (total, is_unfair) = (users.iter().map(|user| user.rate).sum::<f64>(), is_unfair(users));
            for user in users {
                let (id, finding) = (user.guest.id, &user.guest.finding);
                // A request that waited less for a CPU would wait that much longer in the device's queue.
                let is_absorbed = has_idle_cpus && finding.bottleneck == Bottleneck::IoService;
                let to_others = finding.features.blocked() * (1.0 - user.rate / total)
                    + if is_absorbed { finding.lost.cpu } else { 0.0 };
                match user.lost_to_limit().filter(|lost| lost * 100.0 >= host.config.identify.contention_pct)
                {
                    Some(lost) => found.push((id, Bottleneck::DiskLimit, lost)),
                    None => found.extend((is_unfair && user.wants_more).then_some((
                        id,
                        Bottleneck::Disk,
                        to_others,
                    ))),
                }
            }
        }
        found
    }
}

/// A guest at this fraction of its limit is being throttled by it.
const NEAR_LIMIT: f64 = 0.9;

/// Whether the guest is throttled by a disk limit that the admin has set.
fn reaches_a_limit(guest: &Guest) -> bool {
    let (Some(disk), Some(rates)) = (guest.disks.main(), guest.disks.main_rates()) else { return false };
    LIMITS.iter().any(|(limit, _)| {
        let max = limit.of(&disk.target).and_then(|knob| guest.admin_value(knob)?.number());
        let rate = match limit {
            Limit::Bytes => rates.bytes_per_s(),
            Limit::Requests => rates.ops_per_s,
        };
        max.is_some_and(|max| max > NO_LIMIT && rate >= NEAR_LIMIT * max as f64)
    })
}

/// Whether a limit on its disk sets the guest's pace.
fn is_paced(guest: &Guest) -> bool {
    let uses_its_share =
        || guest.disks.used_share_within(PACED_S) && user_of(guest).is_some_and(|user| is_held(&user));
    guest.finding.role == GuestRole::Io && !guest.serves() && (uses_its_share() || reaches_a_limit(guest))
}

fn is_held(user: &DiskUser<'_>) -> bool {
    user.guest.knobs.held(user.knob).is_some()
}

/// The guest's use of its main disk, if that disk can be limited.
fn user_of(guest: &Guest) -> Option<DiskUser<'_>> {
    let knob = Limit::Bytes.of(&guest.disks.main()?.target)?;
    let limit = guest.knobs.number(knob)?;
    let rates = guest.disks.main_rates()?;
    let rate = rates.bytes_per_s();
    let is_free = limit == NO_LIMIT || limit >= UNREACHABLE_LIMIT;
    let uses = is_free || rate >= MIN_LIMIT_USE * limit as f64;
    let waits = rates.in_flight >= Some(if is_free { BUSY_IN_FLIGHT } else { BUSY_IN_FLIGHT_LIMITED });
    let bound = limit > NO_LIMIT && rate >= NEAR_LIMIT * limit as f64;
    let dips = !is_free && guest.disks.used_share_within(DIP_S);
    let wants_more = (dips || (uses && (waits || bound))) && rate > 0.0;
    Some(DiskUser { guest, knob, rate, limit, wants_more })
}

/// The guests that may be limited, by device. Those with a limit set by the admin are omitted.
fn devices(host: &Host) -> BTreeMap<&str, Vec<DiskUser<'_>>> {
    let mut devices: BTreeMap<&str, Vec<DiskUser<'_>>> = BTreeMap::new();
    for guest in host.present().filter(|guest| host.may_tune(guest, FAMILY.name)) {
        let (Some(user), Some(disk)) = (user_of(guest), guest.disks.main()) else { continue };
        let mut originals =
            LIMITS.iter().filter_map(|(limit, _)| guest.knobs.original(limit.of(&disk.target)?));
        if originals.all(|original| *original == KnobValue::Number(NO_LIMIT)) {
            devices.entry(&disk.device).or_default().push(user);
        }
    }
    devices
}

fn per_weight(user: &DiskUser<'_>) -> f64 {
    user.rate / f64::from(user.guest.weight())
}

fn shares(users: &[DiskUser<'_>]) -> Vec<(f64, f64)> {
    users
        .iter()
        .filter(|user| user.wants_more)
        .map(|user| (f64::from(user.guest.weight()), user.rate))
        .collect()
}

/// Given (weight, throughput) pairs, the largest relative deviation of a throughput from its weighted share.
fn deviation(shares: &[(f64, f64)]) -> f64 {
    let (weights, rates) = shares.iter().fold((0.0, 0.0), |(w, r), (weight, rate)| (w + weight, r + rate));
    let off = |(weight, rate): &(f64, f64)| ((rate / rates.max(1.0)) / (weight / weights) - 1.0).abs();
    shares.iter().map(off).fold(0.0, f64::max)
}

fn is_unfair(users: &[DiskUser<'_>]) -> bool {
    let shares = shares(users);
    shares.len() > 1 && deviation(&shares) >= MIN_DEVIATION
}

/// Steps that limit each competing guest to its weighted share. Guests that want no more stay unlimited, and what a guest cannot use
/// of its share goes to the others.
fn limit_steps(users: &[DiskUser<'_>]) -> Vec<Step> {
    let wanting: Vec<&DiskUser<'_>> = users.iter().filter(|user| user.wants_more).collect();
    let weight = |user: &DiskUser<'_>| f64::from(user.guest.weight());
    let weights: f64 = wanting.iter().map(|user| weight(user)).sum();
    let delivered: f64 = wanting.iter().map(|user| user.rate).sum();
    let above = if wanting.iter().all(|user| user.limit_use() >= Some(AT_LIMIT)) { GROWTH } else { HEADROOM };
    // The limits must not follow a total downwards that they have caused themselves.
    let unlimited = users
        .iter()
        .filter_map(|user| user.guest.disks.unlimited_bps)
        .fold(0.0, |most, (_, total)| total.max(most));
    let total: f64 = users.iter().map(|user| user.rate).sum();
    // What limits cost on such a device is unknown until the next check has measured it without them.
    let is_much_faster = users.iter().any(is_held) && unlimited > 0.0 && total > MUCH_FASTER * unlimited;
    let mut spare = MIN_THROUGHPUT_FITTED * unlimited - total + delivered;
    let (level, mut able) = ((delivered * above).max(spare) / weights.max(1.0), weights);
    let is_unable = |user: &DiskUser<'_>| user.limit_use().is_some_and(|used| used < SHARE_USED);
    for user in wanting.iter().filter(|user| is_unable(user)) {
        (spare, able) = (spare - user.rate, able - weight(user));
    }
    let limit = |user: &DiskUser<'_>| {
        let level = if is_unable(user) { level } else { level.max(spare / able.max(1.0)) };
        if user.wants_more && wanting.len() > 1 && !is_much_faster {
            ((level * weight(user)) as i64).max(1)
        } else {
            UNREACHABLE_LIMIT
        }
    };
    let fits = |user: &DiskUser<'_>, to: i64| {
        is_held(user)
            && user.limit > NO_LIMIT
            && (to as f64 / user.limit as f64 - 1.0).abs() <= REFIT_TOLERANCE
    };
    let to =
        |user: &DiskUser<'_>| Some(limit(user)).filter(|limit| !fits(user, *limit)).map(KnobValue::Number);
    users.iter().filter_map(|user| step(user.guest, user.knob, to(user)?)).collect()
}
