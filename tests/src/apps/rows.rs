//! The results of a mix, each beside its bound.

use super::gains::{Figures, Gains};
use super::mix::Mix;
use super::statics::Static;
use trimtab_stats::pairs::Arm;
use trimtab_stats::row::{Bound, Estimate, Row};

fn row(mix: Mix, id: &str, name: &str, value: Estimate, bound: Bound) -> Row {
    let id = format!("apps.{}.{id}", mix.name()).replace('-', "_");
    Row::new(format!("{}: {name}", mix.name()), value, bound, "1").figure(id)
}

/// Each guest's gain or harm under `enforce`.
pub(super) fn of_guests(mix: Mix, enforced: &Gains) -> Vec<Row> {
    let mut rows = Vec::new();
    for (guest, member) in enforced.members.iter().enumerate() {
        let (name, app) = (member.name, member.app);
        let mut add = |id: &str, what: &str, value, bound| {
            rows.push(row(mix, &format!("{name}{id}"), &format!("{name}, {what}"), value, bound));
        };
        let kept = enforced.kept(guest);
        let base =
            if app.is_service() { "enforce to observe" } else { "to the lower of observe and entitlement" };
        let bound = mix.goal().filter(|_| guest == 0).or(app.is_service().then_some(kept[0].1));
        let ratio = enforced.figures(guest).median_ratio();
        add("", &format!("{}, enforce to observe", app.unit()), ratio, bound.unwrap_or(Bound::Reported));
        if bound.is_none() {
            add("_kept", &format!("{}, {base}", app.unit()), kept[0].0.median_ratio(), kept[0].1);
        }
        if let Some(((id, unit), (pairs, harm))) = app.second().zip(kept.get(1)) {
            add(&format!("_{id}"), &format!("{unit}, {base}"), pairs.median_ratio(), *harm);
        }
        if bound.is_none() || app.is_busy() {
            let cpus = enforced.pairs.of(|all| all[guest].cpus).median_ratio();
            add("_cpu", "CPU time, enforce to observe", cpus, Bound::Reported);
        }
    }
    rows
}

/// What needs the first guest's figure `alone`: a service's p99 against it, or the error of a job's shown speed. A mode in which no speed
/// was shown has no row.
pub(super) fn against_alone(mix: Mix, enforced: &Gains, alone: f64) -> Vec<Row> {
    let first = enforced.members[0];
    let rows = [Arm::Base, Arm::Changed].into_iter().filter_map(|arm| {
        let (name, mode) = (first.name, arm.pick("observe", "enforce"));
        let median = |value: &dyn Fn(&Figures) -> Option<f64>| {
            let values =
                enforced.pairs.0.iter().filter_map(|pair| value(arm.pick(&pair.base, &pair.changed)));
            Estimate::median(&values.collect::<Vec<_>>())
        };
        if first.app.is_service() {
            let (id, what) = (format!("{name}_alone_{mode}"), format!("{name}, ms p99, {mode} to alone"));
            let bound = arm.pick(Bound::Reported, Bound::AtMost(1.5));
            return Some(row(mix, &id, &what, median(&|all| Some(all[0].second? / alone)), bound));
        }
        let error = median(&|all| all[0].speed.map(|speed| (speed.shown - speed.rate / alone).abs()));
        let what = format!("{name}, error of its shown speed under {mode}");
        error.value.map(|_| row(mix, &format!("{name}_shown_{mode}"), &what, error, Bound::AtMost(0.1)))
    });
    rows.collect()
}

/// The speed of the whole mix under `enforce` and under each static setting.
pub(super) fn of_statics(mix: Mix, enforced: &Gains, statics: &[(Static, Gains)]) -> Vec<Row> {
    let speed = |id: &str, gains: &Gains| {
        let harm = if gains.pairs.0.is_empty() || gains.is_harmless() { "" } else { " (harms a guest)" };
        let what = format!("speed of all guests, {id} to untouched{harm}");
        row(mix, id, &what, gains.speed().median_ratio(), Bound::Reported)
    };
    let mut rows = vec![speed("enforce", enforced)];
    rows.extend(statics.iter().map(|(setting, gains)| speed(&setting.name(), gains)));
    let harmless = statics.iter().filter(|(_, gains)| gains.is_harmless());
    let best = harmless.filter_map(|(_, gains)| gains.speed().median_ratio().value).fold(1.0, f64::max);
    let parts = enforced.speed().each(|pair| (pair.ratio() - 1.0) / (best - 1.0));
    let part = if best > 1.0 { Estimate::median(&parts) } else { Estimate::default() };
    rows.push(row(
        mix,
        "of_best",
        "part of the best harmless static setting's gain",
        part,
        mix.goal_of_best(),
    ));
    rows
}

#[cfg(test)]
mod tests {
    use super::super::gains::Speed;
    use super::super::gains::tests::pair;
    use super::*;

    #[test]
    fn a_gain_does_not_excuse_harm() {
        let gains = pair(Mix::Lammps10, &[[0.9, 30.0, 45.0], [0.9, 600.0, 500.0], [0.1, 6.0, 13.0]]);
        let missed = of_guests(Mix::Lammps10, &gains).into_iter().filter(|it| !it.passes());
        let ids: Vec<String> = missed.filter_map(|it| it.id).collect();
        assert_eq!(ids, ["apps.lammps_10.xz_kept", "apps.lammps_10.redis", "apps.lammps_10.redis_p99"]);
        assert!(of_guests(Mix::Batch, &Gains::of(Mix::Batch.members())).iter().all(|it| !it.passes()));
    }

    fn verdicts(rows: &[Row]) -> Vec<(&str, bool)> {
        rows.iter().map(|it| (it.id.as_deref().unwrap(), it.passes())).collect()
    }

    #[test]
    fn a_far_tail_is_judged_by_itself_and_against_that_alone() {
        let mut gains = pair(Mix::Memcached, &[[0.1, 8.0, 4.0], [0.9, 1.0, 1.0], [0.9, 1.0, 1.0]]);
        gains.pairs.0[0].changed[0].second = Some(12.0);
        let expected = [("apps.memcached.memcached", true), ("apps.memcached.memcached_p99", false)];
        assert_eq!(verdicts(&of_guests(Mix::Memcached, &gains))[..2], expected);
        for (alone, passes) in [(8.1, true), (7.9, false)] {
            let rows = against_alone(Mix::Memcached, &gains, alone);
            assert_eq!(verdicts(&rows)[1], ("apps.memcached.memcached_alone_enforce", passes));
        }
    }

    #[test]
    fn a_speed_is_judged_where_it_is_shown() {
        let mut gains = pair(Mix::Gromacs, &[[0.9, 20.0, 30.0], [0.9, 1.0, 1.0], [0.1, 1.0, 1.0]]);
        for (shown, passes) in [(0.39, true), (0.41, false), (0.19, false)] {
            gains.pairs.0[0].changed[0].speed = Some(Speed { shown, rate: 30.0 });
            let rows = against_alone(Mix::Gromacs, &gains, 100.0);
            assert_eq!(verdicts(&rows), [("apps.gromacs.gromacs_shown_enforce", passes)]);
        }
    }

    #[test]
    fn a_setting_that_harms_is_no_yardstick() {
        let with =
            |first, batch, p90| pair(Mix::Openmp, &[[0.9, 1.0, first], [0.9, 1.0, batch], [0.1, 1.0, p90]]);
        let statics = [(Static::Shares, with(900.0, 0.5, 1.0)), (Static::Gang, with(13.5, 1.0, 0.5))];
        let part = |statics| of_statics(Mix::Openmp, &with(8.0, 1.0, 1.0), statics).pop().unwrap().value;
        assert!((part(&statics[..]).unwrap() - 0.5).abs() < 1e-9);
        assert_eq!(part(&statics[..1]), None);
    }
}
