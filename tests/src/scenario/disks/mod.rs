//! Whether moves cost anybody data: two hosts with storage pools, and guests that start within milliseconds.
//!
//! Must not: ask Trimtab what a guest has or where it may go. Disks are found in libvirt's definitions and read with qemu-img.

pub mod ceph;
mod hosts;
pub mod random;
mod remote;
pub(crate) mod scribe;

pub use hosts::{Evacuation, Files, Hosts, LOCAL, NBD_SERVER, ONE_NBD_SERVER};
pub use scribe::{Scribe, Work, wrong_bytes};
