//! The `trimtabd` executable.

use anyhow::Context as _;
use std::io::IsTerminal as _;
use std::process::ExitCode;
use tracing_subscriber::EnvFilter;
use trimtabd::{cli::Cli, config, restore::restore, setup::Registry, setup::read_config, setup::run_daemon};

/// Bad configuration or usage; clap uses the same.
const EXIT_CONFIG: u8 = 2;

fn main() -> ExitCode {
    let cli: Cli = trimtab_cli::arguments::parse(trimtab_version::version!());
    if let Some(status) = cli.man.run::<Cli>(include_str!("../../systemd/trimtabd.8")) {
        return status;
    }
    if cli.probe {
        return exit_status(trimtabd::inspection::probe::serve().context("--probe"));
    }
    log_to_stderr();
    if cli.helper {
        return exit_status(trimtabd::helper::serve().context("--helper"));
    }
    if cli.end_reservations {
        return exit_status(trimtabd::helper::end_reservations().context("--end-reservations"));
    }
    let config = match read_config(&cli) {
        Ok(config) => config,
        // A broken configuration must not prevent restoring the knobs.
        Err(error) if cli.restore.is_some() => {
            tracing::warn!("--restore uses the default configuration: {error}");
            config::Config::default()
        }
        Err(error) => {
            eprintln!("trimtabd: {error}");
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    if cli.check_config {
        config.remarks().iter().for_each(|line| eprintln!("trimtabd: {line}"));
        return ExitCode::SUCCESS;
    }
    exit_status(serve(cli, config))
}

fn exit_status(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("trimtabd: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn serve(cli: Cli, config: config::Config) -> anyhow::Result<()> {
    // One thread is enough: the loop only computes, and all waiting is asynchronous.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(2)
        .build()
        .context("cannot start the runtime")?;
    match cli.restore {
        Some(which) => runtime.block_on(restore(&cli, config, which, &Registry::default())),
        None if cli.wake => runtime.block_on(trimtabd::machine::wake::serve(&config.power.wake_command)),
        None => runtime.block_on(run_daemon(cli, config, Registry::default())),
    }
}

/// Sets up logging, without timestamps under journald and with colours on a terminal.
fn log_to_stderr() {
    let filter = EnvFilter::try_from_env("TRIMTAB_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let log =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_target(false);
    let terminal = std::io::stderr().is_terminal();
    if std::env::var_os("JOURNAL_STREAM").is_some() {
        log.with_ansi(false).without_time().init();
    } else {
        log.with_ansi(terminal).init();
    }
}
