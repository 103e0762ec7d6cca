//! The signals that interrupt a command.

use crate::output::Failure;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGINT, SIGTERM and SIGHUP, which no longer end the process.
pub(crate) struct Signals([Signal; 3]);

const KINDS: [SignalKind; 3] = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];

impl Signals {
    pub(crate) fn new() -> Result<Self, Failure> {
        let [int, term, hup] = KINDS.map(|kind| signal(kind).map_err(|error| format!("no signals: {error}")));
        Ok(Self([int?, term?, hup?]))
    }

    /// Waits for one, and returns its number.
    pub(crate) async fn next(&mut self) -> i32 {
        let [int, term, hup] = &mut self.0;
        let index = tokio::select! {
            _ = int.recv() => 0,
            _ = term.recv() => 1,
            _ = hup.recv() => 2,
        };
        KINDS[index].as_raw_value()
    }
}
