//! Entry point of `trimtab-bench`.

use std::process::ExitCode;

fn main() -> ExitCode {
    trimtab_bench::cli::main(trimtab_version::version!())
}
