//! Synthetic trials: a guest's work with autocorrelated noise and phases, and a change of known size, switched and judged as the engine does.

use trimtab_tuner::config::PolicyConfig;
use trimtab_tuner::trial::{
    Criteria, FIRST_PAIRS, Judgement, Pair, block_mean, judge, look_confidence, look_due,
};

/// One kind of trial.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kind {
    /// True relative gain.
    pub(crate) gain: f64,
    /// Relative standard deviation of one tick.
    pub(crate) noise: f64,
    /// Lag-1 autocorrelation.
    pub(crate) rho: f64,
    /// Whether the load has phases of 30 s to 10 min, between half and twice its usual level.
    pub(crate) has_phases: bool,
}

/// The results of many trials of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) trials: u32,
    pub(crate) kept: u32,
    /// Sum of the ticks until the verdict.
    pub(crate) ticks: u32,
}

impl Tally {
    pub(crate) fn kept_rate(&self) -> f64 {
        f64::from(self.kept) / f64::from(self.trials)
    }
}

/// xorshift64* with Box-Muller: the same numbers on every machine.
pub(crate) struct Normal(u64);

impl Normal {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }
    fn uniform(&mut self) -> f64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        ((self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11) as f64 + 0.5) / (1u64 << 53) as f64
    }
    fn next(&mut self) -> f64 {
        (-2.0 * self.uniform().ln()).sqrt() * (std::f64::consts::TAU * self.uniform()).cos()
    }
}

/// The work of a guest, tick by tick.
struct Load<'r> {
    kind: Kind,
    random: &'r mut Normal,
    noise: f64,
    /// The level of the present phase, and the ticks that are left of it.
    phase: (f64, f64),
    is_on: bool,
    ticks: u32,
}

impl Load<'_> {
    fn tick(&mut self) -> f64 {
        let Kind { gain, noise, rho, has_phases } = self.kind;
        self.ticks += 1;
        self.noise = rho * self.noise + (1.0 - rho * rho).sqrt() * self.random.next();
        self.phase.1 -= 1.0;
        if has_phases && self.phase.1 <= 0.0 {
            self.phase = (0.5 * 4f64.powf(self.random.uniform()), 30.0 * 20f64.powf(self.random.uniform()));
        }
        self.phase.0 * (1.0 + noise * self.noise) * if self.is_on { 1.0 + gain } else { 1.0 }
    }

    /// A block of two ticks, after one for settling if the change is switched.
    fn block(&mut self, is_on: bool) -> (f64, f64) {
        if std::mem::replace(&mut self.is_on, is_on) != is_on {
            self.tick();
        }
        block_mean(&[self.tick(), self.tick()])
            .map_or((0.0, 0.0), |(mean, noise)| (mean, noise.unwrap_or(0.0)))
    }
}

/// Runs `trials` trials of one kind under the default configuration.
pub(crate) fn run(kind: Kind, trials: u32, random: &mut Normal) -> Tally {
    let PolicyConfig { trial: config, arbiter, .. } = PolicyConfig::default();
    let mut tally = Tally { trials, ..Tally::default() };
    let mut load = Load { kind, random, noise: 0.0, phase: (1.0, 0.0), is_on: false, ticks: 0 };
    for _ in 0..trials {
        // The load runs on between trials.
        load.is_on = false;
        (0..10).for_each(|_| _ = load.tick());
        load.ticks = 0;
        let (mut pairs, mut looks) = (Vec::new(), 0);
        let judgement = loop {
            let is_on_first = !pairs.is_empty() && load.random.uniform() < 0.5;
            let (first, second) = (load.block(is_on_first), load.block(!is_on_first));
            let (off, on) = if is_on_first { (second, first) } else { (first, second) };
            pairs.push(Pair { off: off.0, on: on.0, noise: Some(off.1 + on.1) });
            let measured_ms = pairs.len() as u64 * config.after_ms / FIRST_PAIRS as u64;
            let Some(last_look) = look_due(measured_ms, looks, &config) else { continue };
            looks += 1;
            let (min_gain, confidence) = (arbiter.min_gain_pct / 100.0, look_confidence(&config));
            match judge(&pairs, &Criteria { min_gain, confidence, last_look, undoes: false, was_kept: false })
            {
                Some((Judgement::Undecided, _)) => {}
                judged => break judged.map(|(judgement, _)| judgement),
            }
        };
        tally.kept += u32::from(judgement == Some(Judgement::Keep));
        tally.ticks += load.ticks;
    }
    tally
}
