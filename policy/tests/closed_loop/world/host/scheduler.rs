//! The simulated host's fair scheduler and load balancer.

use super::{Host, Load, Priorities};
use std::sync::Arc;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::sample::ThreadRole;

impl Host {
    fn allowed(&self, id: GuestId, thread: usize) -> &CpuSet {
        &self.guests[&id].threads[thread].allowed
    }

    /// Weight of one runnable thread: groups share by guest, without groups every thread stands for itself.
    fn thread_weight(&self, id: GuestId) -> f64 {
        let guest = &self.guests[&id];
        let grouped = matches!(self.domain, Priorities::CgroupV1 | Priorities::CgroupV2);
        let runnable =
            if grouped { guest.threads.iter().filter(|t| t.work_ns.is_some()).count().max(1) } else { 1 };
        guest.weight / runnable as f64 * guest.luck
    }

    /// The runnable threads on a CPU.
    fn queue(&self, cpu: u32) -> impl DoubleEndedIterator<Item = (GuestId, usize)> {
        self.guests.iter().flat_map(move |(&id, guest)| {
            guest
                .threads
                .iter()
                .enumerate()
                .filter(move |(_, t)| t.is_runnable_on(cpu))
                .map(move |(i, _)| (id, i))
        })
    }

    fn vruntime(&self, (id, i): (GuestId, usize)) -> f64 {
        self.guests[&id].threads[i].vruntime
    }

    pub(super) fn base(&self, cpu: u32) -> f64 {
        let least = self.queue(cpu).map(|t| self.vruntime(t)).fold(f64::INFINITY, f64::min);
        if least.is_finite() { least } else { 0.0 }
    }

    pub(super) fn wake(&mut self, id: GuestId, role: ThreadRole, work_ns: u64) {
        let i = self.guests[&id].threads.iter().position(|t| t.role == role).unwrap();
        let allowed = self.allowed(id, i).clone();
        let was = self.guests[&id].threads[i].cpu;
        let idle = allowed.iter().find(|&c| self.queue(c).next().is_none());
        let cpu = idle.unwrap_or(if allowed.contains(was) { was } else { allowed.iter().next().unwrap() });
        let base = self.base(cpu);
        let guest = self.guests.get_mut(&id).unwrap();
        let t = &mut guest.threads[i];
        t.cpu = cpu;
        t.work_ns = Some((work_ns as f64 * guest.cost) as u64);
        t.vruntime = t.vruntime.max(base - 0.5e6).min(base + 1e6);
        t.slice_ns = 0;
        if let Some(&(g, j)) = self.current.get(&cpu) {
            let running = self.vruntime((g, j));
            if running - self.vruntime((id, i)) > 2.5e6 {
                self.current.remove(&cpu);
            }
        }
    }

    pub(super) fn balance(&mut self, thorough: bool) {
        for cpu in Arc::clone(&self.topology).cpus.iter().map(|c| c.cpu) {
            // Move threads that are outside their affinity at once, as the kernel does.
            let misplaced: Vec<_> =
                self.queue(cpu).filter(|&(id, i)| !self.allowed(id, i).contains(cpu)).collect();
            for (id, i) in misplaced {
                let to = self.allowed(id, i).iter().min_by_key(|&c| self.queue(c).count()).unwrap();
                self.migrate(id, i, to);
            }
        }
        if let Some(to) = self.crowded {
            let others =
                self.topology.cpus.iter().filter(|it| it.cpu != to).flat_map(|it| self.queue(it.cpu));
            for (id, i) in others.filter(|&(id, i)| self.allowed(id, i).contains(to)).collect::<Vec<_>>() {
                self.migrate(id, i, to);
            }
            return;
        }
        let load = |h: &Self, cpu: u32| h.queue(cpu).map(|(g, _)| h.thread_weight(g)).sum::<f64>();
        let loads = |h: &Self| {
            let mut loads: Vec<(u32, f64)> =
                h.topology.cpus.iter().map(|c| (c.cpu, load(h, c.cpu))).collect();
            loads.sort_by(|a, b| b.1.total_cmp(&a.1));
            loads
        };
        let mut busiest_first = None;
        for to in Arc::clone(&self.topology).cpus.iter().map(|c| c.cpu) {
            let mine = load(self, to);
            if mine > 0.0 && !thorough {
                continue;
            }
            let movable = |from: u32, theirs: f64| {
                let mut movable = self.queue(from).filter(|&(g, i)| {
                    let t = (g, i);
                    let allowed = self.allowed(g, i).contains(to);
                    let w = self.thread_weight(g);
                    let better = (theirs - w).max(mine + w) < theirs - 1e-9;
                    allowed && better && self.current.get(&from) != Some(&t)
                });
                movable.next_back()
            };
            // If the busiest CPU has no movable thread, try the next.
            let mut others =
                busiest_first.get_or_insert_with(|| loads(self)).iter().filter(|(_, load)| *load > mine);
            if let Some((g, i)) = others.find_map(|&(from, theirs)| movable(from, theirs)) {
                self.migrate(g, i, to);
                busiest_first = None;
            }
        }
    }

    /// Puts every thread on one CPU, to which it returns whenever its affinity allows that.
    pub(crate) fn crowd(&mut self, cpu: u32) {
        self.crowded = Some(cpu);
        self.current.clear();
        self.guests.values_mut().flat_map(|g| &mut g.threads).for_each(|t| t.cpu = cpu);
    }

    fn migrate(&mut self, id: GuestId, i: usize, to: u32) {
        let from = self.guests[&id].threads[i].cpu;
        let shift = self.base(to) - self.base(from);
        self.current.retain(|_, t| *t != (id, i));
        let t = &mut self.guests.get_mut(&id).unwrap().threads[i];
        t.vruntime += shift;
        t.cpu = to;
    }

    pub(super) fn step(&mut self) {
        let step_ns = self.step_ns;
        if self.now_ns % 100_000_000 < step_ns {
            // A guest that was throttled rejoins its queues without a claim to the time that it missed.
            let throttled: Vec<GuestId> =
                self.guests.iter().filter(|(_, g)| g.is_throttled()).map(|(id, _)| *id).collect();
            for id in throttled {
                for i in 0..self.guests[&id].threads.len() {
                    let others = self.queue(self.guests[&id].threads[i].cpu).filter(|(g, _)| *g != id);
                    let least = others.map(|t| self.vruntime(t)).reduce(f64::min).unwrap_or(0.0);
                    let thread = &mut self.guests.get_mut(&id).unwrap().threads[i];
                    thread.vruntime = thread.vruntime.max(least - 3e6);
                }
            }
            self.guests.values_mut().for_each(|g| g.spent_ns = 0);
        }
        for cpu in Arc::clone(&self.topology).cpus.iter().map(|c| c.cpu) {
            // Every runnable thread is charged a wait here, and the one that runs is refunded below.
            let mut first: Option<(f64, (GuestId, usize))> = None;
            for (&id, guest) in &mut self.guests {
                let is_throttled = guest.is_throttled();
                for (i, t) in guest.threads.iter_mut().enumerate().filter(|(_, t)| t.is_runnable_on(cpu)) {
                    t.wait_ns += step_ns;
                    if is_throttled {
                        guest.throttled_ns += step_ns;
                    } else if first.is_none_or(|(least, _)| t.vruntime < least) {
                        first = Some((t.vruntime, (id, i)));
                    }
                }
            }
            let Some((_, next)) = first else {
                self.current.remove(&cpu);
                continue;
            };
            let keep = self.current.get(&cpu).copied().filter(|&(id, i)| {
                let t = &self.guests[&id].threads[i];
                // Real CPUs do not switch tasks in lockstep, which matters to ranks.
                let longer = if self.guests[&id].load == Load::Ranks && cpu % 2 == 1 { 1_300_000 } else { 0 };
                t.cpu == cpu && t.work_ns.is_some() && (t.slice_ns < 3_000_000 + longer || next == (id, i))
            });
            let now = keep.unwrap_or(next);
            let weight = self.thread_weight(now.0);
            let guest = self.guests.get_mut(&now.0).unwrap();
            if !guest.is_throttled() {
                guest.threads[now.1].wait_ns -= step_ns;
            }
            if self.current.insert(cpu, now) != Some(now) {
                let t = &mut guest.threads[now.1];
                t.slices += 1;
                t.booked_wait_ns = t.wait_ns;
                t.starved = false;
                t.slice_ns = 0;
            }
            *self.busy_ns.entry(cpu).or_default() += step_ns;
            guest.spent_ns += step_ns;
            guest.work_ns += step_ns as f64 * self.topology.speed(cpu);
            let t = &mut guest.threads[now.1];
            t.starved = false;
            t.run_ns += step_ns;
            t.slice_ns += step_ns;
            t.vruntime += step_ns as f64 / weight;
            let left =
                t.work_ns.unwrap().saturating_sub(if t.work_ns == Some(u64::MAX) { 0 } else { step_ns });
            t.work_ns = (left > 0).then_some(left);
            if left == 0 {
                let role = t.role;
                self.stage_done(now.0, role);
            }
        }
    }

    /// Counts the step for guests whose vCPUs all ran in it.
    pub(super) fn count_together(&mut self) {
        for (id, guest) in
            self.guests.iter_mut().filter(|(_, guest)| matches!(guest.load, Load::Ranks | Load::Burner))
        {
            if self.current.values().filter(|(running, _)| running == id).count() == guest.vcpus as usize {
                guest.together_ns += self.step_ns;
            }
        }
    }
}
