//! The benchmark `apps`: each mix in alternating phases of `observe` and `enforce`.

use super::gains::Gains;
use super::hold;
use super::image::Image;
use super::mix::Mix;
use super::rows;
use super::stage::Stage;
use super::statics::{self, Static};
use crate::managers::Platform;
use crate::scenario::paired::{self, observe, switch_mode};
use crate::scenario::progress::Progress;
use crate::scenario::{Result, report};
use crate::testbed::image::target_dir;
use crate::testbed::interrupt;
use clap::{ValueEnum, value_parser};
use std::path::PathBuf;
use std::time::Duration;
use trimtab_stats::pairs::Order;
use trimtab_stats::row::Row;
use trimtab_stats::sample::mean;

/// What to measure.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The mixes, separated by commas [default: all that are not kept aside]
    #[arg(long, value_enum, value_name = "MIX", value_delimiter = ',')]
    part: Vec<Mix>,
    /// Pairs of phases, up to 100
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    pairs: u32,
    /// Length of a phase under `observe` or a static setting, up to 3600
    #[arg(long, value_name = "SECONDS", default_value_t = 20, value_parser = value_parser!(u32).range(1..=3600))]
    observe: u32,
    /// Length of a phase under `enforce`, up to 3600
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u32).range(1..=3600))]
    enforce: u32,
    /// Measure the static settings in every mix, not only in those that are kept aside
    #[arg(long)]
    statics: bool,
    /// What starts the guests. Nova and Proxmox give them no disk to write to, and no weights
    #[arg(long, value_enum, default_value_t)]
    platform: Platform,
    /// Write the results to FILE as [{"id","name","value","bound","unit","pass","ci95"}]
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Leave each mix's logs in DIR/MIX [default: target/apps]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Take trimtabd and trimtabctl from DIR [default: beside this program]
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Instead of the pairs, hold each mix under `observe` while this runs. It has `node hosta` for a shell on the host, and the logs in
    /// $LOGS. `echo NAME > $PHASE` begins a phase
    #[arg(last = true, value_name = "COMMAND", conflicts_with_all = ["json", "statics"])]
    command: Vec<String>,
}

/// Measures the mixes, and rewrites the JSON file after each. Returns whether all bounds are met.
pub fn run(options: &Options) -> Result<bool> {
    let all = Mix::value_variants().iter().copied();
    let mut mixes = options.part.clone();
    if mixes.is_empty() {
        mixes.extend(all.clone().filter(|mix| !mix.is_aside()));
    }
    let progress = Progress::new(mixes.iter().map(|mix| options.planned(*mix)).sum());
    progress.step("making the applications' image, unless it is cached");
    let image = Image::with(all.flat_map(Mix::members).map(|member| member.app))?;
    let dir = options.dir.clone().unwrap_or_else(|| target_dir().join("apps"));
    let (mut rows, mut has_succeeded) = (Vec::new(), true);
    for mix in mixes {
        let stage = Stage::start(
            mix,
            &image,
            options.programs.as_deref(),
            options.platform,
            &dir.join(mix.name()),
            &progress,
        );
        if let [program, arguments @ ..] = options.command.as_slice() {
            has_succeeded &= stage?.play(|stage| hold::run(stage, program, arguments))?;
            continue;
        }
        let measured = stage.and_then(|stage| stage.play(|stage| options.measure(stage)));
        let mut new = measured.unwrap_or_else(|why| {
            interrupt::wait_if_interrupted();
            progress.say(&format!("{} could not be measured: {why}", mix.name()));
            rows::of_guests(mix, &Gains::of(mix.members()))
        });
        // A figure under a manager must not replace that under plain libvirt.
        if let Some(name) =
            options.platform.to_possible_value().filter(|_| options.platform != Platform::Libvirt)
        {
            new.iter_mut().flat_map(|row| &mut row.id).for_each(|id| *id += &format!(".{}", name.get_name()));
        }
        new.iter().for_each(|row| progress.say(&row.to_string()));
        rows.extend(new);
        report::json(options.json.as_deref(), &rows)?;
    }
    Ok(has_succeeded && rows.iter().all(Row::passes))
}

impl Options {
    fn has_statics(&self, mix: Mix) -> bool {
        self.statics || mix.is_aside()
    }

    fn planned(&self, mix: Mix) -> Duration {
        let statics = if self.has_statics(mix) { 1 + Static::of(mix).len() as u32 } else { 0 };
        let pair = mix.phase_s(self.enforce) + (1 + statics) * (mix.phase_s(self.observe) + 4);
        let once = 30 + mix.alone_s().map_or(0, |seconds| 2 * (seconds + 4)) + mix.learning_s().unwrap_or(0);
        Duration::from_secs((once + self.pairs * pair).into())
    }

    fn measure(&self, stage: &mut Stage) -> Result<Vec<Row>> {
        let mix = stage.mix;
        if let Some(seconds) = mix.learning_s() {
            stage.trimtab.ctl(&["mode", "enforce"])?;
            stage.measure("learning", seconds)?;
            observe(&stage.trimtab)?;
        }
        let pairs = paired::run(stage.progress, &mix.name(), Order::BaseFirst, self.pairs, |phase| {
            switch_mode(&stage.trimtab, phase)?;
            let (mode, seconds) = phase.arm.pick(("observe", self.observe), ("enforce", self.enforce));
            stage.measure(&format!("{mode}-{}", phase.pair), mix.phase_s(seconds))
        })?;
        let enforced = Gains { members: mix.members(), pairs };
        let mut rows = rows::of_guests(mix, &enforced);
        observe(&stage.trimtab)?;
        stage.measure_alone()?;
        rows.extend(
            mean(&stage.alone).into_iter().flat_map(|alone| rows::against_alone(mix, &enforced, alone)),
        );
        if self.has_statics(mix) {
            let mut all: Vec<_> =
                Static::of(mix).into_iter().map(|it| (it, Gains::of(mix.members()))).collect();
            for round in 1..=self.pairs {
                stage.progress.step(format!(
                    "{}: static settings, round {round} of {}",
                    mix.name(),
                    self.pairs
                ));
                statics::round(stage, round, mix.phase_s(self.observe), &mut all)?;
            }
            rows.extend(rows::of_statics(mix, &enforced, &all));
        }
        Ok(rows)
    }
}
