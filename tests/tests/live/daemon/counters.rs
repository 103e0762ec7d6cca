//! Scripted counters: idle guests that look busy to the daemon, so that a test has a trial without loading the machine.
//!
//! Files are laid over the host's /proc/stat and each vCPU's `schedstat`. They count what a fair scheduler would give spinning vCPUs under
//! their real shares and pins, so a knob that the daemon turns through libvirt has its effect. Quotas are not modelled.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use trimtab_base::topology::CpuSet;
use trimtab_tests::testbed::proc;
use trimtab_tests::{Guest, Host};

const STEP: Duration = Duration::from_millis(10);
/// The time slices in which shares are worked out.
const SLICES: u32 = 600;

/// The counters of one host, which advance until this is dropped.
pub(crate) struct Counters(Arc<Mutex<Script>>);

struct Script {
    vcpus: Vec<Vcpu>,
    stat: File,
    /// Each CPU of the host, with its busy and idle seconds.
    cpus: Vec<(u32, [f64; 2])>,
    /// What the vCPUs wanted at the last step, and the shares that follow from it.
    last: (Vec<Option<Demand>>, Shares),
}

struct Vcpu {
    guest: String,
    is_busy: bool,
    /// Its directory in /proc, and the file with its guest's weight.
    task: PathBuf,
    weight: PathBuf,
    schedstat: File,
    /// The seconds that it has run and waited.
    seconds: [f64; 2],
}

/// What a busy vCPU asks of the scheduler.
#[derive(Clone, PartialEq)]
struct Demand {
    /// The index of its guest's first vCPU.
    guest: usize,
    weight: f64,
    cpus: CpuSet,
}

/// The part of the time that each vCPU runs and each CPU is busy.
#[derive(Debug, Default, PartialEq)]
struct Shares {
    vcpus: Vec<f64>,
    cpus: Vec<f64>,
}

impl Counters {
    /// Makes all vCPUs of these guests look busy. Must precede the daemon, which keeps its files open.
    pub(crate) fn start(host: &Host, guests: &[&Guest], cpus: &[u32]) -> Self {
        let vcpus = guests.iter().flat_map(|guest| (0..guest.spec().vcpus).map(|n| Vcpu::of(guest, n)));
        let cpus = cpus.iter().map(|cpu| (*cpu, [1.0; 2])).collect();
        let mut script =
            Script { vcpus: vcpus.collect(), stat: cover(host, "stat"), cpus, last: Default::default() };
        script.step(0.0);
        let script = Arc::new(Mutex::new(script));
        let weak = Arc::downgrade(&script);
        std::thread::spawn(move || advance(&weak));
        Self(script)
    }

    /// Lets a guest look idle from now on.
    pub(crate) fn rest(&self, guest: &Guest) {
        let mut script = self.0.lock().unwrap();
        script
            .vcpus
            .iter_mut()
            .filter(|vcpu| vcpu.guest == guest.name())
            .for_each(|vcpu| vcpu.is_busy = false);
    }
}

fn advance(script: &Weak<Mutex<Script>>) {
    // A late step would look like a change of load. This only concerns the calling thread.
    rustix::process::nice(-20).unwrap();
    let mut last = Instant::now();
    while let Some(script) = script.upgrade() {
        let since = std::mem::replace(&mut last, Instant::now());
        script.lock().unwrap().step((last - since).as_secs_f64());
        std::thread::sleep(STEP);
    }
}

/// Lays a file in memory over one of the host's /proc.
fn cover(host: &Host, path: &str) -> File {
    let own = format!("/run/ram/{}", path.replace('/', "-"));
    let file = File::create(format!("/proc/{}/root{own}", host.init_pid())).unwrap();
    host.exec(&["mount", "--bind", &own, &format!("/proc/{path}")]).unwrap();
    file
}

impl Script {
    fn step(&mut self, seconds: f64) {
        let demand = |vcpu: &Vcpu| vcpu.demand(self.vcpus.iter().position(|it| it.guest == vcpu.guest)?);
        let demands: Vec<_> = self.vcpus.iter().map(demand).collect();
        if demands != self.last.0 {
            let shares = share(&demands, &self.cpus.iter().map(|(cpu, _)| *cpu).collect::<Vec<_>>());
            self.last = (demands, shares);
        }
        let (demands, shares) = &self.last;
        let add =
            |to: &mut [f64; 2], share: f64| *to = [to[0] + seconds * share, to[1] + seconds * (1.0 - share)];
        for ((vcpu, demand), share) in self.vcpus.iter_mut().zip(demands).zip(&shares.vcpus) {
            if demand.is_some() {
                add(&mut vcpu.seconds, *share);
            }
            // Of fixed width, so that the files never have to be truncated under their reader. A slice lasts 4 ms.
            let ([run, wait], slices) = (vcpu.seconds.map(|seconds| seconds * 1e9), vcpu.seconds[0] * 250.0);
            vcpu.schedstat
                .write_all_at(format!("{run:016.0} {wait:016.0} {slices:09.0}\n").as_bytes(), 0)
                .unwrap();
        }
        let mut stat = String::from("cpu  0 0 0 0 0 0 0 0 0 0\n");
        for ((cpu, times), share) in self.cpus.iter_mut().zip(&shares.cpus) {
            add(times, *share);
            stat +=
                &format!("cpu{cpu} {:09.0} 0 0 {:09.0} 0 0 0 0 0 0\n", times[0] * 100.0, times[1] * 100.0);
        }
        self.stat.write_all_at(format!("{stat}intr 0\n").as_bytes(), 0).unwrap();
    }
}

impl Vcpu {
    fn of(guest: &Guest, number: u32) -> Self {
        let task = proc::vcpu_task(guest.qemu_pid().unwrap(), number).unwrap();
        let inside = |field| proc::status(&task, field).unwrap().rsplit('\t').next().unwrap().to_owned();
        let schedstat =
            cover(guest.host(), &format!("{}/task/{}/schedstat", inside("NStgid"), inside("NSpid")));
        // A vCPU has a cgroup of its own, below its guest's.
        let group = proc::cpu_group(&task).unwrap();
        let weight = ["cpu.weight", "cpu.shares"].map(|name| group.with_file_name(name));
        let weight = weight.into_iter().find(|file| file.exists()).unwrap();
        Self { guest: guest.name().to_owned(), is_busy: true, task, weight, schedstat, seconds: [1.0; 2] }
    }

    /// `None` if it rests, is stopped or has ended.
    fn demand(&self, guest: usize) -> Option<Demand> {
        proc::status(&self.task, "State").filter(|state| self.is_busy && !state.starts_with('T'))?;
        let weight = fs::read_to_string(&self.weight).ok()?.trim().parse().ok()?;
        Some(Demand { guest, weight, cpus: proc::status(&self.task, "Cpus_allowed_list")?.parse().ok()? })
    }
}

/// Gives each slice of each CPU to the guest that has had least for its weight, and there to the vCPU that has had least.
fn share(demands: &[Option<Demand>], cpus: &[u32]) -> Shares {
    let mut shares = Shares { vcpus: vec![0.0; demands.len()], cpus: vec![0.0; cpus.len()] };
    let (mut had, slice) = (vec![0.0; demands.len()], 1.0 / f64::from(SLICES));
    for _ in 0..SLICES {
        let mut waiting: Vec<_> = (0..).zip(demands).filter_map(|(n, it)| Some((n, it.as_ref()?))).collect();
        for (at, cpu) in cpus.iter().enumerate() {
            let key = |(n, demand): &(usize, &Demand)| (had[demand.guest], shares.vcpus[*n]);
            let allowed = waiting.iter().filter(|(_, demand)| demand.cpus.contains(*cpu));
            let Some(&(n, demand)) = allowed.min_by(|a, b| key(a).partial_cmp(&key(b)).unwrap()) else {
                continue;
            };
            waiting.retain(|(other, _)| *other != n);
            had[demand.guest] += 1.0 / demand.weight;
            shares.vcpus[n] += slice;
            shares.cpus[at] += slice;
        }
    }
    shares
}

#[test]
fn shares_follow_weights_and_pins() {
    let busy = |guest, weight, cpus: &str| Some(Demand { guest, weight, cpus: cpus.parse().unwrap() });
    let percent = |shares: Vec<f64>| shares.iter().map(|share| (100.0 * share).round()).collect::<Vec<_>>();
    let crowded = share(&[busy(0, 300.0, "0"), busy(1, 100.0, "0"), busy(1, 100.0, "0"), None], &[0, 1]);
    assert!(
        percent(crowded.vcpus).iter().zip([75.0, 12.5, 12.5, 0.0]).all(|(is, due)| (is - due).abs() < 1.0)
    );
    assert_eq!(percent(crowded.cpus), [100.0, 0.0]);
    // A vCPU cannot use more than one CPU, whatever its weight.
    let spread = share(&[busy(0, 900.0, "0-1"), busy(1, 100.0, "0-1"), busy(2, 100.0, "0-1")], &[0, 1]);
    assert_eq!(percent(spread.vcpus), [100.0, 50.0, 50.0]);
}
