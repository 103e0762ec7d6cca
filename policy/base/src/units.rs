//! Newtypes for times and identities.
//!
//! The daemon supplies all times. `MonoNs` is CLOCK_MONOTONIC, so wall-clock jumps do not affect it.

use crate::serde_as_text;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// A point on the driver's monotonic clock, in nanoseconds since an arbitrary origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MonoNs(pub u64);

impl MonoNs {
    /// Nanoseconds since `earlier`; zero if `earlier` lies in the future.
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
    /// This point `ms` milliseconds later.
    #[must_use]
    pub fn after_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms.saturating_mul(1_000_000)))
    }
    /// This point `ms` milliseconds earlier, or the clock's origin.
    #[must_use]
    pub fn before_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms.saturating_mul(1_000_000)))
    }
    /// Milliseconds since `earlier`; zero if `earlier` lies in the future.
    pub fn ms_since(self, earlier: Self) -> u64 {
        self.since(earlier) / 1_000_000
    }
    /// Seconds since `earlier`; zero if `earlier` lies in the future.
    pub fn secs_since(self, earlier: Self) -> f64 {
        self.since(earlier) as f64 / 1e9
    }
}

/// Wall-clock time for humans and the journal, in milliseconds since the Unix epoch. Never used to measure a duration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UnixMs(pub i64);

impl UnixMs {
    /// The minute of the local day, 0..1440, for the given UTC offset.
    pub fn minute_of_day(self, utc_offset_s: i32) -> u16 {
        let seconds = self.0.div_euclid(1000).saturating_add(i64::from(utc_offset_s));
        (seconds.rem_euclid(86_400) / 60) as u16
    }
}

/// A host's id, chosen at random when it first joins. Names and addresses may change or collide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HostId(pub u64);

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Identity of a guest: its libvirt UUID (a rename keeps it).
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct GuestId(pub [u8; 16]);

/// Byte order, but compared as one integer: the derived comparison calls `memcmp` for every map lookup.
impl Ord for GuestId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
    }
}

impl PartialOrd for GuestId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The text was not 32 hex digits with `-` or `_` between them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a UUID")]
pub struct BadGuestId(pub String);

impl fmt::Display for GuestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, byte) in self.0.iter().enumerate() {
            if matches!(i, 4 | 6 | 8 | 10) {
                f.write_str("-")?;
            }
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for GuestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GuestId({self})")
    }
}

impl FromStr for GuestId {
    type Err = BadGuestId;
    /// Accepts `-` and `_` as separators (libvirt-dbus object paths use `_`) and a leading `_`.
    fn from_str(text: &str) -> Result<Self, BadGuestId> {
        let bad = || BadGuestId(text.to_owned());
        let mut bytes = [0u8; 16];
        let mut digits = 0usize;
        for c in text.chars() {
            if c == '-' || c == '_' {
                continue;
            }
            let digit = c.to_digit(16).ok_or_else(bad)? as u8;
            let byte = bytes.get_mut(digits / 2).ok_or_else(bad)?;
            *byte = (*byte << 4) | digit;
            digits += 1;
        }
        if digits == 32 { Ok(Self(bytes)) } else { Err(bad()) }
    }
}

serde_as_text!(GuestId);
