//! The problem classes. A kernel keeps its sizes and official values in tables of one entry per class.

use crate::error::Result;
use crate::setup::Setup;

/// Problem class, smallest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    S,
    W,
    A,
    B,
    C,
    D,
    E,
}

/// A table with an entry for each class, smallest first.
pub(super) type ByClass<T> = [T; 7];

impl Class {
    /// The class that `--size` stands for.
    ///
    /// # Errors
    /// A letter that is not a class here.
    pub(super) fn of(setup: &Setup<'_>) -> Result<Self> {
        match setup.class() {
            'S' => Ok(Self::S),
            'W' => Ok(Self::W),
            'A' => Ok(Self::A),
            'B' => Ok(Self::B),
            'C' => Ok(Self::C),
            'D' => Ok(Self::D),
            'E' => Ok(Self::E),
            other => Err(setup.invalid("size", other, "the classes are S, W, A, B, C, D and E")),
        }
    }

    /// This class's entry of a table.
    pub(super) fn pick<T>(self, [s, w, a, b, c, d, e]: ByClass<T>) -> T {
        match self {
            Self::S => s,
            Self::W => w,
            Self::A => a,
            Self::B => b,
            Self::C => c,
            Self::D => d,
            Self::E => e,
        }
    }
}

impl std::fmt::Display for Class {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.pick(["S", "W", "A", "B", "C", "D", "E"]))
    }
}
