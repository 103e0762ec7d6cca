//! Finds a guest's main disk. The guest's share of a host device is only known while nearly all its I/O
//! goes to one disk.

use crate::rates::DiskRates;
use crate::sample::DiskPlace;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The decay of the usage per second, which gives a half-life of 23 s.
const DECAY: f64 = 0.03;
/// The share of all bytes that makes a disk the main one. It leaves room for a log or swap disk.
const MAIN_DISK_SHARE: f64 = 0.9;

/// A guest's disks and their recent usage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disks {
    /// The writable disks and their host devices.
    places: Arc<[DiskPlace]>,
    /// The decaying byte count of each writable disk, by target name.
    used: BTreeMap<String, f64>,
    /// The most recent rates of each disk.
    latest: BTreeMap<String, DiskRates>,
    /// The bytes per second of its main disk, and of all guests on that device, when Trimtab last limited none of them.
    pub unlimited_bps: Option<(f64, f64)>,
    /// The seconds since it last used the share that Trimtab's limit gives it.
    pub(crate) since_share_used_s: Option<f64>,
}

impl Disks {
    /// Sets the list of disks.
    pub fn set_places(&mut self, places: &Arc<[DiskPlace]>) {
        self.places = Arc::clone(places);
    }

    /// Adds the rates of a tick of `dt_s` seconds, by target name.
    pub fn update(&mut self, rates: &BTreeMap<String, DiskRates>, dt_s: f64) {
        let usage = |DiskPlace { target, .. }: &DiskPlace| {
            let before = self.used.get(target).copied().unwrap_or_default();
            Some((
                target.clone(),
                before * (1.0 - DECAY).powf(dt_s) + rates.get(target)?.bytes_per_s() * dt_s,
            ))
        };
        self.used = self.places.iter().filter_map(usage).collect();
        self.latest.clone_from(rates);
        self.since_share_used_s = self.since_share_used_s.map(|since| since + dt_s);
    }

    /// Whether it has used its share of the device within the last `seconds`.
    pub(crate) fn used_share_within(&self, seconds: f64) -> bool {
        self.since_share_used_s.is_some_and(|since| since <= seconds)
    }

    /// The most recent rates of the main disk.
    pub fn main_rates(&self) -> Option<&DiskRates> {
        self.latest.get(&self.main()?.target)
    }

    /// The names of the disks in use, if there are several and none dominates.
    pub fn names_if_several(&self) -> Option<String> {
        let used = self.used.iter().filter(|(_, used)| **used > 0.0).map(|(name, _)| name.as_str());
        let names: Vec<&str> = used.collect();
        (names.len() > 1 && self.main().is_none()).then(|| names.join(", "))
    }

    /// The disk that carries nearly all the I/O, if there is one.
    pub fn main(&self) -> Option<&DiskPlace> {
        let all: f64 = self.used.values().sum();
        if all <= 0.0 {
            return if let [only] = &*self.places { Some(only) } else { None };
        }
        let (name, _) = self.used.iter().find(|(_, used)| **used >= MAIN_DISK_SHARE * all)?;
        self.places.iter().find(|place| place.target == *name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(name: &str) -> DiskPlace {
        DiskPlace { target: name.to_owned(), device: "sda".to_owned() }
    }

    fn reading(vda: f64, vdb: f64) -> BTreeMap<String, DiskRates> {
        let rates = |read_bytes_per_s| DiskRates { read_bytes_per_s, ..DiskRates::default() };
        [("vda".to_owned(), rates(vda)), ("vdb".to_owned(), rates(vdb))].into()
    }

    #[test]
    fn a_read_only_disk_does_not_count_however_busy() {
        let mut disks = Disks::default();
        disks.set_places(&[place("vda")].into());
        disks.update(&reading(10e6, 500e6), 1.0);
        assert_eq!(disks.main_rates().map(DiskRates::bytes_per_s), Some(10e6));
    }

    #[test]
    fn a_disk_that_is_hardly_used_does_not_count() {
        let mut disks = Disks::default();
        let main = |disks: &Disks| disks.main().map(|place| place.target.clone());
        disks.set_places(&[place("vda")].into());
        assert_eq!(main(&disks).as_deref(), Some("vda"));
        disks.set_places(&[place("vda"), place("vdb")].into());
        assert_eq!(main(&disks), None, "nobody knows which one");
        let mut seconds = |n: u32, a: f64, b: f64| {
            (0..n).for_each(|_| disks.update(&reading(a, b), 1.0));
            main(&disks)
        };
        assert_eq!(seconds(10, 100e6, 1e6).as_deref(), Some("vda"));
        assert_eq!(seconds(1, 0.0, 50e6).as_deref(), Some("vda"), "for a moment");
        assert_eq!(seconds(20, 100e6, 50e6), None, "it uses both");
        assert_eq!(seconds(200, 0.0, 100e6).as_deref(), Some("vdb"));
        assert_eq!(seconds(200, 0.0, 0.0).as_deref(), Some("vdb"), "idle");
        seconds(20, 100e6, 100e6);
        assert_eq!(disks.names_if_several().as_deref(), Some("vda, vdb"));
    }
}
