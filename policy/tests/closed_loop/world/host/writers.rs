//! The requests of writers on a host whose scheduler is simulated step by step.

use super::{DISK, Host};
use trimtab_base::units::GuestId;
use trimtab_tuner::knob::KnobValue;
use trimtab_tuner::sample::ThreadRole;

/// Stages of one request of the writer and its device time, in nanoseconds; some 590 KiB, so 146 MB/s alone.
pub(super) const STAGES: [(ThreadRole, u64); 3] =
    [(ThreadRole::Vcpu(0), 1_500_000), (ThreadRole::Iothread(1), 500_000), (ThreadRole::Emulator, 1_500_000)];
const DEVICE_NS: u64 = 600_000;
const REQUEST_BYTES: u64 = 600_000;

/// The duration of one request in ns, at `speed` bytes per second.
fn seconds(speed: f64) -> u64 {
    (REQUEST_BYTES as f64 / speed * 1e9) as u64
}

impl Host {
    /// Stalls the shared disk.
    pub(crate) fn hang_disk(&mut self, seconds: u64) {
        self.disk_busy_until = self.now_ns + seconds * 1_000_000_000;
    }

    /// Starts the longest-eligible request if the shared disk is free.
    fn feed_disk(&mut self) {
        let Some(speed) = self.shared_disk.filter(|_| self.disk_busy_until <= self.now_ns) else { return };
        let waiting =
            self.guests.values_mut().filter(|g| g.queued.is_some_and(|(due, _)| due <= self.now_ns));
        let Some(guest) = waiting.min_by_key(|guest| guest.queued) else { return };
        let (_, since) = guest.queued.take().unwrap_or_default();
        self.disk_busy_until = self.now_ns + seconds(speed);
        guest.latency_ns += self.disk_busy_until - since;
        guest.device_until = Some(self.disk_busy_until);
    }

    pub(super) fn finish_devices(&mut self) {
        self.feed_disk();
        let due: Vec<GuestId> = self
            .guests
            .iter()
            .filter(|(_, g)| g.device_until.is_some_and(|t| t <= self.now_ns))
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            let guest = self.guests.get_mut(&id).unwrap();
            guest.device_until = None;
            guest.bytes += REQUEST_BYTES;
            guest.requests += 1;
            self.wake(id, STAGES[0].0, STAGES[0].1);
        }
    }

    pub(super) fn stage_done(&mut self, id: GuestId, role: ThreadRole) {
        match STAGES.iter().position(|(r, _)| *r == role) {
            Some(n) if n + 1 < STAGES.len() => self.wake(id, STAGES[n + 1].0, STAGES[n + 1].1),
            _ => {
                let noise = 1.0 + self.noise * (2.0 * self.random() - 1.0);
                let guest = self.guests.get_mut(&id).unwrap();
                let takes = DEVICE_NS as f64 * guest.device * noise;
                if self.shared_disk.is_none() {
                    guest.device_until = Some(self.now_ns + takes as u64);
                    return;
                }
                let limit = guest.knobs.get(&DISK).and_then(KnobValue::number);
                let due = self.now_ns.max(guest.next_allowed);
                guest.next_allowed = due + limit.filter(|&bps| bps > 0).map_or(0, |bps| seconds(bps as f64));
                guest.queued = Some((due, self.now_ns));
            }
        }
    }
}
