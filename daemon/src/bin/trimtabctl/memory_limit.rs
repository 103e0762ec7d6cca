//! Keeps a crafted recording from filling the memory. A few bytes can stand for a large value in many places, so the process is watched.

use crate::exit::{Failure, Kind};
use std::path::Path;
use std::time::Duration;

/// The limit that the manual states.
const LIMIT_MIB: usize = 512;
/// What the process can take between two looks.
const MARGIN_MIB: usize = 128;
const PERIOD: Duration = Duration::from_millis(2);

/// From now on, the program ends with an error about `file` if it comes near the limit.
pub(crate) fn watch(file: &Path, json: bool) {
    let message = format!(
        "{}: is refused, because it cannot be replayed within {LIMIT_MIB} MiB of memory",
        file.display()
    );
    std::thread::spawn(move || {
        while resident_mib() < Some(LIMIT_MIB - MARGIN_MIB) {
            std::thread::sleep(PERIOD);
        }
        _ = Failure { kind: Kind::Usage, message }.report("trimtabctl", json);
        #[expect(
            clippy::disallowed_methods,
            reason = "the thread that reads cannot be stopped, and has nothing to clean up"
        )]
        std::process::exit(Kind::Usage as i32);
    });
}

fn resident_mib() -> Option<usize> {
    let pages: usize = std::fs::read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()?;
    Some((pages * rustix::param::page_size()) >> 20)
}
