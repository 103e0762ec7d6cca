//! Network: shares a full link among guests in proportion to their weights (docs/internals/TUNER.md).
//!
//! | recipe | change |
//! |---|---|
//! | `share-link` | each guest that fills the link gets a limit: its weight's part of a little less than the link carries |
//!
//! The link's queue then stays short, and small messages pass at once. The limits follow the load, and are out of reach while nobody
//! would wait for the link. Cards that the admin has limited are left alone.

pub use crate::knob::device::NO_LIMIT;

use super::{
    Controller, Family, Gain, Plan, Proof, Resource, Situation, Spec, Throughput, Undo, Want, names,
    restore_steps, step,
};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::Bottleneck;
use crate::identify::network::{Direction, Link};
use crate::knob::{Knob, KnobValue};
use crate::rates::Rates;
use crate::reach::on_link;
use crate::share::{Claim, fill};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// The network family.
pub static FAMILY: Family = Family {
    controllers: &[Spec::new::<Network>(Proof::Shares(verdict))],
    owns,
    addresses,
    why_unsuitable,
    ..Family::new("network", Resource::Link, Undo::AtEveryExit)
};

/// Limits are in libvirt's unit, 1,000 bytes a second.
const UNIT_BPS: f64 = 1_000.0;

/// The part of the link's rate that all may use together. It is below what counts as full.
const TARGET: f64 = 0.88;
/// The part of their throughput that the guests must keep, together and each of what its weight stands for.
const MIN_KEPT: f64 = 0.85;
const MIN_SHARE_KEPT: f64 = 0.7;
/// Only a guest that uses this part of the link gets a limit.
const LARGE: f64 = 0.1;
/// A guest below this part of its limit is slow for reasons of its own, and the others get what it leaves.
const AT_LIMIT: f64 = 0.8;
/// A guest that gets less than this part of its weight's share of a full link waits for the others.
const SHARE_MIN: f64 = 0.8;
/// A small user counts as slowed by a full link from this loss on.
const LOSS_MIN: f64 = 1.0 / 3.0;
/// What a queue is taken to cost a job's node that has not been seen without one.
const LOSS_UNSEEN: f64 = 0.5;
/// The most that guests may send beyond what the link carries, as a part of its rate.
const LOCAL_MAX: f64 = 0.2;
/// A guest that gets this part of the admin's limit has reached it.
const REACHED: f64 = 0.9;
/// A limit is rewritten only if it is off by more than this fraction. Each write empties its queue and refills its burst.
const REFIT_TOLERANCE: f64 = 0.04;
/// A limit of this many times the link's rate is out of reach.
const OUT_OF_REACH: f64 = 2.0;
/// The part of a link that Trimtab's own copies may use beside a job. At 0.42, a guest with small messages kept three quarters of its speed.
const COPY_PART: f64 = 0.4;

/// The knob of a card with this MAC address, such as `net-525400123456.sent`.
pub fn knob(mac: &str, direction: Direction) -> Option<Knob> {
    let end = if direction == Direction::Sent { "sent" } else { "received" };
    format!("net-{}.{end}", mac.replace(':', "").to_ascii_lowercase()).parse().ok()
}

fn owns(knob: Knob) -> bool {
    knob.as_str().starts_with("net-")
}

fn addresses(guest: &Guest) -> bool {
    guest.finding.bottleneck == Bottleneck::Network && guest.traffic.is_queued
}

fn why_unsuitable(host: &Host, guest: &Guest) -> Option<String> {
    let name = guest.traffic.link.as_deref().filter(|_| addresses(guest))?;
    if !host.config.network.share {
        return Some("policy.network.share is off".to_owned());
    }
    Shared::of(host, name, host.links.get(name)?.full()?)?.why_futile()
}

fn verdict(work: &[Throughput]) -> Result<String, String> {
    let sum = |of: fn(&Throughput) -> f64| work.iter().map(of).sum::<f64>();
    let (before, weights) = (sum(|guest| guest.before).max(1.0), sum(|guest| f64::from(guest.weight)));
    let due = |guest: &Throughput| guest.before.min(before * f64::from(guest.weight) / weights);
    let (left, is_fair) = (
        sum(|guest| guest.after) / before,
        work.iter().all(|guest| guest.after >= MIN_SHARE_KEPT * due(guest)),
    );
    let summary =
        format!("together the guests get {:.0} % of what the link gives them without limits", left * 100.0);
    match (left >= MIN_KEPT, is_fair) {
        (true, true) => Ok(summary),
        (true, false) => Err(format!("{summary}, and one far less than its weight stands for")),
        (false, _) => Err(summary),
    }
}

#[derive(Default)]
struct Network;

impl Controller for Network {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let plan = |(name, link): (&String, &Link)| {
            let shared =
                Shared::of(host, name, link.full()?).filter(|shared| shared.why_futile().is_none())?;
            let lost = |guest: &Guest| f64::from(guest.weight()) * guest.finding.lost.network;
            let worst = on_link(host, name)
                .filter(|guest| guest.is_counted() && shared.loss(guest).is_some())
                .max_by(|a, b| lost(a).total_cmp(&lost(b)))?;
            let steps = shared.limit_steps();
            let limited = names(steps.iter().filter_map(|step| host.guests.get(&step.guest)));
            let what = format!("limits by weight for {limited} on {name}, so that its queue stays short");
            // The guest that it is for is taken to get back what it loses.
            let gain = Gain::Estimated(host.worth(worst.id) * worst.finding.lost.network);
            (!shared.is_limited())
                .then(|| Plan::new(FAMILY.name, "share-link", worst.id, steps, what).gaining(gain))
        };
        host.links.iter().filter(|_| host.config.network.share).filter_map(plan).collect()
    }

    fn want(&mut self, host: &mut Host, _: &Situation<'_>) -> Vec<Want> {
        let host = &*host;
        let is_limited = |guest: &&Guest| guest.knobs.all_held().any(|(knob, _)| owns(*knob));
        if !host.present().any(|guest| is_limited(&guest)) {
            return Vec::new();
        }
        let each = host.links.keys().flat_map(|name| Direction::BOTH.map(|way| Shared::of(host, name, way)));
        let shared: Vec<Shared<'_>> =
            each.flatten().filter(|shared| shared.is_limited() && host.config.network.share).collect();
        // Without its link, or on a card that the guest hardly uses any more, a limit would not follow the load.
        let is_stray = |step: &Step| {
            let guest = host.guests.get(&step.guest);
            !shared.iter().any(|shared| guest.is_some_and(|guest| shared.knob_of(guest) == Some(step.knob)))
        };
        let strays = host
            .present()
            .filter(is_limited)
            .flat_map(|guest| restore_steps(guest, &FAMILY))
            .filter(is_stray);
        // Just after a switch, the rates are not those of the limits.
        let is_settled = |shared: &&Shared<'_>| {
            on_link(host, shared.name).all(|guest| guest.stable_since < host.sampled_at)
        };
        let limits = shared.iter().filter(is_settled).flat_map(Shared::limit_steps);
        let released =
            strays.map(|step| Want::release(step.guest, step.knob, "its guests no longer share that link"));
        released.chain(limits.map(Want::Value)).collect()
    }

    fn observe(&self, host: &mut Host, rates: &Rates) {
        let (dt_s, now) = (rates.dt_s.unwrap_or_default(), host.now);
        let rate_bps = Some(host.config.network.link_mbit_per_s * 125_000.0).filter(|rate| *rate > 0.0);
        host.links.retain(|name, _| rates.host.links.contains_key(name));
        for (name, link) in &rates.host.links {
            host.links.entry(name.clone()).or_default().update(link, rate_bps, dt_s, now);
        }
        for (id, of_guest) in &rates.guests {
            let Some(guest) = host.guests.get_mut(id) else { continue };
            if of_guest.stats_from.is_some() {
                guest.traffic.update(&of_guest.cards, dt_s);
            }
            // Of several ports of its bridge, the busiest.
            let has_tap = |name: &String| rates.host.links[name].taps.contains(&guest.traffic.tap);
            let used = |link: &Link| link.used_bps[0] + link.used_bps[1];
            let links = host.links.iter_mut().filter(|(name, _)| has_tap(name));
            let mut link = links.max_by(|a, b| used(a.1).total_cmp(&used(b.1)));
            if let Some((_, link)) =
                link.as_mut().filter(|_| guest.knobs.all_held().any(|(knob, _)| owns(*knob)))
            {
                link.stays_crowded(now);
            }
            guest.traffic.follow(link.map(|(name, link)| (name, &*link)), dt_s, now);
        }
        for (id, lost) in queued(host) {
            host.guests.entry(id).and_modify(|guest| {
                guest.traffic.is_queued = true;
                guest.finding.slow_by(lost);
            });
        }
    }

    fn bottlenecks(&self, host: &Host) -> Vec<(GuestId, Bottleneck, f64)> {
        let limited = host.present().filter(|guest| reached_limit(guest).is_some());
        // A sender that sleeps until it may go on loses the time in which it sleeps.
        let asleep = |guest: &Guest| (1.0 - guest.finding.features.busiest_vcpu()).max(0.0);
        let all = limited.map(|guest| (guest.id, asleep(guest))).chain(queued(host));
        all.map(|(id, lost)| (id, Bottleneck::Network, lost)).collect()
    }
}

/// The guests that lose speed in the queue of a full link, and how much.
fn queued(host: &Host) -> Vec<(GuestId, f64)> {
    let full = host.links.iter().filter_map(|(name, link)| Shared::of(host, name, link.full()?));
    let losses = |shared: Shared<'_>| -> Vec<_> {
        on_link(host, shared.name).filter_map(|guest| Some((guest.id, shared.loss(guest)?))).collect()
    };
    full.flat_map(losses).collect()
}

/// The knob that limits the guest's busiest card.
fn knob_of(guest: &Guest, direction: Direction) -> Option<Knob> {
    let card = guest.definition.as_ref()?.cards.iter().find(|card| card.tap == guest.traffic.tap)?;
    knob(&card.mac, direction)
}

/// The admin's limit on the guest's card that it reaches, in bytes per second.
pub(crate) fn reached_limit(guest: &Guest) -> Option<f64> {
    Direction::BOTH.into_iter().filter(|_| guest.traffic.talks()).find_map(|direction| {
        let limit =
            guest.knobs.original(knob_of(guest, direction)?)?.number().filter(|limit| *limit > NO_LIMIT)?;
        Some(limit as f64 * UNIT_BPS).filter(|limit| guest.traffic.bps[direction as usize] >= REACHED * limit)
    })
}

/// If the guest's link is full: its name, the direction, and the guests that fill it, the largest first.
pub(crate) fn filled_by<'h>(
    host: &'h Host,
    guest: &'h Guest,
) -> Option<(&'h str, Direction, Vec<&'h Guest>)> {
    let name = guest.traffic.link.as_deref()?;
    let shared = Shared::of(host, name, host.links.get(name)?.full()?)?;
    let mut large: Vec<&Guest> = on_link(host, name)
        .filter(|other| other.id != guest.id && shared.is_large(other) && shared.is_traceable())
        .collect();
    large.sort_by(|a, b| shared.bps(b).total_cmp(&shared.bps(a)));
    Some((name, shared.direction, large))
}

/// The bytes per second that moves and copies of images may use, while nodes of a job exchange messages over a link of known rate.
pub fn copy_limit_bps(host: &Host) -> Option<f64> {
    let rate = |node: &Guest| {
        let (link, sent) = (host.links.get(node.traffic.link.as_ref()?)?, Direction::Sent as usize);
        // Nodes that talk only within this host do not need the link.
        link.rate_bps.filter(|_| 2.0 * link.used_bps[sent] >= node.traffic.bps[sent])
    };
    let rates =
        host.present().filter(|guest| guest.shows_progress() && guest.is_always_busy()).filter_map(rate);
    rates.reduce(f64::min).map(|rate| COPY_PART * rate)
}

/// One direction of a link of known rate.
struct Shared<'h> {
    host: &'h Host,
    name: &'h str,
    direction: Direction,
    rate_bps: f64,
}

impl<'h> Shared<'h> {
    fn of(host: &'h Host, name: &'h str, direction: Direction) -> Option<Self> {
        Some(Self { host, name, direction, rate_bps: host.links.get(name)?.rate_bps? })
    }

    fn bps(&self, guest: &Guest) -> f64 {
        guest.traffic.bps[self.direction as usize]
    }

    fn is_large(&self, guest: &Guest) -> bool {
        self.bps(guest) >= LARGE * self.rate_bps
    }

    fn knob_of(&self, guest: &Guest) -> Option<Knob> {
        knob_of(guest, self.direction).filter(|_| guest.traffic.link.as_deref() == Some(self.name))
    }

    /// Trimtab's limit on the guest, in bytes per second.
    fn limit_bps(&self, guest: &Guest) -> Option<f64> {
        Some(guest.knobs.held(self.knob_of(guest)?)?.set.number()? as f64 * UNIT_BPS)
    }

    fn is_limited(&self) -> bool {
        self.host.present().any(|guest| self.limit_bps(guest).is_some())
    }

    /// The part of its speed that a user of this full link loses to it, if it gets less than its weight stands for. Traffic is seldom
    /// steady, so a small loss says nothing.
    fn loss(&self, guest: &Guest) -> Option<f64> {
        let weights: f64 = on_link(self.host, self.name).map(|guest| f64::from(guest.weight())).sum();
        let of_share = self.bps(guest) * weights / (self.rate_bps * f64::from(guest.weight()));
        let lost = match guest.traffic.loss() {
            _ if of_share >= SHARE_MIN => return None,
            _ if self.is_large(guest) => return Some(1.0 - of_share),
            None if guest.is_node && guest.is_always_busy() => LOSS_UNSEEN,
            seen => seen?,
        };
        (lost >= LOSS_MIN).then_some(lost)
    }

    /// Whether the link carries what its guests send. Their counters, and their limits, take in traffic within the host, too.
    fn is_traceable(&self) -> bool {
        let sum: f64 = on_link(self.host, self.name).map(|guest| self.bps(guest)).sum();
        sum <= self.host.links[self.name].used_bps[self.direction as usize] + LOCAL_MAX * self.rate_bps
    }

    /// Whether the guest may get a limit. libvirt writes both directions of a card anew, so the admin must have limited neither.
    fn may_limit(&self, guest: &Guest) -> bool {
        let original = |knob: Option<Knob>| guest.knobs.original(knob?)?.number();
        original(self.knob_of(guest)) == Some(NO_LIMIT)
            && Direction::BOTH
                .iter()
                .all(|way| original(knob_of(guest, *way)).is_none_or(|limit| limit == NO_LIMIT))
            && !guest.is_transient
            && self.host.may_tune(guest, FAMILY.name)
    }

    /// Why limits would only take from some guests, and leave the queue as it is.
    fn why_futile(&self) -> Option<String> {
        if !self.is_traceable() {
            return Some("guests also send much within the host, which a limit would slow".to_owned());
        }
        let free =
            on_link(self.host, self.name).find(|guest| self.is_large(guest) && !self.may_limit(guest))?;
        Some(format!("{} uses much of the link, and may not be limited", free.name))
    }

    /// The steps that limit the large users to their shares, or put the limits out of reach where they would serve nobody.
    fn limit_steps(&self) -> Vec<Step> {
        let serves_nobody = !on_link(self.host, self.name).any(|guest| guest.traffic.is_queued)
            || self.why_futile().is_some();
        let may_limit = |guest: &&Guest| {
            self.may_limit(guest) && (self.is_large(guest) || self.limit_bps(guest).is_some())
        };
        let limited: Vec<&Guest> = self.host.present().filter(may_limit).collect();
        let is_other = |guest: &&Guest| limited.iter().all(|other| other.id != guest.id);
        // What the host itself sends is left out: it would take whatever the limits give up.
        let others: f64 = on_link(self.host, self.name).filter(is_other).map(|guest| self.bps(guest)).sum();
        let room = (TARGET * self.rate_bps - others).max(LARGE * self.rate_bps);
        let claim = |guest: &&Guest| {
            let is_content =
                self.limit_bps(guest).is_some_and(|limit| self.bps(guest) < AT_LIMIT * limit.min(room));
            let demand = if is_content { self.bps(guest) / room } else { 1.0 };
            Claim { affinity: CpuSet::from_iter([0]), demand, weight: f64::from(guest.weight()) }
        };
        let claims: Vec<Claim> = limited.iter().map(claim).collect();
        let weights: f64 = claims.iter().map(|claim| claim.weight).sum();
        let is_contested = claims.iter().any(|claim| claim.demand >= 1.0);
        let limit = |(guest, (claim, part)): (&&Guest, (&Claim, f64))| {
            // One that is content may always grow to its weight's part, and to all if the others are content, too.
            let part = if is_contested { part.max(claim.weight / weights) } else { 1.0 };
            let bps = if serves_nobody { OUT_OF_REACH * self.rate_bps } else { part * room };
            let fits = self.limit_bps(guest).is_some_and(|now| (bps / now - 1.0).abs() <= REFIT_TOLERANCE);
            let to = KnobValue::Number(((bps / UNIT_BPS) as i64).max(1));
            step(guest, self.knob_of(guest)?, to).filter(|_| !fits)
        };
        limited.iter().zip(claims.iter().zip(fill(&claims))).filter_map(limit).collect()
    }
}
