//! Random event sequences: guests start, stop, hang and migrate; loads and weights change; the admin sets knobs and
//! gives commands; writes fail; the daemon is killed; CPUs go offline. The linter must find nothing, and `restore` must
//! bring every knob back at the end. A recording that begins on the way must replay with the same findings.
//!
//! The seed is fixed. For other cases, set `PROPTEST_RNG_SEED` and `PROPTEST_CASES` and run the test `chaos::nothing`.

use super::world::host::{Load, guest_id};
use super::world::{PLACEMENT, Priorities, QUOTA, SHARES, Tape, World, vcpu};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::sync::Arc;
use trimtab_base::topology::{CpuSet, Topology};
use trimtab_tuner::decision::Mode;
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::{KnobValue, Name};
use trimtab_tuner::rules::{Rule, Rules};
use trimtab_tuner::sample::{GuestMeta, GuestState};

const NAMES: [&str; 5] = ["anna", "bert", "cleo", "dora", "emil"];

#[derive(Clone, Copy, Debug)]
enum Event {
    Run(u32),
    Start { who: usize, load: Load, vcpus: u32, weight: u32, excluded: bool, no_pins: bool },
    Stop(usize),
    SetLoad(usize, Load),
    Hang(usize, bool),
    Job(usize, bool),
    Pause(usize, bool),
    Admin(usize, u32),
    Limit(usize, i64),
    Refuse(usize, bool),
    Late(bool),
    Unwritable(usize, bool),
    SaveAndStart(usize),
    Crash,
    DieAfter(usize),
    Cpus(u32),
    Mode(Mode),
    Restore(Option<usize>),
    PauseControl(bool),
    Revert(usize),
    Gap(u64),
}

fn load() -> impl Strategy<Value = Load> {
    prop_oneof![3 => Just(Load::Writer), 4 => Just(Load::Burner), 2 => Just(Load::Ranks), 1 => Just(Load::Idle)]
}

fn event() -> impl Strategy<Value = Event> {
    let who = 0..NAMES.len();
    let start = (who.clone(), load(), 1..4u32, prop_oneof![Just(1024u32), Just(2048), Just(256)], 0..8u8)
        .prop_map(|(who, load, vcpus, weight, x)| Event::Start {
            who,
            load,
            vcpus,
            weight,
            excluded: x == 0,
            no_pins: x == 1,
        });
    prop_oneof![
        8 => (1..25u32).prop_map(Event::Run),
        4 => start,
        1 => who.clone().prop_map(Event::Stop),
        2 => (who.clone(), load()).prop_map(|(w, l)| Event::SetLoad(w, l)),
        1 => (who.clone(), any::<bool>()).prop_map(|(w, x)| Event::Hang(w, x)),
        1 => (who.clone(), any::<bool>()).prop_map(|(w, x)| Event::Job(w, x)),
        1 => (who.clone(), any::<bool>()).prop_map(|(w, x)| Event::Pause(w, x)),
        1 => (who.clone(), 0..2u32).prop_map(|(w, c)| Event::Admin(w, c)),
        1 => (who.clone(), prop_oneof![Just(-1i64), Just(50_000)]).prop_map(|(w, us)| Event::Limit(w, us)),
        1 => (who.clone(), any::<bool>()).prop_map(|(w, x)| Event::Refuse(w, x)),
        1 => any::<bool>().prop_map(Event::Late),
        1 => (who.clone(), any::<bool>()).prop_map(|(w, x)| Event::Unwritable(w, x)),
        1 => who.clone().prop_map(Event::SaveAndStart),
        1 => Just(Event::Crash),
        1 => (0..6usize).prop_map(Event::DieAfter),
        1 => (2..5u32).prop_map(Event::Cpus),
        1 => prop_oneof![4 => Just(Mode::Enforce), 1 => Just(Mode::Advise), 1 => Just(Mode::Observe)].prop_map(Event::Mode),
        1 => proptest::option::of(who).prop_map(Event::Restore),
        1 => any::<bool>().prop_map(Event::PauseControl),
        2 => (0..3usize).prop_map(Event::Revert),
        1 => prop_oneof![Just(3_000u64), Just(60_000)].prop_map(Event::Gap),
    ]
}

/// The engine learns of outside events only from the next sample, so a command before it cannot know of them.
fn needs_sample(event: Event) -> bool {
    matches!(
        event,
        Event::Start { .. }
            | Event::Stop(_)
            | Event::Hang(..)
            | Event::Job(..)
            | Event::Admin(..)
            | Event::Limit(..)
    )
}

fn happen(w: &mut World, event: Event) {
    let id = |who: usize| guest_id(NAMES[who]);
    let on = |w: &mut World, who: usize, f: &mut dyn FnMut(&mut super::world::host::Guest)| {
        if let Some(g) = w.host.guests.get_mut(&id(who)) {
            f(g);
        }
    };
    match event {
        Event::Run(seconds) => w.seconds(seconds),
        Event::Start { who, load, vcpus, weight, excluded, no_pins } => {
            let excluded_knobs = no_pins.then_some(PLACEMENT).into_iter().collect();
            w.guest_with(
                NAMES[who],
                load,
                vcpus,
                GuestMeta {
                    weight: Some(weight),
                    gang: load == Load::Ranks,
                    excluded,
                    excluded_knobs,
                    ..GuestMeta::default()
                },
            );
        }
        Event::Stop(who) => w.host.stop(id(who)),
        Event::SetLoad(who, load) => w.host.set_load(id(who), load),
        Event::Hang(who, x) => on(w, who, &mut |g| g.unresponsive = x),
        Event::Job(who, x) => on(w, who, &mut |g| g.job_active = x),
        Event::Pause(who, x) => {
            on(w, who, &mut |g| g.state = if x { GuestState::Paused } else { GuestState::Running });
        }
        Event::Admin(who, cpu) => {
            if w.host.guests.contains_key(&id(who)) {
                w.admin_sets(id(who), vcpu(0), KnobValue::Cpus(CpuSet::one(cpu)));
            }
        }
        Event::Limit(who, us) => {
            if w.host.guests.get(&id(who)).is_some_and(|guest| guest.knobs.contains_key(&QUOTA)) {
                w.admin_sets(id(who), QUOTA, KnobValue::Number(us));
            }
        }
        Event::Refuse(who, x) => {
            w.refuse.clear();
            if x {
                w.refuse.insert((id(who), vcpu(0)));
                w.refuse.insert((id(who), SHARES));
                w.refuse.insert((id(who), QUOTA));
            }
        }
        Event::Late(x) => w.late = x,
        Event::Unwritable(who, true) => drop(w.unwritable.insert(id(who))),
        Event::Unwritable(who, false) => drop(w.unwritable.remove(&id(who))),
        Event::SaveAndStart(who) => w.save_and_start(id(who)),
        Event::Crash => w.crash(),
        Event::DieAfter(n) => w.die_after = Some(n),
        Event::Cpus(n) => w.host.topology = Arc::new(Topology::flat(n)),
        Event::Mode(mode) => {
            w.config.mode = mode;
            w.command(Command::SetMode(mode));
        }
        Event::Restore(who) => w.restore(who.map(id)),
        Event::PauseControl(true) => drop(w.command(Command::Pause)),
        Event::PauseControl(false) => drop(w.command(Command::Resume)),
        Event::Revert(age) => w.revert_kept(age),
        Event::Gap(ms) => w.host.run_ms(ms),
    }
    if needs_sample(event) {
        w.seconds(1);
    }
}

/// Plays the events on a host with a writer and two burners, and checks the final state.
fn live_through(events: Vec<Event>, seed: u64, domain: Priorities) -> Result<(), TestCaseError> {
    live_in(World::new(2, domain, Mode::Enforce, seed), events)
}

/// A world with a coarse time step, since many runs matter more here than accuracy.
fn coarse(domain: Priorities, seed: u64) -> World {
    let mut w = World::new(2, domain, Mode::Enforce, seed);
    w.host.step_ns = 1_000_000;
    w
}

/// Rules that come and go with the load.
fn rules() -> Rules {
    let rule = |when: &str, guests: &str| Rule {
        when: vec![when.parse().unwrap()],
        for_s: 3,
        guests: guests.parse().unwrap(),
        ..Rule::default()
    };
    let weight = Rule { weight: Some(3000), ..rule("run_delay > 0.3", "*a*") };
    let limit = Rule { cpu_max: Some(0.7), exclude: vec![PLACEMENT], ..rule("cpu_cores > 0.9", "*e*") };
    [(Name::new("a"), weight), (Name::new("b"), limit)].into()
}

fn live_in(mut w: World, events: Vec<Event>) -> Result<(), TestCaseError> {
    w.guest(NAMES[0], Load::Writer, 2, 2048);
    w.guest(NAMES[1], Load::Burner, 2, 1024);
    w.guest(NAMES[2], Load::Burner, 2, 1024);
    w.seconds(5);
    let recorded_from = events.len() / 3;
    for (n, e) in events.into_iter().enumerate() {
        if n == recorded_from {
            w.tape = Some(Tape::new(&w.engine));
        }
        happen(&mut w, e);
    }
    // Clear all faults. Restoring must then bring back every knob that the admin has not overridden.
    w.die_after = None;
    w.refuse.clear();
    w.unwritable.clear();
    for g in w.host.guests.values_mut() {
        (g.unresponsive, g.job_active) = (false, false);
    }
    w.host.topology = Arc::new(Topology::flat(4));
    w.seconds(40);
    // By command, by leaving the mode in which knobs are held, or by a final stop.
    match w.writes % 3 {
        0 => {
            w.command(Command::Pause);
            w.restore(None);
        }
        1 => drop(w.command(Command::SetMode(Mode::Observe))),
        _ => w.stop(false),
    }
    w.seconds(12);
    prop_assert!(w.lint.violations.is_empty(), "{}\n{}", w.lint.violations.join("\n"), w.story());
    prop_assert!(w.at_originals(), "{}\n{}", w.differences(), w.story());
    prop_assert!(w.holds_nothing(), "{}", w.story());
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: RngSeed::Fixed(2026),
        max_shrink_iters: 2_000,
        ..ProptestConfig::default()
    })]
    #[test]
    fn nothing_that_happens_breaks_a_rule(
        events in proptest::collection::vec(event(), 5..40),
        seed in 1..1_000u64,
        domain in prop_oneof![Just(Priorities::CgroupV1), Just(Priorities::CgroupV2), Just(Priorities::Nice)],
    ) {
        let mut w = coarse(domain, seed);
        if seed % 2 == 0 {
            w.set_rules(&rules(), &[SHARES, QUOTA]);
        }
        live_in(w, events)?;
    }
}

/// Regression tests: failures that the random runs found, after shrinking.
mod found {
    use super::Event::{
        Admin, Cpus, Crash, DieAfter, Hang, PauseControl, Refuse, Restore, Revert, Run, SetLoad, Start, Stop,
    };
    use super::*;

    fn holds(events: &[Event]) {
        live_through(events.to_vec(), 1, Priorities::CgroupV1).unwrap();
    }

    /// Runs a case with the coarse time step of the random runs.
    fn holds_coarsely(events: &[Event]) {
        live_in(coarse(Priorities::CgroupV1, 1), events.to_vec()).unwrap();
    }

    fn small(who: usize, load: Load, excluded: bool) -> Event {
        Start { who, load, vcpus: 1, weight: 1024, excluded, no_pins: false }
    }

    #[test]
    fn a_value_set_again_by_the_admin_is_no_change() {
        holds(&[Run(3), Admin(1, 1), SetLoad(0, Load::Writer), Run(1), Run(1)]);
    }

    #[test]
    fn what_a_crashed_trial_could_not_undo_is_said() {
        holds(&[Run(3), Refuse(1, true), Run(1), Crash, Run(7)]);
    }

    #[test]
    fn a_kept_decision_is_reverted_from_under_a_trial() {
        let start =
            |who, load, vcpus, weight, no_pins| Start { who, load, vcpus, weight, excluded: false, no_pins };
        let events = [
            start(3, Load::Writer, 2, 1024, true),
            PauseControl(true),
            Run(9),
            Crash,
            start(2, Load::Burner, 3, 256, false),
            Run(28),
            Revert(0),
        ];
        live_through(events.to_vec(), 632, Priorities::CgroupV1).unwrap();
    }

    #[test]
    fn what_went_back_without_a_lost_cpu_gets_it_back() {
        let start = |who, vcpus, weight, excluded| Start {
            who,
            load: Load::Writer,
            vcpus,
            weight,
            excluded,
            no_pins: false,
        };
        let events = [
            Run(3),
            Cpus(4),
            start(4, 2, 1024, false),
            start(3, 2, 2048, true),
            Run(8),
            Crash,
            Revert(0),
            Run(12),
            Cpus(3),
        ];
        live_through(events.to_vec(), 268, Priorities::CgroupV1).unwrap();
    }

    #[test]
    fn a_cpu_that_went_while_the_daemon_was_dead_is_not_asked_for() {
        holds_coarsely(&[
            small(1, Load::Idle, true),
            Cpus(4),
            DieAfter(3),
            small(3, Load::Writer, false),
            SetLoad(0, Load::Idle),
            Run(7),
            Cpus(2),
            Run(1),
            Admin(0, 0),
        ]);
    }

    #[test]
    fn an_admin_who_sets_what_was_refused_is_not_told_from_it() {
        holds_coarsely(&[
            Refuse(0, true),
            Run(1),
            small(0, Load::Writer, false),
            small(1, Load::Idle, true),
            Admin(2, 1),
            Run(5),
            Admin(0, 0),
        ]);
    }

    #[test]
    fn a_refused_change_is_nobodys_override_after_a_crash() {
        let events = [Run(3), Cpus(3), Refuse(0, true), Run(1), Crash, Run(8), Crash, Run(1)];
        live_through(events.to_vec(), 404, Priorities::CgroupV1).unwrap();
    }

    #[test]
    fn an_override_that_is_seen_late_is_one_all_the_same() {
        holds(&[Stop(0), Hang(2, true), Admin(2, 0), Restore(None), Stop(0)]);
    }

    #[test]
    fn an_admin_who_undoes_a_trial_himself_is_not_undone() {
        let start =
            |who, load, vcpus, weight, excluded| Start { who, load, vcpus, weight, excluded, no_pins: false };
        let events = [
            Run(13),
            start(3, Load::Burner, 3, 256, true),
            start(2, Load::Writer, 1, 256, false),
            DieAfter(1),
            Run(18),
            start(4, Load::Writer, 1, 1024, true),
            Admin(1, 1),
            Run(1),
        ];
        live_through(events.to_vec(), 1, Priorities::Nice).unwrap();
    }

    #[test]
    fn a_restore_before_the_first_sample_knows_of_the_trial() {
        let writer = |who, vcpus, weight, excluded, no_pins| Start {
            who,
            load: Load::Writer,
            vcpus,
            weight,
            excluded,
            no_pins,
        };
        holds(&[
            Cpus(3),
            writer(4, 3, 2048, false, true),
            DieAfter(0),
            writer(1, 1, 1024, true, false),
            Run(6),
            Hang(0, false),
            Restore(None),
            Run(1),
        ]);
    }

    #[test]
    fn a_guest_that_starves_has_a_floor() {
        let burner = |who, vcpus, weight, excluded, no_pins| Start {
            who,
            load: Load::Burner,
            vcpus,
            weight,
            excluded,
            no_pins,
        };
        holds(&[
            burner(0, 1, 1024, true, false),
            burner(2, 1, 2048, false, true),
            Event::Mode(Mode::Advise),
            Run(15),
            burner(1, 2, 1024, true, false),
            Event::Pause(1, true),
            Run(1),
            SetLoad(3, Load::Writer),
            Run(40),
        ]);
    }
}
