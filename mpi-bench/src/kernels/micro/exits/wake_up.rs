//! Wake-up: two threads pass a number back and forth through pipes, and each sleeps until its turn. Between two vCPUs that takes an
//! interrupt, and the host has to run a vCPU that has halted, which its halt polling shortens. On one CPU nothing leaves the guest.

use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};

use super::cpus::{Cpus, move_to};
use super::window::{SECONDS, Window};
use crate::error::{Error, Result};
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Param, Reading, Spec, Variant, facts, param};
use crate::setup::Setup;
use crate::team::Team;
use crate::threads::run_parallel;

const CPUS: Param = param("cpus", "CPUs of the two threads (default 2; 1 on a machine with one CPU)");

/// The wake-up kernel.
pub(super) struct WakeUp {
    window: Window,
    cpus: Cpus,
    /// Of each measurement, the round trips and the number that came back last.
    games: Vec<(u64, u64)>,
}

fn failed(error: &io::Error) -> Error {
    Error::Environment(format!("wake-up: a pipe has failed: {error}"))
}

/// A thread's ends of the two pipes. Dropping them ends the other thread.
struct End {
    from: PipeReader,
    to: PipeWriter,
}

impl End {
    fn pair() -> io::Result<[Self; 2]> {
        let (there, back) = (io::pipe()?, io::pipe()?);
        Ok([Self { from: back.0, to: there.1 }, Self { from: there.0, to: back.1 }])
    }

    /// Sends a number, and sleeps until one comes.
    fn pass(&mut self, number: u64) -> io::Result<u64> {
        self.to.write_all(&number.to_ne_bytes())?;
        self.receive()
    }

    fn receive(&mut self) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.from.read_exact(&mut bytes).map(|()| u64::from_ne_bytes(bytes))
    }

    /// Answers each number with the next, until the other thread has gone.
    fn answer(mut self) {
        let mut got = self.receive();
        while let Ok(number) = got {
            got = self.pass(number + 1);
        }
    }
}

/// The seconds for a wake-up, the round trips, and the last number.
fn play(window: Window, cpus: [usize; 2]) -> Result<(f64, (u64, u64))> {
    let ends = End::pair().map_err(|error| failed(&error))?;
    let players = ends.into_iter().zip(cpus).enumerate().map(|(at, (mut end, cpu))| {
        move || {
            move_to(cpu)?;
            if at > 0 {
                end.answer();
                return Ok(None);
            }
            let mut pass = |number| end.pass(number).map_err(|error| failed(&error));
            // The first answer shows that the other thread has arrived on its CPU.
            let mut number = pass(0)?;
            let done = window.fill(|_| pass(number).map(|next| number = next))?;
            Ok(Some((done.each_s / 2.0, (done.count + 1, number))))
        }
    });
    // If the second thread fails, the first only sees a closed pipe.
    let results = run_parallel(players)?.into_iter().rev().collect::<Result<Vec<_>>>()?;
    Ok(results.into_iter().flatten().next().expect("the first thread has a result"))
}

impl Kernel for WakeUp {
    const SPEC: Spec = Spec {
        name: "wake-up",
        family: Family::Micro,
        summary: "time to wake a sleeping thread on another CPU, and on the same",
        source: "half of a pipe's round trip, as in lmbench's lat_pipe",
        variants: &[Variant::Mpi],
        min_ranks: 1,
        metrics: &[Metric::cost("latency", "us"), Metric::cost("same_cpu", "us")],
        params: &[SECONDS, CPUS],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        Ok(Self { cpus: Cpus::of(setup, CPUS, 2)?, window: Window::of(setup)?, games: Vec::new() })
    }

    fn params(&self) -> Facts {
        self.cpus.params().into_iter().chain(facts! { "seconds": self.window.seconds }).collect()
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        let Cpus { own, ref others, .. } = self.cpus;
        self.cpus.on_each_node(team, || {
            let apart = play(self.window, [own, *others.first().unwrap_or(&own)])?;
            let together = play(self.window, [own, own])?;
            self.games = vec![apart.1, together.1];
            Ok([apart.0, together.0])
        })
    }

    fn verify(&mut self, team: &Team) -> Result<Check> {
        let wrong = self.games.iter().filter(|(trips, number)| trips != number).count();
        Ok(Check::exact("counts of the answers", team.sum_u64(wrong as u64)))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        vec![Reading::new("latency", 1e6 * lap.0[0]), Reading::new("same_cpu", 1e6 * lap.0[1])]
    }

    fn corrupt(&mut self, _team: &Team) {
        self.games.iter_mut().for_each(|(_, number)| *number ^= 1);
    }
}
