//! What the news from trimtab-link mean.

use super::chores::Chore;
use super::event::{Effect, Level};
use super::facts::Facts;
use super::membership::Joining;
use super::outbox::Outbox;
use super::parts::Parts;
use crate::link::{LinkCommand, LinkEvent, Origin, Report};
use crate::node::Dispatch;
use crate::wire::Dropped;

pub(super) fn on_link(parts: &mut Parts, facts: &Facts<'_>, event: LinkEvent) {
    match event {
        LinkEvent::Disconnected(why) => {
            parts.out.view_changed = true;
            if parts.contact.fault.as_ref() != Some(&why) {
                parts.out.log(Level::Warn, format!("other hosts cannot be reached: {why}"));
            }
            parts.contact.lose_requests(&mut parts.out);
            parts.contact.fault = parts.contact.node.as_ref().map(|_| why.clone());
            parts.end_join(facts, Err(why));
        }
        LinkEvent::Report(Report::Listening) => {
            (parts.contact.fault, parts.out.view_changed) = (None, true);
            if !parts.joining.as_mut().is_some_and(|it| it.ask(&mut parts.contact, &mut parts.out)) {
                parts.end_join(facts, Ok(()));
            }
        }
        LinkEvent::Report(Report::Frame(origin, frame)) => {
            if let Some(Err(why)) = parts.contact.node.as_mut().map(|node| node.on_frame(facts.now, &frame)) {
                report_dropped(origin, &why, &mut parts.out);
            }
        }
        LinkEvent::Report(Report::Question(origin, number, frame)) => {
            on_question(parts, facts, origin, number, &frame);
        }
        LinkEvent::Report(Report::Answer(number, answer)) => {
            match (&parts.joining, &mut parts.contact.node) {
                (&Some(Joining { request, to: Some(to), .. }), Some(node)) if request == Some(number) => {
                    let result = answer.and_then(|answer| node.on_join_answer(facts.now, &answer));
                    parts.end_join(
                        facts,
                        result.map(drop).map_err(|why| format!("{to} does not let this host in: {why}")),
                    );
                }
                _ => parts.contact.on_answer(facts.now, number, answer, &mut parts.out),
            }
        }
        LinkEvent::Report(Report::Blocked(address)) => {
            let text = "sends frames that no key of this cluster opens; it is not heard for a minute";
            parts.out.log(Level::Warn, format!("{address} {text}"));
        }
        LinkEvent::Report(Report::Ports(ports)) => parts.gate.on_ports(facts, &ports),
        // Already converted to `LinkEvent::Disconnected`.
        LinkEvent::Report(Report::Failed(_)) => {}
    }
    parts.drain_node(facts);
}

/// Handles a peer's request, which has this number in trimtab-link.
fn on_question(parts: &mut Parts, facts: &Facts<'_>, origin: Origin, question: u32, frame: &[u8]) {
    let Some(node) = &mut parts.contact.node else { return };
    let reply = match node.on_request(facts.now, frame) {
        Ok(Dispatch::Reply(answer)) => Some(answer),
        Ok(Dispatch::Abort(answer, id)) => {
            parts.scheduler.moves.abort(id, &mut parts.out);
            Some(answer)
        }
        Ok(Dispatch::Instance(host, guest, theirs)) => {
            return parts.schedule(facts, |it, cx| it.on_question((host, question), guest, theirs.id, cx));
        }
        Ok(Dispatch::Inspect(host, number, request)) => {
            return parts.schedule(facts, |it, cx| {
                it.chores.start(cx, |io| Chore::respond((host, question), number, request, io));
            });
        }
        Ok(Dispatch::Order(host, order)) => {
            return parts.orders.receive(facts.now, host, question, order, &mut parts.out);
        }
        Err(why) => {
            report_dropped(origin, &why, &mut parts.out);
            None
        }
    };
    parts.out.push(Effect::Link(LinkCommand::Reply(question, reply)));
}

/// Logs a dropped frame. Forged and replayed frames count towards blocking their sender.
fn report_dropped(origin: Origin, why: &Dropped, out: &mut Outbox) {
    out.log(Level::Debug, format!("a frame from {} {why}", origin.address));
    if matches!(why, Dropped::Forged | Dropped::Replayed) {
        out.push(Effect::Link(LinkCommand::BadFrame(origin)));
    }
}
