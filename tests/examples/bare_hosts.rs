//! Two hosts with systemd and libvirt but without Trimtab, to try packages and the manual on. As root:
//! `cargo run -p trimtab-tests --example bare_hosts -- COMMAND`.
//!
//! The command can run `hosta COMMAND` and `hostb COMMAND`, and both hosts see the directory `$SHARED`. hosta has a guest, `web`.

use std::error::Error;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, ExitCode};
use trimtab_tests::{GuestSpec, Site};

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let mut words = std::env::args_os().skip(1);
    let program = words.next().ok_or("usage: bare_hosts COMMAND")?;
    let site = Site::of(2).systemd().start()?;
    let _guests = site.host(0).guests(&[GuestSpec::new("web").vcpus(1)])?;
    let (work, programs) = (site.work().display(), site.work().join("bin"));
    fs::create_dir_all(&programs)?;
    for host in site.hosts() {
        let (file, dir, init) = (programs.join(host.name()), host.dir().display(), host.init_pid());
        fs::write(&file, format!("#!/bin/sh\nexec sh {work}/scripts/enter.sh {dir} {init} \"$@\"\n"))?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755))?;
    }
    let path = format!("{}:{}", programs.display(), std::env::var("PATH")?);
    let status = Command::new(program)
        .args(words)
        .env("PATH", path)
        .env("SHARED", format!("{work}/shared"))
        .status()?;
    site.down()?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
