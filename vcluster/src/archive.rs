//! Unpacks tar archives that a node has made. They are data: they choose no path outside their place, no owner and no special mode bit.
//!
//! The `tar` crate only parses. Its own `unpack` checks a path and then uses it, and makes links that lead anywhere. Here each directory
//! is opened from its parent without following links, so it does not matter what the place holds already or who else writes to it.

mod bookmark;

pub use bookmark::Bookmark;

use rustix::fs::{self as at, AtFlags, CWD, FileType, Mode, OFlags};
use rustix::io::Errno;
use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use tar::{Archive, Entry, EntryType};

/// The most that the headers of one entry may take; the `tar` crate reads long names into memory.
const MAX_HEADER_BYTES: u64 = 64 << 10;

/// What has become of an entry.
#[derive(Debug, PartialEq, Eq)]
pub struct Unpacked {
    /// Its path in the archive.
    pub path: PathBuf,
    /// Why it was left out, if it was; worded to follow the path.
    pub left_out: Option<&'static str>,
}

/// A directory that archives are unpacked into.
#[derive(Debug)]
pub struct Place(OwnedFd);

impl Place {
    /// Opens a directory.
    ///
    /// # Errors
    /// It is missing, or a link.
    pub fn open(dir: &Path) -> io::Result<Self> {
        Ok(Self(open_dir(CWD, dir.as_os_str())?))
    }

    /// Unpacks files, directories, and links that stay inside. They belong to the caller, whose umask applies. A file replaces one of
    /// its name only when it is complete. Several archives may follow each other.
    ///
    /// # Errors
    /// The first entry that cannot be written; all others are in place. Or the archive is damaged, and what came before that is.
    pub fn unpack(&self, archive: impl Read, report: impl FnMut(Unpacked)) -> io::Result<()> {
        self.resume(archive, None, report)
    }

    /// [`Self::unpack`] for what follows [`Bookmark::offset`] in an archive. The bookmark records how far that gets.
    ///
    /// # Errors
    /// As [`Self::unpack`].
    pub fn resume(
        &self,
        mut archive: impl Read,
        mut bookmark: Option<Bookmark>,
        mut report: impl FnMut(Unpacked),
    ) -> io::Result<()> {
        if let Some(bookmark) = &mut bookmark {
            bookmark.complete(self, &mut archive)?;
        }
        let mut first = None;
        let read = self.add_all(archive, bookmark, |path, added| match added {
            Ok(left_out) => report(Unpacked { path, left_out }),
            Err(error) => {
                _ = first.get_or_insert_with(|| io::Error::new(error.kind(), format!("{path:?}: {error}")));
            }
        });
        first.map_or(read, Err)
    }

    fn add_all(
        &self,
        archive: impl Read,
        mut bookmark: Option<Bookmark>,
        mut report: impl FnMut(PathBuf, io::Result<Option<&'static str>>),
    ) -> io::Result<()> {
        let allowed = Cell::new(MAX_HEADER_BYTES);
        let mut archive = Archive::new(Rationed { from: archive, allowed: &allowed });
        archive.set_ignore_zeros(true);
        for entry in archive.entries()? {
            let mut entry = entry?;
            allowed.set(entry.size().saturating_add(MAX_HEADER_BYTES));
            let path = entry.path()?.into_owned();
            let added = self.add(&path, &mut entry, bookmark.as_mut());
            // The next attempt must come to this entry again.
            bookmark.take_if(|_| added.is_err());
            report(path, added);
            // Reading a sparse file would make up its holes, which can be of any size.
            if !entry.header().entry_type().is_gnu_sparse() {
                io::copy(&mut entry, &mut io::sink())?;
            }
            allowed.set(MAX_HEADER_BYTES);
        }
        Ok(())
    }

    /// Deletes a file or link.
    ///
    /// # Errors
    /// There is none inside.
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        let names = names(path).unwrap_or_default();
        let (name, parents) = names.split_last().ok_or(Errno::INVAL)?;
        Ok(at::unlinkat(self.enter(parents)?, *name, AtFlags::empty())?)
    }

    /// Makes one entry, or says why not.
    fn add(
        &self,
        path: &Path,
        entry: &mut Entry<'_, impl Read>,
        bookmark: Option<&mut Bookmark>,
    ) -> io::Result<Option<&'static str>> {
        const OUTSIDE: &str = "leads out of the job's directory";
        let Some(all) = names(path) else { return Ok(Some(OUTSIDE)) };
        let Some((name, parents)) = all.split_last() else { return Ok(None) };
        let mode = Mode::from_raw_mode(entry.header().mode()? & 0o777);
        let target = entry.link_name()?.unwrap_or_default().into_owned();
        match entry.header().entry_type() {
            EntryType::Directory => drop(make_dir(&self.make_dirs(parents)?, name, mode | Mode::RWXU)?),
            EntryType::Regular => {
                let dir = self.make_dirs(parents)?;
                if let Some(bookmark) = bookmark {
                    return bookmark.add(self, path, entry).map(|()| None);
                }
                let (size, modified_s) = (entry.size(), entry.header().mtime().ok());
                replace(&dir, name, |new| {
                    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                    write(at::openat(&dir, new, flags, mode)?.into(), entry, size, modified_s)
                })?;
            }
            EntryType::Symlink if stays_inside(&target, parents.len()) => {
                let dir = self.make_dirs(parents)?;
                replace(&dir, name, |new| Ok(at::symlinkat(&target, &dir, new)?))?;
            }
            EntryType::Symlink => return Ok(Some(OUTSIDE)),
            EntryType::Link => {
                // A symbolic link would lead elsewhere from another directory.
                let Some((from, file)) = self.find_file(&target) else { return Ok(Some(OUTSIDE)) };
                let dir = self.make_dirs(parents)?;
                replace(&dir, name, |new| Ok(at::linkat(&from, file, &dir, new, AtFlags::empty())?))?;
            }
            _ => return Ok(Some("is neither a file, a directory nor a link")),
        }
        Ok(None)
    }

    /// The directory and name of a regular file inside.
    fn find_file<'a>(&self, path: &'a Path) -> Option<(OwnedFd, &'a OsStr)> {
        let names = names(path)?;
        let (name, parents) = names.split_last()?;
        let dir = self.enter(parents).ok()?;
        let mode = at::statat(&dir, *name, AtFlags::SYMLINK_NOFOLLOW).ok()?.st_mode;
        (FileType::from_raw_mode(mode) == FileType::RegularFile).then_some((dir, *name))
    }

    fn enter(&self, names: &[&OsStr]) -> io::Result<OwnedFd> {
        names.iter().try_fold(self.0.try_clone()?, |dir, name| Ok(open_dir(dir, name)?))
    }

    fn make_dirs(&self, names: &[&OsStr]) -> io::Result<OwnedFd> {
        names
            .iter()
            .try_fold(self.0.try_clone()?, |dir, name| make_dir(&dir, name, Mode::from_raw_mode(0o777)))
    }
}

/// The parts of a path that only descends.
fn names(path: &Path) -> Option<Vec<&OsStr>> {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    parts.map(|part| if let Component::Normal(name) = part { Some(name) } else { None }).collect()
}

/// Whether a link `depth` directories down first climbs no further than that, and then only descends. No chain of such links leads out.
pub fn stays_inside(target: &Path, depth: usize) -> bool {
    let parts: Vec<_> = target.components().filter(|part| *part != Component::CurDir).collect();
    let up = parts.iter().take_while(|part| **part == Component::ParentDir).count();
    let descends = parts[up..].iter().all(|part| matches!(part, Component::Normal(_)));
    up <= depth && descends && !target.as_os_str().is_empty()
}

fn open_dir(dir: impl AsFd, name: &OsStr) -> Result<OwnedFd, Errno> {
    at::openat(
        dir,
        name,
        OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
    )
}

/// Opens a directory, which is made if it is missing and takes the place of a file or link.
fn make_dir(dir: &OwnedFd, name: &OsStr, mode: Mode) -> io::Result<OwnedFd> {
    match open_dir(dir, name) {
        Err(Errno::NOTDIR) => at::unlinkat(dir, name, AtFlags::empty())?,
        Err(Errno::NOENT) => {}
        opened => return Ok(opened?),
    }
    match at::mkdirat(dir, name, mode) {
        Ok(()) | Err(Errno::EXIST) => Ok(open_dir(dir, name)?),
        Err(error) => Err(error.into()),
    }
}

/// Has `make` create something under a new name, and renames that.
fn replace(dir: &OwnedFd, name: &OsStr, make: impl FnOnce(&str) -> io::Result<()>) -> io::Result<()> {
    let new = format!(".part{:016x}", RandomState::new().hash_one(name));
    let done = make(&new).and_then(|()| Ok(rename(dir, &new, name)?));
    // It is still there after a failure, and if both names are links to one file.
    let _ = at::unlinkat(dir, &new, AtFlags::empty());
    done
}

fn rename(dir: &OwnedFd, new: &str, name: &OsStr) -> Result<(), Errno> {
    match at::renameat(dir, new, dir, name) {
        Err(Errno::ISDIR) => set_aside(dir, name).and_then(|()| at::renameat(dir, new, dir, name)),
        renamed => renamed,
    }
}

/// Renames a directory of an earlier run to the first free NAME.~N~, as `cp --backup=numbered` does.
fn set_aside(dir: &OwnedFd, name: &OsStr) -> Result<(), Errno> {
    let backups = (1..1000).map(|number| [name, OsStr::new(&format!(".~{number}~"))].join(OsStr::new("")));
    let mut free = backups.filter(|it| at::statat(dir, it, AtFlags::SYMLINK_NOFOLLOW).is_err());
    at::renameat(dir, name, dir, free.next().ok_or(Errno::EXIST)?)
}

fn write(mut file: File, from: impl Read, size: u64, modified_s: Option<u64>) -> io::Result<()> {
    if io::copy(&mut from.take(size), &mut file)? < size {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it was cut short"));
    }
    let modified = modified_s.and_then(|s| UNIX_EPOCH.checked_add(Duration::from_secs(s)));
    modified.map_or(Ok(()), |time| file.set_modified(time))?;
    // NFS tells of a full disk or quota only when a file is closed, which dropping it would not report.
    Ok(nix::unistd::close(file)?)
}

/// A reader that fails once it has given the bytes that are allowed.
struct Rationed<'a, R> {
    from: R,
    allowed: &'a Cell<u64>,
}

impl<R: Read> Read for Rationed<'_, R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(bytes)?;
        let left = self.allowed.get().checked_sub(length as u64);
        self.allowed.set(left.ok_or_else(|| io::Error::other("a header of the archive is too long"))?);
        Ok(length)
    }
}
