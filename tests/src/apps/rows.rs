//! The results of a mix, each beside its bound.

use super::gains::Gains;
use super::mix::Mix;
use super::statics::Static;
use trimtab_stats::row::{Bound, Estimate, Row};
use trimtab_stats::sample::Ratio;

fn row(mix: Mix, id: &str, name: &str, ratio: Option<Ratio>, bound: Bound) -> Row {
    let id = format!("apps.{}.{id}", mix.name()).replace('-', "_");
    Row::new(format!("{}: {name}", mix.name()), Estimate::ratio(ratio), bound, "1").figure(id)
}

/// Each guest's gain or harm under `enforce`.
pub(super) fn of_guests(mix: Mix, enforced: &Gains) -> Vec<Row> {
    let mut rows = Vec::new();
    for (guest, member) in enforced.members.iter().enumerate() {
        let (name, unit) = (member.name, member.app.unit());
        let mut add = |id: &str, what: &str, ratio, bound| {
            rows.push(row(mix, &format!("{name}{id}"), &format!("{name}, {what}"), ratio, bound));
        };
        let (kept, harm) = enforced.kept(guest);
        let bound = mix.goal().filter(|_| guest == 0).or(member.app.is_service().then_some(harm));
        add(
            "",
            &format!("{unit}, enforce to observe"),
            enforced.figures(guest).mean_ratio(),
            bound.unwrap_or(Bound::Reported),
        );
        if bound.is_none() {
            add("_kept", &format!("{unit}, to the lower of observe and entitlement"), kept, harm);
            add("_cpu", "CPU time, enforce to observe", enforced.cpus(guest), Bound::Reported);
        }
    }
    rows
}

/// The speed of the whole mix under `enforce` and under each static setting.
pub(super) fn of_statics(mix: Mix, enforced: &Gains, statics: &[(Static, Gains)]) -> Vec<Row> {
    let speed = |id: &str, gains: &Gains| {
        let harm = if gains.pairs.0.is_empty() || gains.is_harmless() { "" } else { " (harms a guest)" };
        row(mix, id, &format!("speed of all guests, {id} to untouched{harm}"), gains.speed(), Bound::Reported)
    };
    let mut rows = vec![speed("enforce", enforced)];
    rows.extend(statics.iter().map(|(setting, gains)| speed(&setting.name(), gains)));
    let harmless = statics.iter().filter(|(_, gains)| gains.is_harmless());
    let best = harmless.filter_map(|(_, gains)| Some(gains.speed()?.value)).fold(1.0, f64::max);
    let part = |speed: f64| (speed - 1.0) / (best - 1.0);
    let ratio = enforced.speed().filter(|_| best > 1.0);
    let ratio = ratio.map(|it| Ratio { value: part(it.value), ci95: it.ci95.map(|ends| ends.map(part)) });
    let bound = if mix.is_aside() { Bound::AtLeast(0.6) } else { Bound::Reported };
    rows.push(row(mix, "of_best", "part of the best harmless static setting's gain", ratio, bound));
    rows
}

#[cfg(test)]
mod tests {
    use super::super::gains::tests::pair;
    use super::*;

    #[test]
    fn a_gain_does_not_excuse_harm() {
        let gains = pair(Mix::Lammps10, &[[0.9, 30.0, 45.0], [0.9, 600.0, 500.0], [0.1, 6.0, 13.0]]);
        let missed = of_guests(Mix::Lammps10, &gains).into_iter().filter(|it| !it.passes());
        let ids: Vec<String> = missed.filter_map(|it| it.id).collect();
        assert_eq!(ids, ["apps.lammps_10.xz_kept", "apps.lammps_10.redis"]);
        assert!(of_guests(Mix::Batch, &Gains::of(Mix::Batch.members())).iter().all(|it| !it.passes()));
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
