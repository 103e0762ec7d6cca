//! A live site: real libvirt hosts, and Trimtab's services on them as their packaged users, under the packaged bus and polkit policies.
//!
//! ```no_run
//! let site = trimtab_tests::Site::of(2).cluster("disks = 'copied'").start()?;
//! site.ctl(0, &["evacuate", "--wait"])?;
//! site.down()?;
//! # Ok::<(), trimtab_tests::Error>(())
//! ```

mod builder;
mod cluster;
pub mod containers;

pub use builder::Builder;
pub use containers::Nodes;

use crate::testbed::util::run;
use crate::trimtab::Trimtab;
use crate::vcluster::Vcluster;
use crate::{Host, Process, Result, Testbed};
use std::path::Path;
use std::time::Duration;

/// How long a freshly started trimtabd refuses reservations.
pub const STARTUP_GRACE: Duration = Duration::from_secs(11);
/// The lines of each log that [`Site::logs`] shows.
const LAST_LINES: usize = 30;

/// Running hosts, which are taken down on drop. If that happens in a panic, the services' logs are printed first.
#[derive(Debug)]
pub struct Site {
    /// The trimtabd of each host that has joined the cluster.
    pub daemons: Vec<Trimtab>,
    /// The trimtab-vcd of each host, if the builder was asked for them.
    pub services: Vec<Vcluster>,
    helpers: Vec<Process>,
    testbed: Testbed,
}

impl Site {
    /// Host number `index`, from 0.
    pub fn host(&self, index: usize) -> &Host {
        &self.hosts()[index]
    }

    /// All hosts.
    pub fn hosts(&self) -> &[Host] {
        self.testbed.hosts()
    }

    /// The work directory, which all hosts see under the same path. Its `shared` stands for shared storage.
    pub fn work(&self) -> &Path {
        self.testbed.work()
    }

    /// The namespaces and cgroups underneath.
    pub fn testbed(&self) -> &Testbed {
        &self.testbed
    }

    /// Runs trimtabctl on a host.
    pub fn ctl(&self, host: usize, arguments: &[&str]) -> Result<String> {
        self.daemons[host].ctl(arguments)
    }

    /// Runs trimtab-vc on a host.
    pub fn vc(&self, host: usize, arguments: &[&str]) -> Result<String> {
        run(&mut self.services[host].command(arguments))
    }

    /// The number of qemu processes on each host.
    pub fn guests(&self) -> Vec<usize> {
        self.hosts().iter().map(|host| host.processes("qemu-system-x86").len()).collect()
    }

    /// Kills and restarts a host's trimtabd, and waits until it accepts reservations.
    pub fn restart_daemon(&mut self, host: usize) -> Result<()> {
        self.daemons[host].restart()?;
        std::thread::sleep(STARTUP_GRACE);
        Ok(())
    }

    /// Waits until nothing of any virtual cluster is left.
    pub fn clean(&self, limit: Duration) -> Result<()> {
        self.services.iter().try_for_each(|service| service.wait_clean(limit))
    }

    /// The last lines that Trimtab's programs have logged on each host.
    pub fn logs(&self) -> String {
        let names = ["trimtabd", "trimtab-helper", "trimtab-vcd", "trimtab-vc"];
        let last = |host: &Host, name: &str| {
            let log = std::fs::read_to_string(host.dir().join(format!("log/{name}.out"))).ok()?;
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(LAST_LINES)..].join("\n");
            Some(format!("--- {name} on {}\n{last}\n", host.name()))
        };
        self.hosts().iter().flat_map(|host| names.map(|name| last(host, name))).flatten().collect()
    }

    /// Takes everything down, and reports leftovers as an error. Dropping does the same, but can only print them.
    pub fn down(mut self) -> Result<()> {
        self.services.clear();
        self.daemons.clear();
        self.helpers.clear();
        self.testbed.down()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.logs());
        }
    }
}
