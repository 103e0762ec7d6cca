//! Connection settings and timeouts for libvirt.

use crate::helper::Helper;
use std::path::PathBuf;
use std::time::Duration;
use trimtab_client::bus::Bus;

/// Four times the slowest healthy reply observed: 0.51 s for the statistics of three guests booting under TCG on two cores.
pub const READ_TIMEOUT: Duration = Duration::from_millis(2000);
/// At one sample per second, a later reply has missed its sample.
pub const BULK_TIMEOUT: Duration = Duration::from_millis(750);
/// Added per guest, because libvirt queries them one by one (observed: 1.2 s for 203 guests on two cores).
pub const BULK_TIMEOUT_PER_GUEST: Duration = Duration::from_millis(10);
/// Slightly longer than libvirt's own 30 s (QEMU_JOB_WAIT_TIME, "cannot acquire state change lock"), so that a change cannot take effect
/// after it was reported as failed.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(35);
/// One less than libvirt-dbus's default of four threads, leaving one for other clients, nudges (cheap wake-up
/// calls, see `calls`) and the reserve slot (opened when all others are stuck, see `limits`).
///
/// All clients of libvirt-dbus share its one connection to libvirtd. While five requests are under way there (`max_client_requests`),
/// libvirtd reads nothing from it, not even keep-alive replies, and after 30 s of that it closes the connection
/// (`virNetServerClientDispatchRead` in src/rpc/virnetserverclient.c). So fewer than five calls may last that long: these three, and
/// the one node that trimtab-vcd saves or restores at a time. The fifth request is for calls that end sooner.
pub const MAX_IN_FLIGHT: usize = 3;
/// Idle time after which the connection is probed, because libvirt-dbus only reconnects to a restarted libvirtd when it is called.
pub const PROBE_EVERY: Duration = Duration::from_secs(5);
/// Interval of full resyncs, which recover from events lost in an unnoticed restart of libvirtd.
pub const RESYNC_EVERY: Duration = Duration::from_secs(300);

/// Settings of the libvirt client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LibvirtConfig {
    /// The bus that libvirt-dbus is on.
    pub bus: Bus,
    /// Object path of the connection: `/org/libvirt/QEMU`.
    pub path: String,
    /// Where libvirt keeps qemu's pid files.
    pub pid_dir: PathBuf,
    /// Sets what libvirt cannot set on qemu's threads.
    pub helper: Helper,
    /// Timeout of a read. Like the other timeouts, it also applies to waiting for a call slot.
    pub read_timeout: Duration,
    /// Timeout of the bulk statistics, after which they are retried without the groups that need qemu's monitor.
    pub bulk_timeout: Duration,
    /// Timeout of a change.
    pub write_timeout: Duration,
    /// Maximum number of concurrent calls; less than libvirt-dbus's `--threads`.
    pub max_in_flight: usize,
    /// Longest silence before the link is probed.
    pub probe_every: Duration,
    /// Longest time between two `Connected` (= resync) events.
    pub resync_every: Duration,
}

impl Default for LibvirtConfig {
    fn default() -> Self {
        Self {
            bus: Bus::System,
            path: "/org/libvirt/QEMU".to_owned(),
            pid_dir: "/run/libvirt/qemu".into(),
            helper: Helper::default(),
            read_timeout: READ_TIMEOUT,
            bulk_timeout: BULK_TIMEOUT,
            write_timeout: WRITE_TIMEOUT,
            max_in_flight: MAX_IN_FLIGHT,
            probe_every: PROBE_EVERY,
            resync_every: RESYNC_EVERY,
        }
    }
}
