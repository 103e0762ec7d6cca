//! `hosts`: runs a command next to two libvirt hosts with trimtabd and either guests or trimtab-vcd.
//!
//! The command has `node` on its path: `node hosta` opens a shell on that host, and `node a1` in that guest. The experiments in
//! lab/examples/ use it in place of ssh.

mod mpi;

use super::{Result, ScenarioError};
use crate::trimtab::{Start, Trimtab, program};
use crate::{Disk, Error, GuestSpec, Host, Nodes, Place, Site};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, ExitStatus};

/// Port on which guests offer a shell.
const PORT: u16 = 7;
/// Each host's guests, with the last octet of their addresses.
const GUESTS: [&[(&str, u32)]; 2] = [&[("a1", 101), ("a2", 102), ("a3", 103)], &[("b1", 111)]];

/// What the hosts run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Small guests with only a shell.
    Guests,
    /// Guests with trimtab-bench and Open MPI.
    Mpi,
    /// trimtab-vcd, and no guests.
    Clusters,
}

/// A site whose hosts and guests a command reaches with `node`.
pub struct Hosts {
    _daemons: Vec<Trimtab>,
    /// The site.
    pub site: Site,
    /// `PATH` for commands that use the hosts.
    path: String,
}

impl Hosts {
    /// Starts the hosts.
    pub fn start(load: Load) -> Result<Self> {
        let clusters = load == Load::Clusters;
        let (builder, config) = (
            Site::of(GUESTS.len()).each(|host| host.knows_shared = true),
            "[quota]\nurgent_nodes = 8\n[park]\ndir = '$WORK/parked'",
        );
        let site = if clusters { builder.vcd(Nodes::Guests, config) } else { builder }.start()?;
        let (mut cases, mut daemons) = (String::new(), Vec::new());
        for (host, guests) in site.hosts().iter().zip(GUESTS) {
            let guests = match load {
                Load::Guests => {
                    host.guests(&guests.iter().map(spec).collect::<Vec<_>>())?;
                    guests
                }
                Load::Mpi if host.name() == site.host(0).name() => mpi::start(host).map(|()| &mpi::GUESTS)?,
                Load::Mpi | Load::Clusters => &[],
            };
            if !clusters {
                daemons.push(Trimtab::start(host, &Start::mode("observe"))?);
            }
            cases += &format!("{}) {} ;;\n", host.name(), shell(host, "sh"));
            for (name, address) in guests {
                let guest = format!("busybox nc 10.77.0.{address} {PORT}");
                cases += &format!("{name}) {} ;;\n", shell(host, &guest));
            }
        }
        let path = path_with_node(&site, &cases)?;
        Ok(Self { _daemons: daemons, site, path })
    }

    /// Returns a command with `node` and Trimtab's programs on its path.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("PATH", &self.path);
        command
    }
}

/// Starts the hosts as `Hosts::start` does, runs the command and shuts them down.
pub fn run(command: &[String], load: Load) -> Result<ExitStatus> {
    let [program, arguments @ ..] = command else {
        return Err(ScenarioError::Failed("no command was given".to_owned()));
    };
    let status = Hosts::start(load)?.command(program).args(arguments).status();
    Ok(status.map_err(Error::io(format!("run {program}")))?)
}

/// A small guest with two disks: one in memory, limited only by CPU, and one on the host's disk.
fn spec((name, address): &(&str, u32)) -> GuestSpec {
    let mut spec = GuestSpec::new(name).vcpus(1).disk_in_memory(512);
    spec.second_disk = Some(Disk { mib: 512, place: Place::Local });
    spec.ip = Some(format!("10.77.0.{address}/24"));
    spec
}

/// Writes the program `node` from the `cases` of a shell's `case`, and returns a `PATH` with it and Trimtab's programs.
pub(crate) fn path_with_node(site: &Site, cases: &str) -> Result<String> {
    let programs = site.work().join("bin");
    std::fs::create_dir_all(&programs).map_err(Error::io("make a directory"))?;
    let script = format!(
        "#!/bin/sh\nexport XDG_CACHE_HOME={}\ncase $1 in\n{cases}*) echo \"there is no $1\" >&2; exit 1 ;;\nesac\n",
        site.work().display()
    );
    write_program(&programs.join("node"), &script)?;
    let path = std::env::var("PATH").unwrap_or_default();
    let own = program("trimtabctl")?.parent().map(|dir| dir.display().to_string());
    Ok(format!("{}:{}:{path}", programs.display(), own.unwrap_or_default()))
}

/// The shell command that runs something inside a host.
pub(crate) fn shell(host: &Host, what: &str) -> String {
    let enter = host.work().join("scripts/enter.sh");
    format!("exec sh {} {} {} {what}", enter.display(), host.dir().display(), host.init_pid())
}

fn write_program(path: &Path, text: &str) -> Result<()> {
    let mode = || std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755));
    std::fs::write(path, text)
        .and_then(|()| mode())
        .map_err(Error::io(format!("write {}", path.display())))?;
    Ok(())
}
