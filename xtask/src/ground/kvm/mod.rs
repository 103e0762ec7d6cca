//! The booted KVM host: makes its image and Trimtab's packages, then execs the program that runs its tests (tests/src/kvm).

use crate::setup::{self, Consent, Purpose};
use crate::{cmd, dist, workspace};
use anyhow::{Context, Result};
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, ExitCode};

const SCRIPT: &str = include_str!("image.sh");
/// The script's steps, in order.
const STEPS: [&str; 7] =
    ["emulator", "base", "packages", "source_of_packages", "guest", "applications", "disk"];
/// The time limit of one step. The longest takes two minutes.
const STEP_LIMIT: &str = "30m";
/// What the script reads from the source tree.
const INPUTS: [&str; 2] = ["tests/guest/kvm-init.sh", "tests/src/apps/image.sh"];

/// Runs the tests that `arguments` choose, on the packages in a directory or else on new ones.
pub(super) fn run(packages: Option<&Path>, arguments: &[String]) -> Result<ExitCode> {
    let target = workspace::target_dir();
    let image = target.join("ground/kvm");
    let dist = std::path::absolute(packages.unwrap_or(&target.join("dist")))?;
    cmd::shown_ok(&mut workspace::build_as_for_tests(&["trimtab-kvm"]))?;
    let tests = || {
        let mut tests = Command::new(target.join("debug/trimtab-kvm"));
        tests.arg("--image").arg(&image).arg("--packages").arg(&dist).args(arguments);
        tests
    };
    let has = |option: &str| arguments.iter().any(|argument| argument == option);
    // Help, or a misspelt name, need not wait for the builds. A kept host has its packages.
    if !(has("--help") || has("-h") || has("--resume")) {
        if !cmd::shown(tests().arg("--check"))?.success() {
            return Ok(ExitCode::from(2));
        }
        setup::ensure(&[Purpose::Ground, Purpose::Mpi], Consent::default())?;
        make_image(&image)?;
        if packages.is_none() {
            let wanted = if has("cures") { dist::Args::default() } else { dist::Args::without_bench() };
            let built = dist::run(&wanted)?;
            if built != ExitCode::SUCCESS {
                return Ok(built);
            }
        }
    }
    Err(cmd::become_program(&mut tests()))
}

/// Makes the image, unless it was made from the same script and inputs.
fn make_image(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
    let lock = File::create(dir.join("run.lock"))?;
    lock.try_lock().context("the booted host is in use")?;
    let mut recipe = SCRIPT.to_owned();
    for input in INPUTS {
        recipe += &fs::read_to_string(workspace::root().join(input)).context(input)?;
    }
    let made_from = dir.join("recipe");
    if fs::read_to_string(&made_from).is_ok_and(|old| old == recipe) {
        return Ok(());
    }
    fs::write(&made_from, "")?;
    for step in STEPS {
        println!("Making a KVM host of Debian 13 in {}: {}", dir.display(), step.replace('_', " "));
        let mut make = Command::new("timeout");
        make.args(["--foreground", STEP_LIMIT, "bash", "-c", SCRIPT, "bash"]);
        let status = cmd::shown(make.arg(dir).arg(workspace::root()).arg(step))?;
        anyhow::ensure!(status.success(), "the step `{step}` of the image failed ({status})");
    }
    Ok(fs::write(made_from, recipe)?)
}
