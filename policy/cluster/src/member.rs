//! What a host keeps of its cluster.

use super::peer::HostId;
use super::summary::Admission;
use super::wire;
use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::str::FromStr;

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
            _ => Err(format!("the key file holds {} keys, not one or two", keys.len())),
        }
    }
}

impl Keys {
    /// The ciphers for these keys.
    pub fn ciphers(&self) -> wire::Keys {
        wire::Keys::new(&self.used, self.next.as_ref())
    }
}

/// The host name, unless it is a placeholder such as `localhost`.
pub fn real_hostname(name: &str) -> Option<&str> {
    Some(name).filter(|name| !name.is_empty() && !name.starts_with("localhost"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_as_they_are_written() {
        let text = format!("{}\n{}\n", "0a".repeat(32), "ff".repeat(32));
        let keys: Keys = text.parse().unwrap();
        assert_eq!((keys.used, keys.next, keys.to_string()), ([10; 32], Some([255; 32]), text));
        for (bad, message) in [("", "the key file holds 0 keys"), ("+1", "line 1"), ("zz", "line 1")] {
            let error = bad.parse::<Keys>().unwrap_err();
            assert!(error.starts_with(message), "{error}");
        }
    }
}
