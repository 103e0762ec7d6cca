//! Parses a command line with a `--version` that only the program's `main` knows (see the crate trimtab-version).

use clap::Parser;
use std::ffi::OsString;

/// Like [`Parser::try_parse_from`].
///
/// # Errors
/// Bad usage; also `--help` and `--version`, as always with clap.
pub fn try_parse<C: Parser>(
    version: &'static str,
    arguments: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<C, clap::Error> {
    let mut command = C::command().version(version);
    let mut matches = command.try_get_matches_from_mut(arguments)?;
    C::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Like [`Parser::parse`]: exits on bad usage, `--help` and `--version`.
pub fn parse<C: Parser>(version: &'static str) -> C {
    try_parse(version, std::env::args_os()).unwrap_or_else(|error| error.exit())
}
