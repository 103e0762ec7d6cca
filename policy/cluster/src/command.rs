//! The admin's commands about the cluster.

use super::power::Size;
use super::summary::Admission;
use core::net::SocketAddr;

/// An admin's command that changes the cluster membership.
#[derive(Debug)]
pub enum ClusterCommand {
    /// Create a new cluster with this host as its only member.
    Init {
        /// The address to advertise to peers.
        address: SocketAddr,
    },
    /// Join an existing cluster.
    Join {
        /// The address of any member.
        to: SocketAddr,
        /// The address to advertise to peers.
        address: SocketAddr,
        /// The contents of the cluster's key file.
        keys: String,
    },
    /// Leave the cluster and delete its key.
    Leave,
    /// Perform one step of a key rotation.
    RotateKey(KeyStep),
    /// Open, cordon or evacuate this host, optionally with the admin's reason.
    Admit(Admission, Option<String>),
    /// Switch a host off or on.
    Power(PowerCommand),
}

/// A command about hosts that are, or could be, off.
#[derive(Debug)]
pub enum PowerCommand {
    /// Have this host prove that it wakes.
    Test,
    /// Wake the host of this name.
    Wake(String),
    /// Wake enough hosts for this many new guests of this size.
    WakeFor(Size, u32),
    /// Forget the host of this name.
    Forget(String),
}

/// The steps of a key rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyStep {
    /// On the first host: make the next key, if there is none.
    Make,
    /// On the other hosts: install the first host's key file, given as text.
    Take(String),
    /// On the first host: use the next key, which all others have by then.
    Use,
    /// Use the next key even though that cuts off the hosts that lack it.
    CutOff,
}
