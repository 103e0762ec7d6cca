//! A stand-in for Proxmox: real qemus, started as `vm_start_nolock` and `config_to_command` in its QemuServer.pm start them.

use crate::testbed::util::run;
use crate::{Accel, Guest, GuestSpec, Host, Result};
use std::path::Path;

/// Proxmox has no libvirt.
pub(super) fn prepare(host: &Host) -> Result<()> {
    let script = "systemctl stop libvirtd; pkill -x libvirt-dbus; rm /usr/sbin/libvirt-dbus /usr/share/dbus-1/system-services/org.libvirt.service
        systemctl reload dbus; mkdir /run/qemu-server";
    host.exec(&["sh", "-c", script]).map(drop)
}

/// Starts the guest with this number. Of its disks, it gets only those that are read-only.
pub(super) fn guest(host: &Host, spec: &GuestSpec, number: u32) -> Result<Guest> {
    let guest = Guest::of(host, spec);
    let (name, files) = (&spec.name, host.work().join("guest").display().to_string());
    let machine = match host.accel() {
        Accel::Kvm => "-accel kvm -cpu host",
        Accel::Tcg if spec.cpu.is_some() => "-accel tcg -cpu Nehalem,+rdtscp",
        Accel::Tcg => "-accel tcg -cpu qemu64",
    };
    // Under cgroup v1, systemd ignores `CPUShares` once a unit has a `CPUWeight`.
    let shares = if Path::new("/sys/fs/cgroup/cpu").exists() { "CPUShares=1024" } else { "CPUWeight=100" };
    let mut words = format!(
        "--quiet --scope --slice=qemu.slice --unit={number} -p KillMode=process -p {shares} /usr/bin/kvm {machine} \
         -name {name},debug-threads=on -pidfile /run/qemu-server/{number}.pid -daemonize -smbios type=1,uuid={} -smp {} -m {} \
         -nodefaults -display none -kernel {files}/vmlinuz -initrd {files}/initrd -serial file:/run/guests/{name}.console \
         -serial unix:/run/guests/{name}.ctl,server=on,wait=off",
        guest.uuid(),
        spec.vcpus,
        spec.mem_mib
    );
    for image in &spec.images {
        words += &format!(" -drive file={},format=raw,if=virtio,readonly=on", image.display());
    }
    if spec.net {
        let tap = format!("tap{number}i0");
        host.exec(&["sh", "-ec", &format!("ip tuntap add {tap} mode tap; ip link set {tap} master br0 up")])?;
        words += &format!(
            " -netdev type=tap,id=net0,ifname={tap},script=no,downscript=no \
             -device virtio-net-pci,mac=BC:24:11:00:00:{number:02X},netdev=net0,romfile="
        );
    }
    run(host.command("systemd-run").args(words.split(' ')).args(["-append", &spec.command_line()]))?;
    Ok(guest)
}
