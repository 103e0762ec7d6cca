//! Writes result files. A regular file is replaced atomically. Devices, pipes, sockets and links are written to in
//! place, and `-` is stdout.

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, fchown};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use serde::Serialize;

use crate::error::{Error, Result};
use crate::host;
use crate::janitor::TempPath;
use crate::say;

/// The kind of file at an output path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    /// Use the existing descriptor: reopening would truncate a redirected file and fail on a socket.
    Stdout,
    Stderr,
    Socket,
    /// A regular file with one link, or nothing yet.
    File,
    /// A device, pipe, symlink or hard-linked file.
    Other,
}

fn classify(path: &Path) -> Target {
    match path.to_str() {
        Some("-" | "/dev/stdout") => return Target::Stdout,
        Some("/dev/stderr") => return Target::Stderr,
        _ => {}
    }
    match path.symlink_metadata() {
        Ok(there) if there.file_type().is_socket() => Target::Socket,
        Ok(there) if !there.is_file() || there.nlink() > 1 => Target::Other,
        _ => Target::File,
    }
}

/// Resolves `/dev/fd/N` in the launcher's process, which does not pass the descriptor of `>(command)` on to the ranks.
fn resolve(path: &Path) -> PathBuf {
    let launchers = || {
        let number = path.strip_prefix("/dev/fd").ok()?;
        let path = Path::new("/proc").join(host::launcher()?.to_string()).join("fd").join(number);
        path.exists().then_some(path)
    };
    launchers().unwrap_or_else(|| path.to_owned())
}

/// Whether the path means stdout, in which case tables must go elsewhere.
#[must_use]
pub fn is_stdout(path: &Path) -> bool {
    classify(path) == Target::Stdout
}

/// Whether the output can be rewritten. A pipe or terminal would show every version.
#[must_use]
pub fn is_file(path: &Path) -> bool {
    let path = &resolve(path);
    !matches!(classify(path), Target::Stdout | Target::Stderr)
        && path.metadata().map_or(true, |there| there.is_file())
}

/// Checks up front that the path is writable, without changing it.
///
/// # Errors
/// It is not writable.
pub fn check(path: &Path) -> Result<()> {
    let at = &resolve(path);
    let checked = match (classify(at), at.metadata()) {
        (Target::Stdout | Target::Stderr, _) => Ok(()),
        (_, Ok(there)) if there.is_dir() => Err(ErrorKind::IsADirectory.into()),
        // Do not open it: a pipe's reader would see EOF at the close.
        (_, Ok(_)) => access(at, Access::WRITE_OK).map_err(io::Error::from),
        (_, Err(_)) => temp_sibling(at).map(drop),
    };
    checked.map_err(Error::io("write", path))
}

/// Writes text, replacing the previous content.
///
/// # Errors
/// The write fails. A regular file is then unchanged.
pub fn write(path: &Path, text: &str) -> Result<()> {
    write_bytes(path, text.as_bytes())
}

/// Like [`write`], for binary data.
///
/// # Errors
/// The write fails.
pub fn write_bytes(path: &Path, bytes: &[u8]) -> Result<()> {
    put(path, bytes, |target, path| match target {
        Target::File => replace(path, |file| file.write_all(bytes)).or_else(|error| match error.kind() {
            // The directory is read-only, the owner cannot be kept or the file is a mount point: write in place.
            ErrorKind::PermissionDenied | ErrorKind::ResourceBusy | ErrorKind::ReadOnlyFilesystem
                if path.exists() =>
            {
                fs::write(path, bytes)
            }
            _ => Err(error),
        }),
        _ => fs::write(path, bytes),
    })
}

/// Like [`write`], for indented JSON. A regular file gets it piece by piece, since it grows with the ranks.
///
/// # Errors
/// The write fails.
pub fn write_json(path: &Path, value: &impl Serialize) -> Result<()> {
    let fill = |file: &mut File| {
        let mut out = BufWriter::new(file);
        serde_json::to_writer_pretty(&mut out, value)?;
        out.write_all(b"\n").and_then(|()| out.flush())
    };
    let at = &resolve(path);
    if classify(at) == Target::File && replace(at, fill).is_ok() {
        return Ok(());
    }
    // `write` knows what to do about a failure, and about other targets.
    let text = serde_json::to_string_pretty(value).map_err(|e| Error::Environment(format!("JSON: {e}")))?;
    write(path, &(text + "\n"))
}

/// Appends text.
///
/// # Errors
/// It cannot be written.
pub fn append(path: &Path, text: &str) -> Result<()> {
    put(path, text.as_bytes(), |_, path| {
        File::options().create(true).append(true).open(path)?.write_all(text.as_bytes())
    })
}

fn put(path: &Path, bytes: &[u8], open: impl FnOnce(Target, &Path) -> io::Result<()>) -> Result<()> {
    let at = &resolve(path);
    let written = match classify(at) {
        Target::Stdout => {
            say::bytes(bytes);
            Ok(())
        }
        Target::Stderr => io::stderr().write_all(bytes),
        Target::Socket => UnixStream::connect(at).and_then(|mut socket| socket.write_all(bytes)),
        target => open(target, at),
    };
    written.map_err(Error::io("write", path))
}

/// Creates a temporary file in the same directory.
fn temp_sibling(path: &Path) -> io::Result<(TempPath, File)> {
    let unique = format!(".trimtab-{}-{}", std::process::id(), jiff::Timestamp::now().as_nanosecond());
    let part = TempPath::file(path.with_file_name(unique));
    let file = File::create_new(part.path())?;
    Ok((part, file))
}

/// Atomically replaces the file, keeping its owner and permissions.
fn replace(path: &Path, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let (part, mut file) = temp_sibling(path)?;
    fill(&mut file)?;
    if let Ok(old) = path.metadata() {
        fchown(&file, Some(old.uid()), Some(old.gid()))?;
        file.set_permissions(old.permissions())?;
    }
    fs::rename(part.path(), path)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    use std::os::unix::net::UnixListener;

    use super::*;

    fn names(dir: &Path) -> usize {
        fs::read_dir(dir).expect("directory").count()
    }

    #[test]
    fn a_plain_file_is_replaced_and_keeps_its_rights() {
        let dir = tempfile::tempdir().expect("tempdir");
        let file = dir.path().join("out.json");
        check(&file).expect("can be made");
        assert_eq!(names(dir.path()), 0, "checking leaves nothing");
        write(&file, "first").expect("written");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("chmod");
        let mut open = File::open(&file).expect("opened");
        check(&file).expect("can be written");
        write(&file, "second").expect("written");
        let mut old = String::new();
        open.read_to_string(&mut old).expect("read");
        assert_eq!((old.as_str(), fs::read_to_string(&file).expect("read").as_str()), ("first", "second"));
        assert_eq!(file.metadata().expect("there").mode() & 0o777, 0o600);
        append(&file, "third").expect("written");
        assert_eq!(fs::read_to_string(&file).expect("read"), "secondthird");
        assert_eq!(names(dir.path()), 1);
        assert!(check(dir.path()).is_err() && write(dir.path(), "x").is_err(), "a directory");
    }

    #[test]
    fn links_stay_links() {
        let dir = tempfile::tempdir().expect("tempdir");
        let [file, soft, hard, new, dangling] =
            ["file", "soft", "hard", "new", "dangling"].map(|name| dir.path().join(name));
        fs::write(&file, "a longer text").expect("written");
        symlink(&file, &soft).expect("linked");
        symlink(&new, &dangling).expect("linked");
        for (link, text) in [(&soft, "soft"), (&dangling, "new")] {
            check(link).expect("can be written");
            write(link, text).expect("written");
            append(link, "er").expect("written");
            assert!(link.is_symlink() && is_file(link));
        }
        assert_eq!(fs::read_to_string(&file).expect("read"), "softer");
        assert_eq!(fs::read_to_string(&new).expect("read"), "newer");
        fs::hard_link(&file, &hard).expect("linked");
        write(&hard, "hard").expect("written");
        assert_eq!(fs::read_to_string(&file).expect("read"), "hard");
    }

    #[test]
    fn a_pipe_and_a_socket_are_written_to() {
        let dir = tempfile::tempdir().expect("tempdir");
        let [pipe, socket] = ["pipe", "socket"].map(|name| dir.path().join(name));
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).expect("mkfifo");
        let listener = UnixListener::bind(&socket).expect("bound");
        let listening = std::thread::spawn(move || {
            let mut said = String::new();
            listener.accept().expect("connected").0.read_to_string(&mut said).expect("read");
            said
        });
        let from = pipe.clone();
        let reading = std::thread::spawn(move || fs::read_to_string(from).expect("read"));
        for path in [&pipe, &socket] {
            let before = path.metadata().expect("there");
            check(path).expect("can be written");
            write(path, "result").expect("written");
            let after = path.metadata().expect("still there");
            assert_eq!((before.ino(), before.mode()), (after.ino(), after.mode()), "{path:?}");
            assert!(!is_file(path), "{path:?}");
        }
        assert_eq!(reading.join().expect("read"), "result");
        assert_eq!(listening.join().expect("read"), "result");
    }
}
