//! The live cluster benchmark: how fast three hosts detect joins, failures and healed links, and the overhead of clustering.
//!
//! It knows nothing of the wire format, except for nng's handshake.

use crate::sheet::{Bound, Sheet};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::testbed::{proc, wait_for};
use trimtab_tests::trimtab::{Start, Trimtab, link, program, state_dir};
use trimtab_tests::{Error, Host, Process, Site};

/// Repetitions per event; the worst one is reported.
const ROUNDS: usize = 3;
/// Duration of a link outage.
const CUT: Duration = Duration::from_secs(60);
/// Measuring time for CPU use and traffic.
const WATCH: Duration = Duration::from_secs(60);
/// Frames per second, and seconds, of the flood.
const FLOOD: (f64, u64) = (10_000.0, 20);
/// Number of dead peer addresses.
const DEAD: u32 = 100;

const JOIN: &str = "3 hosts: join known to all, worst of 3";
const KILL: &str = "3 hosts: kill known to all, worst of 3";
const WHOLE: &str = "3 hosts: link back after 60 s, whole again, worst of 3";
const CPU: &str = "3 idle hosts: CPU more than without a cluster, mean";
const TRAFFIC: &str = "3 idle hosts: traffic a host";
const DEAD_CPU: &str = "100 dead peers: CPU more than without a cluster";
const FLOOD_CPU: &str = "10000 frames/s from a stranger: CPU of link and daemon";
const FLOOD_RSS: &str = "10000 frames/s from a stranger: memory more";

pub(crate) fn sheet() -> Sheet {
    use Bound::AtMost;
    Sheet::default()
        .with(JOIN, AtMost(2.0), "s")
        .with(KILL, AtMost(10.0), "s")
        .figure("cluster.failure", KILL)
        .with(WHOLE, AtMost(10.0), "s")
        .with(CPU, AtMost(0.1), "% core")
        .figure("cluster.cpu", CPU)
        .with(TRAFFIC, AtMost(2.0), "KB/s")
        .with(DEAD_CPU, AtMost(0.5), "% core")
        .figure("cluster.dead-peers", DEAD_CPU)
        .with(FLOOD_CPU, AtMost(10.0), "% core")
        .with(FLOOD_RSS, AtMost(4.0), "MiB")
}

pub(crate) fn measure(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("starting three private libvirt hosts");
    let site = Site::of(3).start()?;
    let links: Vec<Process> = site.hosts().iter().map(link).collect::<Result<_, _>>()?;
    let mut members = site.hosts().iter().map(start).collect::<Result<Vec<_>>>()?;
    progress.step("three idle hosts without a cluster");
    let alone = costs(&members)?;
    members[0].ctl(&["cluster", "init", "--address", &site.host(0).address()])?;
    members[1].join(&members[0])?;
    let mut joins = Vec::new();
    for round in 1..=ROUNDS {
        progress.step(format!("join {round} of {ROUNDS}"));
        let begin = Instant::now();
        members[2].join(&members[0])?;
        joins.push(until(&members, &[2, 2, 2], begin)?);
        if round < ROUNDS {
            members[2].ctl(&["cluster", "leave"])?;
            until(&members, &[1, 1, 0], begin)?;
        }
    }
    sheet.fill(JOIN, worst(&joins));
    progress.step("three idle hosts in a cluster");
    std::thread::sleep(Duration::from_secs(10));
    let sent = site.hosts()[1..].iter().map(bytes_sent).collect::<Result<Vec<_>>>()?;
    let begin = Instant::now();
    let together = costs(&members)?;
    let seconds = begin.elapsed().as_secs_f64();
    let more: f64 = together.iter().zip(&alone).map(|(now, before)| now - before).sum();
    sheet.fill(CPU, Some(more / members.len() as f64));
    let now = site.hosts()[1..].iter().map(bytes_sent).collect::<Result<Vec<_>>>()?;
    let rates = now.iter().zip(sent).map(|(now, before)| (now - before) / seconds / 1000.0);
    sheet.fill(TRAFFIC, rates.max_by(f64::total_cmp));
    sheet.fill(KILL, worst(&kills(progress, &mut members)?));
    sheet.fill(WHOLE, worst(&cuts(progress, &members)?));
    flood(progress, &members, sheet)?;
    drop(members);
    sheet.fill(DEAD_CPU, Some(dead(progress, site.host(1))? - alone[1]));
    drop(links);
    Ok(site.down()?)
}

fn start(host: &Host) -> Result<Trimtab> {
    Ok(Trimtab::start(host, &Start::mode("observe"))?)
}

/// The processes of a daemon and its link.
fn processes(daemon: &Trimtab) -> impl Iterator<Item = i32> {
    std::iter::once(daemon.process().pid()).chain(daemon.host().processes("trimtab-link"))
}

/// CPU time of a daemon and its link, in seconds.
fn cpu_s(daemon: &Trimtab) -> f64 {
    processes(daemon).filter_map(proc::threads_cpu_s).sum()
}

/// Resident memory of a daemon and its link, in MiB.
fn rss_mib(daemon: &Trimtab) -> f64 {
    processes(daemon).filter_map(proc::rss_kib).sum::<u64>() as f64 / 1024.0
}

/// Number of peers that a daemon sees.
fn peers(daemon: &Trimtab) -> Result<usize> {
    Ok(daemon.json::<Vec<Value>>(&["cluster", "peers"])?.len())
}

/// Bytes that a host has sent, including headers. Not valid for the first host, which forwards the others' traffic.
fn bytes_sent(host: &Host) -> Result<f64> {
    let text = host.exec(&["cat", "/sys/class/net/up0/statistics/tx_bytes"])?;
    text.trim().parse().map_err(|_| Error::Answer(text).into())
}

/// Measures each member's CPU use, in per cent of a core.
fn costs(members: &[Trimtab]) -> Result<Vec<f64>> {
    std::thread::sleep(Duration::from_secs(5));
    let (before, begin): (Vec<f64>, _) = (members.iter().map(cpu_s).collect(), Instant::now());
    std::thread::sleep(WATCH);
    let seconds = begin.elapsed().as_secs_f64();
    Ok(members.iter().zip(before).map(|(it, before)| 100.0 * (cpu_s(it) - before) / seconds).collect())
}

/// Waits until member `i` sees `others[i]` peers. Returns the seconds since `begin`.
fn until(members: &[Trimtab], others: &[usize], begin: Instant) -> Result<f64> {
    wait_for(&format!("{others:?} others"), Duration::from_secs(120), || {
        let seen = members.iter().map(peers).collect::<Result<Vec<_>>>().map_err(|e| e.to_string())?;
        if seen == others { Ok(()) } else { Err(format!("{seen:?}")) }
    })?;
    Ok(begin.elapsed().as_secs_f64())
}

fn worst(times: &[f64]) -> Option<f64> {
    times.iter().copied().max_by(f64::total_cmp)
}

fn kills(progress: &Progress, members: &mut [Trimtab]) -> Result<Vec<f64>> {
    let mut times = Vec::new();
    for round in 1..=ROUNDS {
        progress.step(format!("kill {round} of {ROUNDS}"));
        let begin = Instant::now();
        members[2].process_mut().kill()?;
        times.push(until(&members[..2], &[1, 1], begin)?);
        members[2].restart()?;
        until(members, &[2, 2, 2], begin)?;
    }
    Ok(times)
}

fn cuts(progress: &Progress, members: &[Trimtab]) -> Result<Vec<f64>> {
    let mut times = Vec::new();
    for round in 1..=ROUNDS {
        progress.step(format!("cut {round} of {ROUNDS}"));
        members[2].host().cut()?;
        std::thread::sleep(CUT);
        let begin = Instant::now();
        members[2].host().mend()?;
        times.push(until(members, &[2, 2, 2], begin)?);
    }
    Ok(times)
}

/// Floods the first host with unauthenticated frames from the third.
fn flood(progress: &Progress, members: &[Trimtab], sheet: &mut Sheet) -> Result<()> {
    progress.step("frames from a stranger");
    let victim = &members[0];
    let mut stranger = members[2].host().command(program("trimtab-measure")?);
    stranger.args(["stranger", &format!("{}:7246", victim.host().address())]);
    let (cpu, rss, begin) = (cpu_s(victim), rss_mib(victim), Instant::now());
    let said = stranger.output().map_err(Error::io("start the stranger"))?;
    let seconds = begin.elapsed().as_secs_f64();
    sheet.fill(FLOOD_CPU, Some(100.0 * (cpu_s(victim) - cpu) / seconds));
    sheet.fill(FLOOD_RSS, Some(rss_mib(victim) - rss));
    progress.say(&format!("  the stranger: {}", String::from_utf8_lossy(&said.stdout).trim()));
    Ok(())
}

/// Measures the CPU use of a host whose known peers are all dead.
fn dead(progress: &Progress, host: &Host) -> Result<f64> {
    progress.step("a host that knows 100 others, all of them dead");
    let file = state_dir(host).join("cluster.toml");
    let read =
        |file: &Path| std::fs::read_to_string(file).map_err(Error::io(format!("read {}", file.display())));
    let text = read(&file)?;
    let own = text.lines().filter(|line| !line.starts_with("known")).collect::<Vec<_>>().join("\n");
    let places: Vec<String> = (0..DEAD).map(|n| format!("\"10.77.0.{}:7246\"", 100 + n)).collect();
    std::fs::write(&file, format!("{own}\nknown = [{}]\n", places.join(", ")))
        .map_err(Error::io(format!("write {}", file.display())))?;
    let member = start(host)?;
    Ok(costs(&[member])?[0])
}

/// Sends invalid frames at the `FLOOD` rate, reconnecting when dropped. Prints the number of frames and connections.
pub(crate) fn stranger(to: &str) -> Result<()> {
    let (mut connections, mut frames, begin) = (0, 0, Instant::now());
    let mut stream: Option<TcpStream> = None;
    while begin.elapsed() < Duration::from_secs(FLOOD.1) {
        let due = f64::from(frames + connections) / FLOOD.0;
        std::thread::sleep(Duration::from_secs_f64(due).saturating_sub(begin.elapsed()));
        stream = match stream {
            Some(mut open) => open.write_all(b"\0\0\0\0\0\0\0\x03bad").ok().map(|()| {
                frames += 1;
                open
            }),
            None => {
                connections += 1;
                greet(to).ok()
            }
        };
    }
    println!("{frames} frames on {connections} connections");
    Ok(())
}

/// Connects and performs the handshake of an nng PUSH socket.
fn greet(to: &str) -> std::io::Result<TcpStream> {
    let address = to.parse().map_err(std::io::Error::other)?;
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(1))?;
    stream.set_nodelay(true)?;
    stream.write_all(b"\0SP\0\0\x50\0\0")?;
    stream.read_exact(&mut [0; 8])?;
    Ok(stream)
}
