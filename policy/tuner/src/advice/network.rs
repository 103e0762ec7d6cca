//! Advice on a guest's network cards and on its job.

use super::Advice;
use crate::family::network;
use crate::host::{Guest, Host};
use crate::identify::Bottleneck;
use crate::identify::network::Direction;
use crate::sample::{Definition, GuestMeta};
use crate::spin::Coupling;

/// From this many packets a second on, the thread behind a single queue costs a good part of a CPU.
const MANY_PACKETS: f64 = 20_000.0;
/// The most queues that are advised. Each has a thread on the host.
const MAX_QUEUES: u32 = 8;
/// The MTU of a guest's card unless its definition names one.
const DEFAULT_MTU: u32 = 1_500;

pub(super) fn of(host: &Host, guest: &Guest, definition: &Definition) -> [Option<Advice>; 4] {
    [queues(guest, definition), mtu(host, guest, definition), qdisc(host, guest), job(guest)]
}

fn queues(guest: &Guest, definition: &Definition) -> Option<Advice> {
    let card = definition.cards.iter().find(|card| card.tap == guest.traffic.tap && card.is_virtio)?;
    let (queues, packets) = (guest.known_vcpus().min(MAX_QUEUES), guest.traffic.packets);
    let is_busy = packets >= MANY_PACKETS || (guest.is_node && guest.traffic.talks());
    (is_busy && card.queues <= 1 && queues > 1).then(|| Advice {
        reason: format!("Its card {} sends {packets:.0} packets a second through one queue, which one vCPU and one thread serve.", card.mac),
        xml: format!("<driver queues='{queues}'/>  <!-- in that <interface> -->"),
    })
}

fn mtu(host: &Host, guest: &Guest, definition: &Definition) -> Option<Advice> {
    let card = definition.cards.iter().find(|card| card.tap == guest.traffic.tap && card.is_virtio)?;
    let name = guest.traffic.link.as_ref().filter(|_| guest.traffic.talks())?;
    let (mtu, own) = (host.links.get(name)?.mtu, card.mtu.unwrap_or(DEFAULT_MTU));
    (mtu > own && mtu > DEFAULT_MTU).then(|| Advice {
        reason: format!(
            "Its card {} has an MTU of {own}, and the link {name} one of {mtu}. Larger frames cost less, if all that it talks to takes them.",
            card.mac
        ),
        xml: format!("<mtu size='{mtu}'/>  <!-- in that <interface> -->"),
    })
}

/// The queue of what is received stands at the far end.
fn qdisc(host: &Host, guest: &Guest) -> Option<Advice> {
    let (link, direction, _) = network::filled_by(host, guest)?;
    (direction == Direction::Sent && guest.finding.bottleneck == Bottleneck::Network).then(|| Advice {
        reason: format!(
            "Its packets wait behind those of others on {link}. If `tc qdisc show dev {link}` shows a pfifo or bfifo, fq_codel in its place \
             lets small messages pass, and needs no restart. It does nothing for a queue in a switch."
        ),
        xml: "<!-- on the host: net.core.default_qdisc = fq_codel, for all queues of a port -->".to_owned(),
    })
}

fn job(guest: &Guest) -> Option<Advice> {
    let xml = "<trimtab:guest xmlns:trimtab='urn:trimtab:guest:1'><trimtab:job>NAME</trimtab:job></trimtab:guest>  <!-- in <metadata> -->";
    Some(Advice { reason: format!("It {}.", may_be_job(guest)?), xml: xml.to_owned() })
}

/// What the samples say about the guest's busy vCPUs, if they say anything.
pub fn spinning(guest: &Guest) -> Option<String> {
    match guest.spin.verdict {
        _ if guest.finding.features.busy_vcpus() < 2 => None,
        Coupling::Unknown => None,
        Coupling::Independent => Some("its busy vCPUs were measured not to wait for each other".to_owned()),
        spins @ Coupling::Spinning(_) => Some(format!(
            "its vCPUs were measured to spin for about {:.0} % of the time in which one of them has no CPU",
            10.0 * (10.0 * spins.loss_apart()).round()
        )),
    }
}

/// Says so if a guest without a mark may be a node of an MPI job, and how to mark it. Worded to follow the guest's name.
pub fn may_be_job(guest: &Guest) -> Option<String> {
    let is_denied = guest.is_marked_independent() || guest.meta.excluded;
    if guest.is_mpi() || is_denied || !guest.finding.role.is_active() {
        return None;
    }
    // A job within one guest needs no mark.
    if !guest.is_always_busy() || !guest.traffic.talks() {
        return None;
    }
    let sign =
        "may be a node of an MPI job: it never sleeps, and exchanges messages. Give all nodes one name";
    let job = "<job>NAME</job>";
    let command =
        format!("virsh metadata {} --uri urn:trimtab:guest:1 --key trimtab --live --config", guest.id);
    // `--set` would replace its other settings.
    Some(if *guest.meta == GuestMeta::default() {
        format!("{sign}: {command} --set '<guest>{job}</guest>'")
    } else {
        format!("{sign} by adding {job}: {command} --edit")
    })
}
