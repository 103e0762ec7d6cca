//! Remembers which recipes helped under which workload profile.
//!
//! A recipe that was kept is tried first next time. One that failed backs off exponentially, and for longer if the
//! admin undid it. Measured gains are combined with the model's prediction by their uncertainty, which grows with age.
//! Times are monotonic, except that stored lessons are aged by the wall clock when loaded.
//! The least recently updated lesson is evicted when there are too many.

use crate::config::ArbiterConfig;
use crate::decision::Lesson;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::units::{MonoNs, UnixMs};

/// The profile of decisions that do not depend on the load. The admin's veto thus holds whatever the guests do next.
pub(crate) const ANY_LOAD: &str = "any load";

/// The admin's revert counts as this many consecutive failures: by default a back-off of eight minutes, then sixteen.
const VETO_FAILURES: u32 = 4;

/// With each failure in a row beyond this many, the longest back-off doubles, up to so many times: by default a week.
const HOPELESS: u32 = 10;
const HOPELESS_TIMES_MAX: u64 = 168;

/// The standard deviation of a predicted gain. A measurement with this error has the same weight as the model.
const MODEL_ERROR: f64 = 0.1;
/// At this age, even a perfect measurement is as uncertain as the model.
pub(crate) const FADES_MS: f64 = 3_600_000.0;

/// The maximum number of lessons. The journal has the same limit (`store/src/prune.rs`).
const MAX_LESSONS: usize = 2048;

/// Profile and recipe.
type Key = (String, String);

/// A lesson with its run-time state.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    lesson: Lesson,
    /// The time to which the lesson's error refers.
    since: MonoNs,
    backoff_until: MonoNs,
    /// Orders entries by their last update, for eviction.
    sequence: u64,
}

impl Entry {
    /// The variance of the measured gain, including ageing.
    fn variance(&self, now: MonoNs) -> Option<f64> {
        let age_ms = now.ms_since(self.since) as f64;
        Some(aged_variance(self.lesson.error?, age_ms))
    }

    /// Brings the lesson's error up to date.
    fn age(&mut self, now: (MonoNs, UnixMs)) {
        self.lesson.error = self.variance(now.0).map(f64::sqrt);
        self.lesson.last = now.1;
        self.since = now.0;
    }

    /// Merges a measured gain and its standard error into the lesson.
    fn add_measurement(&mut self, gain: f64, error: f64) {
        let new = (error * error).max(f64::MIN_POSITIVE);
        // The first measurement gets the full weight.
        let trust = self.lesson.error.map_or(1.0, |e| e * e / (e * e + new));
        self.lesson.mean_gain += trust * (gain - self.lesson.mean_gain);
        self.lesson.error = Some((trust * new).sqrt());
    }
}

/// The variance of a measurement of the given age.
fn aged_variance(error: f64, age_ms: f64) -> f64 {
    error * error + MODEL_ERROR * MODEL_ERROR * age_ms / FADES_MS
}

/// A recipe's failures in a row, under whatever profiles.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Streak {
    failures: u32,
    backoff_until: MonoNs,
}

/// All lessons.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Knowledge {
    entries: BTreeMap<Key, Entry>,
    /// The last sequence number assigned.
    sequence: u64,
    /// By recipe, since the daemon's start.
    streaks: BTreeMap<String, Streak>,
}

impl Knowledge {
    /// Loads the lessons of earlier runs and resumes their back-offs.
    pub fn load(mut lessons: Vec<Lesson>, now: (MonoNs, UnixMs), config: &ArbiterConfig) -> Self {
        lessons.sort_by_key(|lesson| lesson.last);
        let lessons = lessons.split_off(lessons.len().saturating_sub(MAX_LESSONS));
        let sequence = lessons.len() as u64;
        let entry = |(mut lesson, sequence): (Lesson, u64)| {
            // A time in the future means that the clock was set back; apply the full back-off then.
            let passed_ms = u64::try_from(now.1.0.saturating_sub(lesson.last.0)).unwrap_or(0);
            let left_ms = backoff_ms(lesson.failures, config).saturating_sub(passed_ms);
            lesson.error = lesson.error.map(|error| aged_variance(error, passed_ms as f64).sqrt());
            lesson.last = now.1;
            let key = (lesson.profile.clone(), lesson.recipe.clone());
            (key, Entry { lesson, since: now.0, backoff_until: now.0.after_ms(left_ms), sequence })
        };
        Self {
            entries: lessons.into_iter().zip(1..).map(entry).collect(),
            sequence,
            streaks: BTreeMap::new(),
        }
    }

    /// The end of the recipe's back-off, if it is backing off.
    pub fn backoff_until(&self, profile: &str, recipe: &str, now: MonoNs) -> Option<MonoNs> {
        self.get(profile, recipe).map(|m| m.backoff_until).filter(|&until| until > now)
    }

    /// The same for the back-off that all profiles share, except those under which the recipe is proven.
    pub(crate) fn shared_backoff_until(&self, profile: &str, recipe: &str, now: MonoNs) -> Option<MonoNs> {
        let until = self.streaks.get(recipe)?.backoff_until;
        (until > now && !self.is_proven(profile, recipe)).then_some(until)
    }

    /// How often in a row the recipe has failed, under all the profiles with which it was tried within this time.
    pub(crate) fn recent_failures(&self, recipe: &str, now: MonoNs, within_ms: u64) -> u32 {
        let recent = self
            .entries
            .values()
            .filter(|it| it.lesson.recipe == recipe && now.ms_since(it.since) < within_ms);
        recent.fold(0, |sum, it| sum.saturating_add(it.lesson.failures))
    }

    /// Records a trial's result and returns the lesson to store. `gain` is the measured gain and its standard error.
    pub fn learn(
        &mut self,
        profile: &str,
        recipe: &str,
        kept: bool,
        gain: Option<(f64, f64)>,
        now: (MonoNs, UnixMs),
        config: &ArbiterConfig,
    ) -> Lesson {
        let streak = self.streaks.entry(recipe.to_owned()).or_default();
        // Under a profile that is yet to come, no recipe is hopeless.
        streak.failures = if kept { 0 } else { streak.failures.saturating_add(1).min(HOPELESS) };
        streak.backoff_until = now.0.after_ms(backoff_ms(streak.failures, config));
        let entry = self.entry(profile, recipe, now);
        entry.lesson.tried = entry.lesson.tried.saturating_add(1);
        if let Some((gain, error)) = gain.filter(|(g, e)| g.is_finite() && e.is_finite()) {
            entry.add_measurement(gain, error);
        }
        let lesson = &mut entry.lesson;
        lesson.kept = lesson.kept.saturating_add(u32::from(kept));
        lesson.failures = if kept { 0 } else { lesson.failures.saturating_add(1) };
        entry.backoff_until = now.0.after_ms(backoff_ms(lesson.failures, config));
        lesson.clone()
    }

    /// Records that the admin undid a decision, and returns the lesson to store.
    pub fn veto(
        &mut self,
        profile: &str,
        recipe: &str,
        now: (MonoNs, UnixMs),
        config: &ArbiterConfig,
    ) -> Lesson {
        let entry = self.entry(profile, recipe, now);
        let lesson = &mut entry.lesson;
        lesson.failures = lesson.failures.saturating_add(1).max(VETO_FAILURES);
        entry.backoff_until = now.0.after_ms(backoff_ms(lesson.failures, config));
        lesson.clone()
    }

    fn get(&self, profile: &str, recipe: &str) -> Option<&Entry> {
        self.entries.get(&(profile.to_owned(), recipe.to_owned()))
    }

    fn entry(&mut self, profile: &str, recipe: &str, now: (MonoNs, UnixMs)) -> &mut Entry {
        let key = (profile.to_owned(), recipe.to_owned());
        if self.entries.len() >= MAX_LESSONS && !self.entries.contains_key(&key) {
            self.forget_oldest();
        }
        self.sequence += 1;
        let entry = self.entries.entry(key).or_insert_with_key(|(profile, recipe)| Entry {
            lesson: Lesson {
                profile: profile.clone(),
                recipe: recipe.clone(),
                tried: 0,
                kept: 0,
                mean_gain: 0.0,
                error: None,
                failures: 0,
                last: now.1,
            },
            since: now.0,
            backoff_until: now.0,
            sequence: 0,
        });
        entry.sequence = self.sequence;
        entry.age(now);
        entry
    }

    fn forget_oldest(&mut self) {
        let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.sequence);
        if let Some(key) = oldest.map(|(key, _)| key.clone()) {
            self.entries.remove(&key);
        }
    }

    /// The inverse-variance weighted mean of the predicted and the measured gain.
    pub fn estimate_gain(&self, profile: &str, recipe: &str, predicted: f64, now: MonoNs) -> f64 {
        let entry = self.get(profile, recipe);
        let Some((entry, variance)) = entry.and_then(|m| Some((m, m.variance(now)?))) else {
            return predicted;
        };
        let model = MODEL_ERROR * MODEL_ERROR;
        (predicted * variance + entry.lesson.mean_gain * model) / (variance + model)
    }

    /// Whether a recipe has helped under a profile and did not fail since.
    pub fn is_proven(&self, profile: &str, recipe: &str) -> bool {
        self.get(profile, recipe)
            .is_some_and(|m| m.lesson.kept > 0 && m.lesson.failures == 0 && m.lesson.mean_gain > 0.0)
    }
}

/// The back-off after this many consecutive failures.
pub fn backoff_ms(failures: u32, config: &ArbiterConfig) -> u64 {
    if failures == 0 {
        return 0;
    }
    let hopeless = 2u64.saturating_pow(failures.saturating_sub(HOPELESS)).min(HOPELESS_TIMES_MAX);
    config
        .backoff_first_ms
        .saturating_mul(2u64.saturating_pow(failures - 1))
        .min(config.backoff_max_ms * hopeless)
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    #[test]
    fn backoff_doubles_up_to_the_limit() {
        let config = ArbiterConfig::default();
        let series: Vec<u64> = (0..9).map(|n| backoff_ms(n, &config) / 1000).collect();
        assert_eq!(series, [0, 60, 120, 240, 480, 960, 1920, 3600, 3600]);
        let hours = [10, 11, 15, 20, u32::MAX].map(|failures| backoff_ms(failures, &config) / 3_600_000);
        assert_eq!(hours, [1, 2, 32, 168, 168]);
    }

    #[test]
    fn failure_rests_success_clears() {
        let config = ArbiterConfig::default();
        let mut k = Knowledge::default();
        k.learn("p", "r", false, Some((-0.1, 0.02)), (MonoNs(S), UnixMs(0)), &config);
        assert_eq!(k.backoff_until("p", "r", MonoNs(2 * S)), Some(MonoNs(61 * S)));
        assert_eq!(k.backoff_until("p", "r", MonoNs(61 * S)), None);
        let l = k.learn("p", "r", true, Some((0.3, 0.02)), (MonoNs(61 * S), UnixMs(60_000)), &config);
        assert!((0.1..0.2).contains(&l.mean_gain) && l.tried == 2 && l.kept == 1 && l.failures == 0, "{l:?}");
        assert!(k.is_proven("p", "r") && !k.is_proven("q", "r"));
    }

    #[test]
    fn failures_under_other_profiles_add_up_to_an_hour() {
        let mut k = Knowledge::default();
        let mut rests_s = |profile: &str, kept| {
            k.learn(profile, "r", kept, Some((0.1, 0.02)), (MonoNs(0), UnixMs(0)), &ArbiterConfig::default());
            assert_eq!(k.shared_backoff_until("proven", "r", MonoNs(0)), None);
            k.shared_backoff_until("new", "r", MonoNs(0)).map_or(0, |until| until.0 / S)
        };
        assert_eq!(rests_s("proven", true), 0);
        let series = Vec::from_iter((0..20).map(|n| rests_s(&n.to_string(), false)));
        assert_eq!([series[0], series[2], series[19]], [60, 240, 3600]);
        assert_eq!(rests_s("0", true), 0);
    }

    #[test]
    fn a_measurement_counts_by_how_exact_and_how_new_it_is() {
        let config = ArbiterConfig::default();
        let estimate_gain = |error: f64, age_s: u64| {
            let mut k = Knowledge::default();
            k.learn("p", "r", false, Some((-0.005, error)), (MonoNs(S), UnixMs(0)), &config);
            k.estimate_gain("p", "r", 0.05, MonoNs((1 + age_s) * S))
        };
        assert!(estimate_gain(0.01, 60) < 0.0, "a sharp one is believed");
        assert!(estimate_gain(0.15, 60) > 0.03, "a blurred one hardly counts");
        assert!(
            estimate_gain(0.01, 900) < 0.03 && estimate_gain(0.01, 3 * 3600) > 0.03,
            "and every one fades"
        );
        assert!((Knowledge::default().estimate_gain("p", "r", 0.05, MonoNs(0)) - 0.05).abs() < 1e-12);
    }

    #[test]
    fn many_blurred_measurements_are_one_sharp_one() {
        let config = ArbiterConfig::default();
        let mut k = Knowledge::default();
        for gain in [0.08, -0.12, 0.04, 0.0] {
            k.learn("p", "r", false, Some((gain, 0.1)), (MonoNs(S), UnixMs(0)), &config);
        }
        let l = &k.entries[&("p".to_owned(), "r".to_owned())].lesson;
        assert!(l.mean_gain.abs() < 1e-9 && (l.error.unwrap() - 0.05).abs() < 1e-9, "{l:?}");
    }

    #[test]
    fn an_undoing_by_the_admin_rests_long() {
        let config = ArbiterConfig::default();
        let mut k = Knowledge::default();
        k.learn("p", "r", true, Some((0.2, 0.05)), (MonoNs(0), UnixMs(0)), &config);
        k.veto("p", "r", (MonoNs(S), UnixMs(0)), &config);
        assert!(!k.is_proven("p", "r"));
        assert_eq!(k.backoff_until("p", "r", MonoNs(2 * S)), Some(MonoNs(481 * S)));
        assert_eq!(k.veto("p", "r", (MonoNs(S), UnixMs(0)), &config).failures, 5);
        assert_eq!(k.veto("q", "r", (MonoNs(S), UnixMs(0)), &config).tried, 0);
    }

    #[test]
    fn what_is_longest_unused_is_forgotten_when_there_is_too_much() {
        let config = ArbiterConfig::default();
        let mut k = Knowledge::default();
        let learn = |k: &mut Knowledge, n: usize| {
            let now = (MonoNs(n as u64 * S), UnixMs(n as i64));
            k.learn(&format!("p{n}"), "r", true, Some((0.2, 0.05)), now, &config)
        };
        let mut lessons: Vec<Lesson> = (0..MAX_LESSONS).map(|n| learn(&mut k, n)).collect();
        learn(&mut k, 0); // used again
        learn(&mut k, MAX_LESSONS);
        let known = |k: &Knowledge| [0, 1, 2, MAX_LESSONS].map(|n| k.is_proven(&format!("p{n}"), "r"));
        assert_eq!((k.entries.len(), known(&k)), (MAX_LESSONS, [true, false, true, true]));

        // Likewise what a journal has, and over the end of a run.
        lessons.push(Lesson { last: UnixMs(-1), profile: "old".to_owned(), ..lessons[0].clone() });
        let mut k = Knowledge::load(lessons, (MonoNs(S), UnixMs(9_000_000)), &config);
        assert!(k.entries.len() == MAX_LESSONS && !k.is_proven("old", "r"));
        learn(&mut k, MAX_LESSONS);
        assert_eq!((k.entries.len(), known(&k)), (MAX_LESSONS, [false, true, true, true]));
    }

    #[test]
    fn back_off_survives_a_restart() {
        let config = ArbiterConfig::default();
        let mut k = Knowledge::default();
        let lesson = k.learn("p", "r", false, Some((0.0, 0.01)), (MonoNs(S), UnixMs(100_000)), &config);
        let k = Knowledge::load(vec![lesson.clone()], (MonoNs(5 * S), UnixMs(120_000)), &config);
        assert_eq!(k.backoff_until("p", "r", MonoNs(5 * S)), Some(MonoNs(45 * S)));
        let set_back = Knowledge::load(vec![lesson.clone()], (MonoNs(5 * S), UnixMs(0)), &config);
        assert_eq!(set_back.backoff_until("p", "r", MonoNs(5 * S)), Some(MonoNs(65 * S)));
        let later = Knowledge::load(vec![lesson], (MonoNs(5 * S), UnixMs(7_300_000)), &config);
        assert!(
            later.estimate_gain("p", "r", 0.1, MonoNs(5 * S))
                > k.estimate_gain("p", "r", 0.1, MonoNs(5 * S)) + 0.05,
            "and it ages"
        );
    }
}
