//! `tune`: searches the best setting of knobs and factors, then compares it with the present one.

pub(crate) mod search;

use crate::failure::Failure;
use crate::json::unquoted;
use crate::spec::file::{Arm, Candidates, Tune};
use crate::spec::template::Names;
use crate::spec::{Experiment, Node};
use crate::{knobs, plan};
use indexmap::IndexMap;
use search::{Search, Setting};
use serde_json::Value;

/// Arm of all runs of the search.
pub(crate) const SEARCH_ARM: &str = "search";
/// Arms of the final comparison: nothing changed, and the best setting.
pub(crate) const PRESENT: &str = "present";
pub(crate) const FOUND: &str = "found";

/// One thing that can be set.
#[derive(Clone, Debug)]
pub(crate) struct Dimension {
    /// `None`: a factor.
    guests: Option<String>,
    name: String,
    values: Vec<Value>,
}

/// Everything that `[tune]` may change.
pub(crate) fn dimensions(experiment: &Experiment, tune: &Tune) -> Vec<Dimension> {
    let factor = |name: &String| Dimension {
        guests: None,
        name: name.clone(),
        values: experiment.file.factors.get(name).cloned().unwrap_or_default(),
    };
    let knob = |guests: &str, name: &String, values: &Vec<Value>| Dimension {
        guests: Some(guests.to_owned()),
        name: name.clone(),
        values: values.clone(),
    };
    let knobs = tune.knobs.iter().flat_map(|(name, tried)| match tried {
        Candidates::OnAll(values) => vec![knob("*", name, values)],
        Candidates::OnSome(knobs) => {
            knobs.iter().map(|(knob_name, values)| knob(name, knob_name, values)).collect()
        }
    });
    tune.factors.iter().map(factor).chain(knobs).collect()
}

/// The search: `budget` is a share of the runs that trying every setting would take.
pub(crate) fn search(experiment: &Experiment, tune: &Tune) -> Search {
    let values: Vec<usize> =
        dimensions(experiment, tune).iter().map(|dimension| dimension.values.len()).collect();
    let all = values.iter().product::<usize>() as f64 * f64::from(experiment.file.repeat.min);
    Search::new(values, ((all * tune.budget.0).ceil() as usize).max(8))
}

/// The arm without any change. Factors have their first value, or that of the baseline.
fn present(experiment: &Experiment) -> Arm {
    let Arm { nodes, set, .. } = plan::setting(experiment, plan::baseline(experiment));
    let first = |(name, values): (&String, &Vec<Value>)| Some((name.clone(), values.first()?.clone()));
    let set = experiment.file.factors.iter().filter_map(first).chain(set).collect();
    Arm { nodes, set, ..Arm::default() }
}

/// A setting as an arm, and as factor values for the store.
pub(crate) fn arm(experiment: &Experiment, tune: &Tune, setting: &Setting) -> (Arm, Names) {
    let (mut arm, mut names) = (present(experiment), Names::new());
    for (dimension, value) in dimensions(experiment, tune).into_iter().zip(setting) {
        let value = dimension.values[*value].clone();
        match dimension.guests {
            None => {
                names.insert(dimension.name.clone(), value.clone());
                arm.set.insert(dimension.name, value);
            }
            Some(guests) => {
                names.insert(format!("{guests}.{}", dimension.name), value.clone());
                let of_guests = guests_of(experiment, &guests);
                for guest in of_guests {
                    arm.knobs
                        .entry(guest.name.clone())
                        .or_default()
                        .insert(dimension.name.clone(), value.clone());
                }
            }
        }
    }
    (arm, names)
}

pub(crate) fn guests_of<'a>(experiment: &'a Experiment, pattern: &str) -> Vec<&'a Node> {
    let is_match = |node: &&Node| node.host.is_some() && crate::spec::names::matches(pattern, &node.name);
    experiment.nodes.iter().filter(is_match).collect()
}

/// The experiment in which the search runs: one arm, no factors but those that are searched.
pub(crate) fn searching(experiment: &Experiment) -> Experiment {
    let mut search = experiment.clone();
    search.file.arms = IndexMap::new();
    search.file.factors = IndexMap::new();
    search
}

/// The experiment that compares a found arm with the present setting.
pub(crate) fn confirming(experiment: &Experiment, found: Arm) -> Experiment {
    let mut confirm = searching(experiment);
    confirm.file.arms =
        IndexMap::from([(PRESENT.to_owned(), present(experiment)), (FOUND.to_owned(), found)]);
    confirm.file.compare.baseline = Some(PRESENT.to_owned());
    confirm.file.plot = Vec::new();
    confirm
}

/// How to make the result permanent: commands for the hosts, and values of factors.
pub(crate) fn commands(experiment: &Experiment, tune: &Tune, found: &Arm) -> Vec<String> {
    let factor = |name: &String| Some(format!("{name} = {}", unquoted(found.set.get(name)?)));
    let mut lines: Vec<String> = tune.factors.iter().filter_map(factor).collect();
    for (host, settings) in knobs::by_host(experiment, found) {
        lines
            .extend(knobs::persistent_commands(&settings).iter().map(|command| format!("{host}# {command}")));
    }
    lines
}

/// The `[tune]` section, or an error if there is none.
pub(crate) fn of(experiment: &Experiment) -> Result<&Tune, Failure> {
    experiment
        .file
        .tune
        .as_ref()
        .ok_or_else(|| Failure::usage(format!("{}: there is no [tune] section", experiment.path.display())))
}
