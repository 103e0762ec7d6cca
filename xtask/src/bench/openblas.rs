//! This CPU's vector instruction sets, and the OpenBLAS kernels that match each.
//!
//! `--instructions` limits trimtab-bench and `OPENBLAS_CORETYPE` limits OpenBLAS. The latter is always set, because
//! on a CPU too new for it to recognize, OpenBLAS falls back to SSE3 kernels. They run at a fifth of the speed, which would flatter us.

use crate::machine;
use anyhow::{Result, bail};

/// A vector instruction set.
#[derive(Debug)]
pub(super) struct InstructionSet {
    /// The value for `--instructions`.
    pub(super) name: &'static str,
    /// Display name.
    pub(super) title: &'static str,
    /// Matching OpenBLAS core types (see its `driver/others/dynamic.c`), best first, with the /proc/cpuinfo flags that
    /// they need. Only AMD has sse4a.
    core_types: &'static [(&'static str, &'static [&'static str])],
}

const SETS: [InstructionSet; 3] = [
    InstructionSet {
        name: "avx512",
        title: "AVX-512",
        core_types: &[
            ("Cooperlake", &["avx512f", "avx512dq", "avx512bw", "avx512vl", "avx512_bf16"]),
            ("SkylakeX", &["avx512f", "avx512dq", "avx512bw", "avx512vl"]),
        ],
    },
    InstructionSet {
        name: "avx2",
        title: "AVX2",
        core_types: &[("Zen", &["avx2", "fma", "sse4a"]), ("Haswell", &["avx2", "fma"])],
    },
    InstructionSet { name: "baseline", title: "SSE2", core_types: &[("Prescott", &["pni"])] },
];

/// The only set on aarch64, where OpenBLAS's own choice is fine.
const NEON: InstructionSet = InstructionSet { name: "baseline", title: "NEON", core_types: &[] };

/// This CPU.
#[derive(Debug)]
pub(super) struct Cpu {
    /// The model name.
    pub(super) name: String,
    /// Supported sets, newest first, each with its `OPENBLAS_CORETYPE` if one is needed.
    pub(super) sets: Vec<(&'static InstructionSet, Option<&'static str>)>,
}

impl Cpu {
    /// Detects this CPU. If `only` is given, keeps just the instruction set of that name.
    ///
    /// # Errors
    /// The CPU lacks that set.
    pub(super) fn detect(only: Option<&str>) -> Result<Cpu> {
        let mut cpu = Cpu::from_cpuinfo(&machine::cpuinfo()?);
        let names: Vec<&str> = cpu.sets.iter().map(|(set, _)| set.name).collect();
        if let Some(only) = only.filter(|only| !names.contains(only)) {
            bail!("the group hpcc has no part {only:?} on this CPU, but {}", names.join(", "));
        }
        cpu.sets.retain(|(set, _)| only.is_none_or(|only| only == set.name));
        Ok(cpu)
    }

    /// The newest supported instruction set.
    pub(super) fn newest(&self) -> &'static InstructionSet {
        self.sets.first().map_or(&NEON, |(set, _)| set)
    }

    /// The name of this CPU with an instruction set.
    pub(super) fn title(&self, set: &InstructionSet) -> String {
        format!("{}, {}", self.name, set.title)
    }

    fn from_cpuinfo(info: &str) -> Cpu {
        let value = |key| machine::value(info, key);
        let flags: Vec<&str> = value("flags").split_whitespace().collect();
        let has = |needs: &[&str]| needs.iter().all(|flag| flags.contains(flag));
        let family = |set: &'static InstructionSet| {
            set.core_types.iter().find(|(_, needs)| has(needs)).map(|(name, _)| *name)
        };
        let mut sets: Vec<_> = SETS.iter().filter_map(|set| Some((set, Some(family(set)?)))).collect();
        if sets.is_empty() {
            sets.push((&NEON, None));
        }
        Cpu { name: value("model name").to_owned(), sets }
    }
}

#[cfg(test)]
mod tests {
    use super::Cpu;

    #[test]
    fn every_generation_has_a_family_that_the_cpu_can_run() {
        let sets = |flags: &str| {
            let cpu = Cpu::from_cpuinfo(&format!(
                "processor\t: 0\nmodel name\t: A CPU\nflags\t\t: {flags}\nflags : avx512f\n"
            ));
            assert_eq!(cpu.name, "A CPU");
            cpu.sets
                .iter()
                .map(|(set, core)| format!("{} {}", set.name, core.unwrap_or("-")))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let xeon = "fpu pni fma avx2 avx512f avx512dq avx512bw avx512vl";
        assert_eq!(sets(xeon), "avx512 SkylakeX, avx2 Haswell, baseline Prescott");
        assert_eq!(
            sets(&format!("{xeon} avx512_bf16")),
            "avx512 Cooperlake, avx2 Haswell, baseline Prescott"
        );
        assert_eq!(sets("pni avx2 fma sse4a"), "avx2 Zen, baseline Prescott");
        assert_eq!(sets("pni sse4_2 avx"), "baseline Prescott");
        assert_eq!(sets("asimd"), "baseline -");
    }
}
