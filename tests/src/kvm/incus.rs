//! A service beside two batch guests, first under libvirt, and then under a real Incus on the same host without libvirt.

use super::guest::{ALL, BURN, BURNER, JOB, WRITER};
use super::host::Host;
use super::machine::quoted;
use super::tuning::{SETTLE_S, WINDOW_S, until_kept};
use anyhow::{Context, Result, ensure};
use trimtab_stats::pairs::{Arm, Order, Runner};
use trimtab_stats::row::Bound;
use trimtab_stats::sample::{mean, percentile};

const PAIRS: u32 = 3;

/// The guests keep their kernel and their addresses.
const REPLACE: &str = r#"export DEBIAN_FRONTEND=noninteractive
    for guest in $(virsh list --name); do virsh destroy $guest; done; virsh net-destroy default
    cp -r /var/lib/libvirt/boot /srv/boot
    apt-get purge -qy trimtab trimtab-vc '*libvirt*'
    apt-get install -qy --no-install-recommends incus ovmf qemu-system-modules-spice
    incus storage create default dir; incus network create incusbr0 ipv4.address=192.168.122.1/24 ipv6.address=none"#;
const INSTALL: &str = r#"DEBIAN_FRONTEND=noninteractive apt-get install -qy ./trimtab_*.deb > /dev/null
    dpkg-query --show --showformat '${db:Status-Status} ${Package}\n' | grep '^installed .*libvirt' || true"#;

/// Asks the service ten times a second, from the CPU that the guests do not get, and notes when each request began and ended.
const CLIENT: &str = r#"exec 3<> /dev/tcp/$0/7 4<> <(:)
    while began=$EPOCHREALTIME; echo 'read up _ < /proc/uptime; echo $up' >&3; read _ <&3; do
        echo $began $EPOCHREALTIME >> /run/answers; read -t 0.1 _ <&4
    done"#;

/// One measurement.
struct Served {
    mean_ms: f64,
    p90_ms: f64,
    /// The CPUs that the batch guests get.
    batch: f64,
    /// The CPUs that the service gets.
    service: f64,
}

pub(super) fn run(host: &Host) -> Result<()> {
    let under_libvirt = compare(host, "libvirt")?;
    host.machine.run(900, REPLACE)?;
    for guest in ALL {
        guest.start_under_incus(&host.machine)?;
    }
    let brought = host.machine.run(600, INSTALL)?;
    ensure!(brought.is_empty(), "the host has libvirt: {brought}");
    let listed = host.wait_for("the daemon lists the guests", 60, || {
        let said = host.run("trimtabctl status; trimtabctl guests")?;
        Ok(said.contains("3 of Incus").then_some(said))
    })?;
    println!("{listed}");
    let threads = || {
        host.run("ps -Lo cls=,ni= -p $(cat /run/incus/*/qemu.pid | xargs | tr ' ' ,) | sort -u; incus config show writer")
    };
    let untouched = threads()?;
    let under_incus = compare(host, "Incus")?;
    let ratio = under_incus.zip(under_libvirt).map(|(incus, libvirt)| incus / libvirt);
    host.figure("the change of its mean latency, Incus against libvirt", ratio, Bound::AtMost(1.5), "1");
    let after = threads()?;
    ensure!(after == untouched, "before:\n{untouched}\nafter a restore:\n{after}");
    Ok(())
}

/// Returns the service's mean latency under Trimtab, against untouched.
fn compare(host: &Host, platform: &str) -> Result<Option<f64>> {
    for batch in [JOB, BURNER] {
        batch.work(&host.machine, &[BURN, BURN])?;
    }
    let (client, address) = (quoted(CLIENT), WRITER.address());
    host.run(&format!("systemd-run --quiet --collect --expand-environment=no --unit client taskset -c 0 bash -c {client} {address}"))?;
    let last = host.last_decision()?;
    let pairs = Runner::new(Order::BaseFirst, PAIRS).run(|phase| {
        match phase.arm {
            Arm::Base => host.run("trimtabctl pause --restore")?,
            Arm::Changed => until_kept(host, "true")?,
        };
        let arm = phase.arm.pick("untouched", "Trimtab");
        measure(host).inspect(|Served { mean_ms, p90_ms, batch, service }| {
            println!("  {phase}: {arm} {mean_ms:.2} ms, p90 {p90_ms:.2} ms; CPUs: service {service:.2}, batch {batch:.2}");
        })
    })?;
    host.run("trimtabctl pause --restore; systemctl stop client")?;
    for decision in host.decisions_after(last)? {
        println!("  {} for {}: {}", decision.knob, decision.guest, decision.outcome);
    }
    let figure = |what: &str, of: fn(&Served) -> f64, bound| {
        let value = pairs.of(of).median_ratio().value;
        host.figure(&format!("{platform}: {what}, Trimtab against untouched"), value, bound, "1");
        value
    };
    figure("the batch guests' CPU time", |it| it.batch, Bound::Reported);
    // The service is entitled to what it uses, up to a third of what the three guests had untouched. Trimtab's own cost counts as harm.
    let kept = pairs.each(|pair| {
        let all = pair.base.batch + pair.base.service;
        pair.changed.batch / pair.base.batch.min(all - pair.changed.service.min(all / 3.0))
    });
    let what =
        format!("{platform}: the batch guests' CPU time, against the lower of untouched and entitlement");
    host.figure(&what, percentile(&kept, 0.5), Bound::AtLeast(0.95), "1");
    figure("the service's p90", |it| it.p90_ms, Bound::AtMost(1.0));
    Ok(figure("the service's mean latency", |it| it.mean_ms, Bound::AtMost(1.0)))
}

fn measure(host: &Host) -> Result<Served> {
    let said = host.run(&format!(
        "batch=$(pgrep -f '[-]name (guest=)?(job|burner)'); service=$(pgrep -f '[-]name (guest=)?writer'); \
         cpu() {{ n=0; for pid; do read -a stat < /proc/$pid/stat; n=$((n + stat[13] + stat[14])); done; echo ${{n}}e-2; }}; \
         used() {{ echo $EPOCHREALTIME; cpu $batch; cpu $service; }}; \
         sleep {SETTLE_S}; used; : > /run/answers; sleep {WINDOW_S}; used; cat /run/answers"
    ))?;
    let numbers: Vec<f64> = said.split_whitespace().map_while(|word| word.parse().ok()).collect();
    let (used, answers) = numbers.split_first_chunk::<6>().with_context(|| said.clone())?;
    let (from, to) = used.split_at(3);
    let cpus = |column: usize| (to[column] - from[column]) / (to[0] - from[0]);
    let ms: Vec<f64> = answers.as_chunks().0.iter().map(|[began, ended]| (ended - began) * 1e3).collect();
    let (mean_ms, p90_ms) = mean(&ms).zip(percentile(&ms, 0.9)).context("the service does not answer")?;
    Ok(Served { mean_ms, p90_ms, batch: cpus(1), service: cpus(2) })
}
