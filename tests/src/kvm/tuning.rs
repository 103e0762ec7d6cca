//! What Trimtab gains for a guest on the booted host, by the guest's own counter.
//!
//! Every round measures the guest untouched, under the best known static setting, and under Trimtab, so that drift cancels out.

use super::guest::{BURN, BURNER, Counter, Guest, JOB, RANKS, WRITE, WRITER};
use super::host::{Host, sleep_s};
use super::recording::Recording;
use anyhow::{Result, bail};
use trimtab_stats::row::Bound;
use trimtab_stats::sample::{mean, paired_ratio};

const ROUNDS: usize = 3;
/// Length of one measurement.
const WINDOW_S: u64 = 15;
/// The pause before it, in which the daemon forgets the load of the commands before.
const SETTLE_S: u64 = 10;
/// Time for a trial, in which the tests ask nothing: a command takes a CPU for a second, and the trial would measure that.
const TRIAL_S: u64 = 35;
/// Longest wait for a kept decision. It allows for a failed trial and the back-off after it.
const PATIENCE_S: u64 = 240;
/// The share of the static setting's gain that is enough.
const OF_STATIC: f64 = 0.8;
/// A smaller ratio is noise.
const LEAST: f64 = 1.1;

/// A guest that is held back by others.
struct Case {
    guest: Guest,
    counter: Counter,
    unit: &'static str,
    /// The gain that Trimtab must reach.
    least: f64,
    /// The script that makes the static setting, and the one that undoes it.
    by_virsh: [&'static str; 2],
}

/// A job of two ranks, marked as a gang, beside two busy vCPUs.
pub(super) fn job(host: &Host) -> Result<()> {
    host.mark(JOB, "<job gang=\"yes\">ranks</job>")?;
    host.mark(BURNER, "")?;
    JOB.work(&host.machine, &[RANKS])?;
    BURNER.work(&host.machine, &[BURN, BURN])?;
    let by_virsh = [
        "virsh schedinfo job --live cpu_shares=800 global_quota=95000",
        "virsh schedinfo job --live cpu_shares=100 global_quota=-1",
    ];
    compare(host, &Case { guest: JOB, counter: Counter::Rounds, unit: "1/s", least: 1.3, by_virsh })
}

/// A writer with twice the weight, as in the README, beside four busy vCPUs. At equal weights it has its fair share untouched.
pub(super) fn writer(host: &Host) -> Result<()> {
    for burner in [JOB, BURNER] {
        host.mark(burner, "<vcpus independent=\"yes\"/>")?;
    }
    host.mark(WRITER, "<weight>2048</weight>")?;
    JOB.work(&host.machine, &[BURN, BURN])?;
    BURNER.work(&host.machine, &[BURN, BURN])?;
    WRITER.work(&host.machine, &[WRITE])?;
    let by_virsh =
        ["virsh schedinfo writer --live cpu_shares=800", "virsh schedinfo writer --live cpu_shares=100"];
    compare(host, &Case { guest: WRITER, counter: Counter::Written, unit: "MB/s", least: LEAST, by_virsh })
}

fn compare(host: &Host, case: &Case) -> Result<()> {
    let name = case.guest.name;
    sleep_s(SETTLE_S);
    Recording::start(host, name, 25)?.finish()?;
    let (mut untouched, mut by_virsh, mut tuned) = (Vec::new(), Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        // As the manual says for benchmarks: the daemon does not take these changes for an admin's.
        host.run("trimtabctl pause --restore")?;
        host.run(case.by_virsh[0])?;
        by_virsh.push(measure(host, case)?);
        host.run(case.by_virsh[1])?;
        untouched.push(measure(host, case)?);
        let last = host.last_decision()?;
        host.run("trimtabctl resume; trimtabctl mode enforce")?;
        sleep_s(TRIAL_S);
        let kept = host.wait_for(&format!("a decision for {name} is kept"), PATIENCE_S, || {
            Ok(host.decisions_after(last)?.into_iter().find(|it| it.guest == name && it.verdict == "kept"))
        });
        // A round in which nothing is kept counts like any other: it is what the guest gets.
        match kept {
            Ok(kept) => println!("  {} is kept: {}", kept.knob, kept.outcome),
            Err(why) => println!("  {why:#}"),
        }
        tuned.push(measure(host, case)?);
        let [a, b, c] = [&untouched, &by_virsh, &tuned].map(|arm| arm[round - 1].work);
        println!("  round {round}: untouched {a:.1}, static {b:.1}, Trimtab {c:.1} {}", case.unit);
    }
    let gain = |arm: &[Rates], of: fn(&Rates) -> f64| {
        let pairs: Vec<(f64, f64)> = arm.iter().zip(&untouched).map(|(a, b)| (of(a), of(b))).collect();
        paired_ratio(&pairs).map(|ratio| ratio.value)
    };
    let before: Vec<f64> = untouched.iter().map(|rates| rates.work).collect();
    // Where the emulator leaves less to gain, most of what the static setting gains will do.
    let least = gain(&by_virsh, |it| it.work)
        .map_or(case.least, |by_virsh| case.least.min(1.0 + OF_STATIC * (by_virsh - 1.0)));
    let least = (100.0 * least.max(LEAST)).ceil() / 100.0;
    let figure = |what: &str, value, bound, unit| host.figure(&format!("{name}: {what}"), value, bound, unit);
    figure("its own counter, untouched", mean(&before), Bound::Reported, case.unit);
    figure("a static setting against untouched", gain(&by_virsh, |it| it.work), Bound::Reported, "1");
    figure("Trimtab against untouched", gain(&tuned, |it| it.work), Bound::AtLeast(least), "1");
    figure(
        "the burner's CPU time, Trimtab against untouched",
        gain(&tuned, |it| it.burner),
        Bound::Reported,
        "1",
    );
    let services: Vec<f64> = tuned.iter().map(|rates| rates.services).collect();
    figure("the host's services under Trimtab", mean(&services), Bound::Reported, "CPUs");
    Ok(())
}

/// One measurement.
struct Rates {
    /// The guest's counter, per second.
    work: f64,
    /// The CPUs that the burner gets.
    burner: f64,
    /// The CPUs that trimtabd, libvirt, the bus and the other services take.
    services: f64,
}

/// One script reads all counters, with the shell's builtins: the daemon would fit its limits to the load of further commands.
fn measure(host: &Host, case: &Case) -> Result<Rates> {
    let said = host.run(&format!(
        "cd /sys/fs/cgroup; for pause in {SETTLE_S} {WINDOW_S}; do sleep $pause; {}; \
         read _ burner < machine.slice/*burner.scope/cpu.stat; read _ services < system.slice/cpu.stat; \
         read now _ < /proc/uptime; echo $now ${{burner}}e-6 ${{services}}e-6; done",
        case.guest.counting(case.counter)
    ))?;
    let numbers: Vec<f64> = said.split_whitespace().map_while(|word| word.parse().ok()).collect();
    let ([from, to], []) = numbers.as_chunks::<5>() else { bail!("the counters are {said:?}") };
    let [guest_s, work, host_s, burner, services] = std::array::from_fn(|at| to[at] - from[at]);
    Ok(Rates { work: work / guest_s, burner: burner / host_s, services: services / host_s })
}
