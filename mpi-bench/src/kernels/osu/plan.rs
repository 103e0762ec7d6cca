//! Message sizes and iteration counts: OSU's defaults, unless parameters override them.

use std::str::FromStr;

use crate::error::Result;
use crate::kernel::{Facts, Param, param};
use crate::setup::{QUICK_BYTES, Setup, Size};

/// Largest message of a full run. OSU stops its collectives at 1 MiB unless told otherwise; here all go to the same size.
const LARGEST: usize = 4 << 20;
/// Largest message of `--size quick`.
const LARGEST_QUICK: usize = 64 << 10;
/// `--size quick` divides the iteration counts by this.
const QUICK_DIVISOR: usize = 10;
/// Messages above this get OSU's counts for large ones.
const LARGE_ABOVE: usize = 8192;
/// OSU's memory limit per rank, which the default sizes respect.
pub(super) const MEMORY_LIMIT: usize = 512 << 20;
/// Messages in flight of the bandwidth kernels.
const WINDOW: usize = 64;
const MAX_WINDOW: usize = 1 << 16;
/// Maximum iterations; OSU's programs count with an int.
const MAX_ITERATIONS: usize = i32::MAX as usize;

/// Warm-up (`skip`) and timed iterations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) skip: usize,
    pub(super) iterations: usize,
}

impl Counts {
    /// Calls `iteration` for the warm-up, then returns the seconds that the timed iterations take.
    pub(super) fn time(self, mut iteration: impl FnMut()) -> f64 {
        (0..self.skip).for_each(|_| iteration());
        let begin = mpi::time();
        (0..self.iterations).for_each(|_| iteration());
        mpi::time() - begin
    }
}

/// OSU's counts for small and for large messages.
#[derive(Debug, Clone, Copy)]
pub(super) struct DefaultCounts {
    small: Counts,
    large: Counts,
}

/// Default counts of the latency tests.
pub(super) const LATENCY: DefaultCounts = DefaultCounts {
    small: Counts { skip: 100, iterations: 10_000 },
    large: Counts { skip: 10, iterations: 1000 },
};
/// Default counts of the bandwidth tests, where an iteration is one window.
pub(super) const BANDWIDTH: DefaultCounts =
    DefaultCounts { small: Counts { skip: 10, iterations: 100 }, large: Counts { skip: 2, iterations: 20 } };
/// Default counts of the collectives.
pub(super) const COLLECTIVE: DefaultCounts = DefaultCounts {
    small: Counts { skip: 100, iterations: 1000 },
    large: Counts { skip: 10, iterations: 100 },
};

const ITERATIONS: Param =
    param("iterations", "timed iterations of each size (default: OSU's, fewer above 8 KiB; quick: a tenth)");
const SKIP: Param = param("skip", "iterations before those (default: OSU's; quick: a tenth)");
const MIN_BYTES: Param = param("min_bytes", "smallest message (default 1, integers 4)");
const MAX_BYTES: Param = param("max_bytes", "largest message (default 4MiB, quick 64KiB)");

/// Parameters of a kernel without messages.
pub(super) const COUNTS_ONLY: &[Param] = &[ITERATIONS, SKIP];
/// Parameters of most kernels.
pub(super) const PARAMS: &[Param] = &[ITERATIONS, SKIP, MIN_BYTES, MAX_BYTES];
/// Parameters of the bandwidth kernels.
pub(super) const WINDOW_PARAMS: &[Param] =
    &[ITERATIONS, SKIP, MIN_BYTES, MAX_BYTES, param("window", "messages in flight, 1 to 65536 (default 64)")];

/// Parameters of the reductions.
pub(super) const SUM_PARAMS: &[Param] = &[
    ITERATIONS,
    SKIP,
    MIN_BYTES,
    MAX_BYTES,
    param("datatype", "numbers that are summed: char, int (default) or float"),
];

/// Type of the numbers of a reduction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Number {
    Char,
    Int,
    Float,
}

impl FromStr for Number {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "char" => Ok(Self::Char),
            "int" => Ok(Self::Int),
            "float" => Ok(Self::Float),
            _ => Err(()),
        }
    }
}

impl Number {
    /// MPI's name, for OSU's text.
    fn mpi_name(self) -> &'static str {
        match self {
            Self::Char => "MPI_CHAR",
            Self::Int => "MPI_INT",
            Self::Float => "MPI_FLOAT",
        }
    }

    fn bytes(self) -> usize {
        if self == Self::Char { 1 } else { 4 }
    }
}

/// The element type of messages. The smallest message is one element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Element {
    /// Nothing is sent.
    None,
    /// An element of this many bytes.
    Bytes(usize),
    /// A [`Number`].
    Number,
}

/// A benchmark's inputs to its [`Plan`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Requirements {
    pub(super) defaults: DefaultCounts,
    /// What is sent.
    pub(super) element: Element,
    /// Uses a window.
    pub(super) windowed: bool,
    /// Bytes stored per iteration, for percentiles.
    pub(super) bytes_per_iteration: u64,
    /// Buffer bytes per rank, given the largest message and the number of ranks.
    pub(super) memory: fn(largest: usize, ranks: usize) -> usize,
}

/// Sizes and counts of one kernel.
#[derive(Debug)]
pub(super) struct Plan {
    /// Message sizes in bytes, ascending; one 0 for a kernel without messages.
    pub(super) sizes: Vec<usize>,
    /// Messages in flight.
    pub(super) window: usize,
    /// The datatype of reductions.
    pub(super) number: Number,
    requirements: Requirements,
    iterations: Option<usize>,
    skip: Option<usize>,
    divisor: usize,
}

impl Plan {
    /// Builds the plan from the parameters and checks that it fits into memory.
    pub(super) fn new(setup: &Setup<'_>, requirements: Requirements) -> Result<Self> {
        let quick = setup.size() == Size::Quick;
        let iterations = setup.get::<usize>("iterations")?;
        if let Some(iterations) = iterations {
            if !(1..=MAX_ITERATIONS).contains(&iterations) {
                return Err(setup.invalid("iterations", iterations, "must be 1 to 2147483647"));
            }
            setup.require_memory(
                "iterations",
                iterations,
                requirements.bytes_per_iteration * iterations as u64,
            )?;
        }
        let window = if requirements.windowed { setup.get::<usize>("window")?.unwrap_or(WINDOW) } else { 1 };
        if !(1..=MAX_WINDOW).contains(&window) {
            return Err(setup.invalid("window", window, "must be 1 to 65536"));
        }
        let number = match requirements.element {
            Element::Number => setup.get::<Number>("datatype")?,
            Element::None | Element::Bytes(_) => None,
        };
        let number = number.unwrap_or(Number::Int);
        let element = match requirements.element {
            Element::None => 0,
            Element::Bytes(bytes) => bytes,
            Element::Number => number.bytes(),
        };
        Ok(Self {
            sizes: sizes(setup, requirements, element)?,
            window,
            number,
            requirements,
            iterations,
            skip: setup.get::<usize>("skip")?,
            divisor: if quick { QUICK_DIVISOR } else { 1 },
        })
    }

    /// Counts for one message size.
    pub(super) fn counts(&self, bytes: usize) -> Counts {
        let osu = if bytes > LARGE_ABOVE {
            self.requirements.defaults.large
        } else {
            self.requirements.defaults.small
        };
        Counts {
            skip: self.skip.unwrap_or((osu.skip / self.divisor).max(1)),
            iterations: self.iterations.unwrap_or((osu.iterations / self.divisor).max(1)),
        }
    }

    /// Largest message in bytes.
    pub(super) fn largest(&self) -> usize {
        self.sizes.last().copied().unwrap_or(0)
    }

    /// The parameters to record in the results.
    pub(super) fn facts(&self) -> Facts {
        let mut facts = Facts::new();
        if self.requirements.windowed {
            facts.insert("window".to_owned(), self.window.into());
        }
        if self.requirements.element == Element::Number {
            facts.insert("datatype".to_owned(), self.number.mpi_name().into());
        }
        facts
    }
}

/// The message sizes, doubling from the smallest to the largest.
fn sizes(setup: &Setup<'_>, requirements: Requirements, element: usize) -> Result<Vec<usize>> {
    if element == 0 {
        return Ok(vec![0]);
    }
    let ranks = setup.team.len();
    let smallest = setup.get_bytes("min_bytes")?.unwrap_or(element as u64) as usize;
    let largest = match setup.get_bytes("max_bytes")? {
        Some(bytes) => bytes as usize,
        None => default_largest(setup, requirements, element, ranks),
    };
    if !smallest.is_multiple_of(element) {
        let why = format!("must be a multiple of {}, the size of an element", element);
        return Err(setup.invalid("min_bytes", smallest, why));
    }
    if largest > 1 << 30 {
        return Err(setup.invalid("max_bytes", largest, "must be at most 1 GiB"));
    }
    if largest < smallest {
        return Err(setup.invalid("max_bytes", largest, format!("must be at least min_bytes={smallest}")));
    }
    let memory = (requirements.memory)(largest, ranks);
    if i32::try_from(memory).is_err() {
        let why = format!("would need {} MiB a rank, MPI counts no further than 2047", memory >> 20);
        return Err(setup.invalid("max_bytes", largest, why));
    }
    let sizes: Vec<usize> =
        std::iter::successors(Some(smallest), |s| Some(2 * s)).take_while(|s| *s <= largest).collect();
    setup.require_memory("max_bytes", largest, memory as u64)?;
    Ok(sizes)
}

/// OSU's largest size, reduced to a smaller power of two if `--size`, the memory limit or the free memory requires it.
fn default_largest(setup: &Setup<'_>, requirements: Requirements, element: usize, ranks: usize) -> usize {
    let wanted = match setup.size() {
        Size::Auto => LARGEST,
        Size::Quick => LARGEST_QUICK,
        Size::Bytes(_) | Size::Class(_) => {
            LARGEST.min(1 << (setup.bytes_per_rank() as usize / 4).max(element).ilog2())
        }
    };
    let limit = if setup.size() == Size::Quick { QUICK_BYTES as usize } else { MEMORY_LIMIT };
    fitting(wanted, requirements, element, ranks, limit.min(setup.free_bytes_per_rank as usize))
}

/// Halves `wanted` until a rank's buffers take at most `limit` bytes, or a message is one element.
pub(super) fn fitting(
    wanted: usize,
    requirements: Requirements,
    element: usize,
    ranks: usize,
    limit: usize,
) -> usize {
    let fits = |s: &usize| (requirements.memory)(*s, ranks) <= limit || *s <= element;
    std::iter::successors(Some(wanted), |s| Some(s / 2)).find(fits).unwrap_or(element)
}

#[cfg(test)]
mod tests {
    use super::{BANDWIDTH, Counts, DefaultCounts, Element, LATENCY, Number, Plan, Requirements};

    fn plan(defaults: DefaultCounts, divisor: usize) -> Plan {
        let element = Element::Bytes(1);
        Plan {
            sizes: vec![1, 2, 4],
            window: 64,
            number: Number::Int,
            requirements: Requirements {
                defaults,
                element,
                windowed: false,
                bytes_per_iteration: 0,
                memory: |s, _| s,
            },
            iterations: None,
            skip: None,
            divisor,
        }
    }

    #[test]
    fn counts_change_above_8_kib() {
        assert_eq!(plan(LATENCY, 1).counts(8192), Counts { skip: 100, iterations: 10_000 });
        assert_eq!(plan(LATENCY, 1).counts(16384), Counts { skip: 10, iterations: 1000 });
        let quick = plan(BANDWIDTH, 10);
        assert_eq!(quick.counts(16384), Counts { skip: 1, iterations: 2 });
        let own = Plan { iterations: Some(7), skip: Some(0), ..plan(LATENCY, 10) };
        assert_eq!(own.counts(1), Counts { skip: 0, iterations: 7 });
    }
}
