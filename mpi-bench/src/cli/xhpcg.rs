//! The `xhpcg` subcommand: takes HPCG's options and `hpcg.dat`, and writes HPCG's result file.

use std::array::from_fn;
use std::path::{Path, PathBuf};

use super::{launch, suites};
use crate::driver::{self, Item, Options};
use crate::entry::entry;
use crate::error::{Error, Exit, Result};
use crate::kernels::hpcg::{self, GRID, Hpcg, MIN_SIDE, SIZE};
use crate::setup::Size;
use crate::team::Team;
use crate::{output, say};

const INPUT: &str = "hpcg.dat";
/// The original's time for a file that gives none.
const DEFAULT_SECONDS: usize = 1800;

/// HPCG's options.
#[derive(Debug, clap::Args)]
#[command(args_override_self = true)]
pub(super) struct HpcgArgs {
    /// The values of --nx, --ny, --nz and --rt, in that order
    #[arg(num_args = 0..=4, value_name = "NUMBER")]
    numbers: Vec<usize>,
    /// Points of each rank in x, a multiple of 8. Without any size, hpcg.dat is read
    #[arg(long, short = 'n')]
    nx: Option<usize>,
    /// The same in y
    #[arg(long)]
    ny: Option<usize>,
    /// The same in z
    #[arg(long)]
    nz: Option<usize>,
    /// Least length of the timed part; 0 runs one set of iterations
    #[arg(long, short = 't', value_name = "SECONDS")]
    rt: Option<usize>,
    /// Ranks in x (default: nearest to a cube)
    #[arg(long)]
    npx: Option<usize>,
    /// Ranks in y
    #[arg(long)]
    npy: Option<usize>,
    /// Ranks in z
    #[arg(long)]
    npz: Option<usize>,
}

#[derive(Debug, PartialEq, Eq)]
struct Input {
    size: [usize; 3],
    seconds: usize,
    /// Zero where it is not given.
    grid: [usize; 3],
}

/// Two lines of comment, the size, the seconds, and optionally the grid. What follows a line's numbers is a comment.
fn parse(text: &str) -> Result<Input> {
    let text = text.replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r'])).skip(2).filter(|(_, line)| !line.trim().is_empty());
    let mut next = || {
        let (at, line) = lines.next()?;
        let words = line.split(['#', '!']).next()?.split_whitespace();
        Some((at, Vec::<usize>::from_iter(words.map_while(|word| word.parse().ok()))))
    };
    let error = |line, why: &str| Error::Input { path: INPUT.into(), line, why: why.to_owned() };
    let (line, numbers) = next().unwrap_or((3, Vec::new()));
    let size =
        numbers.first_chunk().ok_or_else(|| error(line, "expected nx, ny and nz, such as 104 104 104"))?;
    let size = size.map(|side| side.max(MIN_SIDE));
    if let Some(why) = hpcg::flaw(size) {
        return Err(error(line, &why));
    }
    let seconds = match next() {
        Some((line, numbers)) => {
            *numbers.first().ok_or_else(|| error(line, "expected whole seconds, such as 60"))?
        }
        None => DEFAULT_SECONDS,
    };
    let grid = match next().filter(|(_, numbers)| !numbers.is_empty()) {
        Some((line, numbers)) => {
            *numbers.first_chunk().ok_or_else(|| error(line, "expected npx, npy and npz"))?
        }
        None => [0; 3],
    };
    Ok(Input { size, seconds, grid })
}

impl HpcgArgs {
    /// The options, completed from rank 0's file. Collective.
    fn input(&self, world: &Team) -> Result<Input> {
        let given = |at: usize| [self.nx, self.ny, self.nz, self.rt][at].or(self.numbers.get(at).copied());
        let Input { size, seconds, grid } = match (0..3).filter_map(given).max() {
            Some(longest) => {
                let size =
                    from_fn(|k| given(k).filter(|side| *side >= MIN_SIDE).unwrap_or(longest.max(MIN_SIDE)));
                Input { size, seconds: 0, grid: [0; 3] }
            }
            None => {
                let text = suites::broadcast_file(world, Path::new(INPUT));
                parse(&text.map_err(|error| Error::Usage(format!("{error}; --nx gives a size without it")))?)?
            }
        };
        let grid = from_fn(|k| [self.npx, self.npy, self.npz][k].unwrap_or(grid[k]));
        Ok(Input { size, seconds: given(3).unwrap_or(seconds), grid })
    }
}

/// Runs the subcommand.
///
/// # Errors
/// Errors from before MPI starts; later ones are printed here.
pub(super) fn run(args: &HpcgArgs) -> Result<Exit> {
    launch::with_mpi(None, |world| run_on(world, &args.input(world)?))
}

fn result_file() -> PathBuf {
    jiff::ZonedDateTime::now().strftime("HPCG-Benchmark_3.1_%Y-%m-%d_%H-%M-%S.txt").to_string().into()
}

fn run_on(world: &Team, input: &Input) -> Result<Exit> {
    world.on_root(|| output::check(&result_file()))?;
    let given = SIZE
        .into_iter()
        .zip(input.size)
        .chain(GRID.into_iter().zip(input.grid))
        .chain([("rt", input.seconds)]);
    let params =
        given.filter(|(_, value)| *value > 0).map(|(name, value)| (name.to_owned(), value.to_string()));
    let item = Item {
        entry: entry::<Hpcg>(),
        size: Size::Auto,
        params: params.collect(),
        ranks: None,
        optional: false,
    };
    let finished = driver::run(world, &[item], &Options::once(), |_| (), |words| say::warn(&words))?;
    world.on_root(|| {
        let Some(outcome) = finished.outcomes.first() else { return Ok(()) };
        let valid = outcome.facts.get(hpcg::FILE).and_then(|text| text.as_str());
        let (path, text) =
            (result_file(), valid.map_or_else(|| hpcg::text::invalid(&outcome.detail), str::to_owned));
        match outcome.rows.first().and_then(|row| row.value) {
            Some(gflops) => say::warn(&format!("{gflops:.3} GF/s, verified; see {}", path.display())),
            None => say::warn(&format!("hpcg did not verify: {}", outcome.detail)),
        }
        // Another job may have ended in the same second.
        output::append(&path, &text)
    })?;
    Ok(finished.exit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_however_it_was_saved() {
        for end in ["\n", "\r\n", "\r"] {
            let text = "\u{feff}1 2 3\n\n\t104 8 +32# points\n\n60 s\n2 1 3".replace('\n', end);
            assert_eq!(parse(&text).unwrap(), Input { size: [104, 16, 32], seconds: 60, grid: [2, 1, 3] });
        }
        assert_eq!(parse("a\nb\n16 16 16\n").unwrap(), Input { size: [16; 3], seconds: 1800, grid: [0; 3] });
    }

    #[test]
    fn an_error_names_its_line() {
        for (rest, expected) in [
            ("", "3: expected nx"),
            ("100 100 100\n60", "3: each side must be a multiple of 8"),
            ("16 16 256\n60", "3: no side"),
            ("800 800 800\n60", "3: a rank can have at most"),
            ("16 16 16\n\n1h", "5: expected whole seconds"),
            ("16 16 16\n60\n2 2", "5: expected npx"),
        ] {
            let error = parse(&format!("a\nb\n{rest}")).unwrap_err().to_string();
            assert!(error.starts_with(&format!("hpcg.dat:{expected}")), "{error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_gives_an_error_or_a_size_that_can_run(text in "\n\n((16|[0-9]{0,18}000|.)[ \n]){0,9}") {
            assert!(parse(&text).map_or(true, |input| input.size.iter().product::<usize>() * 13 < 1 << 32));
        }
    }
}
