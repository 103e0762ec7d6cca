//! A node's boot script waits for Slurm's configuration, but not for ever.

use std::process::Command;

#[test]
fn the_wait_for_slurms_configuration_ends() {
    let wait = include_str!("../../image/rc").lines().find(|line| line.contains("slurmd -G")).unwrap();
    let wait = wait.replace("/run/slurm/conf", ".");
    for (writes_at, expected) in [(3, "3"), (0, "60")] {
        // A slurmd that writes the configuration at that try, or never.
        let script = format!(
            "tries=0; slurmd() {{ [ $((tries += 1)) != {writes_at} ] || : > slurm.conf; }}
            sleep() {{ [ $tries -lt 1000 ] || exit; }}
            {wait}
            echo $tries"
        );
        let dir = tempfile::tempdir().unwrap();
        let output = Command::new("sh").args(["-c", &script]).current_dir(dir.path()).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap().trim(), expected);
    }
}
