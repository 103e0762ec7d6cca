//! Only libvirt's guests move, so all that checks a move is libvirt's to answer.

use super::{Backends, Result};
use crate::libvirt::lookups::{Definitions, DiskSize, Listed, Lookups, Network, Volume};
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;
use trimtab_cluster::safety::{DiskCopy, Need, Pool};

macro_rules! ask_libvirt {
    ($($call:ident($($argument:ident: $kind:ty),*) -> $answer:ty;)+) => {$(
        async fn $call(&self, $($argument: $kind),*) -> Result<$answer> {
            self.libvirt.$call($($argument),*).await
        }
    )+};
}

impl Lookups for Backends {
    async fn list(&self, which: Listed) -> Result<Vec<GuestId>> {
        if self.has_libvirt { self.libvirt.list(which).await } else { Ok(Vec::new()) }
    }

    ask_libvirt! {
        versions() -> (u64, u64);
        named(name: &str) -> Option<GuestId>;
        definitions(id: GuestId) -> Option<Definitions>;
        export(id: GuestId) -> String;
        disk_sizes(id: GuestId) -> BTreeMap<String, DiskSize>;
        networks() -> Vec<Network>;
        has(need: &Need) -> bool;
        pools() -> Vec<Pool>;
        refresh(pool: &str) -> ();
        volume_path(pool: &str, name: &str) -> Option<String>;
        volume(path: &str) -> Option<Volume>;
        volumes(pool: &str) -> Vec<Volume>;
        create_volume(copy: &DiskCopy) -> ();
        delete_volume(path: &str) -> ();
    }
}
