//! The command line: parsing, dispatch to subcommands, and exit codes. Only rank 0 prints errors.

mod accept;
mod args;
mod command;
mod ior;
mod iozone;
mod launch;
mod launcher;
mod links;
mod mdtest;
mod option_table;
mod osu;
mod pictures;
mod report;
mod roll_call;
mod stream;
mod suites;
mod xhpcg;
mod xhpl;

use std::ffi::{CStr, c_char};
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use crate::document::Document;
use crate::error::{Exit, Result};
use crate::{charts, compare, page, print, registry, say, summary};
use command::{Cli, Command};

/// Runs the program. See [`Exit`] for the exit codes.
pub fn main(version: &'static str) -> ExitCode {
    ExitCode::from(run(version) as u8)
}

/// [`main`] for the portable program (portable/), which loads an MPI library and then this crate. `library` describes that library, or
/// says why there is none.
///
/// # Safety
/// Both texts end with a zero byte.
#[unsafe(no_mangle)]
unsafe extern "C" fn trimtab_bench_main(
    version: *const c_char,
    is_loaded: bool,
    library: *const c_char,
) -> u8 {
    // SAFETY: the caller's contract.
    let [version, library] =
        [version, library].map(|it| unsafe { CStr::from_ptr(it) }.to_string_lossy().into_owned());
    launcher::LIBRARY.get_or_init(|| if is_loaded { Ok(library) } else { Err(library) });
    // The caller's runtime does neither of these for a shared library.
    let exit = std::panic::catch_unwind(|| run(version.leak()));
    let _ = std::io::stdout().flush();
    exit.unwrap_or(Exit::Environment) as u8
}

fn run(version: &'static str) -> Exit {
    let is_root = launcher::rank() == 0;
    let arguments = iozone::expand_args(links::expand_args(std::env::args_os()));
    let cli: Cli = match trimtab_cli::arguments::try_parse(version, arguments) {
        Ok(cli) => cli,
        Err(error) => {
            // Clap reports --help and --version as errors too.
            if !error.use_stderr() {
                if is_root {
                    say::record_error(error.print());
                }
                return finish(Ok(Exit::Verified), is_root);
            }
            print_on_root(is_root, || say::err(&iozone::as_typed(&error.render().to_string())));
            return Exit::Usage;
        }
    };
    finish(dispatch(cli, is_root), is_root)
}

/// Prints the error, if any, and returns the exit code.
fn finish(ran: Result<Exit>, is_root: bool) -> Exit {
    let exit = ran.unwrap_or_else(|error| {
        print_on_root(is_root, || say::warn(&error));
        error.exit()
    });
    match say::check_stdout() {
        Ok(()) => exit,
        Err(error) => {
            say::warn(&error);
            error.exit()
        }
    }
}

/// Rank 0 prints while the other ranks pause, because launchers kill the job as soon as one rank fails.
fn print_on_root(is_root: bool, print: impl FnOnce()) {
    if is_root {
        print();
    } else {
        std::thread::sleep(Duration::from_millis(300));
    }
}

fn dispatch(cli: Cli, is_root: bool) -> Result<Exit> {
    match cli.command {
        Command::List { json } => {
            if is_root {
                say::out(&print::list(&registry::all(), json));
            }
            Ok(Exit::Verified)
        }
        Command::Run { names, options } => launch::run(&suites::by_name(&names)?, &options),
        Command::Suite { suite, input, output, verbose, quiet, accept, options } => {
            launch::run(&suites::of(suite, input, output, (verbose, quiet), accept)?, &options)
        }
        Command::Ior(args) => ior::run(&args),
        Command::Iozone(args) => iozone::run(&args),
        Command::Mdtest(args) => mdtest::run(&args),
        Command::Osu(args) => osu::run(&args),
        Command::Stream(args) => stream::run(&args),
        Command::Xhpl => xhpl::run(),
        Command::Xhpcg(args) => xhpcg::run(&args),
        Command::Compare { files, baseline, verbose, pictures } => {
            let comparison = compare::compare(&compare::read(&files)?, baseline.as_deref())?;
            if is_root {
                say::out(&comparison.text(verbose));
                pictures.write(|| comparison.charts.clone(), || comparison.page())?;
            }
            Ok(Exit::Verified)
        }
        Command::Show { file, verbose, pictures } => {
            let document = Document::read(&file)?;
            if is_root {
                let rows = &document.results;
                say::out(&if verbose { print::rows(rows) } else { summary::screen(rows) });
                say::out(&print::closing(&document, verbose));
                pictures.write(|| charts::of_document(&document), || page::of_run(&document))?;
            }
            Ok(Exit::Verified)
        }
        Command::Manual(command) => {
            if is_root && let Err(failure) = command.run::<Cli>(&[]) {
                say::warn(&failure.message);
                return Ok(Exit::Environment);
            }
            Ok(Exit::Verified)
        }
        Command::InstallLinks { dir } => {
            if is_root {
                links::install(&dir)?;
            }
            Ok(Exit::Verified)
        }
    }
}
