//! Reads the state of the host's network ports, which trimtabd cannot see from its empty network namespace.
//!
//! The files are described in Linux's Documentation/ABI/testing/sysfs-class-net.

use std::fs;
use std::path::{Path, PathBuf};
use trimtab_cluster::link::Port;

/// Keeps the report within one message.
const MAX_PORTS: usize = 64;

/// The drivers of the USB links that BMCs offer their host. Such a link wakes nothing, and goes down whenever the BMC restarts.
const BMC_DRIVERS: [&str; 4] = ["cdc_ether", "cdc_eem", "cdc_subset", "rndis_host"];
/// `NET_ADDR_RANDOM` in `addr_assign_type`: the port will have another address after the next boot.
const RANDOM_ADDRESS: u64 = 1;

/// The physical ports in `dir`, which is /sys/class/net. Bridges, taps and SR-IOV functions come and go with guests, and are left out.
pub(crate) fn read(dir: &Path) -> Vec<Port> {
    let all = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let physical = all.filter(|port| port.join("device").exists() && !port.join("device/physfn").exists());
    let leads_to_bmc = |port: &PathBuf| {
        fs::read_link(port.join("device/driver"))
            .is_ok_and(|driver| BMC_DRIVERS.iter().any(|name| driver.ends_with(name)))
    };
    physical.filter(|port| !leads_to_bmc(port)).filter_map(|dir| port(&dir)).take(MAX_PORTS).collect()
}

fn port(dir: &Path) -> Option<Port> {
    let text = |file: &str| fs::read_to_string(dir.join(file)).ok();
    let number = |file: &str| text(file)?.trim().parse::<u64>().ok();
    // A bond gives all its ports one address, but only while the machine runs.
    let address = text("bonding_slave/perm_hwaddr").or_else(|| text("address")).unwrap_or_default();
    let bytes: Option<Vec<u8>> =
        address.trim().split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
    Some(Port {
        mac: bytes
            .filter(|_| number("addr_assign_type") != Some(RANDOM_ADDRESS))
            .and_then(|bytes| bytes.try_into().ok()),
        name: dir.file_name()?.to_str()?.to_owned(),
        // Reading it fails if the admin has disabled the port.
        has_link: number("carrier")? == 1,
        link_losses: number("carrier_down_count"),
        crc_errors: number("statistics/rx_crc_errors"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bmc_is_no_port_and_a_random_address_wakes_nothing() {
        let net = tempfile::tempdir().unwrap();
        for (name, driver, kind) in
            [("eno1", "igb", "0"), ("idrac", "cdc_ether", "0"), ("usb0", "cdc_ncm", "1")]
        {
            let port = net.path().join(name);
            fs::create_dir_all(port.join("device")).unwrap();
            std::os::unix::fs::symlink(format!("../../drivers/{driver}"), port.join("device/driver"))
                .unwrap();
            for (file, text) in
                [("address", "02:00:00:00:00:07"), ("addr_assign_type", kind), ("carrier", "1")]
            {
                fs::write(port.join(file), text).unwrap();
            }
        }
        let mut ports: Vec<_> =
            read(net.path()).into_iter().map(|port| (port.name, port.mac.is_some())).collect();
        ports.sort();
        assert_eq!(ports, [("eno1".to_owned(), true), ("usb0".to_owned(), false)]);
    }
}
