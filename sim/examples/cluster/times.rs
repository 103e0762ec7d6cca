//! What planning costs: a host's own plan among many, and the command on a file. Must not: run in virtual time.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::fmt::Write;
use std::process::{Command, Stdio};
use std::time::Instant;
use trimtab_cluster::plan::{self, Constraints, Guest, Host};
use trimtab_cluster::summary::Summary;
use trimtab_stats::row::Bound::AtMost;
use trimtab_stats::row::Row;

const PEERS: usize = 1000;
const ROUNDS: usize = 21;
/// Of the cluster files.
const HOSTS: usize = 100;
const HOST_GIB: u64 = 128;
const EMPTIED: usize = 5;

pub(crate) fn plan() -> Vec<Row> {
    let full = full();
    vec![
        own("some have room", 24.0),
        own("none has room", 32.0),
        command("", &busy(), 0),
        command(", 5 hosts emptied", &full, EMPTIED),
        left_behind(&full),
    ]
}

/// Milliseconds that one run takes, median.
fn median(mut run: impl FnMut()) -> f64 {
    let mut times: Vec<f64> = (0..ROUNDS)
        .map(|_| {
            let begin = Instant::now();
            run();
            begin.elapsed().as_secs_f64() * 1e3
        })
        .collect();
    times.sort_by(f64::total_cmp);
    times[ROUNDS / 2]
}

fn guest(name: String, cores: f64) -> Guest {
    Guest {
        name,
        cores,
        memory_mib: 4 << 10,
        used_mib: None,
        disks_mib: 0,
        rules: Constraints::default(),
        hold: None,
    }
}

/// The plan of a host that is short of CPU, as its daemon makes it: copies of what the others said included.
fn own(what: &str, wanted: f64) -> Row {
    let host = |at: usize| {
        let wanted = if at == 0 { 48.0 } else { wanted };
        let guests = (0..20).map(|n| guest(format!("h{at}g{n}"), wanted / 20.0)).collect();
        Host::new(format!("h{at}"), Some(32.0), Some(128 << 10), guests)
    };
    let hosts: Vec<Host> = (0..=PEERS).map(host).collect();
    let guests = hosts[0].guests.clone();
    let summaries: Vec<Summary> = hosts.into_iter().map(|host| host.summary).collect();
    let mut random = StdRng::seed_from_u64(1);
    let time = median(|| {
        std::hint::black_box(plan::own(&mut summaries.clone(), 0, &guests, &mut random));
    });
    Row::new(format!("a host's own plan among {PEERS}, {what}"), Some(time), AtMost(5.0), "ms")
}

/// One guest of a cluster file: its host, cores and GiB.
type GuestRow = (usize, f64, u64);

/// `trimtabctl plan` on 100 hosts with 2,000 guests, from its start to its end; the program is the one built beside this one. The first
/// `emptied` hosts are being evacuated.
fn command(what: &str, guests: &[GuestRow], emptied: usize) -> Row {
    let mut text = String::new();
    for host in 0..HOSTS {
        let cordoned = host < emptied;
        let _ = writeln!(
            text,
            "[[host]]\nname = \"h{host}\"\ncpus = 32\nmem = {HOST_GIB}\ncordoned = {cordoned}"
        );
    }
    for (n, (host, cores, gib)) in guests.iter().enumerate() {
        let _ =
            writeln!(text, "[[guest]]\nname = \"g{n}\"\nhost = \"h{host}\"\ncpu = {cores:.2}\nmem = {gib}");
    }
    let program =
        std::env::current_exe().ok().and_then(|own| Some(own.parent()?.parent()?.join("trimtabctl")));
    let file = std::env::temp_dir().join(format!("trimtab-plan-{}.toml", std::process::id()));
    let mut worked = std::fs::write(&file, text).is_ok();
    let time = median(|| {
        let Some(program) = &program else { return };
        let mut command = Command::new(program);
        command.arg("--json").arg("plan").arg("--from").arg(&file).stdout(Stdio::null());
        worked &= command.status().is_ok_and(|status| status.success());
    });
    let _ = std::fs::remove_file(&file);
    let name = format!("`trimtabctl plan` for 100 hosts, 2000 guests{what}");
    Row::new(name, worked.then_some(time), AtMost(250.0), "ms")
}

/// A quarter of the hosts is short of CPU.
fn busy() -> Vec<GuestRow> {
    let mut random = StdRng::seed_from_u64(1);
    let each = |host: usize| if host.is_multiple_of(4) { 2.0 } else { 1.1 };
    (0..HOSTS * 20).map(|n| (n / 20, each(n / 20) * random.random_range(0.5..1.5), 4)).collect()
}

/// Hosts that are so full that hardly all guests of five find a place on the others.
fn full() -> Vec<GuestRow> {
    let mut random = StdRng::seed_from_u64(1);
    let mut guests = Vec::new();
    for host in 0..HOSTS {
        let mut sizes: Vec<u64> = (0..20).map(|_| random.random_range(2..=10)).collect();
        // A host's guests have 119 to 123 of its 128 GiB.
        let wanted = random.random_range(119..=123);
        while sizes.iter().sum::<u64>() != wanted {
            let n = random.random_range(0..20);
            let more = sizes.iter().sum::<u64>() < wanted;
            sizes[n] = if more { sizes[n] + 1 } else { (sizes[n] - 1).max(1) };
        }
        guests.extend(sizes.into_iter().map(|gib| (host, 1.0, gib)));
    }
    guests
}

/// Guests that find no place when five hosts are emptied at once, beside the best of 1,000 random orders of guests and hosts.
fn left_behind(guests: &[GuestRow]) -> Row {
    let host = |at: usize| {
        let here = guests.iter().enumerate().filter(|(_, (host, ..))| *host == at);
        let here =
            here.map(|(n, (_, cores, gib))| Guest { memory_mib: gib << 10, ..guest(n.to_string(), *cores) });
        let mut host = Host::new(format!("h{at}"), Some(32.0), Some(HOST_GIB << 10), here.collect());
        if at < EMPTIED {
            host.evacuate();
        }
        host
    };
    let hosts: Vec<Host> = (0..HOSTS).map(host).collect();
    let mut leaving: Vec<u64> =
        hosts[..EMPTIED].iter().flat_map(|host| &host.guests).map(|it| it.memory_mib).collect();
    let mut free: Vec<u64> =
        hosts[EMPTIED..].iter().filter_map(|host| Some(host.summary.memory?.free_mib)).collect();
    let mut random = StdRng::seed_from_u64(1);
    let orders = (0..1000).map(|_| {
        leaving.shuffle(&mut random);
        free.shuffle(&mut random);
        let mut free = free.clone();
        let stays = |size: &&u64| match free.iter_mut().find(|free| **free >= **size) {
            Some(free) => {
                *free -= **size;
                false
            }
            None => true,
        };
        leaving.iter().filter(stays).count()
    });
    let best = orders.min().unwrap_or_default();
    let left = plan::whole(hosts, 0)
        .rejected
        .iter()
        .filter(|it| it.guest.parse().is_ok_and(|n: usize| guests[n].0 < EMPTIED))
        .count();
    Row::new(
        "guests left behind, 5 of 100 hosts emptied at once; bound: best of 1000 orders".to_owned(),
        Some(left as f64),
        AtMost(best as f64),
        "1",
    )
}
