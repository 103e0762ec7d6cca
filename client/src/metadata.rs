//! Parses the admin's settings in a guest's libvirt metadata into `GuestMeta`.
//!
//! One element in the namespace `urn:trimtab:guest:1`, set with
//! `virsh metadata GUEST --uri urn:trimtab:guest:1 --key trimtab --live --config --set '<guest>...</guest>'`:
//! ```xml
//! <guest>
//!   <weight>2048</weight>          relative weight, 1..=1000000; by default that of its CPU shares
//!   <job gang="yes">lammps</job>   the MPI job that the guest belongs to, 1..=128 characters; gang="yes": its ranks are all on this
//!                                  host and spin while they wait, so that its vCPUs should run at the same time
//!   <vcpus max="8"/>               it may be given vCPUs while it runs, up to so many and to its definition's maximum
//!   <vcpus independent="yes"/>     its vCPUs never spin while they wait for each other, so that their CPU time is work
//!   <memory-min-mib>512</memory-min-mib>  so much memory, in MiB, is never taken from it, 1..=1000000000
//!   <latency-target-ms>5</latency-target-ms>  99 of 100 requests should wait for CPUs no longer than this, 0.1..=500
//!   <exclude>placement</exclude>   a knob family that must not be turned: placement, priority, gang, disk, memory, vcpus, network;
//!                                  may be repeated
//!   <only>node7</only>             a host of the cluster on which it may run; may be repeated
//!   <apart>db</apart>              never on one host with another guest that says the same, 1..=128 characters
//!   <together>web</together>       always on one host with the other guests that say the same
//!   <stay/>                        it runs where it is; because="TEXT" is shown by an evacuation, which waits while pending="yes"
//!   <allow>checkpoints</allow>     it moves in spite of the obstacle with this name (see the daemon's `inspection`); may be repeated
//!   <off/>                         leave this guest alone altogether
//! </guest>
//! ```
//! Every element is optional. An invalid weight, job or `vcpus` is reported and replaced by its default. An invalid exclusion, an unknown
//! element or malformed XML excludes the guest from tuning, because the admin may have meant to protect it.

pub use trimtab_base::job::MAX_JOB_CHARS;

use std::str::FromStr;
use trimtab_tuner::control::FAMILIES;
use trimtab_tuner::knob::FamilyName;
use trimtab_tuner::rules::LATENCY_TARGET_MS;
use trimtab_tuner::sample::GuestMeta;

/// Namespace of the element.
pub const NAMESPACE: &str = "urn:trimtab:guest:1";
/// Marks the nodes of virtual clusters. trimtab-vcd gives the target their image, boot files, console and shared directories
/// before it lets them move.
pub const NODE_NAMESPACE: &str = "urn:trimtab:vcluster:1";
/// The attribute of that mark which says that a user has chosen the node's name.
pub const NAMED_BY_USER: &str = "named-by-user";
/// Maximum weight, about a thousand times the default.
pub const MAX_WEIGHT: u32 = 1_000_000;
/// Maximum of `memory-min-mib`.
pub const MAX_MEMORY_MIB: u64 = 1_000_000_000;
/// Maximum size of the element, in bytes.
const MAX_BYTES: usize = 64 * 1024;

/// An error in a guest's metadata.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("metadata of guest {guest}, element {element}: {problem}")]
pub struct MetaError {
    /// Name of the guest.
    pub guest: String,
    /// Name of the element.
    pub element: String,
    /// What is wrong, and which fallback applies.
    pub problem: String,
}

/// Parses a guest's settings. Returns the effective settings and all errors. Never panics.
pub fn parse(guest: &str, xml: &str) -> (GuestMeta, Vec<MetaError>) {
    let mut reader = Reader { guest, meta: GuestMeta::default(), errors: Vec::new() };
    if xml.len() > MAX_BYTES {
        reader.exclude_guest("guest", &format!("is longer than {MAX_BYTES} bytes"));
    } else {
        match roxmltree::Document::parse(xml) {
            Ok(document) => reader.root(document.root_element()),
            Err(error) => reader.exclude_guest("guest", &format!("is not XML: {error}")),
        }
    }
    (reader.meta, reader.errors)
}

/// Names that `exclude` takes.
fn families() -> impl Iterator<Item = FamilyName> {
    FAMILIES.iter().map(|family| family.name)
}

struct Reader<'a> {
    guest: &'a str,
    meta: GuestMeta,
    errors: Vec<MetaError>,
}

impl Reader<'_> {
    /// Accepts the root with or without its namespace, which libvirt may strip.
    fn root(&mut self, root: roxmltree::Node<'_, '_>) {
        if root.tag_name().name() != "guest" {
            return self.exclude_guest(root.tag_name().name(), "is not known, 'guest' is");
        }
        if let Some(attribute) = root.attributes().next() {
            self.exclude_guest("guest", &format!("attribute {} is not known", attribute.name()));
        }
        if root.children().any(|n| n.is_text() && n.text().is_some_and(|t| !t.trim().is_empty())) {
            self.exclude_guest("guest", "contains text outside of an element");
        }
        for element in root.children().filter(roxmltree::Node::is_element) {
            self.element(element);
        }
    }

    fn element(&mut self, element: roxmltree::Node<'_, '_>) {
        let name = element.tag_name().name();
        let text = element.text().unwrap_or_default().trim();
        match name {
            "weight" => match u32::from_str(text) {
                Ok(weight) if (1..=MAX_WEIGHT).contains(&weight) => self.meta.weight = Some(weight),
                _ => self.error(
                    name,
                    format!("'{text}' is not a number from 1 to {MAX_WEIGHT}; it counts as not told"),
                ),
            },
            "job" => match text.chars().count() {
                1..=MAX_JOB_CHARS => {
                    self.meta.job = Some(text.to_owned());
                    match element.attribute("gang") {
                        None | Some("no") => {}
                        Some("yes") => self.meta.gang = true,
                        Some(other) => {
                            self.error(name, format!("gang is '{other}', not yes or no; it counts as no"));
                        }
                    }
                }
                n => self.error(
                    name,
                    format!("has {n} characters, not 1 to {MAX_JOB_CHARS}; the guest counts as in no job"),
                ),
            },
            "vcpus" => self.vcpus(element),
            "memory-min-mib" => match u64::from_str(text) {
                Ok(mib) if (1..=MAX_MEMORY_MIB).contains(&mib) => self.meta.memory_min_mib = Some(mib),
                // It was meant to protect the guest's memory.
                _ => {
                    self.exclude_guest(name, &format!("'{text}' is not a number from 1 to {MAX_MEMORY_MIB}"));
                }
            },
            "latency-target-ms" => match f64::from_str(text) {
                Ok(ms) if LATENCY_TARGET_MS.contains(&ms) => self.meta.latency_target_ms = Some(ms),
                // It was meant to protect the guest's latency.
                _ => {
                    let (min, max) = LATENCY_TARGET_MS.into_inner();
                    self.exclude_guest(name, &format!("'{text}' is not a number from {min} to {max}"));
                }
            },
            "exclude" => match families().find(|family| family.as_str() == text) {
                Some(family) => drop(self.meta.excluded_knobs.insert(family)),
                None => {
                    let known: Vec<String> = families().map(|family| family.to_string()).collect();
                    self.exclude_guest(name, &format!("'{text}' is not a knob family: {}", known.join(", ")));
                }
            },
            "only" | "apart" | "together" | "allow" => match text.chars().count() {
                // It is read when the guest is checked for a move.
                1..=MAX_JOB_CHARS if name == "allow" => {}
                1..=MAX_JOB_CHARS => self.add_placement_rule(name, text.to_owned()),
                n => self.exclude_guest(name, &format!("has {n} characters, not 1 to {MAX_JOB_CHARS}")),
            },
            "stay" => {
                let printable = |text: &str| text.chars().filter(|c| !c.is_control()).collect();
                self.meta.rules.stay = true;
                self.meta.stays_because = element.attribute("because").map(printable);
                self.meta.is_move_pending = element.attribute("pending") == Some("yes");
            }
            "off" => self.meta.excluded = true,
            _ => self.exclude_guest(
                name,
                "is not known: weight, job, vcpus, memory-min-mib, latency-target-ms, exclude, only, apart, together, stay, \
                 allow, off",
            ),
        }
    }

    fn vcpus(&mut self, element: roxmltree::Node<'_, '_>) {
        if element.attributes().next().is_none() {
            self.error("vcpus", "has neither max nor independent; it is ignored".to_owned());
        }
        for attribute in element.attributes() {
            let problem = match (attribute.name(), attribute.value()) {
                ("max", text) => {
                    self.meta.vcpus_max = text.parse().ok().filter(|most| *most > 0);
                    if self.meta.vcpus_max.is_some() {
                        continue;
                    }
                    format!("max is '{text}', not a positive integer; the guest keeps its vCPUs")
                }
                ("independent", text @ ("yes" | "no")) => {
                    self.meta.independent = text == "yes";
                    continue;
                }
                ("independent", text) => format!("independent is '{text}', not yes or no; it counts as no"),
                (other, _) => format!("attribute {other} is not known: max, independent; it is ignored"),
            };
            self.error("vcpus", problem);
        }
    }

    fn add_placement_rule(&mut self, name: &str, text: String) {
        let rules = &mut self.meta.rules;
        let label = match name {
            "only" => return rules.only.push(text),
            "apart" => &mut rules.apart,
            _ => &mut rules.together,
        };
        if *label.get_or_insert_with(|| text.clone()) != text {
            self.exclude_guest(name, "has a second label, but a guest can only have one");
        }
    }

    fn error(&mut self, element: &str, problem: String) {
        self.errors.push(MetaError { guest: self.guest.to_owned(), element: element.to_owned(), problem });
    }

    fn exclude_guest(&mut self, element: &str, problem: &str) {
        self.meta.excluded = true;
        self.error(element, format!("{problem}; the guest is not tuned"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use trimtab_cluster::plan::Constraints;
    use trimtab_tuner::control::priority;

    fn good(xml: &str) -> GuestMeta {
        let (meta, errors) = parse("g1", xml);
        assert_eq!(errors, []);
        meta
    }

    /// The one error's text, and what holds.
    fn bad(xml: &str) -> (GuestMeta, String) {
        let (meta, errors) = parse("g1", xml);
        assert_eq!(errors.len(), 1, "{errors:?}");
        (meta, errors[0].to_string())
    }

    #[test]
    fn a_second_label_is_not_dropped_silently() {
        let (meta, error) = bad("<guest><apart>db</apart><apart>dns</apart></guest>");
        assert!(meta.excluded && error.contains("apart") && error.contains("second label"), "{error}");
        assert!(!good("<guest><together>web</together><together>web</together></guest>").excluded);
    }

    #[test]
    fn every_element_is_read() {
        let meta = good(
            "<guest>\n  <weight> 2048 </weight>\n <job>mpi-7</job><exclude>priority</exclude>\n</guest>",
        );
        assert_eq!((meta.weight, meta.job.as_deref(), meta.excluded), (Some(2048), Some("mpi-7"), false));
        assert_eq!(meta.excluded_knobs.into_iter().collect::<Vec<_>>(), [priority::FAMILY.name]);
        assert!(good("<guest><off/></guest>").excluded);
        assert_eq!(good("<guest><vcpus max='8'/></guest>").vcpus_max, Some(8));
        assert!(!bad("<guest><vcpus max='0'/></guest>").0.excluded);
        let promised = good("<guest><memory-min-mib>512</memory-min-mib></guest>");
        assert_eq!(promised.memory_min_mib, Some(512));
        assert_eq!(
            good("<guest><latency-target-ms>2.5</latency-target-ms></guest>").latency_target_ms,
            Some(2.5)
        );
        let rules = "<only>a</only><only>b</only><apart>db</apart><together>web</together><stay/>";
        let (only, label) = (vec!["a".to_owned(), "b".to_owned()], |text: &str| Some(text.to_owned()));
        let expected = Constraints {
            only,
            apart: label("db"),
            together: label("web"),
            stay: true,
            ..Constraints::default()
        };
        assert_eq!(good(&format!("<guest>{rules}</guest>")).rules, expected);
        assert_eq!(good("<guest/>"), GuestMeta::default());
    }

    #[test]
    fn vcpus_take_either_attribute_or_both() {
        let read = |attributes: &str| {
            let meta = good(&format!("<guest><vcpus {attributes}/></guest>"));
            (meta.vcpus_max, meta.independent)
        };
        assert_eq!(read("independent='yes'"), (None, true));
        assert_eq!(read("independent='no'"), (None, false));
        assert_eq!(read("max='4' independent='yes'"), (Some(4), true));
        let apart = good("<guest><vcpus max='4'/><vcpus independent='yes'/></guest>");
        assert_eq!((apart.vcpus_max, apart.independent), (Some(4), true));
        for (attributes, part) in [
            ("independent='true'", "independent is 'true', not yes or no"),
            ("independant='yes'", "attribute independant is not known"),
            ("max='many'", "max is 'many', not a positive integer"),
            ("", "has neither max nor independent"),
        ] {
            let (meta, error) = bad(&format!("<guest><vcpus {attributes}/></guest>"));
            assert_eq!(meta, GuestMeta::default());
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn with_its_namespace_as_in_the_domain_xml_it_is_the_same() {
        let xml = "<t:guest xmlns:t='urn:trimtab:guest:1'><t:weight>512</t:weight></t:guest>";
        assert_eq!(good(xml).weight, Some(512));
    }

    #[test]
    fn a_bad_weight_or_job_is_said_and_the_default_holds() {
        for xml in [
            "<guest><weight>0</weight></guest>",
            "<guest><weight>much</weight></guest>",
            "<guest><weight/></guest>",
        ] {
            let (meta, error) = bad(xml);
            assert_eq!(meta, GuestMeta::default());
            assert!(error.starts_with("metadata of guest g1, element weight: "), "{error}");
        }
        assert!(good("<guest><job gang='yes'>a</job></guest>").gang);
        assert!(!good("<guest><job gang='no'>a</job></guest>").gang);
        let (meta, error) = bad("<guest><job gang='1'>a</job></guest>");
        assert!(!meta.gang && meta.job.is_some() && error.contains("yes or no"), "{error}");
        let (meta, error) = bad("<guest><job/><weight>7</weight></guest>");
        assert_eq!((meta.weight, meta.job, meta.excluded), (Some(7), None, false));
        assert!(error.contains("element job"), "{error}");
    }

    #[test]
    fn what_might_have_been_an_exclusion_protects_the_guest() {
        for (xml, element) in [
            ("<guest><exclude>placment</exclude></guest>", "exclude"),
            ("<guest><of/></guest>", "of"),
            ("<guest><memory-min-mib>512M</memory-min-mib></guest>", "memory-min-mib"),
            ("<guest><latency-target-ms>5ms</latency-target-ms></guest>", "latency-target-ms"),
            ("<guest><latency-target-ms>0</latency-target-ms></guest>", "latency-target-ms"),
            ("<guest><latency-target-ms>NaN</latency-target-ms></guest>", "latency-target-ms"),
            ("<guest><only/></guest>", "only"),
            ("<guest weight='7'/>", "guest"),
            ("<guest>off</guest>", "guest"),
            ("<gast/>", "gast"),
            ("<guest", "guest"),
        ] {
            let (meta, error) = bad(xml);
            assert!(meta.excluded, "{xml}");
            assert!(
                error.contains(&format!("element {element}: ")) && error.ends_with("the guest is not tuned"),
                "{error}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_it_panic(xml in ".{0,400}") {
            let _ = parse("g", &xml);
        }

        #[test]
        fn no_near_miss_makes_it_panic(parts in proptest::collection::vec(
            prop_oneof![
                Just("<guest>"), Just("</guest>"), Just("<weight>"), Just("</weight>"), Just("<exclude>"), Just("</exclude>"),
                Just("<off/>"), Just("placement"), Just("2048"), Just("-1"), Just("&#0;"), Just("&x;"), Just("<!DOCTYPE a ["),
                Just("]>"), Just("<![CDATA["), Just("]]>"), Just("\u{0}"), Just("xmlns='urn:trimtab:guest:1'"),
            ], 0..24)) {
            let (meta, errors) = parse("g", &parts.concat());
            prop_assert!(meta.weight.is_none_or(|weight| (1..=MAX_WEIGHT).contains(&weight)));
            prop_assert!(errors.iter().all(|e| e.guest == "g"));
        }

        #[test]
        fn every_good_weight_survives(weight in 1..=MAX_WEIGHT) {
            let (meta, errors) = parse("g", &format!("<guest><weight>{weight}</weight></guest>"));
            prop_assert_eq!(errors, []);
            prop_assert_eq!(meta.weight, Some(weight));
        }
    }
}
