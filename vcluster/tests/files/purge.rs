//! The packages trimtab and trimtab-vc share /etc/trimtab; purging one must not remove the other's files.

use std::path::Path;
use std::process::Command;

#[test]
fn purging_a_package_removes_only_its_own_files() {
    let packages = [
        (include_str!("../../../systemd/debian/postrm"), ["/etc/trimtab/trimtab.toml", "/var/lib/trimtab"]),
        (
            include_str!("../../../systemd/debian/trimtab-vc.postrm"),
            ["/etc/trimtab/vcluster.toml", "/var/lib/trimtab-vc"],
        ),
    ];
    for (script, own) in packages {
        // A dry run: `rm` only prints its arguments, and no other program can be found.
        let script = format!("PATH=/nonexistent; rm() {{ echo \"$@\"; }}\n{script}");
        let output = Command::new("sh").args(["-c", &script, "postrm", "purge"]).output().unwrap();
        let removed = String::from_utf8(output.stdout).unwrap();
        for file in packages.iter().flat_map(|(_, files)| files) {
            let is_removed = removed.split_whitespace().any(|path| Path::new(file).starts_with(path));
            assert_eq!(is_removed, own.contains(file), "{file}: rm {removed}");
        }
    }
}
