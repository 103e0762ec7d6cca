//! What the daemon says of the booted host and its guests.

use super::guest::{self, BURN, BURNER, HALF, JOB, WRITER};
use super::host::{Host, sleep_s};
use super::recording::{Recording, Tick, share_pct};
use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value};
use trimtab_stats::row::Bound;
use trimtab_stats::sample::mean;

/// The daemon's window, and a little more: after this, an earlier load no longer counts.
const FORGOTTEN_S: u64 = 8;
/// The fields of `status` that are measurements.
const MEASURED: [&str; 8] =
    ["counters", "cpu_loads", "gains", "host_busy", "host_pressure", "last_tick", "objective", "ticks"];
const HALT_POLL_NS: &str = "/sys/module/kvm/parameters/halt_poll_ns";

fn is_called_busy(tick: &Tick) -> bool {
    tick.live.profile != "idle" || tick.live.bottleneck != "none"
}

/// An idle guest and a paused one: on a quiet host, and beside a burner that makes their threads wait.
pub(super) fn idle(host: &Host) -> Result<()> {
    host.run(&format!("virsh suspend {}", JOB.name))?;
    for (name, loads) in [("quiet", &[][..]), ("crowded", &[BURN, BURN])] {
        BURNER.work(&host.machine, loads)?;
        sleep_s(FORGOTTEN_S);
        let ticks = Recording::start(host, name, 30)?.finish()?;
        let busy =
            |guest: guest::Guest| share_pct(ticks.iter().filter(|it| it.name == guest.name), is_called_busy);
        for (what, guest) in [("an idle", WRITER), ("a paused", JOB)] {
            host.figure(
                &format!("{name}: ticks in which {what} guest is called busy"),
                busy(guest),
                Bound::AtMost(5.0),
                "%",
            );
        }
        if !loads.is_empty() {
            host.figure(
                &format!("{name}: ticks in which the burner is called busy"),
                busy(BURNER),
                Bound::AtLeast(95.0),
                "%",
            );
        }
    }
    Ok(())
}

/// The host's clock and the time for which KVM has polled, in seconds.
fn polled(host: &Host) -> Result<(f64, f64)> {
    let said = host.run(
        "cd /sys/kernel/debug/kvm; read a < halt_poll_success_ns; read b < halt_poll_fail_ns; \
         read now _ < /proc/uptime; echo $now $((a + b))e-9",
    )?;
    let numbers = said.split_once(' ').and_then(|(now, polled)| now.parse().ok().zip(polled.parse().ok()));
    numbers.with_context(|| format!("halt polling: {said:?}"))
}

/// A guest works half of the time, and KVM polls through the other half.
pub(super) fn polling(host: &Host) -> Result<()> {
    WRITER.work(&host.machine, &[HALF])?;
    // Longer than the time between two timer interrupts of a guest. Guests that are paused do not poll.
    let before = host.run(&format!(
        "virsh -q 'suspend {}; suspend {}'; cat {HALT_POLL_NS}; echo 100000000 > {HALT_POLL_NS}",
        JOB.name, BURNER.name
    ))?;
    sleep_s(FORGOTTEN_S);
    let recorded = Recording::start(host, "polling", 30).and_then(Recording::finish);
    let from = polled(host);
    let seen: Result<Vec<Value>> = (0..8)
        .map(|_| {
            sleep_s(1);
            host.ctl(&format!("guest {}", WRITER.name))
        })
        .collect();
    let to = polled(host);
    host.run(&format!("echo {before} > {HALT_POLL_NS}"))?;
    let (seen, from, to, _) = (seen?, from?, to?, recorded?);
    // KVM stops polling whenever another task wants the CPU, so it polls for less than the other half.
    let by_kernel = (to.1 - from.1) / (to.0 - from.0);
    host.figure("polling: by the kernel's count", Some(by_kernel), Bound::AtLeast(0.1), "CPUs");
    let cpus = |field| {
        let values: Option<Vec<f64>> = seen.iter().map(|guest| guest.pointer(field)?.as_f64()).collect();
        mean(&values?)
    };
    for (what, field, bound) in [
        ("in the guest", "/counters/cpu_guest_cores", Bound::AtLeast(0.35)),
        ("polling", "/counters/cpu_polling_cores", Bound::AtLeast(0.6 * by_kernel)),
        ("counted as its load", "/cpu_cores", Bound::AtMost(0.75)),
    ] {
        host.figure(&format!("polling: CPU time {what}"), cpus(field), bound, "CPUs");
    }
    Ok(())
}

/// The daemon that was started at boot, before any guest, knows what one knows that is started now.
pub(super) fn status(host: &Host) -> Result<()> {
    let known = || -> Result<_> {
        let mut status: Map<String, Value> = host.ctl("status")?;
        status.retain(|field, _| !MEASURED.contains(&field.as_str()));
        let guests: Vec<Value> = host.ctl("guests")?;
        let knobs =
            |guest: &Value| guest["knobs"].as_object().map(|knobs| knobs.keys().cloned().collect::<Vec<_>>());
        let guests: Vec<_> = guests.iter().map(|guest| (guest["not_tuned"].clone(), knobs(guest))).collect();
        Ok((Value::from(status), guests))
    };
    sleep_s(FORGOTTEN_S);
    let at_boot = known()?;
    println!("{}", host.run("trimtabctl status")?);
    host.run("systemctl restart trimtabd")?;
    let mut restarted = None;
    let same =
        host.wait_for("the same status", 40, || Ok((*restarted.insert(known()?) == at_boot).then_some(())));
    ensure!(same.is_ok(), "after the boot: {at_boot:?}\nafter a restart: {restarted:?}");
    Ok(())
}

/// `top` draws every guest on a terminal.
pub(super) fn top(host: &Host) -> Result<()> {
    let drawn = host.run(
        "sleep 8 | TERM=xterm script --quiet --return --command 'stty rows 30 cols 140; trimtabctl top -n 3' /dev/null",
    )?;
    let is_drawn = drawn.contains("\x1b[") && [JOB, BURNER].iter().all(|guest| drawn.contains(guest.name));
    ensure!(is_drawn, "it draws {drawn:?}");
    Ok(())
}
