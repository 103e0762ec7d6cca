//! The wall clock.

use std::time::SystemTime;

/// The current Unix time.
pub fn now_s() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}
