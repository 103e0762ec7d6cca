//! Judges each disk by itself: it is shown to be shared, or it is copied from local storage into a new local file, or the guest stays.

use super::media;
use super::reasons::Reasons;
use super::report::{Disk, DiskCopy, Findings, Inventory, Layer, Pool, Role, Source};
use super::sight::{Found, Likeness, Sight};
use crate::migration::Disks;
use std::collections::BTreeMap;

/// Names that are tried for a copy, besides the disk's own.
const OTHER_NAMES: usize = 99;
/// Backing files are often compressed cloud images, and the copy is not.
const BACKING_GROWTH: u64 = 3;
/// From this version on, libvirt's `shared_filesystems` can make it recognise any directory.
const CONFIGURABLE_SHARING: u64 = 10_009_000;
/// The first libvirt with `migrate_disks_detect_zeroes`.
const DETECTS_ZEROES: u64 = 10_009_000;

/// What stays free in a pool of this size, for the guests that are there: a tenth, but no more than 1 GiB.
pub fn reserve_bytes(size_bytes: u64) -> u64 {
    (size_bytes / 10).min(1 << 30)
}

/// Returns the copies, and whether libvirt has to be told that the other disks are shared.
pub(super) fn judge(there: &Findings, reasons: &mut Reasons<'_>) -> (Vec<DiskCopy>, bool) {
    let guest = reasons.guest;
    let (mut copies, mut shares) = (Vec::new(), false);
    let mut needed: BTreeMap<&str, (&Pool, u64)> = BTreeMap::new();
    for disk in guest.disks.iter().filter(|disk| {
        !disk.chain.is_empty()
            && !media::is_equal(disk, guest, there)
            && !media::is_ejected(disk, guest, there)
    }) {
        if is_shared(disk, there, reasons) {
            shares = true;
        } else {
            match copy(disk, there, &copies, reasons) {
                Ok((copy, pool, bytes)) => {
                    let sum = &mut needed.entry(&pool.file_system).or_insert((pool, 0)).1;
                    *sum = sum.saturating_add(bytes);
                    copies.push(copy);
                }
                Err(why) => reasons.add(why),
            }
        }
    }
    for (pool, bytes) in needed.into_values() {
        let reserve = reserve_bytes(pool.size_bytes);
        if bytes > pool.free_bytes.saturating_sub(reserve) {
            let [bytes, free, reserve] = [bytes, pool.free_bytes, reserve].map(|it| it.div_ceil(1 << 20));
            reasons.add(format!(
                "no room for its disks in storage pool {} there: they need {bytes} MiB, {free} MiB are free, and {reserve} MiB stay free{}",
                pool.name, old_copies(there, pool)
            ));
        }
    }
    (copies, shares && guest.setting != Disks::Shared)
}

/// What the guest's old copies take of a pool, to follow a reason; empty if it has none.
fn old_copies(there: &Findings, pool: &Pool) -> String {
    let all =
        there.old_copies.iter().filter(|old| old.path.rsplit_once('/').is_some_and(|it| it.0 == pool.dir));
    let bytes = all.map(|old| old.used_bytes).reduce(u64::saturating_add);
    bytes
        .map(|bytes| format!(" (its old copies there take {} MiB)", bytes.div_ceil(1 << 20)))
        .unwrap_or_default()
}

/// Compares a layer with what the target has in its place.
pub(super) fn likeness(layer: &Layer, there: &Findings) -> Likeness {
    let other = there.sights.get(&layer.source).unwrap_or(&Sight::Unknown);
    match layer.sight.likeness(other) {
        // A socket leads to a process of the kernel that it was bound on.
        Likeness::Same if matches!(layer.source, Source::Socket(_)) => {
            let number = |sight: &Sight| sight.mount().map(|mount| mount.number.clone());
            if number(&layer.sight) == number(other) { Likeness::Same } else { Likeness::Unknown }
        }
        likeness => likeness,
    }
}

/// Whether a disk needs no copy: it is shared, or its admin says so, or it has been given a reason to stay.
fn is_shared(disk: &Disk, there: &Findings, reasons: &mut Reasons<'_>) -> bool {
    let (name, token) = (&disk.name, format!("disk:{}", disk.name));
    for (depth, layer) in disk.chain.iter().enumerate() {
        let source = &layer.source;
        let other = there.sights.get(source);
        let exists = other.is_some_and(|it| !matches!(it, Sight::Absent | Sight::Path(_, Found::Nothing)));
        let why = match likeness(layer, there) {
            Likeness::Same => continue,
            Likeness::Distinct if disk.role == Role::ReadOnly && exists => {
                format!(
                    "its read-only disk {name} cannot be copied, and {source} is not shown to have the same contents there: {}",
                    media::remedy(disk, reasons.guest)
                )
            }
            // A template may be the same on every host. Only the admin knows.
            Likeness::Distinct if depth > 0 && exists && reasons.guest.allowed.contains(&token) => continue,
            Likeness::Distinct => return false,
            // Nobody can vouch for a file that the target does not find.
            Likeness::Unknown if other.is_some() && !exists && layer.sight.mount().is_some() => {
                reasons.add(format!(
                    "its disk {name} ({source}) is not found there, and {}",
                    not_local(layer, other)
                ));
                continue;
            }
            Likeness::Unknown => {
                let is_hidden =
                    |sight: &Sight| matches!(sight, Sight::Path(_, Found::Hidden | Found::Nothing));
                let cause = match other {
                    Some(other) if is_hidden(other) || is_hidden(&layer.sight) => {
                        "trimtabd cannot see it: make its directory a storage pool on both hosts"
                    }
                    Some(Sight::Absent) => "no such device is active there",
                    Some(Sight::Servers(_)) => "that server may be another one there",
                    _ => "the hosts do not identify it alike",
                };
                format!(
                    "its disk {name} ({source}) cannot be shown to be the same storage there, since {cause}"
                )
            }
        };
        reasons.unless_allowed(&token, &why);
    }
    let guest = reasons.guest;
    let top = disk.chain.first().filter(|it| matches!(it.source, Source::File(_)));
    if let Some(mount) = top.and_then(|it| it.sight.mount()).filter(|mount| !mount.is_recognised())
        && guest.setting == Disks::Shared
        && guest.libvirt < CONFIGURABLE_SHARING
        && !matches!(disk.role, Role::ReadOnly | Role::Defined)
    {
        reasons.add(format!(
            "its disk {name} is on {}, which libvirt does not take for shared: set cluster.disks = \"assume-shared\"",
            mount.kind
        ));
    }
    true
}

/// Says why a file is not copied, which may be on a share at one end.
fn not_local(layer: &Layer, other: Option<&Sight>) -> String {
    let [here, there] = [Some(&layer.sight), other].map(|sight| {
        let kind = sight.and_then(Sight::mount).map(|mount| mount.kind.as_str());
        kind.filter(|kind| !kind.is_empty()).unwrap_or("unknown")
    });
    format!("is copied only between local file systems ({here} here, {there} there): check the mounts")
}

/// Finds the file for a disk that is not shared. Returns the copy, its pool, and the space that it will take from it.
fn copy<'a>(
    disk: &Disk,
    there: &'a Findings,
    earlier: &[DiskCopy],
    reasons: &Reasons<'_>,
) -> Result<(DiskCopy, &'a Pool, u64), String> {
    let guest = reasons.guest;
    let top = &disk.chain[0].source;
    let unshared = disk.chain.iter().find(|it| likeness(it, there) != Likeness::Same);
    let fail = |why: &str| {
        format!(
            "its disk {} ({}) is not shared with that host, and {why}",
            disk.name,
            unshared.map_or(top, |it| &it.source)
        )
    };
    check_copyable(disk, guest).map_err(|why| fail(&why))?;
    let capacity_bytes = disk.capacity_bytes.ok_or_else(|| fail("libvirt does not tell its size now"))?;
    let other = there.sights.get(top);
    if likeness(&disk.chain[0], there) != Likeness::Distinct {
        return Err(fail(&format!("lies under {top}, which may be shared: put both on shared storage")));
    }
    if !disk.chain[0].sight.is_local() || !other.is_some_and(|it| it.is_local() || *it == Sight::Absent) {
        return Err(fail(&not_local(&disk.chain[0], other)));
    }
    let (pool, name) = place(disk, there).map_err(|why| fail(&why))?;
    let is_free = |path: &String| {
        there.vacant.contains(path)
            && !there.claimed.contains(path)
            && earlier.iter().all(|it| it.path != *path)
    };
    let path = file_names(&guest.name, name).map(|name| format!("{}/{name}", pool.dir)).find(is_free);
    let path = path.ok_or_else(|| {
        fail(&format!(
            "all names for its copy are taken in storage pool {}{}",
            pool.name,
            old_copies(there, pool)
        ))
    })?;
    let sum = |factor: u64| {
        let grown = disk
            .used_bytes
            .iter()
            .enumerate()
            .map(|(at, it)| it.saturating_mul(if at == 0 { 1 } else { factor }));
        grown.reduce(u64::saturating_add).unwrap_or(u64::MAX).min(capacity_bytes)
    };
    let keeps_holes =
        disk.format == "raw" && disk.discards && guest.libvirt.min(there.libvirt) >= DETECTS_ZEROES;
    // Otherwise qemu sends the holes of a disk as zeroes. A raw file allocates them, and a qcow2 image needs tables for them.
    let bytes = if disk.format == "raw" && !keeps_holes {
        capacity_bytes
    } else {
        sum(BACKING_GROWTH).saturating_add(capacity_bytes >> 12)
    };
    let copy = DiskCopy {
        disk: disk.name.clone(),
        from: top.clone(),
        pool: pool.name.clone(),
        path,
        format: disk.format.clone(),
        capacity_bytes,
        data_bytes: sum(1),
        keeps_holes,
    };
    Ok((copy, pool, bytes))
}

fn check_copyable(disk: &Disk, guest: &Inventory) -> Result<(), String> {
    let what = match (&disk.role, &disk.chain[0]) {
        (Role::Defined, _) => {
            return Err(
                "is only in its definition, so it cannot be copied: attach it live, or detach it".to_owned()
            );
        }
        (Role::ReadOnly, _) => {
            return Err(format!("is read-only, so it cannot be copied: {}", media::remedy(disk, guest)));
        }
        (Role::Special(what), _) => what.as_str(),
        (_, Layer { source: Source::File(_) | Source::Volume(..), sight: Sight::Path(..) }) => {
            match (disk.format.as_str(), guest.setting) {
                ("raw" | "qcow2", Disks::Copied) => return Ok(()),
                ("raw" | "qcow2", _) => {
                    return Err("only cluster.disks = \"copied\" lets it be copied".to_owned());
                }
                _ => "neither raw nor qcow2",
            }
        }
        _ => "no file",
    };
    Err(format!("is {what}, so it cannot be copied: put it on shared storage"))
}

/// The target's pool for a disk, and the name of the disk's file. An overlay may also go to the directory of a backing file.
fn place<'a, 'b>(disk: &'b Disk, there: &'a Findings) -> Result<(&'a Pool, &'b str), String> {
    let split =
        |layer: &'b Layer| if let Source::File(path) = &layer.source { path.rsplit_once('/') } else { None };
    if let Source::Volume(pool, name) = &disk.chain[0].source {
        let found = there.pools.iter().find(|it| it.name == *pool);
        return Ok((found.ok_or_else(|| format!("no storage pool {pool} is active there"))?, name));
    }
    let (dir, name) = split(&disk.chain[0]).ok_or("has no absolute path")?;
    let mut dirs = disk.chain.iter().filter_map(split);
    let found = dirs.find_map(|(dir, _)| there.pools.iter().find(|pool| pool.dir == dir));
    Ok((
        found.ok_or_else(|| format!("no storage pool for {dir} is active there: virsh pool-define-as"))?,
        name,
    ))
}

/// The names that the copy of a guest's file may get, best first: its own, `STEM-GUEST.EXT`, `STEM-GUEST-2.EXT` and so on.
pub fn file_names(guest: &str, file: &str) -> impl Iterator<Item = String> + use<> {
    let (stem, extension) = file.split_at(file.rfind('.').filter(|at| *at > 0).unwrap_or(file.len()));
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' };
    let tag: String = guest.chars().map(plain).take(40).collect();
    let suffix = move |n: usize| if n == 1 { format!("-{tag}") } else { format!("-{tag}-{n}") };
    // A name must not grow with every move.
    let stem = (1..=OTHER_NAMES).find_map(|n| stem.strip_suffix(&suffix(n))).unwrap_or(stem).to_owned();
    let extension = extension.to_owned();
    std::iter::once(file.to_owned())
        .chain((1..=OTHER_NAMES).map(move |n| format!("{stem}{}{extension}", suffix(n))))
}
