//! The promises of docs/guide/USE.md, judged by the guests' values and records and by what the daemon shows.
//!
//! Each knob has the values that count as *its own*: the one that the admin set last, or that it booted with. It has several only where
//! no writer could know which is right.

use super::daemon::TICK;
use super::host::{Guest, Host, Target, id};
use super::script::{KEPT, RULE_WEIGHTS};
use crate::handle::View;
use crate::libvirt::GuestRef;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use trimtab_tuner::control::gang::{NO_LIMIT, PERIOD_US, QUOTA, RESERVATION};
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::decision::{Decision, Verdict};
use trimtab_tuner::knob::{Knob, KnobValue};

/// The ticks for which a gang may have its shares without its quota.
const UNSAFE_TICKS: u32 = 2;
/// The time in which a daemon that may hold nothing has to find and restore a guest that answers.
const RESTORE_TIME: Duration = TICK.saturating_mul(4);
/// Only the gang family sets shares as high as this, for a gang or its neighbour. They are at least 8 times the guest's weight.
const GANG_SHARES: i64 = 5_500;

/// What one sequence has shown.
pub(super) struct Findings {
    began: Instant,
    /// The events, if they are wanted.
    pub(super) lines: Option<Vec<String>>,
    /// The kinds of violation, in order and each once, with their details.
    pub(super) violations: Vec<(String, String)>,
    pub(super) reached: BTreeSet<&'static str>,
    /// The script only waits, so what the daemon does is of its own accord.
    pub(super) is_awaiting: bool,
}

impl Findings {
    pub(super) fn new(is_traced: bool) -> Self {
        let (lines, violations, reached) = (is_traced.then(Vec::new), Vec::new(), BTreeSet::new());
        Self { began: Instant::now(), lines, violations, reached, is_awaiting: false }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub(super) fn log(&mut self, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{:7.3} {}", self.began.elapsed().as_secs_f64(), text()));
        }
    }

    pub(super) fn reach(&mut self, state: &'static str) {
        self.reached.insert(state);
    }

    pub(super) fn violate(&mut self, kind: &str, details: impl FnOnce() -> String) {
        if self.violations.iter().all(|(known, _)| known != kind) {
            let details = details();
            self.log(|| format!("VIOLATION: {kind}: {details}"));
            self.violations.push((kind.to_owned(), details));
        }
    }
}

/// One knob of one guest.
pub(super) struct Setting {
    pub(super) value: KnobValue,
    pub(super) is_plugged: bool,
    /// It has come back without an event that would tell the running daemon its value.
    pub(super) is_replugged: bool,
    /// When it was last plugged or unplugged.
    pub(super) plugged: Option<Instant>,
    own: Vec<KnobValue>,
    /// What was its own before the admin's changes.
    earlier: Vec<KnobValue>,
    /// The admin has set the present value.
    is_admins: bool,
    /// The admin did so while the daemon enforced and knew the guest.
    is_override: bool,
    /// The admin did so between a writer's look at the knob and its write. libvirt has no call that compares and sets.
    is_raced: bool,
}

impl Setting {
    pub(super) fn new(value: KnobValue) -> Self {
        Self {
            own: vec![value.clone()],
            value,
            is_plugged: true,
            is_replugged: false,
            plugged: None,
            earlier: Vec::new(),
            is_admins: false,
            is_override: false,
            is_raced: false,
        }
    }

    pub(super) fn is_changed(&self) -> bool {
        !self.own.contains(&self.value)
    }

    /// Trimtab cannot have noticed the admin's change.
    fn excuse(&mut self) {
        self.own.append(&mut self.earlier);
        (self.is_admins, self.is_override) = (false, false);
    }
}

/// What the oracle keeps in mind about a guest.
pub(super) struct Watch {
    pub(super) arrived: Option<Instant>,
    /// A repeated restore must have led to a call by then.
    pub(super) retry_due: Option<Instant>,
    /// When it last had any fault, and when libvirt last could not reach it.
    faulty: Option<Instant>,
    pub(super) unreachable: Option<Instant>,
    /// The knobs that the daemon shows as held, and whether it enforces.
    shown: (Vec<String>, bool),
    /// A writer has read its knobs, and may be about to write.
    is_checked: bool,
    /// Its record was removed, so only a running daemon knows its originals.
    pub(super) is_record_lost: bool,
    /// The families in which the admin has changed a knob.
    touched: BTreeSet<&'static str>,
    has_false_override: bool,
    /// When a call last got no answer, which keeps its writer waiting.
    pub(super) unanswered: Option<Instant>,
    /// The ticks for which it has been unsafe, and whether a write of Trimtab made it so.
    unsafe_for: (u32, bool),
    /// When no writer could last have lowered the shares of an unsafe gang.
    hindered: Option<Instant>,
}

impl Watch {
    pub(super) fn new() -> Self {
        Self {
            arrived: None,
            retry_due: None,
            faulty: None,
            unreachable: None,
            shown: (Vec::new(), false),
            is_checked: false,
            is_record_lost: false,
            touched: BTreeSet::new(),
            has_false_override: false,
            unanswered: None,
            unsafe_for: (0, false),
            hindered: None,
        }
    }
}

fn family(knob: Knob) -> &'static str {
    match knob {
        _ if knob == SHARES => "priority",
        _ if knob == QUOTA || knob == RESERVATION => "gang",
        _ if knob.to_string().ends_with("affinity") => "placement",
        _ => "disk",
    }
}

/// A value as the record has it.
pub(super) fn recorded(value: &KnobValue) -> String {
    match value.cpus() {
        Some(cpus) if cpus.len() > 1 => "cpus:all".to_owned(),
        Some(cpus) => format!("cpus:{cpus}"),
        None => value.to_string(),
    }
}

/// Whether the record names the value as the knob's original, or else as one that Trimtab may have written.
fn names(record: Option<&str>, knob: Knob, value: &KnobValue) -> Option<bool> {
    let (_, rest) = record?.split_once(&format!("<knob name=\"{knob}\""))?;
    let (attributes, value) = (rest.split_once('>')?.0, recorded(value));
    attributes.contains(&value).then(|| attributes.contains(&format!("original=\"{value}\"")))
}

fn has_override(record: Option<&str>, family: &str) -> bool {
    record.is_some_and(|xml| xml.contains(&format!("<override family=\"{family}\"")))
}

impl Guest {
    pub(super) fn is_marked(&self) -> bool {
        self.settings.contains("gang=")
    }

    fn has_gang_shares(&self) -> bool {
        self.is_marked() && self.number(SHARES) >= GANG_SHARES && self.knobs[&SHARES].is_changed()
    }

    fn is_unsafe(&self) -> bool {
        let quota = self.number(QUOTA);
        self.has_gang_shares() && (quota == NO_LIMIT || quota > i64::from(self.vcpus()) * PERIOD_US)
    }

    /// Whether the knob's value is a limit, a gang's or a rule's, if Trimtab has set it.
    pub(super) fn is_temporary(&self, knob: Knob) -> bool {
        match family(knob) {
            "priority" => {
                self.number(SHARES) >= GANG_SHARES
                    || RULE_WEIGHTS.map(i64::from).contains(&self.number(SHARES))
            }
            other => other != "placement",
        }
    }

    pub(super) fn set_checked(&mut self, is_checked: bool) {
        self.watch.is_checked = is_checked;
        self.knobs.values_mut().for_each(|it| it.is_raced = false);
    }

    /// Returns whether that has changed anything.
    pub(super) fn admin_sets(&mut self, knob: Knob, value: KnobValue) -> bool {
        let named = names(self.record.as_deref(), knob, &value);
        let Some(it) = self.knobs.get_mut(&knob).filter(|it| it.is_plugged && it.value != value) else {
            return false;
        };
        let (held, is_enforced) = &self.watch.shown;
        it.earlier.append(&mut it.own);
        (it.own, it.value, it.is_admins, it.is_raced) =
            (vec![value.clone()], value, true, self.watch.is_checked);
        it.is_override = *is_enforced && !held.is_empty() && named.is_none() && !it.is_replugged;
        if named == Some(false) || (self.watch.is_record_lost && family(knob) == "placement") {
            it.excuse();
        }
        // The admin may also have set it back before the daemon has looked.
        it.is_override &= !it.earlier.contains(&it.value);
        self.watch.touched.insert(family(knob));
        true
    }

    pub(super) fn loses_record(&mut self) {
        self.watch.is_record_lost = true;
        for (knob, it) in &mut self.knobs {
            if !self.watch.shown.0.contains(&knob.to_string()) {
                it.own.push(it.value.clone());
            }
        }
    }

    /// The process that knew this guest has ended, or the guest has left it.
    pub(super) fn is_forgotten(&mut self) {
        for it in self.knobs.values_mut() {
            it.own.extend(self.watch.is_record_lost.then(|| it.value.clone()));
            (it.is_override, it.is_replugged) = (false, false);
        }
        self.set_checked(false);
        let watch = &mut self.watch;
        (watch.is_record_lost, watch.shown, watch.retry_due) = (false, (Vec::new(), false), None);
        watch.unsafe_for.0 = 0;
    }

    /// A command may have ended the overrides, or come before the daemon has noticed them.
    pub(super) fn forgive_overrides(&mut self) {
        self.knobs.values_mut().for_each(|it| it.is_override = false);
    }

    /// The likely reason why its knobs are not back, which tells faults apart.
    fn circumstance(&self, since: Instant) -> &'static str {
        let Watch { faulty, unreachable, is_record_lost, .. } = self.watch;

        match () {
            () if is_record_lost => "its record was removed",
            () if self.watch.has_false_override => "a false override",
            () if unreachable >= Some(since) => "it could not be reached",
            () if self.watch.shown.0.is_empty() => "no daemon showed it as held",
            () if faulty >= Some(since) => "writes failed",
            () => "no fault",
        }
    }
}

impl Host {
    /// Stamps the guests that have a fault now. Call it before and after each change of faults.
    pub(super) fn note_faults(&mut self) {
        let now = Some(Instant::now());
        for guest in &mut self.guests {
            if self.is_away || guest.is_hung || guest.has_job || !guest.is_running {
                (guest.watch.unreachable, guest.watch.faulty, guest.watch.retry_due) = (now, now, None);
            } else if guest.fault.is_some() {
                guest.watch.faulty = now;
            }
        }
    }

    pub(super) fn note_listed(&mut self, listed: &[GuestRef]) {
        for (n, guest) in self.guests.iter_mut().enumerate() {
            guest.is_listed = listed.iter().any(|it| it.id == id(n));
        }
    }

    pub(super) fn note_decision(&mut self, decision: Decision) {
        let Decision { id, knob, recipe, verdict, outcome, .. } = &decision;
        self.findings.log(|| format!("    decision {id}, {knob} {recipe}: {verdict:?} {outcome}"));
        match (verdict, knob.to_string() == "gang") {
            (Verdict::Pending, true) => self.findings.reach("a gang is tried"),
            (Verdict::Pending, false) => self.findings.reach("shares or pins are tried"),
            (Verdict::Kept, true) => self.findings.reach("a gang is kept"),
            (Verdict::Kept, false)
                if self.journal.get(id).is_some_and(|it| it.verdict == Verdict::Pending) =>
            {
                self.findings.reach("shares or pins are kept");
            }
            _ => {}
        }
        if decision.changes.iter().any(|step| step.knob == RESERVATION) {
            match verdict {
                Verdict::Pending => self.findings.reach("a reservation is tried"),
                Verdict::Kept => self.findings.reach("a reservation is kept"),
                _ => {}
            }
        }
        self.journal.insert(decision.id, decision);
    }

    pub(super) fn trimtab_sets(&mut self, n: usize, knob: Knob, value: &KnobValue) {
        let guest = &mut self.guests[n];
        let (was_unsafe, is_raced) = (guest.is_unsafe(), guest.knobs.values().any(|it| it.is_raced));
        let is_recorded = has_override(guest.record.as_deref(), family(knob));
        let it = guest.knobs.get_mut(&knob).unwrap();
        if it.is_raced {
            it.excuse();
        }
        if it.value != *value {
            if it.is_override || (it.is_admins && is_recorded) {
                self.findings.violate("an override is overwritten", || format!("{knob} of g{n}"));
            }
            (it.value, it.is_admins, it.is_override) = (value.clone(), false, false);
            let is_kept = self.journal.values().next_back().is_some_and(|it| it.verdict == Verdict::Kept);
            let was_tried = KEPT.iter().any(|state| self.findings.reached.contains(state));
            let is_gang = self.findings.reached.contains("a gang is kept");
            if is_kept
                && was_tried
                && !it.is_changed()
                && self.findings.is_awaiting
                && is_gang == (family(knob) == "gang")
            {
                self.findings.reach(if is_gang { "a gang is checked" } else { "shares or pins are checked" });
            }
        }
        if !was_unsafe {
            guest.watch.unsafe_for = (0, guest.is_unsafe() && !is_raced);
        }
    }

    pub(super) fn trimtab_records(&mut self, n: usize, xml: &str) {
        let guest = &mut self.guests[n];
        (guest.record, guest.watch.is_record_lost) = (Some(xml.to_owned()), false);
        for (knob, it) in guest.knobs.iter_mut().filter(|(_, it)| it.is_admins) {
            if names(Some(xml), *knob, &it.value) == Some(false) {
                it.excuse();
            }
        }
        for family in xml.split("<override family=\"").skip(1).filter_map(|it| it.split('"').next()) {
            self.findings.reach("an override is recorded");
            if !guest.watch.touched.contains(family) {
                guest.watch.has_false_override = true;
                self.findings
                    .violate("an override is recorded that the admin did not make", || xml.to_owned());
            }
        }
    }

    /// Takes note of what the daemon shows.
    pub(super) fn see(&mut self, view: &View, is_enforced: bool) {
        for (n, guest) in self.guests.iter_mut().enumerate() {
            let shown = view.guests.get(&id(n)).filter(|_| guest.is_running && guest.is_listed);
            // Right after a guest's return, the daemon may still show what it held in the last process.
            let shown = shown.filter(|_| guest.watch.arrived.is_none_or(|at| at.elapsed() > 2 * TICK));
            let held = shown.into_iter().flat_map(|it| &it.originals).map(|it| it.knob.clone());
            guest.watch.shown = (held.collect(), is_enforced);
        }
    }

    /// Judges a tick. `hands_off` is since when this daemon may hold no knob.
    pub(super) fn judge_tick(&mut self, view: &View, hands_off: Option<Instant>) {
        self.note_faults();
        let now = Instant::now();
        for n in 0..self.guests.len() {
            self.judge_mixture(n);
            let guest = &mut self.guests[n];
            if guest.watch.retry_due.take_if(|due| *due < now).is_some() {
                self.findings.violate("a repeated restore does not retry at once", || format!("g{n}"));
            }
            let Some(since) = hands_off.max(hands_off.and(guest.watch.faulty)) else { continue };
            if now - since > RESTORE_TIME {
                self.findings.reach("a daemon that may hold nothing is judged");
                let is_named = |knob: Knob| {
                    view.guests.get(&id(n)).is_some_and(|it| it.going_back.contains_key(&knob.to_string()))
                };
                self.expect_back(n, "a daemon that may hold nothing", now, |guest, knob| {
                    !is_named(knob) && !guest.knobs[&knob].is_replugged
                });
            }
        }
    }

    fn judge_mixture(&mut self, n: usize) {
        let guest = &mut self.guests[n];
        if !guest.is_running || !guest.is_unsafe() {
            guest.watch.unsafe_for = (0, false);
            return;
        }
        let is_refused =
            guest.fault.is_some_and(|it| !matches!(it.target, Target::Knob(knob) if knob != SHARES));
        let is_recent = |at: Option<Instant>, ticks| at.is_some_and(|at| at.elapsed() < ticks * TICK);
        let (ticks, is_own_doing) = &mut guest.watch.unsafe_for;
        let is_hindered =
            is_refused || is_recent(guest.watch.unreachable, 1) || is_recent(guest.watch.unanswered, 2);
        guest.watch.hindered = is_hindered.then(Instant::now).or(guest.watch.hindered);
        *ticks = if is_hindered && !*is_own_doing { 0 } else { *ticks + 1 };
        if *ticks > UNSAFE_TICKS {
            let cause = match (*is_own_doing, is_recent(guest.watch.hindered, UNSAFE_TICKS + 2)) {
                (true, _) => "by Trimtab's own write",
                (false, true) => "by the admin's change, and after a fault has ended",
                (false, false) => "by the admin's change",
            };
            self.findings
                .violate(&format!("a gang has its shares without its quota, {cause}"), || format!("g{n}"));
        }
    }

    /// Requires that `subject`, which began at `since`, has left none of the `wanted` knobs changed.
    pub(super) fn expect_back(
        &mut self,
        n: usize,
        subject: &str,
        since: Instant,
        wanted: impl Fn(&Guest, Knob) -> bool,
    ) {
        self.note_faults();
        let guest = &self.guests[n];
        let left =
            guest.plugged().filter(|(knob, it)| guest.is_running && it.is_changed() && wanted(guest, *knob));
        let left: BTreeMap<_, _> = left
            .map(|(knob, it)| (knob.to_string(), (it.value.to_string(), it.own[0].to_string())))
            .collect();
        if !left.is_empty() {
            let kind = format!("{subject} leaves a knob changed ({})", guest.circumstance(since));
            self.findings.violate(&kind, || format!("g{n} has, and should have: {left:?}"));
        }
    }

    /// The knobs that the guest's record names.
    pub(super) fn on_record(&self, n: usize) -> Vec<Knob> {
        let names = self.guests[n].record.iter().flat_map(|xml| xml.split("<knob name=\"").skip(1));
        names.filter_map(|it| it.split('"').next()?.parse().ok()).collect()
    }
}
