//! What Trimtab's programs share on the command line: output, errors, tables, positions in TOML files, man pages and completions.

pub mod arguments;
pub mod exit;
pub mod manual;
pub mod output;
pub mod table;
pub mod text;
#[cfg(feature = "toml")]
pub mod toml_file;
