//! Unmapping: one thread maps a page, writes to it and unmaps it, while other threads of the process compute on other CPUs. Linux must
//! then interrupt each of those to flush its TLB (a shootdown), and wait for it. In a guest those interrupts pass through the host.

use std::hint::black_box;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rustix::param::page_size;

use super::cpus::{Cpus, move_to};
use super::window::{SECONDS, Window};
use crate::error::{Error, Result};
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Param, Reading, Spec, Variant, facts, param};
use crate::setup::Setup;
use crate::team::Team;
use crate::threads::run_parallel;

const CPUS: Param =
    param("cpus", "most CPUs, with a thread on each (default: those of all ranks of the node)");

/// The unmapping kernel.
pub(super) struct Unmap {
    window: Window,
    cpus: Cpus,
    /// Of each measurement, the pages and the sum of what was read from them.
    sums: Vec<(u64, u64)>,
}

fn failed(action: &str) -> Error {
    Error::Environment(format!("unmap: cannot {action} a page: {}", std::io::Error::last_os_error()))
}

/// Maps a page, writes 1 to two words and unmaps it. Returns what the first held after its write plus what the second held before: 1,
/// unless the page is an old one.
fn use_a_page() -> Result<u64> {
    let (access, kind) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: an anonymous private mapping at an address of the kernel's choice touches no existing memory. Both words lie in it, and
    // nothing refers to it afterwards.
    unsafe {
        let page = libc::mmap(std::ptr::null_mut(), page_size(), access, kind, -1, 0);
        if page == libc::MAP_FAILED {
            return Err(failed("map"));
        }
        let (first, second) = (page.cast::<u64>(), page.cast::<u64>().add(1));
        // Reading first would fault twice.
        first.write_volatile(1);
        let sum = first.read_volatile().wrapping_add(second.read_volatile());
        second.write_volatile(1);
        if libc::munmap(page, page_size()) == 0 { Ok(sum) } else { Err(failed("unmap")) }
    }
}

/// The seconds for a page on the CPU `own` beside a busy thread on each of `others`, the pages, and their sum.
fn beside(window: Window, own: usize, others: &[usize]) -> Result<(f64, (u64, u64))> {
    let cpus = [&[own], others].concat();
    let (running, is_over) = (&AtomicUsize::new(0), &AtomicBool::new(false));
    let threads = cpus.iter().map(|&cpu| {
        move || {
            let moved = move_to(cpu);
            running.fetch_add(1, Ordering::Relaxed);
            if cpu != own {
                // Not `spin_loop`, whose instruction can itself leave a guest.
                while !black_box(is_over.load(Ordering::Relaxed)) {}
                return moved.map(|()| None);
            }
            while running.load(Ordering::Relaxed) <= others.len() {
                std::thread::yield_now();
            }
            let mut sum = 0u64;
            let done =
                moved.and_then(|()| window.fill(|_| use_a_page().map(|it| sum = sum.wrapping_add(it))));
            is_over.store(true, Ordering::Relaxed);
            done.map(|done| Some((done.each_s, (done.count, sum))))
        }
    });
    let results = run_parallel(threads)?.into_iter().collect::<Result<Vec<_>>>()?;
    Ok(results[0].expect("the first thread has a result"))
}

impl Kernel for Unmap {
    const SPEC: Spec = Spec {
        name: "unmap",
        family: Family::Micro,
        summary: "time to map, touch and unmap a page, beside busy threads and alone",
        source: "TLB shootdowns by munmap",
        variants: &[Variant::Mpi],
        min_ranks: 1,
        metrics: &[Metric::cost("beside_threads", "us"), Metric::cost("alone", "us")],
        params: &[SECONDS, CPUS],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        Ok(Self { cpus: Cpus::of(setup, CPUS, usize::MAX)?, window: Window::of(setup)?, sums: Vec::new() })
    }

    fn params(&self) -> Facts {
        self.cpus.params().into_iter().chain(facts! { "seconds": self.window.seconds }).collect()
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        self.cpus.on_each_node(team, || {
            let alone = beside(self.window, self.cpus.own, &[])?;
            let among = beside(self.window, self.cpus.own, &self.cpus.others)?;
            self.sums = vec![among.1, alone.1];
            Ok([among.0, alone.0])
        })
    }

    fn verify(&mut self, team: &Team) -> Result<Check> {
        let wrong = self.sums.iter().filter(|(pages, sum)| pages != sum).count();
        Ok(Check::exact("sums over the new pages", team.sum_u64(wrong as u64)))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        vec![Reading::new("beside_threads", 1e6 * lap.0[0]), Reading::new("alone", 1e6 * lap.0[1])]
    }

    fn corrupt(&mut self, _team: &Team) {
        self.sums.iter_mut().for_each(|(_, sum)| *sum ^= 1);
    }
}
