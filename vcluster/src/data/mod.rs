//! Data sets: large inputs that nodes read on demand, as read-only disks.
//!
//! ```text
//! file ─> nbdkit with filters, as the user ─TLS─> nbdkit with a cache, on each host ─socket─> qemu ─> /data/NAME
//! ```
//!
//! Only the user's own process opens the file, so nobody gets what she may not read. The socket has the same path on every host.

mod erofs;
pub mod nbdkit;

use crate::error::{Error, Result};
use crate::image::Digest;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

/// The name of the file with [`psk`].
pub const PSK: &str = "data.psk";
/// The identity that goes with the key.
const IDENTITY: &str = "node";

/// One data set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSet {
    /// Nodes have it as /data/NAME.
    pub name: String,
    /// Its size after all filters.
    pub bytes: u64,
    /// It is a file system, which nodes mount.
    pub mount: bool,
    /// Only for its user's programs.
    pub origin: Option<Origin>,
}

/// What a data set is made of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// An absolute path.
    pub file: PathBuf,
    /// Its size and time of modification when the job was started.
    pub stamp: String,
    /// nbdkit's filters, from the file onwards.
    pub filters: Vec<String>,
    /// Their parameters, as `KEY=VALUE`.
    pub parameters: Vec<String>,
}

/// Where a cluster's data sets are served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Servers {
    /// One for each set.
    pub addresses: Vec<SocketAddr>,
    /// The record's revision when they were announced. It tells them from earlier ones at the same addresses.
    pub revision: u64,
}

/// What a record says about its cluster's data sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Data {
    /// As they were requested.
    pub sets: Vec<DataSet>,
    /// Where they are served.
    pub servers: Servers,
    /// A host cannot read them, so a node that needs them stands still.
    #[serde(rename = "starved")]
    pub is_starved: bool,
}

/// How users serve data sets on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The address at which other hosts reach it.
    pub address: IpAddr,
    /// The first and the last port.
    pub ports: [u16; 2],
    /// The filters that the admin has listed.
    pub filters: Vec<String>,
}

/// Validates the names and sizes of a cluster's data sets.
///
/// # Errors
/// States the rule that is broken.
pub fn check(sets: &[DataSet]) -> Result<()> {
    let is_name = |name: &str| {
        (1..=255).contains(&name.len())
            && name.trim() == name
            && !matches!(name, "." | "..")
            && !name.contains(|c: char| c == '/' || c.is_control())
    };
    let rules = [
        (sets.len() <= 8, "a cluster has at most 8 data sets"),
        (
            sets.iter().all(|it| is_name(&it.name)),
            "the name of a data set must be a plain file name; give it one with name=",
        ),
        (
            (0..sets.len()).all(|at| sets[..at].iter().all(|it| it.name != sets[at].name)),
            "two data sets have the same name; give one another with name=",
        ),
        (sets.iter().all(|it| (1..=erofs::MAX_BYTES).contains(&it.bytes)), "a data set has 1 byte to 15 TiB"),
        // The record has to fit into an answer.
        (
            serde_json::to_vec(sets).is_ok_and(|json| json.len() <= 8192),
            "the paths and options of the data sets exceed 8 KiB",
        ),
    ];
    rules.iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, rule)| Err(Error::BadRequest(rule)))
}

/// The key for TLS, in the format of GnuTLS's psktool. It follows from the cluster's private key, which its user and its hosts have.
pub fn psk(key: &str) -> String {
    format!("{IDENTITY}:{}\n", Digest(Sha256::digest(format!("data sets {key}")).into()))
}

/// The socket of a cache, in its cluster's runtime directory. systemd/trimtab-vc.apparmor names it, too.
pub(crate) fn socket(dir: &Path, index: usize) -> PathBuf {
    dir.join(format!("data{index}.sock"))
}

/// What image/rc needs: the names, and the file system that shows each plain set as a file.
pub(crate) fn boot_files(sets: &[DataSet]) -> Vec<(String, Vec<u8>)> {
    let names: String = sets.iter().map(|it| format!("{}\n", it.name)).collect();
    let plain = sets.iter().enumerate().filter(|(_, it)| !it.mount);
    let covers = plain.map(|(index, it)| (format!("data{index}"), erofs::cover(it.bytes)));
    covers.chain((!sets.is_empty()).then(|| ("data".to_owned(), names.into_bytes()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_inside_the_directory_and_on_its_line() {
        let set = |name: &str| DataSet { name: name.to_owned(), bytes: 1, mount: false, origin: None };
        assert!(check(&[set("Größe 1.h5"), set("-x")]).is_ok());
        for name in ["", "..", "a/b", "a\nb", " a", "x"] {
            assert!(check(&[set("x"), set(name)]).is_err(), "{name:?}");
        }
    }
}
