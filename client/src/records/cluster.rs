//! The D-Bus dictionaries of the cluster interfaces. Unknown keys are ignored, so that an
//! older `trimtabctl` reads a newer daemon; an absent value is a missing key.

use super::define::{as_rfc3339, record};
use zbus::{DeserializeDict, SerializeDict, Type};

/// Properties of the cluster (`org.trimtab1.Cluster`).
#[derive(Clone, Debug, Default, PartialEq, Eq, SerializeDict, DeserializeDict, Type)]
#[zbus(signature = "a{sv}", rename_all = "PascalCase")]
pub struct ClusterRecord {
    /// `alone`, `ok`, or why the other hosts cannot be reached.
    pub state: String,
    /// This host's cluster address.
    pub address: Option<String>,
    /// Whether it takes guests: `open`, `cordoned` or `evacuating`.
    pub admission: String,
    /// Why it takes no guests, if a reason is known.
    pub reason: Option<String>,
}

record! {
    /// A current or past migration.
    pub struct MigrationRecord {
        /// The move, the same on both hosts.
        pub id: String,
        /// The guest's name.
        pub guest: String,
        /// The source host.
        pub from: String,
        /// The target host.
        pub to: String,
        /// Why; absent where it is not known on this host.
        pub why: Option<String>,
        /// The current stage, or the outcome.
        pub state: String,
        /// When it began, milliseconds since the Unix epoch.
        #[json(serialize_with = "as_rfc3339")]
        pub began: i64,
        /// How long it took; absent while it is under way.
        pub seconds: Option<f64>,
        /// How long it was expected to take.
        pub expected_s: Option<f64>,
        /// Measured downtime, if known.
        pub downtime_s: Option<f64>,
        /// Predicted downtime.
        pub expected_downtime_s: Option<f64>,
    }
}

record! {
    /// Properties of another host (`org.trimtab1.Peer`).
    #[dbus(rename_all = "PascalCase")]
    pub struct PeerRecord {
        /// Its name.
        pub name: Option<String>,
        /// Its identity.
        pub id: String,
        /// Its cluster address.
        pub address: String,
        /// CPUs for guests.
        pub cpus: Option<f64>,
        /// CPU demand of its guests, in cores.
        pub cpus_wanted: Option<f64>,
        /// CPU wait of its guests, in cores.
        pub cpus_waiting: Option<f64>,
        /// Its memory.
        pub memory_mib: Option<u64>,
        /// Memory not assigned or promised to guests.
        pub memory_free_mib: Option<u64>,
        /// Whether it takes guests: `open`, `cordoned` or `evacuating`.
        pub admission: Option<String>,
        /// Why it takes no guests, if a reason is known.
        pub reason: Option<String>,
        /// The version of its trimtabd.
        pub version: Option<String>,
        /// The version of its protocol, if that differs from this host's. It takes no part then.
        pub other_protocol: Option<u32>,
    }
}

/// The progress of an evacuation. Wire: `a{sv}` with these names as keys.
#[derive(Clone, Debug, PartialEq, Eq, SerializeDict, DeserializeDict, Type)]
#[zbus(signature = "a{sv}")]
pub struct EvacuationRecord {
    /// Every guest has left, or the remaining ones cannot be moved for now.
    pub ended: bool,
    /// Each guest that has not left, with the reason.
    pub remaining: Vec<(String, String)>,
    /// Why `remaining` may be incomplete.
    pub error: Option<String>,
    /// The migration in progress, as text.
    pub moving: Option<String>,
    /// What stays besides running guests, one line each.
    pub left_behind: Option<Vec<String>>,
}

/// The planner's result. Wire: `a{sv}` with these names as keys.
#[derive(Clone, Debug, PartialEq, SerializeDict, DeserializeDict, Type)]
#[zbus(signature = "a{sv}")]
pub struct PlanRecord {
    /// Guests that should move, or start.
    pub moves: Vec<MoveRecord>,
    /// Each guest that stays, with the reason.
    pub stays: Vec<(String, String)>,
    /// Why there is nothing to do.
    pub why: Option<String>,
}

/// A guest that should run elsewhere. Wire: `a{sv}` with these names as keys.
#[derive(Clone, Debug, PartialEq, SerializeDict, DeserializeDict, Type)]
#[zbus(signature = "a{sv}")]
pub struct MoveRecord {
    /// Its name.
    pub guest: String,
    /// Where it runs; absent for a new one.
    pub from: Option<String>,
    /// The target host.
    pub to: String,
    /// The reason.
    pub why: String,
    /// Net reduction in CPU wait on both hosts, in cores.
    pub gain_cores: Option<f64>,
    /// Expected duration of the copy.
    pub predicted_s: Option<f64>,
    /// Predicted downtime.
    pub predicted_downtime_ms: Option<f64>,
}
