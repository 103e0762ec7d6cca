//! Records how far an archive has been unpacked, so that any later process can go on from that byte.
//!
//! The first line of the record names the archive's version. Each further line is a file that has been begun, and all but the last are
//! complete. Whatever does not fit the record only means that the archive is unpacked from its start.

use super::{Place, names, rename, write};
use rustix::fs::{self as at, AtFlags, Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, SeekFrom, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use tar::Entry;

/// A file in an archive is padded to a multiple of this.
const BLOCK_BYTES: u64 = 512;

/// A file that has been begun.
#[derive(Debug, Serialize, Deserialize)]
struct Begun {
    path: Vec<u8>,
    /// Where its contents begin in the archive.
    offset: u64,
    size: u64,
    mode: u32,
    modified_s: Option<u64>,
    /// Names it until it is complete.
    part: u64,
}

impl Begun {
    fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.path))
    }

    fn part(&self) -> String {
        format!(".part{:016x}", self.part)
    }

    /// Its directory and name.
    fn locate(&self, place: &Place) -> io::Result<(OwnedFd, &OsStr)> {
        let names = names(self.path()).unwrap_or_default();
        let (name, parents) = names.split_last().ok_or(Errno::INVAL)?;
        Ok((place.enter(parents)?, *name))
    }

    fn is_in(&self, place: &Place) -> bool {
        let found =
            self.locate(place).and_then(|(dir, name)| Ok(at::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?));
        found.is_ok_and(|it| it.st_size.cast_unsigned() == self.size)
    }

    /// Opens what has arrived of it. Its owner may write to that, whatever its mode.
    fn open(&self, place: &Place) -> io::Result<File> {
        open_own(self.locate(place)?.0, self.part().as_ref(), OFlags::WRONLY, self.mode & 0o777 | 0o200)
    }

    /// Writes all but the first `have` bytes, and gives the file its name.
    fn fill(&self, place: &Place, (mut file, have): (File, u64), from: impl Read) -> io::Result<()> {
        file.seek(SeekFrom::Start(have))?;
        write(file.try_clone()?, from, self.size - have, self.modified_s)?;
        if self.mode & 0o200 == 0 {
            at::fchmod(&file, Mode::from_raw_mode(file.metadata()?.mode() & 0o577))?;
        }
        let (dir, name) = self.locate(place)?;
        Ok(rename(&dir, &self.part(), name)?)
    }
}

/// Opens or creates a file, unless somebody else may have put it there.
fn open_own(dir: impl AsFd, path: &Path, flags: OFlags, mode: u32) -> io::Result<File> {
    let (flags, mode) =
        (flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::from_raw_mode(mode));
    let file = match at::openat(&dir, path, flags | OFlags::CREATE | OFlags::EXCL, mode) {
        Err(Errno::EXIST) => File::from(at::openat(&dir, path, flags, Mode::empty())?),
        created => return Ok(created?.into()),
    };
    let found = file.metadata()?;
    let is_own = found.is_file() && found.nlink() == 1 && found.uid() == rustix::process::geteuid().as_raw();
    if is_own { Ok(file) } else { Err(Errno::PERM.into()) }
}

/// The record of one archive and one place.
#[derive(Debug)]
pub struct Bookmark {
    record: File,
    /// The file to go on with, what has arrived of it, and the length of that.
    last: Option<(Begun, (File, u64))>,
    /// Where the entries after that file begin in the archive.
    base: u64,
}

impl Bookmark {
    /// Opens the record in `file`, or begins one. `version` is one line, which must change whenever the archive does.
    ///
    /// # Errors
    /// The file cannot be written, is another user's, or is in use.
    pub fn open(file: &Path, place: &Place, version: &str) -> io::Result<Self> {
        let mut record = open_own(at::CWD, file, OFlags::RDWR | OFlags::APPEND, 0o600)?;
        // Some file systems have no locks. Two writers of one part write the same bytes to the same places.
        if matches!(record.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(Errno::WOULDBLOCK.into());
        }
        let mut lines = BufReader::new(&record).lines();
        let (mut fits, mut last) = (lines.next().is_some_and(|it| it.is_ok_and(|it| it == version)), None);
        for line in lines {
            let Some(begun) = line.ok().and_then(|it| serde_json::from_str::<Begun>(&it).ok()) else {
                fits = false;
                break;
            };
            // Its user may have deleted files to make room.
            fits &= last.replace(begun).is_none_or(|before: Begun| before.is_in(place));
        }
        if let Some(begun) = last {
            if fits && let Ok(part) = begun.open(place) {
                let have = part.metadata()?.len();
                if have <= begun.size {
                    return Ok(Self { record, last: Some((begun, (part, have))), base: 0 });
                }
            }
            drop(place.remove(&begun.path().with_file_name(begun.part())));
        }
        record.set_len(0)?;
        record.write_all(format!("{version}\n").as_bytes())?;
        Ok(Self { record, last: None, base: 0 })
    }

    /// Deletes a record that is not in use, with the file that it has left incomplete.
    pub fn discard(file: &Path, place: &Place) {
        if file.exists()
            && !Self::open(file, place, "").is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock)
        {
            drop(fs::remove_file(file));
        }
    }

    /// The number of the archive's bytes that need not be sent again.
    pub fn offset(&self) -> u64 {
        self.last.as_ref().map_or(0, |(begun, (_, have))| begun.offset.saturating_add(*have))
    }

    /// Reads the rest of the file that was begun last, up to the next entry.
    pub(super) fn complete(&mut self, place: &Place, mut from: impl Read) -> io::Result<()> {
        let Some((begun, part)) = self.last.take() else { return Ok(()) };
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{:?}: {error}", begun.path()));
        begun.fill(place, part, &mut from).map_err(named)?;
        let padded = begun.size.next_multiple_of(BLOCK_BYTES);
        self.base = begun.offset.saturating_add(padded);
        from.read_exact(&mut vec![0; (padded - begun.size) as usize])
    }

    /// Records a file, and writes it into its directory, which exists.
    pub(super) fn add(
        &mut self,
        place: &Place,
        path: &Path,
        entry: &mut Entry<'_, impl Read>,
    ) -> io::Result<()> {
        let begun = Begun {
            path: path.as_os_str().as_bytes().to_vec(),
            offset: self.base.saturating_add(entry.raw_file_position()),
            size: entry.size(),
            mode: entry.header().mode()?,
            modified_s: entry.header().mtime().ok(),
            part: RandomState::new().hash_one(path),
        };
        self.record.write_all((serde_json::to_string(&begun)? + "\n").as_bytes())?;
        begun.fill(place, (begun.open(place)?, 0), entry)
    }
}
