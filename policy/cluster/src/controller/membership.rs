//! Founding, joining and leaving a cluster, and the rotation of its key.

use super::contact::Contact;
use super::event::{Client, CommandError, Effect, Response};
use super::facts::{ClusterOptions, Facts};
use super::outbox::Outbox;
use crate::command::KeyStep;
use crate::link::LinkCommand;
use crate::member::{Keys, Member, real_hostname};
use crate::peer::HostId;
use core::net::SocketAddr;
use std::collections::BTreeSet;

/// Timeout of a join request.
const JOIN_LIMIT_MS: u32 = 5_000;

/// A `cluster init` or `cluster join` in progress. Meanwhile the host is a member provisionally.
pub(super) struct Joining {
    /// Number of the join request, once it has been sent.
    pub(super) request: Option<u32>,
    /// The member to ask; `None` for a new cluster.
    pub(super) to: Option<SocketAddr>,
    /// The membership to restore on failure.
    pub(super) before: Option<Member>,
    pub(super) client: Client,
}

impl Joining {
    /// Sends the join request now that trimtab-link is listening. Returns `false` for a new cluster, which needs none.
    pub(super) fn ask(&mut self, contact: &mut Contact, out: &mut Outbox) -> bool {
        let number = contact.next_request();
        let (Some(to), Some(node)) = (self.to, &mut contact.node) else { return false };
        self.request = Some(number);
        let frame = node.join_request();
        out.push(Effect::Link(LinkCommand::Ask { number, to, frame, limit_ms: JOIN_LIMIT_MS }));
        true
    }

    pub(super) fn finish(self, options: &ClusterOptions, contact: &Contact, out: &mut Outbox) {
        let Some(member) = &contact.member else { return out.respond(self.client, Ok(Response::Lost)) };
        let text = match self.to {
            Some(to) => format!("This host, {}, is in the cluster of {to}.", member.address),
            None => format!(
                "This host is a cluster of its own, at {0}. On another one, with a copy of {1}:\n  \
                 trimtabctl cluster join {0} --key cluster.key",
                member.address,
                options.state_dir.join("cluster.key").display()
            ),
        };
        contact.save(Some((self.client, text)), out);
    }

    /// Restores the previous membership. If there was one, its node has to be started again.
    pub(super) fn fail(self, why: String, contact: &mut Contact, out: &mut Outbox) {
        // Peers that saw this attempt would drop frames with a lower boot number as replays.
        let boot = contact.member.as_ref().map_or(0, |member| member.boot) + 1;
        contact.member = self.before.map(|member| Member { boot, ..member });
        if contact.member.is_some() {
            contact.save(None, out);
        } else {
            (contact.node, contact.fault) = (None, None);
            out.push(Effect::DisconnectLink);
        }
        out.respond(self.client, Err(CommandError::Failed(why)));
    }
}

pub(super) fn random_bytes(facts: &Facts<'_>) -> Result<[u8; 32], CommandError> {
    (facts.random)().map_err(|error| CommandError::Failed(format!("no random numbers: {error}")))
}

/// The membership that a host would have at `address`, in the cluster of `to` or else in a new one.
pub(super) fn new_member(
    facts: &Facts<'_>,
    name: &str,
    old: Option<&Member>,
    to: Option<SocketAddr>,
    address: SocketAddr,
    keys: Keys,
) -> Result<Member, CommandError> {
    let ip = address.ip();
    if ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() {
        return Err(CommandError::InvalidArgs(format!("other hosts cannot reach this one at {ip}")));
    }
    if to == Some(address) {
        return Err(CommandError::InvalidArgs(format!("{address} is this host itself")));
    }
    let (name, known) = (real_hostname(name).map(str::to_owned), BTreeSet::from_iter(to));
    match old {
        None => {
            let bytes = random_bytes(facts)?;
            let host = HostId(u64::from_le_bytes(std::array::from_fn(|at| bytes[at])));
            let (admission, runs_on) = Default::default();
            Ok(Member { host, name, boot: 1, address, known, keys, admission, runs_on })
        }
        // A member may rejoin, to change its address or because it has lost all peers.
        Some(old) if to.is_some() && old.keys.used == keys.used => {
            Ok(Member { name, boot: old.boot + 1, address, known: &known | &old.known, keys, ..old.clone() })
        }
        Some(_) => {
            let text = "this host is in a cluster already; to leave it: trimtabctl cluster leave";
            Err(CommandError::Conflict(text.to_owned()))
        }
    }
}

/// Performs one step of a key rotation.
pub(super) fn rotate_key(
    facts: &Facts<'_>,
    options: &ClusterOptions,
    contact: &mut Contact,
    step: KeyStep,
) -> Result<String, CommandError> {
    let (Some(member), Some(node)) = (&mut contact.member, &mut contact.node) else {
        return Err(CommandError::Conflict("this host takes no part in its cluster now".to_owned()));
    };
    if matches!(step, KeyStep::Use | KeyStep::CutOff) {
        if member.keys.next.is_none() {
            let text = "there is no next key; to make one: trimtabctl cluster rotate-key";
            return Err(CommandError::Conflict(text.to_owned()));
        }
        let lack = node.peers_without_next_key();
        if step == KeyStep::Use && !lack.is_empty() {
            let names = lack.join(", ");
            let text = format!("without the next key these hosts would be cut off: {names}");
            return Err(CommandError::Conflict(text));
        }
        node.change_key(facts.now);
        return Ok("The next key is in use. The other hosts follow as soon as they hear it.".to_owned());
    }
    if let KeyStep::Take(text) = step {
        let keys: Keys = text.parse().map_err(|problem: String| bad_key(&problem))?;
        let own = [Some(member.keys.used), member.keys.next];
        if ![Some(keys.used), keys.next].iter().any(|key| key.is_some() && own.contains(key)) {
            return Err(bad_key("none of its keys is one of this cluster"));
        }
        member.keys = keys;
        node.set_keys(member.keys.ciphers());
        return Ok("This host takes the keys of that file.".to_owned());
    }
    if member.keys.next.is_none() {
        member.keys.next = Some(random_bytes(facts)?);
        node.set_keys(member.keys.ciphers());
    }
    Ok(format!(
        "There is a next key in {}. Copy the file to every other host and run there:\n  \
         trimtabctl cluster rotate-key --key FILE\nWhen all have it, run here:\n  trimtabctl cluster rotate-key --use",
        options.state_dir.join("cluster.key").display()
    ))
}

fn bad_key(problem: &str) -> CommandError {
    CommandError::InvalidArgs(format!("the key file: {problem}"))
}
