//! The admin's cluster commands: init, join, leave, cordon and key rotation.

use super::{Cluster, Work};
use crate::cluster::member::{Keys, Member, random, real_hostname};
use crate::handle::{ClusterCommand, KeyStep, Reply, RequestError};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use trimtab_policy::cluster::link::LinkCommand;
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::summary::Admission;
use trimtab_policy::units::{MonoNs, UnixMs};

/// Timeout of a join request.
const JOIN_LIMIT_MS: u32 = 5_000;

/// A `cluster init` or `cluster join` in progress.
pub(super) struct Joining {
    /// Number of the join request, once it has been sent.
    pub(super) request: Option<u32>,
    /// The member to ask; `None` for a new cluster.
    to: Option<SocketAddr>,
    /// The membership to restore on failure.
    before: Option<Member>,
    reply: Reply<String>,
}

fn bad_key(problem: &str) -> RequestError {
    RequestError::InvalidArgs(format!("the key file: {problem}"))
}

fn random_bytes<const N: usize>() -> Result<[u8; N], RequestError> {
    random().map_err(|error| RequestError::Failed(format!("no random numbers: {error}")))
}

impl Cluster {
    /// Runs a command. The reply, a text for the admin, is sent once the new state is on disk.
    pub(in crate::control_loop) fn on_command(
        &mut self,
        now: MonoNs,
        wall: UnixMs,
        command: ClusterCommand,
        reply: Reply<String>,
    ) -> Vec<Work> {
        let mut work = Vec::new();
        let result = match command {
            ClusterCommand::Init { address } => {
                let keys = random_bytes().map(|used| Keys { used, next: None });
                return self.start_join(now, None, address, keys, reply);
            }
            ClusterCommand::Join { to, address, keys } => {
                let keys = keys.parse().map_err(RequestError::InvalidArgs);
                return self.start_join(now, Some(to), address, keys, reply);
            }
            ClusterCommand::Power(command) => {
                drop(reply.send(self.on_power_command(now, command)));
                return work;
            }
            // A host without a cluster has signs to silence, too.
            ClusterCommand::Admit(Admission::Open, _)
                if self.member.is_none() && !self.health.signs.all().is_empty() =>
            {
                drop(reply.send(Ok(self.set_admission(Admission::Open, None).to_owned())));
                return work;
            }
            _ if self.member.is_none() => {
                Err(RequestError::Conflict("this host is in no cluster".to_owned()))
            }
            ClusterCommand::Admit(..) if self.power.switched_off_at.is_some() => {
                Err(RequestError::Conflict("this host is already shutting down".to_owned()))
            }
            ClusterCommand::Admit(admission, because) => {
                if admission == Admission::Open {
                    self.power.sleep.hold(wall);
                    self.is_unsaved = true;
                }
                Ok(self.set_admission(admission, because).to_owned())
            }
            ClusterCommand::Leave if self.moves.is_any_open() => {
                let text = "a guest is on its way between this host and another: trimtabctl moves";
                Err(RequestError::Conflict(text.to_owned()))
            }
            ClusterCommand::Leave => {
                self.on_stop(now, &mut work);
                (self.member, self.node, self.fault) = (None, None, None);
                work.push(Work::DisconnectLink);
                Ok("This host is in no cluster any more.".to_owned())
            }
            ClusterCommand::RotateKey(step) => self.rotate_key(now, step),
        };
        self.drain_node(now, wall, &mut work);
        match result {
            Ok(text) => work.push(Work::SaveMember(self.member.clone(), Some((reply, text)))),
            Err(error) => drop(reply.send(Err(error))),
        }
        work
    }

    /// Clears all back-offs, so repeating `evacuate` retries at once.
    pub(in crate::control_loop) fn restart_evacuation(&mut self) {
        self.moves.clear_back_offs();
        self.book.clear();
        self.evacuation = Default::default();
        if let Some(node) = &mut self.node {
            node.clear_back_offs();
        }
    }

    fn set_admission(&mut self, wanted: Admission, because: Option<String>) -> &'static str {
        // A script that repeats its cordon must not end an evacuation.
        let admission = if because.is_some() { wanted.and(self.admins_admission()) } else { wanted };
        // Nor must one that repeats its evacuation have failed moves tried again at once.
        let is_repeated = because.is_some() && admission == self.admins_admission();
        if wanted != Admission::Cordoned && !is_repeated {
            self.restart_evacuation();
        }
        let was_evacuating = self.is_evacuating();
        self.is_unsaved |= self.because != because;
        self.because = because;
        if let Some(member) = &mut self.member {
            member.admission = admission;
        }
        if was_evacuating && (admission == Admission::Open || !self.is_evacuating()) {
            self.moves.end_evacuation();
        }
        let silenced = if admission == Admission::Open { self.health.signs.silence() } else { 0 };
        match admission {
            Admission::Open if silenced > 0 => {
                "This host takes guests. Its signs of failure are silenced until they grow."
            }
            Admission::Cordoned if self.health.response.stage().admission() == Admission::Evacuating => {
                "This host is being emptied for a sign of failure; 'trimtabctl uncordon' stops that."
            }
            Admission::Open => "This host takes guests.",
            Admission::Cordoned => "This host takes no guest from others, and keeps its own.",
            Admission::Evacuating => {
                "This host gives all its guests away, and takes none until 'trimtabctl uncordon'."
            }
        }
    }

    /// Becomes a member provisionally, and connects to trimtab-link.
    fn start_join(
        &mut self,
        now: MonoNs,
        to: Option<SocketAddr>,
        address: SocketAddr,
        keys: Result<Keys, RequestError>,
        reply: Reply<String>,
    ) -> Vec<Work> {
        match keys.and_then(|keys| self.new_member(to, address, keys)) {
            Ok(member) => {
                self.joining =
                    Some(Joining { request: None, to, before: self.member.replace(member), reply });
                self.begin(now)
            }
            Err(error) => {
                drop(reply.send(Err(error)));
                Vec::new()
            }
        }
    }

    fn new_member(
        &self,
        to: Option<SocketAddr>,
        address: SocketAddr,
        keys: Keys,
    ) -> Result<Member, RequestError> {
        let ip = address.ip();
        if ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() {
            return Err(RequestError::InvalidArgs(format!("other hosts cannot reach this one at {ip}")));
        }
        if to == Some(address) {
            return Err(RequestError::InvalidArgs(format!("{address} is this host itself")));
        }
        let (name, known) = (real_hostname(&self.around.name).map(str::to_owned), BTreeSet::from_iter(to));
        match &self.member {
            None => {
                let host = HostId(u64::from_le_bytes(random_bytes()?));
                let (admission, runs_on) = Default::default();
                Ok(Member { host, name, boot: 1, address, known, keys, admission, runs_on })
            }
            // A member may rejoin, to change its address or because it has lost all peers.
            Some(old) if to.is_some() && old.keys.used == keys.used => Ok(Member {
                name,
                boot: old.boot + 1,
                address,
                known: &known | &old.known,
                keys,
                ..old.clone()
            }),
            Some(_) => {
                let text = "this host is in a cluster already; to leave it: trimtabctl cluster leave";
                Err(RequestError::Conflict(text.to_owned()))
            }
        }
    }

    /// Sends the join request now that trimtab-link is listening. A new cluster needs none.
    pub(super) fn continue_join(&mut self, work: &mut Vec<Work>) {
        let number = self.register_request(None);
        let (Some(Joining { to: Some(to), request, .. }), Some(node)) = (&mut self.joining, &mut self.node)
        else {
            return self.finish_join(work);
        };
        *request = Some(number);
        work.push(Work::Link(LinkCommand::Ask {
            number,
            to: *to,
            frame: node.join_request(),
            limit_ms: JOIN_LIMIT_MS,
        }));
    }

    pub(super) fn on_join_answer(&mut self, now: MonoNs, result: Result<(), String>, work: &mut Vec<Work>) {
        let Some(Joining { to: Some(to), .. }) = self.joining else { return };
        match result {
            Ok(()) => self.finish_join(work),
            Err(why) => self.fail_join(now, format!("{to} does not let this host in: {why}"), work),
        }
    }

    fn finish_join(&mut self, work: &mut Vec<Work>) {
        let (Some(joining), Some(member)) = (self.joining.take(), &self.member) else { return };
        let text = match joining.to {
            Some(to) => format!("This host, {}, is in the cluster of {to}.", member.address),
            None => format!(
                "This host is a cluster of its own, at {0}. On another one, with a copy of {1}:\n  \
                 trimtabctl cluster join {0} --key cluster.key",
                member.address,
                self.around.state_dir.join("cluster.key").display()
            ),
        };
        work.push(Work::SaveMember(self.member.clone(), Some((joining.reply, text))));
    }

    /// Abandons the join in progress, if any, and restores the previous membership.
    pub(super) fn fail_join(&mut self, now: MonoNs, why: String, work: &mut Vec<Work>) {
        let Some(joining) = self.joining.take() else { return };
        // Peers that saw this attempt would drop frames with a lower boot number as replays.
        let boot = self.member.as_ref().map_or(0, |member| member.boot) + 1;
        self.member = joining.before.map(|member| Member { boot, ..member });
        if self.member.is_some() {
            work.push(self.save());
            work.extend(self.begin(now));
        } else {
            (self.node, self.fault) = (None, None);
            work.push(Work::DisconnectLink);
        }
        drop(joining.reply.send(Err(RequestError::Failed(why))));
    }

    /// Performs one step of a key rotation.
    fn rotate_key(&mut self, now: MonoNs, step: KeyStep) -> Result<String, RequestError> {
        let (Some(member), Some(node)) = (&mut self.member, &mut self.node) else {
            return Err(RequestError::Conflict("this host takes no part in its cluster now".to_owned()));
        };
        if matches!(step, KeyStep::Use | KeyStep::CutOff) {
            if member.keys.next.is_none() {
                let text = "there is no next key; to make one: trimtabctl cluster rotate-key";
                return Err(RequestError::Conflict(text.to_owned()));
            }
            let lack = node.peers_without_next_key();
            if step == KeyStep::Use && !lack.is_empty() {
                let names = lack.join(", ");
                let text = format!("without the next key these hosts would be cut off: {names}");
                return Err(RequestError::Conflict(text));
            }
            node.change_key(now);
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
            member.keys.next = Some(random_bytes()?);
            node.set_keys(member.keys.ciphers());
        }
        Ok(format!(
            "There is a next key in {}. Copy the file to every other host and run there:\n  \
             trimtabctl cluster rotate-key --key FILE\nWhen all have it, run here:\n  trimtabctl cluster rotate-key --use",
            self.around.state_dir.join("cluster.key").display()
        ))
    }
}
