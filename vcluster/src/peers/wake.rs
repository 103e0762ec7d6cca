//! Has trimtabd wake hosts that are switched off when a virtual cluster does not fit without them.

use super::Peers;
use crate::config::Config;
use crate::record::Shape;
use std::time::Duration;

/// Pause between requests. A trimtabd that has just started promises no room for this long, too.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

impl Peers {
    /// Waits while hosts are being woken for `nodes` nodes. Returns whether placement is worth another try.
    ///
    /// The wait ends because trimtabd gives up on each host after `power.wake_timeout_s`.
    pub async fn wake(&self, config: &Config, shape: Shape, nodes: u32) -> bool {
        let cores = f64::from(shape.vcpus) / config.vcpus_per_cpu;
        let mut has_waited = false;
        loop {
            let rooms = self.rooms(config).await;
            let missing = rooms.iter().fold(nodes, |left, room| left.saturating_sub(room.free.fits(shape)));
            let is_waking = missing > 0 && self.trimtabd.wake_for(cores, shape.memory_mib, missing).await;
            has_waited |= is_waking;
            if has_waited {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            if !is_waking {
                return has_waited;
            }
        }
    }
}
