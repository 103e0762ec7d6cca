//! The tuned arm of a pair, by a new daemon with an empty journal. The measurement never overlaps a trial, so only kept changes count.

use super::Result;
use super::paired::SETTLE;
use crate::Host;
use crate::testbed::wait_for;
use crate::trimtab::{Decision, HeldBack, Start, Trimtab};
use std::time::{Duration, Instant};

/// What a daemon has done up to the end of a measurement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tuned {
    /// All decisions up to the end of the window, newest first.
    pub decisions: Vec<Decision>,
    /// Ids of the decisions in force when the window began.
    pub in_force: Vec<u64>,
    /// Time from the daemon's start to its first kept decision.
    pub first_kept: Option<Duration>,
    /// Time the daemon was given before the measurement.
    pub waited: Duration,
    /// The daemon's diagnosis of each guest at that point.
    pub seen: Vec<HeldBack>,
}

impl Tuned {
    /// Describes the decisions in force during the measurement.
    pub fn in_force(&self) -> String {
        let named = self.decisions.iter().rev().filter(|d| self.in_force.contains(&d.id)).map(|d| {
            let until = if d.verdict == "kept" { "" } else { " (taken back within the window)" };
            format!("#{} {}{until}", d.id, d.to)
        });
        let named: Vec<String> = named.collect();
        if named.is_empty() { "nothing".to_owned() } else { named.join(", ") }
    }
}

/// How long the daemon may tune before the result is measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Patience {
    /// Longest wait for decisions.
    pub tuning: Duration,
    /// Tuning has settled once a decision is kept and no trial has run for this long.
    pub quiet: Duration,
    /// After `tuning`: longest wait for the verdict on a trial that is still open.
    pub verdict: Duration,
}

/// A daemon that has tuned, and is paused while its guests are measured.
pub struct Tuning {
    trimtab: Trimtab,
    tuned: Tuned,
}

impl Tuning {
    /// Starts a daemon in `enforce` with the state directory `name`, and lets it settle. `wait` passes the time between two looks at it.
    pub fn settle(
        host: &Host,
        name: &str,
        guests: &[&str],
        patience: Patience,
        mut wait: impl FnMut() -> Result<()>,
    ) -> Result<Self> {
        let (start, state_dir) = (Instant::now(), Some(host.dir().join(name)));
        let trimtab = Trimtab::start(host, &Start { state_dir, ..Start::mode("enforce") })?;
        let (mut tuned, mut quiet_since) = (Tuned::default(), Instant::now());
        loop {
            wait()?;
            let decisions = trimtab.decisions()?;
            tuned.waited = start.elapsed();
            if open(&decisions) {
                quiet_since = Instant::now();
            }
            if kept(&decisions).next().is_some() {
                tuned.first_kept.get_or_insert(tuned.waited);
            }
            let is_settled = tuned.first_kept.is_some() && quiet_since.elapsed() >= patience.quiet;
            let grace = if open(&decisions) { patience.verdict } else { Duration::ZERO };
            if is_settled || tuned.waited >= patience.tuning + grace {
                break;
            }
        }
        tuned.seen = guests.iter().map(|name| trimtab.held_back(name)).collect::<Result<_, _>>()?;
        tuned.in_force = hold_still(&trimtab)?;
        Ok(Self { trimtab, tuned })
    }

    /// Restores the knobs and stops the daemon.
    pub fn end(self) -> Result<Tuned> {
        let decisions = self.trimtab.decisions()?;
        self.trimtab.restore()?;
        self.trimtab.stop()?;
        Ok(Tuned { decisions, ..self.tuned })
    }
}

fn open(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| d.verdict == "pending")
}

fn kept(decisions: &[Decision]) -> impl Iterator<Item = u64> {
    decisions.iter().filter(|d| d.verdict == "kept").map(|d| d.id)
}

/// Pauses the daemon, which reverts any open trial, and returns the ids of the decisions still in force.
fn hold_still(trimtab: &Trimtab) -> Result<Vec<u64>> {
    trimtab.ctl(&["pause"])?;
    let decisions = wait_for("the end of the open trial", Duration::from_secs(20), || {
        let decisions = trimtab.decisions().map_err(|e| e.to_string())?;
        if open(&decisions) { Err("a decision is pending".to_owned()) } else { Ok(decisions) }
    })?;
    std::thread::sleep(SETTLE);
    Ok(kept(&decisions).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decision(id: u64, verdict: &str) -> Decision {
        Decision {
            id,
            time: String::new(),
            guest: "writer".into(),
            knob: "priority".into(),
            from: String::new(),
            to: format!("cpu.shares={id}"),
            changes: Vec::new(),
            why: String::new(),
            expected: 0.1,
            before: None,
            after: None,
            verdict: verdict.into(),
            outcome: String::new(),
            closed: None,
        }
    }

    #[test]
    fn in_force_is_what_was_kept_when_the_window_began() {
        let decisions = vec![decision(3, "kept"), decision(2, "reverted"), decision(1, "kept")];
        let tuned = |in_force| Tuned { decisions: decisions.clone(), in_force, ..Tuned::default() };
        assert_eq!(tuned(vec![]).in_force(), "nothing");
        assert_eq!(
            tuned(vec![2, 1]).in_force(),
            "#1 cpu.shares=1, #2 cpu.shares=2 (taken back within the window)"
        );
    }
}
