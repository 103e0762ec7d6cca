//! The command line of `trimtabd`.

use clap::Parser;
use std::path::PathBuf;
use trimtab_client::bus::Bus;
use trimtab_tuner::decision::Mode;

/// Finds where guests of this host lose time, changes one setting, measures, and keeps or reverts the change.
///
/// Started by systemd as a service (systemctl start trimtabd); `trimtabctl` talks to it. In its default mode, observe,
/// it changes nothing.
#[derive(Clone, Debug, Parser)]
#[command(name = "trimtabd", version, max_term_width = 100)]
#[command(after_help = "Exit status: 0 stopped on request, 1 failed, 2 bad configuration or usage.")]
pub struct Cli {
    /// Validate the configuration and exit: 0 if it is valid, otherwise 2.
    #[arg(long)]
    pub check_config: bool,
    /// Restore the original value of every knob without a running daemon, and exit (1 if some cannot be restored now). With =temporary,
    /// only restore those that must not outlive the daemon.
    #[arg(long, value_name = "WHICH", conflicts_with = "check_config", num_args = 0..=1, require_equals = true, default_missing_value = "all")]
    pub restore: Option<RestoreScope>,
    /// Run power.wake_command for the host named on standard input, and exit. For trimtab-wake.socket.
    #[arg(long, conflicts_with_all = ["check_config", "restore"])]
    pub wake: bool,
    /// Answer the daemon's question about shared storage on standard input, and exit. For trimtab-probe.socket.
    #[arg(long, exclusive = true)]
    pub probe: bool,
    /// Open perf events and set guests' threads for the daemon, on the listening socket on standard input. For trimtab-helper.socket.
    #[arg(long, exclusive = true)]
    pub helper: bool,
    /// End the reservations of CPU time that a killed helper has left, and exit. For trimtab-helper.service.
    #[arg(long, exclusive = true)]
    pub end_reservations: bool,
    /// Read only this directory: DIR/trimtab.toml, DIR/config.d/*.toml and DIR/rules.d/*.toml.
    #[arg(long, value_name = "DIR")]
    pub config_dir: Option<PathBuf>,
    /// Bus on which org.trimtab1 is offered: system, session or a D-Bus address [default: system].
    #[arg(long, value_name = "BUS")]
    pub bus: Option<Bus>,
    /// Bus on which libvirt-dbus is found: system, session or a D-Bus address [default: as --bus].
    #[arg(long, value_name = "BUS")]
    pub libvirt_bus: Option<Bus>,
    /// Mode to start in, whatever the configuration says: observe, advise or enforce.
    #[arg(long, value_parser = parse_mode)]
    pub mode: Option<Mode>,
    /// Where the journal lives [default: /var/lib/trimtab; session: $XDG_STATE_HOME/trimtab].
    #[arg(long, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// `--man` and `--completions`.
    #[command(flatten)]
    pub man: trimtab_cli::manual::ManualOptions,
}

/// Which knobs `--restore` restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum RestoreScope {
    /// All that Trimtab holds.
    All,
    /// Only those that must not outlive the daemon.
    Temporary,
}

fn parse_mode(text: &str) -> Result<Mode, String> {
    match text {
        "observe" => Ok(Mode::Observe),
        "advise" => Ok(Mode::Advise),
        "enforce" => Ok(Mode::Enforce),
        _ => Err("expected observe, advise or enforce".to_owned()),
    }
}
