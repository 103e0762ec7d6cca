//! Every x86-64 fast path must have an aarch64 counterpart or a listed fallback. Only an aarch64 build can show that it
//! compiles and gives the same results.

use crate::tree;

const X86: &str = "target_arch = \"x86_64\"";
const AARCH64: &str = "target_arch = \"aarch64\"";

/// Files without aarch64-specific code, and the fallback that each uses.
const BASELINE_DOES: [(&str, &str); 4] = [
    ("mpi-bench/src/cpu.rs", "asks x86-64 CPUs only: the baseline of aarch64 has NEON"),
    ("mpi-bench/src/linalg.rs", "a test reads x86-64 assembly; NEON's tile needs 29 of its 32 registers"),
    ("mpi-bench/src/kernels/hpcc/fft/split.rs", "swaps lanes in plain code, which suffices for NEON's two"),
    (
        "mpi-bench/src/kernels/npb/cg/sliced.rs",
        "the same source, dispatched: NEON loads no scattered elements",
    ),
];

/// Whether the source has x86-64-specific code but none for aarch64, ignoring comments.
fn one_sided(text: &str) -> bool {
    let has =
        |what: &str| text.lines().any(|line| line.split("//").next().unwrap_or_default().contains(what));
    has(X86) && !has(AARCH64)
}

#[test]
fn code_for_x86_64_has_a_counterpart_for_aarch64() {
    let files = tree::files("mpi-bench", "rs");
    let one_sided: Vec<&str> =
        files.iter().filter(|(_, text)| one_sided(text)).map(|(path, _)| path.as_str()).collect();
    let explained = BASELINE_DOES.map(|(path, _)| path);
    let mut findings: Vec<String> = Vec::new();
    let missing = one_sided.iter().filter(|path| !explained.contains(path));
    findings.extend(missing.map(|path| format!("{path}: nothing for aarch64")));
    let stale = explained.iter().filter(|path| !one_sided.contains(path));
    findings.extend(stale.map(|path| format!("{path}: needs no explanation any more")));
    tree::none(&findings, "code for one architecture (xtask/tests/rules/architectures.rs)");
}

#[test]
fn a_missing_counterpart_is_found() {
    let (x86, aarch64) = (format!("#[cfg({X86})]\nmod x86;\n"), format!("#[cfg({AARCH64})]\nmod neon;\n"));
    assert!(one_sided(&x86));
    assert!(!one_sided(&format!("{x86}{aarch64}")) && !one_sided(&aarch64) && !one_sided("mod plain;\n"));
    assert!(one_sided(&format!("{x86}// {aarch64}")), "a comment is no code");
}
