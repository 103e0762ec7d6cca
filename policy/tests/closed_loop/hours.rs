//! Simulates many hosts with changing loads for hours, to measure Trimtab's gain and its rate of knob writes.
//!
//! `cargo xtask bench hosts` runs the full set; the tests run a small one.

use super::world::host::Load;
use super::world::{Priorities, Replay, World};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use trimtab_policy::decision::Mode;
use trimtab_policy::units::GuestId;

/// The result for one host.
#[derive(Clone, Copy, Debug, Default)]
struct HostResult {
    /// The guests' work relative to running alone.
    done: f64,
    /// The guests' relative work after all knobs were restored.
    restored: f64,
    /// Knob writes an hour.
    writes: f64,
}

/// A deterministic random number generator.
pub(crate) struct Draw(pub(crate) u64);

impl Draw {
    pub(crate) fn share(&mut self) -> f64 {
        // splitmix64 (Steele, Lea, Flood 2014).
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) >> 11) as f64 / (1u64 << 53) as f64
    }

    pub(crate) fn of<T: Copy>(&mut self, all: &[T]) -> T {
        all[(self.share() * all.len() as f64) as usize]
    }
}

/// The loads, with the same frequencies as in `chaos`.
const LOADS: [Load; 8] = [
    Load::Writer,
    Load::Writer,
    Load::Writer,
    Load::Burner,
    Load::Burner,
    Load::Burner,
    Load::Burner,
    Load::Idle,
];
const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Bytes a second of a writer alone.
const WRITER_ALONE: f64 = 146e6;
/// Seconds that are measured after everything was put back.
const AFTER: u32 = 60;

struct Guest {
    id: GuestId,
    load: Load,
    vcpus: u32,
    weight: u32,
}

impl Guest {
    /// A guest's work so far, as the seconds that it would have taken alone.
    fn done(&self, w: &World) -> f64 {
        let guest = &w.host.guests[&self.id];
        match self.load {
            Load::Idle => 0.0,
            Load::Writer => guest.bytes as f64 / WRITER_ALONE,
            Load::Burner | Load::Ranks => {
                let cpus = w.host.topology.cpus.len();
                guest.cpu_ns() as f64 / 1e9 / (self.vcpus as usize).min(cpus) as f64
            }
        }
    }
}

/// Advances time and returns the weighted work relative to running alone.
fn pass(w: &mut World, guests: &[Guest], seconds: u32, mode: Mode) -> f64 {
    let before: Vec<f64> = guests.iter().map(|guest| guest.done(w)).collect();
    match mode {
        Mode::Enforce => w.seconds(seconds),
        _ => w.pass(seconds),
    }
    let (mut done, mut weights) = (0.0, 0.0);
    for (guest, before) in guests.iter().zip(before).filter(|(guest, _)| guest.load != Load::Idle) {
        done += f64::from(guest.weight) * (guest.done(w) - before);
        weights += f64::from(guest.weight);
    }
    if weights > 0.0 { done / weights } else { 0.0 }
}

/// Simulates one host, with Trimtab (`enforce`) or without.
fn simulate(seed: u64, seconds: u32, mode: Mode, replay: &mut Replay) -> HostResult {
    let mut draw = Draw(seed);
    let cpus = draw.of(&[2, 4]);
    let domain = draw.of(&[Priorities::CgroupV1, Priorities::CgroupV2, Priorities::Nice]);
    let mut w = World::new(cpus, domain, mode, seed + 1);
    w.host.step_ns = 500_000;
    w.replay = Some(std::mem::take(replay));
    let names = &NAMES[..draw.of(&[2, 3, 4, 5, 6, 7, 8])];
    let mut start = |name: &&str| {
        let (vcpus, weight) = (draw.of(&[1, 2, 3]), draw.of(&[1024, 2048, 256]));
        Guest { id: w.guest(name, Load::Idle, vcpus, weight), load: Load::Idle, vcpus, weight }
    };
    let mut guests: Vec<Guest> = names.iter().map(&mut start).collect();
    let (mut done, mut passed) = (0.0, 0);
    while passed < seconds {
        for guest in &mut guests {
            guest.load = draw.of(&LOADS);
            w.host.set_load(guest.id, guest.load);
        }
        // 10 s to 2 h, log-uniform.
        let lasts = ((10.0 * 720f64.powf(draw.share())) as u32).min(seconds - passed);
        done += pass(&mut w, &guests, lasts, mode);
        passed += lasts;
    }
    let writes = w.writes as f64 * 3600.0 / f64::from(seconds);
    *replay = w.replay.take().unwrap_or_default();
    if mode == Mode::Enforce {
        w.stop(false);
    }
    let restored = pass(&mut w, &guests, AFTER, Mode::Observe);
    w.assert_clean();
    assert!(w.at_originals(), "host {seed}: {}", w.differences());
    HostResult { done, restored, writes }
}

/// Simulates each host with and without Trimtab, on two threads.
fn all(hosts: u64, seconds: u32) -> Vec<(HostResult, HostResult)> {
    let next = AtomicU64::new(0);
    let worker = || {
        let (mut came, mut replay) = (Vec::new(), Replay::default());
        loop {
            let seed = next.fetch_add(1, Relaxed);
            if seed >= hosts {
                return came;
            }
            let untouched = simulate(seed, seconds, Mode::Observe, &mut replay);
            came.push((untouched, simulate(seed, seconds, Mode::Enforce, &mut replay)));
        }
    };
    std::thread::scope(|scope| {
        let workers = [scope.spawn(worker), scope.spawn(worker)];
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    })
}

/// The 1st percentile and mean of the work relative to an untuned host, the mean after restoring, and the writes per
/// host and hour. After restoring, single hosts vary widely depending on where the balancer left their threads.
fn figures(came: &[(HostResult, HostResult)]) -> [f64; 4] {
    let ratios = |of: fn(&HostResult) -> f64| {
        let busy = came.iter().filter(|(untouched, _)| of(untouched) > 0.0);
        let mut ratios: Vec<f64> = busy.map(|(untouched, trimmed)| of(trimmed) / of(untouched)).collect();
        ratios.sort_by(f64::total_cmp);
        ratios
    };
    let mean = |all: &[f64]| all.iter().sum::<f64>() / all.len() as f64;
    let done = ratios(|came| came.done);
    let writes: Vec<f64> = came.iter().map(|(_, trimmed)| trimmed.writes).collect();
    [done[done.len() / 100], mean(&done), mean(&ratios(|came| came.restored)), mean(&writes)]
}

/// The bounds in docs/figures.toml are for the full set; a small one varies more.
#[test]
fn an_hour_of_a_few_hosts() {
    let [least, mean, restored, writes] = figures(&all(6, 3600));
    let figures = format!("done {least:.3}, {mean:.3}; restored {restored:.3}; {writes:.0} writes");
    assert!(least > 0.95 && mean > 1.03 && restored > 0.9 && writes < 60.0, "{figures}");
}

/// `HOSTS` sets the number of hosts. A thousand take half an hour.
#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
#[expect(clippy::disallowed_methods, reason = "the bench says how many hosts")]
fn six_hours_of_many_hosts() {
    let hosts = std::env::var("HOSTS").ok().and_then(|hosts| hosts.parse().ok()).unwrap_or(1000);
    let came = all(hosts, 6 * 3600);
    assert_eq!(came.len() as u64, hosts);
    println!("{}", serde_json::json!(figures(&came)));
}
