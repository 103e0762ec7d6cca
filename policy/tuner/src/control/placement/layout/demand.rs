//! Describes the busy guests to [`crate::layout`], and turns its answer into affinities (docs/internals/TUNER.md).

use super::pages::{KIB_PER_MS, Memory, Pages};
use crate::control::placement::seats::{Seats, vcpu_bounds};
use crate::control::placement::{FAMILY, affinities, role, vcpu};
use crate::host::{Guest, Host};
use crate::identify::features::RoleLoad;
use crate::knob::{Knob, KnobValue};
use crate::layout::HOME;
use crate::layout::{self, Cell, Misfit, Site, union};
use crate::sample::{ThreadRole, VirtualCell};
use std::collections::BTreeMap;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// A guest gets a place once it wants this many CPUs, and keeps it down to half as many. A vCPU is busy likewise.
const BUSY: f64 = 0.15;
/// The CPUs that other processes may take from a full host: one, and this part of its cores.
const NOISE: f64 = 0.02;
/// With so many threads, keeping vCPUs off each other's cores is worth a layout even in a single cache.
const MANY_THREADS: usize = 32;
/// A guest is slower while its memory follows it. It must have worked for this long, and for as long as that takes. Without
/// `move_memory` so must all others, since each newcomer may need another move. One that does I/O loses less: its pages were not near before.
const YOUNG_MS: u64 = 180_000;
const YOUNG_IO_MS: u64 = 20_000;
/// A layout is computed anew once this part of a cell's load or memory has shifted.
const SHIFT: f64 = 0.15;

/// The affinities that a layout gives each guest. A thread that is not listed keeps its original one.
pub type Layout = BTreeMap<GuestId, BTreeMap<Knob, CpuSet>>;

/// What the busy guests ask of the host.
#[derive(Clone, Debug, Default)]
pub(crate) struct Demand {
    open: CpuSet,
    guests: Vec<GuestId>,
    cells: Vec<Cell>,
    /// The numbers of each cell's vCPUs.
    vcpus: Vec<Vec<u32>>,
}

/// Why there is no layout.
pub(crate) struct NoLayout {
    pub(crate) why: String,
    /// The reason, if it lies in the guests' sizes and the topology.
    pub(crate) misfit: Option<Misfit>,
    /// Where the threads of a layout that ends should be left. They stay there, so the places that suited other guests would do harm.
    pub(crate) last_pins: Option<Layout>,
}

impl From<String> for NoLayout {
    fn from(why: String) -> Self {
        Self { why, misfit: None, last_pins: None }
    }
}

impl From<Misfit> for NoLayout {
    fn from(misfit: Misfit) -> Self {
        Self { why: misfit.to_string(), misfit: Some(misfit), last_pins: None }
    }
}

/// Whether it matters on this host which cores a guest gets.
pub(crate) fn matters(host: &Host) -> bool {
    let cpus = &host.topology.cpus;
    cpus.windows(2).any(|pair| (pair[0].node, pair[0].llc) != (pair[1].node, pair[1].llc))
        || (cpus.len() >= MANY_THREADS && cpus[1..].iter().any(|cpu| cpu.core == cpus[0].core))
}

/// Whether only layouts may choose caches and nodes. Busy threads that never wait stay where a trial has put them, so that it would show
/// neither a gain nor a harm.
pub(crate) fn replaces_trials(host: &Host) -> bool {
    let moves = |guest: &Guest| guest.finding.role.does_io() || guest.finding.waits_for_cpus;
    host.config.placement.layout && matters(host) && !host.present().any(moves)
}

/// Whether Trimtab has pinned any of the guest's vCPUs.
pub(crate) fn is_placed(guest: &Guest) -> bool {
    guest.knobs.all_held().any(|(knob, _)| is_vcpu(knob))
}

/// Whether the knob is the affinity of a vCPU.
pub fn is_vcpu(knob: &Knob) -> bool {
    matches!(role(*knob), Some(ThreadRole::Vcpu(_)))
}

fn wanted(guest: &Guest) -> f64 {
    guest.finding.features.roles.iter().map(RoleLoad::wanted).sum()
}

/// The load from which on the guest, or one of its vCPUs, counts as busy.
fn busy_from(guest: &Guest) -> f64 {
    if is_placed(guest) { BUSY / 2.0 } else { BUSY }
}

impl Demand {
    /// The demand, or why there can be no layout.
    pub(crate) fn of(host: &Host, pages: &BTreeMap<GuestId, Pages>) -> Result<Self, NoLayout> {
        let is_busy = |guest: &&Guest| guest.finding.role.is_active() && wanted(guest) >= busy_from(guest);
        let mut busy: Vec<&Guest> = host.present().filter(is_busy).collect();
        if busy.iter().map(|guest| guest.known_vcpus() as usize).sum::<usize>() > host.topology.cpus.len() {
            return Err(Misfit::Full.into());
        }
        let used: f64 = busy.iter().map(|guest| guest.finding.features.run).sum();
        let mut others = (host.busy.values().sum::<f64>() - used).min(foreign(host, &busy));
        let undedicated = Seats::of(host).open;
        busy.retain(|guest| {
            !guest.knobs.is_known() || vcpu_bounds(guest).any(|cpus| !cpus.and(&undedicated).is_empty())
        });
        let open = union(busy.iter().flat_map(|guest| vcpu_bounds(guest))).and(&undedicated);
        let mut nodes: BTreeMap<u32, CpuSet> = BTreeMap::new();
        for cpu in host.topology.cpus.iter().filter(|cpu| open.contains(cpu.cpu)) {
            nodes.entry(cpu.node).or_default().extend([cpu.cpu]);
        }
        let mut demand = Self { open, ..Self::default() };
        let worked_ms = |guest: &Guest| guest.active_since.map_or(0, |since| host.now.ms_since(since));
        let is_rival = |guest: &&&Guest| wanted(guest) >= 1.0 && !host.config.placement.move_memory;
        let newest_ms = busy.iter().filter(is_rival).map(|guest| worked_ms(guest)).min().unwrap_or(u64::MAX);
        for guest in busy {
            let steady_ms = worked_ms(guest).min(newest_ms);
            let cells = match host.why_forbidden(guest, FAMILY.name) {
                Some(why) => Err(why),
                None => {
                    let pages = pages.get(&guest.id).cloned().unwrap_or_else(|| Pages::of(host, guest));
                    cells(host, guest, &nodes, &pages, steady_ms).map_err(str::to_owned)
                }
            };
            match cells {
                Ok(cells) => demand.add(guest.id, cells),
                Err(_) if wanted(guest) < 0.5 => others += wanted(guest),
                Err(why) => return Err(format!("{} is busy and cannot be placed ({why})", guest.name).into()),
            }
        }
        let cores = host.topology.cores_in(&demand.open) as f64;
        let closed = (host.topology.cpus.len() - demand.open.len()) as f64;
        let spare = (cores - demand.cells.iter().map(|cell| cell.load).sum::<f64>()).max(0.0);
        if others > spare + closed + 1.0 + NOISE * cores {
            return Err("other processes need the cores, too".to_owned().into());
        }
        // Alone, a guest gains no caches that would make up for a wrong guess about the memory of its cells.
        let is_early =
            |cell: &Cell| cell.is_young && !cell.is_placed && host.numa.balances && nodes.len() > 1;
        if demand.guests.len() == 1 && demand.cells.len() > 1 && demand.cells.iter().any(is_early) {
            return Err(
                "the only busy guest has not worked long enough for the memory of its cells to be moved"
                    .to_owned()
                    .into(),
            );
        }
        Ok(demand)
    }

    fn add(&mut self, id: GuestId, cells: Vec<(Cell, Vec<u32>)>) {
        for (cell, vcpus) in cells {
            self.cells.push(Cell { guest: self.guests.len(), ..cell });
            self.vcpus.push(vcpus);
        }
        self.guests.push(id);
    }

    /// Whether a layout for the `earlier` demand is still good for this one.
    pub(crate) fn is_like(&self, earlier: &Self) -> bool {
        let is_like = |(now, then): (&Cell, &Cell)| {
            let part = |node| then.memory.get(node).copied().unwrap_or_default();
            now.busy <= then.busy
                && (now.load - then.load).abs() <= (SHIFT * then.load).max(0.5)
                && now.service <= 2.0 * then.service + BUSY
                && (now.movable_kib, now.is_young, &now.barred)
                    == (then.movable_kib, then.is_young, &then.barred)
                && now.memory.iter().all(|(node, now)| (now - part(node)).abs() <= SHIFT)
        };
        (&self.open, &self.guests, &self.vcpus) == (&earlier.open, &earlier.guests, &earlier.vcpus)
            && self.cells.iter().zip(&earlier.cells).all(is_like)
    }

    /// The layout, or why there is none.
    pub(crate) fn layout(&self, host: &Host) -> Result<Layout, NoLayout> {
        let vcpus: u32 = host.present().map(Guest::known_vcpus).sum();
        let site = Site {
            topology: &host.topology,
            open: &self.open,
            numa: &host.numa,
            moves_memory: host.config.placement.move_memory,
            is_overcommitted: vcpus as usize > host.topology.cpus.len(),
        };
        let (pins, at_risk) = layout::compute(site, &self.cells)?;
        let of = |(n, id): (usize, &GuestId)| {
            let own = || (0..pins.len()).filter(|at| self.cells[*at].guest == n);
            let vcpus = own().flat_map(|at| self.vcpus[at].iter().zip(&pins[at].vcpus));
            let mut knobs: BTreeMap<Knob, CpuSet> = vcpus.map(|(n, cpus)| (vcpu(*n), cpus.clone())).collect();
            if let Some(spare) = own().map(|at| pins[at].service.as_ref()).collect::<Option<Vec<_>>>() {
                knobs.extend(sidecores(&host.guests[id], &union(spare)));
            }
            (*id, knobs)
        };
        let mut layout: Layout = self.guests.iter().enumerate().map(of).collect();
        let Some(at) = at_risk else { return Ok(layout) };
        let why = Misfit::Risky(at).to_string().replacen("a guest", &host.guests[&self.guests[at]].name, 1);
        layout.retain(|id, _| is_placed(&host.guests[id]));
        Err(NoLayout { why, misfit: Some(Misfit::Risky(at)), last_pins: Some(layout) })
    }
}

/// The CPUs that the host's own processes and the guests without a place use.
fn foreign(host: &Host, busy: &[&Guest]) -> f64 {
    let light = host.present().filter(|guest| busy.iter().all(|other| other.id != guest.id));
    let all = host.topology.cpus.len() as f64;
    all - host.usual_capacity.unwrap_or(all) + light.map(|guest| guest.finding.features.run).sum::<f64>()
}

/// The pins of the guest's service threads, except those that its admin has put elsewhere.
fn sidecores(guest: &Guest, spare: &CpuSet) -> Vec<(Knob, CpuSet)> {
    let is_free =
        |knob| guest.knobs.original(knob).and_then(KnobValue::cpus).is_some_and(|cpus| spare.is_subset(cpus));
    let threads = affinities(guest).filter(|(knob, role, _)| role.is_service() && is_free(*knob));
    threads.map(|(knob, ..)| (knob, spare.clone())).collect()
}

/// The guest's cells, each with the numbers of its vCPUs. `nodes` has the open CPUs of each node.
fn cells(
    host: &Host,
    guest: &Guest,
    nodes: &BTreeMap<u32, CpuSet>,
    pages: &Pages,
    steady_ms: u64,
) -> Result<Vec<(Cell, Vec<u32>)>, &'static str> {
    // Its checkpoints would hold the pins, and could then not be restored on a host with fewer CPUs.
    if guest.meta.is_named_by_user {
        return Err("trimtab-vc places it");
    }
    let unread = "its settings have not been read yet";
    let definition = guest.definition.as_deref().filter(|_| guest.knobs.is_known()).ok_or(unread)?;
    let number = |role| if let ThreadRole::Vcpu(n) = role { Some(n) } else { None };
    let knobs: BTreeMap<u32, Knob> =
        affinities(guest).filter_map(|(knob, role, _)| Some((number(role)?, knob))).collect();
    let loads = || guest.finding.features.roles.iter();
    let service: f64 = loads().filter(|load| load.role.is_service()).map(RoleLoad::wanted).sum();
    let whole = [VirtualCell { vcpus: knobs.keys().copied().collect(), node: None }];
    let is_covered = whole[0].vcpus.is_subset(&union(definition.cells.iter().map(|cell| &cell.vcpus)));
    let defined = if is_covered { &definition.cells[..] } else { &whole };
    let is_fixed =
        pages.are_stuck || definition.is_pinned || definition.binds_memory || definition.hides_memory;
    let (is_placed, busy_from) = (is_placed(guest), busy_from(guest));
    let now = |n: &u32| match guest.knobs.held(knobs[n]).and_then(|held| held.lasting().cpus()) {
        Some(pin) => pin.clone(),
        None => guest.last_cpus.get(n).copied().into_iter().collect(),
    };
    let young_ms = if guest.finding.role.does_io() { YOUNG_IO_MS } else { YOUNG_MS };
    let mut cells = Vec::new();
    for (at, cell) in defined.iter().enumerate() {
        let vcpus: Vec<u32> = cell.vcpus.iter().filter(|n| knobs.contains_key(n)).collect();
        let mut bounds = vcpus.iter().filter_map(|n| guest.knobs.original(knobs[n])?.cpus());
        let Some(bound) = bounds.next() else { continue };
        let barred = || nodes.iter().filter(|(_, cpus)| !cpus.is_subset(bound));
        if bounds.any(|other| other != bound) || barred().any(|(_, cpus)| !cpus.and(bound).is_empty()) {
            return Err("its admin has pinned it to CPUs that it shares");
        }
        let own = || loads().filter(|load| number(load.role).is_some_and(|n| cell.vcpus.contains(n)));
        let part = vcpus.len() as f64 / knobs.len() as f64;
        let is_on = |node| guest.memory.get(&node).is_some_and(|share| *share >= HOME * part);
        let is_located = match cell.node {
            Some(node) => !definition.prefers_nodes || is_on(node),
            None => !is_fixed || !guest.memory.is_empty(),
        };
        // A wrong guess would keep it away from its memory for good, and nothing would show that.
        if !is_located && nodes.len() - barred().count() > 1 {
            return Err("its memory does not follow its vCPUs, and may be on any NUMA node");
        }
        let movable_kib = definition.memory_kib.filter(|_| !is_fixed).map(|kib| (part * kib as f64) as u64);
        let is_sorted = defined.len() > 1 && host.numa.balances && !is_fixed;
        let card = guest.card_node().filter(|node| defined.len() == 1 && guest.is_mostly_on(*node));
        let memory = |of: &Memory| match cell.node.or(card) {
            Some(node) => [(node, 1.0)].into(),
            None => of.cells.get(at).filter(|_| is_sorted).unwrap_or(&of.whole).clone(),
        };
        let described = Cell {
            guest: 0,
            is_placed,
            threads_per_core: definition.threads_per_core.unwrap_or(1) as usize,
            busy: own().filter(|load| load.wanted() >= busy_from).count().clamp(1, vcpus.len()),
            load: own().map(RoleLoad::wanted).sum(),
            service: part * service,
            memory: memory(&pages.now),
            first_memory: memory(&pages.first),
            vcpus: vcpus.iter().map(now).collect(),
            card: guest.card_node(),
            movable_kib,
            is_young: movable_kib.is_some_and(|kib| steady_ms < young_ms.max(kib / KIB_PER_MS)),
            barred: barred().map(|(node, _)| *node).collect(),
        };
        cells.push((described, vcpus));
    }
    if cells.is_empty() { Err(unread) } else { Ok(cells) }
}
