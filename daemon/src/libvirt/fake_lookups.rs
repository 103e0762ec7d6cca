//! The fake's definitions and storage pools, for unit tests. Its pools are real directories, and its images are empty files.

pub use super::fake::FakeStock;

use super::LibvirtError;
use super::fake::FakeHypervisor;
use super::lookups::{Definitions, DiskSize, Listed, Lookups, Network, Volume};
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;
use trimtab_cluster::safety::{DiskCopy, Need, Pool};

type Result<T> = std::result::Result<T, LibvirtError>;

/// The size of every disk.
const DISK_BYTES: u64 = 1 << 20;

fn refused(error: &std::io::Error) -> LibvirtError {
    LibvirtError::Refused { call: "StorageVol", subject: "host".to_owned(), text: error.to_string() }
}

impl Lookups for FakeHypervisor {
    async fn versions(&self) -> Result<(u64, u64)> {
        Ok((9_000_000, 7_002_000))
    }

    async fn list(&self, which: Listed) -> Result<Vec<GuestId>> {
        let stock = self.stock(|it| it.clone());
        let is_listed = |id: &GuestId| match which {
            Listed::All => true,
            Listed::Active | Listed::Inactive => self.guest(*id).is_some() == (which == Listed::Active),
            _ => stock.listed.get(&which).is_some_and(|all| all.contains(id)),
        };
        Ok(stock.devices.keys().copied().filter(is_listed).collect())
    }

    async fn named(&self, _: &str) -> Result<Option<GuestId>> {
        Ok(None)
    }

    async fn definitions(&self, id: GuestId) -> Result<Option<Definitions>> {
        let (run, name) = match (self.guest(id), self.stock(|it| it.devices.contains_key(&id))) {
            (Some(guest), _) => (" id='1'", guest.name),
            (None, true) => ("", "off".to_owned()),
            (None, false) => return Ok(None),
        };
        let devices = self.stock(|it| it.devices.get(&id).cloned()).unwrap_or_default();
        let current = format!(
            "<domain type='kvm'{run}><name>{name}</name><uuid>{id}</uuid><devices>{devices}</devices></domain>"
        );
        Ok(Some(Definitions { current, stored: None }))
    }

    async fn export(&self, id: GuestId) -> Result<String> {
        Ok(self.definitions(id).await?.ok_or_else(|| LibvirtError::Gone(id.to_string()))?.current)
    }

    async fn disk_sizes(&self, _: GuestId) -> Result<BTreeMap<String, DiskSize>> {
        let size = DiskSize { capacity_bytes: Some(DISK_BYTES), used_bytes: vec![DISK_BYTES] };
        Ok(["vda", "vdb"].map(|name| (name.to_owned(), size.clone())).into())
    }

    async fn networks(&self) -> Result<Vec<Network>> {
        Ok(self.stock(|it| it.networks.clone()))
    }

    async fn has(&self, _: &Need) -> Result<bool> {
        Ok(false)
    }

    async fn pools(&self) -> Result<Vec<Pool>> {
        Ok(self.stock(|it| it.pools.clone()))
    }

    async fn refresh(&self, _: &str) -> Result<()> {
        Ok(())
    }

    async fn volume_path(&self, _: &str, _: &str) -> Result<Option<String>> {
        Ok(None)
    }

    async fn volume(&self, _: &str) -> Result<Option<Volume>> {
        Ok(None)
    }

    async fn volumes(&self, _: &str) -> Result<Vec<Volume>> {
        Ok(Vec::new())
    }

    async fn create_volume(&self, copy: &DiskCopy) -> Result<()> {
        std::fs::File::create_new(&copy.path).map(drop).map_err(|error| refused(&error))
    }

    async fn delete_volume(&self, path: &str) -> Result<()> {
        std::fs::remove_file(path).map_err(|error| refused(&error))
    }
}
