//! `trimtab-kvm`: runs tests on the booted KVM host. Called by `cargo xtask ground kvm`, which makes its image and the packages.

use clap::Parser;
use std::process::ExitCode;
use trimtab_tests::kvm;

const EXIT_STATUS: &str = "\
Exit status:
  0  all tests passed
  1  Trimtab failed a test
  2  wrong usage, or the image or the packages could not be made
  3  a fault of the ground: its kernel panicked, it hung, or it got too little CPU time";

/// Install the packages on an emulated Debian 13 host with KVM guests, reboot it, and test them there.
#[derive(Parser)]
#[command(bin_name = "cargo xtask ground kvm --", after_help = EXIT_STATUS, max_term_width = 110)]
struct Cli {
    #[command(flatten)]
    options: kvm::Options,
    /// Only check the arguments
    #[arg(long, hide = true)]
    check: bool,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    if cli.check {
        return ExitCode::SUCCESS;
    }
    kvm::run(&cli.options).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}
