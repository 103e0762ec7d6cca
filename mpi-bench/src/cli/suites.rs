//! Resolves kernel names, suites and hpccinf.txt into items for the driver.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::accept::{self, AcceptOptions};
use super::args::{Suite, Timeout};
use crate::driver::Item;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::kernel::Family;
use crate::kernels::hpcc::input::{self, HpccInput, HplInput, HplTest};
use crate::kernels::micro::{PATIENCE, PATIENCE_S};
use crate::registry;
use crate::setup::{ParamMap, Size, param_text};
use crate::spread::NODE_HPL;
use crate::team::Team;

/// HPCC's default input file.
const HPCC_INPUT: &str = "hpccinf.txt";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3600);

/// How much a run prints. Verification failures are always printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Screen {
    /// Every figure.
    Figures,
    /// A one-screen summary at the end.
    Summary,
    /// Nothing: the results are in files.
    Empty,
}

/// The kernels that the user asked for.
pub(super) struct Selection {
    entries: Vec<Entry>,
    default_size: Size,
    /// A suite skips kernels that need more ranks; for a kernel requested by name that is an error.
    is_suite: bool,
    hpcc: Option<HpccFiles>,
    screen: Screen,
    /// The options of suite accept, if this is it.
    pub(super) accept: Option<AcceptOptions>,
}

/// A selection resolved for the actual number of ranks.
pub(super) struct Chosen {
    /// The kernels with their sizes.
    pub(super) items: Vec<Item>,
    /// Kernels of a suite that need more ranks.
    pub(super) left_out: Vec<Entry>,
    /// Warnings to print before the run.
    pub(super) remarks: Vec<String>,
    /// HPL's settings, if the kernels come from a file.
    pub(super) hpl: Option<HplInput>,
}

/// Files of suite hpcc.
struct HpccFiles {
    /// `--input`; the default is hpccinf.txt if it exists.
    input: Option<PathBuf>,
    output: PathBuf,
}

impl HpccFiles {
    /// Broadcasts the input file from rank 0, since other nodes may have a different file or none. Collective.
    fn input_text(&self, world: &Team) -> Result<Option<(PathBuf, String)>> {
        let named = self.input.as_deref();
        let path = named.unwrap_or(Path::new(HPCC_INPUT));
        let there = world.broadcast_bytes(vec![u8::from(named.is_some() || path.is_file())]) == [1];
        if there { Ok(Some((path.to_owned(), broadcast_file(world, path)?))) } else { Ok(None) }
    }
}

/// Reads a file on rank 0 and broadcasts its text. Collective.
pub(super) fn broadcast_file(world: &Team, path: &Path) -> Result<String> {
    let bytes = world.broadcast_bytes(world.on_root(|| crate::input::settings(path))?.into_bytes());
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Kernels by name, in the order given.
pub(super) fn by_name(names: &[String]) -> Result<Selection> {
    let find = |name: &String| {
        registry::find(name).ok_or_else(|| {
            Error::Usage(format!("no kernel is called {name:?}; `trimtab-bench list` shows them"))
        })
    };
    let entries = names.iter().map(find).collect::<Result<_>>()?;
    Ok(Selection {
        entries,
        default_size: Size::Auto,
        is_suite: false,
        hpcc: None,
        screen: Screen::Figures,
        accept: None,
    })
}

/// The kernels of a suite.
///
/// # Errors
/// `verbose` for a suite that prints every figure anyway, or options of suite accept for another.
pub(super) fn of(
    suite: Suite,
    input: Option<PathBuf>,
    output: PathBuf,
    (verbose, quiet): (bool, bool),
    accept: AcceptOptions,
) -> Result<Selection> {
    let screen = match suite {
        _ if quiet => Screen::Empty,
        Suite::Quick | Suite::Accept if !verbose => Screen::Summary,
        _ => Screen::Figures,
    };
    if suite != Suite::Accept && accept != AcceptOptions::default() {
        return Err(Error::Usage(
            "--against, --limits, --tolerance, --hpl, --for, --junit and --in-turns are for suite accept"
                .to_owned(),
        ));
    }
    if verbose && !matches!(suite, Suite::Quick | Suite::Accept) {
        return Err(Error::Usage(
            "-v: only suite quick has a summary, and suite accept; the others print every figure".to_owned(),
        ));
    }
    let (entries, default_size) = match suite {
        Suite::Hpcc => (registry::family(Family::Hpcc), Size::Auto),
        Suite::Npb => (registry::family(Family::Npb), Size::Class('A')),
        Suite::Osu => (registry::family(Family::Osu), Size::Auto),
        Suite::Io => (registry::family(Family::Io), Size::Auto),
        Suite::Quick => (registry::all(), Size::Quick),
        Suite::Accept => (accept.kernels(), accept::SIZE),
    };
    let hpcc = (suite == Suite::Hpcc).then_some(HpccFiles { input, output });
    Ok(Selection {
        entries,
        default_size,
        is_suite: true,
        hpcc,
        screen,
        accept: (suite == Suite::Accept).then_some(accept),
    })
}

impl Selection {
    /// How much to print.
    pub(super) fn screen(&self) -> Screen {
        self.screen
    }

    /// The time limit of a phase. An HPL or HPCG that fills the memory of a cluster takes hours, and so can the classes D and
    /// E, so by default there is none for them.
    pub(super) fn timeout(&self, given: Option<Timeout>, size: Option<Size>) -> Option<Duration> {
        let is_long = self.entries.iter().any(|entry| ["hpl", NODE_HPL, "hpcg"].contains(&entry.spec.name));
        let may_take_hours =
            (is_long && self.default_size != Size::Quick) || matches!(size, Some(Size::Class('D' | 'E')));
        given.map_or((!may_take_hours).then_some(DEFAULT_TIMEOUT), |given| given.0)
    }

    /// How long a path may be silent, if this run is a test of the paths. The kernel refuses an invalid value later.
    pub(super) fn patience(&self, params: &ParamMap) -> Option<Duration> {
        let matrix = self.entries.iter().find(|entry| entry.spec.name == "net-matrix")?;
        let given = param_text(params, matrix.spec, PATIENCE.name).and_then(|text| text.parse().ok());
        let seconds = given.unwrap_or(PATIENCE_S).get();
        (!self.is_suite || self.accept.is_some()).then(|| Duration::from_secs(seconds.into()))
    }

    /// Where suite hpcc appends its report.
    pub(super) fn hpcc_output(&self) -> Option<&Path> {
        self.hpcc.as_ref().map(|files| files.output.as_path())
    }

    /// Resolves the selection for this world. Collective.
    ///
    /// # Errors
    /// The input file is unreadable or invalid. All ranks get the same error.
    pub(super) fn choose(&self, size: Option<Size>, params: &ParamMap, world: &Team) -> Result<Chosen> {
        let (fit, left_out): (Vec<Entry>, Vec<Entry>) =
            self.entries.iter().partition(|e| !self.is_suite || world.size() >= e.spec.min_ranks);
        let mut remarks = Vec::new();
        // A size on the command line wins over the file.
        let text = match &self.hpcc {
            Some(files) if size.is_none() => files.input_text(world)?,
            _ => None,
        };
        let input = text.map(|(path, text)| {
            let input = input::parse(&path, &text, world.len())?;
            remarks.push(format!("{}: {}", path.display(), ignored_settings(&input.hpl)));
            Ok(input)
        });
        let input = input.transpose()?;
        let size = size.unwrap_or(self.default_size);
        let plain = |entry: Entry| {
            vec![Item { entry, size, params: params.clone(), ranks: None, optional: self.is_suite }]
        };
        let items = fit.into_iter().flat_map(|entry| match &input {
            Some(input) => from_input(entry, input, params),
            None => plain(entry),
        });
        let mut items: Vec<Item> = items.collect();
        if let Some(accept) = &self.accept {
            items.iter_mut().for_each(|item| accept.complete(item));
        }
        Ok(Chosen { items, left_out, remarks, hpl: input.map(|input| input.hpl) })
    }
}

/// A warning that lists the HPL settings that have no effect.
pub(super) fn ignored_settings(input: &HplInput) -> String {
    let deep =
        if input.depths.iter().any(|depth| *depth > 1) { " (and DEPTH above 1, which is 1)" } else { "" };
    format!(
        "HPL is one algorithm here, whatever PFACT, NBMIN, NDIV, RFACT, SWAP, L1, U and equilibration say{deep}"
    )
}

/// The driver item for one HPL test.
pub(super) fn hpl_item(input: &HplInput, test: &HplTest) -> Item {
    let order = if input.column_major { "column" } else { "row" };
    let mut params = vec![
        ("n", test.n.to_string()),
        ("nb", test.nb.min(test.n).to_string()),
        ("p", test.p.to_string()),
        ("q", test.q.to_string()),
        ("pmap", order.to_owned()),
        ("bcast", test.bcast.to_string()),
        ("depth", test.depth.min(1).to_string()),
    ];
    if input.threshold > 0.0 {
        params.push(("threshold", input.threshold.to_string()));
    }
    on_grid("hpl", (test.p, test.q), params)
}

/// A kernel on the first P x Q ranks.
fn on_grid(kernel: &str, (p, q): (usize, usize), params: Vec<(&str, String)>) -> Item {
    let entry = registry::find(kernel).expect("a registered kernel");
    let params = params.into_iter().map(|(name, value)| (format!("{kernel}.{name}"), value)).collect();
    Item { entry, size: Size::Auto, params, ranks: Some(p * q), optional: true }
}

/// The items that hpccinf.txt specifies for a kernel. `--param` overrides the file.
fn from_input(entry: Entry, input: &HpccInput, params: &ParamMap) -> Vec<Item> {
    let mut items: Vec<Item> = match entry.spec.name {
        "hpl" => input.hpl.tests().iter().map(|test| hpl_item(&input.hpl, test)).collect(),
        "ptrans" => {
            let sizes = input.ptrans_n.iter().flat_map(|n| input.ptrans_nb.iter().map(move |nb| (*n, *nb)));
            let tests = input.hpl.grids.iter().flat_map(|grid| sizes.clone().map(move |size| (*grid, size)));
            let item = |((p, q), (n, nb)): ((usize, usize), (usize, usize))| {
                let numbers = [("n", n), ("nb", nb.min(n)), ("p", p), ("q", q)];
                on_grid("ptrans", (p, q), numbers.map(|(name, value)| (name, value.to_string())).into())
            };
            tests.map(item).collect()
        }
        _ => vec![Item { entry, size: Size::Auto, params: ParamMap::new(), ranks: None, optional: true }],
    };
    for item in &mut items {
        item.size = Size::Bytes(input.bytes_per_process());
        item.params.extend(params.clone());
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_hpl_is_limited_only_on_request() {
        let suite =
            |suite| of(suite, None, PathBuf::new(), (false, false), AcceptOptions::default()).unwrap();
        assert_eq!(suite(Suite::Hpcc).timeout(None, None), None);
        assert_eq!(suite(Suite::Npb).timeout(None, Some(Size::Class('D'))), None);
        assert_eq!(by_name(&["hpl".to_owned()]).unwrap().timeout(None, None), None);
        assert_eq!(
            [Suite::Quick, Suite::Npb].map(|it| suite(it).timeout(None, None)),
            [Some(DEFAULT_TIMEOUT); 2]
        );
        let minute = Some(Duration::from_secs(60));
        assert_eq!(suite(Suite::Hpcc).timeout(Some(Timeout(minute)), None), minute);
    }
}
