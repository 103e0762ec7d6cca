//! The source's report: the inventory of one of this host's guests.

use super::domain::{Domain, layer};
use super::poison::SAFE_QEMU;
use super::{Inspector, Result, explain, files, servers};
use crate::libvirt::disks;
use crate::libvirt::lookups::{Listed, Lookups};
use std::path::Path;
use std::time::Duration;
use trimtab_base::units::GuestId;
use trimtab_client::host::host_cpu;
use trimtab_cluster::domain::Conditions;
use trimtab_cluster::migration::Disks;
use trimtab_cluster::safety::{Disk, Inventory, Role, Source, Tie};
use trimtab_tuner::rules;

/// A guest tells no sizes while another query has its monitor, so it is asked this often, with this pause.
const SIZE_TRIES: (u32, Duration) = (8, Duration::from_millis(150));

/// What keeps the guest's memory from arriving whole and unread.
fn ties_of_transfer(
    domain: &Domain,
    conditions: Conditions,
    has_old_qemu: bool,
) -> impl Iterator<Item = Tie> {
    let unlimited = (conditions.is_rdma && !domain.has_hard_limit)
        .then_some("a move over RDMA needs a hard_limit for its memory: virsh memtune");
    let emulated = (!domain.is_kvm && has_old_qemu)
        .then_some("it is emulated by a qemu that may be older than 10.0, and could lose some of its memory");
    let all = [(None, conditions.leak), (None, unlimited), (Some("emulated"), emulated)];
    all.into_iter()
        .filter_map(|(token, why)| Some(Tie { token: token.map(str::to_owned), why: why?.to_owned() }))
}

/// Separate storage networks often use the same addresses, and of the servers that qemu itself talks to, only Ceph says who it is.
fn unidentified_server(guest: &Inventory) -> Option<Tie> {
    let is_unvouched =
        |disk: &&Disk| disk.role != Role::ReadOnly && !guest.allowed.contains(&format!("disk:{}", disk.name));
    let mut sources = guest
        .disks
        .iter()
        .filter(is_unvouched)
        .flat_map(|disk| &disk.chain)
        .chain(&guest.nvram)
        .map(|it| &it.source);
    let source = sources.find(|it| matches!(it, Source::Network(image, _) if !image.starts_with("rbd ")))?;
    let why = format!(
        "its disk {source} is known only by an address, at which another host may reach another server: see NBD in FAULTS.md"
    );
    Some(Tie { token: Some("server-address".to_owned()), why })
}

impl<L: Lookups> Inspector<L> {
    /// Everything that a running guest has. Also returns what its XML said, for [`Self::is_unchanged`].
    ///
    /// # Errors
    /// libvirt or a file system does not answer, or the guest has ended.
    pub async fn inventory(&self, guest: GuestId, conditions: Conditions) -> Result<(Inventory, Domain)> {
        let domain = self.domain(guest).await?.filter(|it| it.run.is_some()).ok_or("it has ended")?;
        let (libvirt, qemu) = self.libvirt.versions().await.map_err(explain)?;
        let cpu = domain.has_host_cpu.then(host_cpu);
        let mut it = Inventory { guest, setting: conditions.disks, libvirt, cpu, ..domain.inventory.clone() };
        it.has_old_qemu = self.has_old_qemu(&domain, qemu).await;
        it.allowed.extend(self.allowed_by_rules(&domain));
        it.ties.extend(self.bookkeeping(guest).await?);
        it.ties.extend(self.poisoned(&domain, qemu).await);
        it.ties.extend(ties_of_transfer(&domain, conditions, it.has_old_qemu));
        for disk in it.disks.iter_mut().filter(|disk| disk.role == Role::Defined) {
            self.complete_chain(disk).await?;
        }
        it.ties.extend(unidentified_server(&it));
        // With this token no monitor is pinged, since a ping that a firewall drops takes seconds.
        let compares_ceph = !it.allowed.contains("ceph-address");
        it.fsids.retain(|_, _| compares_ceph);
        for layer in
            it.disks.iter_mut().flat_map(|disk| &mut disk.chain).chain(&mut it.nvram).chain(&mut it.tpm)
        {
            layer.sight = self.sight(&layer.source).await?;
            if compares_ceph {
                servers::add_fsid(&mut it.fsids, &layer.source, &layer.sight).await?;
            }
        }
        it.exports =
            it.written().filter_map(|it| Some((it.source.clone(), servers::export(&it.sight)?))).collect();
        // An image in another format may name a backing file.
        for image in it.disks.iter().filter(|disk| disk.format == "raw").filter_map(|disk| disk.chain.first())
        {
            if let Some(medium) = it.media.get_mut(&image.source) {
                medium.digest = self.digest(&image.source, &image.sight).await?;
            }
        }
        it.needs = self.presences(&it.needs).await?;
        if conditions.disks == Disks::Copied {
            self.measure(&mut it).await?;
        }
        self.restrict(&mut it).await?;
        if !it.fits_frame() {
            let why =
                "it has too many images to describe to another host: shorten its chains with virsh blockpull"
                    .to_owned();
            it.ties.push(Tie { token: None, why });
        }
        Ok((it, domain))
    }

    /// One guest's sda is a CD, and the next one's is its root disk. So no rule vouches for a disk that is written.
    fn allowed_by_rules(&self, domain: &Domain) -> Vec<String> {
        let (rules, Inventory { name, disks, .. }) = (self.rules.borrow(), &domain.inventory);
        let name = rules::name_to_match(name, domain.is_named_by_user);
        let is_written =
            |name: &str| disks.iter().any(|disk| disk.name == name && disk.role != Role::ReadOnly);
        let tokens = rules.values().filter(|rule| rule.guests.matches(name)).flat_map(|rule| &rule.allow);
        tokens.filter(|token| !token.strip_prefix("disk:").is_some_and(is_written)).cloned().collect()
    }

    /// Rules out what this host alone can tell to be unsafe. It does so in the inventory, because the target creates its copies
    /// before the source hears its verdict.
    async fn restrict(&self, it: &mut Inventory) -> Result<()> {
        for disk in it.disks.iter_mut().filter(|disk| disk.role != Role::ReadOnly) {
            let Some(top) = disk.chain.first() else { continue };
            let Some(path) = self.path(&top.source).await? else { continue };
            // The token says that the disk is shared.
            if top.sight.mount().is_none() && disks::is_internal(&path) {
                it.allowed.remove(&format!("disk:{}", disk.name));
            }
            let Some(mount) = top.sight.mount().filter(|_| disk.role == Role::Writable) else { continue };
            if !mount.is_local() {
                disk.role =
                    Role::Special(format!("on a file system that may be missing there ({})", mount.kind));
            } else if files::is_exported(&path).await? {
                disk.role = Role::Special("in an NFS export that may not be mounted there".to_owned());
            }
        }
        Ok(())
    }

    /// Checks that nobody has changed a guest since its inventory was taken. Once the migration runs, libvirt lets nobody.
    ///
    /// # Errors
    /// It has changed, or libvirt does not answer.
    pub async fn is_unchanged(&self, judged: &Inventory, before: &Domain) -> Result<()> {
        let ties = self.bookkeeping(judged.guest).await?;
        let is_same = ties.iter().all(|tie| judged.ties.contains(tie))
            && self.domain(judged.guest).await?.as_ref() == Some(before);
        if is_same { Ok(()) } else { Err("it was changed while it was checked".to_owned()) }
    }

    /// What libvirt records about a guest beside its XML, and drops or refuses in a migration.
    async fn bookkeeping(&self, guest: GuestId) -> Result<Vec<Tie>> {
        let mut ties = Vec::new();
        for (which, token, why) in [
            (Listed::WithSnapshots, None, "libvirt moves no guest that has snapshots"),
            (
                Listed::WithCheckpoints,
                Some("checkpoints"),
                "its backup checkpoints would be lost, and its next backup would have to be a full one",
            ),
        ] {
            if self.libvirt.list(which).await.map_err(explain)?.contains(&guest) {
                ties.push(Tie { token: token.map(str::to_owned), why: why.to_owned() });
            }
        }
        Ok(ties)
    }

    async fn poisoned(&self, domain: &Domain, qemu: u64) -> Option<Tie> {
        let kib = self.poison.lock().await.threatens(Path::new("/"), self.started(domain))?;
        let is_safe = domain.is_kvm && qemu >= SAFE_QEMU && self.runs_installed_qemu(domain);
        let why = format!(
            "{kib} KiB of this host's memory are poisoned, and its qemu would crash if it had to copy them: shut it down instead"
        );
        (!is_safe).then(|| Tie { token: Some("poisoned-memory".to_owned()), why })
    }

    /// Adds the backing files of a disk that qemu has not opened, which its XML need not list.
    async fn complete_chain(&self, disk: &mut Disk) -> Result<()> {
        let [top] = &disk.chain[..] else { return Ok(()) };
        let Some(path) = self.path(&top.source).await?.filter(|_| disk.format != "raw") else {
            return Ok(());
        };
        let unread = || {
            vec![Source::Other(format!(
                "whatever backing file {path} has, which only a storage pool can tell"
            ))]
        };
        let found = self
            .backing_files(&path)
            .await?
            .map_or_else(unread, |all| all.into_iter().map(Source::File).collect());
        disk.chain.extend(found.into_iter().map(layer));
        Ok(())
    }

    /// Fills in the sizes of the disks that could be copied.
    async fn measure(&self, it: &mut Inventory) -> Result<()> {
        for _ in 0..SIZE_TRIES.0 {
            let is_open = |disk: &Disk| disk.role == Role::Writable && disk.capacity_bytes.is_none();
            if !it.disks.iter().any(is_open) {
                break;
            }
            let mut sizes = self.libvirt.disk_sizes(it.guest).await.map_err(explain)?;
            for disk in it.disks.iter_mut().filter(|disk| is_open(disk)) {
                let size = sizes.remove(&disk.name).unwrap_or_default();
                (disk.capacity_bytes, disk.used_bytes) = (size.capacity_bytes, size.used_bytes);
            }
            if it.disks.iter().any(is_open) {
                tokio::time::sleep(SIZE_TRIES.1).await;
            }
        }
        Ok(())
    }
}
