//! Output helpers shared by ior, mdtest and iozone: version, machine, file system, C number formats.

use std::fmt::Write as _;
use std::path::Path;

/// The emulated IOR version, with ours appended.
pub const VERSION: &str = concat!("4.0.0+trimtab-", env!("CARGO_PKG_VERSION"));

/// `Linux host`, followed by the rest of `uname -a` if `all` is set.
#[must_use]
pub fn machine(all: bool) -> String {
    let names = ["ostype", "hostname", "osrelease", "version"];
    let read = |name| std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap_or_default();
    let count = if all { names.len() } else { 2 };
    let mut words: Vec<String> = names[..count].iter().map(|name| read(name).trim().to_owned()).collect();
    words.extend(all.then(|| std::env::consts::ARCH.to_owned()));
    words.join(" ")
}

/// The local time in `ctime` format: `Thu Dec 17 18:51:33 2026`.
#[must_use]
pub fn time() -> String {
    jiff::ZonedDateTime::now().strftime("%a %b %e %H:%M:%S %Y").to_string()
}

/// Size of a file system, and how much of it is in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSystem {
    /// Total size, such as `252.0 GiB`.
    pub capacity: String,
    /// Used space, such as `12.5%`.
    pub used: String,
    /// Total inodes, such as `16.0 Mi`.
    pub inodes: String,
    /// Used inodes, such as `1.5%`.
    pub used_inodes: String,
}

impl FileSystem {
    /// The file system of `path`, which need not exist yet; `None` if unknown.
    #[must_use]
    pub fn of(path: &Path) -> Option<Self> {
        let path = std::path::absolute(path).ok()?;
        let stat = rustix::fs::statvfs(path.ancestors().find(|part| part.exists())?).ok()?;
        let gib = (stat.f_blocks * stat.f_frsize) as f64 / (1u64 << 30) as f64;
        let used = |free: u64, all: u64| format!("{:.1}%", 100.0 * (1.0 - free as f64 / all.max(1) as f64));
        Some(Self {
            capacity: if gib > 1024.0 { format!("{:.1} TiB", gib / 1024.0) } else { format!("{gib:.1} GiB") },
            used: used(stat.f_bfree, stat.f_blocks),
            inodes: format!("{:.1} Mi", stat.f_files as f64 / (1u64 << 20) as f64),
            used_inodes: used(stat.f_ffree, stat.f_files),
        })
    }
}

/// Where a test runs.
#[derive(Debug, Clone)]
pub struct Place {
    /// A file or directory, as the user named it.
    pub path: String,
    /// Its file system.
    pub system: Option<FileSystem>,
}

impl Place {
    /// Looks up the file system of `path`.
    #[must_use]
    pub fn of(path: &Path) -> Self {
        Self { path: path.display().to_string(), system: FileSystem::of(path) }
    }

    /// The `Path` and `FS` lines of the banner.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = format!("{:<20}: {}\n", "Path", self.path);
        if let Some(FileSystem { capacity, used, inodes, used_inodes }) = &self.system {
            let _ = writeln!(
                text,
                "{:<20}: {capacity}   Used FS: {used}   Inodes: {inodes}   Used Inodes: {used_inodes}",
                "FS"
            );
        }
        text
    }
}

/// Formats like C's `%.10e`.
#[must_use]
pub fn exponent(value: f64) -> String {
    crate::print::scientific(value, 10)
}

#[cfg(test)]
mod tests {
    use super::{FileSystem, Place, exponent};
    use std::path::Path;

    #[test]
    fn numbers_as_in_c() {
        for (value, text) in
            [(0.0, "0.0000000000e+00"), (1234.5, "1.2345000000e+03"), (0.000_598_661, "5.9866100000e-04")]
        {
            assert_eq!(exponent(value), text);
        }
    }

    #[test]
    fn a_path_that_does_not_exist_yet_has_a_file_system() {
        let system = FileSystem::of(Path::new("/no/such/path")).expect("that of /");
        assert!(system.capacity.ends_with("iB") && system.used.ends_with('%'), "{system:?}");
        assert!(
            Place::of(Path::new("x/y"))
                .text()
                .starts_with("Path                : x/y\nFS                  : ")
        );
    }
}
