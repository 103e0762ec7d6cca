//! The demonstration `apps`: LAMMPS beside xz and Redis, none of them marked.
//!
//! Two minutes hold too few whole phases of `enforce` for an interval. So Trimtab decides once, and what it has kept is switched off and on.

use super::image::Image;
use super::mix::Mix;
use super::outcome::{Compared, Outcome};
use super::pairs::{Pairs, Phase};
use super::stage::Stage;
use crate::demo::shown::NoGain;
use crate::scenario::Result;
use crate::scenario::arms::{SETTLE, observe};
use crate::scenario::others::Others;
use crate::scenario::progress::Progress;
use std::path::Path;
use std::time::Duration;
use trimtab_stats::row::{Bound, Row};

const MIX: Mix = Mix::Lammps10;
/// The longest wait for a kept decision.
const PATIENCE_S: u32 = 120;
/// The daemon is asked for its decisions this seldom, since asking takes CPU time from its trial.
const ASK_S: u32 = 4;
const PAIRS: u32 = 8;
const PHASE_S: u32 = 4;

/// Runs the demo, prints its table, and writes the report, apps.svg beside it, and optionally JSON. Returns whether there was a gain.
pub fn run(json: Option<&Path>, report: &Path) -> Result<bool> {
    let progress = Progress::new(Duration::from_secs(180));
    progress.step("making an image with LAMMPS, xz and Redis, unless it is cached");
    let image = Image::with(MIX.members().iter().map(|member| member.app))?;
    let stage = Stage::start(MIX, &image, None, &report.with_file_name("apps"), &progress)?;
    stage.play(show)?.tell(&progress, json, report)
}

fn show(stage: &mut Stage) -> Result<Outcome> {
    let (host, mut pairs) = (stage.site.host(0).clone(), Pairs::of(MIX.members()));
    let (others, job) = (Others::watch(&host)?, pairs.members[0].name);
    let is_helped = |stage: &Stage| -> Result<bool> {
        Ok(stage.trimtab.decisions()?.iter().any(|it| it.guest == job && it.is_in_force()))
    };
    stage.progress.step("Trimtab looks, tries and keeps");
    stage.trimtab.ctl(&["mode", "enforce"])?;
    stage
        .measure_until("enforce", |stage, s| Ok(s >= PATIENCE_S || (s % ASK_S == 0 && is_helped(stage)?)))?;
    let seen = pairs.members.iter().map(|member| stage.trimtab.held_back(member.name));
    let seen = seen.collect::<crate::Result<_>>()?;
    // This reverts a trial that has begun since.
    stage.trimtab.ctl(&["pause"])?;
    std::thread::sleep(SETTLE);
    let settings = [("untouched", stage.untouched.clone()), ("tuned", stage.knobs()?)];
    let decisions = stage.trimtab.decisions()?.into_iter().rev().collect();
    observe(&stage.trimtab)?;
    // Between equal settings, any difference would be noise.
    let count = if settings[0].1 == settings[1].1 { 0 } else { PAIRS };
    for pair in 1..=count {
        stage.progress.step(format!("what Trimtab has kept is switched off and on, {pair} of {PAIRS}"));
        let mut phases = [Phase::new(), Phase::new()];
        for side in if pair % 2 == 1 { [0, 1] } else { [1, 0] } {
            let (name, knobs) = &settings[side];
            stage.set(knobs)?;
            phases[side] = stage.measure(&format!("{name}-{pair}"), PHASE_S)?;
        }
        pairs.phases.push(phases);
    }
    let no_gain = missing(&pairs).map(|missing| NoGain { missing, seen, others_cpus: others.taken() });
    let guests = (0..pairs.members.len()).filter_map(|guest| Compared::of(&pairs, guest)).collect();
    Ok(Outcome { guests, decisions, no_gain })
}

/// Why this is no gain. A gain and a harm both count only if their whole interval says so.
fn missing(pairs: &Pairs) -> Option<String> {
    if pairs.phases.is_empty() {
        return Some(format!("Trimtab has kept no change within {PATIENCE_S} s"));
    }
    if pairs.figure(0).and_then(|ratio| ratio.ci95).is_none_or(|[low, _]| low <= 1.0) {
        return Some(format!("{} is not clearly faster", pairs.members[0].name));
    }
    let meets = |bound: Bound, ends: [f64; 2]| ends.iter().any(|end| Row::new("", *end, bound, "1").passes());
    pairs.members.iter().enumerate().find_map(|(guest, member)| {
        let (ratio, bound) = pairs.kept(guest);
        (!meets(bound, ratio?.ci95?))
            .then(|| format!("{} is faster, but {} is harmed", pairs.members[0].name, member.name))
    })
}

#[cfg(test)]
mod tests {
    use super::super::pairs::tests::pair;
    use super::*;

    #[test]
    fn neither_noise_nor_harm_is_a_gain() {
        let verdict = |job: [f64; 3], p90| {
            let phases = job
                .iter()
                .flat_map(|job| pair(MIX, &[[0.9, 1.0, *job], [0.9, 1.0, 1.0], [0.1, 1.0, p90]]).phases);
            missing(&Pairs { members: MIX.members(), phases: phases.collect() })
        };
        assert_eq!(verdict([1.4, 1.5, 1.6], 1.1), None);
        assert_eq!(verdict([0.9, 1.5, 2.5], 1.1).unwrap(), "lammps is not clearly faster");
        assert_eq!(verdict([1.4, 1.5, 1.6], 2.0).unwrap(), "lammps is faster, but redis is harmed");
        assert!(missing(&Pairs::of(MIX.members())).unwrap().contains("kept no change"));
    }
}
