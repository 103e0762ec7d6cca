//! Draws a sequence from a seed: the host at its start, and what then happens.
//!
//! Ticks are what costs time. So most sequences are short, and get their changed knobs from rules and from an earlier daemon's records.
//! A few wait for a real trial, for its verdict or for a check on probation before the trouble begins.

use super::host::{Event, Failure, Fault, Guest, Incident, Target, VCPUS, default_of, disk, id};
use super::load::{Load, SERVICE};
use super::oracle::recorded;
use crate::config::Config;
use crate::control_loop::tests::decision;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::time::Duration;
use trimtab_base::topology::CpuSet;
use trimtab_tuner::control::gang::{QUOTA, RESERVATION};
use trimtab_tuner::control::placement::{EMULATOR, vcpu};
use trimtab_tuner::control::priority::{self, SHARES};
use trimtab_tuner::decision::{Decision, Mode, Step};
use trimtab_tuner::knob::{Knob, KnobValue, Name};
use trimtab_tuner::rules::Rule;

/// Shares that only rules set.
pub(super) const RULE_WEIGHTS: [u32; 2] = [3_001, 3_502];

/// The values of the one rule, which is for `g0` or for all guests.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RuleValues {
    is_for_all: bool,
    weight: Option<u32>,
    cpu_max: Option<f64>,
    disk_mb_per_s: Option<f64>,
}

impl RuleValues {
    pub(super) fn apply(self, config: &mut Config) {
        let Self { is_for_all, weight, cpu_max, disk_mb_per_s } = self;
        config.rules.clear();
        if weight.is_some() || cpu_max.is_some() || disk_mb_per_s.is_some() {
            let guests = if is_for_all { "*" } else { "g0" }.parse().unwrap();
            config
                .rules
                .insert(Name::new("r"), Rule { guests, weight, cpu_max, disk_mb_per_s, ..Rule::default() });
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    Mode(Mode),
    Pause,
    PauseAndRestore,
    Resume,
    /// Reverts the newest decision.
    Revert,
    Restore(Option<usize>),
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    Wait(Duration),
    /// Waits for one of these states, but for at most so many ticks.
    Await(&'static [&'static str], u32),
    Now(Event),
    /// The event happens after so many further calls of a writer.
    Arm(u32, Event),
    Reload(RuleValues),
    Ask(Command),
    /// A final stop, or the first half of a restart.
    Stop {
        is_final: bool,
    },
    /// `trimtabd --restore`, if no daemon runs.
    RestoreAll,
    /// Starts a daemon, if none runs.
    Start,
}

pub(super) struct Script {
    pub(super) guests: Vec<Guest>,
    pub(super) journal: Vec<Decision>,
    pub(super) config: Config,
    pub(super) latency: Duration,
    pub(super) actions: Vec<Action>,
    /// Whether `--restore=temporary` follows each exit, bit by bit.
    pub(super) cleanups: u64,
    /// In the end the daemon has to restore everything, and not `trimtabd --restore`.
    pub(super) ends_by_command: bool,
}

fn config(after_command_ms: u64) -> Config {
    let mut config = Config::default();
    config.policy.mode = Mode::Enforce;
    let (arbiter, trial) = (&mut config.policy.arbiter, &mut config.policy.trial);
    (arbiter.hold_ms, arbiter.cool_down_ms, arbiter.decisions_per_min) = (0, 0, 60);
    (arbiter.floor_pct, arbiter.backoff_first_ms, arbiter.after_command_ms) = (70.0, 5_000, after_command_ms);
    (trial.before_ms, trial.settle_ms, trial.after_ms, trial.confidence_pct) = (4_000, 1_000, 3_000, 60.0);
    config.policy.identify.window_ms = 3_000;
    config
}

/// Gives a guest these values, and the record that an earlier daemon would have left.
fn tune(guest: &mut Guest, values: &[(Knob, KnobValue)], is_lasting: bool) {
    let mut xml = "<held cpu-groups=\"v1\">".to_owned();
    for (knob, value) in values {
        let (original, set) = (recorded(&default_of(*knob)), recorded(value));
        let back = if is_lasting { String::new() } else { format!(" restore-to=\"{original}\"") };
        xml += &format!("<knob name=\"{knob}\" original=\"{original}\" set=\"{set}\"{back}/>");
        guest.knobs.get_mut(knob).unwrap().value = value.clone();
    }
    guest.record = Some(xml + "</held>");
}

const GANG: &str = "<job gang='yes'>mpi</job><exclude>placement</exclude>";
const INDEPENDENT: &str = "<vcpus independent='yes'/>";
const TRIED: &[&str] = &["a gang is tried", "shares or pins are tried"];
pub(super) const KEPT: &[&str] = &["a gang is kept", "shares or pins are kept"];
const CHECKED: &[&str] = &["a gang is checked", "shares or pins are checked"];

struct Dice {
    rng: StdRng,
    guests: usize,
    /// The knob by which a gang takes turns: its quota, or on a host with the helper its reservation.
    limit: Knob,
    /// The knobs that are most likely to be changed.
    focus: Vec<Knob>,
    rule: RuleValues,
    actions: Vec<Action>,
}

impl Dice {
    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.rng.random_range(0..from.len())].clone()
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    fn guest(&mut self) -> usize {
        if self.chance(60) { 0 } else { self.rng.random_range(0..self.guests) }
    }

    fn knob(&mut self) -> Knob {
        let all = [SHARES, QUOTA, disk(0), disk(1), vcpu(0), vcpu(VCPUS - 1), EMULATOR];
        if !self.focus.is_empty() && self.chance(75) {
            self.pick(&self.focus.clone())
        } else {
            self.pick(&all)
        }
    }

    fn wait(&mut self, ms: std::ops::Range<u64>) {
        self.actions.push(Action::Wait(Duration::from_millis(self.rng.random_range(ms))));
    }

    /// Changes one value of the rule, or removes them all.
    fn change_rule(&mut self) -> RuleValues {
        let other = |now: Option<f64>, values: [f64; 2]| Some(values[usize::from(now == Some(values[0]))]);
        let knob = if self.rule.cpu_max.is_some() && self.chance(40) {
            QUOTA
        } else {
            self.pick(&[SHARES, QUOTA, disk(0)])
        };
        let is_removed = self.chance(15);
        let rule = &mut self.rule;
        match knob {
            _ if is_removed => *rule = RuleValues { is_for_all: rule.is_for_all, ..RuleValues::default() },
            _ if knob == SHARES => {
                rule.weight = Some(RULE_WEIGHTS[usize::from(rule.weight == Some(RULE_WEIGHTS[0]))]);
            }
            _ if knob == QUOTA => rule.cpu_max = other(rule.cpu_max, [0.2, 0.5]),
            _ => rule.disk_mb_per_s = other(rule.disk_mb_per_s, [5.0, 9.0]),
        }
        self.focus.push(knob);
        self.rule
    }

    fn admin(&mut self) -> Incident {
        let (knob, odd) = (self.knob(), 2 * self.rng.random_range(0..50) + 1);
        if knob == RESERVATION {
            return self.loss_of_reservation();
        }
        let value = match default_of(knob) {
            usual if self.chance(35) => usual,
            KnobValue::Cpus(_) => KnobValue::Cpus(CpuSet::one(self.pick(&[0, 1]))),
            _ if knob == SHARES => KnobValue::Number(700 + odd),
            _ if knob == QUOTA => KnobValue::Number(self.pick(&[10_000, 150_000]) + odd),
            _ => KnobValue::Number(self.pick(&[1_000_000, 70_000_000]) + odd),
        };
        Incident::AdminSets(knob, value)
    }

    /// The admin cannot set a reservation, but can end it.
    fn loss_of_reservation(&mut self) -> Incident {
        let ends = Incident::HelperEnds { is_restarted: self.chance(50) };
        self.pick(&[ends.clone(), ends, Incident::AdminSets(vcpu(0), KnobValue::Cpus(CpuSet::one(0)))])
    }

    fn event(&mut self) -> Event {
        let incident = match self.rng.random_range(0..100) {
            0..12 => return Event::Kill,
            12..20 => return Event::LibvirtGoes,
            20..44 => {
                let knob = Target::Knob(self.knob());
                let target = self.pick(&[knob, knob, knob, Target::Record, Target::Any]);
                let failure =
                    self.pick(&[Failure::Refused, Failure::Refused, Failure::Lost, Failure::Landed]);
                Incident::Fails(Fault { target, failure, is_once: self.chance(35) })
            }
            44..50 => Incident::Hangs,
            50..56 => Incident::Job,
            56..76 => self.admin(),
            76..83 => Incident::RecordRemoved,
            83..88 => Incident::Vcpu,
            88..93 => self.pick(&[Incident::DiskAdded, Incident::DiskRemoved]),
            93..97 => Incident::Leaves,
            97..98 => Incident::ShutsDown,
            _ => Incident::Works(self.pick(&[Load::Idle, Load::Light, Load::Busy])),
        };
        Event::Guest(self.guest(), incident)
    }

    fn command(&mut self) -> Command {
        use Command::{Pause, PauseAndRestore, Restore, Resume, Revert};
        let (one, mode) =
            (Restore(Some(self.guest())), self.pick(&[Mode::Observe, Mode::Advise, Mode::Enforce]));
        let mode = Command::Mode(mode);
        self.pick(&[
            one,
            one,
            Restore(None),
            Restore(None),
            PauseAndRestore,
            PauseAndRestore,
            mode,
            mode,
            Pause,
            Resume,
            Revert,
        ])
    }

    /// Something that makes Trimtab write.
    fn provoke(&mut self) {
        match self.rng.random_range(0..10) {
            0..2 => {
                let rule = self.change_rule();
                self.actions.push(Action::Reload(rule));
                self.wait(900..1_400);
            }
            2..7 => {
                let command = self.command();
                self.actions.push(Action::Ask(command));
            }
            _ => {
                let is_final = self.chance(50);
                self.actions.push(Action::Stop { is_final });
            }
        }
    }

    /// One action, or a few that belong together.
    fn episode(&mut self) {
        let guest = self.guest();
        match self.rng.random_range(0..100) {
            0..36 => {
                let event = self.event();
                self.actions.push(Action::Now(event));
            }
            36..58 => self.provoke(),
            58..78 => {
                let event = if self.chance(45) { Event::Kill } else { self.event() };
                self.actions.push(Action::Arm(self.rng.random_range(0..8), event));
                self.provoke();
            }
            78..86 => self.actions.push(Action::Now(Event::FaultsEnd)),
            86..90 => self.actions.push(Action::Now(Event::Guest(guest, Incident::Arrives))),
            90..93 => self.actions.push(Action::RestoreAll),
            93..96 => {
                self.actions.push(Action::Now(Event::Guest(guest, Incident::Leaves)));
                self.provoke();
                self.wait(300..1_500);
                self.actions.push(Action::Now(Event::Guest(guest, Incident::Arrives)));
                self.wait(0..6_000);
            }
            96..98 => {
                let fault = Fault { target: Target::Any, failure: Failure::Refused, is_once: false };
                let restore = Action::Ask(Command::Restore(None));
                self.actions
                    .extend([Action::Now(Event::Guest(guest, Incident::Fails(fault))), restore.clone()]);
                self.wait(1_000..5_000);
                self.actions.extend([Action::Now(Event::FaultsEnd), restore]);
                self.wait(1_500..2_000);
            }
            _ => self.wait(3_000..6_000),
        }
        if self.chance(70) {
            self.actions.push(Action::Start);
        }
        match self.rng.random_range(0..10) {
            0..4 => {}
            4..7 => self.wait(1..300),
            _ => self.wait(300..2_200),
        }
    }

    /// Tries to part the shares of `g0` from its quota, or to take its reservation. A gang that an earlier daemon has left ends at the start, so then the trouble comes first.
    fn split_gang(&mut self, is_left_over: bool) {
        let (target, failure) =
            (Target::Knob(self.pick(&[SHARES, self.limit])), self.pick(&[Failure::Refused, Failure::Lost]));
        let fails = Incident::Fails(Fault { target, failure, is_once: self.chance(20) });
        let frees = if self.limit == QUOTA {
            Incident::AdminSets(QUOTA, default_of(QUOTA))
        } else {
            self.loss_of_reservation()
        };
        for incident in
            self.pick(&[vec![fails.clone()], vec![fails.clone()], vec![frees.clone()], vec![fails, frees]])
        {
            let place = if is_left_over { 0 } else { self.actions.len() };
            self.actions.insert(place, Action::Now(Event::Guest(0, incident)));
        }
        if !is_left_over && self.chance(60) {
            self.provoke();
            self.actions.push(Action::Start);
        }
        self.wait(3_000..5_000);
    }

    /// Guests that an earlier daemon has tuned, here or on another host.
    fn tuned_guests(&mut self, journal: &mut Vec<Decision>) -> Vec<Guest> {
        let (number, pin) = (KnobValue::Number, |cpu| KnobValue::Cpus(CpuSet::one(cpu)));
        let count = self.pick(&[1, 1, 1, 2]);
        let guest = |n: usize| {
            let kind = self.rng.random_range(0..10);
            let settings = if kind < 2 { GANG } else { "" };
            let is_reserved = kind < 2 && self.limit == RESERVATION;
            let mut guest =
                Guest::new(format!("g{n}"), settings.to_owned(), Load::Idle).with_helper(is_reserved);
            let values = match kind {
                _ if is_reserved => vec![(RESERVATION, number(3_700))],
                0..2 => vec![(QUOTA, number(95_000)), (SHARES, number(32_768))],
                2..5 => vec![(SHARES, number(2_048))],
                5..7 => vec![(vcpu(0), pin(0)), (vcpu(VCPUS - 1), pin(1))],
                _ => return guest,
            };
            let is_kept = self.chance(80);
            tune(&mut guest, &values, is_kept);
            self.focus.extend(values.iter().map(|(knob, _)| *knob));
            guest.is_running = self.chance(90);
            // A reservation outlasts its daemon only until the helper has noticed.
            if is_reserved && (!guest.is_running || self.chance(50)) {
                guest.end_reservation();
            }
            if is_kept && guest.is_running && kind >= 2 {
                let (guest_name, mut kept) = (guest.name.clone(), decision(journal.len() as u64 + 1));
                let step = |(knob, to)| Step {
                    guest: id(n),
                    guest_name: guest_name.clone(),
                    knob,
                    from: default_of(knob),
                    to,
                };
                kept.knob = if kind < 5 { priority::FAMILY.name } else { kept.knob };
                journal.push(Decision {
                    guest: id(n),
                    changes: values.into_iter().map(step).collect(),
                    guest_name,
                    ..kept
                });
            }
            guest
        };
        (0..count).map(guest).collect()
    }

    /// Guests that compete, and the wait for what the daemon does about that.
    fn busy_guests(&mut self) -> Vec<Guest> {
        let is_gang = self.chance(65);
        let settings = if is_gang { GANG.to_owned() } else { format!("<weight>4096</weight>{INDEPENDENT}") };
        let is_reserved = is_gang && self.limit == RESERVATION;
        let mut guests = vec![
            Guest::new("g0".to_owned(), settings, Load::Busy).with_helper(is_reserved),
            Guest::new(
                "g1".to_owned(),
                if is_reserved { SERVICE } else { INDEPENDENT }.to_owned(),
                Load::Busy,
            ),
        ];
        let third = self.pick(&[None, None, None, Some(Load::Light), Some(Load::Idle)]);
        guests.extend(third.map(|load| Guest::new("g2".to_owned(), String::new(), load)));
        self.focus.extend([SHARES].into_iter().chain(is_gang.then_some(self.limit)));
        match self.rng.random_range(0..10) {
            0..2 => self.wait(5_000..8_000),
            2..6 => {
                self.actions.push(Action::Await(TRIED, 12));
                self.wait(0..5_000);
            }
            6..8 => {
                // A neighbour that wakes up has a gang's values fitted anew.
                let wakes = Event::Guest(guests.len() - 1, Incident::Works(Load::Light));
                self.actions.push(Action::Await(KEPT, 30));
                self.actions.extend((third == Some(Load::Idle)).then_some(Action::Now(wakes)));
                self.wait(0..3_000);
            }
            _ => {
                // Another weight makes it another load, under which the kept change is checked at once.
                let weighs = Event::Guest(1, Incident::AdminSets(SHARES, KnobValue::Number(1_001)));
                self.actions.extend([
                    Action::Await(KEPT, 30),
                    Action::Now(weighs),
                    Action::Await(CHECKED, 15),
                ]);
                self.wait(0..4_000);
            }
        }
        guests
    }
}

/// One sequence in so many has real trials.
const LONG_ONE_IN: u64 = 25;
/// In one sequence in so many, gangs have reservations.
const RESERVED_ONE_IN: u64 = 3;

impl Script {
    pub(super) fn new(seed: u64) -> Self {
        let (rng, mut journal) = (StdRng::seed_from_u64(seed), Vec::new());
        let limit = if seed.is_multiple_of(RESERVED_ONE_IN) { RESERVATION } else { QUOTA };
        let mut dice = Dice {
            rng,
            guests: 1,
            limit,
            focus: Vec::new(),
            rule: RuleValues::default(),
            actions: Vec::new(),
        };
        let mut config = config(dice.pick(&[3_000, 60_000]));
        let is_long = seed.is_multiple_of(LONG_ONE_IN);
        dice.rule.is_for_all = dice.chance(50);
        dice.actions.push(Action::Start);
        let guests = if is_long { dice.busy_guests() } else { dice.tuned_guests(&mut journal) };
        dice.guests = guests.len();
        if !is_long {
            let changes = if dice.focus.is_empty() { dice.pick(&[1, 2]) } else { dice.pick(&[0, 0, 1, 2]) };
            (0..changes).for_each(|_| dice.change_rule().apply(&mut config));
            if dice.chance(25) {
                let event = dice.event();
                dice.actions.insert(0, Action::Now(event));
            }
            let is_early = dice.chance(25);
            dice.wait(if is_early { 0..1_100 } else { 1_100..1_900 });
        }
        if guests[0].is_marked() && dice.chance(if is_long { 50 } else { 25 }) {
            dice.split_gang(!is_long);
        }
        for _ in 0..dice.rng.random_range(if is_long { 3..8 } else { 1..5 }) {
            dice.episode();
        }
        if is_long {
            dice.wait(3_000..5_000);
        }
        Self {
            guests: guests.into_iter().map(|guest| guest.managed(seed >= super::SEEDS)).collect(),
            journal,
            config,
            latency: Duration::from_millis(dice.pick(&[0, 0, 0, 7, 60])),
            cleanups: dice.rng.random::<u64>() | dice.rng.random::<u64>(),
            ends_by_command: dice.chance(20),
            actions: dice.actions,
        }
    }
}
