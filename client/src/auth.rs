//! Authorization of calls that change state. Anyone whom the bus admits may read, except for what [`Authorizer::allow_secrets`] guards.
//!
//! * System bus or explicit address: polkit decides, with one action per operation (systemd/org.trimtab1.policy). It may prompt for
//!   a password if the call sets ALLOW_INTERACTIVE_AUTHORIZATION. Root is always allowed.
//! * If polkit is neither running nor activatable: root, the daemon's own user and the groups of the packaged polkit rules are allowed.
//! * If polkit fails or times out: only root is allowed.
//! * The user `trimtab-vc` may give orders without polkit being asked: running clusters depend on them, and any user can keep polkit busy.
//! * Session bus: only the daemon's own user is allowed.
//!
//! The caller's identity comes from the bus (GetConnectionCredentials), never from the message. Results are never cached.

use crate::bus::Bus;
use crate::proxy::Error;
use nix::unistd::{Gid, Group, Uid, User, getgrouplist};
use std::collections::HashMap;
use std::ffi::CString;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use zbus::Connection;
use zbus::fdo::{ConnectionCredentials, DBusProxy};
use zbus::message::{Flags, Header};
use zbus::names::BusName;
use zbus_polkit::policykit1::{AuthorityProxy, CheckAuthorizationFlags, Subject};

/// Admins' log filters (`TRIMTAB_LOG`) name these messages by the daemon, not by this crate.
const LOG_TARGET: &str = "trimtabd::dbus::auth";
/// Timeout for a non-interactive polkit check.
const POLKIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a polkit check that may prompt for a password.
const POLKIT_INTERACTIVE_TIMEOUT: Duration = Duration::from_secs(240);
/// The user of trimtab-vcd.
pub const VCLUSTER_USER: &str = "trimtab-vc";
/// Checks, and password prompts, under way at once. dbus-daemon lets a connection wait for 128 replies (`max_replies_per_connection`).
const MAX_CHECKS: usize = 32;
/// Of these, one user may have so many.
const MAX_CHECKS_PER_USER: usize = 2;

/// How mutating calls are authorized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthConfig {
    /// Ask polkit; without polkit, allow root and the members of a group.
    Polkit {
        /// Group name.
        group: String,
    },
    /// Only the user who runs the daemon.
    SameUser,
}

impl AuthConfig {
    /// The default for `bus`: same user on a session bus, otherwise polkit with `group` as the fallback.
    pub fn for_bus(bus: &Bus, group: &str) -> Self {
        match bus {
            Bus::Session => Self::SameUser,
            Bus::System | Bus::Address(_) => Self::Polkit { group: group.to_owned() },
        }
    }
}

/// A privileged operation, each with its own polkit action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Change the mode.
    SetMode,
    /// Pause and resume.
    Pause,
    /// Undo a decision.
    Revert,
    /// Put knobs back.
    Restore,
    /// Read the configuration again.
    Reload,
    /// Record what the daemon senses.
    Record,
    /// Enter or leave a cluster, or change its key.
    Cluster,
    /// Cordon, uncordon or evacuate the host.
    Evacuate,
    /// Resume a guest whose move is stuck on a dead host.
    Adopt,
    /// Send orders to services on other hosts, and reserve capacity.
    Orders,
    /// An action of another Trimtab service, by its polkit ID, and the group that may do it where polkit does not run.
    Other(&'static str, &'static str),
    /// Supply an application's figure.
    Figure,
}

impl Action {
    /// The group that may do it, given that of the admins.
    fn group(self, admins: &str) -> &str {
        if let Self::Other(_, group) = self { group } else { admins }
    }

    /// The polkit action.
    fn id(self) -> &'static str {
        match self {
            Self::SetMode => "org.trimtab1.set-mode",
            Self::Pause => "org.trimtab1.pause",
            Self::Revert => "org.trimtab1.revert",
            Self::Restore => "org.trimtab1.restore",
            Self::Reload => "org.trimtab1.reload",
            Self::Record => "org.trimtab1.record",
            Self::Figure => "org.trimtab1.figure",
            Self::Cluster => "org.trimtab1.cluster",
            Self::Evacuate => "org.trimtab1.evacuate",
            Self::Adopt => "org.trimtab1.adopt",
            Self::Orders => "org.trimtab1.orders",
            Self::Other(id, _) => id,
        }
    }
}

/// The result of a polkit check.
enum Polkit {
    Yes,
    No(String),
    /// Only with a password.
    Challenge,
    /// polkit is neither running nor activatable.
    Absent,
}

/// Authorizes calls that change state.
#[derive(Debug)]
pub struct Authorizer {
    config: AuthConfig,
    /// Each user's turns at polkit.
    turns: Mutex<HashMap<u32, Arc<Semaphore>>>,
    checks: Semaphore,
    prompts: Semaphore,
}

impl Authorizer {
    /// Creates an authorizer that applies `config`.
    pub fn new(config: AuthConfig) -> Self {
        let [checks, prompts] = [MAX_CHECKS; 2].map(Semaphore::new);
        Self { config, turns: Mutex::default(), checks, prompts }
    }

    /// Whether the sender of `header` may do `action`.
    ///
    /// # Errors
    /// NotAuthorized, with the reason.
    pub async fn allow(
        &self,
        connection: &Connection,
        header: &Header<'_>,
        action: Action,
    ) -> Result<(), Error> {
        let caller = caller(connection, header).await?;
        let uid = caller.unix_user_id();
        match self.verdict(connection, header, action, &caller).await {
            // Orders and figures come every second.
            Ok(()) if matches!(action, Action::Orders | Action::Figure) => Ok(()),
            Ok(()) => {
                tracing::info!(target: LOG_TARGET, action = action.id(), uid, pid = caller.process_id(), "allowed");
                Ok(())
            }
            Err(why) => {
                tracing::warn!(target: LOG_TARGET, action = action.id(), uid, pid = caller.process_id(), why, "refused");
                Err(Error::NotAuthorized(format!("{} is not allowed: {why}", action.id())))
            }
        }
    }

    /// Whether the sender of `header` may read applications' figures and other secrets: root, the daemon's user and its group may.
    ///
    /// Nothing is logged and polkit is not asked, because every user's ordinary queries come here.
    ///
    /// # Errors
    /// NotAuthorized, with the reason.
    pub async fn allow_secrets(&self, connection: &Connection, header: &Header<'_>) -> Result<(), Error> {
        let caller = caller(connection, header).await?;
        let who = match (&self.config, caller.unix_user_id()) {
            (_, Some(uid)) if uid == 0 || uid == Uid::effective().as_raw() => return Ok(()),
            (AuthConfig::Polkit { group }, Some(uid)) if in_group(uid, &caller, group) => return Ok(()),
            (AuthConfig::Polkit { group }, _) => format!("root and the group {group}"),
            (AuthConfig::SameUser, _) => "the user who runs trimtabd".to_owned(),
        };
        Err(Error::NotAuthorized(format!("only {who} may read that")))
    }

    async fn verdict(
        &self,
        connection: &Connection,
        header: &Header<'_>,
        action: Action,
        caller: &ConnectionCredentials,
    ) -> Result<(), String> {
        let Some(uid) = caller.unix_user_id() else {
            return Err("the bus does not tell who is calling".to_owned());
        };
        match &self.config {
            AuthConfig::SameUser if uid == Uid::effective().as_raw() => Ok(()),
            AuthConfig::SameUser => {
                Err("on a session bus only the user who runs trimtabd may do that".to_owned())
            }
            AuthConfig::Polkit { .. } if uid == 0 => Ok(()),
            AuthConfig::Polkit { .. } if action == Action::Orders && uid_of(VCLUSTER_USER) == Some(uid) => {
                Ok(())
            }
            AuthConfig::Polkit { group } => match self.ask_in_turn(connection, header, action, uid).await {
                Polkit::Yes => Ok(()),
                Polkit::No(why) => Err(why),
                Polkit::Challenge => {
                    let group = action.group(group);
                    Err(format!(
                        "polkit wants a password, and there is no agent to ask for one; root needs none, nor by default does the group {group}"
                    ))
                }
                Polkit::Absent => without_polkit(action, uid, caller, group),
            },
        }
    }

    /// Asks polkit, so that neither a user's many calls nor her open password prompts hold up another user.
    async fn ask_in_turn(
        &self,
        connection: &Connection,
        header: &Header<'_>,
        action: Action,
        uid: u32,
    ) -> Polkit {
        let turns = {
            let mut all = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
            all.entry(uid).or_insert_with(|| Semaphore::new(MAX_CHECKS_PER_USER).into()).clone()
        };
        let late =
            |limit: Duration| Polkit::No(format!("polkit did not answer within {} s", limit.as_secs()));
        let check = async {
            let (turn, _check) = (turns.acquire().await, self.checks.acquire().await);
            (turn, ask_polkit(connection, header, action, CheckAuthorizationFlags::empty()).await)
        };
        let Ok((_turn, answer)) = timeout(POLKIT_TIMEOUT, check).await else { return late(POLKIT_TIMEOUT) };
        if !matches!(answer, Polkit::Challenge) {
            return answer;
        }
        if !header.primary().flags().contains(Flags::ALLOW_INTERACTIVE_AUTH) {
            return Polkit::No(
                "polkit wants a password, and the call does not allow asking for one".to_owned(),
            );
        }
        let Ok(_prompt) = self.prompts.try_acquire() else {
            return Polkit::No("polkit wants a password, and too many prompts are open".to_owned());
        };
        let prompt = ask_polkit(connection, header, action, CheckAuthorizationFlags::ALLOW_USER_INTERACTION);
        timeout(POLKIT_INTERACTIVE_TIMEOUT, prompt).await.unwrap_or_else(|_| late(POLKIT_INTERACTIVE_TIMEOUT))
    }
}

/// The uid of the user with this name, if there is one.
pub fn uid_of(user: &str) -> Option<u32> {
    Some(User::from_name(user).ok()??.uid.as_raw())
}

/// What the packaged polkit rules would say. `admins` may do all but give orders.
fn without_polkit(
    action: Action,
    uid: u32,
    caller: &ConnectionCredentials,
    admins: &str,
) -> Result<(), String> {
    let group = match action {
        _ if uid == Uid::effective().as_raw() => return Ok(()),
        Action::Orders => return Err(format!("polkit does not run, and uid {uid} is not {VCLUSTER_USER}")),
        _ => action.group(admins),
    };
    if in_group(uid, caller, group) || in_group(uid, caller, admins) {
        return Ok(());
    }
    Err(format!("polkit does not run, and uid {uid} is neither root nor in group {group}"))
}

/// Asks the bus for the sender's credentials.
async fn caller(connection: &Connection, header: &Header<'_>) -> Result<ConnectionCredentials, Error> {
    let sender = header.sender().ok_or_else(|| Error::NotAuthorized("the call has no sender".to_owned()))?;
    let bus = DBusProxy::new(connection).await?;
    let credentials = bus.get_connection_credentials(BusName::from(sender.clone())).await;
    credentials.map_err(|error| Error::NotAuthorized(format!("the caller is unknown to the bus: {error}")))
}

async fn ask_polkit(
    connection: &Connection,
    header: &Header<'_>,
    action: Action,
    flags: CheckAuthorizationFlags,
) -> Polkit {
    let check = async {
        let subject = Subject::new_for_message_header(header)
            .map_err(|error| zbus::Error::Failure(format!("no polkit subject: {error}")))?;
        let polkit = AuthorityProxy::new(connection).await?;
        polkit.check_authorization(&subject, action.id(), &HashMap::new(), flags, "").await
    };
    match check.await {
        Ok(answer) if answer.is_authorized => Polkit::Yes,
        Ok(answer) if answer.is_challenge => Polkit::Challenge,
        Ok(_) => Polkit::No("polkit says no".to_owned()),
        Err(zbus::Error::FDO(error))
            if matches!(
                *error,
                zbus::fdo::Error::ServiceUnknown(_) | zbus::fdo::Error::NameHasNoOwner(_)
            ) =>
        {
            Polkit::Absent
        }
        Err(error) => Polkit::No(format!("polkit failed: {error}")),
    }
}

/// Whether the caller is in `group`. Uses the process's groups if the bus reports them, otherwise the user database.
fn in_group(uid: u32, caller: &ConnectionCredentials, group: &str) -> bool {
    let Ok(Some(group)) = Group::from_name(group) else { return false };
    match caller.unix_group_ids() {
        Some(gids) => gids.contains(&group.gid.as_raw()),
        None => groups_of(uid).is_some_and(|gids| gids.contains(&group.gid)),
    }
}

fn groups_of(uid: u32) -> Option<Vec<Gid>> {
    let user = User::from_uid(Uid::from_raw(uid)).ok()??;
    getgrouplist(&CString::new(user.name).ok()?, user.gid).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bus_decides_the_rule() {
        assert_eq!(AuthConfig::for_bus(&Bus::Session, "trimtab"), AuthConfig::SameUser);
        for bus in [Bus::System, "unix:path=/x".parse().unwrap()] {
            assert_eq!(
                AuthConfig::for_bus(&bus, "trimtab"),
                AuthConfig::Polkit { group: "trimtab".to_owned() }
            );
        }
    }

    #[test]
    fn root_is_in_its_own_group_by_the_user_database() {
        assert!(groups_of(0).unwrap().contains(&Gid::from_raw(0)));
        assert!(groups_of(u32::MAX - 7).is_none());
    }
}
