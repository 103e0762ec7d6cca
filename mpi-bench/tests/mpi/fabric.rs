//! `suite accept` in its default mode on eight nodes in two racks, with faults outside the program. The nodes share this machine's CPUs,
//! so a test looks only at the findings of its own kind.

use std::path::Path;
use std::process::{Command, Output};

use trimtab_bench::document::Document;
use trimtab_bench::verdict::Finding;

use crate::launch::{PROGRAM, is_mpich, is_root, only_with_open_mpi, text};

const RACKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mpi/fabric/racks.sh");
const SIZES: [&str; 5] = ["dgemm.n=100", "stream.n=65536", "bytes=32k", "repetitions=6", "seconds=0.1"];

struct Run {
    code: Option<i32>,
    said: String,
    findings: Vec<Finding>,
}

fn can_break_paths() -> bool {
    if is_mpich() {
        only_with_open_mpi();
        return false;
    }
    is_root("racks")
}

/// Runs the suite in `dir`, where it writes a.json. racks.sh says what `fault` may be.
fn accept(dir: &Path, fault: &str, args: &[&str]) -> Output {
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "sh", RACKS, fault, PROGRAM, "suite", "accept", "--json=a.json"]);
    command.args(SIZES.map(|size| format!("--param={size}"))).args(args).current_dir(dir);
    command.output().expect("starts")
}

impl Run {
    fn with(fault: &str, args: &[&str]) -> Option<Self> {
        let dir = can_break_paths().then(|| tempfile::tempdir().expect("tempdir"))?;
        let output = accept(dir.path(), fault, args);
        let said = format!("{fault}: {}", text(&output));
        let verdict = Document::read(&dir.path().join("a.json")).expect(&said).acceptance;
        Some(Self {
            code: output.status.code(),
            said,
            findings: verdict.map(|it| it.findings).unwrap_or_default(),
        })
    }

    fn named(&self, what: &str) -> Vec<String> {
        self.findings.iter().filter(|it| it.what == what).map(|it| it.nodes.join("-")).collect()
    }
}

#[test]
fn damaged_messages_and_wrong_results_name_their_place() {
    for (fault, place) in [("bit", "n3-n6"), ("stale", "n3-n6"), ("swap", "n3"), ("cell", "n3")] {
        let Some(run) = Run::with(&format!("BROKEN={fault}"), &["--repeat=1"]) else { return };
        assert!(run.code == Some(1) && run.named("kernel") == [place], "{}", run.said);
    }
}

#[test]
fn a_dead_path_is_named_even_if_it_leads_to_rank_0() {
    for (fault, place) in [
        ("drop 3 6 10", "n3-n6"),
        ("drop 1 2 0; drop 2 1 0", "n1-n2"),
        ("for to in $(seq 8); do drop 5 $to 10; done", "n5"),
    ] {
        let Some(run) = Run::with(fault, &["--param=patience=3"]) else { return };
        assert!(run.code == Some(3) && run.named("kernel") == [place], "{}", run.said);
    }
}

#[test]
fn a_dead_path_spares_the_reference() {
    let Some(dir) = can_break_paths().then(|| tempfile::tempdir().expect("tempdir")) else { return };
    let reference = dir.path().join("a.json");
    std::fs::write(&reference, "earlier").expect("written");
    let output = accept(dir.path(), "drop 3 6 10", &["--param=patience=3", "--against=a.json"]);
    assert!(text(&output).contains("--json would replace a.json"), "{}", text(&output));
    assert_eq!(std::fs::read_to_string(reference).expect("it is there"), "earlier");
}

#[test]
fn a_path_that_hangs_in_a_lap_is_named() {
    let Some(run) = Run::with("BROKEN=hang", &["--param=patience=3"]) else { return };
    assert!(
        run.code == Some(3) && run.said.contains("n3 - n6 (ranks 2 and 5): the path hangs"),
        "{}",
        run.said
    );
}

#[test]
fn a_bad_uplink_names_the_racks() {
    let Some(run) = Run::with("uplink 6", &["--repeat=1", "--tolerance=40%"]) else { return };
    assert!(run.code == Some(1) && run.named("link bandwidth") == [""], "{}", run.said);
    assert!(run.said.contains("[n1 n2 n3 n4] - [n5 n6 n7 n8]: link bandwidth"), "{}", run.said);
}

#[test]
fn oversubscription_blames_no_link_and_slow_memory_names_its_node() {
    let Some(run) = Run::with("uplink 40; BROKEN=slow", &["--repeat=3", "--tolerance=25%"]) else { return };
    assert!(run.named("link bandwidth").is_empty(), "{}", run.said);
    assert!(run.said.contains("between the groups [n1 n2 n3 n4] [n5 n6 n7 n8]"), "{}", run.said);
    assert!(run.named("memory bandwidth").contains(&"n3".to_owned()), "{}", run.said);
}
