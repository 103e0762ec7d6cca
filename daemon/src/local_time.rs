//! The host's time zone.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use trimtab_base::units::UnixMs;

/// The local time zone's offset from UTC at `wall`, in seconds.
pub(crate) fn utc_offset_s(wall: UnixMs) -> i32 {
    let at = Timestamp::from_millisecond(wall.0).unwrap_or_default();
    TimeZone::system().to_offset(at).seconds()
}
