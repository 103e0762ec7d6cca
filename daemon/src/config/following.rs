//! Keys that depend on keys of other sections. They follow them instead of being refused, because each is right on its own.
//!
//! A [`Config`] keeps the values as they were written: after a reload, they follow the interval that is in force, not one that awaits a
//! restart.

use super::Config;
use trimtab_cluster::config::ClusterMode;
use trimtab_tuner::config::{PolicyConfig, Raised};
use trimtab_tuner::decision::Mode;

impl Config {
    /// `[policy]` as the engine gets it, and the times that were raised for that.
    pub fn policy_in_force(&self) -> (PolicyConfig, Vec<Raised>) {
        let mut policy = self.policy.clone();
        let raised = policy.follow_interval(self.sensors.interval_ms);
        (policy, raised)
    }

    /// One line for each key that does not act as it was written, with the key that is the reason, and for each skipped file.
    pub fn remarks(&self) -> Vec<String> {
        let interval_ms = self.sensors.interval_ms;
        let interval = format!("sensors.interval_ms = {interval_ms}");
        let raised = |Raised { key, from_ms, ticks }| {
            format!("{key} is raised from {from_ms} to {}: {ticks} times {interval}", ticks * interval_ms)
        };
        let mut lines: Vec<String> = self.policy_in_force().1.into_iter().map(raised).collect();
        let periods = [
            ("store.sample_every_s", self.store.sample_every_s),
            ("health.checks_every_s", self.health.checks_every_s),
        ];
        for (key, seconds) in
            periods.into_iter().filter(|(_, seconds)| u64::from(*seconds) * 1000 < interval_ms)
        {
            lines.push(format!("{key} = {seconds} means once in every {interval}"));
        }
        if self.health.mode != Mode::Observe && !self.sensors.health {
            lines.push(format!(
                "health.mode = \"{}\" gets no signs while sensors.health = false",
                self.health.mode
            ));
        }
        if !self.sensors.helper {
            let lost = "no perf events and no reservations for gangs, and qemu's own threads may stay pinned";
            lines.push(format!("sensors.helper = false means {lost}"));
        }
        if self.power.mode == Mode::Enforce && self.cluster.mode != ClusterMode::Enforce {
            lines.push(
                "power.mode = \"enforce\" switches nothing off unless cluster.mode = \"enforce\"".to_owned(),
            );
        }
        let skipped = |path| format!("{path:?} is not read, because its name does not end with .toml");
        lines.extend(self.skipped.iter().map(skipped));
        lines
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, from_bytes};

    fn config(text: &str) -> Config {
        from_bytes("x.toml".as_ref(), text.into()).unwrap()
    }

    #[test]
    fn times_follow_a_long_interval_and_say_so() {
        assert_eq!(Config::default().remarks(), [""; 0]);
        let slow = config("sensors.interval_ms = 6000\npolicy.identify.window_ms = 60000");
        let identify = slow.policy_in_force().0.identify;
        assert_eq!((identify.window_ms, identify.gap_max_ms), (60_000, 18_000));
        let line =
            "policy.identify.gap_max_ms is raised from 5000 to 18000: 3 times sensors.interval_ms = 6000";
        assert_eq!(slow.remarks()[0], line);
        let shown = slow.to_toml();
        assert!(
            shown.contains(&format!("\n# {line}\n")) && shown.contains("\ngap_max_ms = 18000\n"),
            "{shown}"
        );
    }

    #[test]
    fn after_a_reload_they_follow_the_interval_that_is_in_force() {
        let slow = config("sensors.interval_ms = 6000");
        assert_eq!(slow.reloaded(Config::default()).policy_in_force(), slow.policy_in_force());
        assert_eq!(Config::default().reloaded(slow).policy_in_force().1, []);
    }

    #[test]
    fn a_mode_that_cannot_act_names_the_key_in_its_way() {
        let remarks =
            config("sensors.health = false\nhealth.mode = 'enforce'\npower.mode = 'enforce'").remarks();
        assert!(remarks[0].contains("sensors.health") && remarks[1].contains("cluster.mode"), "{remarks:?}");
    }
}
