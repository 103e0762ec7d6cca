//! `trimtabctl checkup --hosts`, with a script in the place of ssh.

use serde_json::Value;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// Runs its last argument here. One host is down, one has another architecture, and the login of all prints a greeting.
const SSH: &str = r#"#!/bin/bash
case $5 in
  down) echo 'ssh: connect to host down port 22: Connection refused' >&2; exit 255;;
  other) PATH=$HOME/other:$PATH;;
esac
echo 'Welcome {'; exec sh -c "$6""#;

#[test]
fn hosts_that_fail_are_named_and_the_others_are_reported() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("other")).unwrap();
    for (name, text) in [("ssh", SSH), ("other/uname", "#!/bin/sh\necho s390x")] {
        std::fs::write(home.path().join(name), text).unwrap();
        std::fs::set_permissions(home.path().join(name), PermissionsExt::from_mode(0o755)).unwrap();
    }
    let mut command = Command::new(env!("CARGO_BIN_EXE_trimtabctl"));
    command.env("HOME", home.path()).env("PATH", format!("{}:/usr/bin:/bin", home.path().display()));
    let output =
        command.args(["checkup", "--json", "--for", "1s", "--hosts", "up,down,other"]).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(report["hosts"]["up"]["system"][0].is_string(), "{report:#}");
    assert!(report["failed"]["down"].as_str().unwrap().ends_with("Connection refused"), "{report:#}");
    assert!(
        report["failed"]["other"].as_str().unwrap().starts_with("its architecture is s390x"),
        "{report:#}"
    );
    assert_eq!(output.status.code(), Some(3));
}
