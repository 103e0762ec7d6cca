//! What sysfs says about the nodes' bridges (Documentation/ABI/testing/sysfs-class-net).

use super::xml::USUAL_MTU;
use crate::config::Config;
use crate::error::{Error, Result};
use crate::machine::Machine;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct Bridges {
    pub(super) config: Arc<Config>,
    pub(super) machine: Arc<Machine>,
}

fn path(device: &str, file: &str) -> PathBuf {
    Path::new("/sys/class/net").join(device).join(file)
}

impl Bridges {
    /// The one that carries MPI comes first.
    fn names(&self) -> impl Iterator<Item = &String> {
        [&self.config.mpi.bridge, &self.config.bridge].into_iter().filter(|it| !it.is_empty())
    }

    fn number(&self, device: &str, file: &str) -> Option<u32> {
        str::from_utf8(&self.machine.files.read(&path(device, file)).ok()?).ok()?.trim().parse().ok()
    }

    pub(super) fn mtu(&self, bridge: &str) -> Option<u32> {
        self.number(bridge, "mtu")
    }

    /// See [`crate::order::Allocation::mtus`].
    pub(crate) fn mtus(&self) -> BTreeMap<String, u32> {
        let all = self.names().filter_map(|bridge| Some((bridge.clone(), self.mtu(bridge)?)));
        all.filter(|(_, mtu)| *mtu > USUAL_MTU).collect()
    }

    /// Whether it exists, and is no Linux bridge. libvirt can then only use it as one of Open vSwitch.
    pub(super) fn is_open_vswitch(&self, bridge: &str) -> bool {
        self.mtu(bridge).is_some() && !self.machine.files.exists(&path(bridge, "bridge"))
    }

    /// Checks that nodes can be isolated, if they are to be. libvirt's filters see only the frames of Linux bridges.
    pub(super) fn check(&self) -> Result<()> {
        let Some(bridge) = self.names().find(|it| self.config.isolate && self.is_open_vswitch(it)) else {
            return Ok(());
        };
        Err(Error::key(
            "isolate",
            format!(
                "{bridge} is no Linux bridge, so no filter works there; Open vSwitch needs isolate = false, with which clusters reach each other"
            ),
        ))
    }

    /// The speed of the fastest port of MPI's bridge, unless the admin has named one; 0 if it is unknown. Drivers may take their time.
    fn link_mbit(&self) -> u32 {
        if self.config.link_mbit > 0 {
            return self.config.link_mbit;
        }
        let files = &self.machine.files;
        let speed = |port: PathBuf| {
            // A guest's tap makes up a speed.
            let port = port.file_name()?.to_str().filter(|it| !files.exists(&path(it, "tun_flags")))?;
            self.number(port, "speed")
        };
        self.names().take(1).flat_map(|it| files.list(&path(it, "brif"))).filter_map(speed).max().unwrap_or(0)
    }

    /// The same as [`Self::link_mbit`], on another thread.
    pub(super) async fn read_link(&self) -> u32 {
        let own = self.clone();
        self.machine.blocking(move |_| Ok(own.link_mbit())).await.unwrap_or(0)
    }
}
