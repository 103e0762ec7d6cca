//! The names and values of knobs, the guest settings that Trimtab can change.
//!
//! The families define the knobs. Values are in the platform's own unit, so that a value read back can be compared with
//! the one written.

pub mod cpu;
pub mod device;

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use trimtab_base::serde_as_text;
use trimtab_base::topology::CpuSet;

/// Longest name, in bytes.
const NAME_MAX: usize = 32;

/// A short name: lower-case letters, digits, `.`, `-` and `_`, at most 32 bytes. As cheap to copy and compare as a number.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name([u8; NAME_MAX]);

/// Name of one knob of a guest: `vcpu0.affinity`, `cpu.shares`.
pub type Knob = Name;
/// Name of a knob family: `placement`.
pub type FamilyName = Name;

/// Whether this is no knob, but a setting that is read along with one because that depends on it.
pub fn is_context(name: Knob) -> bool {
    name == cpu::PERIOD || [device::BURST, device::IDENTITY].iter().any(|end| name.as_str().ends_with(end))
}

/// The text is not a valid name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a name: want 1 to {NAME_MAX} lower-case letters, digits, '.', '-' or '_'")]
pub struct BadName(pub String);

impl Name {
    /// Creates a name from trusted text.
    ///
    /// # Panics
    /// If the text is not a valid name. In a constant, that is a compile error.
    pub const fn new(text: &str) -> Self {
        match Self::parse(text.as_bytes()) {
            Some(name) => name,
            None => panic!("not a name"),
        }
    }

    const fn parse(text: &[u8]) -> Option<Self> {
        if text.is_empty() || text.len() > NAME_MAX {
            return None;
        }
        let mut name = [0; NAME_MAX];
        let mut at = 0;
        while at < text.len() {
            if !matches!(text[at], b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_') {
                return None;
            }
            name[at] = text[at];
            at += 1;
        }
        Some(Self(name))
    }

    /// A name with a number in it, such as `vcpu3.affinity`.
    ///
    /// # Panics
    /// If the result is not a valid name.
    pub fn numbered(before: &str, n: u32, after: &str) -> Self {
        Self::new(&format!("{before}{n}{after}"))
    }

    /// The number in a name made by [`Name::numbered`].
    pub fn number(&self, before: &str, after: &str) -> Option<u32> {
        self.as_str().strip_prefix(before)?.strip_suffix(after)?.parse().ok()
    }

    /// The name as a string.
    pub fn as_str(&self) -> &str {
        let len = self.0.iter().position(|&byte| byte == 0).unwrap_or(NAME_MAX);
        // Cannot fail: names are ASCII.
        std::str::from_utf8(&self.0[..len]).unwrap_or_default()
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Name {
    type Err = BadName;
    fn from_str(text: &str) -> Result<Self, BadName> {
        Self::parse(text.as_bytes()).ok_or_else(|| BadName(text.to_owned()))
    }
}

serde_as_text!(Name);

/// The value of a knob. Text: a CPU list for affinities, a number otherwise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KnobValue {
    /// Host CPUs.
    Cpus(CpuSet),
    /// A number in the knob's own unit. Older journals call it `shares` or `nice`.
    #[serde(alias = "shares", alias = "nice")]
    Number(i64),
}

impl KnobValue {
    /// The CPUs, if it is an affinity.
    pub fn cpus(&self) -> Option<&CpuSet> {
        match self {
            Self::Cpus(cpus) => Some(cpus),
            Self::Number(_) => None,
        }
    }
    /// The number, if it is one.
    pub fn number(&self) -> Option<i64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Cpus(_) => None,
        }
    }
}

impl fmt::Display for KnobValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cpus(cpus) => cpus.fmt(f),
            Self::Number(number) => number.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_plain() {
        let vcpu = Name::numbered("vcpu", 3, ".affinity");
        assert_eq!(
            (vcpu.to_string().as_str(), vcpu.number("vcpu", ".affinity")),
            ("vcpu3.affinity", Some(3))
        );
        assert_eq!(vcpu.number("iothread", ".affinity"), None);
        assert_eq!("cpu.shares".parse(), Ok(Name::new("cpu.shares")));
        for bad in ["", "CPU", "a b", "ü", &"x".repeat(33)] {
            assert!(bad.parse::<Name>().is_err(), "{bad}");
        }
    }

    #[test]
    fn values_of_older_journals_are_read() {
        let read = |text| serde_json::from_str::<KnobValue>(text).unwrap();
        assert_eq!(
            (read(r#"{"shares":2048}"#), read(r#"{"nice":-3}"#)),
            (KnobValue::Number(2048), KnobValue::Number(-3))
        );
    }
}
