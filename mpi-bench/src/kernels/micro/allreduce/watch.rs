//! Finds out which node holds up the steps.
//!
//! A rank can be stopped within the allreduce as well as within its work, and a blocking call cannot tell that from waiting for
//! another rank. So these steps poll a non-blocking allreduce. A rank that waits keeps reading its clock, and one that is stopped
//! finds a gap.

use mpi::collective::SystemOperation;
use trimtab_stats::sample::median;

use super::steps::Stepper;
use crate::mpi_raw::{Immediate, all_reduce_in_place};
use crate::nodes::Nodes;
use crate::team::Team;

/// The length of a round: above the periods of timers and CPU quotas, which are 100 ms at most.
const ROUND_S: f64 = 0.125;
/// The fewest steps in a round, whose median must be an undisturbed one.
const ROUND_STEPS: f64 = 20.0;

/// Takes steps of `work_s` for this long. On rank 0, returns for each node the percentage of the time that the others waited for it alone, and the
/// rounds in which that was more than for any other. Collective.
pub(super) fn nodes(
    team: &Team,
    nodes: &Nodes,
    stepper: &mut Stepper,
    work_s: f64,
    seconds: f64,
) -> Vec<[f64; 2]> {
    let round_s = seconds.min(ROUND_S).max(ROUND_STEPS * work_s);
    let (mut delay_s, mut worst_rounds) = (0.0, 0u32);
    team.barrier();
    let begin = mpi::time();
    for _ in 0..(seconds / round_s).ceil() as usize {
        let mut absences = absences(team, stepper, round_s);
        all_reduce_in_place(nodes.mine.comm(), &mut absences, SystemOperation::max());
        let mine = lead(team, &absences);
        delay_s += mine;
        worst_rounds += u32::from(mine == team.max(mine) && mine > 0.0);
    }
    let percent = 100.0 * delay_s / (mpi::time() - begin);
    let all = team.gather_on_root(&nodes.mine.is_root().then_some([percent, worst_rounds.into()]));
    all.into_iter().flatten().collect()
}

/// For each step of a round, by how many seconds the longest gap between this rank's clock readings exceeds a usual step. The work is
/// such a gap too. What every step includes is no noise: a slower CPU, a busier place in the allreduce, or another rank's turn on the same
/// CPU. Collective.
fn absences(team: &Team, stepper: &mut Stepper, seconds: f64) -> Vec<f64> {
    let (mut gaps, mut steps) = (Vec::new(), Vec::new());
    let mut last = mpi::time();
    let until = last + seconds;
    loop {
        let begin = last;
        let (message, arrived) = stepper.work(team, gaps.len(), until);
        let (mut gap, mut sum) = (arrived - std::mem::replace(&mut last, arrived), [0; 2]);
        {
            let mut allreduce = Immediate::AllReduce.prepare(team.comm(), &message, &mut sum);
            let (mut pending, mut is_done) = (allreduce.start(), false);
            while !is_done {
                is_done = pending.test();
                let now = mpi::time();
                gap = gap.max(now - std::mem::replace(&mut last, now));
            }
        }
        let is_last = stepper.conclude(team, gaps.len(), sum);
        gaps.push(gap);
        steps.push(last - begin);
        if is_last {
            let usual = median(&steps).unwrap_or(gap);
            return gaps.into_iter().map(|gap| (gap - usual).max(0.0)).collect();
        }
    }
}

/// By how much this node was away longer than every other, summed over the steps. Noise that strikes several nodes at once is thus
/// nobody's. Collective.
fn lead(team: &Team, absences: &[f64]) -> f64 {
    let mut longest = absences.to_vec();
    all_reduce_in_place(team.comm(), &mut longest, SystemOperation::max());
    let unless_longest = |(mine, longest): (&f64, &f64)| if mine < longest { *mine } else { 0.0 };
    let mut second: Vec<f64> = absences.iter().zip(&longest).map(unless_longest).collect();
    all_reduce_in_place(team.comm(), &mut second, SystemOperation::max());
    absences.iter().zip(second).map(|(mine, second)| (mine - second).max(0.0)).sum()
}
