//! The demonstration `apps`: LAMMPS beside xz and Redis, none of them marked. LAMMPS sends log lines, and Redis answers requests.
//!
//! Two minutes hold too few whole phases of `enforce` for an interval. So Trimtab decides once, and what it has kept is switched off and on.

use super::gains::Gains;
use super::image::Image;
use super::mix::Mix;
use super::stage::Stage;
use crate::demo::shown::{Compared, NoGain, Shown, Story};
use crate::managers::Platform;
use crate::scenario::others::Others;
use crate::scenario::paired::{self, SETTLE, observe};
use crate::scenario::progress::Progress;
use crate::scenario::{Result, report};
use std::path::Path;
use std::time::Duration;
use trimtab_stats::pairs::{Order, Pairs};
use trimtab_stats::row::{Bound, Row};

const TITLE: &str = "LAMMPS beside xz and Redis on two CPUs, with no guest marked";
const MIX: Mix = Mix::Lammps10;
/// The longest wait for a kept decision.
const PATIENCE_S: u32 = 120;
/// The daemon is asked for its decisions this seldom, since asking takes CPU time from its trial.
const ASK_S: u32 = 4;
const PAIRS: u32 = 8;
const PHASE_S: u32 = 4;

/// Runs the demo, prints its table, and writes the report, apps.svg beside it, and optionally JSON. Returns whether there was a gain.
pub fn run(json: Option<&Path>, page: &Path) -> Result<bool> {
    run_under(Platform::Libvirt, Duration::from_secs(180), json, page)
}

/// The same with guests that OpenStack Nova has started.
pub fn run_under_nova(json: Option<&Path>, page: &Path) -> Result<bool> {
    run_under(Platform::Nova, Duration::from_secs(420), json, page)
}

fn run_under(platform: Platform, planned: Duration, json: Option<&Path>, page: &Path) -> Result<bool> {
    let progress = Progress::new(planned);
    progress.step("making an image with LAMMPS, xz and Redis, unless it is cached");
    let image = Image::with(MIX.members().iter().map(|member| member.app))?;
    let stage = Stage::start(MIX, &image, None, platform, &page.with_file_name("apps"), &progress)?;
    let shown = stage.play(show)?;
    report::json(json, &shown)?;
    let text = "Each figure is the application's own, without and with the changes that Trimtab has kept."
        .to_owned();
    shown.tell(&progress, Story { name: "apps", title: TITLE, text, more: Vec::new() }, page)
}

fn show(stage: &mut Stage) -> Result<Shown> {
    let (host, members) = (stage.site.host(0).clone(), MIX.members());
    let (others, job) = (Others::watch(&host)?, members[0].name);
    let is_helped = |stage: &Stage| -> Result<bool> {
        Ok(stage.trimtab.decisions()?.iter().any(|it| it.guest.ends_with(job) && it.is_in_force()))
    };
    stage.progress.step("Trimtab looks, tries and keeps");
    stage.trimtab.ctl(&["mode", "enforce"])?;
    stage
        .measure_until("enforce", |stage, s| Ok(s >= PATIENCE_S || (s % ASK_S == 0 && is_helped(stage)?)))?;
    let seen = stage.held_back()?;
    // This reverts a trial that has begun since.
    stage.trimtab.ctl(&["pause"])?;
    std::thread::sleep(SETTLE);
    let settings = [("untouched", stage.untouched.clone()), ("tuned", stage.knobs()?)];
    let decisions = stage.trimtab.decisions()?.into_iter().rev().collect();
    observe(&stage.trimtab)?;
    // Between equal settings, any difference would be noise.
    let count = if settings[0].1 == settings[1].1 { 0 } else { PAIRS };
    let pairs = paired::run(stage.progress, "what Trimtab has kept", Order::Swapped, count, |phase| {
        let (name, knobs) = phase.arm.pick(&settings[0], &settings[1]);
        stage.set(knobs)?;
        stage.measure(&format!("{name}-{}", phase.pair), PHASE_S)
    })?;
    let gains = Gains { members, pairs };
    let no_gain = missing(&gains).map(|missing| NoGain { missing, seen, others_cpus: others.taken() });
    let guests = gains.members.iter().enumerate().map(|(guest, member)| Compared {
        better: if member.app.is_service() { "less" } else { "more" },
        alone: stage.alone.first().copied().filter(|_| guest == 0),
        ..Compared::of(member.name, member.app.unit(), &gains.figures(guest))
    });
    Ok(Shown { guests: guests.filter(|guest| guest.ratio_ci95.is_some()).collect(), decisions, no_gain })
}

/// Why this is no gain. A gain and a harm both count only if their whole interval says so.
fn missing(gains: &Gains) -> Option<String> {
    if gains.pairs.0.is_empty() {
        return Some(format!("Trimtab has kept no change within {PATIENCE_S} s"));
    }
    if gains.figures(0).mean_ratio().and_then(|ratio| ratio.ci95).is_none_or(|[low, _]| low <= 1.0) {
        return Some(format!("{} is not clearly faster", gains.members[0].name));
    }
    let meets = |bound: Bound, ends: [f64; 2]| ends.iter().any(|end| Row::new("", *end, bound, "1").passes());
    gains.members.iter().enumerate().find_map(|(guest, member)| {
        let is_missed = |(pairs, bound): &(Pairs<f64>, Bound)| {
            pairs.mean_ratio().and_then(|ratio| ratio.ci95).is_some_and(|ends| !meets(*bound, ends))
        };
        gains
            .kept(guest)
            .iter()
            .any(is_missed)
            .then(|| format!("{} is faster, but {} is harmed", gains.members[0].name, member.name))
    })
}

#[cfg(test)]
mod tests {
    use super::super::gains::tests::pair;
    use super::*;

    #[test]
    fn neither_noise_nor_harm_is_a_gain() {
        let verdict = |job: [f64; 3], p90| {
            let pairs = job
                .iter()
                .flat_map(|job| pair(MIX, &[[0.9, 1.0, *job], [0.9, 1.0, 1.0], [0.1, 1.0, p90]]).pairs.0);
            missing(&Gains { members: MIX.members(), pairs: pairs.collect() })
        };
        assert_eq!(verdict([1.4, 1.5, 1.6], 1.1), None);
        assert_eq!(verdict([0.9, 1.5, 2.5], 1.1).unwrap(), "lammps is not clearly faster");
        assert_eq!(verdict([1.4, 1.5, 1.6], 2.0).unwrap(), "lammps is faster, but redis is harmed");
        assert!(missing(&Gains::of(MIX.members())).unwrap().contains("kept no change"));
    }
}
