//! The element in a guest's live metadata that records which knobs Trimtab has changed.
//!
//! ```xml
//! <held xmlns="urn:trimtab:held:1" cpu-groups="v1">
//!   <knob name="cpu.shares" original="1024" set="4096"/>
//!   <knob name="vcpu0.affinity" original="cpus:all" set="cpus:0" restore-to="cpus:all"/>
//!   <override family="placement" time="1766000000000">emulator.affinity was set to 1 by somebody else</override>
//! </held>
//! ```
//! `original` is the value before Trimtab's first change, `set` its latest value, and `restore-to` the value to return to if the daemon
//! dies. During a write, `or` lists the other values of Trimtab's that the knob may still have. `cpus:all` means "not pinned" on any host; `cpu-groups` gives the unit of the shares. The element lives as long as the changed
//! values: it survives libvirtd restarts, managedsave and migration, but not a shutdown of the guest.

use crate::absent::cpu_quota_held;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, UnixMs};
use trimtab_tuner::control::gang::{NO_LIMIT, QUOTA};
use trimtab_tuner::control::priority::{self, SHARES};
use trimtab_tuner::decision::{HeldKnob, Holdings, Override, Step};
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::CpuGroups;

/// Namespace of the element.
pub const NAMESPACE: &str = "urn:trimtab:held:1";
/// Stands for all CPUs of the host in an affinity.
const ALL: &str = "all";
/// Values of the `cpu-groups` attribute.
const GROUPS: [(CpuGroups, &str); 2] = [(CpuGroups::V1, "v1"), (CpuGroups::V2, "v2")];

/// Holdings that a guest's metadata has been seen to have, or that libvirt has just put there. Having one proves that the knobs' original values have been saved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    guest: GuestId,
    holdings: Holdings,
    online: CpuSet,
}

/// Permission to change one knob. It can only be obtained from a [`Saved`] original.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    step: Step,
}

impl Change {
    /// The permitted change.
    pub fn step(&self) -> &Step {
        &self.step
    }
}

/// Parses a guest's element, if it has one, and logs any problems. `online` and `groups` are this host's CPUs and cgroup version.
pub fn read(guest: GuestId, name: &str, xml: Option<&str>, online: &CpuSet, groups: CpuGroups) -> Saved {
    let (saved, problems) = xml.map(|xml| parse(guest, xml, online, groups)).unwrap_or_default();
    for problem in problems {
        tracing::warn!(guest = name, problem, "what its metadata says of held knobs");
    }
    Saved { guest, online: online.clone(), ..saved }
}

/// Like [`read`], but returns the problems instead of logging them.
pub fn parse(guest: GuestId, xml: &str, online: &CpuSet, groups: CpuGroups) -> (Saved, Vec<String>) {
    let groups = [groups; 2];
    let mut reader = Reader { online, groups, holdings: Holdings::default(), problems: Vec::new() };
    match roxmltree::Document::parse(xml) {
        Ok(document) => {
            let written = document.root_element().attribute("cpu-groups");
            if let Some((from, _)) = GROUPS.iter().find(|(_, name)| written == Some(*name)) {
                reader.groups[0] = *from;
            }
            for child in document.root_element().children().filter(roxmltree::Node::is_element) {
                if let Err(problem) = reader.read_element(child) {
                    reader.problems.push(problem);
                    reader.holdings.unread.push(reserialize(child));
                }
            }
        }
        Err(error) => reader.problems.push(format!("it is not XML: {error}")),
    }
    (Saved { guest, holdings: reader.holdings, online: online.clone() }, reader.problems)
}

impl Saved {
    /// The saved knobs and overrides.
    pub fn holdings(&self) -> &Holdings {
        &self.holdings
    }

    /// The saved knobs and overrides, by value.
    pub fn into_holdings(self) -> Holdings {
        self.holdings
    }

    /// Marks every knob as one that goes back to its original.
    pub(super) fn expire(&mut self) {
        self.holdings.knobs.values_mut().for_each(|held| held.restore_to = Some(held.original.clone()));
    }

    /// Permits `step` if the metadata records both the knob's original and the target value.
    ///
    /// # Errors
    /// The metadata lacks one of the two values, so it would be impossible to undo the change.
    pub fn permit(&self, step: &Step) -> Result<Change, String> {
        let held = self.holdings.knobs.get(&step.knob).filter(|_| step.guest == self.guest);
        // libvirt also lists CPUs that are offline.
        let same = |value: &KnobValue| match (value.cpus(), step.to.cpus()) {
            (Some(named), Some(to)) => named.and(&self.online) == to.and(&self.online),
            _ => *value == step.to,
        };
        let named = |held: &&HeldKnob| {
            same(&held.set) || same(&held.original) || held.restore_to.as_ref().is_some_and(same)
        };
        match held.filter(named) {
            Some(_) => Ok(Change { step: step.clone() }),
            None => Err("its original could not be saved, so it could not be undone".to_owned()),
        }
    }
}

/// Serializes the element. `online` and `groups` are as in [`read`].
pub fn to_xml(holdings: &Holdings, online: &CpuSet, groups: CpuGroups) -> String {
    let text = |value: &KnobValue| match value {
        KnobValue::Cpus(cpus) if online.minus(cpus).is_empty() => format!("cpus:{ALL}"),
        KnobValue::Cpus(cpus) => format!("cpus:{cpus}"),
        KnobValue::Number(number) => number.to_string(),
    };
    let unit = GROUPS.iter().find(|(of, _)| *of == groups && holdings.knobs.contains_key(&SHARES));
    let unit = unit.map(|(_, name)| format!(" cpu-groups=\"{name}\"")).unwrap_or_default();
    let mut xml = format!("<held{unit}>");
    for (knob, held) in &holdings.knobs {
        let restore_to =
            held.restore_to.as_ref().map(|to| format!(" restore-to=\"{}\"", text(to))).unwrap_or_default();
        let or: Vec<String> = held.or.iter().map(text).collect();
        let or = if or.is_empty() { String::new() } else { format!(" or=\"{}\"", or.join(" ")) };
        let (original, set) = (text(&held.original), text(&held.set));
        xml.push_str(&format!(
            "<knob name=\"{knob}\" original=\"{original}\" set=\"{set}\"{restore_to}{or}/>"
        ));
    }
    for (family, Override { why, time }) in &holdings.overrides {
        let why = escape(why);
        xml.push_str(&format!("<override family=\"{family}\" time=\"{}\">{why}</override>", time.0));
    }
    xml.extend(holdings.unread.iter().map(String::as_str));
    xml.push_str("</held>");
    xml
}

/// Serializes an unrecognized element without its namespace, so that it can be written back.
fn reserialize(element: roxmltree::Node<'_, '_>) -> String {
    let name = element.tag_name().name();
    let attribute = |a: roxmltree::Attribute<'_, '_>| format!(" {}=\"{}\"", a.name(), escape(a.value()));
    let attributes: String = element.attributes().map(attribute).collect();
    format!("<{name}{attributes}>{}</{name}>", escape(element.text().unwrap_or_default()))
}

/// Escapes XML text and drops control characters, most of which XML cannot represent.
fn escape(text: &str) -> String {
    let plain: String = text.chars().filter(|c| !c.is_control()).collect();
    quick_xml::escape::escape(plain).into_owned()
}

struct Reader<'a> {
    online: &'a CpuSet,
    /// The cgroup versions of the host that wrote the element and of this host.
    groups: [CpuGroups; 2],
    holdings: Holdings,
    problems: Vec<String>,
}

impl Reader<'_> {
    fn read_element(&mut self, element: roxmltree::Node<'_, '_>) -> Result<(), String> {
        let needs = |name: &str| {
            let missing = || format!("{} without {name}", element.tag_name().name());
            element.attribute(name).ok_or_else(missing)
        };
        match element.tag_name().name() {
            "knob" => {
                let knob = needs("name")?.parse().map_err(|error| format!("knob: {error}"))?;
                let original = self.original(knob, needs("original")?)?;
                let restore_to =
                    element.attribute("restore-to").map(|text| self.original(knob, text)).transpose()?;
                let or = element.attribute("or").unwrap_or_default().split_whitespace();
                let or = or.map(|text| self.value(text)).collect::<Result<_, _>>()?;
                let held = HeldKnob { original, set: self.value(needs("set")?)?, restore_to, or };
                self.holdings.knobs.insert(knob, if knob == QUOTA { normalize_quota(held) } else { held });
            }
            "override" => {
                let family = needs("family")?.parse().map_err(|error| format!("override: {error}"))?;
                let time = UnixMs(needs("time")?.parse().map_err(|_| "override with a bad time".to_owned())?);
                let why = element.text().unwrap_or_default().to_owned();
                self.holdings.overrides.insert(family, Override { why, time });
            }
            other => return Err(format!("{other} is not known")),
        }
        Ok(())
    }

    fn value(&self, text: &str) -> Result<KnobValue, String> {
        match text.strip_prefix("cpus:") {
            Some(ALL) => Ok(KnobValue::Cpus(self.online.clone())),
            Some(list) => list.parse().map(KnobValue::Cpus).map_err(|error| format!("{error}")),
            None => {
                text.parse().map(KnobValue::Number).map_err(|_| format!("'{text}' is no value of a knob"))
            }
        }
    }

    /// Parses a value to restore and adapts it to this host: a pin to missing CPUs is dropped, and shares are converted between cgroup
    /// versions. `set` is not adapted, because libvirt migrates the live value unchanged.
    fn original(&mut self, knob: Knob, text: &str) -> Result<KnobValue, String> {
        let value = self.value(text)?;
        let [from, here] = self.groups;
        let shares = value.number().filter(|_| knob == SHARES && from != here);
        if let Some(there) = shares.and_then(|shares| priority::translated(shares, from, here)) {
            return Ok(KnobValue::Number(there));
        }
        match value.cpus().map(|cpus| cpus.minus(self.online)) {
            Some(lacks) if !lacks.is_empty() => {
                self.problems.push(format!(
                    "this host lacks CPUs {lacks} of an original ({text}): not pinned instead"
                ));
                Ok(KnobValue::Cpus(self.online.clone()))
            }
            _ => Ok(value),
        }
    }
}

/// Replaces the "unlimited" sentinels in a saved CPU quota with `NO_LIMIT`.
fn normalize_quota(held: HeldKnob) -> HeldKnob {
    let limit = |value: KnobValue| match value.number() {
        Some(us) => KnobValue::Number(cpu_quota_held(us).unwrap_or(NO_LIMIT)),
        None => value,
    };
    let HeldKnob { original, set, restore_to, or } = held;
    HeldKnob { original: limit(original), set: limit(set), restore_to: restore_to.map(limit), or }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use trimtab_tuner::knob::Name;

    const G: GuestId = GuestId([1; 16]);

    fn read(xml: &str, cpus: u32) -> (Saved, Vec<String>) {
        parse(G, xml, &CpuSet::first(cpus), CpuGroups::None)
    }

    fn held(original: KnobValue, set: KnobValue, restore_to: Option<KnobValue>) -> Holdings {
        let knobs = [(Name::new("k"), HeldKnob { restore_to, ..HeldKnob::new(original, set) })].into();
        Holdings { knobs, ..Holdings::default() }
    }

    #[test]
    fn not_pinned_is_not_pinned_on_any_host() {
        let cpus = |n| KnobValue::Cpus(CpuSet::first(n));
        let xml = to_xml(&held(cpus(2), cpus(1), Some(cpus(2))), &CpuSet::first(2), CpuGroups::None);
        assert!(xml.contains(r#"original="cpus:all" set="cpus:0" restore-to="cpus:all""#), "{xml}");
        assert_eq!(read(&xml, 8).0.holdings, held(cpus(8), cpus(1), Some(cpus(8))));
        let pinned = to_xml(&held(cpus(3), cpus(1), None), &CpuSet::first(4), CpuGroups::None);
        let (there, problems) = read(&pinned, 2);
        assert_eq!(there.holdings, held(cpus(2), cpus(1), None));
        assert_eq!(problems, ["this host lacks CPUs 2 of an original (cpus:0-2): not pinned instead"]);
    }

    #[test]
    fn the_largest_quota_was_no_limit() {
        let xml = |original: &str| {
            format!(
                r#"<held><knob name="cpu.quota" original="{original}" set="50000" restore-to="{original}"/></held>"#
            )
        };
        let held = |original: i64| {
            let (n, (saved, _)) = (KnobValue::Number, read(&xml(&original.to_string()), 2));
            assert_eq!(saved.holdings.knobs[&QUOTA].set, n(50_000));
            assert_eq!(
                Some(&saved.holdings.knobs[&QUOTA].original),
                saved.holdings.knobs[&QUOTA].restore_to.as_ref()
            );
            saved.holdings.knobs[&QUOTA].original.number()
        };
        // libvirt's maximum quota, scaled to 100 ms from periods of 0.1 s and 1 s.
        assert_eq!([17_592_186_044_415, 1_759_218_604_441, -1].map(held), [Some(NO_LIMIT); 3]);
        assert_eq!(held(150_000), Some(150_000));
    }

    #[test]
    fn shares_stand_for_the_same_weight_on_a_host_with_other_control_groups() {
        let n = KnobValue::Number;
        let of = |original, set| {
            let held = HeldKnob { restore_to: Some(n(2 * original)), ..HeldKnob::new(n(original), n(set)) };
            Holdings { knobs: [(SHARES, held)].into(), ..Holdings::default() }
        };
        let cpus = CpuSet::first(2);
        let there = |xml: &str, groups| parse(G, xml, &cpus, groups).0.into_holdings();
        let xml = to_xml(&of(1024, 4096), &cpus, CpuGroups::V1);
        assert_eq!(there(&xml, CpuGroups::V2), of(100, 4096), "{xml}");
        assert_eq!(there(&xml, CpuGroups::V1), of(1024, 4096));
        // Earlier versions did not write `cpu-groups`.
        let old = to_xml(&of(1024, 4096), &cpus, CpuGroups::None);
        assert_eq!((old.starts_with("<held><knob"), there(&old, CpuGroups::V2)), (true, of(1024, 4096)));
    }

    #[test]
    fn what_another_version_wrote_is_carried_on() {
        let newer = r#"<held><knob name="k" original="a &lt; &quot;b&quot;" set="4"></knob><lease until="9">x &amp; y</lease></held>"#;
        let (saved, problems) = read(newer, 2);
        assert_eq!((problems.len(), saved.holdings.unread.len(), saved.holdings.is_empty()), (2, 2, false));
        assert_eq!(to_xml(&saved.holdings, &CpuSet::first(2), CpuGroups::None), newer);
    }

    #[test]
    fn a_change_needs_a_saved_original() {
        let n = KnobValue::Number;
        let (saved, _) =
            read(&to_xml(&held(n(1024), n(4096), Some(n(2048))), &CpuSet::first(2), CpuGroups::None), 2);
        let step = |knob: &str, to| Step {
            guest: G,
            guest_name: "g".to_owned(),
            knob: knob.parse().unwrap(),
            from: n(1),
            to: n(to),
        };
        for named in [1024, 2048, 4096] {
            assert_eq!(saved.permit(&step("k", named)).unwrap().step().to, n(named));
        }
        assert!(saved.permit(&step("k", 8192)).is_err() && saved.permit(&step("other", 4096)).is_err());
        let stranger = Step { guest: GuestId([2; 16]), ..step("k", 4096) };
        assert!(saved.permit(&stranger).is_err());
    }

    proptest! {
        #[test]
        fn what_is_carried_is_read_again(
            numbers in proptest::collection::btree_map("[a-z0-9.]{1,32}", any::<(i64, i64, Option<i64>, Vec<i64>)>(), 0..8),
            why in "\\PC{0,80}",
        ) {
            let n = KnobValue::Number;
            let knob = |(name, (original, set, back, or)): (String, (i64, i64, Option<i64>, Vec<i64>))| {
                let or = or.into_iter().map(n).collect();
                (name.parse().unwrap(), HeldKnob { original: n(original), set: n(set), restore_to: back.map(n), or })
            };
            let overrides = [(Name::new("f"), Override { why, time: UnixMs(-5) })].into();
            let knobs = numbers.into_iter().map(knob).collect();
            let holdings = Holdings { knobs, overrides, ..Holdings::default() };
            let (saved, problems) = read(&to_xml(&holdings, &CpuSet::first(2), CpuGroups::None), 2);
            prop_assert_eq!(problems, Vec::<String>::new());
            prop_assert_eq!(saved.holdings, holdings);
        }
    }
}
