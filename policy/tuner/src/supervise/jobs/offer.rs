//! Which changes are a job's, and which of them this host brings to a round.

use super::{Job, Jobs};
use crate::control::{Kind, Resource, Scope, gang};
use crate::knob::FamilyName;
use crate::reach;
use crate::supervise::Core;
use crate::supervise::propose::{Proposal, Proposals, propose};
use trimtab_base::job::JobKey;
use trimtab_base::mode::Mode;
use trimtab_base::units::{GuestId, MonoNs};

/// Whether it proposes turns, which slow a job unless all its crowded nodes have them. A job on two hosts lost 27 % of its speed
/// when only one gave turns.
pub(super) fn is_turns(core: &Core, Proposal { plan, .. }: &Proposal) -> bool {
    core.families.kind(plan.family, &plan.recipe).is_some_and(Kind::coschedules)
}

impl Jobs {
    /// The job that a change is for, if all its hosts have to decide it. That is so for the CPUs of its nodes; limits on a disk or a
    /// link, vCPUs, and plans for the whole host are decided here.
    pub(super) fn job_of(
        &self,
        core: &Core,
        family: FamilyName,
        recipe: &str,
        beneficiary: GuestId,
    ) -> Option<JobKey> {
        let (key, job) = self.of_node(beneficiary)?;
        let Kind { family, spec } = core.families.kind(family, recipe)?;
        (job.has_several_nodes() && family.resource == Resource::Cpu && spec.scope != Scope::Host)
            .then_some(key)
    }

    pub(in crate::supervise) fn job_of_proposal(
        &self,
        core: &Core,
        Proposal { plan, .. }: &Proposal,
    ) -> Option<JobKey> {
        self.job_of(core, plan.family, &plan.recipe, plan.beneficiary).filter(|_| !plan.undoes)
    }

    /// Finds the jobs with a node here that needs turns and cannot have them. The other hosts hear of a change at once.
    pub(super) fn note_lack_of_turns(&mut self, core: &Core) {
        let host = &core.host;
        let may_act = host.config.mode == Mode::Enforce && !core.paused;
        for job in self.all.values_mut() {
            let mut nodes = job
                .nodes
                .iter()
                .filter_map(|id| host.guests.get(id))
                .filter(|guest| guest.is_node && !guest.takes_turns);
            let lacks =
                nodes.any(|node| (!may_act || gang::is_barred(host, node)) && gang::needs_turns(host, node));
            if std::mem::replace(&mut job.lacks_turns, lacks) != lacks {
                job.report_at = MonoNs::default();
            }
        }
    }

    /// Says so if turns would leave another job's node only the time between them, while nodes of that job run at other times elsewhere.
    pub(super) fn why_entangled(&self, core: &Core, job: &Job, proposal: &Proposal) -> Option<String> {
        let near = reach::around(&core.host, job.nodes.clone(), &[]);
        let spins_near = |id: &GuestId| near.contains(id) && core.host.guests[id].is_always_busy();
        let reaches_further =
            |other: &Job| other.members.ids().any(|id| job.members.ids().all(|member| member != id));
        let mut others = self.all.values().filter(|_| is_turns(core, proposal));
        let other = others.find(|other| reaches_further(other) && other.nodes.iter().any(spins_near))?;
        Some(format!(
            "would stall job {}, which shares a cache with it here and runs on other hosts, too",
            other.name
        ))
    }

    /// This host's change for the job: cores of its own if they can be had. An error if it needs one that rests after a failure, or
    /// turns that it may not take: turns on the other hosts alone would slow the job.
    pub(super) fn offer(&self, core: &Core, key: JobKey) -> Result<Option<Proposal>, String> {
        let host = &core.host;
        if host.config.mode != Mode::Enforce || core.paused {
            return Ok(None);
        }
        let Proposals { mut safe, mut rejected } = propose(host, &core.controllers, &[]);
        let is_turns = |proposal: &Proposal| is_turns(core, proposal);
        if self.all.get(&key).and_then(Job::why_no_turns).is_some() {
            safe.retain(|proposal| !is_turns(proposal));
            rejected.retain(|rejected| !is_turns(&rejected.proposal));
        }
        let is_for_job = |proposal: &Proposal| self.job_of_proposal(core, proposal) == Some(key);
        safe.retain(is_for_job);
        let barred =
            rejected.iter().find(|rejected| is_turns(&rejected.proposal) && is_for_job(&rejected.proposal));
        let rest = |proposal: &Proposal| {
            core.chooser.knowledge.backoff_until(&proposal.profile, &proposal.plan.recipe, host.now)
        };
        let rests_until = safe.iter().filter_map(rest).min();
        let (cores, others) = safe.into_iter().partition(|offer| reach::moves_threads(&offer.plan.steps));
        let pick =
            |safe| core.chooser.pick(Proposals { safe, rejected: Vec::new() }, host, &core.controllers).0;
        match (pick(cores).or_else(|| pick(others)), rests_until) {
            (None, Some(until)) => {
                Err(format!("its change was taken back, and rests until {}", host.time_of(until)))
            }
            (Some(offer), _) => {
                match self.all.get(&key).and_then(|job| self.why_entangled(core, job, &offer)) {
                    Some(why) => Err(format!("its change {why}")),
                    None => Ok(Some(offer)),
                }
            }
            (None, None) => barred.map_or(Ok(None), |rejected| Err(format!("its change {}", rejected.why))),
        }
    }
}
