//! Runs a demo while something else keeps its CPUs busy. It must gain, or say that the machine is busy.

use super::{Bench, Bound, Sheet, Step};
use rustix::thread::{CpuSet, sched_setaffinity};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use trimtab_tests::Error;
use trimtab_tests::demo::shown::BUSY;
use trimtab_tests::scenario::{Result, ScenarioError, rig};
use trimtab_tests::trimtab::program;

pub(crate) const NEIGHBOUR: Step = |bench, sheet| measure(bench, sheet, "neighbour");
pub(crate) const GANG: Step = |bench, sheet| measure(bench, sheet, "gang");
pub(crate) const DISK: Step = |bench, sheet| measure(bench, sheet, "disk");

fn row(demo: &str) -> String {
    format!("demo {demo} on a busy machine: runs of 1 that gain or say that it is busy")
}

pub(crate) fn sheet(demo: &str, id: &'static str) -> Sheet {
    Sheet::default().with(row(demo), Bound::AtLeast(1.0), "1").figure(id, &row(demo))
}

fn measure(bench: &Bench, sheet: &mut Sheet, demo: &str) -> Result<()> {
    bench.progress.step(format!("the demo {demo}, beside a busy thread on each of its CPUs"));
    let mut command = Command::new(program("trimtab-scenario")?);
    command.args(["demo", "--scenario", demo, "--report"]).arg(bench.rig.host().dir().join("demo.html"));
    let (cpus, is_over) = (rig::cpus()?, &AtomicBool::new(false));
    let (output, burnt) = std::thread::scope(|scope| {
        let burners = cpus.map(|cpu| scope.spawn(move || burn(cpu, is_over)));
        let output = command.stderr(Stdio::inherit()).output();
        is_over.store(true, Ordering::Relaxed);
        (output, burners.map(|burner| matches!(burner.join(), Ok(Ok(())))))
    });
    let output = output.map_err(Error::io("run the demo"))?;
    let said = String::from_utf8_lossy(&output.stdout);
    bench.progress.say(&said);
    if burnt.contains(&false) {
        return Err(ScenarioError::Failed(format!("no thread could be pinned to each of the CPUs {cpus:?}")));
    }
    sheet.fill(&row(demo), Some(f64::from(u8::from(output.status.success() || said.contains(BUSY)))));
    Ok(())
}

/// Keeps a CPU busy.
fn burn(cpu: u32, is_over: &AtomicBool) -> rustix::io::Result<()> {
    let mut only = CpuSet::new();
    only.set(cpu as usize);
    sched_setaffinity(None, &only)?;
    while !is_over.load(Ordering::Relaxed) {
        std::hint::spin_loop();
    }
    Ok(())
}
