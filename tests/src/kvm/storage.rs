//! Moves between two booted hosts on the kernel's NFS with `root_squash`, on LVM on a shared LUN, and on LVM on local disks.

use super::pair::Pair;
use super::{Fault, Options, packages, step};
use anyhow::{Context, Result, ensure};

/// Each guest, its disk, and where the first host has that disk's data.
const GUESTS: [(&str, &str, &str); 3] = [
    ("local", "/dev/own/disk", "/dev/own/disk"),
    ("lun", "/dev/lun/disk", "/dev/lun/disk"),
    ("nfs", "/mnt/nfs.qcow2", "/srv/vms/nfs.qcow2"),
];

/// `offer MODE` exports this host's images to the second host with `ro` or `rw`. `attach HOST` mounts those of host 0 or 1 as nas.
const HELPERS: &str = r#"
    offer() { echo "/srv/vms host0(rw,root_squash) host1($1,root_squash)" > /etc/exports; exportfs -r; }
    attach() { umount -q /mnt || :; sed -i '/ nas$/d' /etc/hosts; echo "10.77.0.1$1 nas" >> /etc/hosts; mount nas:/srv/vms /mnt; }
    volume() { vgcreate --setautoactivation n $1 /dev/disk/by-id/wwn-0x500000000000000$2; lvcreate -n disk -L 4M $1; }
"#;
/// Both hosts get an NFS server with an image, and a local volume, under the same names.
const ON_BOTH: &str = "
    install -d -o libvirt-qemu /srv/vms; qemu-img create -f qcow2 /srv/vms/nfs.qcow2 4M
    chown libvirt-qemu: /srv/vms/*; chmod 600 /srv/vms/*
    systemctl start nfs-server; offer rw; volume own $n; virsh pool-create-as nas dir --target /mnt";

/// Something that is wrong with the second host's storage.
struct Case {
    name: &'static str,
    /// What leads there from the case before, on each host.
    scripts: [&'static str; 2],
    /// Words of the reasons for which the guests `lun` and `nfs` stay.
    reasons: [&'static str; 2],
}

const CASES: [Case; 5] = [
    Case {
        name: "not mounted, and not active",
        scripts: [":", ":"],
        reasons: ["no such device is active there", "check the mounts"],
    },
    Case {
        name: "read-only",
        scripts: [
            ":",
            "test -z \"$(ls /mnt)\"; attach 0; mount -o remount,ro /mnt
             lvchange -ay --config 'activation/read_only_volume_list=[\"lun\"]' lun/disk",
        ],
        reasons: ["is read-only there", "is read-only there"],
    },
    Case {
        name: "exported read-only",
        scripts: ["offer ro", "attach 0; lvchange -an lun/disk"],
        reasons: ["", "qemu may not write"],
    },
    Case {
        name: "another server of the same name",
        scripts: ["offer rw", "attach 1"],
        reasons: ["", "may be a replica"],
    },
    Case {
        name: "a hung server",
        scripts: [":", "attach 0; iptables -I OUTPUT -p tcp --dport 2049 -j DROP"],
        reasons: ["", "does not answer"],
    },
];

/// Runs all steps, up to the first that fails.
pub(super) fn run(options: &Options) -> Result<(), Fault> {
    println!("Starting two hosts");
    let pair = Pair::start(options).map_err(|error| {
        println!("FAULT OF THE TEST ENVIRONMENT: {error:#}");
        Fault::Ground
    })?;
    let first = &pair.0[0];
    if !options.resume {
        step(first, "installing the package", Fault::Trimtab, || pair.install(options))?;
        step(first, "making storage and guests", Fault::Ground, || set_up(&pair))?;
    }
    for case in &CASES {
        step(first, case.name, Fault::Trimtab, || all_stay(&pair, case))?;
    }
    step(first, "there and back", Fault::Trimtab, || there_and_back(&pair))
}

fn on_each(pair: &Pair, scripts: [&str; 2]) -> Result<()> {
    (0..2).try_for_each(|n| pair.0[n].machine.run(300, &format!("n={n}{HELPERS}{}", scripts[n])).map(drop))
}

fn set_up(pair: &Pair) -> Result<()> {
    on_each(pair, [ON_BOTH; 2])?;
    on_each(pair, ["volume lun 9; attach 0", "pvscan --cache"])?;
    GUESTS.iter().try_for_each(|(name, path, _)| pair.start_guest(name, path))
}

fn all_stay(pair: &Pair, case: &Case) -> Result<()> {
    on_each(pair, case.scripts)?;
    let told = pair.evacuate(0)?;
    for (guest, words) in [("local", "is not shared"), ("lun", case.reasons[0]), ("nfs", case.reasons[1])] {
        let reason = told.reason(guest).unwrap_or_default();
        println!("  {guest} stays: {reason}");
        ensure!(reason.contains(words), "{guest}, {words}: {told:?}");
    }
    pair.expect(["local lun nfs", ""])
}

fn there_and_back(pair: &Pair) -> Result<()> {
    // The hung mount must not hold up the probe for guests on other storage.
    let client =
        "$s = IO::Socket::UNIX->new(q(/run/trimtab/probe)); print $s @ARGV; $s->shutdown(1); print <$s>";
    pair.0[1]
        .run(&format!(r#"perl -MIO::Socket::UNIX -e '{client}' '{{"Addresses": "nas"}}' | grep 10.77"#))?;
    on_each(pair, [":", "iptables -D OUTPUT 1; ls /mnt; lvchange -ay lun/disk"])?;
    let told = pair.evacuate(0)?;
    pair.expect(["local", "lun nfs"]).context(told.text)?;
    ["lun", "nfs"].into_iter().try_for_each(|name| pair.goes_on(name))?;
    let told = pair.evacuate(1)?;
    pair.expect(["local lun nfs", ""]).context(told.text)?;
    GUESTS.iter().try_for_each(|(name, _, path)| pair.check_whole(name, path))?;
    pair.0.iter().try_for_each(packages::no_complaints)
}
