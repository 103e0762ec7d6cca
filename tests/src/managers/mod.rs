//! The managers under which a test host can run its guests.

mod nova;
mod proxmox;

pub use nova::Nova;

use crate::site::Builder;
use crate::testbed::image::cache_dir;
use crate::testbed::util::run;
use crate::{Daemon, Guest, GuestSpec, Host, Result, Site};

/// What starts a host's guests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Platform {
    /// Plain libvirt
    #[default]
    Libvirt,
    /// OpenStack Nova; needs Debian 13
    Nova,
    /// libvirt in a container, as kolla arranges it, and guests with Nova's metadata; needs Debian 13
    Container,
    /// qemu in scopes of systemd, as Proxmox starts it
    Proxmox,
}

impl Platform {
    /// A site of one host on which the platform can [start](Manager::start).
    pub fn site(self) -> Builder {
        if self == Self::Proxmox { Site::of(1).systemd_with_programs() } else { Site::of(1) }
    }
}

/// A running platform.
#[derive(Debug)]
pub struct Manager {
    platform: Platform,
    host: Host,
    nova: Option<Nova>,
    started: u32,
}

impl Manager {
    /// Starts the platform on a host that has no guests yet.
    pub fn start(platform: Platform, host: &Host) -> Result<Self> {
        match platform {
            Platform::Container => put_libvirt_in_a_container(host)?,
            Platform::Proxmox => proxmox::prepare(host)?,
            Platform::Libvirt | Platform::Nova => {}
        }
        let nova = (platform == Platform::Nova).then(|| Nova::start(std::slice::from_ref(host)));
        Ok(Self { platform, host: host.clone(), nova: nova.transpose()?, started: 0 })
    }

    /// Starts a guest, and does not wait for it to boot.
    pub fn guest(&mut self, spec: &GuestSpec) -> Result<Guest> {
        self.started += 1;
        match (self.platform, &self.nova) {
            (_, Some(nova)) => nova.guest(&self.host, spec),
            (Platform::Proxmox, _) => proxmox::guest(&self.host, spec, 99 + self.started),
            (Platform::Container, _) => self.host.guest(&spec.clone().of_nova("admin", &spec.name)),
            _ => self.host.guest(spec),
        }
    }
}

/// Replaces a plain host's libvirtd by one under podman, and leaves it no libvirt-dbus. The container has the options of `nova-libvirt` in
/// kolla-ansible's ansible/roles/nova-cell/defaults/main.yml, and the host's own files for its image.
pub fn put_libvirt_in_a_container(host: &Host) -> Result<()> {
    [Daemon::LibvirtDbus, Daemon::Libvirtd].into_iter().try_for_each(|daemon| host.stop(daemon))?;
    let mut bash = host.command("bash");
    run(bash.args(["-c", include_str!("kolla.sh"), "bash"]).arg(host.work()).arg(cache_dir())).map(drop)
}
