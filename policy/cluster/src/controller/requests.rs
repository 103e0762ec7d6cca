//! The requests of the admin and of other Trimtab services.

use super::contact::Asker;
use super::event::{Client, CommandError, Effect, IN_NO_CLUSTER, Request, Response};
use super::facts::Facts;
use super::membership::{self, Joining};
use super::orders;
use super::parts::Parts;
use super::scheduler::Scheduler;
use crate::command::ClusterCommand;
use crate::member::Keys;
use crate::summary::Admission;
use core::net::SocketAddr;

/// Returns the response, unless that comes later.
pub(super) fn on_request(
    parts: &mut Parts,
    facts: &Facts<'_>,
    client: Client,
    request: Request,
) -> Result<Option<Response>, CommandError> {
    let (now, Parts { contact, orders, out, .. }) = (facts.now, &mut *parts);
    Ok(Some(match request {
        Request::Command(command) => {
            let result = on_command(parts, facts, client, command);
            parts.drain_node(facts);
            parts.update_gate(facts);
            return result;
        }
        Request::Cancel(guest) => {
            Response::Ids(parts.schedule(facts, |it, cx| it.moves.cancel(guest.as_deref(), cx))?)
        }
        Request::Adopt(guest) => {
            Response::Text(parts.scheduler.moves.adopt(&guest, facts, &mut parts.out)?)
        }
        Request::Place(guest) => {
            Response::Plan(contact.node.as_ref().ok_or_else(in_no_cluster)?.place(now, &guest))
        }
        Request::Ask(host, question) => {
            orders.note_sent(now, &question);
            contact.ask(host, *question, Asker::Client(client), out);
            return Ok(None);
        }
        Request::NextOrder => {
            orders.wait(client, out);
            return Ok(None);
        }
        Request::AnswerOrder(number, answer) => {
            orders.answer(number, answer, contact, out);
            Response::Done
        }
        Request::Reserve(guest) => orders.reserve(now, guest, contact).map(|()| Response::Done)?,
        Request::Release(name) => {
            orders.release(now, &name, contact);
            Response::Done
        }
        Request::MakeRoom(host, guest, commit) => {
            return Ok(orders::make_room(now, client, (host, guest, commit), contact, out));
        }
    }))
}

/// Runs a command. If it changes the membership, the client gets its text once that is on disk.
fn on_command(
    parts: &mut Parts,
    facts: &Facts<'_>,
    client: Client,
    command: ClusterCommand,
) -> Result<Option<Response>, CommandError> {
    let conflict = |why: &str| Err(CommandError::Conflict(why.to_owned()));
    let text = match command {
        ClusterCommand::Init { address } => {
            let keys = Keys { used: membership::random_bytes(facts)?, next: None };
            return begin_join(parts, facts, client, None, address, keys).map(|()| None);
        }
        ClusterCommand::Join { to, address, keys } => {
            let keys = keys.parse().map_err(CommandError::InvalidArgs)?;
            return begin_join(parts, facts, client, Some(to), address, keys).map(|()| None);
        }
        ClusterCommand::Power(command) => {
            let text = parts.gate.power.on_command(facts.now, parts.contact.node.as_mut(), command)?;
            return Ok(Some(Response::Text(text)));
        }
        // A host without a cluster has signs to silence, too.
        ClusterCommand::Admit(Admission::Open, _)
            if parts.contact.member.is_none() && !parts.gate.health.signs.all().is_empty() =>
        {
            return Ok(Some(Response::Text(admit(parts, facts, Admission::Open, None))));
        }
        _ if parts.contact.member.is_none() => return Err(in_no_cluster()),
        ClusterCommand::Admit(..) if parts.gate.power.switched_off_at.is_some() => {
            return conflict("this host is already shutting down");
        }
        ClusterCommand::Admit(admission, because) => {
            if admission == Admission::Open {
                parts.gate.power.sleep.hold(facts.wall);
                parts.gate.is_unsaved = true;
            }
            admit(parts, facts, admission, because)
        }
        ClusterCommand::Leave if parts.scheduler.moves.is_any_open() => {
            return conflict("a guest is on its way between this host and another: trimtabctl moves");
        }
        ClusterCommand::Leave => {
            parts.contact.say_farewell(facts.now, &mut parts.out);
            (parts.contact.member, parts.contact.node, parts.contact.fault) = (None, None, None);
            parts.out.push(Effect::DisconnectLink);
            "This host is in no cluster any more.".to_owned()
        }
        ClusterCommand::RotateKey(step) => {
            membership::rotate_key(facts, &parts.options, &mut parts.contact, step)?
        }
    };
    // The change of a key reaches the membership as an event of the node.
    parts.drain_node(facts);
    parts.contact.save(Some((client, text)), &mut parts.out);
    Ok(None)
}

fn admit(parts: &mut Parts, facts: &Facts<'_>, wanted: Admission, because: Option<String>) -> String {
    let before = parts.contact.admission();
    // A script that repeats its cordon must not end an evacuation.
    let admission = if because.is_some() { wanted.and(before) } else { wanted };
    // Nor must one that repeats its evacuation have failed moves tried again at once.
    let is_repeated = because.is_some() && admission == before;
    if wanted != Admission::Cordoned && !is_repeated {
        parts.schedule(facts, Scheduler::restart_evacuation);
    }
    let was_evacuating = parts.gate.is_evacuating(&parts.contact);
    let text = parts.gate.admit(&mut parts.contact, admission, because);
    if was_evacuating && (admission == Admission::Open || !parts.gate.is_evacuating(&parts.contact)) {
        parts.scheduler.moves.call_off(&mut parts.out);
    }
    text.to_owned()
}

fn begin_join(
    parts: &mut Parts,
    facts: &Facts<'_>,
    client: Client,
    to: Option<SocketAddr>,
    address: SocketAddr,
    keys: Keys,
) -> Result<(), CommandError> {
    let member =
        membership::new_member(facts, &parts.options.name, parts.contact.member.as_ref(), to, address, keys)?;
    let joining = Joining { request: None, to, before: parts.contact.member.replace(member), client };
    if let Some(earlier) = parts.joining.replace(joining) {
        parts.out.respond(earlier.client, Ok(Response::Lost));
    }
    parts.start_node(facts);
    Ok(())
}

fn in_no_cluster() -> CommandError {
    CommandError::Conflict(IN_NO_CLUSTER.to_owned())
}
