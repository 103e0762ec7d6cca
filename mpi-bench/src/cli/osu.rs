//! The `osu` subcommand: translates OSU's options into kernel parameters and prints OSU's output. Each message size is a
//! separate run, so that its line appears as soon as it is measured.

use clap::Args;

use super::launch;
use crate::driver::{self, Item, Options};
use crate::error::{Error, Exit, Result};
use crate::kernels::osu::text::{self, Columns};
use crate::kernels::osu::{Group, Program, programs};
use crate::say;
use crate::setup::{ParamMap, Size};
use crate::team::Team;

/// Default maximum message size for point-to-point tests. Collectives have a lower one, and a cap on total buffer
/// memory.
const LARGEST: u64 = 4 << 20;
const LARGEST_COLLECTIVE: u64 = 1 << 20;
const COLLECTIVE_MEMORY: u64 = 512 << 20;

/// Sizes are in bytes.
#[derive(Debug, Clone, Args)]
#[command(args_override_self = true)]
pub(super) struct OsuArgs {
    /// osu_latency, osu_bw, osu_allreduce or another that install-links makes a link for
    program: String,
    /// Message sizes: the largest, or the smallest and the largest
    #[arg(short = 'm', long = "message-size", value_name = "[MIN:]MAX", value_parser = sizes)]
    sizes: Option<(Option<u64>, Option<u64>)>,
    /// Timed iterations of each size
    #[arg(short = 'i', long, value_name = "N")]
    iterations: Option<u32>,
    /// Warm-up iterations of each size
    #[arg(short = 'x', long, value_name = "N")]
    warmup: Option<u32>,
    /// Messages in flight (bandwidth)
    #[arg(short = 'W', long = "window-size", value_name = "N")]
    window: Option<u32>,
    /// Show the validation result (data are always validated)
    #[arg(short = 'c', long)]
    validation: bool,
    /// Also show minimum and maximum latency and iterations (collectives)
    #[arg(short = 'f', long)]
    full: bool,
    /// Show the 50th, 90th and 99th percentile, too (blocking collectives)
    #[arg(short = 'z', long = "tail-lat")]
    tails: bool,
    /// Type of the data: mpi_char, for reductions also mpi_int or mpi_float
    #[arg(short = 'T', long = "type", value_name = "TYPE", value_parser = datatype)]
    datatype: Option<String>,
    /// Buffer location in GPU builds of OSU; accepted, but buffers are always on the host
    #[arg(value_name = "H|D|M", value_parser = ["H", "D", "M", "MH", "MD"], num_args = 0..=2)]
    buffers: Vec<String>,
}

/// Parses OSU's `[MIN:]MAX`. Either side of the colon may be empty.
fn sizes(text: &str) -> Result<(Option<u64>, Option<u64>), String> {
    let number = |text: &str| match text {
        "" => Ok(None),
        _ => text.parse().map(Some).map_err(|_| "expected bytes, as in 8, 1:1024 or 64:".to_owned()),
    };
    match text.split_once(':') {
        None => Ok((None, number(text)?)),
        Some((least, most)) => Ok((number(least)?, number(most)?)),
    }
}

fn datatype(text: &str) -> Result<String, String> {
    let lower = text.to_ascii_lowercase();
    let known = lower.strip_prefix("mpi_").filter(|name| ["char", "int", "float"].contains(name));
    known.map(str::to_owned).ok_or_else(|| "expected mpi_char, mpi_int or mpi_float".to_owned())
}

impl OsuArgs {
    /// Looks up the program and rejects options that it does not support.
    fn program(&self) -> Result<Program> {
        let program = programs().into_iter().find(|program| program.name() == self.program);
        let program = program.ok_or_else(|| Error::Usage(format!("there is no {} here", self.program)))?;
        let takes = |name: &str| program.entry.spec.params.iter().any(|param| param.name == name);
        let collective = program.group == Group::Collective;
        for (given, letter, meant) in [
            (self.sizes.is_some(), "-m", takes("max_bytes")),
            (self.window.is_some(), "-W", takes("window")),
            // Every program supports mpi_char.
            (self.datatype.as_deref().is_some_and(|name| name != "char"), "-T", takes("datatype")),
            (self.full, "-f", collective),
            (self.tails, "-z", program.entry.spec.metrics.iter().any(|metric| metric.name == "p50")),
        ] {
            if given && !meant {
                return Err(Error::Usage(format!("{letter}: {} has no such option here", self.program)));
            }
        }
        Ok(program)
    }

    /// One driver item per message size, or a single item if the program has no sizes.
    fn items(&self, program: &Program, ranks: usize) -> Vec<Item> {
        // Like the original, reductions default to char.
        let takes = |name: &str| program.entry.spec.params.iter().any(|param| param.name == name);
        let datatype = takes("datatype").then(|| self.datatype.clone().unwrap_or("char".to_owned()));
        let element = if datatype.as_deref().is_none_or(|name| name == "char") { 1 } else { 4 };
        let number = |value: Option<u32>| value.map(|value| value.to_string());
        let all = [
            ("iterations", number(self.iterations)),
            ("skip", number(self.warmup)),
            ("window", number(self.window)),
            ("datatype", datatype),
        ];
        let params = all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let params: ParamMap = params.collect();
        let item =
            |params| Item { entry: program.entry, size: Size::Auto, params, ranks: None, optional: false };
        if !takes("max_bytes") {
            return vec![item(params)];
        }
        let (least, most) = self.sizes.unwrap_or_default();
        let most = most.unwrap_or(match program.group {
            Group::Pair | Group::Pairs => LARGEST,
            Group::Collective if program.per_rank => LARGEST_COLLECTIVE.min(COLLECTIVE_MEMORY / ranks as u64),
            Group::Collective => LARGEST_COLLECTIVE,
        });
        let doubled = std::iter::successors(Some(least.unwrap_or(1).max(1)), |size| size.checked_mul(2));
        let sizes = doubled.take_while(|size| *size <= most).filter(|size| *size >= element);
        let of_size = |size: u64| {
            let own = ["min_bytes", "max_bytes"].map(|name| (name.to_owned(), size.to_string()));
            item(params.clone().into_iter().chain(own).collect())
        };
        sizes.map(of_size).collect()
    }
}

/// Runs the subcommand.
///
/// # Errors
/// Errors from before MPI starts; later ones are printed here.
pub(super) fn run(args: &OsuArgs) -> Result<Exit> {
    let program = args.program()?;
    launch::with_mpi(None, |world| run_on(world, args, &program))
}

fn run_on(world: &Team, args: &OsuArgs, program: &Program) -> Result<Exit> {
    match (program.group, world.size()) {
        (Group::Pair, 2) | (Group::Pairs | Group::Collective, 2..) => {}
        (Group::Pair, ranks) => {
            return Err(Error::Usage(format!("{} needs exactly two processes, not {ranks}", args.program)));
        }
        _ => return Err(Error::Usage(format!("{} needs at least two processes", args.program))),
    }
    let items = args.items(program, world.len());
    if items.is_empty() {
        return Err(Error::Usage("-m: there is no message size between these".to_owned()));
    }
    let columns = Columns { full: args.full, validation: args.validation, tails: args.tails };
    let finished = driver::run(
        world,
        &items,
        &Options::once(),
        |outcome| {
            if outcome.item == 0 {
                say::out(&text::head(program.title, program.notes, &outcome.rows, &columns));
            }
            say::out(&text::line(&outcome.rows, &columns));
        },
        |words| say::warn(&words),
    )?;
    Ok(finished.exit)
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::OsuArgs;

    #[test]
    fn many_ranks_shorten_only_the_messages_that_a_buffer_has_one_of_for_each() {
        let largest = |name: &str, ranks| {
            let matches = OsuArgs::augment_args(Command::new("osu")).get_matches_from(["osu", name]);
            let args = OsuArgs::from_arg_matches(&matches).unwrap();
            args.items(&args.program().unwrap(), ranks).last().unwrap().params["max_bytes"].clone()
        };
        for name in ["osu_bcast", "osu_allreduce", "osu_reduce"] {
            assert_eq!(largest(name, 100_000), "1048576", "{name}");
        }
        for name in ["osu_alltoall", "osu_alltoallv", "osu_allgather", "osu_gatherv"] {
            assert_eq!([512, 513, 100_000].map(|ranks| largest(name, ranks)), ["1048576", "524288", "4096"]);
        }
    }
}
