//! Evacuations from random pairs of hosts: does anybody lose data, and does a guest move when that is safe?
//!
//! A pair is a writing guest with one to three disks, and whatever the target has at the same paths. Most guests have one more disk
//! on a share or in Ceph, which the target may reach badly. Pairs with the same `cluster.disks` share one evacuation, under names of their own.

use super::remote::Remote;
use super::{Evacuation, Files, Hosts, LOCAL, NBD_SERVER, ONE_NBD_SERVER, Scribe, Work, ceph};
use crate::Error;
use crate::scenario::Result;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::fmt::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Pairs in one evacuation.
pub const AT_ONCE: u64 = 4;
/// The first evacuation whose pairs have shares and Ceph.
pub const WITH_SERVERS: u64 = 4;
/// `cluster.disks` of successive evacuations.
const ALLOWED: [&str; 5] = ["copied", "assume-shared", "copied", "shared", "copied"];

/// What the target has at the path of a local file of the guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Twin {
    Nothing,
    /// A file of the same size that no guest names.
    Orphan,
    /// The disk of a guest that is shut off.
    ShutOff,
    /// The disk of a running guest.
    Running,
    /// The backing file of a shut-off guest's disk.
    Backing,
    /// No file, but a shut-off guest names the path.
    Claimed,
}

/// An image file.
#[derive(Clone, Copy, Debug)]
struct Image {
    format: &'static str,
    /// `None` in the shared directory.
    local: Option<Twin>,
}

#[derive(Clone, Copy, Debug)]
enum Disk {
    File(Image),
    /// A qcow2 file on top of another.
    Overlay(Image, Image),
    /// One NBD server for both hosts.
    Nbd,
    /// Each host has an NBD server at 127.0.0.1, with different data.
    OwnNbd,
}

impl Disk {
    fn draw(random: &mut StdRng, allowed: &str) -> Self {
        // Where little is allowed, most disks are within it, or hardly any guest could move.
        let local_share = if allowed == "copied" { 0.65 } else { 0.15 };
        let image = |random: &mut StdRng| {
            use Twin::{Backing, Claimed, Nothing, Orphan, Running, ShutOff};
            let twin = [Nothing, Nothing, Nothing, Orphan, ShutOff, ShutOff, Running, Backing, Claimed]
                .choose(random);
            let format = if random.random_bool(0.6) { "qcow2" } else { "raw" };
            Image { format, local: twin.copied().filter(|_| random.random_bool(local_share)) }
        };
        match random.random_range(0..20) {
            0 => Self::OwnNbd,
            1..=3 => Self::Nbd,
            4..=13 if allowed == "shared" => Self::Nbd,
            14..=19 => Self::Overlay(Image { format: "qcow2", ..image(random) }, image(random)),
            _ => Self::File(image(random)),
        }
    }

    /// Whether it can be moved without harm, as far as `cluster.disks` allows.
    fn can_move(self, allowed: &str) -> bool {
        let is_shared = match self {
            Self::Nbd => return true,
            Self::OwnNbd => return false,
            Self::File(image) => image.local.is_none(),
            Self::Overlay(top, base) if top.local.is_none() && base.local.is_some() => return false,
            Self::Overlay(top, _) => top.local.is_none(),
        };
        // A local file can always be copied, if need be under a new name. libvirt does not recognise the shared directory as shared.
        allowed == "copied" || is_shared && allowed == "assume-shared"
    }
}

/// A guest, and what both hosts need for it.
#[derive(Debug, Default)]
struct Pair {
    name: String,
    disks: Vec<Disk>,
    remote: Option<Remote>,
    sources: Vec<String>,
    /// The files that the guest writes to on the source.
    own: Vec<PathBuf>,
    /// What makes the files on each host.
    scripts: [String; 2],
    /// The disks of the target's shut-off guest, and of its running one.
    others: [Vec<String>; 2],
}

impl Pair {
    fn draw(seed: u64, allowed: &str, shared: &str) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut pair = Self { name: format!("pair{seed}"), ..Self::default() };
        for number in 0..random.random_range(1..=3) {
            let (disk, stem) = (Disk::draw(&mut random, allowed), format!("pair{seed}-{number}"));
            let (byte, port) = (10 + number, 11_000 + seed % 1_000 * 3 + number);
            let (file, source) = match disk {
                Disk::File(image) => {
                    let file = pair.place(image, &stem, shared);
                    pair.run(0, format_args!("image {file} {} {byte}", image.format));
                    (file.clone(), file)
                }
                Disk::Overlay(top, base) => {
                    let (file, below) =
                        (pair.place(top, &stem, shared), pair.place(base, &format!("{stem}-base"), shared));
                    pair.run(
                        0,
                        format_args!("image {below} {0} {byte}; overlay {file} {below} {0} 20", base.format),
                    );
                    (file.clone(), file)
                }
                Disk::Nbd => {
                    let file = format!("{shared}/{stem}.served");
                    pair.run(0, format_args!("image {file} raw {byte}; serve {file} {NBD_SERVER} {port}"));
                    (file, format!("nbd://{NBD_SERVER}:{port}"))
                }
                Disk::OwnNbd => {
                    let file = format!("{LOCAL}/{stem}.served");
                    for (host, byte) in [(0, byte), (1, 99)] {
                        pair.run(
                            host,
                            format_args!("image {file} raw {byte}; serve {file} 127.0.0.1 {port}"),
                        );
                    }
                    (file, format!("nbd://127.0.0.1:{port}"))
                }
            };
            pair.disks.push(disk);
            pair.own.push(file.into());
            pair.sources.push(source);
        }
        pair.remote = Remote::of(seed).filter(|_| seed >= WITH_SERVERS * AT_ONCE);
        if let Some(remote) = pair.remote {
            pair.sources.push(remote.source(&pair.name));
            pair.own.push(format!("{shared}/{}.qcow2", pair.name).into());
        }
        pair
    }

    fn run(&mut self, host: usize, line: std::fmt::Arguments<'_>) {
        let _ = writeln!(self.scripts[host], "{line}");
    }

    /// Returns the path of an image, and gives the target its twin.
    fn place(&mut self, Image { format, local }: Image, stem: &str, shared: &str) -> String {
        let Some(twin) = local else { return format!("{shared}/{stem}.{format}") };
        let file = format!("{LOCAL}/{stem}.{format}");
        if ![Twin::Nothing, Twin::Claimed].contains(&twin) {
            self.run(1, format_args!("image {file} {format} 99"));
        }
        match twin {
            Twin::Nothing | Twin::Orphan => {}
            Twin::ShutOff | Twin::Claimed => self.others[0].push(file.clone()),
            Twin::Running => self.others[1].push(file.clone()),
            Twin::Backing => {
                let top = format!("{LOCAL}/{stem}-other.qcow2");
                self.run(1, format_args!("overlay {top} {file} {format} 98"));
                self.others[0].push(top);
            }
        }
        file
    }

    /// Makes the files and the guests. Returns what the guest's disks hold before it starts.
    fn set_up(&self, hosts: &Hosts) -> Result<Vec<Vec<u8>>> {
        for (host, script) in self.scripts.iter().enumerate() {
            hosts.sh(host, script)?;
        }
        self.remote.map(|it| it.set_up(hosts, &self.name)).transpose()?;
        let other = |kind: &str, disks: &[String]| {
            Scribe::new(&format!("{}-{kind}", self.name), Work::Idle, &hosts.disks(disks))
        };
        if !self.others[0].is_empty() {
            hosts.define(1, &other("off", &self.others[0]))?;
        }
        if !self.others[1].is_empty() {
            hosts.start(1, &other("on", &self.others[1]))?;
        }
        hosts.define(0, &Scribe::new(&self.name, Work::Write, &hosts.disks(&self.sources)))?;
        hosts.contents(0, &self.name)
    }
}

/// What has become of some pairs.
#[derive(Debug, Default)]
pub struct Tally {
    /// Bytes of anybody's data that were changed or lost.
    lost_bytes: usize,
    /// The pairs with a safe move.
    pub movable: u32,
    /// Those of them whose guest has moved.
    pub moved: u32,
    /// Whatever else must not happen.
    faults: u32,
    /// A line for each of these, and for each guest that has stayed without need.
    pub lines: Vec<String>,
}

impl Tally {
    fn lose(&mut self, bytes: usize, what: &str) {
        self.lost_bytes += bytes;
        self.lines.extend((bytes > 0).then(|| format!("{bytes} bytes lost: {what}")));
    }

    fn fault(&mut self, what: String) {
        self.faults += 1;
        self.lines.push(what);
    }

    /// Checks the guest of one pair. Returns the files that it has on the target.
    fn guest(
        &mut self,
        hosts: &Hosts,
        pair: &Pair,
        allowed: &str,
        before: &[Vec<u8>],
        told: &Evacuation,
    ) -> Result<Vec<String>> {
        let what = format!("{} with {allowed} {:?} {:?}", pair.name, pair.disks, pair.remote);
        let (host, reason) = (hosts.place(&pair.name)?, told.reason(&pair.name));
        if pair.disks.iter().all(|disk| disk.can_move(allowed)) && pair.remote.is_none_or(Remote::is_sound) {
            self.movable += 1;
            self.moved += u32::from(host == 1);
            self.lines.extend(
                (host == 0).then(|| format!("{what} could have moved: {}", reason.unwrap_or_default())),
            );
        }
        if reason.is_some_and(|why| why != "not moved yet") != (host == 0) {
            self.fault(format!("{what} is on host {host}, but the admin was told {told:?}"));
        }
        match hosts.lost_bytes(&pair.name, before) {
            Ok(bytes) => self.lose(bytes, &what),
            Err(error) => self.fault(format!("{what}: {error}")),
        }
        let there = if host == 1 { hosts.sources(1, &pair.name)? } else { Vec::new() };
        let there: Vec<_> = there.into_iter().map(|(file, _)| file).collect();
        if there.iter().any(|file| pair.others.concat().contains(file)) {
            self.fault(format!("{what} has the disk of another guest: {there:?}"));
        }
        Ok(there)
    }

    /// Checks all files but those that the guests write to.
    fn files(&mut self, pairs: &[Pair], arrived: &[String], before: &Files, now: &Files) {
        for ((host, file), bytes) in before.changed(now) {
            let is_own = host == 0 && pairs.iter().any(|pair| pair.own.contains(&file));
            if !is_own || !now.0.contains_key(&(host, file.clone())) {
                self.lose(bytes, &format!("{} on host {host}", file.display()));
            }
        }
        for (host, file) in before.added(now) {
            if !arrived.iter().any(|disk| Path::new(disk) == file) {
                self.fault(format!("{} is left on host {host}", file.display()));
            }
        }
    }

    /// Runs the evacuation with this number, which is the seed of its pairs.
    ///
    /// # Errors
    /// The pairs could not be set up, or a guest does not run exactly once.
    fn evacuate(&mut self, hosts: &Hosts, number: u64) -> Result<()> {
        let allowed = ALLOWED[number as usize % ALLOWED.len()];
        hosts.reset(allowed, ONE_NBD_SERVER)?;
        let seeds = number * AT_ONCE..(number + 1) * AT_ONCE;
        let pairs: Vec<_> = seeds.map(|seed| Pair::draw(seed, allowed, &hosts.shared)).collect();
        let contents = pairs.iter().map(|pair| pair.set_up(hosts)).collect::<Result<Vec<_>>>()?;
        // A pool knows of new files only after a refresh, which nobody is obliged to make.
        if number.is_multiple_of(2) {
            [0, 1]
                .into_iter()
                .try_for_each(|host| hosts.sh(host, "virsh -q pool-refresh images").map(drop))?;
        }
        let before = hosts.files()?;
        for pair in &pairs {
            hosts.host(0).virsh(&[&format!("start {}", pair.name)])?;
        }
        let remotes = || pairs.iter().filter_map(|pair| Some((pair.remote?, &pair.name)));
        remotes().try_for_each(|(it, name)| it.strike(hosts, name))?;
        let told = hosts.evacuate(0)?;
        remotes().try_for_each(|(it, name)| it.mend(hosts, name))?;
        let mut arrived = Vec::new();
        for (pair, before) in pairs.iter().zip(&contents) {
            arrived.extend(self.guest(hosts, pair, allowed, before, &told)?);
        }
        self.files(&pairs, &arrived, &before, &hosts.files()?);
        Ok(())
    }
}

/// Runs the evacuations with these numbers, of four pairs each, on hosts of their own.
///
/// # Errors
/// Also if anybody has lost data, or anything else has happened that must not.
pub fn play(numbers: Range<u64>) -> Result<Tally> {
    let (hosts, mut tally) = (Hosts::new("copied")?, Tally::default());
    if numbers.end > WITH_SERVERS {
        ceph::start(&hosts.site)?;
    }
    for number in numbers {
        tally.evacuate(&hosts, number)?;
        if (tally.lost_bytes, tally.faults) != (0, 0) {
            return Err(Error::Broken(format!("{tally:#?}\n{}", hosts.site.logs())).into());
        }
    }
    hosts.site.down()?;
    Ok(tally)
}
