//! Asks hosts about a guest until one could take it. The verdicts steer the plan.

use super::inquiry::Inquiry;
use crate::controller::call::{Call, Done};
use crate::controller::context::Io;
use crate::domain::Conditions;
use crate::peer::HostId;
use crate::safety::{self, Inventory, Passage, Request};
use trimtab_base::units::GuestId;

/// A possible target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The host.
    pub host: HostId,
    /// Its daemon answers [`Request`]s.
    pub inspects: bool,
}

/// For each host that was asked, the MiB of disks that would be copied or why the guest cannot go there. The error applies to all.
pub type Verdicts = Result<Vec<(HostId, Result<u64, String>)>, String>;

pub(crate) struct Check {
    pub(crate) guest: GuestId,
    unasked: std::vec::IntoIter<Candidate>,
    pub(crate) inventory: Box<Inventory>,
    /// `None` until the inventory has been taken.
    inquiry: Option<Inquiry>,
    verdicts: Vec<(HostId, Result<u64, String>)>,
}

impl Check {
    pub(crate) fn start(
        guest: GuestId,
        conditions: Conditions,
        hosts: Vec<Candidate>,
        io: &mut Io<'_>,
    ) -> Self {
        io.call(Call::Inventory(guest, conditions, None));
        Self {
            guest,
            unasked: hosts.into_iter(),
            inventory: Box::default(),
            inquiry: None,
            verdicts: Vec::new(),
        }
    }

    pub(crate) fn resume(&mut self, done: Done, io: &mut Io<'_>) -> Option<Verdicts> {
        let mut is_found = false;
        if let Some(inquiry) = &mut self.inquiry {
            let (host, verdict) = (inquiry.host, inquiry.resume(done, false, io)?.flatten());
            is_found = self.add(host, safety::review(&self.inventory, verdict));
        } else {
            match done.inventory() {
                Ok(inventory) => self.inventory = inventory,
                Err(why) => return Some(Err(format!("it cannot be checked now: {why}"))),
            }
            if let Err(why) = safety::judge_alone(&self.inventory) {
                return Some(Err(why));
            }
        }
        while !is_found && let Some(Candidate { host, inspects }) = self.unasked.next() {
            if inspects {
                self.inquiry = Some(Inquiry::start(host, Request::Judge(self.inventory.clone()), io));
                return None;
            }
            is_found = self.add(host, safety::judge(&self.inventory, None));
        }
        Some(Ok(std::mem::take(&mut self.verdicts)))
    }

    /// Returns whether the host could take the guest.
    fn add(&mut self, host: HostId, verdict: Result<Passage, String>) -> bool {
        let is_found = verdict.is_ok();
        self.verdicts.push((host, verdict.map(|passage| passage.copied_mib())));
        is_found
    }
}
