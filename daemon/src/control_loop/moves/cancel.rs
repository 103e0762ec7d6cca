//! Stops migrations in progress. Only the source can abort one safely, so the target asks it to.

use super::Moves;
use crate::control_loop::{ControlLoop, Work};
use crate::handle::RequestError;
use crate::moves::Stop;
use tokio::sync::oneshot;
use trimtab_policy::cluster::promise::{MoveId, Question};
use trimtab_policy::cluster::settle::Side;
use trimtab_policy::cluster::wire::Message;

impl Moves {
    /// Aborts a migration because its target asks for that.
    pub(in crate::control_loop) fn abort(&self, id: MoveId) {
        self.open.values().filter(|it| it.mark.id == id).for_each(|it| it.signals.stop(Stop::Target));
    }

    /// Aborts the outgoing migration, because the evacuation that it serves has been called off.
    pub(in crate::control_loop) fn end_evacuation(&self) {
        let outgoing = self.open.values().filter(|it| it.side == Side::Source);
        outgoing.for_each(|it| it.signals.stop(Stop::Uncordon));
    }
}

impl ControlLoop {
    /// At shutdown, aborts running transfers and lets handovers finish.
    pub(in crate::control_loop) fn abort_moves(&mut self, work: &mut Vec<Work>) {
        self.cluster.moves.is_stopping = true;
        self.stop_moves(None, Stop::Shutdown, work);
        self.cluster.node.iter_mut().for_each(|node| node.accept_migrations(false));
    }

    /// Stops the move of one guest, or all moves to and from this host. Returns their ids.
    pub(in crate::control_loop) fn cancel(
        &mut self,
        guest: Option<&str>,
        work: &mut Vec<Work>,
    ) -> Result<Vec<String>, RequestError> {
        match (self.stop_moves(guest, Stop::Cancel, work), guest) {
            (ids, Some(name)) if ids.is_empty() => {
                Err(RequestError::NotFound(format!("no guest {name} is on its way: trimtabctl moves")))
            }
            (ids, _) => Ok(ids.iter().map(MoveId::to_string).collect()),
        }
    }

    fn stop_moves(&mut self, guest: Option<&str>, why: Stop, work: &mut Vec<Work>) -> Vec<MoveId> {
        let mut stopped = Vec::new();
        for (id, it) in &self.cluster.moves.open {
            if guest.is_none_or(|guest| guest == it.view.guest || guest == id.to_string()) {
                it.signals.stop(why);
                stopped.push((it.mark.id, it.side));
            }
        }
        for (id, _) in stopped.iter().filter(|(_, side)| *side == Side::Target) {
            // The answer is not needed.
            self.cluster.ask(id.host, Message::Ask(Question::Release(*id)), oneshot::channel().0, work);
        }
        stopped.into_iter().map(|(id, _)| id).collect()
    }
}
