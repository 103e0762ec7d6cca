//! Whether a guest that has been given a host's whole CPU can go on with another host's. libvirt does not check that.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Flags of /proc/cpuinfo that describe the host's power management, monitoring and kernel, and that KVM gives to no guest
/// (arch/x86/include/asm/cpufeatures.h against arch/x86/kvm/cpuid.c). They differ between kernels and firmware settings.
const HOST_ONLY: &str = "acpi amd_dcm amd_lbr_pmc_freeze amd_lbr_v2 amd_ppin aperfmperf arch_perfmon art bpext brs bts cat_l2 \
    cat_l3 cdp_l2 cdp_l3 constant_tsc cpb cppc cpuid cpuid_fault cqm cqm_llc cqm_mbm_local cqm_mbm_total cqm_occup_llc dca \
    debug_swap ds_cpl dtes64 dtherm dts eagerfpu epb est extapic extd_apicid hfi ht hw_pstate hwp hwp_act_window hwp_epp \
    hwp_notify hwp_pkg_req ibpb_exit_to_user ibs ida intel_ppin intel_pt invpcid_single irperf mba monitor mwaitx nonstop_tsc \
    nonstop_tsc_s3 nopl overflow_recov pbe pconfig pebs perfctr_llc perfctr_nb pln pti pts rapl rdt_a rep_good sev sev_es \
    sev_snp skinit smca sme smx split_lock_detect succor tce tm tm2 tme tsc_known_freq tsc_reliable user_shstk wdt xtopology xtpr";
/// The most flags that a reason names.
const MAX_NAMED: usize = 6;

/// A host's CPU.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cpu {
    /// Vendor, family and model.
    pub model: String,
    /// The kernel's names of its features; empty if unknown.
    pub flags: BTreeSet<String>,
}

impl Cpu {
    /// Reads the first CPU of /proc/cpuinfo.
    pub fn parse(cpuinfo: &str) -> Self {
        let mut cpu = Self::default();
        let first = cpuinfo.lines().take_while(|line| !line.is_empty());
        for (key, value) in first.filter_map(|line| line.split_once(':')) {
            match key.trim() {
                "vendor_id" | "cpu family" | "model" | "CPU implementer" | "CPU part" => cpu.model += value,
                "flags" | "Features" => cpu.flags = value.split_whitespace().map(str::to_owned).collect(),
                _ => {}
            }
        }
        cpu.flags.retain(|flag| HOST_ONLY.split_whitespace().all(|known| known != flag));
        Self { model: cpu.model.trim().to_owned(), ..cpu }
    }

    /// Checks that a guest which may use all of this CPU finds all of it `there`.
    ///
    /// # Errors
    /// What is missing.
    pub fn fits(&self, there: &Self) -> Result<(), String> {
        let missing: Vec<&str> = self.flags.difference(&there.flags).map(String::as_str).collect();
        let what = if self.flags.is_empty() {
            "its features are not known".to_owned()
        } else if self.model != there.model {
            format!("the one there is {}, not {}", there.model, self.model)
        } else if missing.len() > MAX_NAMED {
            format!(
                "the one there lacks {} and {} more",
                missing[..MAX_NAMED].join(", "),
                missing.len() - MAX_NAMED
            )
        } else if !missing.is_empty() {
            format!("the one there lacks {}", missing.join(", "))
        } else {
            return Ok(());
        };
        Err(format!("it uses its host's whole CPU, and {what}"))
    }
}
