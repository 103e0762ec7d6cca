//! Asks hosts about a guest until one could take it. The verdicts steer the plan.

use super::inquiry::Inquiry;
use crate::controller::call::{Call, Done};
use crate::controller::context::Io;
use crate::domain::Conditions;
use crate::peer::HostId;
use crate::safety::{self, Inventory, Request};
use trimtab_base::units::GuestId;

/// For each host that was asked, the MiB of disks that would be copied or why the guest cannot go there. The error applies to all.
pub type Verdicts = Result<Vec<(HostId, Result<u64, String>)>, String>;

pub(crate) struct Check {
    pub(crate) guest: GuestId,
    unasked: std::vec::IntoIter<HostId>,
    pub(crate) inventory: Box<Inventory>,
    /// `None` until the inventory has been taken.
    inquiry: Option<Inquiry>,
    verdicts: Vec<(HostId, Result<u64, String>)>,
}

impl Check {
    pub(crate) fn start(guest: GuestId, conditions: Conditions, hosts: Vec<HostId>, io: &mut Io<'_>) -> Self {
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
        if let Some(inquiry) = &mut self.inquiry {
            let (host, verdict) = (inquiry.host, inquiry.resume(done, false, io)?.flatten());
            self.verdicts.push((host, verdict.map(|passage| passage.copied_mib())));
        } else {
            match done.inventory() {
                Ok(inventory) => self.inventory = inventory,
                Err(why) => return Some(Err(format!("it cannot be checked now: {why}"))),
            }
            if let Err(why) = safety::judge_alone(&self.inventory) {
                return Some(Err(why));
            }
        }
        let is_found = self.verdicts.last().is_some_and(|(_, verdict)| verdict.is_ok());
        if !is_found && let Some(host) = self.unasked.next() {
            self.inquiry = Some(Inquiry::start(host, Request::Judge(self.inventory.clone()), io));
            return None;
        }
        Some(Ok(std::mem::take(&mut self.verdicts)))
    }
}
