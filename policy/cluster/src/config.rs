//! The sections `[cluster]` and `[health]`. A key's name ends with its unit.

use super::channel;
use super::domain::Conditions;
use super::migration::Disks;
use super::transfer::Limits;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use trimtab_base::config_section;
use trimtab_base::mode::Mode;
use trimtab_base::section::check_absolute;

config_section! {
    /// Moving guests between hosts, once this host is in a cluster (`trimtabctl cluster init`).
    ClusterSection at "cluster" {
        /// What is done with the plan for this host's guests: "observe" shows it on request, "advise" also records it in
        /// the journal, "enforce" moves the guests ("Allow moves" in CLUSTER.md lists what that needs).
        mode: ClusterMode = ClusterMode::Observe;
        /// The time over which load is averaged for planning. A change takes effect at the next start.
        window_s: u32 = 300, range 60..=3_600;
        /// The URI by which this host's libvirtd reaches that of another host. `{host}` is the other host's name.
        libvirt_uri: String = "qemu+tls://{host}/system".to_owned();
        /// A `tcp://` or `rdma://` URI that sends migration traffic over a faster network, such as `tcp://{short}-ib`.
        /// `{host}` is the other host's name and `{short}` its first label. If empty, the network of `libvirt_uri` is used.
        migrate_uri: String = String::new(), check check_migrate_uri;
        /// With false, guests' memory and copied disks cross the network in clear text, and `libvirt_uri` and `migrate_uri` may
        /// be unencrypted ones. With true, a guest stays unless all of it can be encrypted (CERTIFICATES.md).
        encrypt: bool = true;
        /// The factor by which memory may be overcommitted, for sites whose guests never use all of theirs.
        memory_factor: f64 = 1.0, range 1.0..=10.0;
        /// What a move may do about disks. Whether one is shared is always found out. "shared": leave it on shared storage
        /// that libvirt recognises. "assume-shared": on any shared storage, such as BeeGFS. "copied": also copy the others,
        /// into a storage pool of the same path.
        disks: Disks = Disks::Shared;
        /// Also move guests that belong to OpenStack Nova, oVirt, OpenNebula, CloudStack or Pacemaker. Such a manager
        /// expects a guest where it left it, and starts a second copy if it is missing.
        move_managed: bool = false;
        /// A move is given up after this time for each GiB of memory and copied disks; a smaller guest counts as 2 GiB.
        deadline_s_per_gib: u32 = Limits::default().deadline_s_per_gib, range 1..=86_400;
        /// qemu throttles a guest that changes its memory faster than the link carries it, in steps of 10 %. A move is
        /// given up once that takes more than this share of the guest's time. With 0, guests are not throttled, and
        /// their writes never wait for the target.
        max_throttle_percent: u32 = Limits::default().throttle_percent, range 0..=99;
        /// A move is given up once throttling has taken this much running time from its guest.
        max_throttle_s: u32 = Limits::default().throttle_s, range 1..=86_400;
        /// The rate at which a move sends memory, and each copied disk, at most. With 0, it takes what the link gives.
        bandwidth_mib_per_s: u32 = 0, range 0..=1_000_000;
        /// The longest that qemu may stop a guest at the end of a move. It begins with 300 ms, and doubles while the move
        /// makes little progress.
        max_downtime_ms: u32 = Limits::default().downtime_ms, range 300..=10_000;
        /// The last resort of an evacuation: a guest whose move would be given up is paused until it is copied, for at most
        /// this long. The last 35 s are kept for breaking the move off. With 0, no guest is paused; nor is one whose disks are copied.
        max_pause_s: u32 = Limits::default().pause_s, range 0..=86_400;
        /// The number of connections that carry a guest's memory. With 0, a guest gets one for every 4 GiB and at most 8.
        /// It always gets one if moves are encrypted, or if its qemu, or the target's, may be older than 10.0.
        streams: u32 = Limits::default().streams, range 0..=64;
    }
}

impl ClusterSection {
    /// The settings that a guest is checked under.
    pub fn conditions(&self) -> Conditions {
        Conditions {
            disks: self.disks,
            is_rdma: self.migrate_uri.starts_with("rdma:"),
            is_clear: !self.encrypt,
            leak: channel::leak(&self.libvirt_uri, &self.migrate_uri).filter(|_| self.encrypt),
        }
    }

    /// What a move may cost.
    pub fn limits(&self) -> Limits {
        Limits {
            deadline_s_per_gib: self.deadline_s_per_gib,
            throttle_percent: self.max_throttle_percent,
            throttle_s: self.max_throttle_s,
            bandwidth_mib_per_s: Some(self.bandwidth_mib_per_s).filter(|rate| *rate > 0),
            downtime_ms: self.max_downtime_ms,
            pause_s: self.max_pause_s,
            // qemu has parallel streams only on sockets, and `channel` says why they are not encrypted.
            streams: if self.encrypt || self.conditions().is_rdma { 1 } else { self.streams },
        }
    }
}

config_section! {
    /// Signs of failing hardware (HEALTH.md).
    HealthSection at "health" {
        /// What follows from a sign: "observe" reports it, "advise" also records what should be done, "enforce" cordons
        /// the host at a weak sign and empties it at a strong one.
        mode: Mode = Mode::Observe;
        /// The directory of your own checks: programs that exit with 0 (healthy), 1 (weak sign) or 2 (strong sign).
        checks_dir: PathBuf = "/etc/trimtab/health.d".into(), check check_absolute;
        /// How often those checks run.
        checks_every_s: u32 = 60, range 1..=900;
    }
}

/// What is done with the cluster plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClusterMode {
    /// Show it on request.
    Observe,
    /// Also record it in the journal.
    Advise,
    /// Carry it out, one guest at a time.
    Enforce,
}

fn check_migrate_uri(uri: &str) -> Option<String> {
    let is_valid = uri.is_empty() || uri.starts_with("tcp://") || uri.starts_with("rdma://");
    (!is_valid).then(|| format!("'{uri}' begins neither with tcp:// nor with rdma://"))
}
