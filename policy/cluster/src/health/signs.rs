//! Turns readings into signs. Only growth that was observed counts: a counter's first value may be years old.

use crate::summary::hash;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use trimtab_base::sign_kind::{Kind, Severity, Trigger};
use trimtab_base::units::{MonoNs, UnixMs};

/// A part without readings for this long is forgotten. Twice the interval of the slowest source.
const FORGET_S: u64 = 1_800;
/// Signs that begin within this time on several hosts have a common cause.
const RECENT_S: f64 = 600.0;

/// One value of one part of the machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// What was measured.
    pub kind: Kind,
    /// The part, named so that a technician finds it.
    pub part: Arc<str>,
    /// A counter, or a state in which 0 means no complaint.
    pub value: u64,
    /// What else the source says; may be empty.
    pub detail: String,
    /// The block devices that make up the part, such as `sda`.
    pub disks: Vec<String>,
}

impl Reading {
    /// A reading without details.
    pub fn new(kind: Kind, part: &str, value: u64) -> Self {
        Self { kind, part: part.into(), value, detail: String::new(), disks: Vec::new() }
    }
}

/// Whether a sign is acted on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Standing {
    /// It is.
    Active,
    /// Not until it grows: the admin has uncordoned the host.
    Silenced,
    /// Not until it grows on this host alone: it began on several hosts at once.
    Widespread,
}

/// Evidence that a part is failing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sign {
    /// The evidence. For a counter, the value is its growth since the sign began.
    pub reading: Reading,
    /// When it began.
    pub since: UnixMs,
    /// Whether it is acted on.
    pub standing: Standing,
    /// `None` if an earlier daemon saw it begin. A widespread sign begins anew whenever it grows.
    #[serde(skip)]
    began: Option<MonoNs>,
    /// It is widespread, and has grown since it was last compared with the other hosts.
    #[serde(skip)]
    has_grown: bool,
    #[serde(skip)]
    confirmed: MonoNs,
}

impl Sign {
    /// The same on all hosts that have this sign; `None` unless it began recently.
    fn fingerprint(&self, now: MonoNs) -> Option<u32> {
        let Reading { kind, part, .. } = &self.reading;
        let check: &str = if matches!(kind, Kind::CheckWarning | Kind::CheckCritical) { part } else { "" };
        (now.secs_since(self.began?) < RECENT_S).then(|| hash(kind.name().bytes().chain(check.bytes())))
    }

    /// Time alone never ends an active strong sign: a broken DIMM is quiet once its guests have left.
    fn has_expired(&self, now: MonoNs) -> bool {
        let spec = self.reading.kind.spec();
        let life_s = if let Trigger::Grows(_, window_s) = spec.trigger { window_s } else { FORGET_S };
        (spec.severity, self.standing) != (Severity::Strong, Standing::Active)
            && now.ms_since(self.confirmed) > life_s * 1000
    }
}

impl fmt::Display for Sign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Reading { kind, part, value, detail, .. } = &self.reading;
        write!(f, "{part}: {}", kind.spec().text.replace("{}", &value.to_string()))?;
        if !detail.is_empty() {
            write!(f, " ({detail})")?;
        }
        f.write_str(match self.standing {
            Standing::Active => "",
            Standing::Silenced => "; silenced until it grows",
            Standing::Widespread => "; began on several hosts at once, so only reported",
        })
    }
}

/// The recent readings of one kind and part.
#[derive(Debug, Default)]
struct Series {
    at: MonoNs,
    last: u64,
    before_last: u64,
    was_zero: bool,
    /// Growth that has not reached the threshold yet.
    growth: VecDeque<(MonoNs, u64)>,
}

impl Series {
    /// Adds a value, and returns the amount if it reaches the threshold.
    fn add(&mut self, now: MonoNs, value: u64, trigger: Trigger) -> Option<u64> {
        let (before_last, last) = (self.before_last, self.last);
        (self.at, self.before_last, self.last) = (now, last, value);
        self.was_zero |= value == 0;
        match trigger {
            Trigger::IsSet => (value > 0).then_some(value),
            Trigger::StaysSet => (self.was_zero && last > 0 && value > 0).then_some(value),
            Trigger::Grows(threshold, window_s) => {
                // A single 0 between two higher values was a failed read, not a reset.
                let base = if last == 0 && value >= before_last { before_last } else { last };
                self.growth.push_back((now, value.checked_sub(base).filter(|more| *more > 0)?));
                self.growth.retain(|(at, _)| now.ms_since(*at) < window_s * 1000);
                let sum = self.growth.iter().fold(0, |sum, (_, more)| more.saturating_add(sum));
                (sum >= threshold).then(|| {
                    self.growth.clear();
                    sum
                })
            }
        }
    }
}

/// The signs of one host.
#[derive(Debug, Default)]
pub struct Signs {
    series: BTreeMap<(Kind, Arc<str>), Series>,
    signs: Vec<Sign>,
    notes: Vec<String>,
}

impl Signs {
    /// Continues with the signs that an earlier daemon saved.
    pub fn new(signs: Vec<Sign>) -> Self {
        Self { signs, ..Self::default() }
    }

    /// All signs, oldest first.
    pub fn all(&self) -> &[Sign] {
        &self.signs
    }

    /// The oldest of the most serious active signs.
    pub fn worst(&self) -> Option<&Sign> {
        let active = self.signs.iter().rev().filter(|sign| sign.standing == Standing::Active);
        active.max_by_key(|sign| sign.reading.kind.severity())
    }

    /// The sum of the latest readings of each kind. Zeros are left out: firmware and kernels hide errors, so 0 proves nothing.
    pub fn totals(&self) -> BTreeMap<Kind, f64> {
        let mut totals = BTreeMap::new();
        for ((kind, _), series) in self.series.iter().filter(|(_, series)| series.last > 0) {
            *totals.entry(*kind).or_default() += series.last as f64;
        }
        totals
    }

    /// Drains the lines for the journal: one for each sign that began, ended or changed its standing.
    pub fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }

    /// Takes the readings of one source, and drops what has expired.
    pub fn observe(&mut self, now: MonoNs, wall: UnixMs, readings: &[Reading]) {
        self.series.retain(|_, series| now.ms_since(series.at) <= FORGET_S * 1000);
        readings.iter().for_each(|reading| self.add(now, wall, reading));
        for sign in self.signs.extract_if(.., |sign| sign.reading.value == 0 || sign.has_expired(now)) {
            let Reading { kind, part, .. } = sign.reading;
            self.notes.push(format!("{part}: the sign {} has ended", kind.name()));
        }
    }

    fn add(&mut self, now: MonoNs, wall: UnixMs, reading: &Reading) {
        let Reading { kind, ref part, value, .. } = *reading;
        let trigger = kind.spec().trigger;
        let first = || Series { last: value, ..Series::default() };
        let amount = self.series.entry((kind, part.clone())).or_insert_with(first).add(now, value, trigger);
        let known = self.signs.iter().position(|it| it.reading.kind == kind && it.reading.part == *part);
        let value = match (known, trigger, amount) {
            (Some(at), Trigger::Grows(..), Some(more)) => self.signs[at].reading.value.saturating_add(more),
            (Some(_), Trigger::IsSet | Trigger::StaysSet, _) => value,
            (None, _, Some(amount)) => amount,
            _ => return,
        };
        let reading = Reading { value, ..reading.clone() };
        if let Some(at) = known {
            let sign = &mut self.signs[at];
            let has_grown = value > sign.reading.value;
            if sign.standing == Standing::Widespread && has_grown {
                (sign.began, sign.has_grown) = (Some(now), true);
            }
            if sign.standing != Standing::Silenced || !has_grown {
                (sign.reading, sign.confirmed) = (reading, now);
                return;
            }
            self.signs.remove(at);
        }
        let (standing, began) = (Standing::Active, Some(now));
        let sign = Sign { reading, since: wall, standing, began, has_grown: false, confirmed: now };
        self.notes.push(sign.to_string());
        self.signs.push(sign);
    }

    /// Silences the current signs, and returns how many were not silenced before.
    pub fn silence(&mut self) -> usize {
        let before = self.notes.len();
        for sign in self.signs.iter_mut().filter(|sign| sign.standing != Standing::Silenced) {
            sign.standing = Standing::Silenced;
            self.notes.push(sign.to_string());
        }
        self.notes.len() - before
    }

    /// The fingerprints of the signs that began recently.
    pub(super) fn recent(&self, now: MonoNs) -> BTreeSet<u32> {
        self.signs.iter().filter_map(|sign| sign.fingerprint(now)).collect()
    }

    /// Stops acting on the recent signs whose fingerprints other hosts share, and acts again on those that go on growing only here.
    pub(super) fn mark_widespread(&mut self, now: MonoNs, is_shared: impl Fn(u32) -> bool) {
        for sign in &mut self.signs {
            let has_grown = std::mem::take(&mut sign.has_grown);
            sign.standing = match (sign.standing, sign.fingerprint(now).is_some_and(&is_shared)) {
                (Standing::Active, true) => Standing::Widespread,
                (Standing::Widespread, false) if has_grown => Standing::Active,
                _ => continue,
            };
            self.notes.push(sign.to_string());
        }
    }
}
