//! Validates a rule. That needs the registry of families, while the families only need to know what a rule says.

use crate::control::FAMILIES;
use crate::rules::{Condition, LATENCY_TARGET_MS, Pattern, Problem, Rule};
use trimtab_base::job::MAX_JOB_CHARS;
use trimtab_base::section::check_range;

impl Rule {
    /// Validates the rule. A later file may still supply missing keys.
    pub fn problems(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        let mut bad = |key: &'static str, text: String| found.push(Problem { key: Some(key), text });
        let ranges = [
            ("for_s", Some(f64::from(self.for_s)), 1.0, 86_400.0),
            ("weight", self.weight.map(f64::from), 1.0, 1e6),
            ("cpu_max", self.cpu_max, 0.01, 1e4),
            ("disk_mb_per_s", self.disk_mb_per_s, 0.1, 1e6),
            ("disk_iops", self.disk_iops.map(f64::from), 1.0, 1e9),
            ("memory_min_mib", self.memory_min_mib.map(|mib| mib as f64), 1.0, 1e9),
            (
                "latency_target_ms",
                self.latency_target_ms,
                *LATENCY_TARGET_MS.start(),
                *LATENCY_TARGET_MS.end(),
            ),
        ];
        for (key, value, min, max) in ranges {
            if let Some(text) = value.and_then(|value| check_range(value, &(min..=max))) {
                bad(key, text);
            }
        }
        if let Some(count) =
            self.job.as_ref().map(|job| job.chars().count()).filter(|it| !(1..=MAX_JOB_CHARS).contains(it))
        {
            bad("job", format!("has {count} characters, not 1 to {MAX_JOB_CHARS}"));
        }
        let known = || FAMILIES.iter().map(|family| family.name);
        for family in self.exclude.iter().filter(|name| known().all(|known| known != **name)) {
            let known: Vec<String> = known().map(|name| name.to_string()).collect();
            bad("exclude", format!("'{family}' is not a knob family: {}", known.join(", ")));
        }
        if !self.allow.is_empty() && (!self.when.is_empty() || self.hours.is_some()) {
            bad("allow", "applies always, so it needs a rule without 'when' and 'hours'".to_owned());
        }
        let does = [
            !self.allow.is_empty(),
            self.weight.is_some(),
            self.cpu_max.is_some(),
            self.disk_mb_per_s.is_some(),
            self.disk_iops.is_some(),
            self.memory_min_mib.is_some(),
            self.independent.is_some(),
            self.latency_target_ms.is_some(),
            self.job.is_some(),
        ];
        if self.watch.is_some() && self.when.iter().all(Condition::is_of_host) {
            let text = "watches guests, but 'when' has no condition about them";
            found.push(Problem { key: None, text: text.to_owned() });
        }
        if self.guests == Pattern::default() {
            found.push(Problem { key: None, text: "does not say which guests it is for".to_owned() });
        } else if !does.contains(&true) && self.exclude.is_empty() {
            let text = "does nothing: want weight, cpu_max, disk_mb_per_s, disk_iops, memory_min_mib, \
                independent, latency_target_ms, job, exclude or allow";
            found.push(Problem { key: None, text: text.to_owned() });
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::knob::Name;

    #[test]
    fn what_makes_no_sense_is_named() {
        let text = |rule: Rule| -> Vec<String> {
            let line = |p: Problem| format!("{}: {}", p.key.unwrap_or("-"), p.text);
            rule.problems().into_iter().map(line).collect()
        };
        let guests: Pattern = "db*".parse().unwrap();
        let good = Rule { guests: guests.clone(), weight: Some(7), ..Rule::default() };
        assert_eq!(text(good.clone()), [""; 0]);
        assert_eq!(text(Rule { weight: None, independent: Some(false), ..good.clone() }), [""; 0]);
        let target = |ms| text(Rule { weight: None, latency_target_ms: Some(ms), ..good.clone() });
        assert_eq!(target(2.5), [""; 0]);
        assert_eq!(target(0.0), ["latency_target_ms: 0 is outside 0.1..=500"]);
        assert_eq!(text(Rule::default()), ["-: does not say which guests it is for"]);
        assert_eq!(
            text(Rule { watch: Some(guests.clone()), ..good.clone() }),
            ["-: watches guests, but 'when' has no condition about them"]
        );
        assert_eq!(
            text(Rule { guests, ..Rule::default() }),
            ["-: does nothing: want weight, cpu_max, disk_mb_per_s, disk_iops, memory_min_mib, \
                independent, latency_target_ms, job, exclude or allow"]
        );
        let allowing = Rule { weight: None, allow: vec!["eject".to_owned()], ..good.clone() };
        assert_eq!(text(allowing.clone()), [""; 0]);
        assert!(
            text(Rule { hours: "20:00-06:00".parse().ok(), ..allowing })[0]
                .starts_with("allow: applies always")
        );
        let bad = Rule { cpu_max: Some(f64::NAN), for_s: 0, exclude: vec![Name::new("dsik")], ..good };
        let found = text(bad);
        assert_eq!(found[..2], ["for_s: 0 is outside 1..=86400", "cpu_max: NaN is outside 0.01..=10000"]);
        assert!(found[2].starts_with("exclude: 'dsik' is not a knob family: placement, "), "{found:?}");
    }
}
