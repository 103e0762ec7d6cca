//! A guest that runs one application from the image.

use super::app::App;
use super::count::Count;
use super::image::Image;
use super::mix::{Member, USUAL_WEIGHT};
use super::network::{self, JOB, SERVICE};
use super::qemu::{Qemu, Sample};
use super::reports::Reports;
use super::reservation::Reservation;
use crate::managers::Manager;
use crate::scenario::nbd;
use crate::testbed::util::{run, tail, wait_for};
use crate::{Accel, Disk, Error, Guest, GuestSpec, Host, Place, Result};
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
/// Prints ten lines a second. It waits without a fork, which would cost an emulated guest milliseconds.
const LOG: &str =
    "mkfifo /tmp/pause; while :; do echo a line of the output of a job; read -t 0.1 _ <>/tmp/pause; done";
/// Debian's GROMACS needs SSE 4.2 and this clock, which the usual emulated CPU lacks.
const NEHALEM: &str =
    "<cpu mode='custom' check='none'><model>Nehalem</model><feature policy='require' name='rdtscp'/></cpu>";
/// An application that is silent for this long has failed.
const SILENCE: Duration = Duration::from_secs(120);

/// A running guest of a mix.
pub(super) struct Tenant {
    pub(super) member: Member,
    pub(super) reports: Reports,
    /// What a workflow has compressed.
    packed: Reports,
    /// The lines that a job's log server has got.
    pub(super) logged: Reports,
    pub(super) guest: Guest,
    qemu: Qemu,
    output: PathBuf,
    client: Option<TcpStream>,
}

impl Tenant {
    /// Starts the guest, and does not wait for it. Its application's output will go to a file in `out`.
    pub(super) fn boot(
        host: &Host,
        manager: &mut Manager,
        member: Member,
        image: &Image,
        out: &Path,
    ) -> Result<Self> {
        let guest = manager.guest(&spec(host, member, image)?)?;
        let output = out.join(format!("{}.out", member.name));
        let [reports, packed, logged] = std::array::from_fn(|_| Reports::default());
        Ok(Self { member, reports, packed, logged, qemu: qemu(&guest)?, guest, output, client: None })
    }

    /// Starts the application once the guest has booted, and a service's client or a job's log.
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
        let first = match app {
            App::Postgres => "mount -t ext4 /dev/vda /image/data;".to_owned(),
            App::Sqlite => "mke2fs /dev/vda; mount -t ext4 /dev/vda /image/data;".to_owned(),
            _ if app.is_job() => {
                let server = network::log_server(self.guest.host(), self.logged.clone())?;
                format!("{LOG} | nc {} {} &", server.ip(), server.port())
            }
            _ => String::new(),
        };
        writeln!(
            shell,
            "{MOUNT}; {first} HOME=/tmp PATH=/usr/bin:/usr/sbin /bin/chroot /image /bin/sh -c '{}' </dev/null",
            app.command()
        )
        .map_err(Error::io(format!("start the application of {name}")))?;
        let mut output = File::create(&self.output).map_err(Error::io(self.output.display().to_string()))?;
        let (reports, packed, mut count) = (self.reports.clone(), self.packed.clone(), Count::default());
        std::thread::spawn(move || {
            for line in lines(shell).filter(|line| !line.is_empty()) {
                if let Some(new) = count.after(app, &line) {
                    count = new;
                    let now = Instant::now();
                    packed.all().push((now, count.packed));
                    reports.all().push((now, count.work));
                }
                let _ = writeln!(output, "{line}");
            }
        });
        if let Some(requests) = app.requests() {
            self.client = Some(network::client(self.guest.host(), requests, self.reports.clone())?);
        }
        Ok(())
    }

    /// Waits until the application has reported on everything up to `time`, and a job's log has got that far.
    pub(super) fn wait_past(&self, time: Instant) -> Result<()> {
        wait_for(&format!("a report of {}", self.member.name), SILENCE, || {
            if self.member.app.is_job() && !self.logged.reach(time) {
                return Err("its log is silent".to_owned());
            }
            if self.reports.reach(time) { Ok(()) } else { Err(String::new()) }
        })
        .map_err(|error| Error::Guest(format!("{error}{}", tail(&self.output, 5))))
    }

    /// The application's figure in a span.
    pub(super) fn figure(&self, span: &Range<Instant>) -> Option<f64> {
        if self.member.app.is_service() {
            self.reports.percentile(span, 0.9)
        } else {
            self.reports.rate(span)
        }
    }

    /// Its [second figure](App::second).
    pub(super) fn second(&self, span: &Range<Instant>) -> Option<f64> {
        self.member.app.second()?;
        if self.member.app.is_service() {
            self.reports.percentile(span, 0.99)
        } else {
            self.packed.rate(span)
        }
    }

    /// Whether a workflow has spent any of a span outside its spinning stage.
    pub(super) fn has_packed(&self, span: &Range<Instant>) -> bool {
        self.packed.rate(span).is_some_and(|rate| rate > 0.0)
    }

    /// Gives each of its vCPUs this reservation, or none.
    pub(super) fn reserve(&self, reservation: Option<Reservation>) -> Result<()> {
        self.qemu
            .reserve(reservation)
            .map_err(Error::io(format!("set the reservation of {}", self.member.name)))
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
    let address = app.is_service().then_some(SERVICE).or(app.is_job().then_some(JOB));
    let needs_nehalem = matches!(app, App::Gromacs | App::Workflow) && host.accel() == Accel::Tcg;
    let mut spec = GuestSpec {
        cpu: needs_nehalem.then(|| NEHALEM.to_owned()),
        vcpus: app.vcpus(),
        max_vcpus: app.vcpus(),
        mem_mib: 768,
        iothreads: 0,
        disk: (app == App::Sqlite).then_some(Disk { mib: 16, place: Place::Memory }),
        nbd: app.is_disk_bound().then(|| nbd::SOCKET.into()),
        net: address.is_some(),
        ip: address.map(|address| format!("{address}/24")),
        // Or an emulated guest may fall back to a clock that is far slower to read than any under KVM.
        kernel_options: "tsc=reliable",
        images: vec![image.root.clone()],
        ..GuestSpec::new(name)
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
