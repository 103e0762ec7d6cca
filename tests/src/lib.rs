//! Support code for tests, demos and benchmarks: a [`Site`] of real libvirt hosts in namespaces.
//!
//! Live tests are in tests/live/ and begin with [`live!`]. If root or a package is missing, they print the reason and pass, unless
//! `TRIMTAB_REQUIRE_LIVE=1`. Must not: touch the machine's own libvirt, bus or guests.

pub mod apps;
pub mod browser;
pub mod demo;
pub mod kvm;
pub mod managers;
pub mod outcome;
pub mod scenario;
pub mod site;
pub mod testbed;
pub mod trimtab;
pub mod vcluster;

pub use site::{Nodes, Site};
pub use testbed::{
    Accel, Daemon, Disk, Error, Guest, GuestRates, GuestSpec, GuestStats, Host, HostSpec, Init, Missing,
    Place, Process, Result, Testbed,
};
