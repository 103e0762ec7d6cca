//! Recordings of the daemon on the booted host. They give the tests its findings tick by tick, and are kept for a closer look.

use super::host::{COMMAND_S, Host};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;

/// A recording that is being made.
pub(super) struct Recording<'a> {
    host: &'a Host,
    name: &'a str,
    seconds: u64,
}

/// One guest in one tick, from `trimtabctl --json replay --ticks`.
#[derive(Debug, Deserialize)]
pub(super) struct Tick {
    pub name: String,
    /// What the daemon has found.
    pub live: Finding,
    /// Whether the replay finds something else.
    differs: bool,
}

#[derive(Debug, Deserialize)]
pub(super) struct Finding {
    pub profile: String,
    pub bottleneck: String,
}

impl<'a> Recording<'a> {
    /// Begins NAME.rec. NAME.txt gets what `trimtabctl` shows when it ends.
    pub(super) fn start(host: &'a Host, name: &'a str, seconds: u64) -> Result<Self> {
        host.run(&format!(
            "rm -f {name}.rec {name}.done; \
             setsid --fork bash -c 'trimtabctl record --for {seconds}s {name}.rec; trimtabctl guests; \
             for guest in $(virsh list --name); do trimtabctl guest $guest; done; touch {name}.done' > {name}.txt 2>&1"
        ))?;
        Ok(Self { host, name, seconds })
    }

    /// Waits for its end and fetches it. Its replay must equal the daemon's findings. Without its last tenth it must be replayed with a
    /// warning; the first state alone takes half of such a short file.
    pub(super) fn finish(self) -> Result<Vec<Tick>> {
        let Self { host, name, seconds } = self;
        host.machine.run(seconds + COMMAND_S, &format!("until [ -e {name}.done ]; do sleep 2; done"))?;
        for file in [format!("{name}.txt"), format!("{name}.rec")] {
            host.machine.save(&file, &format!("cat {file}"))?;
        }
        let said = host.run(&format!("trimtabctl --json replay --ticks {name}.rec"))?;
        let ticks = said.lines().map(|line| serde_json::from_str(line).with_context(|| line.to_owned()));
        let ticks: Vec<Tick> = ticks.collect::<Result<_>>()?;
        let differing = ticks.iter().filter(|tick| tick.differs).count();
        ensure!(
            !ticks.is_empty() && differing == 0,
            "{name}: {differing} of {} replayed ticks differ",
            ticks.len()
        );
        let warning = host.run(&format!(
            "head -c $(($(stat -c %s {name}.rec) * 9 / 10)) {name}.rec > cut.rec; trimtabctl replay cut.rec 2>&1 > /dev/null"
        ))?;
        ensure!(warning.contains("cut.rec is cut off"), "a recording that is cut off: {warning}");
        Ok(ticks)
    }
}

/// The percentage of these ticks for which something holds; `None` without ticks.
pub(super) fn share_pct<'a>(
    ticks: impl Iterator<Item = &'a Tick>,
    holds: impl Fn(&Tick) -> bool,
) -> Option<f64> {
    let points: Vec<f64> = ticks.map(|tick| if holds(tick) { 100.0 } else { 0.0 }).collect();
    trimtab_stats::sample::mean(&points)
}
