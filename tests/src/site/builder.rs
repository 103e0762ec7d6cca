//! The one way to make a live site.

use super::containers::{self, Nodes};
use super::{STARTUP_GRACE, Site};
use crate::testbed::util::{mkdir, run, wait_for};
use crate::trimtab::{HELPER, Start, program};
use crate::vcluster::{Vcluster, images};
use crate::{Error, Host, HostSpec, Init, Process, Result, Testbed};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Describes a [`Site`]. By default its hosts have Trimtab's users, policies and programs, but run none of them
/// unless somebody connects to the helper's socket.
#[derive(Clone, Debug)]
#[must_use]
pub struct Builder {
    hosts: Vec<HostSpec>,
    is_calm: bool,
    is_installed: bool,
    users: String,
    cluster: Option<Start>,
    vcd: Option<(Nodes, String)>,
    images: Option<PathBuf>,
    programs: Option<PathBuf>,
}

impl Site {
    /// Begins to describe a site of this many hosts: hosta, hostb, ...
    pub fn of(hosts: usize) -> Builder {
        let hosts = (0..hosts).map(|index| HostSpec::new(index, Init::Plain)).collect();
        Builder {
            hosts,
            is_calm: false,
            is_installed: true,
            users: String::new(),
            cluster: None,
            vcd: None,
            images: None,
            programs: None,
        }
    }
}

/// Starts `trimtabd --helper` on demand, for as long as the host runs.
fn listen_for_helper(host: &Host) -> Result<Process> {
    let mut command = host.command("bash");
    command.args(["-c", include_str!("helper.sh")]);
    let process = host.spawn(command, &host.dir().join("log/trimtab-helper.out"))?;
    let socket = host.dir().join(HELPER.trim_start_matches('/'));
    wait_for("the socket of the helper", Duration::from_secs(30), || {
        let owner = socket.metadata().map(|it| std::os::unix::fs::MetadataExt::uid(&it));
        if owner.is_ok_and(|uid| uid != 0) { Ok(()) } else { Err(process.output()) }
    })?;
    Ok(process)
}

impl Builder {
    /// Changes every host's specification, in order.
    pub fn each(mut self, change: impl FnMut(&mut HostSpec)) -> Self {
        self.hosts.iter_mut().for_each(change);
        self
    }

    /// The hosts have a real systemd and nothing of Trimtab, so that its packages can be installed.
    pub fn systemd(self) -> Self {
        Self { is_installed: false, ..self.systemd_with_programs() }
    }

    /// The hosts have a real systemd, and of Trimtab what other hosts have.
    pub fn systemd_with_programs(self) -> Self {
        self.each(|host| host.init = Init::Systemd)
    }

    /// Confines every host to these CPUs of the machine.
    pub fn cpus(self, cpus: &[u32]) -> Self {
        self.each(|host| host.cpus = Some(cpus.iter().copied().collect()))
    }

    /// Freezes the hosts' /proc/stat, so that other load on the machine does not take their room for guests.
    pub fn calm(self) -> Self {
        Self { is_calm: true, ..self }
    }

    /// Undoes [`Builder::calm`], for hosts that have to tune their guests.
    pub fn lively(self) -> Self {
        Self { is_calm: false, ..self }
    }

    /// Adds users to every host, as lines of sysusers.d(5).
    pub fn users(self, lines: &str) -> Self {
        Self { users: format!("{}{lines}\n", self.users), ..self }
    }

    /// Every host runs trimtabd, in one cluster. `config` continues the section `[cluster]`.
    pub fn cluster(self, config: &str) -> Self {
        Self { cluster: Some(Start::member(config)), ..self }
    }

    /// The hosts form a calm cluster and run trimtab-vcd; only the first has the images. `config` is appended to vcluster.toml, with
    /// [`Site::work`] in the place of `$WORK`. `$WORK/parked` is there for parked nodes.
    pub fn vcd(self, nodes: Nodes, config: &str) -> Self {
        let mut builder = Self { vcd: Some((nodes, config.to_owned())), ..self.calm().cluster("") };
        if nodes != Nodes::Guests {
            // Only libvirt has network filters.
            builder.vcd = Some((nodes, format!("isolate = false\n{config}")));
            builder.cluster = Some(Start { bus: containers::BUS.to_owned(), ..Start::member("") });
        }
        builder
    }

    /// The first host gets a copy of this image store, instead of one with only `mpi`.
    pub fn images(self, store: &Path) -> Self {
        Self { images: Some(store.to_owned()), ..self }
    }

    /// The hosts get Trimtab's programs from this directory, if one is given, instead of those beside the running program.
    pub fn programs(self, dir: Option<&Path>) -> Self {
        Self { programs: dir.map(Path::to_owned), ..self }
    }

    /// Starts the hosts and their services, and waits until they are ready for guests.
    pub fn start(self) -> Result<Site> {
        let has_containers = self.vcd.as_ref().is_some_and(|(nodes, _)| *nodes != Nodes::Guests);
        let testbed = Testbed::new(self.hosts.clone())?;
        let mut site = Site { daemons: Vec::new(), services: Vec::new(), helpers: Vec::new(), testbed };
        for host in site.testbed.hosts() {
            if self.is_installed {
                self.install(host)?;
                site.helpers.push(listen_for_helper(host)?);
            }
            if self.is_calm {
                host.exec(&["sh", "-c", "cp /proc/stat /run/stat && mount --bind /run/stat /proc/stat"])?;
            }
            if let Some((nodes, _)) = self.vcd.as_ref().filter(|_| has_containers) {
                site.helpers.extend(containers::start(host, *nodes)?);
            }
        }
        if let Some(start) = &self.cluster {
            self.hosts.iter().try_for_each(|_| site.join(start))?;
            site.meet()?;
        }
        if let Some((_, config)) = &self.vcd {
            self.start_services(&mut site, config)?;
        }
        Ok(site)
    }

    fn install(&self, host: &Host) -> Result<()> {
        let daemon = match self.programs.as_ref().map(|dir| dir.join("trimtabd")) {
            Some(file) => file.canonicalize().map_err(Error::io(file.display().to_string()))?,
            None => program("trimtabd")?,
        };
        let programs = daemon.parent().ok_or_else(|| Error::NotBuilt("trimtabd".to_owned()))?;
        let files = concat!(env!("CARGO_MANIFEST_DIR"), "/../systemd");
        let mut install = host.command("sh");
        run(install.args(["-c", include_str!("install.sh"), "sh", files]).arg(programs).arg(&self.users))?;
        Ok(())
    }

    fn start_services(&self, site: &mut Site, config: &str) -> Result<()> {
        let names: Vec<&str> = self.hosts.iter().map(|host| host.name.as_str()).collect();
        let config = config.replace("$WORK", &site.work().to_string_lossy());
        let config =
            if config.contains("\nhosts = ") { config } else { format!("hosts = {names:?}\n{config}") };
        let (store, copy) = (self.images.clone().map_or_else(images, Ok)?, site.host(0).dir().join("images"));
        mkdir(&copy)?;
        run(Command::new("cp").arg("-a").arg(store.join(".")).arg(copy))?;
        site.host(0).give("trimtab-vc", "711", &site.work().join("parked"))?;
        for daemon in &site.daemons {
            site.services.push(Vcluster::start(daemon.host(), daemon.bus(), &config)?);
        }
        std::thread::sleep(STARTUP_GRACE);
        Ok(())
    }
}
