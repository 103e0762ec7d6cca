//! An in-memory libvirt for unit tests and benchmarks. It records all writes and can inject faults: hung guests, rejected writes, a lost
//! connection, and an admin who changes knobs.

use super::events::EventSet;
use super::held::Change;
use super::lookups::{Listed, Network};
use super::moving::{Act, Activity, DomainStatus, Migration};
use super::{Found, GuestRef, GuestStats, Hypervisor, LibvirtError, LibvirtEvent, Metadata};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_cluster::safety::Pool;
use trimtab_cluster::transfer::Progress;
use trimtab_tuner::control::placement::{EMULATOR, iothread, vcpu};
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::GuestState;

/// One guest of the fake.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FakeGuest {
    /// Name.
    pub name: String,
    /// Current knob values.
    pub knobs: BTreeMap<Knob, KnobValue>,
    /// Its bulk statistics; the name and ID are filled in.
    pub stats: GuestStats,
    /// Elements of its live metadata.
    pub metadata: Metadata,
    /// A job is active.
    pub job: bool,
    /// Its run state, as migrations see it.
    pub activity: Activity,
    /// It has a persistent definition.
    pub persistent: bool,
    /// It starts when the host boots.
    pub autostart: bool,
    /// How long migrating it takes.
    pub copying: Duration,
    /// The statistics of its migration.
    pub progress: Progress,
    /// qemu does not answer: calls time out, bulk statistics come without disks.
    pub hung: bool,
    /// Writes time out.
    pub lose_writes: bool,
    /// Writes that time out still take effect.
    pub writes_land: bool,
    /// Every write is refused with this text.
    pub refuse_writes: Option<String>,
}

impl FakeGuest {
    /// A running guest with `vcpus` vCPUs and one IOThread, all allowed on `host_cpus` CPUs, shares 1024, one disk.
    pub fn new(name: &str, vcpus: u32, host_cpus: u32) -> Self {
        let all = KnobValue::Cpus(CpuSet::first(host_cpus));
        let affinities = (0..vcpus).map(vcpu).chain([EMULATOR, iothread(1)]).map(|knob| (knob, all.clone()));
        let stats = GuestStats {
            state: GuestState::Running,
            blocks: Some(vec![trimtab_tuner::sample::BlockSample {
                name: "vda".to_owned(),
                ..Default::default()
            }]),
            nets: Some(Vec::new()),
            balloon_kib: Some(131_072),
            ..GuestStats::default()
        };
        let knobs = affinities.chain([(SHARES, KnobValue::Number(1024))]).collect();
        Self { name: name.to_owned(), knobs, stats, ..Self::default() }
    }
}

/// A write that reached the fake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FakeWrite {
    /// The guest.
    pub guest: GuestId,
    /// The knob that was written.
    pub knob: Knob,
    /// The new value.
    pub value: KnobValue,
}

/// What a fake host has besides its running guests.
#[derive(Clone, Debug, Default)]
pub struct FakeStock {
    /// The `<devices>` of guests. One that does not run is shut off.
    pub devices: BTreeMap<GuestId, String>,
    /// The guests that have snapshots, checkpoints or a managed save.
    pub listed: BTreeMap<Listed, Vec<GuestId>>,
    /// Its pools.
    pub pools: Vec<Pool>,
    /// Its networks.
    pub networks: Vec<Network>,
}

#[derive(Debug, Default)]
struct World {
    guests: BTreeMap<GuestId, FakeGuest>,
    writes: Vec<FakeWrite>,
    away: Option<String>,
    stock: FakeStock,
    /// Other hosts, by their address.
    hosts: BTreeMap<String, FakeHypervisor>,
}

#[derive(Debug, Default)]
struct Shared {
    world: Mutex<World>,
    events: EventSet,
}

/// libvirt in memory. A clone is another handle on the same host.
#[derive(Clone, Debug, Default)]
pub struct FakeHypervisor(Arc<Shared>);

/// How long a call to a hung guest takes to fail, so that tests are quick.
const HUNG_TIMEOUT: Duration = Duration::from_millis(20);

impl FakeHypervisor {
    /// A connected host without guests: `Connected` is the first event.
    pub fn new() -> Self {
        let fake = Self::default();
        fake.0.events.push(LibvirtEvent::Connected);
        fake
    }

    /// Reads or changes the host's definitions and pools.
    pub fn stock<T>(&self, with: impl FnOnce(&mut FakeStock) -> T) -> T {
        with(&mut self.world().stock)
    }

    /// A host with `count` guests `g0`, `g1`, ... of `vcpus` vCPUs each.
    pub fn with_guests(count: u8, vcpus: u32, host_cpus: u32) -> Self {
        let fake = Self::new();
        for n in 0..count {
            fake.add(Self::id(n), FakeGuest::new(&format!("g{n}"), vcpus, host_cpus));
        }
        fake
    }

    /// The identity of guest number `n` of `with_guests`.
    pub fn id(n: u8) -> GuestId {
        GuestId([n; 16])
    }

    /// A guest appears.
    pub fn add(&self, id: GuestId, guest: FakeGuest) {
        self.world().guests.insert(id, guest);
        self.0.events.push(LibvirtEvent::Lifecycle(id));
    }

    /// A guest disappears.
    pub fn remove(&self, id: GuestId) {
        self.world().guests.remove(&id);
        self.0.events.push(LibvirtEvent::Lifecycle(id));
    }

    /// An admin turns a knob (`virsh vcpupin` and the like).
    pub fn admin_sets(&self, id: GuestId, knob: Knob, value: KnobValue) {
        self.edit(id, |guest| drop(guest.knobs.insert(knob, value)));
        self.0.events.push(LibvirtEvent::Tunable(id));
    }

    /// Change anything about a guest without an event; nothing if there is no such guest.
    pub fn edit(&self, id: GuestId, change: impl FnOnce(&mut FakeGuest)) {
        if let Some(guest) = self.world().guests.get_mut(&id) {
            change(guest);
        }
    }

    /// A copy of a guest as it is now.
    pub fn guest(&self, id: GuestId) -> Option<FakeGuest> {
        self.world().guests.get(&id).cloned()
    }

    /// Simulates a disconnect with this reason, or a reconnect for `None`.
    pub fn set_away(&self, why: Option<&str>) {
        self.world().away = why.map(str::to_owned);
        self.0.events.push(match why {
            Some(why) => LibvirtEvent::Disconnected(why.to_owned()),
            None => LibvirtEvent::Connected,
        });
    }

    /// Makes `other` a migration destination at `uri`.
    pub fn connect(&self, uri: &str, other: &Self) {
        self.world().hosts.insert(uri.to_owned(), other.clone());
    }

    /// Writes so far, in order.
    pub fn writes(&self) -> Vec<FakeWrite> {
        self.world().writes.clone()
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.0.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The start of every call: fails while libvirt is disconnected.
    fn check_connected(&self) -> Result<(), LibvirtError> {
        self.world().away.clone().map_or(Ok(()), |why| Err(LibvirtError::Away(why)))
    }

    /// A call about one guest.
    async fn about<T>(
        &self,
        call: &'static str,
        id: GuestId,
        answer: impl FnOnce(&mut World, GuestId) -> Result<T, LibvirtError>,
    ) -> Result<T, LibvirtError> {
        let write = call.starts_with("Set");
        self.check_connected()?;
        let subject = {
            let mut world = self.world();
            let guest = world.guests.get(&id).ok_or_else(|| LibvirtError::Gone(id.to_string()))?;
            let silent = guest.hung || (write && guest.lose_writes);
            if !silent {
                return answer(&mut world, id);
            }
            guest.name.clone()
        };
        tokio::time::sleep(HUNG_TIMEOUT).await;
        Err(LibvirtError::Timeout { call, subject, timeout_ms: HUNG_TIMEOUT.as_millis() as u64 })
    }
}

impl World {
    fn read<T>(&self, id: GuestId, what: impl FnOnce(&FakeGuest) -> T) -> Result<T, LibvirtError> {
        self.guests.get(&id).map(what).ok_or_else(|| LibvirtError::Gone(id.to_string()))
    }
}

impl Hypervisor for FakeHypervisor {
    async fn guests(&self) -> Result<Vec<GuestRef>, LibvirtError> {
        self.check_connected()?;
        Ok(self
            .world()
            .guests
            .iter()
            .map(|(&id, guest)| GuestRef { id, name: guest.name.clone(), pid: None })
            .collect())
    }

    async fn bulk_stats(&self) -> Result<Vec<GuestStats>, LibvirtError> {
        self.check_connected()?;
        let world = self.world();
        let stats = world.guests.iter().map(|(&id, guest)| {
            let blocks = guest.stats.blocks.clone().filter(|_| !guest.hung);
            GuestStats { name: guest.name.clone(), id: Some(id), blocks, ..guest.stats.clone() }
        });
        Ok(stats.collect())
    }

    async fn knobs(&self, id: GuestId) -> Result<BTreeMap<Knob, KnobValue>, LibvirtError> {
        self.about("GetVcpuPinInfo", id, |world, id| world.read(id, |guest| guest.knobs.clone())).await
    }

    async fn set_knob(&self, change: &Change, _found: &Found) -> Result<(), LibvirtError> {
        let (id, knob, value) = (change.step().guest, change.step().knob, change.step().to.clone());
        let written = |world: &mut World| {
            if let Some(guest) = world.guests.get_mut(&id) {
                guest.knobs.insert(knob, value.clone());
                world.writes.push(FakeWrite { guest: id, knob, value: value.clone() });
            }
        };
        let call = "SetKnob";
        let result = self
            .about(call, id, |world, id| {
                let (name, refuse, known) = world
                    .read(id, |g| (g.name.clone(), g.refuse_writes.clone(), g.knobs.contains_key(&knob)))?;
                let text = refuse.or_else(|| (!known).then(|| format!("no {knob}")));
                if let Some(text) = text {
                    return Err(LibvirtError::Refused { call, subject: name, text });
                }
                written(world);
                Ok(())
            })
            .await;
        if result.is_ok() {
            self.0.events.push(LibvirtEvent::Tunable(id));
        } else if self.world().guests.get(&id).is_some_and(|guest| guest.writes_land) {
            written(&mut self.world());
        }
        result
    }

    async fn shift_period(&self, id: GuestId, _ms: i64) -> Result<(), LibvirtError> {
        self.about("SetSchedulerParameters", id, |world, id| world.read(id, |_| ())).await
    }

    async fn metadata(&self, id: GuestId) -> Result<Metadata, LibvirtError> {
        self.about("GetXMLDesc", id, |world, id| world.read(id, |guest| guest.metadata.clone())).await
    }

    async fn set_held(&self, id: GuestId, xml: &str) -> Result<(), LibvirtError> {
        let set = |world: &mut World, id| {
            let guest = world.guests.get_mut(&id).ok_or_else(|| LibvirtError::Gone(id.to_string()))?;
            match guest.refuse_writes.clone() {
                Some(text) => {
                    Err(LibvirtError::Refused { call: "SetMetadata", subject: guest.name.clone(), text })
                }
                None => {
                    guest.metadata.held = Some(xml.to_owned());
                    Ok(())
                }
            }
        };
        self.about("SetMetadata", id, set).await?;
        self.0.events.push(LibvirtEvent::Metadata(id));
        Ok(())
    }

    async fn job_active(&self, id: GuestId) -> Result<bool, LibvirtError> {
        self.about("GetJobStats", id, |world, id| world.read(id, |guest| guest.job)).await
    }

    async fn polled_ns(&self, id: GuestId) -> Result<Option<u64>, LibvirtError> {
        self.about("GetStats", id, |world, id| world.read(id, |_| None)).await
    }

    async fn domain_status(&self, id: GuestId) -> Result<Option<DomainStatus>, LibvirtError> {
        self.check_connected()?;
        let found = |guest: &FakeGuest| DomainStatus {
            domain: 1,
            activity: guest.activity,
            busy: guest.job,
            is_migrating_out: guest.job && !guest.copying.is_zero(),
            progress: guest.progress,
            persistent: guest.persistent,
            autostart: guest.autostart,
            mark: guest.metadata.mark,
        };
        Ok(self.world().guests.get(&id).map(found))
    }

    async fn migrate(&self, id: GuestId, migration: &Migration) -> Result<(), LibvirtError> {
        self.check_connected()?;
        let target = self.world().hosts.get(&migration.uri).cloned();
        let there = target.ok_or_else(|| LibvirtError::Away(migration.uri.clone()))?;
        let mut guest = self.guest(id).ok_or_else(|| LibvirtError::Gone(id.to_string()))?;
        let end = tokio::time::Instant::now() + guest.copying;
        while tokio::time::Instant::now() < end {
            tokio::time::sleep(Duration::from_millis(100)).await;
            guest = self.guest(id).ok_or_else(|| LibvirtError::Gone(id.to_string()))?;
            if guest.copying.is_zero() {
                let (call, subject, text) = ("MigrateToURI3", guest.name, "aborted".to_owned());
                return Err(LibvirtError::Refused { call, subject, text });
            }
        }
        there.add(id, FakeGuest { activity: Activity::PausedByUser, autostart: false, ..guest });
        self.remove(id);
        Ok(())
    }

    async fn act(&self, id: GuestId, act: Act) -> Result<(), LibvirtError> {
        self.check_connected()?;
        let change = |guest: &mut FakeGuest| match act {
            Act::Mark(mark) => guest.metadata.mark = mark,
            Act::Resume => guest.activity = Activity::Running,
            Act::Pause => guest.activity = Activity::PausedByUser,
            Act::Autostart => guest.autostart = true,
            Act::Abort => (guest.copying, guest.job) = (Duration::ZERO, false),
            Act::PauseForCopy => guest.activity = Activity::PausedByMigration,
            Act::Destroy | Act::Undefine | Act::Downtime(_) => {}
        };
        self.edit(id, change);
        if act == Act::Destroy {
            self.remove(id);
        }
        Ok(())
    }

    async fn may_act(&self) -> bool {
        true
    }

    async fn next_event(&self) -> LibvirtEvent {
        self.0.events.next().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn two_hundred_guests_one_of_them_hung() {
        let fake = FakeHypervisor::with_guests(200, 4, 8);
        let hung = FakeHypervisor::id(7);
        fake.edit(hung, |guest| guest.hung = true);
        assert_eq!(fake.guests().await.unwrap().len(), 200);
        let stats = fake.bulk_stats().await.unwrap();
        let without_disks: Vec<_> = stats.iter().filter(|s| s.blocks.is_none()).map(|s| s.id).collect();
        assert_eq!((stats.len(), without_disks), (200, vec![Some(hung)]));
        assert!(matches!(fake.knobs(hung).await, Err(LibvirtError::Timeout { .. })));
        assert_eq!(fake.knobs(FakeHypervisor::id(8)).await.unwrap().len(), 7);
    }

    #[tokio::test]
    async fn the_admin_is_seen_and_writes_are_recorded() {
        let fake = FakeHypervisor::with_guests(1, 1, 2);
        let id = FakeHypervisor::id(0);
        assert_eq!(fake.next_event().await, LibvirtEvent::Connected);
        assert_eq!(fake.next_event().await, LibvirtEvent::Lifecycle(id));
        let value = KnobValue::Number(7);
        fake.admin_sets(id, SHARES, value.clone());
        assert_eq!(fake.next_event().await, LibvirtEvent::Tunable(id));
        assert_eq!(fake.writes(), []);
        fake.set_away(Some("cut"));
        assert!(matches!(fake.guests().await, Err(LibvirtError::Away(why)) if why == "cut"));
    }
}
