//! What Trimtab gains for a guest on the booted host, by the guest's own counter.
//!
//! Each pair measures the guest untouched and then under Trimtab, so that slow drift cancels out.

use super::guest::{BURN, BURNER, Counter, Guest, JOB, LAMMPS, WRITE, WRITER, XZ};
use super::host::{Host, sleep_s};
use super::recording::Recording;
use anyhow::{Result, bail};
use serde_json::Value;
use trimtab_stats::pairs::{Arm, Order, Runner};
use trimtab_stats::row::Bound;
use trimtab_stats::sample::mean;

const PAIRS: u32 = 5;
/// Length of one measurement.
pub(super) const WINDOW_S: u64 = 15;
/// The pause before it, in which the daemon forgets the load of the commands before.
pub(super) const SETTLE_S: u64 = 10;
/// The longest wait for an application or a verdict.
const PATIENCE_S: u64 = 240;

/// A guest that is held back by others.
struct Case {
    guest: Guest,
    counter: Counter,
    unit: &'static str,
    /// The gain that Trimtab must reach.
    least: f64,
    /// The bound on the part of its CPU time that the burner keeps.
    burner: Bound,
}

fn start_applications(host: &Host) -> Result<()> {
    for guest in [JOB, BURNER] {
        host.mark(guest, "")?;
    }
    JOB.work(&host.machine, &[LAMMPS])?;
    host.wait_for("LAMMPS reports a step", PATIENCE_S, || {
        Ok((JOB.run(&host.machine, "echo /tmp/step?")? == "/tmp/steps").then_some(()))
    })?;
    BURNER.work(&host.machine, &[XZ])
}

/// LAMMPS beside xz, on a host with no sysctl changed.
pub(super) fn job(host: &Host) -> Result<()> {
    start_applications(host)?;
    compare(
        host,
        &Case {
            guest: JOB,
            counter: Counter::Steps,
            unit: "steps/s",
            least: 1.5,
            burner: Bound::AtLeast(0.95),
        },
    )
}

/// The samples of KVM guests tell the two apart. The helper gets them although Debian denies perf events.
pub(super) fn spinning(host: &Host) -> Result<()> {
    host.run("test $(cat /proc/sys/kernel/perf_event_paranoid) = 3")?;
    let is = |guest: Guest, verdict: &str| -> Result<bool> {
        let shown: Value = host.ctl(&format!("guest {}", guest.name))?;
        println!("  {}: {}", guest.name, shown["job_state"]);
        Ok(shown["job_state"].as_str().is_some_and(|state| state.contains(verdict)))
    };
    start_applications(host)?;
    sleep_s(SETTLE_S);
    host.run("systemctl restart trimtabd")?;
    host.wait_for("both are judged rightly", PATIENCE_S, || {
        Ok((is(JOB, "measured to spin")? && is(BURNER, "measured not to spin")?).then_some(()))
    })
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
    compare(
        host,
        &Case { guest: WRITER, counter: Counter::Written, unit: "MB/s", least: 1.1, burner: Bound::Reported },
    )
}

fn compare(host: &Host, case: &Case) -> Result<()> {
    let name = case.guest.name;
    sleep_s(SETTLE_S);
    Recording::start(host, name, 25)?.finish()?;
    let (last, mut trials) = (host.last_decision()?, Vec::new());
    let pairs = Runner::new(Order::BaseFirst, PAIRS).run(|phase| {
        match phase.arm {
            Arm::Base => drop(host.run("trimtabctl pause --restore")?),
            // A pair in which nothing is kept counts like any other: it is what the guest gets.
            Arm::Changed => trials.push(await_kept(host)?),
        }
        let arm = phase.arm.pick("untouched", "Trimtab");
        measure(host, case).inspect(|rates| println!("  {phase}: {arm} {:.1} {}", rates.work, case.unit))
    })?;
    for decision in host.decisions_after(last)? {
        println!("  {} for {}: {}", decision.knob, decision.guest, decision.outcome);
    }
    let gain = |of: fn(&Rates) -> f64| pairs.of(of).mean_ratio().map(|ratio| ratio.value);
    let before = pairs.each(|pair| pair.base.work);
    let figure = |what: &str, value, bound, unit| host.figure(&format!("{name}: {what}"), value, bound, unit);
    figure("its own counter, untouched", mean(&before), Bound::Reported, case.unit);
    figure("Trimtab against untouched", gain(|it| it.work), Bound::AtLeast(case.least), "1");
    figure("the burner's CPU time, Trimtab against untouched", gain(|it| it.burner), case.burner, "1");
    // Later pairs recall the change, and have no trials.
    let (first, untouched) = (&trials[0], pairs.0[0].base.burner);
    figure("time until a change is first kept", Some(first.seconds), Bound::Reported, "s");
    let (of_untouched, of_entitled) = (Some(first.burner / untouched), Some(first.burner / first.entitled));
    figure("the burner's CPU time until then, against untouched", of_untouched, Bound::Reported, "1");
    figure("the burner's CPU time until then, against its entitlement", of_entitled, case.burner, "1");
    let services = pairs.each(|pair| pair.changed.services);
    figure("the host's services under Trimtab", mean(&services), Bound::Reported, "CPUs");
    Ok(())
}

/// The time until a change is kept.
struct Trials {
    seconds: f64,
    /// The CPUs that the burner gets.
    burner: f64,
    /// Half of the CPUs that the services and the further guests leave to it and to the job's guest, which has the same weight.
    entitled: f64,
}

/// Turns tuning on, runs `count`, waits until a change is kept or patience ends, and runs it again. It listens instead of asking, because a
/// command takes one of the two CPUs for seconds. It listens first, because a proven change is kept at once.
pub(super) fn until_kept(host: &Host, count: &str) -> Result<String> {
    let script = format!(
        "exec 3< <(exec timeout {PATIENCE_S} dbus-monitor --system member=DecisionChanged); read _ <&3; \
         {{ trimtabctl resume; trimtabctl mode enforce; }} > /dev/null; {count}; \
         if grep -q '\"kept\"' <&3; then kill $!; fi; {count}"
    );
    host.machine.run(2 * PATIENCE_S, &script)
}

fn await_kept(host: &Host) -> Result<Trials> {
    let count = "cd /sys/fs/cgroup; read now _ < /proc/uptime; echo $now; \
                 for group in machine.slice/*{burner,job}.scope machine.slice system.slice/trimtabd.service system.slice; do \
                 read _ used < $group/cpu.stat; echo ${used}e-6; done; \
                 for cpu in all 0 1 2; do read _ _ _ _ idle _; echo ${idle}e-2; done < /proc/stat";
    let [seconds, used @ ..] = growth::<10>(&until_kept(host, count)?)?;
    // CPU 0 is isolated, so no guest could have had its idle time.
    let [burner, job, guests, daemon, services, _, _, idle_1, idle_2] = used.map(|used| used / seconds);
    let idle = idle_1 + idle_2;
    println!(
        "  CPUs in {seconds:.0} s of trials: the guests {guests:.2} (the burner {burner:.2}, the job {job:.2}), \
         the services {services:.2} (trimtabd {daemon:.2}), idle {idle:.2}"
    );
    Ok(Trials { seconds, burner, entitled: (burner + job + idle) / 2.0 })
}

/// How much each counter has grown between two readings of all of them.
fn growth<const N: usize>(said: &str) -> Result<[f64; N]> {
    let numbers: Vec<f64> = said.split_whitespace().map_while(|word| word.parse().ok()).collect();
    let ([from, to], []) = numbers.as_chunks::<N>() else { bail!("the counters are {said:?}") };
    Ok(std::array::from_fn(|at| to[at] - from[at]))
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
    let [guest_s, work, host_s, burner, services] = growth(&said)?;
    Ok(Rates { work: work / guest_s, burner: burner / host_s, services: services / host_s })
}
