//! Fields of `--json` output and of result files.

use crate::bus::Bus;
use crate::lists::{compare, field_lines, golden, released, run};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use trimtab_tests::outcome::skip;
use trimtab_tests::trimtab::program;

#[test]
fn json_fields_of_trimtabctl_are_still_there() {
    let documents = golden("json").into_iter().map(|(name, text)| (name.replace("ctl-", ""), text));
    compare("json.txt", &field_lines(documents));
}

/// The answers that have no golden file.
#[test]
fn json_fields_of_the_actions_of_trimtabctl_are_still_there() {
    let Some(bus) = Bus::start() else { return };
    let _daemon = bus.trimtabd();
    let documents = ["mode", "pause", "resume", "reload", "power", "restore --all"].map(|line| {
        let output = bus.run(&format!("trimtabctl --json {line}"));
        assert!(output.status.success(), "{line}: {output:?}");
        (line.split(' ').next().unwrap(), String::from_utf8(output.stdout).unwrap())
    });
    compare("json-actions.txt", &field_lines(documents));
}

#[test]
fn json_fields_of_trimtab_lab_are_still_there() {
    let dir = tempfile::tempdir().unwrap();
    let virsh = dir.path().join("virsh");
    std::fs::write(&virsh, "#!/bin/sh\nprintf \"Domain: 'g'\\n  cpu.time=5\\n\\n\"\n").unwrap();
    std::fs::set_permissions(&virsh, PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::copy(released("experiment.toml").0, dir.path().join("x.toml")).unwrap();
    println!("{}", run(dir.path(), "trimtab-lab run x.toml"));
    let plain = ["ls", "show", "compare", "identify", "query", "report"].map(|name| (name, name));
    let commands = plain.into_iter().chain([("show-run", "show --run 1"), ("plot", "plot --x n --y value")]);
    let documents =
        commands.map(|(name, line)| (name, run(dir.path(), &format!("trimtab-lab {line} --json"))));
    compare("json-lab.txt", &field_lines(documents));
}

#[test]
fn json_fields_of_trimtab_bench_are_still_there() {
    if program("trimtab-bench").is_err() {
        return skip(&"trimtab-bench is not built");
    }
    let dir = tempfile::tempdir().unwrap();
    let written_by = |line: &str, file: &str| {
        let screen = run(dir.path(), &format!("trimtab-bench {line}{file}"));
        std::fs::read_to_string(dir.path().join(file)).expect(&screen)
    };
    let documents = [
        ("list", run(dir.path(), "trimtab-bench list --json")),
        ("run", written_by("run dgemm --size 1M --repeat 3 --json=", "run.json")),
        ("ior", written_by("ior -t 64k -b 256k -O summaryFormat=JSON,summaryFile=", "ior.json")),
    ];
    compare("json-bench.txt", &field_lines(documents));
}

#[test]
fn json_fields_of_trimtab_vc_are_still_there() {
    let dir = tempfile::tempdir().unwrap();
    let blob = json!({ "sha256": "0".repeat(64), "size": 1 });
    let image =
        json!({ "kernel": blob, "initrd": blob, "root": blob, "made": 1, "packages": { "openmpi": "4.1" } });
    std::fs::create_dir(dir.path().join("names")).unwrap();
    std::fs::write(dir.path().join("names/mpi@1"), image.to_string()).unwrap();
    let commands = [
        ("image-ls", "image ls --store ."),
        ("error", "image rm none@1 --store ."),
        ("slurm-conf", "slurm-conf -n 2"),
    ];
    let documents =
        commands.map(|(name, line)| (name, run(dir.path(), &format!("trimtab-vc --json {line}"))));
    compare("json-vc.txt", &field_lines(documents));
}
