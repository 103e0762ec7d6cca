//! Builds the daemon from its components and starts it.

use crate::actuators::Actuator;
use crate::backends::{Backends, running_guests};
use crate::cli::Cli;
use crate::cluster::addresses;
use crate::cluster::member::{Host, Member, MemberFiles as _, real_hostname};
use crate::config::{self, Config, ConfigErrors};
use crate::control_loop::cluster::{self, Cluster};
use crate::control_loop::legacy::Legacy;
use crate::control_loop::{ControlLoop, LoopOptions};
use crate::dbus::{self};
use crate::figures::Directory;
use crate::handle::{Handle, View};
use crate::helper::{Helper, Place};
use crate::inspection::Inspector;
use crate::journal;
use crate::libvirt::knobs::{KNOB_IO, KnobIo, nice};
use crate::libvirt::{Hypervisor as _, LibvirtConfig};
use crate::machine::Machine;
use crate::moves::Mover;
use crate::run::{Clock, ClusterParts, MoveParts, Parts, run, save_files};
use crate::sensors::source::{self, Source};
use crate::sensors::{Sensors, SensorsConfig, cpu_groups};
use crate::stops::Stops;
use anyhow::Context as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use trimtab_client::auth::AuthConfig;
use trimtab_client::bus::Bus;
use trimtab_store::{DecisionFilter, Loaded, Options, Store};
use trimtab_tuner::control::Families;
use trimtab_tuner::decision::{Decision, Verdict};
use trimtab_tuner::engine::{Engine, Start};

/// Capacity of the API request queue.
const REQUESTS: usize = 64;
/// Number of earlier decisions loaded for the view.
const RECENT_DECISIONS: u32 = 100;
/// Number of earlier kept decisions loaded so that `restore` can close them; far more than are ever in effect at once.
const KEPT_DECISIONS: u32 = 1000;
/// How long a stopping daemon waits for its disk. With the time for its knobs that is less than `TimeoutStopSec=`.
const SAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the sensors wait for the helper. The loop stands still meanwhile.
const SENSORS_PATIENCE: Duration = Duration::from_millis(400);
/// How long a knob waits for the helper, which leaves half of a read's usual time to libvirt.
const KNOBS_PATIENCE: Duration = Duration::from_secs(1);

/// Directories of this daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Directories {
    state: PathBuf,
    runtime: Option<PathBuf>,
}

/// Knob families and data sources of a daemon.
pub struct Registry {
    /// The policy side of each knob family.
    pub families: Families,
    /// How their knobs are read and written.
    pub knobs: &'static [&'static dyn KnobIo],
    /// Additional data sources for the sensors.
    pub sources: Vec<Box<dyn Source>>,
}

impl Default for Registry {
    fn default() -> Self {
        Self { families: Families::default(), knobs: &KNOB_IO, sources: source::all() }
    }
}

/// Runs the daemon until it is stopped.
///
/// # Errors
/// Startup failed, or the stop has left a knob changed. Other failures of libvirt, the bus or the disk are not fatal.
pub async fn run_daemon(cli: Cli, config: Config, registry: Registry) -> anyhow::Result<()> {
    let config = with_cli_overrides(&cli, config)?;
    log_remarks(&config);
    let bus: Bus = config.dbus.bus.parse()?;
    let (store, loaded) = Store::open(store_options(&config, &bus)?)?;
    for line in &loaded.warnings {
        tracing::warn!("journal: {line}");
    }
    let newest = decisions(&store, DecisionFilter { limit: RECENT_DECISIONS, ..DecisionFilter::default() });
    let mut former = kept_decisions(&store);
    let (legacy, pending) = unfinished_work(&loaded);
    former.extend(pending);
    let store = Arc::new(store);
    let (lessons, habits) = journal::decode_lessons(&loaded.lessons);
    let engine = Engine::new(Start {
        config: config.policy_in_force().0,
        families: registry.families,
        rules: config.rules.clone(),
        next_decision: loaded.last_decision + 1,
        lessons,
        habits,
        decisions: former,
    });
    let sensors = Sensors::new(sensors_config(&bus, &config)).context("cannot sense this host")?;
    let sensors = sensors.with_sources(registry.sources);
    let libvirt = libvirt_config(&config)?;
    let pid_dir = libvirt.pid_dir.clone();
    let hypervisor = Arc::new(Backends::start(libvirt, registry.knobs));

    let (view, seen) = watch::channel(Arc::new(View::default()));
    let (requests, asked) = mpsc::channel(REQUESTS);
    let actuator = Actuator::new(hypervisor.clone(), "/sys".into()).with_groups(cpu_groups());

    let directories = directories(&config, &bus)?;
    let inspector = Inspector::new(hypervisor.clone(), &directories.state, pid_dir.clone());
    inspector.set_rules(config.rules.clone());
    let options = loop_options(&config, pid_dir);
    let cluster = load_cluster(&config, &directories.state, &sensors, &loaded);
    let control = ControlLoop::new(engine, sensors, options, newest, config.to_toml(), legacy, view);
    let control = control.with_cluster(cluster).with_machine(&config, Clock::wall());
    let control = control.with_gains(journal::decode_gains(&loaded.lessons));
    let control = control.with_stops(Stops::read(&directories.state));
    let runtime = directories.runtime.unwrap_or_else(|| directories.state.clone());
    let interval = Duration::from_millis(config.sensors.interval_ms);
    let figures = Directory::start(runtime.join("figures"), interval).context("cannot start a thread")?;
    let (state, libvirt) = (directories.state.clone(), hypervisor.clone());
    let guests = move || count_guests(libvirt.clone());
    let machine = Machine::start(bus.clone(), state, runtime.join("wake"), config.sensors.health, guests);
    let auth = AuthConfig::for_bus(&bus, &config.dbus.group);
    let server = dbus::serve(bus, Handle { requests, view: seen }, auth).await?;
    let (files, states) = mpsc::unbounded_channel();
    let saving = tokio::spawn(save_files(directories.state.clone(), states));
    let (moved, moves) = mpsc::unbounded_channel();
    let parts = Parts {
        moves: MoveParts { mover: Mover::new(hypervisor.clone(), inspector, moved), events: moves },
        hypervisor,
        actuator,
        store,
        machine,
        files,
        requests: asked,
        interval,
        cluster: ClusterParts { socket: runtime.join("link"), link: None },
        reload: reload(cli, config),
    };
    let result = run(control.with_figures(figures), parts).await;
    // The queue has closed with `parts`; what is in it must still reach the disk.
    if tokio::time::timeout(SAVE_TIMEOUT, saving).await.is_err() {
        tracing::error!("the latest changes to the state files are not saved: the disk does not answer");
    }
    server.close().await;
    result
}

pub(crate) fn loop_options(config: &Config, pid_dir: PathBuf) -> LoopOptions {
    LoopOptions {
        pid_dir,
        running: running_guests,
        interval_ms: config.sensors.interval_ms,
        journal_every_ticks: (u64::from(config.store.sample_every_s) * 1000 / config.sensors.interval_ms)
            .max(1),
        max_queries: (config.libvirt.calls as usize).saturating_sub(1).max(1),
    }
}

async fn count_guests(libvirt: Arc<Backends>) -> Result<usize, String> {
    libvirt.guests().await.map(|active| active.len()).map_err(|error| error.to_string())
}

/// Loads this host's cluster membership and its recent moves.
fn load_cluster(config: &Config, state_dir: &Path, sensors: &Sensors, loaded: &Loaded) -> Cluster {
    let name = sysinfo::System::host_name().unwrap_or_default();
    let addresses = addresses::own(Path::new("/proc"));
    let member =
        Member::start(state_dir, &Host { name: real_hostname(&name), addresses, now: Clock::wall() });
    let host = cluster::ClusterOptions {
        name,
        cpu_model: sensors.cpu_model(),
        state_dir: state_dir.to_owned(),
        settings: config.cluster.clone(),
    };
    let moves = loaded.moves.iter().filter_map(|row| log_skipped(journal::decode_move(row))).collect();
    Cluster::new(host, member, moves)
}

/// Loads the configuration selected by the command line.
///
/// # Errors
/// All errors found in it.
pub fn read_config(cli: &Cli) -> Result<Config, ConfigErrors> {
    config::load(cli.config_dir.as_deref(), cli.bus.as_ref().map(|bus| *bus == Bus::Session))
}

/// Applies the command line's overrides to the configuration.
pub(crate) fn with_cli_overrides(cli: &Cli, mut config: Config) -> anyhow::Result<Config> {
    if let Some(bus) = &cli.bus {
        config.dbus.bus = bus.to_string();
    }
    if let Some(bus) = &cli.libvirt_bus {
        config.libvirt.bus = Some(bus.to_string());
    }
    if let Some(mode) = cli.mode {
        config.policy.mode = mode;
    }
    if let Some(dir) = &cli.state_dir {
        config.store.state_dir = Some(std::path::absolute(dir).context("--state-dir")?);
    }
    Ok(config)
}

/// Returns a function that reloads the configuration with the same command line.
fn reload(cli: Cli, running: Config) -> Box<dyn Fn() -> Result<Config, String> + Send> {
    Box::new(move || {
        let read = read_config(&cli).map_err(|errors| errors.to_string())?;
        let new = running.reloaded(with_cli_overrides(&cli, read).map_err(|error| format!("{error:#}"))?);
        if !new.waiting.is_empty() {
            tracing::warn!("changed, but only taken over at the next start: {}", new.waiting.join(", "));
        }
        log_remarks(&new);
        Ok(new)
    })
}

fn log_remarks(config: &Config) {
    config.remarks().iter().for_each(|line| tracing::warn!("{line}"));
}

pub(crate) fn libvirt_config(config: &Config) -> anyhow::Result<LibvirtConfig> {
    let section = &config.libvirt;
    // libvirt-dbus is on the daemon's own bus by default.
    let bus = section.bus.as_ref().unwrap_or(&config.dbus.bus);
    let pid_dir = match env_dir("XDG_RUNTIME_DIR") {
        Some(dir) if config.dbus.bus.parse() == Ok(Bus::Session) => dir.join("libvirt/qemu/run"),
        _ => PathBuf::from("/run/libvirt/qemu"),
    };
    Ok(LibvirtConfig {
        bus: bus.parse()?,
        pid_dir,
        helper: Helper::new(Place::find(config.sensors.helper), KNOBS_PATIENCE),
        path: section.path.clone(),
        read_timeout: Duration::from_millis(section.read_timeout_ms),
        bulk_timeout: Duration::from_millis(section.bulk_timeout_ms),
        write_timeout: Duration::from_millis(section.write_timeout_ms),
        max_in_flight: section.calls as usize,
        ..LibvirtConfig::default()
    })
}

fn env_dir(name: &str) -> Option<PathBuf> {
    // systemd may pass a colon-separated list; use the first entry.
    let value = std::env::var_os(name)?;
    let first = value.to_str()?.split(':').next()?;
    Path::new(first).is_absolute().then(|| first.into())
}

fn directories(config: &Config, bus: &Bus) -> anyhow::Result<Directories> {
    let session = *bus == Bus::Session;
    let configured = config.store.state_dir.clone().or_else(|| env_dir("STATE_DIRECTORY"));
    let state = configured.or_else(|| bus.state_dir()).context("neither XDG_STATE_HOME nor HOME is set")?;
    let runtime = match env_dir("RUNTIME_DIRECTORY") {
        Some(dir) => Some(dir),
        None if session => env_dir("XDG_RUNTIME_DIR").map(|dir| dir.join("trimtab")),
        None => Some(PathBuf::from("/run/trimtab")),
    };
    Ok(Directories { state, runtime })
}

fn sensors_config(bus: &Bus, config: &Config) -> SensorsConfig {
    // Session guests have no libvirt cgroups, so priority falls back to nice, provided that we could lower it again.
    let without_groups = (*bus == Bus::Session).then(|| {
        let lowered = nice::can_be_lowered(Path::new("/proc"));
        if lowered { "nice".to_owned() } else { format!("off: {}", nice::NOT_LOWERED) }
    });
    SensorsConfig {
        without_groups,
        perf: config.sensors.perf,
        working_sets: config.sensors.working_sets,
        helper: Helper::new(Place::find(config.sensors.helper), SENSORS_PATIENCE),
        interval_ms: config.sensors.interval_ms,
        ..SensorsConfig::default()
    }
}

/// The journal's location and limits.
pub(crate) fn store_options(config: &Config, bus: &Bus) -> anyhow::Result<Options> {
    let directories = directories(config, bus)?;
    Ok(config.store.options(&directories.state, directories.runtime.as_deref()))
}

/// The journal's schema 4 records, and the decisions whose trials were interrupted.
pub(crate) fn unfinished_work(loaded: &Loaded) -> (Legacy, Vec<Decision>) {
    let pending: Vec<_> =
        loaded.pending.iter().filter_map(|row| log_skipped(journal::decode_decision(row))).collect();
    (Legacy::new(&loaded.legacy.originals, &loaded.legacy.overrides, &pending), pending)
}

/// Loads earlier decisions, newest first. Unreadable rows are logged and skipped.
fn decisions(store: &Store, filter: DecisionFilter) -> Vec<Decision> {
    let rows = store.read_now(move |reader| reader.decisions(&filter)).unwrap_or_else(|error| {
        tracing::warn!(%error, "former decisions are not known");
        Vec::new()
    });
    rows.iter().filter_map(|row| log_skipped(journal::decode_decision(row))).collect()
}

fn kept_decisions(store: &Store) -> Vec<Decision> {
    let of = |verdict: Verdict| {
        let verdict = Some(verdict.as_str().to_owned());
        decisions(store, DecisionFilter { verdict, limit: KEPT_DECISIONS, ..DecisionFilter::default() })
    };
    [Verdict::Kept, Verdict::Accepted].into_iter().flat_map(of).collect()
}

fn log_skipped<T>(row: Result<T, String>) -> Option<T> {
    row.inspect_err(|error| tracing::error!(error, "row is skipped")).ok()
}
