//! Runs the parts that were asked for, and prints their rows. A failure leaves rows without a value, and the other parts continue.

use crate::parts::{Group, Part, Work};
use crate::sheet::Sheet;
use crate::tuner::Bench;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::rig::{EQUAL, Rig};
use trimtab_tests::scenario::{Result, ScenarioError, report};
use trimtab_tests::testbed::interrupt;

/// What to measure.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The group to measure
    #[arg(value_enum)]
    group: Group,
    /// Run only these parts, which `cargo xtask bench --help` lists
    #[arg(long, value_name = "PART")]
    part: Vec<String>,
    /// Write the results to FILE as [{"id","name","value","bound","unit","pass"}]
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Rounds of the parts named, not-full, lending, cpu-limit, beside and interval, instead of those that their bounds are for
    #[arg(long, value_name = "N")]
    rounds: Option<NonZeroU32>,
    /// In the part disks: the number of the first pair of hosts, which is also its seed
    #[arg(long, default_value_t = 0, value_name = "N")]
    first: u32,
}

/// Rewrites the JSON file after each part. Returns whether all bounds are met.
pub(crate) fn run(options: &Options) -> Result<bool> {
    let parts = chosen(options.group, &options.part)?;
    let progress = Progress::new(Duration::from_secs(parts.iter().map(|Part(_, seconds, ..)| seconds).sum()));
    let mut rows = Vec::new();
    for Part(name, _, sheet, work) in parts {
        let mut sheet = sheet();
        progress.step(format!("part {name}"));
        measure(options, &progress, work, &mut sheet).unwrap_or_else(|why| excuse(&progress, &why));
        rows.extend(sheet.rows().into_iter().inspect(|row| progress.say(&row.to_string())));
        report::json(options.json.as_deref(), &rows)?;
    }
    let missed = rows.iter().filter(|row| !row.passes()).count();
    progress.say(&format!("\n{} numbers, {missed} missed", rows.len()));
    Ok(missed == 0)
}

/// The parts with these names, or without a name all of the group.
fn chosen(group: Group, names: &[String]) -> Result<Vec<&'static Part>> {
    let all = group.parts();
    let find = |name: &String| {
        let known = Vec::from_iter(all.iter().map(|Part(known, ..)| *known)).join(", ");
        let part = all.iter().find(|Part(known, ..)| known == name);
        part.ok_or_else(|| {
            ScenarioError::Failed(format!("there is no part {name} on real hosts, but {known}"))
        })
    };
    if names.is_empty() { Ok(all.iter().collect()) } else { names.iter().map(find).collect() }
}

fn measure(options: &Options, progress: &Progress, work: &Work, sheet: &mut Sheet) -> Result<()> {
    match work {
        Work::Own(measure) => measure(progress, sheet),
        Work::Seeded(measure) => measure(progress, options.first.into(), sheet),
        Work::Rig(vcpus, steps) => {
            progress.step("starting a private libvirt host with three guests");
            let bench = Bench { rig: &Rig::new(EQUAL, *vcpus)?, progress, rounds: options.rounds };
            for step in *steps {
                step(&bench, sheet).unwrap_or_else(|why| excuse(progress, &why));
            }
            Ok(())
        }
    }
}

fn excuse(progress: &Progress, why: &ScenarioError) {
    interrupt::wait_if_interrupted();
    progress.say(&format!("  not all could be measured: {why}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parts_that_are_named_run_and_only_those_of_the_group() {
        let names = |names: &[&str]| {
            let parts = chosen(Group::Loop, &Vec::from_iter(names.iter().map(ToString::to_string)));
            parts.map(|parts| Vec::from_iter(parts.iter().map(|Part(name, ..)| *name)))
        };
        assert_eq!(names(&["daemon"]).unwrap(), ["daemon"]);
        assert_eq!(names(&[]).unwrap().len(), Group::Loop.parts().len());
        assert!(names(&["gang"]).unwrap_err().to_string().contains("but weighted, equal"));
    }
}
