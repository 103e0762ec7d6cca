//! seconds.tsv: a line for each guest and second, with its knobs, CPU time, wait and figure.

use super::qemu::{Knobs, Sample};
use super::tenant::Tenant;
use crate::{Error, Result};
use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

const HEAD: &str = "unix_s\tphase\tguest\tfigure\tcpus\twaiting_vcpus\tvcpu_wait_ms\tmain_wait_ms\t\
                    shares\tquota_us\tperiod_us\tvcpu_pins\temulator_pin\treserved_us\n";

/// All guests at one instant.
#[derive(Clone, Debug)]
pub(super) struct Moment {
    pub(super) at: Instant,
    pub(super) guests: Vec<Sample>,
}

/// The open file.
pub(super) struct Log {
    file: File,
    /// Moments, each with the phase that led up to it. A second is written once all applications have reported on it.
    pending: VecDeque<(Moment, String)>,
}

impl Log {
    pub(super) fn create(path: &Path) -> Result<Self> {
        let file = File::create(path).and_then(|mut file| file.write_all(HEAD.as_bytes()).map(|()| file));
        Ok(Self {
            file: file.map_err(Error::io(format!("write {}", path.display())))?,
            pending: VecDeque::new(),
        })
    }

    /// Samples the guests. The time since the last call belongs to `phase`.
    pub(super) fn sample(&mut self, tenants: &[Tenant], phase: &str) -> Result<Moment> {
        let now =
            Moment { at: Instant::now(), guests: tenants.iter().map(Tenant::sample).collect::<Result<_>>()? };
        self.pending.push_back((now.clone(), phase.to_owned()));
        while let (Some((from, _)), Some((to, phase))) = (self.pending.front(), self.pending.get(1))
            && tenants.iter().all(|tenant| tenant.reports.reach(to.at))
        {
            let lines = lines(tenants, from, to, phase);
            self.file.write_all(lines.as_bytes()).map_err(Error::io("write seconds.tsv"))?;
            self.pending.pop_front();
        }
        Ok(now)
    }
}

/// An instant on the clock of the daemon's log and journal.
pub(super) fn unix_s(at: Instant) -> f64 {
    (SystemTime::now() - at.elapsed()).duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

fn lines(tenants: &[Tenant], from: &Moment, to: &Moment, phase: &str) -> String {
    let (time, seconds) = (unix_s(to.at), (to.at - from.at).as_secs_f64());
    let line = |(tenant, (was, is)): (&Tenant, (&Sample, &Sample))| {
        let Knobs { shares, quota_us, period_us, vcpu_pins, emulator_pin, reservation } = &is.knobs;
        format!(
            "{time:.2}\t{phase}\t{}\t{}\t{:.2}\t{:.3}\t{:.3}\t{:.3}\t{shares}\t{}\t{period_us}\t{}\t{emulator_pin}\t{}\n",
            tenant.member.name,
            tenant.figure(&(from.at..to.at)).map_or_else(|| "-".to_owned(), |figure| format!("{figure:.2}")),
            (is.cpu_s - was.cpu_s) / seconds,
            (is.vcpus.seconds - was.vcpus.seconds) / seconds,
            is.vcpus.ms_per_slice_since(was.vcpus),
            is.main.ms_per_slice_since(was.main),
            quota_us.map_or_else(|| "-".to_owned(), |us| us.to_string()),
            vcpu_pins.join("/"),
            reservation.map_or_else(|| "-".to_owned(), |it| format!("{}/{}", it.runtime_us, it.period_us)),
        )
    };
    tenants.iter().zip(from.guests.iter().zip(&to.guests)).map(line).collect()
}
