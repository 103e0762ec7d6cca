//! A request to a target about a guest that may come, or about the files of one that did not.
//!
//! A target may need longer than a request lives. It then says so, and the source asks again under the same number.

use crate::controller::call::Done;
use crate::controller::context::Io;
use crate::peer::HostId;
use crate::safety::{Passage, Request, Response};
use crate::wire::Message;
use trimtab_base::units::MonoNs;

/// How long a source goes on asking.
pub const PATIENCE_MS: u64 = 120_000;
/// How often a request may go unanswered.
const SILENCES: u32 = 2;

/// The target's verdict, or why there is none.
pub(super) type Verdict = Result<Result<Passage, String>, String>;

pub(super) struct Inquiry {
    pub(super) host: HostId,
    number: u64,
    request: Request,
    began: MonoNs,
    silences: u32,
}

impl Inquiry {
    pub(super) fn start(host: HostId, request: Request, io: &mut Io<'_>) -> Self {
        let it = Self { host, number: io.contact.next_inquiry(), request, began: io.now, silences: 0 };
        it.ask(io);
        it
    }

    fn ask(&self, io: &mut Io<'_>) {
        io.ask(self.host, Message::Inspect(self.number, self.request.clone()));
    }

    /// With `is_stopped`, it does not ask again.
    pub(super) fn resume(&mut self, done: Done, is_stopped: bool, io: &mut Io<'_>) -> Option<Verdict> {
        match done.answer() {
            Ok(Message::Inspected(Response::Done(passage))) => return Some(Ok(Ok(passage))),
            Ok(Message::Inspected(Response::Refused(why))) => return Some(Ok(Err(why))),
            Ok(Message::Inspected(Response::Pending)) => {}
            Ok(_) => return Some(Err("it answers something else".to_owned())),
            Err(_) if self.silences < SILENCES => self.silences += 1,
            Err(why) => return Some(Err(why)),
        }
        if is_stopped || io.now.ms_since(self.began) >= PATIENCE_MS {
            return Some(Err("it takes too long to check the guest".to_owned()));
        }
        self.ask(io);
        None
    }
}
