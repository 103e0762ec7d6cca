//! Guests of hosta that can run trimtab-bench: three healthy ones, and three with one flaw each.

use super::super::Result;
use crate::testbed::util::run;
use crate::testbed::{Accel, image::kernel_tree};
use crate::trimtab::program;
use crate::{Error, Guest, GuestSpec, Host};
use std::path::Path;
use std::process::Command;

/// Each guest's name and the last octet of its address.
pub(super) const GUESTS: [(&str, u32); 6] =
    [("a1", 101), ("a2", 102), ("a3", 103), ("quota", 104), ("old-cpu", 105), ("old-devices", 106)];

/// Where a disk is mounted, its name in libvirt and in the guest, its bus and its cache mode.
type Scratch = (&'static str, &'static str, &'static str, &'static str, &'static str);

const VIRTIO: Scratch = ("/var/tmp", "vdb", "vdb", "virtio", "none");
const OLD_DEVICES: [Scratch; 4] = [
    ("/var/tmp", "hda", "sda", "ide", "none"),
    ("/mnt/none", "vdb", "vdb", "virtio", "none"),
    ("/mnt/writeback", "vdc", "vdc", "virtio", "writeback"),
    ("/mnt/writethrough", "vdd", "vdd", "virtio", "writethrough"),
];

fn disks(guest: &str) -> &'static [Scratch] {
    if guest == "old-devices" { &OLD_DEVICES } else { &[VIRTIO] }
}

/// Starts the guests and waits until they can run jobs. Their disks are shared with the other hosts, so that they can move.
pub(super) fn start(host: &Host) -> Result<()> {
    let tools = host.work().join("shared/tools.raw");
    let mut make = Command::new("sh");
    run(make
        .args(["-c", include_str!("tools.sh"), "sh"])
        .arg(&tools)
        .arg(program("trimtab-bench")?)
        .arg(kernel_tree()?)
        .arg(GUESTS.map(|(name, octet)| format!("10.77.0.{octet} {name}\n")).concat()))?;
    let specs: Vec<GuestSpec> =
        GUESTS.iter().map(|guest| spec(host, &tools, *guest)).collect::<Result<_>>()?;
    host.guests(&specs)?.iter().try_for_each(install)
}

fn spec(host: &Host, tools: &Path, (name, address): (&str, u32)) -> Result<GuestSpec> {
    let mut spec = GuestSpec {
        disk: None,
        mem_mib: 1024,
        ip: Some(format!("10.77.0.{address}/24")),
        ..GuestSpec::new(name)
    };
    let disk = |file: &Path, target: &str, bus: &str, cache: &str, more: &str| {
        let thread = if bus == "virtio" { " iothread='1'" } else { "" };
        format!(
            "<disk type='file' device='disk'><driver name='qemu' type='raw' cache='{cache}'{thread}/><source file='{}'/>\
             <target dev='{target}' bus='{bus}'/>{more}</disk>",
            quick_xml::escape::escape(file.to_string_lossy())
        )
    };
    spec.devices = disk(tools, "vda", "virtio", "none", "<readonly/>");
    for (_, target, _, bus, cache) in disks(name) {
        let file = tools.with_file_name(format!("{name}-{target}.raw"));
        std::fs::File::create(&file).and_then(|it| it.set_len(1 << 30)).map_err(Error::io("make a disk"))?;
        run(Command::new("mke2fs")
            .args(["-q", "-t", "ext4", "-E", "lazy_itable_init=0,lazy_journal_init=0"])
            .arg(&file))?;
        spec.devices += &disk(&file, target, bus, cache, "");
    }
    let model = match (name, host.accel()) {
        ("old-cpu", _) => "<cpu mode='custom'><model>qemu64</model>",
        (_, Accel::Kvm) => "<cpu mode='host-passthrough'>",
        // With these two, memcpy uses `rep movsb`, which qemu emulates byte by byte.
        (_, Accel::Tcg) => {
            "<cpu mode='maximum'><feature policy='disable' name='erms'/><feature policy='disable' name='fsrm'/>"
        }
    };
    spec.cpu = Some(format!("{model}<topology sockets='1' cores='2' threads='1'/></cpu>"));
    spec.vcpu_quota_us = (name == "quota").then_some(50_000);
    if name == "old-devices" {
        spec.card = "vmxnet3";
    }
    Ok(spec)
}

fn install(guest: &Guest) -> Result<()> {
    let address = guest.spec().ip.as_deref().filter(|_| guest.name() == "old-devices").unwrap_or_default();
    guest.shell(&format!(
        "hostname {} && mkdir /tools && mount -r /dev/vda /tools && sh /tools/install {address}",
        guest.name()
    ))?;
    for (dir, _, device, ..) in disks(guest.name()) {
        guest.shell(&format!("mkdir -p {dir} && mount /dev/{device} {dir}"))?;
    }
    Ok(())
}
