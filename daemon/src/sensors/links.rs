//! Finds the ports by which guests reach other hosts, and reads their counters (Documentation/ABI/testing/sysfs-class-net).
//!
//! A guest's tap hangs in a bridge, and a macvtap on a port. A bridge without a port, like libvirt's `virbr0`, is routed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use trimtab_tuner::sample::LinkSample;

/// The deepest stack of devices that is followed, such as a bridge on a VLAN on a bond.
const DEPTH_MAX: usize = 4;

/// The host's links as last found.
#[derive(Debug, Default)]
pub(super) struct Links {
    dir: PathBuf,
    /// Without counters.
    found: BTreeMap<String, LinkSample>,
}

impl Links {
    /// Looks for the guests' devices under `sys_root`, and follows each to its ports.
    pub(super) fn find(sys_root: &Path, proc_root: &Path) -> Self {
        let mut links = Self { dir: sys_root.join("class/net"), found: BTreeMap::new() };
        let mut by_parent: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for tap in names(&links.dir).filter(|name| links.is_guests(name)) {
            let master = fs::read_link(links.dir.join(&tap).join("master")).ok();
            let master = master.and_then(|path| Some(path.file_name()?.to_str()?.to_owned()));
            if let Some(parent) = master.or_else(|| links.lower(&tap).pop()) {
                by_parent.entry(parent).or_default().insert(tap);
            }
        }
        for (parent, taps) in by_parent {
            let mut ports = links.ports(&parent, DEPTH_MAX);
            if ports.is_empty() {
                ports = default_route(proc_root).map(|it| links.ports(&it, DEPTH_MAX)).unwrap_or_default();
            }
            for port in ports {
                // A port that is down, or does not know its speed, says -1 or fails. A veth makes one up.
                let mbit_per_s = links.number(&port, "speed").filter(|_| links.is_real(&port));
                let mtu = links.number(&port, "mtu").unwrap_or(0);
                let link = links.found.entry(port).or_insert(LinkSample {
                    mbit_per_s,
                    mtu,
                    ..LinkSample::default()
                });
                Arc::make_mut(&mut link.taps).extend(taps.iter().cloned());
            }
        }
        links
    }

    /// The links with their counters.
    pub(super) fn read(&self) -> BTreeMap<String, LinkSample> {
        let read = |(name, link): (&String, &LinkSample)| {
            let [rx_bytes, tx_bytes] =
                ["rx", "tx"].map(|way| self.number(name, &format!("statistics/{way}_bytes")));
            (name.clone(), LinkSample { rx_bytes, tx_bytes, ..link.clone() })
        };
        self.found.iter().map(read).collect()
    }

    /// Names each link with its speed.
    pub(super) fn status(&self) -> String {
        let text = |(name, link): (&String, &LinkSample)| match link.mbit_per_s {
            Some(mbit) => format!("{name} ({mbit} Mbit/s)"),
            None => format!("{name} (speed unknown: set policy.network.link_mbit_per_s)"),
        };
        let all: Vec<String> = self.found.iter().map(text).collect();
        if all.is_empty() { "none that a guest uses".to_owned() } else { all.join(", ") }
    }

    fn number<T: std::str::FromStr>(&self, device: &str, file: &str) -> Option<T> {
        fs::read_to_string(self.dir.join(device).join(file)).ok()?.trim().parse().ok()
    }

    fn has(&self, device: &str, entry: &str) -> bool {
        self.dir.join(device).join(entry).exists()
    }

    fn is_real(&self, port: &str) -> bool {
        self.has(port, "device") || self.has(port, "bonding")
    }

    fn is_guests(&self, device: &str) -> bool {
        self.has(device, "tun_flags") || self.has(device, "macvtap")
    }

    /// The devices right below this one: a bridge's ports, a bond's members, the parent of a VLAN or macvtap.
    fn lower(&self, device: &str) -> Vec<String> {
        let lower =
            names(&self.dir.join(device)).filter_map(|name| Some(name.strip_prefix("lower_")?.to_owned()));
        lower.filter(|name| !self.is_guests(name)).collect()
    }

    /// The ports below a device. A bond counts as one. Beside real ports, virtual ones lead only to this host's containers.
    fn ports(&self, device: &str, depth: usize) -> Vec<String> {
        let lower = self.lower(device);
        let is_switch = self.has(device, "bridge") || device == "ovs-system";
        if !is_switch && (lower.is_empty() || self.has(device, "bonding")) {
            return vec![device.to_owned()];
        }
        let below = lower.iter().filter(|_| depth > 0).flat_map(|name| self.ports(name, depth - 1));
        let (real, others): (Vec<_>, Vec<_>) = below.partition(|it| self.is_real(it));
        match real.len() {
            0 => others,
            // All bridges of Open vSwitch are one device, so nothing tells which port a guest uses.
            2.. if device == "ovs-system" => vec![device.to_owned()],
            _ => real,
        }
    }
}

fn names(dir: &Path) -> impl Iterator<Item = String> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok())
}

/// The device of the host's default route. This daemon has a network namespace of its own, so process 1 is asked.
fn default_route(proc_root: &Path) -> Option<String> {
    let text = fs::read_to_string(proc_root.join("1/net/route")).ok()?;
    text.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        (fields.get(1) == Some(&"00000000") && fields.get(7) == Some(&"00000000"))
            .then(|| fields[0].to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The taps of each link, on a host with these entries in class/net. `>` makes a symbolic link.
    fn found(entries: &str) -> String {
        let root = tempfile::tempdir().unwrap();
        for entry in entries.split_whitespace() {
            let (path, target) = entry.split_once('>').unwrap_or((entry, ""));
            let path = root.path().join("class/net").join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            match target {
                "" => fs::write(path, "1000\n").unwrap(),
                target => std::os::unix::fs::symlink(format!("../{target}"), path).unwrap(),
            }
        }
        fs::create_dir_all(root.path().join("1/net")).unwrap();
        let routes = "Iface\tDestination\nvirbr0 007AA8C0 00000000 0001 0 0 0 00FFFFFF\neno1 00000000 0102000A 0003 0 0 0 00000000\n";
        fs::write(root.path().join("1/net/route"), routes).unwrap();
        let links = Links::find(root.path(), root.path()).read();
        links.iter().map(|(name, link)| format!("{name} {:?}", link.taps)).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn a_guests_link_is_the_real_port_below_its_device() {
        let tap = "vnet0/tun_flags vnet0/master>br0 br0/bridge br0/lower_vnet0 eno1/device";
        assert_eq!(
            found(&format!("{tap} br0/lower_eno2 eno2/device br0/lower_veth7 veth7/mtu")),
            r#"eno2 {"vnet0"}"#
        );
        assert_eq!(found(tap), r#"eno1 {"vnet0"}"#, "routed");
        assert_eq!(found(&format!("{tap} br0/lower_up0 up0/mtu")), r#"up0 {"vnet0"}"#, "a virtual port");
        let stack = "br0/lower_bond0.7 bond0.7/lower_bond0 bond0/bonding bond0/lower_eno1 bond0/lower_eno2";
        assert_eq!(found(&format!("{tap} {stack}")), r#"bond0 {"vnet0"}"#);
        assert_eq!(found("macvtap3/macvtap macvtap3/lower_eno2 eno2/device"), r#"eno2 {"macvtap3"}"#);
        assert_eq!(found("eno1/device"), "");
    }
}
