//! `-j`: names the ranks whose times are far from the mean, in IOR's words, which scripts search for.

use crate::host;
use crate::team::Team;

const NAMES: [&str; 4] = ["start time", "elapsed create time", "elapsed transfer time", "elapsed close time"];

/// On rank 0, a warning for each time of each rank that is more than `threshold_s` from the mean. `times` are when open,
/// transfers and close began and ended. Collective.
pub(super) fn warnings(team: &Team, write: bool, times: [f64; 6], threshold_s: f64) -> String {
    let [open, opened, begin, end, close, closed] = times;
    let own = [open - team.min(open), opened - open, end - begin, closed - close];
    let mean_of = |value: f64| team.sum(value) / f64::from(team.size());
    let access = if write { "write" } else { "read" };
    let mut text = String::new();
    for (name, seconds) in NAMES.into_iter().zip(own) {
        let mean = mean_of(seconds);
        let deviation = mean_of((seconds - mean).powi(2)).sqrt();
        if (seconds - mean).abs() > threshold_s {
            let (host, rank) = (host::hostname().unwrap_or_default(), team.rank());
            text += &format!("WARNING: for {host}, task {rank}, {access} {name} is {seconds:.6} ");
            text += &format!("(mean={mean:.6}, stddev={deviation:.6})\n");
        }
    }
    team.gather_on_root(&text).concat()
}
