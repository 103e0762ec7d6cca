//! The membership files in the state directory.
//!
//! `cluster.key` is the same on all hosts: the current key and, during a rotation, the next one, as one line of hex each.
//! `cluster.toml` is specific to this host. Both are replaced atomically.

pub use trimtab_client::host::random;

use super::addresses::nearest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::summary::{Admission, hash};
use trimtab_policy::cluster::wire;
use trimtab_policy::units::UnixMs;

const MEMBER: &str = "cluster.toml";
const KEYS: &str = "cluster.key";

/// This host's persistent cluster state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Chosen at random when the host joined.
    pub host: HostId,
    /// The host name when the files were written. A mismatch means that they were cloned from another host.
    pub name: Option<String>,
    /// Increases with every start. It is at least the Unix time, so it also increases after a restore from backup.
    pub boot: u32,
    /// Where other hosts reach it.
    pub address: SocketAddr,
    /// Addresses at which peers have been seen.
    pub known: BTreeSet<SocketAddr>,
    /// The cluster's keys.
    pub keys: Keys,
    /// Whether the host is open, cordoned or evacuating.
    pub admission: Admission,
    /// Guest UUID to move id, for guests that kept running here after a failed move, which makes the target's instance stale.
    /// Persisted, because a reboot removes the guest and its mark.
    pub runs_on: BTreeMap<String, String>,
}

/// The cluster keys. `Display` and `FromStr` use the format of the key file.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    /// The key that outgoing frames are encrypted with.
    pub used: [u8; 32],
    /// The next key of a rotation: accepted, but not used yet.
    pub next: Option<[u8; 32]>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(..)")
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for key in [Some(&self.used), self.next.as_ref()].into_iter().flatten() {
            key.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
            f.write_char('\n')?;
        }
        Ok(())
    }
}

impl FromStr for Keys {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut keys = Vec::new();
        for (at, line) in text.lines().enumerate() {
            let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
            let digits = line.trim().as_bytes();
            let key: Option<Vec<u8>> = digits.chunks(2).map(byte).collect();
            let key =
                key.filter(|_| digits.iter().all(u8::is_ascii_hexdigit)).and_then(|key| key.try_into().ok());
            keys.push(key.ok_or_else(|| format!("line {}: not a key of 64 hex digits", at + 1))?);
        }
        match keys[..] {
            [used] => Ok(Self { used, next: None }),
            [used, next] => Ok(Self { used, next: Some(next) }),
            _ => Err(format!("holds {} keys, not one or two", keys.len())),
        }
    }
}

impl Keys {
    /// The ciphers for these keys.
    pub fn ciphers(&self) -> wire::Keys {
        wire::Keys::new(&self.used, self.next.as_ref())
    }
}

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

/// The host name, unless it is a placeholder such as `localhost`.
pub fn real_hostname(name: &str) -> Option<&str> {
    Some(name).filter(|name| !name.is_empty() && !name.starts_with("localhost"))
}

impl Member {
    /// Loads the membership and advances the boot number; `None` if the host is in no cluster.
    ///
    /// # Errors
    /// Names the file that cannot be read or written.
    pub fn start(dir: &Path, here: &Host<'_>) -> Result<Option<Self>, String> {
        let file = dir.join(MEMBER);
        let message = |file: &Path, error: &dyn fmt::Display| format!("{}: {error}", file.display());
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(|error| message(&file, &error))?,
        };
        let record: Record = toml::from_str(&text).map_err(|error| message(&file, &error))?;
        let host = u64::from_str_radix(&record.host, 16);
        let host =
            HostId(host.map_err(|_| message(&file, &format!("host: '{}' is not a host id", record.host)))?);
        let file = dir.join(KEYS);
        let keys = fs::read_to_string(&file).map_err(|error| message(&file, &error))?;
        let keys = keys.parse().map_err(|error: String| message(&file, &error))?;
        let Record { boot, address, known, admission, runs_on, .. } = record;
        let now = u32::try_from(here.now.0 / 1000).unwrap_or_default();
        let boot = boot.saturating_add(1).max(now);
        let mut member = Self { host, name: record.name, boot, address, known, keys, admission, runs_on };
        if let Some(name) = here.name
            && let Some(other) = member.name.replace(name.to_owned()).filter(|other| other != name)
        {
            member.derive_identity(&other, name, &here.addresses);
        }
        // Frame counters restart at every boot. If a boot number were reused, peers would drop frames as replays.
        member.save(dir)?;
        Ok(Some(member))
    }

    /// Derives a separate id and address for a host cloned from another's image or backup. The result is the same on every boot
    /// from that image.
    fn derive_identity(&mut self, other: &str, name: &str, addresses: &[IpAddr]) {
        let mark = |first: &str, second: &str| u64::from(hash([first, "\0", second].concat().bytes()));
        let id = self.host.to_string();
        self.host = HostId(mark(&id, name) << 32 | mark(name, &id));
        self.known.insert(self.address);
        if let Some(address) = nearest(addresses, self.address.ip()) {
            self.address.set_ip(address);
        }
        self.runs_on.clear();
        let Self { host, address, .. } = self;
        tracing::warn!(
            "the files of this host in its cluster are those of {other}: it is {host} at {address} now"
        );
    }

    /// Writes both files.
    ///
    /// # Errors
    /// Names the file that cannot be written.
    pub fn save(&self, dir: &Path) -> Result<(), String> {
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

    /// Removes both files when the host leaves its cluster.
    ///
    /// # Errors
    /// Names the file that cannot be removed.
    pub fn forget(dir: &Path) -> Result<(), String> {
        for file in [dir.join(MEMBER), dir.join(KEYS)] {
            match fs::remove_file(&file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(format!("{}: {error}", file.display()));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Replaces a file atomically, with mode 0600.
pub(crate) fn replace(file: &Path, text: &str) -> Result<(), String> {
    let new = PathBuf::from(format!("{}.new", file.display()));
    let write = || {
        let mut options = OpenOptions::new();
        let mut open = options.write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        open.write_all(text.as_bytes())?;
        open.sync_all()?;
        fs::rename(&new, file)
    };
    write().map_err(|error| format!("{}: {error}", file.display()))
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
        let keys = Keys { used: random().unwrap(), next: Some([7; 32]) };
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

    #[test]
    fn keys_are_read_as_they_are_written() {
        let text = format!("{}\n{}\n", "0a".repeat(32), "ff".repeat(32));
        let keys: Keys = text.parse().unwrap();
        assert_eq!((keys.used, keys.next, keys.to_string()), ([10; 32], Some([255; 32]), text));
        for (bad, message) in [("", "holds 0 keys"), ("+1", "line 1"), ("zz", "line 1")] {
            let error = bad.parse::<Keys>().unwrap_err();
            assert!(error.starts_with(message), "{error}");
        }
    }
}
