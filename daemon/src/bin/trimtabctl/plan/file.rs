//! Reads the cluster file of `plan --from`. CPU is in cores, memory in GiB.

use crate::exit::{Failure, Kind};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use toml::Spanned;
use trimtab_cli::toml_file::{self, FileError};
use trimtab_cluster::plan::names::{self, Lookup};
use trimtab_cluster::plan::{Constraints, Guest, Hold, Host};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterFile {
    #[serde(default)]
    host: Vec<HostRow>,
    #[serde(default)]
    guest: Vec<GuestRow>,
    #[serde(default)]
    cluster: Settings,
    /// `expect` and `load` are used by test fixtures and ignored here.
    #[serde(rename = "expect")]
    _expect: Option<IgnoredAny>,
    #[serde(rename = "load")]
    _load: Option<IgnoredAny>,
}

/// The supported keys of the daemon's `[cluster]` section.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    memory_factor: Option<Spanned<f64>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HostRow {
    name: Spanned<String>,
    /// Cores; omitted if unknown.
    cpus: Option<Spanned<f64>>,
    /// GiB; omitted if unknown.
    mem: Option<Spanned<f64>>,
    /// The host is being evacuated.
    #[serde(default)]
    cordoned: bool,
    /// The host accepts no guests and keeps its own.
    #[serde(default)]
    closed: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GuestRow {
    name: Spanned<String>,
    host: Spanned<String>,
    /// CPU demand in cores.
    cpu: Spanned<f64>,
    /// GiB.
    mem: Spanned<f64>,
    #[serde(default)]
    only: Vec<String>,
    apart: Option<String>,
    together: Option<String>,
    #[serde(default)]
    stay: bool,
    /// Who has undone a move by Trimtab.
    moved_back_by: Option<String>,
}

/// The size limit of the file: enough for 100,000 guests.
const MAX_BYTES: u64 = 8 << 20;

/// Reads the file.
///
/// # Errors
/// The first error, with file, line, column and key.
pub(super) fn read(path: &Path) -> Result<Vec<Host>, Failure> {
    let bad = |error: FileError| Failure { kind: Kind::Usage, message: error.to_string() };
    let text = trimtab_cli::file::read_to_string(path, MAX_BYTES)
        .map_err(|error| bad(FileError::file(path, format!("cannot be read: {error}"))))?;
    hosts(&toml_file::parse(path, &text).map_err(bad)?)
        .map_err(|Wrong { offset, what }| bad(FileError::at_offset(path, &text, offset, &what)))
}

/// What is wrong at a byte of the text.
struct Wrong {
    offset: usize,
    what: String,
}

impl Wrong {
    fn at<T>(value: &Spanned<T>, what: impl Display) -> Self {
        Self { offset: value.span().start, what: what.to_string() }
    }
}

fn hosts(file: &ClusterFile) -> Result<Vec<Host>, Wrong> {
    let mut guests: BTreeMap<&str, Vec<Guest>> = BTreeMap::new();
    for row in &file.host {
        if guests.insert(row.name.get_ref(), Vec::new()).is_some() {
            return Err(Wrong::at(&row.name, format!("there are two hosts '{}'", row.name.get_ref())));
        }
    }
    let mut names = BTreeMap::new();
    for row in &file.guest {
        if names.insert(row.name.get_ref(), ()).is_some() {
            return Err(Wrong::at(&row.name, format!("there are two guests '{}'", row.name.get_ref())));
        }
        let name = row.host.get_ref();
        let host = match names::find(name, file.host.iter().map(|host| host.name.get_ref().as_str())) {
            Lookup::One(host) => &file.host[host],
            Lookup::Ambiguous => {
                return Err(Wrong::at(&row.host, format!("several hosts are called '{name}'")));
            }
            Lookup::NotFound => return Err(Wrong::at(&row.host, format!("there is no host '{name}'"))),
        };
        guests.entry(host.name.get_ref()).or_default().push(guest(row)?);
    }
    let factor = file.cluster.memory_factor.as_ref().map(factor).transpose()?.unwrap_or(1.0);
    let mut hosts = Vec::new();
    for row in &file.host {
        let cores = row.cpus.as_ref().map(positive).transpose()?;
        let memory = row.mem.as_ref().map(mib).transpose()?.map(|mib| (mib as f64 * factor).round() as u64);
        let guests = guests.remove(row.name.get_ref().as_str()).unwrap_or_default();
        let mut host = Host::new(row.name.get_ref().clone(), cores, memory, guests);
        host.summary.overcommit_percent = ((factor - 1.0) * 100.0).round() as u16;
        if row.cordoned {
            host.evacuate();
        } else if row.closed {
            host.cordon();
        }
        hosts.push(host);
    }
    Ok(hosts)
}

fn guest(row: &GuestRow) -> Result<Guest, Wrong> {
    let cores = *row.cpu.get_ref();
    if !(0.0..=1e6).contains(&cores) {
        return Err(Wrong::at(&row.cpu, format!("{cores} is not a valid number of cores")));
    }
    Ok(Guest {
        name: row.name.get_ref().clone(),
        cores,
        memory_mib: mib(&row.mem)?,
        used_mib: None,
        disks_mib: 0,
        rules: Constraints {
            only: row.only.clone(),
            // Generated files have an empty label for "none".
            apart: row.apart.clone().filter(|label| !label.is_empty()),
            together: row.together.clone().filter(|label| !label.is_empty()),
            stay: row.stay,
            ..Constraints::default()
        },
        hold: row.moved_back_by.as_ref().map(|_| Hold::MovedByOther),
    })
}

fn positive(value: &Spanned<f64>) -> Result<f64, Wrong> {
    let number = *value.get_ref();
    // An unknown size is omitted, not given as 0.
    match number {
        1e9.. => Err(Wrong::at(value, format!("{number} is too large: CPU is in cores, memory in GiB"))),
        _ if number > 0.0 => Ok(number),
        _ => Err(Wrong::at(value, format!("{number} is not more than 0"))),
    }
}

/// Checks `memory_factor` against the same range as the daemon does.
fn factor(value: &Spanned<f64>) -> Result<f64, Wrong> {
    let number = *value.get_ref();
    let range = 1.0..=10.0;
    if range.contains(&number) {
        Ok(number)
    } else {
        Err(Wrong::at(value, format!("{number} is not from 1 to 10")))
    }
}

fn mib(gib: &Spanned<f64>) -> Result<u64, Wrong> {
    positive(gib).map(|gib| (gib * 1024.0).round() as u64)
}
