//! The membership files in the state directory.
//!
//! `cluster.key` is the same on all hosts: the current key and, during a rotation, the next one, as one line of hex each.
//! `cluster.toml` is specific to this host. Both are replaced atomically, and survive a power cut.

pub use trimtab_cluster::member::{Keys, Member, real_hostname};

use super::addresses::nearest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use trimtab_base::units::UnixMs;
use trimtab_cli::file::{read, read_to_string, remove};
use trimtab_cluster::peer::HostId;
use trimtab_cluster::summary::{Admission, hash};

const MEMBER: &str = "cluster.toml";
const KEYS: &str = "cluster.key";
/// The size limit of a file in the state directory, other than the journal.
const MAX_STATE_BYTES: u64 = 16 << 20;

/// The contents of `cluster.toml`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    host: String,
    /// Older files lack it.
    name: Option<String>,
    boot: u32,
    address: SocketAddr,
    known: BTreeSet<SocketAddr>,
    #[serde(default)]
    admission: Admission,
    #[serde(default)]
    runs_on: BTreeMap<String, String>,
}

/// The host on which trimtabd starts.
#[derive(Clone, Debug)]
pub struct Host<'a> {
    /// The host name, if one has been set.
    pub name: Option<&'a str>,
    /// Its IP addresses.
    pub addresses: Vec<IpAddr>,
    /// The wall-clock time.
    pub now: UnixMs,
}

/// The files of a [`Member`].
pub trait MemberFiles: Sized {
    /// Loads the membership and advances the boot number; `None` if the host is in no cluster.
    ///
    /// # Errors
    /// Names the file that cannot be read or written.
    fn start(dir: &Path, here: &Host<'_>) -> Result<Option<Self>, String>;

    /// Writes both files.
    ///
    /// # Errors
    /// Names the file that cannot be written.
    fn save(&self, dir: &Path) -> Result<(), String>;

    /// Removes both files when the host leaves its cluster.
    ///
    /// # Errors
    /// Names the file that cannot be removed.
    fn forget(dir: &Path) -> Result<(), String>;
}

impl MemberFiles for Member {
    fn start(dir: &Path, here: &Host<'_>) -> Result<Option<Self>, String> {
        let file = dir.join(MEMBER);
        let message = |file: &Path, error: &dyn fmt::Display| format!("{}: {error}", file.display());
        let text = match read_to_string(&file, MAX_STATE_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(|error| message(&file, &error))?,
        };
        let record: Record = toml::from_str(&text).map_err(|error| message(&file, &error))?;
        let host = u64::from_str_radix(&record.host, 16);
        let host =
            HostId(host.map_err(|_| message(&file, &format!("host: '{}' is not a host id", record.host)))?);
        let file = dir.join(KEYS);
        let keys = read_to_string(&file, MAX_STATE_BYTES).map_err(|error| message(&file, &error))?;
        let keys = keys.parse().map_err(|error: String| message(&file, &error))?;
        let Record { boot, address, known, admission, runs_on, .. } = record;
        let now = u32::try_from(here.now.0 / 1000).unwrap_or_default();
        let boot = boot.saturating_add(1).max(now);
        let mut member = Self { host, name: record.name, boot, address, known, keys, admission, runs_on };
        if let Some(name) = here.name
            && let Some(other) = member.name.replace(name.to_owned()).filter(|other| other != name)
        {
            derive_identity(&mut member, &other, name, &here.addresses);
        }
        // Frame counters restart at every boot. If a boot number were reused, peers would drop frames as replays.
        match member.save(dir) {
            // The clock will give the next start a higher number, and a host whose disk is full must still be emptied.
            Err(error) if boot == now => {
                tracing::warn!("changes to this host's membership may be lost: {error}");
            }
            saved => saved?,
        }
        Ok(Some(member))
    }

    fn save(&self, dir: &Path) -> Result<(), String> {
        let record = Record {
            host: self.host.to_string(),
            name: self.name.clone(),
            boot: self.boot,
            address: self.address,
            known: self.known.clone(),
            admission: self.admission,
            runs_on: self.runs_on.clone(),
        };
        let record = toml::to_string(&record).map_err(|error| error.to_string())?;
        replace(&dir.join(KEYS), &self.keys.to_string())?;
        replace(&dir.join(MEMBER), &record)
    }

    fn forget(dir: &Path) -> Result<(), String> {
        for file in [dir.join(MEMBER), dir.join(KEYS)] {
            remove(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        }
        Ok(())
    }
}

/// Derives a separate id and address for a host cloned from another's image or backup. The result is the same on every boot
/// from that image.
fn derive_identity(member: &mut Member, other: &str, name: &str, addresses: &[IpAddr]) {
    let mark = |first: &str, second: &str| u64::from(hash([first, "\0", second].concat().bytes()));
    let id = member.host.to_string();
    member.host = HostId(mark(&id, name) << 32 | mark(name, &id));
    member.known.insert(member.address);
    if let Some(address) = nearest(addresses, member.address.ip()) {
        member.address.set_ip(address);
    }
    member.runs_on.clear();
    let Member { host, address, .. } = member;
    tracing::warn!(
        "the files of this host in its cluster are those of {other}: it is {host} at {address} now"
    );
}

/// Reads a JSON file of the state directory.
pub(crate) fn read_json<T: serde::de::DeserializeOwned>(file: &Path) -> io::Result<T> {
    Ok(trimtab_client::stored::from_json(&read(file, MAX_STATE_BYTES)?)?)
}

/// Reads a JSON file that the daemon can do without. One that cannot be read is reported, and renamed to FILE.unreadable-N so that the
/// next write does not destroy it.
pub(crate) fn read_or_set_aside<T: serde::de::DeserializeOwned>(file: &Path) -> Option<T> {
    let error = match read_json(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => error,
        read => return read.ok(),
    };
    let mut names = (1..u32::MAX).map(|number| file.with_added_extension(format!("unreadable-{number}")));
    let aside = names.find(|name| !name.exists())?;
    let fate = match fs::rename(file, &aside) {
        Ok(()) => format!("it is kept as {}", aside.display()),
        Err(error) => format!("nor can it be renamed: {error}"),
    };
    tracing::error!("{} cannot be read, so what it records is unknown: {error}; {fate}", file.display());
    None
}

/// Replaces a file of the state directory durably, with mode 0600.
pub(crate) fn replace(file: &Path, text: &str) -> Result<(), String> {
    trimtab_cli::file::replace(file, text, 0o600).map_err(|error| format!("{}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_the_same_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let here = here("a", "10.0.0.1", 0);
        assert_eq!(Member::start(dir.path(), &here), Ok(None));
        let address = "10.0.0.1:7246".parse().unwrap();
        let keys = Keys { used: trimtab_client::host::random().unwrap(), next: Some([7; 32]) };
        let (host, known, admission) = (HostId(u64::MAX), [address].into(), Admission::Cordoned);
        let runs_on = [("g".to_owned(), "a-1-1".to_owned())].into();
        let member =
            Member { host, name: Some("a".to_owned()), boot: 1, address, known, keys, admission, runs_on };
        member.save(dir.path()).unwrap();
        for boot in [2, 3] {
            assert_eq!(Member::start(dir.path(), &here), Ok(Some(Member { boot, ..member.clone() })));
        }
        let mode = |name| std::os::unix::fs::MetadataExt::mode(&fs::metadata(dir.path().join(name)).unwrap());
        assert_eq!(mode(KEYS) & 0o777, 0o600);
        fs::write(dir.path().join(KEYS), "12\n").unwrap();
        assert!(
            Member::start(dir.path(), &here)
                .unwrap_err()
                .ends_with("cluster.key: line 1: not a key of 64 hex digits")
        );
        Member::forget(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        assert_eq!(Member::forget(dir.path()), Ok(()));
    }

    fn here<'a>(name: &'a str, address: &str, now_s: i64) -> Host<'a> {
        Host { name: Some(name), addresses: vec![address.parse().unwrap()], now: UnixMs(now_s * 1000) }
    }

    /// A file that does not name its host.
    const OLD: &str = "host = \"00000000000000ff\"\nboot = 7\naddress = \"10.0.0.1:7246\"\nknown = [\"10.0.0.9:7246\"]\n\
        admission = \"open\"\n\n[runs_on]\ng = \"a-1-1\"\n";

    #[test]
    fn files_that_were_put_back_make_no_old_life() {
        let dir = tempfile::tempdir().unwrap();
        let start = |now_s| {
            fs::write(dir.path().join(MEMBER), OLD).unwrap();
            fs::write(dir.path().join(KEYS), "01".repeat(32)).unwrap();
            Member::start(dir.path(), &here("a", "10.0.0.1", now_s)).unwrap().unwrap()
        };
        let (first, second) = (start(1_766_000_000), start(1_766_000_001));
        assert_eq!((first.boot, second.boot), (1_766_000_000, 1_766_000_001));
        assert_eq!((first.host, first.runs_on.len()), (HostId(255), 1));
        assert_eq!(start(0).boot, 8, "the clock is wrong: later than what the file says all the same");
    }

    #[test]
    fn hosts_made_from_one_image_are_not_one_host() {
        let dir = tempfile::tempdir().unwrap();
        let image = || {
            fs::write(dir.path().join(MEMBER), format!("name = \"a\"\n{OLD}")).unwrap();
            fs::write(dir.path().join(KEYS), "01".repeat(32)).unwrap();
        };
        let start = |name, address| Member::start(dir.path(), &here(name, address, 9)).unwrap().unwrap();
        image();
        let b = start("b", "10.0.0.2");
        assert_eq!((b.address, b.runs_on.len()), ("10.0.0.2:7246".parse().unwrap(), 0));
        assert!(b.known.contains(&"10.0.0.1:7246".parse().unwrap()), "where the others are");
        assert_eq!(start("b", "10.0.0.2").host, b.host, "after a restart");
        image();
        assert_eq!(start("b", "10.0.0.2").host, b.host, "after it was started from the image again");
        image();
        let (a, c) = (start("a", "10.0.0.1"), start("c", "10.0.0.3"));
        assert!(a.host == HostId(255) && b.host != a.host && c.host != a.host && c.host != b.host);
    }
}
