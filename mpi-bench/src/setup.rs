//! The context for a kernel's setup: team, parameters, problem size, free memory and scratch directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use crate::crew::{Crew, MAX_THREADS, THREADS};
use crate::error::{Error, Result};
use crate::spec::{Spec, Variant};
use crate::team::Team;

/// Share of a node's free memory that `--size auto` spends on one kernel.
/// HPL's usual 80 % presumes an otherwise empty machine; a guest with a balloon or neighbours is not one.
pub const AUTO_MEMORY_SHARE: f64 = 0.6;

/// Bytes per rank for `--size auto`, rounded down to two significant bits (2, 3, 4, 6, 8 GiB and so on). The rounding
/// keeps runs comparable although free memory fluctuates.
#[must_use]
pub fn auto_bytes(free_per_rank: u64) -> u64 {
    let share = (free_per_rank as f64 * AUTO_MEMORY_SHARE) as u64;
    let half = share.checked_ilog2().map_or(0, |digits| (1 << digits) / 2);
    if share >= 3 * half { 3 * half } else { 2 * half }
}

/// Bytes per rank of `--size quick`: every kernel in about a second, still out of most caches.
pub const QUICK_BYTES: u64 = 24 << 20;

/// Problem size as the user states it; kernels translate it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// From the free memory of the smallest node.
    Auto,
    /// Small and fast.
    Quick,
    /// Bytes of benchmark arrays per rank (HPCC's M).
    Bytes(u64),
    /// An NPB class.
    Class(char),
}

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => return Ok(Self::Auto),
            "quick" => return Ok(Self::Quick),
            "S" | "W" | "A" | "B" | "C" | "D" | "E" => {
                return Ok(Self::Class(text.chars().next().unwrap_or('S')));
            }
            _ => {}
        }
        parse_bytes(text).map(Self::Bytes).ok_or_else(|| {
            "expected auto, quick, a class (S W A B C D E) or bytes per rank (256MiB)".to_owned()
        })
    }
}

impl std::fmt::Display for Size {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Quick => f.write_str("quick"),
            Self::Bytes(n) => write!(f, "{n}"),
            Self::Class(c) => write!(f, "{c}"),
        }
    }
}

/// `4096`, `64k`, `256MiB`, `1.5g`: powers of 1024 whatever the case, as IOR and iozone read them. `None` if malformed or below a
/// byte.
#[must_use]
pub fn parse_bytes(text: &str) -> Option<u64> {
    let split = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let power = match unit.trim_start().to_ascii_lowercase().as_bytes() {
        [] | b"b" => 0,
        [letter] | [letter, b'b' | b'i'] | [letter, b'i', b'b'] => {
            1 + b"kmgtp".iter().position(|unit| unit == letter)?
        }
        _ => return None,
    };
    let factor = 1u64 << (10 * power);
    let bytes = match number.parse::<u64>() {
        Ok(whole) => whole.checked_mul(factor)?,
        Err(_) => {
            let bytes = number.parse::<f64>().ok()? * factor as f64;
            // Reject fractional bytes, and sizes beyond any file or memory.
            (power > 0 && bytes < i64::MAX as f64).then_some(bytes as u64)?
        }
    };
    (bytes > 0).then_some(bytes)
}

/// Parameters by name: `n` for every kernel that has it, `hpl.n` for one.
pub type ParamMap = BTreeMap<String, String>;

/// What the user has given for a kernel's parameter.
pub(crate) fn param_text<'p>(params: &'p ParamMap, spec: &Spec, name: &str) -> Option<&'p String> {
    params.get(&format!("{}.{name}", spec.name)).or_else(|| params.get(name))
}

/// Everything that a kernel needs to set itself up on one rank.
#[derive(Debug)]
pub struct Setup<'a> {
    /// The ranks that run the kernel.
    pub team: &'a Team,
    /// Variant being run; kernels need it for sizes only (HPCC's MPI tables grow with the ranks).
    pub variant: Variant,
    /// Seed of this run, the same on every rank.
    pub seed: u64,
    pub(crate) spec: &'static Spec,
    pub(crate) size: Size,
    pub(crate) params: &'a ParamMap,
    /// The result of [`auto_bytes`] at the start of the run.
    pub(crate) auto_bytes: u64,
    /// Memory of the smallest node that is free now, divided by its ranks.
    pub(crate) free_bytes_per_rank: u64,
    pub(crate) scratch_dir: &'a Path,
}

impl Setup<'_> {
    /// The user's value of a parameter, if there is one.
    ///
    /// # Errors
    /// The text does not parse as `T`.
    pub fn get<T: FromStr>(&self, name: &'static str) -> Result<Option<T>> {
        debug_assert!(self.spec.params.iter().any(|p| p.name == name), "{name} is not in the spec");
        let Some(text) = param_text(self.params, self.spec, name) else { return Ok(None) };
        match text.parse() {
            Ok(value) => Ok(Some(value)),
            Err(_) => Err(self.invalid(name, text, "not a value of this kind; see `list`")),
        }
    }

    /// The user's value in bytes (`64k`, `1MiB`).
    ///
    /// # Errors
    /// The text is not a size above 0.
    pub fn get_bytes(&self, name: &'static str) -> Result<Option<u64>> {
        match self.get::<String>(name)? {
            None => Ok(None),
            Some(text) => parse_bytes(&text)
                .map(Some)
                .ok_or_else(|| self.invalid(name, text, "expected bytes above 0, such as 64k or 1MiB")),
        }
    }

    /// The value of a `yes` or `no` parameter.
    ///
    /// # Errors
    /// It has another value.
    pub fn flag(&self, name: &'static str, default: bool) -> Result<bool> {
        match self.get::<String>(name)?.as_deref() {
            None => Ok(default),
            Some("yes") => Ok(true),
            Some("no") => Ok(false),
            Some(other) => Err(self.invalid(name, other, "expected yes or no")),
        }
    }

    /// Starts the threads of a kernel that has the parameter [`THREADS`].
    pub(crate) fn crew(&self) -> Result<Crew> {
        let threads = self.get::<usize>(THREADS.name)?.unwrap_or(1);
        if !(1..=MAX_THREADS).contains(&threads) {
            return Err(self.invalid(THREADS.name, threads, format!("must be 1 to {MAX_THREADS}")));
        }
        Crew::new(threads)
    }

    /// An error about one parameter.
    #[must_use]
    pub fn invalid(
        &self,
        name: &'static str,
        value: impl std::fmt::Display,
        why: impl Into<String>,
    ) -> Error {
        Error::Parameter {
            kernel: self.spec.name.to_owned(),
            name,
            value: value.to_string(),
            why: why.into(),
        }
    }

    /// An error about the number of ranks: a suite goes on without this kernel.
    #[must_use]
    pub fn unsupported(&self, why: impl Into<String>) -> Error {
        Error::Unsupported {
            kernel: self.spec.name.to_owned(),
            name: "ranks",
            value: self.team.len().to_string(),
            why: why.into(),
        }
    }

    /// `--size` as given.
    #[must_use]
    pub fn size(&self) -> Size {
        self.size
    }

    /// Bytes of benchmark arrays that this rank should use: HPCC's M.
    #[must_use]
    pub fn bytes_per_rank(&self) -> u64 {
        match self.size {
            Size::Auto => self.auto_bytes,
            Size::Quick => QUICK_BYTES,
            Size::Bytes(bytes) => bytes,
            Size::Class(class) => class_bytes(class),
        }
    }

    /// The NPB class: as given, `S` for quick, `A` for auto, or the largest up to `C` that fits a size in bytes.
    #[must_use]
    pub fn class(&self) -> char {
        match self.size {
            Size::Class(class) => class,
            Size::Quick => 'S',
            Size::Auto => 'A',
            Size::Bytes(bytes) => {
                ['C', 'B', 'A', 'W'].into_iter().find(|&class| class_bytes(class) <= bytes).unwrap_or('S')
            }
        }
    }

    /// Checks that `bytes` fit before they are allocated; otherwise Linux would overcommit and kill a rank later.
    ///
    /// # Errors
    /// They exceed the smallest node's free memory per rank. The message blames parameter `name`.
    pub fn require_memory(
        &self,
        name: &'static str,
        value: impl std::fmt::Display,
        bytes: u64,
    ) -> Result<()> {
        if bytes <= self.free_bytes_per_rank {
            return Ok(());
        }
        let why = format!(
            "needs {} MiB on each rank, the smallest node has {} MiB free per rank",
            bytes >> 20,
            self.free_bytes_per_rank >> 20
        );
        Err(self.invalid(name, value, why))
    }

    /// Directory for files (`--dir`), checked by the driver to exist.
    #[must_use]
    pub fn scratch_dir(&self) -> PathBuf {
        self.scratch_dir.to_path_buf()
    }
}

/// Bytes per rank that a class means for non-NPB kernels: roughly the memory of NPB's largest kernel.
fn class_bytes(class: char) -> u64 {
    match class {
        'S' => 4 << 20,
        'W' => 32 << 20,
        'A' => 256 << 20,
        'B' => 1 << 30,
        'C' => 4 << 30,
        'D' => 64 << 30,
        _ => 512 << 30,
    }
}

#[cfg(test)]
mod tests {
    use super::{Size, auto_bytes, parse_bytes};

    #[test]
    fn auto_is_coarse_and_never_more_than_the_share() {
        const GIB: u64 = 1 << 30;
        // 0.6 of 21.0 to 25.9 GiB is 12.6 to 15.5: one size for them all.
        for tenths in 210..260 {
            assert_eq!(auto_bytes(tenths * GIB / 10), 12 * GIB, "{tenths}");
        }
        assert_eq!(auto_bytes(27 * GIB), 16 * GIB);
        for free in (0..4000).map(|n| n * 999_983) {
            let (size, share) = (auto_bytes(free), (free as f64 * 0.6) as u64);
            assert!(size <= share && 2 * share <= 3 * size + 2, "{free}: {size} of {share}");
            assert!(size.count_ones() <= 2, "{size:b}");
        }
    }

    #[test]
    fn sizes_in_every_spelling() {
        assert_eq!(parse_bytes("64k"), Some(65536));
        assert_eq!(parse_bytes("1MiB"), Some(1 << 20));
        assert_eq!(parse_bytes("2g"), Some(2 << 30));
        assert_eq!(parse_bytes("17"), Some(17));
        assert_eq!(parse_bytes("17B"), Some(17));
        assert_eq!(parse_bytes("1.5GiB"), Some(3 << 29));
        assert_eq!(parse_bytes("0.25 Ti"), Some(1 << 38));
        assert_eq!(parse_bytes("12345678901234567k"), Some(12_345_678_901_234_567 << 10));
        for invalid in [
            "",
            "k",
            "1x",
            "-1",
            "0",
            "99999999999t",
            "1.5",
            "1.2.3k",
            ".k",
            "1e3k",
            "0.0001k",
            "1.5kk",
            "9999999.9p",
            "1ä",
        ] {
            assert_eq!(parse_bytes(invalid), None, "{invalid}");
        }
        assert_eq!("A".parse(), Ok(Size::Class('A')));
        assert_eq!("auto".parse(), Ok(Size::Auto));
        assert!("F".parse::<Size>().is_err());
    }
}
