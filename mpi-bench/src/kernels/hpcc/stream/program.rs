//! Stand-alone STREAM 5.10: threads instead of MPI ranks, and STREAM's output.

use std::fmt::Write as _;
use std::sync::Barrier;
use std::time::Instant;

use super::loops::{Loops, plain};
use super::{BYTES, TOLERANCE, error, expected, initialise, operation};
use crate::crew::{Binding, bind};
use crate::error::{Error, Result};
use crate::linalg::max_or_nan;
use crate::memory::{Array, Pages};
use crate::print::scientific;
use crate::threads::run_parallel;

const SCALAR: f64 = 3.0;
const RULE: &str = "-------------------------------------------------------------\n";

/// The original's compile-time settings and thread count.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// STREAM_ARRAY_SIZE, at least 1.
    pub elements: usize,
    /// NTIMES, at least 2.
    pub times: usize,
    /// OMP_NUM_THREADS, at least 1.
    pub threads: usize,
}

/// Seconds of the four operations in each round, and the average relative error of the worst vector.
struct Measured {
    rounds: Vec<[f64; 4]>,
    error: f64,
}

impl Settings {
    /// Checks that the run fits into `free` bytes; otherwise Linux would overcommit and kill it later.
    ///
    /// # Errors
    /// A usage error that names the setting.
    pub fn check(&self, free: u64) -> Result<()> {
        for (name, value, bytes) in [
            ("STREAM_ARRAY_SIZE", self.elements, 3 * size_of::<f64>()),
            ("NTIMES", self.times, size_of::<Round>()),
        ] {
            let need = value.saturating_mul(bytes) as u64;
            if need > free {
                let (need, free) = (need >> 20, free >> 20);
                return Err(Error::Usage(format!(
                    "-D {name}={value}: needs {need} MiB, {free} MiB are free"
                )));
            }
        }
        Ok(())
    }
}

/// The banner printed before the run.
#[must_use]
pub fn banner(settings: &Settings) -> String {
    let Settings { elements, times, threads } = settings;
    let mib = *elements as f64 * 8.0 / 1_048_576.0;
    let memory = |mib: f64| format!("{mib:.1} MiB (= {:.1} GiB).", mib / 1024.0);
    format!(
        "{RULE}STREAM version $Revision: 5.10 $, as trimtab-bench {} runs it\n{RULE}\
         This system uses 8 bytes per array element.\n{RULE}\
         Array size = {elements} (elements), Offset = 0 (elements)\nMemory per array = {}\nTotal memory required = {}\n\
         Each kernel will be executed {times} times.\n{RULE}\
         Number of Threads requested = {threads}\nNumber of Threads counted = {threads}\n{RULE}",
        env!("CARGO_PKG_VERSION"),
        memory(mib),
        memory(3.0 * mib),
    )
}

/// Runs STREAM and returns its table, and whether the results verified. Unverified results are shown as NaN.
///
/// # Errors
/// Not enough memory.
pub fn run(settings: &Settings) -> Result<(String, bool)> {
    let Measured { rounds, error } = measure(settings)?;
    let valid = error <= TOLERANCE;
    let mut text = "Function    Best Rate MB/s  Avg time     Min time     Max time\n".to_owned();
    for (which, name) in ["Copy:", "Scale:", "Add:", "Triad:"].iter().enumerate() {
        let counted = rounds[1..].iter().map(|round| if valid { round[which] } else { f64::NAN });
        let least = counted.clone().fold(f64::INFINITY, f64::min);
        let most = counted.clone().fold(0.0, f64::max);
        let mean = counted.sum::<f64>() / (rounds.len() - 1) as f64;
        let rate = if valid { 1e-6 * BYTES[which] * settings.elements as f64 / least } else { f64::NAN };
        let _ = writeln!(text, "{name:<11}{rate:>12.1}  {mean:>11.6}  {least:>11.6}  {most:>11.6}");
    }
    let limit = scientific(TOLERANCE, 6);
    let verdict = match valid {
        true => format!("Solution Validates: avg error less than {limit} on all three arrays"),
        false => format!("Failed Validation: avg error {} is above {limit}", scientific(error, 6)),
    };
    Ok((format!("{text}{RULE}{verdict}\n{RULE}"), valid))
}

/// Runs the threads. Each first touches its own slice of the vectors, for NUMA placement.
fn measure(settings: &Settings) -> Result<Measured> {
    let vector = || Array::untouched(settings.elements, Pages::Default);
    let (mut a, mut b, mut c) = (vector()?, vector()?, vector()?);
    let share = settings.elements.div_ceil(settings.threads);
    let barrier = Barrier::new(settings.elements.div_ceil(share));
    let parts = a.chunks_mut(share).zip(b.chunks_mut(share)).zip(c.chunks_mut(share));
    let clock = Instant::now();
    let (binding, barrier) = (Binding::from_environment(), &barrier);
    let job = |(thread, ((a, b), c))| {
        let cpus = if binding.is_asked() { binding.of(thread, settings.threads) } else { Vec::new() };
        move || {
            bind(&cpus);
            part([a, b, c], settings.times, barrier, clock)
        }
    };
    let threads: Vec<(Vec<Round>, [f64; 3])> = run_parallel(parts.enumerate().map(job))?;
    let relative = (0..3).map(|at| {
        let sum: f64 = threads.iter().map(|(_, errors)| errors[at]).sum();
        sum / settings.elements as f64 / expected(settings.times, SCALAR)[at]
    });
    let error = relative.fold(0.0, max_or_nan);
    let seconds =
        |round: usize, which: usize| overall_seconds(threads.iter().map(|(rounds, _)| rounds[round][which]));
    let rounds = (0..settings.times).map(|round| std::array::from_fn(|which| seconds(round, which)));
    Ok(Measured { rounds: rounds.collect(), error })
}

/// Time from the first start to the last end. Threads that share a CPU may not overlap at all.
fn overall_seconds(parts: impl Iterator<Item = [f64; 2]>) -> f64 {
    let span = |[begin, end]: [f64; 2], [from, to]: [f64; 2]| [begin.min(from), end.max(to)];
    let [begin, end] = parts.fold([f64::INFINITY, 0.0], span);
    end - begin
}

/// When a thread began and ended its part of the four operations.
type Round = [[f64; 2]; 4];

/// One thread's work on its slice of a, b and c. Returns its times and each vector's error.
fn part(
    [a, b, c]: [&mut [f64]; 3],
    times: usize,
    barrier: &Barrier,
    clock: Instant,
) -> (Vec<Round>, [f64; 3]) {
    initialise([a, b, c]);
    let loops = Loops::fastest(&plain(), |loops, which| operation(loops, which, [a, b, c], SCALAR));
    initialise([a, b, c]);
    let mut rounds = vec![[[0.0; 2]; 4]; times];
    for round in &mut rounds {
        for (which, [begin, end]) in round.iter_mut().enumerate() {
            barrier.wait();
            *begin = clock.elapsed().as_secs_f64();
            operation(&loops, which, [a, b, c], SCALAR);
            *end = clock.elapsed().as_secs_f64();
        }
    }
    let [of_a, of_b, of_c] = expected(times, SCALAR);
    (rounds, [error(a, of_a), error(b, of_b), error(c, of_c)])
}

#[cfg(test)]
mod tests {
    use super::{Settings, banner, overall_seconds, run};

    #[test]
    fn an_operation_lasts_until_the_last_thread_is_done() {
        assert_eq!(overall_seconds([[2.0, 3.0], [1.0, 1.5], [4.0, 6.0]].into_iter()), 5.0);
    }

    #[test]
    fn what_needs_more_memory_than_there_is_is_named() {
        let checked = |elements, times| Settings { elements, times, threads: 2 }.check(96 << 30);
        assert!(checked(1 << 32, 10).is_ok());
        for (elements, times, named) in [
            ((1 << 32) + 1, 10, "STREAM_ARRAY_SIZE=4294967297: needs 98304 MiB"),
            (usize::MAX, 10, "STREAM_ARRAY_SIZE="),
            (1, usize::MAX, "NTIMES="),
        ] {
            let error = checked(elements, times).expect_err(named).to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn the_table_on_any_number_of_threads() {
        for (elements, threads) in [(1, 1), (10, 4), (1000, 3)] {
            let settings = Settings { elements, times: 10, threads };
            assert!(banner(&settings).contains(&format!("\nArray size = {elements} (elements), Offset")));
            let (text, is_valid) = run(&settings).expect("memory");
            assert!(is_valid);
            let rates = text.lines().filter(|line| {
                let words: Vec<&str> = line.split_whitespace().collect();
                words.len() == 5
                    && words[1..].iter().all(|word| word.parse::<f64>().is_ok_and(f64::is_finite))
            });
            assert_eq!(rates.count(), 4, "{text}");
            assert!(
                text.contains("Solution Validates: avg error less than 1.000000e-13 on all three"),
                "{text}"
            );
        }
    }
}
