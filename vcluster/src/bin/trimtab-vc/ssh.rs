//! ssh access to a cluster's nodes. The key and known_hosts live in memory only, so they vanish with the process.

use crate::output::Failure;
use rustix::fs::{MemfdFlags, Mode, fchmod, memfd_create};
use rustix::process::Signal;
use std::fs::File;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use tokio::process::Command;
use trimtab_vc::record::Record;

/// Lets Open MPI run as root, the only user on most nodes.
pub(crate) const AS_ROOT: &str = "OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1";

/// The file that sets the environment of jobs and logins (image/profile.sh). Images of 0.2.0 lack it.
pub(crate) const PROFILE: &str = "/etc/profile.d/trimtab-vc.sh";

/// The shell commands that run `line` in the environment of a login.
pub(crate) fn logged_in(line: &str) -> String {
    format!("export {AS_ROOT}; [ ! -e {PROFILE} ] || . {PROFILE}; {line}")
}

/// The ssh credentials for one cluster.
pub(crate) struct Ssh {
    key: File,
    known_hosts: File,
}

impl Ssh {
    /// `key` is the private and public key, which the nodes also use as their host key.
    pub(crate) fn new(record: &Record, key: &(String, String)) -> Result<Self, Failure> {
        let public: Vec<&str> = key.1.split_whitespace().take(2).collect();
        let addresses = record.nodes.iter().filter_map(|node| node.address);
        let known_hosts: String =
            addresses.map(|address| format!("{address} {}\n", public.join(" "))).collect();
        Ok(Self { key: memfd(&key.0)?, known_hosts: memfd(&known_hosts)? })
    }

    /// An ssh command that logs in as root. The caller appends the remote command as one argument.
    pub(crate) fn command(&self, address: Ipv4Addr, terminal: bool) -> Command {
        let options = ["-o", "ServerAliveInterval=10"];
        self.with_options(address, options.into_iter().chain(terminal.then_some("-t")))
    }

    /// Like [`Self::command`], but its connection does not end when the node is silent.
    pub(crate) fn patient_command(&self, address: Ipv4Addr) -> Command {
        self.with_options(address, ["-o", "TCPKeepAlive=no"])
    }

    fn with_options(&self, address: Ipv4Addr, options: impl IntoIterator<Item = &'static str>) -> Command {
        let file = |file: &File| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        let mut command = Command::new("ssh");
        command.args(["-F", "none", "-i", &file(&self.key)]).args(options);
        command.args(["-o", &format!("UserKnownHostsFile={}", file(&self.known_hosts))]);
        for option in [
            "GlobalKnownHostsFile=none",
            "StrictHostKeyChecking=yes",
            "IdentitiesOnly=yes",
            "BatchMode=yes",
            "LogLevel=ERROR",
            "ConnectTimeout=10",
        ] {
            command.args(["-o", option]);
        }
        command.arg(format!("root@{address}")).kill_on_drop(true);
        let die = || Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?);
        // SAFETY: between fork and exec only one system call is made, which allocates nothing.
        unsafe { command.pre_exec(die) };
        command
    }
}

/// An anonymous in-memory file with mode 0600, as ssh requires for keys.
fn memfd(text: &str) -> Result<File, Failure> {
    let make = || {
        let mut file = File::from(memfd_create("trimtab-vc", MemfdFlags::CLOEXEC)?);
        fchmod(&file, Mode::RUSR | Mode::WUSR)?;
        file.write_all(text.as_bytes())?;
        Ok::<_, std::io::Error>(file)
    };
    make().map_err(|error| format!("no memory for a key: {error}").into())
}
