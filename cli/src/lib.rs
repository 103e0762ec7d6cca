//! What Trimtab's programs share on the command line: output, errors, tables, bounded reads and durable writes, shell quoting,
//! durations, positions in TOML files, man pages and completions.

pub mod arguments;
pub mod duration;
pub mod exit;
pub mod file;
pub mod manual;
pub mod output;
pub mod shell;
pub mod table;
pub mod text;
#[cfg(feature = "toml")]
pub mod toml_file;
