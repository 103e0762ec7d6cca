//! What libvirt's state of a domain means for its move.

use crate::domain::{Activity, DomainStatus};
use crate::peer::Peer;
use crate::promise::MoveId;
use crate::settle::{Instance, State};
use trimtab_base::units::MonoNs;

/// How long after start-up a libvirt call of the previous daemon may still take effect. Exceeds libvirt's job timeout.
const ORPHANED_CALL_WINDOW_S: f64 = 60.0;

/// The instance of the daemon `own` in move `id`. `is_copying` says that it has a migration call to libvirt in flight.
pub(super) fn of(
    found: Option<&DomainStatus>,
    id: MoveId,
    own: &Peer,
    now: MonoNs,
    is_copying: bool,
) -> Instance {
    let Some(found) = found else {
        return Instance { id, domain: 0, state: State::Absent, busy: false, defined: false };
    };
    let id = found.mark.map_or(id, |mark| mark.id);
    let is_source = id.host == own.host;
    let state = match found.activity {
        Activity::Running => State::Running,
        Activity::PausedByMigration if is_source => State::Held,
        // Paused for another reason, but still the authoritative instance.
        _ if is_source => State::Running,
        // On the target, only this state means that the transfer is complete.
        Activity::PausedByUser => State::Held,
        Activity::PausedByMigration | Activity::Stopped | Activity::Changing => State::Incoming,
    };
    // A migration requested by the previous daemon may still be queued in libvirt.
    let is_former = found.mark.is_some_and(|mark| mark.id.boot != own.boot);
    let may_begin =
        state == State::Running && is_former && now.secs_since(MonoNs(0)) < ORPHANED_CALL_WINDOW_S;
    let busy = found.activity == Activity::Changing || is_source && (found.busy || may_begin || is_copying);
    Instance { id, domain: found.domain, state, busy, defined: found.persistent }
}
