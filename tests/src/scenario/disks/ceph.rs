//! Two real Ceph clusters that accept one key, and a name server on each host that says which name leads to which.

use crate::Site;
use crate::scenario::Result;

/// A name that leads to the first cluster on both hosts.
pub const SAME: &str = "mon.ceph.test";
/// A name that leads to another cluster on each host.
pub const SPLIT: &str = "near.ceph.test";
const MONITORS: [&str; 2] = ["10.77.0.201", "10.77.0.202"];
/// The UUID of libvirt's secret with the key.
const SECRET: &str = "c3f0c3f0-0000-4000-8000-000000000001";
const KEY_FILE: &str = "/run/ceph.key";

/// Starts both clusters on the first host, and gives each host its name server and the key.
///
/// # Errors
/// One of them does not start.
pub fn start(site: &Site) -> Result<()> {
    let key = site.host(0).exec(&["ceph-authtool", "--gen-print-key"])?;
    let (key, first) = (key.trim(), MONITORS[0]);
    for (host, monitor) in MONITORS.into_iter().enumerate() {
        site.host(0).exec(&["sh", "-ec", include_str!("ceph.sh"), "sh", monitor, key])?;
        let script = format!(
            "cd /run; printf %s {key} > {KEY_FILE}; echo '<secret><uuid>{SECRET}</uuid></secret>' > secret.xml
            virsh -q secret-define secret.xml; virsh -q secret-set-value {SECRET} --file {KEY_FILE}
            dnsmasq --conf-file=/dev/null --no-resolv --local=/#/ --listen-address=127.0.0.1 --bind-interfaces \
                --host-record={SAME},{first} --host-record={SPLIT},{monitor}
            echo nameserver 127.0.0.1 > resolv.conf; mount --bind resolv.conf /etc/resolv.conf"
        );
        site.host(host).exec(&["sh", "-ec", &script])?;
    }
    Ok(())
}

/// Gives the second host a storage network of its own, in which a third cluster has the address of [`SAME`].
///
/// # Errors
/// That cluster does not start.
pub fn start_twin(site: &Site) -> Result<()> {
    let script = format!(
        "ip netns add twin; ip link add twin up type veth peer name br0 netns twin
        ip -n twin link set br0 up; ip -n twin link set lo up; ip route add $2 dev twin
        nsenter --net=/run/netns/twin sh -ec \"$1\" sh $2 $(cat {KEY_FILE})"
    );
    site.host(1).exec(&["sh", "-ec", &script, "sh", include_str!("ceph.sh"), MONITORS[0]])?;
    Ok(())
}

/// What qemu-img calls an image in the cluster with this name.
pub fn image(name: &str, monitor: &str) -> String {
    format!("rbd:rbd/{name}:keyfile={KEY_FILE}:mon_host={monitor}")
}

/// The `<source>` of an [`image`].
pub(super) fn source(image: &str) -> Option<String> {
    let (name, monitor) = (image.strip_prefix("rbd:")?.split(':').next()?, image.rsplit('=').next()?);
    Some(format!(
        "<source protocol='rbd' name='{name}'><host name='{monitor}' port='6789'/>\
         <auth username='admin'><secret type='ceph' uuid='{SECRET}'/></auth></source>"
    ))
}
