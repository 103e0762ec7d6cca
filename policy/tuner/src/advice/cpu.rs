//! Losses to the kind and the amount of CPU that a guest is given.

use super::Advice;
use super::case::{Case, Cure, Nova};
use super::size::{self, Basis, Size};
use crate::control::vcpus::could_use_more_vcpus;
use crate::control::{gang, priority};
use crate::identify::Bottleneck;
use crate::sample::Vectors;

pub(super) fn of(case: Case) -> [Option<Advice>; 6] {
    [emulation(case), model(case), enlightenments(case), quota(case), shares(case), vcpus(case)]
}

fn emulation(case: Case) -> Option<Advice> {
    if case.definition.is_kvm || case.definition.is_foreign {
        return None;
    }
    let cure = if case.host.settings.halt_poll_ns.is_some() {
        let (edits, nova) =
            (vec!["--xml ./@type=kvm".to_owned()], Nova::Configured("[libvirt] virt_type = kvm"));
        Cure { edits, nova, ..Cure::by_hand("Run it under KVM.") }
    } else {
        Cure::by_hand(
            "This host has no KVM. Turn virtualisation on in its firmware, load kvm_intel or kvm_amd, and then run the guest under KVM.",
        )
    };
    let cure = Cure { xml: "<domain type='kvm'>".to_owned(), ..cure };
    case.advise("emulation", size::EMULATION.of_load(case.computing()), "qemu emulates its CPUs.", cure)
}

fn model(case: Case) -> Option<Advice> {
    let (hidden, flag) = match case.definition.hidden_vectors? {
        Vectors::Avx2 => ("AVX2", "avx2"),
        Vectors::Avx512 if case.definition.is_kvm => ("AVX-512", "avx512f"),
        // qemu does not emulate it.
        Vectors::Avx512 => return None,
    };
    let allowing = format!("--xml \"./cpu/feature[@name='{flag}']/@policy=optional\"");
    let mut cure = if case.definition.has_named_cpu {
        Cure {
            what: "Give it the host's CPU model. It can then move only to hosts whose CPUs \
                   are at least as new."
                .to_owned(),
            xml: "<cpu mode='host-model'>  <!-- without <model> and <vendor> -->".to_owned(),
            // `--cpu host-model` would drop its features.
            edits: vec![format!(
                "--xml ./cpu/@mode=host-model --xml xpath.delete=./cpu/model --xml xpath.delete=./cpu/vendor {allowing}"
            )],
            nova: Nova::Configured("[libvirt] cpu_mode = host-model, without cpu_models"),
        }
    } else {
        Cure {
            what: format!("Stop disabling the feature {flag}. It can then move only to hosts that have it."),
            xml: format!("<feature policy='optional' name='{flag}'/>  <!-- in <cpu mode=...> -->"),
            edits: vec![allowing],
            nova: Nova::Configured("[libvirt] cpu_model_extra_flags"),
        }
    };
    if case.definition.is_windows {
        cure.what += " Measure it before and after: with the host's CPU, Windows may turn on virtualisation and mitigations of its own, \
                      and become slower.";
    }
    let reason = format!("Its CPU model hides the host's {hidden}, so that numerical code runs slower.");
    case.advise("cpu-model", size::CPU_MODEL.of_load(case.computing()), reason, cure)
}

/// The timers need `vpindex`, `synic` and the clock (qemu: docs/system/i386/hyperv.rst). Nova 31 gives no guest the timers.
fn enlightenments(case: Case) -> Option<Advice> {
    let Case { definition, guest, .. } = case;
    if !definition.is_windows || definition.has_hyperv_timers || !definition.is_kvm {
        return None;
    }
    let names = ["relaxed", "vapic", "vpindex", "synic", "stimer"];
    let switches: String =
        names.iter().map(|name| format!("--xml ./features/hyperv/{name}/@state=on ")).collect();
    let elements: String = names.iter().map(|name| format!("<{name} state='on'/>")).collect();
    let cure = Cure {
        what: "Turn on Hyper-V's enlightenments, with its clock and its timers.".to_owned(),
        xml: format!(
            "<hyperv>{elements}</hyperv>  <!-- in <features> -->\n<timer name='hypervclock' present='yes'/>  <!-- in <clock> -->"
        ),
        edits: vec![format!("{switches}--xml \"./clock/timer[@name='hypervclock']/@present=yes\"")],
        nova: Nova::Cannot,
    };
    let (in_guest, (run, _)) = (guest.finding.features.in_guest, guest.finding.features.vcpu());
    let size =
        in_guest.filter(|_| run > 0.0).map(|it| Size::seen(Basis::AtMost, 1.0 - it / run).of_load(run));
    let reason = "It runs Windows without Hyper-V's timers, so it keeps leaving for emulated ones, even while it is idle.";
    case.advise("enlightenments", size.unwrap_or_default(), reason, cure)
}

/// Only the admin's quotas count, not one that Trimtab has set.
fn quota(case: Case) -> Option<Advice> {
    let Case { guest, definition, .. } = case;
    let is_global =
        guest.knobs.is_limited_to(gang::QUOTA, i64::from(guest.known_vcpus()) * gang::PERIOD_US - 1);
    let elements = ["quota", "emulator_quota", "iothread_quota"].into_iter().zip(definition.has_thread_quota);
    let set: Vec<&str> = elements
        .chain([("global_quota", is_global)])
        .filter_map(|(name, is_set)| is_set.then_some(name))
        .collect();
    let cure = if set.is_empty() {
        let is_throttled =
            guest.finding.bottleneck == Bottleneck::Quota && guest.knobs.held(gang::QUOTA).is_none();
        is_throttled
            .then(|| Cure::by_hand("Lift the limit on its cgroup, or on one above, unless it is intended."))?
    } else {
        Cure {
            what: "Lift the quota unless it is intended.".to_owned(),
            xml: Vec::from_iter(set.iter().map(|it| format!("<{it}>-1</{it}>  <!-- in <cputune> -->")))
                .join("\n"),
            edits: set.iter().map(|it| format!("--xml ./cputune/{it}=-1")).collect(),
            nova: Nova::Unset("quota:cpu_quota"),
        }
    };
    let size = Size::seen(Basis::Measured, guest.finding.lost.quota).of_load(case.computing());
    case.advise(
        "quota",
        size,
        "A quota stops it whenever it has used its part, even while CPUs are idle.",
        cure,
    )
}

fn shares(case: Case) -> Option<Advice> {
    let (own, right) = priority::leftover_v1_shares(case.host, case.guest)?;
    let reason = format!(
        "Its CPU shares, {own}, are meant for cgroup v1, where 1024 is the default. Here the default is 100, so it takes {:.0} times \
         its part from its neighbours.",
        own as f64 / right as f64
    );
    let cure = Cure {
        what: format!("Give it {right} shares."),
        xml: format!("<cputune>\n  <shares>{right}</shares>\n</cputune>"),
        edits: vec![format!("--xml ./cputune/shares={right}")],
        nova: Nova::Flavor(vec![format!("quota:cpu_shares={right}")]),
    };
    case.advise("shares", Size::default(), reason, cure)
}

/// An HPC guest is meant to keep its vCPUs busy. So this is only for one whose admin wants Trimtab to add more than it can have.
fn vcpus(case: Case) -> Option<Advice> {
    let (now, allowed) = (case.guest.vcpus?, case.guest.meta.vcpus_max?);
    if case.definition.vcpus? > now
        || allowed <= now
        || case.host.idle_cpus() < 1.0
        || !could_use_more_vcpus(case.guest)
    {
        return None;
    }
    let reason =
        format!("All its {now} vCPUs are busy. Its metadata allows {allowed}, but its definition does not.");
    let cure = Cure {
        xml: format!("<vcpu current='{now}'>{allowed}</vcpu>"),
        nova: Nova::Cannot,
        ..Cure::by_hand("Raise its maximum of vCPUs. Its topology and its NUMA cells have to grow with that.")
    };
    let size = Size::seen(Basis::AtMost, 1.0 - f64::from(now) / f64::from(allowed));
    case.advise("vcpus", size.of_load(case.computing()), reason, cure)
}
