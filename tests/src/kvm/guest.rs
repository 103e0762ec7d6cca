//! KVM guests of the booted host: made by virt-install, with loads and their own counters.
//!
//! A guest runs tests/guest/kvm-init.sh. Starting a process takes it long, so counters are read with the shell's builtins.

use super::machine::{Machine, quoted};
use anyhow::{Context, Result};

/// With a periodic timer, the host can lower the rate of interrupts (`kvm.min_timer_period_us`).
const KERNEL_OPTIONS: &str =
    "console=ttyS0 quiet mitigations=off nohz=off highres=off lapic=notscdeadline no_timer_check";
/// Longest time for making or booting a guest.
const BOOT_S: u64 = 150;

/// A guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Guest {
    pub name: &'static str,
    number: u8,
    /// What virt-install is told besides.
    options: &'static str,
}

const WITH_APPS: &str =
    "--vcpus 2 --memory 512 --disk /var/lib/libvirt/images/apps.ext4,format=raw,readonly=on";

/// Runs the job, and is the second burner.
pub(super) const JOB: Guest = Guest { name: "job", number: 10, options: WITH_APPS };
pub(super) const BURNER: Guest = Guest { name: "burner", number: 11, options: WITH_APPS };
/// Writes to its disk. It has what `trimtabctl advice` recommends for the families `memory` and `vcpus`.
pub(super) const WRITER: Guest = Guest {
    name: "writer",
    number: 12,
    options: "--vcpus 1,maxvcpus=2 --memory 256 --memballoon virtio,autodeflate=on,stats.period=2",
};
/// Has room for a working set beside which that of its kernel is small. Only one test defines it.
pub(super) const LARGE: Guest = Guest { name: "large", number: 13, options: "--vcpus 1 --memory 1536" };
/// Two guests that work and two that idle, with 4 GiB in all. Each pair has a CPU, so that they compete only for memory.
pub(super) const CROWD: [Guest; 4] = [
    Guest { name: "solver", number: 14, options: "--vcpus 1,cpuset=1 --memory 512" },
    Guest { name: "database", number: 15, options: "--vcpus 1,cpuset=1 --memory 1024" },
    Guest { name: "neighbour", number: 16, options: "--vcpus 1,cpuset=2 --memory 1280" },
    Guest { name: "sleeper", number: 17, options: "--vcpus 1,cpuset=2 --memory 1280" },
];
/// Runs trimtab-bench, with a CPU for each vCPU. Only one test defines it.
pub(super) const BENCH: Guest = Guest {
    name: "bench",
    number: 18,
    options: "--vcpus 2 --cputune vcpupin0.vcpu=0,vcpupin0.cpuset=1,vcpupin1.vcpu=1,vcpupin1.cpuset=2 --memory 1024",
};
pub(super) const APPS_DISK: &str = "--disk /var/lib/libvirt/images/apps.ext4,format=raw,readonly=on";
pub(super) const ALL: [Guest; 3] = [JOB, BURNER, WRITER];

/// Keeps a vCPU busy.
pub(super) const BURN: &str = "while :; do :; done";
/// LAMMPS on two ranks. It keeps the number of its time steps in /tmp/steps.
pub(super) const LAMMPS: &str = "rm -f /tmp/steps; \
    HOME=/tmp PATH=/usr/bin:/bin /bin/chroot /image /bin/sh -c \
    'mpirun --allow-run-as-root -n 2 lmp -in /apps/melt.lmp -log none -nocite' < /dev/null | \
    while read n; do [ \"$n\" -gt 0 ] && echo $n 1<> /tmp/steps; done";
/// xz on two threads.
pub(super) const XZ: &str =
    "s=/image/apps/sample; while cat $s $s $s $s; do :; done | chroot /image /bin/xz -1 -T2";
/// Writes 64 KiB at a time, past the page cache.
pub(super) const WRITE: &str =
    "while :; do dd if=/dev/zero of=/dev/vda bs=64k count=2048 oflag=direct conv=notrunc; done";
/// Works for half a second and sleeps for as long.
pub(super) const HALF: &str = "mkfifo /tmp/never; exec 3<> /tmp/never; \
    now() { read t _ < /proc/uptime; t=${t%.*}${t#*.}; }; \
    while now; do end=$((t + 50)); while now; [ $t -lt $end ]; do :; done; read -t 0.5 _ <&3; done";

/// Something that a guest counts itself.
#[derive(Clone, Copy, Debug)]
pub(super) enum Counter {
    /// Time steps of [`LAMMPS`], or whatever else its load keeps in /tmp/steps.
    Steps,
    /// Megabytes written to its disk.
    Written,
}

impl Guest {
    /// Defines the guest as virt-install makes it for a Debian 12, without starting it.
    pub(super) fn define(self, machine: &Machine) -> Result<()> {
        self.define_with(machine, "")
    }

    /// The same with `more` options.
    pub(super) fn define_with(self, machine: &Machine, more: &str) -> Result<()> {
        let Self { name, number, options } = self;
        let boot = "kernel=/var/lib/libvirt/boot/vmlinuz,initrd=/var/lib/libvirt/boot/initrd";
        let script = format!(
            "virt-install --quiet --name {name} --osinfo debian12 --disk size=0.25 --import \
             --noautoconsole --noreboot {options} {more} --serial file,path=/var/log/libvirt/qemu/{name}.console \
             --boot '{boot},kernel_args={KERNEL_OPTIONS} number={number}'"
        );
        machine.run(BOOT_S, &script).map(drop)
    }

    /// Has Incus start a guest of the same name and address, with its kernel from /srv/boot, and waits until it has booted.
    pub(super) fn start_under_incus(self, machine: &Machine) -> Result<()> {
        let Self { name, number, .. } = self;
        let script = format!(
            "incus create --empty --vm {name} --storage default --network incusbr0 --device root,size=64MiB \
             -c limits.cpu={} -c limits.memory=256MiB -c security.secureboot=false -c raw.apparmor='/srv/boot/* r,' \
             -c raw.qemu=\"-kernel /srv/boot/vmlinuz -initrd /srv/boot/initrd -append '{KERNEL_OPTIONS} number={number}'\"; \
             incus start {name}",
            if self == WRITER { 1 } else { 2 }
        );
        machine.run(2 * BOOT_S, &script)?;
        self.await_boot(machine)
    }

    pub(super) fn address(self) -> String {
        format!("192.168.122.{}", self.number)
    }

    /// Waits until the guest has booted.
    pub(super) fn await_boot(self, machine: &Machine) -> Result<()> {
        let script = format!("until ({}) 2> /dev/null; do sleep 1; done", self.script("true"));
        machine.run(BOOT_S, &script).map(drop).with_context(|| format!("{} does not boot", self.name))
    }

    /// The host's script that runs a command in the guest.
    pub(super) fn script(self, command: &str) -> String {
        let command = quoted(&format!("{command}; exit"));
        format!(
            "{{ echo {command} >&3; while read -r line <&3; do echo \"$line\"; done; }} 3<> /dev/tcp/{}/7",
            self.address()
        )
    }

    /// Runs a command in the guest, and returns its output.
    pub(super) fn run(self, machine: &Machine, command: &str) -> Result<String> {
        machine.run(60, &self.script(command)).with_context(|| format!("{} does not answer", self.name))
    }

    /// Replaces what the guest works on.
    pub(super) fn work(self, machine: &Machine, loads: &[&str]) -> Result<()> {
        // mpirun gives each rank a process group of its own.
        let mut command = ": >> /tmp/loads; while read group; do kill -9 -$group; done < /tmp/loads; \
             [ ! -s /tmp/loads ] || killall -q -9 lmp; : > /tmp/loads"
            .to_owned();
        for load in loads {
            command +=
                &format!("; setsid sh -c {} <&- > /dev/null 2>&1 & echo $! >> /tmp/loads", quoted(load));
        }
        self.run(machine, &command).map(drop)
    }

    /// Whether it answers, and [`Self::work`] has been called since its boot.
    pub(super) fn has_been_given_work(self, machine: &Machine) -> bool {
        self.run(machine, "echo /tmp/load?").is_ok_and(|found| found == "/tmp/loads")
    }

    /// The host's script that prints the guest's clock in seconds, and the counter.
    pub(super) fn counting(self, counter: Counter) -> String {
        let read = match counter {
            Counter::Steps => "read n < /tmp/steps",
            Counter::Written => "read _ _ _ _ _ _ n _ < /sys/block/vda/stat; n=$((n / 2 * 1024))e-6",
        };
        self.script(&format!("{read}; read t _ < /proc/uptime; echo $t $n"))
    }
}
