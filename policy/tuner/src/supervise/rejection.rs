//! Why a family does nothing for a guest.

use crate::supervise::propose::NOT_THE_BEST;
use std::fmt;

/// The reason. `Display` is worded to follow the family's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// Its proposal is acceptable, but lost to a better one.
    NotTheBest,
    /// Its proposal is the best, but cannot be tried now.
    Waits(&'static str),
    /// Something speaks against it.
    Because(String),
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotTheBest => NOT_THE_BEST,
            Self::Waits(why) => why,
            Self::Because(why) => why,
        })
    }
}
