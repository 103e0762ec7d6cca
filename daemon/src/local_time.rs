//! The host's wall clock and time zone.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::time::{SystemTime, UNIX_EPOCH};
use trimtab_base::units::UnixMs;

/// The time now.
pub(crate) fn wall() -> UnixMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// The local time zone's offset from UTC at `wall`, in seconds.
pub(crate) fn utc_offset_s(wall: UnixMs) -> i32 {
    let at = Timestamp::from_millisecond(wall.0).unwrap_or_default();
    TimeZone::system().to_offset(at).seconds()
}
