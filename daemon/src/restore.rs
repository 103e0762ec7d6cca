//! `trimtabd --restore`: restores knobs without a running daemon, using the originals in each guest's metadata or in a schema 4
//! journal.
//!
//! Used when the service has failed for good, when the package is removed, and on hosts without a daemon that receive a tuned guest.

use crate::actuators::Actuator;
use crate::backends::Backends;
use crate::cli::{Cli, RestoreScope};
use crate::config::Config;
use crate::libvirt::{Hypervisor as _, LibvirtEvent, remains};
use crate::run::Clock;
use crate::sensors::cpu_groups;
use crate::setup::{Registry, libvirt_config, store_options, unfinished_work, with_cli_overrides};
use crate::sweep::restore_all;
use anyhow::{Context as _, bail, ensure};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use trimtab_client::bus::Bus;
use trimtab_client::proxy::NAME;
use trimtab_store::Store;

/// Timeout for connecting to libvirt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter timeout for `--restore=temporary`, which runs after every exit and delays the restart.
const CONNECT_TIMEOUT_AT_EXIT: Duration = Duration::from_secs(2);

/// Restores the knobs of all guests.
///
/// # Errors
/// The daemon is running, libvirt is unreachable, or the named knobs could not be restored.
pub async fn restore(
    cli: &Cli,
    config: Config,
    scope: RestoreScope,
    registry: &Registry,
) -> anyhow::Result<()> {
    let mut config = with_cli_overrides(cli, config)?;
    // Root needs no helper's socket, and may have to put back what was set before the helper was turned off.
    config.sensors.helper |= rustix::process::geteuid().is_root();
    let address: Bus = config.dbus.bus.parse()?;
    let bus = address.builder().build().await.context("cannot reach the bus")?;
    let names = zbus::fdo::DBusProxy::new(&bus).await?;
    if names.name_has_owner(NAME.try_into()?).await? {
        bail!("trimtabd is running: ask it, with trimtabctl restore --all");
    }
    let libvirt = Arc::new(Backends::start(libvirt_config(&config)?, registry.knobs));
    let connected = async {
        while !matches!(libvirt.next_event().await, LibvirtEvent::Connected | LibvirtEvent::Absent) {}
    };
    let timeout = if scope == RestoreScope::All { CONNECT_TIMEOUT } else { CONNECT_TIMEOUT_AT_EXIT };
    tokio::time::timeout(timeout, connected).await.context("libvirt does not answer")?;
    let actuator = Actuator::new(libvirt.clone(), "/sys".into()).with_groups(cpu_groups());
    // The guests' metadata is enough if there is no journal.
    let journal = store_options(&config, &address).map(|options| Store::load(&options)).unwrap_or_default();
    let (legacy, _) = unfinished_work(&journal);
    let left =
        restore_all(&actuator, Clock::wall(), scope, registry.families, legacy.records(), &BTreeSet::new())
            .await?;
    if scope == RestoreScope::All {
        remains::list(&*libvirt, None).await.iter().for_each(|line| tracing::warn!("{line}"));
    }
    ensure!(left.is_empty(), "not back yet, try again later: {}", left.join("; "));
    Ok(())
}
