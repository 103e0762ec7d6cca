//! A guest that runs one application from the image.

use super::app::{App, Count};
use super::client::{self, SERVICE};
use super::image::Image;
use super::mix::{Member, USUAL_WEIGHT};
use super::qemu::{Qemu, Sample};
use super::reports::Reports;
use crate::scenario::nbd;
use crate::testbed::util::{run, tail, wait_for};
use crate::{Disk, Error, Guest, GuestSpec, Host, Place, Result};
use std::fs::File;
use std::io::{BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Mounts the image, which is the guest's last disk.
const MOUNT: &str = "hostname guest; ip link set lo up; mkdir /image /dev/pts /dev/shm; mount -t devpts pts /dev/pts; \
    mount -t tmpfs shm /dev/shm; for disk in /dev/vd?; do :; done; mount -r -t ext4 $disk /image; \
    for dir in /dev /proc /sys /tmp; do mount --rbind $dir /image$dir; done";
/// An application that is silent for this long has failed.
const SILENCE: Duration = Duration::from_secs(120);

/// A running guest of a mix.
pub(super) struct Tenant {
    pub(super) member: Member,
    pub(super) reports: Reports,
    guest: Guest,
    qemu: Qemu,
    output: PathBuf,
    client: Option<TcpStream>,
}

impl Tenant {
    /// Starts the guest, and does not wait for it. Its application's output will go to a file in `out`.
    pub(super) fn boot(host: &Host, member: Member, image: &Image, out: &Path) -> Result<Self> {
        let guest = host.guest(&spec(host, member, image)?)?;
        let output = out.join(format!("{}.out", member.name));
        Ok(Self { member, reports: Reports::default(), qemu: qemu(&guest)?, guest, output, client: None })
    }

    /// Starts the application once the guest has booted, and a service's client.
    pub(super) fn launch(&mut self) -> Result<()> {
        let Member { name, app, .. } = self.member;
        self.guest.booted()?;
        // A guest that hung has a new process.
        self.qemu = qemu(&self.guest)?;
        if self.guest.ticks() < Some(2) {
            // Its shell may not have opened the serial port yet.
            self.guest.wait_ticks(1)?;
        }
        let mut shell = self.guest.control()?;
        let data = if app == App::Postgres { "mount -t ext4 /dev/vda /image/data;" } else { "" };
        writeln!(
            shell,
            "{MOUNT}; {data} HOME=/tmp PATH=/usr/bin:/usr/sbin /bin/chroot /image /bin/sh -c '{}' </dev/null",
            app.command()
        )
        .map_err(Error::io(format!("start the application of {name}")))?;
        let mut output = File::create(&self.output).map_err(Error::io(self.output.display().to_string()))?;
        let (reports, mut count) = (self.reports.clone(), Count::default());
        std::thread::spawn(move || {
            for line in lines(shell) {
                if let Some(new) = app.count(&line, count) {
                    count = new;
                    reports.all().push((Instant::now(), count.work));
                }
                let _ = writeln!(output, "{line}");
            }
        });
        if let Some(requests) = app.requests() {
            self.client = Some(client::start(self.guest.host(), requests, self.reports.clone())?);
        }
        Ok(())
    }

    /// Waits until the application has reported on everything up to `time`.
    pub(super) fn wait_past(&self, time: Instant) -> Result<()> {
        wait_for(&format!("a report of {}", self.member.name), SILENCE, || {
            if self.reports.reach(time) { Ok(()) } else { Err(String::new()) }
        })
        .map_err(|error| Error::Guest(format!("{error}{}", tail(&self.output, 5))))
    }

    /// The application's figure in a span.
    pub(super) fn figure(&self, span: &Range<Instant>) -> Option<f64> {
        if self.member.app.is_service() { self.reports.p90(span) } else { self.reports.rate(span) }
    }

    pub(super) fn sample(&self) -> Result<Sample> {
        self.qemu.sample().ok_or_else(|| Error::Guest(format!("{}: its qemu is gone", self.member.name)))
    }
}

impl Drop for Tenant {
    fn drop(&mut self) {
        if let Some(client) = &self.client {
            // This ends its threads.
            let _ = client.shutdown(Shutdown::Both);
        }
    }
}

/// The lines on a terminal, those that a carriage return ends included.
fn lines(terminal: impl Read) -> impl Iterator<Item = String> {
    let mut bytes = BufReader::new(terminal).bytes().map_while(std::io::Result::ok).peekable();
    std::iter::from_fn(move || {
        bytes.peek()?;
        let line: Vec<u8> = bytes.by_ref().take_while(|byte| !b"\r\n".contains(byte)).collect();
        Some(String::from_utf8_lossy(&line).into_owned())
    })
}

fn qemu(guest: &Guest) -> Result<Qemu> {
    Qemu::find(guest.qemu_pid()?, guest.spec().vcpus)
        .ok_or_else(|| Error::Guest(format!("{}: its vCPUs or their cgroup cannot be found", guest.name())))
}

/// Describes the guest, and gives a database its own copy of the tables.
fn spec(host: &Host, Member { name, app, weight }: Member, image: &Image) -> Result<GuestSpec> {
    let mut spec = GuestSpec {
        vcpus: app.vcpus(),
        max_vcpus: app.vcpus(),
        mem_mib: 768,
        iothreads: 0,
        disk: None,
        nbd: app.is_disk_bound().then(|| nbd::SOCKET.into()),
        net: app.is_service(),
        ip: app.is_service().then(|| format!("{SERVICE}/24")),
        // Or an emulated guest may fall back to a clock that is far slower to read than any under KVM.
        kernel_options: "tsc=reliable",
        ..GuestSpec::new(name).read_only_disk("vdb", &image.root)
    };
    if app == App::Postgres {
        let disk = Disk { mib: 768, place: Place::Shared };
        let copy = spec.disk_file("vda", disk, host.work());
        run(Command::new("cp").arg(&image.database).arg(&copy))?;
        run(Command::new("sync").arg(&copy))?;
        spec.disk = Some(disk);
    }
    Ok(if weight == USUAL_WEIGHT { spec } else { spec.weight(weight) })
}
