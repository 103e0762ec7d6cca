//! The release of Trimtab that a host runs. It is only shown to the admin: whether hosts work together depends on
//! [`crate::protocol`].

use serde::{Deserialize, Serialize};
use std::fmt;

/// Major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version(pub u16, pub u16, pub u16);

impl Version {
    /// This program's; `None` if a number is too large.
    pub fn own() -> Option<Self> {
        Some(Self(
            env!("CARGO_PKG_VERSION_MAJOR").parse().ok()?,
            env!("CARGO_PKG_VERSION_MINOR").parse().ok()?,
            env!("CARGO_PKG_VERSION_PATCH").parse().ok()?,
        ))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}
