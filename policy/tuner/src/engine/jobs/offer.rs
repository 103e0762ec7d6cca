//! Which changes are a job's, and which of them this host brings to a round.

use super::{Job, Jobs};
use crate::engine::core::Core;
use crate::family::gang::Gang;
use crate::family::{Family as _, reach};
use crate::knob::FamilyName;
use crate::propose::{Proposal, Proposals, propose};
use trimtab_base::job::JobKey;
use trimtab_base::mode::Mode;
use trimtab_base::units::GuestId;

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
        let spec = core.families.named(family)?.spec();
        let spans_host = core.families.recipe(recipe).spans_host;
        (job.has_several_nodes() && spec.resource == "cpu" && !spec.is_one_way && !spans_host).then_some(key)
    }

    pub(in crate::engine) fn job_of_proposal(
        &self,
        core: &Core,
        Proposal { plan, .. }: &Proposal,
    ) -> Option<JobKey> {
        self.job_of(core, plan.family, &plan.recipe, plan.beneficiary).filter(|_| !plan.undoes)
    }

    /// Says so if turns would leave another job's node only the time between them, while nodes of that job run at other times elsewhere.
    pub(super) fn why_entangled(
        &self,
        core: &Core,
        job: &Job,
        Proposal { plan, .. }: &Proposal,
    ) -> Option<String> {
        let near = reach::around(&core.host, job.nodes.clone(), &[]);
        let spins_near = |id: &GuestId| near.contains(id) && core.host.guests[id].is_always_busy();
        let reaches_further =
            |other: &Job| other.members.ids().any(|id| job.members.ids().all(|it| it != id));
        let mut others =
            self.all.values().filter(|_| core.families.recipe(&plan.recipe).on_all_nodes.is_some());
        let other = others.find(|it| reaches_further(it) && it.nodes.iter().any(spins_near))?;
        Some(format!(
            "would stall job {}, which shares a cache with it here and runs on other hosts, too",
            other.name
        ))
    }

    /// Says so if one of the job's nodes here would need turns, and this host may not give it any.
    fn why_left_out(&self, core: &Core, key: JobKey) -> Option<String> {
        let nodes = self.all.get(&key)?.nodes.iter().filter_map(|id| core.host.guests.get(id));
        nodes.filter(|it| it.finding.waits_for_cpus && it.is_always_busy()).find_map(|node| {
            let why = match core.host.config.mode {
                Mode::Enforce if core.paused => "tuning is paused".to_owned(),
                Mode::Enforce => Gang.why_blocked(&core.host, node)?,
                mode => format!("the mode is {mode}"),
            };
            Some(format!("{} waits for CPUs and cannot take turns: {why}", node.name))
        })
    }

    /// This host's change for the job: cores of its own if they can be had. An error if it needs one that rests after a failure, or
    /// turns that it may not take: turns on the other hosts alone would slow the job.
    pub(super) fn offer(&self, core: &Core, key: JobKey) -> Result<Option<Proposal>, String> {
        let (host, left_out) = (&core.host, self.why_left_out(core, key));
        if host.config.mode != Mode::Enforce || core.paused {
            return left_out.map_or(Ok(None), Err);
        }
        let Proposals { mut safe, rejected } = propose(host, core.families, &[]);
        let is_for_job = |it: &Proposal| self.job_of_proposal(core, it) == Some(key);
        safe.retain(is_for_job);
        let is_turns = |it: &Proposal| core.families.recipe(&it.plan.recipe).on_all_nodes.is_some();
        safe.retain(|it| left_out.is_none() || !is_turns(it));
        let barred = rejected.iter().find(|it| is_turns(&it.proposal) && is_for_job(&it.proposal));
        let barred = left_out.or_else(|| barred.map(|it| format!("its change {}", it.why)));
        let rest =
            |it: &Proposal| core.chooser.knowledge.backoff_until(&it.profile, &it.plan.recipe, host.now);
        let rests_until = safe.iter().filter_map(rest).min();
        let pins =
            |it: &Proposal| core.families.named(it.plan.family).is_some_and(|it| it.spec().moves_threads);
        let (cores, others) = safe.into_iter().partition(pins);
        let pick = |safe| core.chooser.pick(Proposals { safe, rejected: Vec::new() }, host, core.families).0;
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
            (None, None) => barred.map_or(Ok(None), Err),
        }
    }
}
