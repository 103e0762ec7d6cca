//! MPI guests whose ranks spin, beside neighbours on two CPUs.

use super::hosts::{self, Shape};
use super::world::host::{Constants, Load};
use super::world::{PRIORITY, Priorities, QUOTA, SHARES, World};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::gang::{NO_LIMIT, PERIOD_US};
use trimtab_tuner::decision::{Decision, Mode, Verdict};
use trimtab_tuner::identify::Bottleneck;
use trimtab_tuner::knob::{KnobValue, Name};
use trimtab_tuner::sample::{GuestMeta, Sample};
use trimtab_tuner::tuners::Tuner;

fn job() -> GuestMeta {
    GuestMeta { job: Some("lammps".to_owned()), gang: true, ..GuestMeta::default() }
}

/// A job of two ranks beside a guest with this load and so many vCPUs.
fn beside(load: Load, vcpus: u32, meta: GuestMeta) -> (World, GuestId, GuestId) {
    let mut w = World::new(2, Priorities::CgroupV1, Mode::Enforce, 1);
    let job = w.guest_with("job", Load::Ranks, 2, meta);
    let other = w.guest_with(
        "other",
        load,
        vcpus,
        if load == Load::Ranks { self::job() } else { GuestMeta::default() },
    );
    (w, job, other)
}

/// The job's vCPU overlap, and the neighbour's CPU time.
fn measure(w: &mut World, job: GuestId, other: GuestId, seconds: u32) -> (f64, f64) {
    let before = w.host.guests[&job].together_ns;
    let cpus = w.measure(other, seconds).1;
    ((w.host.guests[&job].together_ns - before) as f64 / 1e9 / f64::from(seconds), cpus)
}

fn is_limited(w: &World, guest: GuestId) -> bool {
    w.host.guests[&guest].knobs[&QUOTA] != KnobValue::Number(NO_LIMIT)
}

#[test]
fn ranks_take_turns_with_a_burner() {
    let (mut w, job, burner) = beside(Load::Burner, 2, job());
    let before = measure(&mut w, job, burner, 5);
    w.seconds(40);
    assert!(w.decisions().any(|d| d.recipe == "take-turns" && d.verdict == Verdict::Kept), "{}", w.story());
    let after = measure(&mut w, job, burner, 10);
    assert!(after.0 >= 1.5 * before.0 && after.1 >= 0.9 * before.1, "{before:?} -> {after:?}\n{}", w.story());
    w.assert_clean();
}

#[test]
fn a_limit_does_not_follow_bursts_of_other_processes() {
    let (mut w, job, _) = beside(Load::Burner, 2, job());
    let process = w.guest("process", Load::Idle, 1, 1024);
    w.sensing = |_, sample| sample.guests.retain(|_, guest| guest.name != "process");
    w.seconds(150);
    let mut quotas = Vec::new();
    for second in 0..120 {
        w.host.set_load(process, if second % 12 < 4 { Load::Burner } else { Load::Idle });
        w.tick();
        quotas.push(w.host.guests[&job].knobs[&QUOTA].clone());
    }
    quotas.retain(|quota| *quota != KnobValue::Number(NO_LIMIT));
    assert!(quotas.len() > 100, "only lifts are without a limit\n{}", w.story());
    quotas.dedup();
    assert!(quotas.len() <= 4, "ten bursts: {quotas:?}\n{}", w.story());
}

#[test]
fn a_refit_does_not_cause_the_next() {
    let (mut w, job, _) = beside(Load::Burner, 2, GuestMeta::default());
    let process = w.guest("process", Load::Idle, 1, 1024);
    hosts::deny_perf(&mut w);
    w.sensing = |_, sample| sample.guests.retain(|_, guest| guest.name != "process");
    w.seconds(90);
    let quota = |w: &World| w.host.guests[&job].knobs[&QUOTA].clone();
    // After one burst of other processes, libvirt works for three seconds whenever it has set a quota.
    let (mut quotas, mut busy_s, mut refits) = (vec![quota(&w)], 12_u32, 0);
    for _ in 0..300 {
        w.host.set_load(process, if busy_s > 0 { Load::Burner } else { Load::Idle });
        w.tick();
        busy_s = busy_s.saturating_sub(1);
        let last = quotas[quotas.len() - 1].clone();
        if quota(&w) != last {
            refits += u32::from(![&last, &quota(&w)].contains(&&KnobValue::Number(NO_LIMIT)));
            busy_s = busy_s.max(3);
            quotas.push(quota(&w));
        }
    }
    assert!(is_limited(&w, job) && (1..=2).contains(&refits), "{refits}: {quotas:?}\n{}", w.story());
}

#[test]
fn a_quota_without_a_verdict_does_not_follow_occasional_bursts() {
    let (mut w, job, _) = beside(Load::Burner, 2, GuestMeta::default());
    let process = w.guest("process", Load::Idle, 2, 1024);
    hosts::deny_perf(&mut w);
    w.sensing = |_, sample| sample.guests.retain(|_, guest| guest.name != "process");
    let mut quotas = Vec::new();
    for second in 0..720 {
        w.host.set_load(process, if second % 60 >= 56 { Load::Burner } else { Load::Idle });
        w.tick();
        if second >= 180 && is_limited(&w, job) {
            quotas.push(w.host.guests[&job].knobs[&QUOTA].clone());
        }
    }
    assert!(quotas.len() > 400, "{}", w.story());
    quotas.dedup();
    assert!(quotas.len() <= 5, "{quotas:?}\n{}", w.story());
}

#[test]
fn a_burst_of_other_processes_does_not_end_a_trial() {
    let (mut w, job, _) = beside(Load::Burner, 2, job());
    let process = w.guest("process", Load::Idle, 2, 1024);
    w.host.guests.get_mut(&process).unwrap().luck = 8.0;
    w.sensing = |_, sample| sample.guests.retain(|_, guest| guest.name != "process");
    for _ in 0..30 {
        w.seconds(u32::from(!is_limited(&w, job)));
    }
    for (load, seconds) in [(Load::Burner, 3), (Load::Idle, 50)] {
        w.host.set_load(process, load);
        w.seconds(seconds);
    }
    assert_eq!(w.decisions().next().unwrap().verdict, Verdict::Kept, "{}", w.story());
}

#[test]
fn a_gang_pays_its_part_of_a_trial_and_nothing_afterwards() {
    for meta in [job(), GuestMeta::default()] {
        let (mut w, job, burner) = beside(Load::Burner, 2, meta);
        let process = w.guest("process", Load::Idle, 1, 1024);
        w.host.guests.get_mut(&process).unwrap().luck = 0.3;
        w.sensing = |_, sample| sample.guests.retain(|_, guest| guest.name != "process");
        let (mut in_trial, mut afterwards) = (Vec::new(), Vec::new());
        for _ in 0..150 {
            let is_trying = w.count(Verdict::Pending) > 0;
            w.host.set_load(process, if is_trying { Load::Burner } else { Load::Idle });
            let quota = w.host.guests[&job].knobs[&QUOTA].number().filter(|quota| *quota != NO_LIMIT);
            let cpus = w.measure(burner, 1).1;
            (if is_trying { &mut in_trial } else { &mut afterwards }).extend(quota.map(|it| (it, cpus)));
        }
        let story = format!("{in_trial:?}\n{afterwards:?}\n{}", w.story());
        assert_eq!(w.count(Verdict::Kept), 1, "{story}");
        let (quota, cpus) = *in_trial.iter().min_by_key(|(quota, _)| *quota).unwrap();
        assert!(cpus >= quota as f64 / PERIOD_US as f64, "the burner gets no less than the job: {story}");
        let quotas = afterwards[2..].iter().map(|(quota, _)| *quota);
        assert!(quotas.is_sorted() && afterwards[2].0 >= 90_000, "{story}");
    }
}

#[test]
fn turns_that_cost_the_neighbour_too_much_are_shorter_in_the_next_trial() {
    let mut w = Shape::flat(4).host(Constants { turn_gap: 0.2, ..Constants::default() }, 1);
    let [job, _] = [Load::Ranks, Load::Burner].map(|load| hosts::start(&mut w, load, 4));
    w.seconds(300);
    let tried: Vec<Verdict> =
        w.decisions().filter(|d| d.recipe.ends_with("-turns")).map(|d| d.verdict).collect();
    assert_eq!(tried, [Verdict::Reverted, Verdict::Kept], "{}", w.story());
    let done = hosts::during(&mut w, |w| w.seconds(60));
    assert!(is_limited(&w, job) && done[0].gain() > 0.2 && done[1].gain() > -0.03, "{done:?}\n{}", w.story());
}

/// The burner's work under turns over that untouched, beside so many single vCPUs that are busy for 3 % of the time from the third minute on.
fn kept_by_the_burner(idlers: usize, sensing: fn(u64, &mut Sample)) -> f64 {
    let mut w = Shape::flat(4).host(Constants { turn_gap: 0.0, ..Constants::default() }, 1);
    hosts::deny_perf(&mut w);
    w.sensing = sensing;
    let [job, _] = [Load::Ranks, Load::Burner].map(|load| hosts::start(&mut w, load, 4));
    w.seconds(120);
    for _ in 0..idlers {
        let id = hosts::start(&mut w, Load::Burner, 1);
        hosts::guest(&mut w, id).program.pauses = 0.97;
    }
    w.seconds(60);
    let done = hosts::during(&mut w, |w| w.seconds(60));
    assert!(is_limited(&w, job) && done[0].gain() > 0.25, "{:?}\n{}", done[0], w.story());
    1.0 + done[1].gain()
}

#[test]
fn a_gang_pays_its_part_of_what_idle_guests_use() {
    let kept = kept_by_the_burner(12, |_, _| ());
    assert!(kept > 0.98, "{kept}");
}

#[test]
fn a_gang_pays_its_part_of_a_small_lasting_load_of_other_processes() {
    let kept = kept_by_the_burner(8, |_, sample| sample.guests.retain(|_, it| it.name.as_str() < "g002"));
    assert!(kept > 0.98, "{kept}");
}

#[test]
fn the_reason_is_named() {
    let (mut w, job, _) = beside(Load::Burner, 2, job());
    w.config.mode = Mode::Advise;
    w.command(trimtab_tuner::engine::Command::SetMode(Mode::Advise));
    w.seconds(12);
    let found = &w.engine.host().guests[&job].finding;
    assert_eq!(found.bottleneck, Bottleneck::CoScheduling, "{found:?}");
    assert!(!is_limited(&w, job));
    assert!(w.decisions().any(|d| d.why.contains("all its vCPUs running during")), "{}", w.story());
}

#[test]
fn two_jobs_take_turns() {
    let (mut w, a, b) = beside(Load::Ranks, 2, job());
    let before = [measure(&mut w, a, b, 5).0, measure(&mut w, b, a, 5).0];
    w.seconds(40);
    let after = [measure(&mut w, a, b, 5).0, measure(&mut w, b, a, 5).0];
    assert!(
        after[0] >= 1.3 * before[0] && after[1] >= 1.3 * before[1],
        "{before:?} -> {after:?}\n{}",
        w.story()
    );
    w.assert_clean();
}

#[test]
fn a_limit_is_fitted_when_a_neighbour_goes_idle_and_comes_back() {
    let (mut w, job, burner) = beside(Load::Burner, 2, job());
    w.config.trial.probation_pct = 0.0;
    w.command(trimtab_tuner::engine::Command::Reconfigure(Box::new(w.config.clone())));
    w.seconds(45);
    assert!(is_limited(&w, job), "{}", w.story());
    w.host.set_load(burner, Load::Idle);
    w.seconds(8);
    let alone = w.measure(job, 5).1;
    assert!(alone > 1.9, "{alone}\n{}", w.story());
    w.host.set_load(burner, Load::Burner);
    w.seconds(8);
    let (together, cpus) = measure(&mut w, job, burner, 5);
    assert!(together > 0.35 && cpus > 0.9, "{together} {cpus}\n{}", w.story());
    w.assert_clean();
}

#[test]
fn a_neighbour_that_could_not_use_its_turn_is_spared() {
    for (load, vcpus) in [(Load::Burner, 1), (Load::Writer, 1)] {
        let (mut w, job, other) = beside(load, vcpus, job());
        let before = w.measure(other, 10);
        w.seconds(120);
        let after = w.measure(other, 10);
        let work = |(bytes, cpus): (f64, f64)| if load == Load::Writer { bytes } else { cpus };
        assert!(work(after) >= 0.9 * work(before), "{load:?}: {before:?} -> {after:?}\n{}", w.story());
        assert!(!is_limited(&w, job), "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn a_limit_ends_with_the_daemon() {
    let limited = || {
        let (mut w, job, _) = beside(Load::Burner, 2, job());
        w.seconds(45);
        assert!(is_limited(&w, job), "{}", w.story());
        (w, job)
    };
    // The quota is lifted even at a restart, which keeps other knobs.
    let (mut w, _) = limited();
    w.stop(true);
    assert!(w.at_originals() && w.holds_nothing(), "{}\n{}", w.differences(), w.story());
    // After a crash, the next daemon lifts it.
    let (mut w, job) = limited();
    w.crash();
    w.command(trimtab_tuner::engine::Command::Pause);
    w.seconds(3);
    assert!(!is_limited(&w, job) && w.at_originals(), "{}", w.story());
}

#[test]
fn the_admins_limit_and_shares_win() {
    for (knob, value) in [(QUOTA, 150_000), (SHARES, 3_000)] {
        let (mut w, job, _) = beside(Load::Burner, 2, job());
        w.seconds(45);
        assert!(is_limited(&w, job), "{}", w.story());
        w.admin_sets(job, knob, KnobValue::Number(value));
        w.seconds(60);
        let knobs = &w.host.guests[&job].knobs;
        assert_eq!(knobs[&knob], KnobValue::Number(value), "{}", w.story());
        let other = if knob == QUOTA { SHARES } else { QUOTA };
        assert_eq!(Some(&knobs[&other]), w.lint.truth.get(&(job, other)), "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn who_excludes_priority_excludes_turns() {
    let meta = GuestMeta { excluded_knobs: [PRIORITY].into(), ..job() };
    let (mut w, job, _) = beside(Load::Burner, 2, meta);
    w.seconds(60);
    assert!(!is_limited(&w, job), "{}", w.story());
}

#[test]
fn a_limit_that_is_refused_takes_the_shares_with_it() {
    let (mut w, job, _) = beside(Load::Burner, 2, job());
    w.refuse.insert((job, QUOTA));
    w.seconds(60);
    assert!(w.decisions().any(|d| d.outcome.contains("cpu.quota of job was refused")), "{}", w.story());
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
    w.assert_clean();
}

/// The shares are there, but their scale is not known.
#[test]
fn a_job_is_not_limited_where_it_cannot_get_shares() {
    let (mut w, job, _) = beside(Load::Burner, 2, job());
    w.host.domain = Priorities::Nice;
    w.seconds(60);
    assert_eq!(w.decisions().filter(|d| d.recipe == "take-turns").count(), 0, "{}", w.story());
    let why = w.engine.why_nothing(job).unwrap();
    assert!(why.contains("its CPU shares cannot be changed"), "{why}");
}

/// A kernel that does not heed the shares: the quota alone gives the neighbour time that the job only spent spinning.
#[test]
fn turns_that_only_help_the_neighbour_are_taken_back() {
    let (mut w, job, _) = beside(Load::Burner, 2, job());
    let it = w.host.guests.get_mut(&job).unwrap();
    (it.luck, it.overlap) = (1.3, Some(0.11));
    w.seconds(90);
    let mut tried =
        w.decisions().filter(|d| d.recipe == "take-turns" && d.verdict != Verdict::Pending).peekable();
    let is_refuted = |d: &&Decision| d.outcome.contains("for job, which it was for");
    assert!(tried.peek().is_some_and(is_refuted), "{}", w.story());
    assert!(tried.all(|d| d.verdict == Verdict::Reverted), "{}", w.story());
}

#[test]
fn the_journal_says_that_turns_have_ended_with_a_crash() {
    let (mut w, job, _) = beside(Load::Burner, 2, job());
    w.seconds(45);
    w.crash();
    w.seconds(3);
    let first = w.decisions().next().unwrap();
    assert!(!is_limited(&w, job) && first.verdict == Verdict::Reverted && first.was_kept, "{}", w.story());
}

#[test]
fn a_limit_ends_with_what_it_needs() {
    fn mark(w: &mut World, guest: GuestId, meta: GuestMeta) {
        w.host.guests.get_mut(&guest).unwrap().meta = meta.into();
    }
    let ends: [fn(&mut World, GuestId); 6] = [
        |w, _| w.host.tuners = vec![Tuner::Scheduler("lavd".to_owned())],
        |w, _| w.host.domain = Priorities::Nice,
        |w, it| mark(w, it, GuestMeta::default()),
        |w, it| mark(w, it, GuestMeta { excluded: true, ..job() }),
        |w, it| mark(w, it, GuestMeta { excluded_knobs: [PRIORITY].into(), ..job() }),
        |w, it| mark(w, it, GuestMeta { excluded_knobs: [Name::new("gang")].into(), ..job() }),
    ];
    for (n, end) in ends.into_iter().enumerate() {
        let (mut w, job, _) = beside(Load::Burner, 2, job());
        w.seconds(45);
        assert!(is_limited(&w, job), "{}", w.story());
        end(&mut w, job);
        w.seconds(3);
        assert!(!is_limited(&w, job), "{n}: {}", w.story());
        assert!(n == 1 || w.at_originals(), "{n}: {}", w.differences());
    }
}

#[test]
fn a_trial_ends_when_one_of_its_knobs_is_gone() {
    let (mut w, job, _) = beside(Load::Burner, 2, job());
    assert!((0..45).any(|_| {
        w.tick();
        is_limited(&w, job)
    }));
    w.host.guests.get_mut(&job).unwrap().knobs.remove(&SHARES);
    w.seconds(6);
    assert!(w.decisions().any(|d| d.outcome.contains("job has no cpu.shares any more")), "{}", w.story());
    assert!(!is_limited(&w, job), "{}", w.story());
}
