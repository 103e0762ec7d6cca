//! The experiment file, one type per section. `validate` checks how the values fit together.

use super::names;
use super::quantity::{Percent, duration};
use crate::tools::number::Decimal;
use indexmap::IndexMap;
use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqAccessDeserializer};
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct File {
    pub(crate) name: Option<String>,
    pub(crate) description: Option<String>,
    pub(crate) nodes: IndexMap<String, Node>,
    #[serde(default)]
    pub(crate) factors: IndexMap<String, Vec<Value>>,
    #[serde(default)]
    pub(crate) arms: IndexMap<String, Arm>,
    pub(crate) run: Vec<Run>,
    #[serde(default)]
    pub(crate) profile: IndexMap<String, Profile>,
    #[serde(default)]
    pub(crate) repeat: Repeat,
    #[serde(default)]
    pub(crate) measure: IndexMap<String, Measure>,
    #[serde(default)]
    pub(crate) compare: Compare,
    #[serde(default)]
    pub(crate) plot: Vec<Plot>,
    pub(crate) tune: Option<Tune>,
    /// The measures in which each guest is compared with its host, by area.
    pub(crate) overhead: Option<IndexMap<Area, Patterns>>,
}

/// What a measure tests, which decides what can explain a loss in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Area {
    Compute,
    MemoryBandwidth,
    MemoryLatency,
    Messages,
    /// Between a node and its peer.
    Network,
    Disk,
    /// Its measures are percentages of lost time.
    Noise,
    /// Of memory that is new to the process.
    FirstTouch,
    /// Of a thread that sleeps on another CPU.
    WakeUps,
    Unmapping,
    Timers,
    /// Reading it.
    Clock,
}

/// How to reach a node, and what it runs on.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Node {
    /// Target of `ssh`.
    pub(crate) ssh: Option<String>,
    /// Node of the Slurm job in which the lab runs.
    pub(crate) srun: Option<String>,
    /// This machine.
    #[serde(default)]
    pub(crate) local: bool,
    /// A custom command that starts `sh` on the node and forwards its standard input and output.
    pub(crate) command: Option<String>,
    /// The host of a guest.
    pub(crate) on: Option<String>,
    /// The guest's name in libvirt.
    pub(crate) domain: Option<String>,
}

/// One of the settings that are compared.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Arm {
    pub(crate) nodes: Option<Patterns>,
    /// Values for commands to use, like those of factors.
    #[serde(default)]
    pub(crate) set: IndexMap<String, Value>,
    /// Knob values, keyed by guest and then by knob.
    #[serde(default)]
    pub(crate) knobs: IndexMap<String, IndexMap<String, Value>>,
    pub(crate) trimtabd: Option<Mode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    Enforce,
}

/// A command to measure. All of them start at the same time.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Run {
    pub(crate) on: Option<Patterns>,
    /// A launcher such as `mpirun ...`. With it the command starts once, on the first node.
    pub(crate) launch: Option<String>,
    pub(crate) command: String,
    pub(crate) before: Option<String>,
    pub(crate) after: Option<String>,
    /// Stopped when the others end.
    #[serde(default)]
    pub(crate) background: bool,
    #[serde(default = "ten_minutes", deserialize_with = "duration")]
    pub(crate) timeout: Duration,
    /// The tool whose output this is, or a name for the table.
    pub(crate) parse: Option<String>,
    /// For output of other tools: a pattern, and names for its groups.
    pub(crate) record: Option<String>,
    #[serde(default)]
    pub(crate) columns: Vec<String>,
    /// The decimal mark, where the output does not tell.
    pub(crate) decimal: Option<Decimal>,
}

/// A profiler: one of the known tools, or any command with a pattern for its lines.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profile {
    pub(crate) on: Option<Patterns>,
    #[serde(default = "one_second", deserialize_with = "duration")]
    pub(crate) every: Duration,
    /// The events for `perf stat`.
    #[serde(default)]
    pub(crate) events: Vec<String>,
    pub(crate) command: Option<String>,
    /// A pattern for the output, with a group for each of `columns`.
    pub(crate) record: Option<String>,
    #[serde(default)]
    pub(crate) columns: Vec<String>,
    /// The decimal mark, where the output does not tell.
    pub(crate) decimal: Option<Decimal>,
}

/// How often everything is repeated.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Repeat {
    /// Target precision: repeat until the half-width of every measure's 95 % interval is at most this.
    pub(crate) until: Option<Percent>,
    pub(crate) min: u32,
    pub(crate) max: u32,
    /// A fixed number of repetitions; overrides `until`, `min` and `max`.
    pub(crate) times: Option<u32>,
    #[serde(deserialize_with = "some_duration")]
    pub(crate) budget: Option<Duration>,
    /// How often a failed run is tried again.
    pub(crate) retries: u32,
}

impl Default for Repeat {
    fn default() -> Self {
        Self { until: None, min: 8, max: 30, times: None, budget: None, retries: 2 }
    }
}

/// A number computed for each run. In the file, a plain string is short for `{ metric = "..." }`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, remote = "Self")]
pub(crate) struct Measure {
    /// `TABLE.COLUMN`.
    pub(crate) metric: String,
    pub(crate) unit: Option<String>,
    #[serde(default)]
    pub(crate) better: Better,
    /// Use only rows from these nodes.
    pub(crate) node: Option<Patterns>,
    /// Use only rows about these CPUs, devices or guests.
    pub(crate) item: Option<Patterns>,
    #[serde(default)]
    pub(crate) over: Over,
    #[serde(default, rename = "use")]
    pub(crate) aggregate: Aggregate,
    /// The name of another measure to divide this one by.
    pub(crate) per: Option<String>,
}

impl Measure {
    /// Whether a row passes the `node` and `item` filters.
    pub(crate) fn includes_row(&self, node: &str, items: &[String]) -> bool {
        let is_in = |patterns: &Option<Patterns>, name: &str| {
            patterns.as_ref().is_none_or(|all| all.0.iter().any(|pattern| names::matches(pattern, name)))
        };
        is_in(&self.node, node) && (self.item.is_none() || items.iter().any(|name| is_in(&self.item, name)))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Better {
    Higher,
    Lower,
    /// Neither direction is an improvement.
    #[default]
    Neither,
}

/// The part of a run that counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Over {
    #[default]
    Run,
    /// Without the first and the last tenth.
    Middle,
}

/// How to combine the values of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Aggregate {
    #[default]
    Mean,
    Sum,
    Min,
    Max,
    Median,
    Last,
    /// Increase of a counter per second, summed over processes.
    Rate,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Compare {
    /// The arm that the others are compared with; by default the first.
    pub(crate) baseline: Option<String>,
}

/// A `[[plot]]` section: what to chart.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plot {
    /// A factor, `arm` or `time`.
    pub(crate) x: String,
    /// The measures to draw. If `x` is `time`, `TABLE.COLUMN` is accepted too.
    pub(crate) y: Patterns,
    /// A factor or `arm`; each of its values is drawn as a separate series.
    pub(crate) line: Option<String>,
    pub(crate) title: Option<String>,
}

/// What `tune` may try.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tune {
    pub(crate) objective: String,
    /// The runs that the search may use, as a share of those an exhaustive search would need.
    #[serde(default = "ten_percent")]
    pub(crate) budget: Percent,
    /// Values by knob, for all guests alike, or by guest and knob.
    #[serde(default)]
    pub(crate) knobs: IndexMap<String, Candidates>,
    /// Factors to search. The others keep their first value.
    #[serde(default)]
    pub(crate) factors: Vec<String>,
}

/// Values to try.
#[derive(Clone, Debug)]
pub(crate) enum Candidates {
    OnAll(Vec<Value>),
    OnSome(IndexMap<String, Vec<Value>>),
}

impl<'de> Deserialize<'de> for Candidates {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Shorthand::<Self>(PhantomData))
    }
}

impl<'de> Visitor<'de> for Shorthand<Candidates> {
    type Value = Candidates;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of values, or such lists by knob")
    }
    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Candidates, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list)).map(Candidates::OnAll)
    }
    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Candidates, A::Error> {
        IndexMap::deserialize(MapAccessDeserializer::new(table)).map(Candidates::OnSome)
    }
}

fn ten_minutes() -> Duration {
    Duration::from_secs(600)
}

fn one_second() -> Duration {
    Duration::from_secs(1)
}

fn ten_percent() -> Percent {
    Percent(0.1)
}

fn some_duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    duration(from).map(Some)
}

/// One pattern or a list of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Patterns(pub(crate) Vec<String>);

/// Accepts a single string in the place of a list or a table. Unlike an untagged enum it keeps the line of an error.
struct Shorthand<T>(PhantomData<T>);

impl<'de> Deserialize<'de> for Measure {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Shorthand::<Self>(PhantomData))
    }
}

impl<'de> Visitor<'de> for Shorthand<Measure> {
    type Value = Measure;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a metric, or a table with `metric`")
    }
    fn visit_str<E: Error>(self, text: &str) -> Result<Measure, E> {
        let metric = std::iter::once(("metric", text));
        Measure::deserialize(MapDeserializer::new(metric))
    }
    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Measure, A::Error> {
        Measure::deserialize(MapAccessDeserializer::new(table))
    }
}

impl<'de> Deserialize<'de> for Patterns {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Shorthand::<Self>(PhantomData))
    }
}

impl<'de> Visitor<'de> for Shorthand<Patterns> {
    type Value = Patterns;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name or a list of names")
    }
    fn visit_str<E: Error>(self, text: &str) -> Result<Patterns, E> {
        Ok(Patterns(vec![text.to_owned()]))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Patterns, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list)).map(Patterns)
    }
}
