//! Which of the host's vector instructions a guest's CPU model hides.

use super::child;
use roxmltree::Node;
use trimtab_tuner::sample::Vectors;

/// The beginnings of the names of CPU models, from libvirt's src/cpu_map/x86_*.xml. Of other models nothing is assumed.
const WITHOUT_AVX2: [&str; 14] = [
    "qemu",
    "kvm",
    "cpu64-",
    "core",
    "Conroe",
    "Penryn",
    "Nehalem",
    "Westmere",
    "SandyBridge",
    "IvyBridge",
    "Snowridge",
    "Opteron",
    "phenom",
    "athlon",
];
const WITHOUT_AVX512: [&str; 7] =
    ["Haswell", "Broadwell", "Skylake-Client", "Dhyana", "EPYC-IBPB", "EPYC-Rome", "EPYC-Milan"];

/// The oldest instructions that this host has and the guest has not.
pub(super) fn hidden(domain: Node<'_, '_>) -> Option<Vectors> {
    #[cfg(target_arch = "x86_64")]
    let host = [is_x86_feature_detected!("avx2"), is_x86_feature_detected!("avx512f")];
    #[cfg(not(target_arch = "x86_64"))]
    let host = [false; 2];
    hidden_of(domain, host)
}

/// The live XML has a model, unless the host's CPU is passed through, and a `<feature>` for each difference from it.
fn hidden_of(domain: Node<'_, '_>, host: [bool; 2]) -> Option<Vectors> {
    let cpu = child(domain, "cpu")?;
    let model = child(cpu, "model").and_then(|model| model.text()).unwrap_or_default();
    let is_among = |models: &[&str]| models.iter().any(|beginning| model.starts_with(beginning));
    let lacks = |name: &str, by_model: bool| {
        let feature =
            cpu.children().find(|node| node.has_tag_name("feature") && node.attribute("name") == Some(name));
        feature.map_or(by_model, |feature| matches!(feature.attribute("policy"), Some("disable" | "forbid")))
    };
    if host[0] && lacks("avx2", is_among(&WITHOUT_AVX2)) {
        return Some(Vectors::Avx2);
    }
    let by_model = model == "EPYC" || is_among(&WITHOUT_AVX2) || is_among(&WITHOUT_AVX512);
    (host[1] && lacks("avx512f", by_model)).then_some(Vectors::Avx512)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_host_has_and_the_model_surely_lacks_is_hidden() {
        let (avx2, avx512) = (Some(Vectors::Avx2), Some(Vectors::Avx512));
        for (cpu, expected) in [
            ("<model fallback='forbid'>qemu64</model>", [None, avx2, avx2]),
            ("<model>IvyBridge-IBRS</model><feature policy='require' name='avx2'/>", [None, None, avx512]),
            ("<model>Haswell-noTSX</model>", [None, None, avx512]),
            ("<model>EPYC-Milan</model><feature policy='require' name='avx512f'/>", [None; 3]),
            ("<model>EPYC-Genoa</model>", [None; 3]),
            ("<feature policy='disable' name='avx2'/>", [None, avx2, avx2]),
            ("", [None; 3]),
        ] {
            let xml = format!("<domain><cpu>{cpu}</cpu></domain>");
            let document = roxmltree::Document::parse(&xml).unwrap();
            let hosts = [[false, false], [true, false], [true, true]];
            assert_eq!(hosts.map(|host| hidden_of(document.root_element(), host)), expected, "{cpu}");
        }
    }
}
