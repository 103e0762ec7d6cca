//! What samples of the vCPUs' instruction pointers would show.

use super::host::{Draw, Guest, Load};
use trimtab_tuner::spin::{Hits, SpinSample};

/// The usable samples in a second of run time, and those of each kind that the sensor learns first.
const PER_S: f64 = 750.0;
const LEARNED: f64 = 60.0;
/// The part of the working code that passes for waiting by chance, as with xz and LAMMPS.
const BY_CHANCE: f64 = 0.25;
/// The most that an independent program seems to wait more while apart, as with xz.
const BIAS: f64 = 0.04;

/// The sensor of one guest.
#[derive(Default)]
pub(crate) struct Sensor {
    cpu_ns: u64,
    was_wanted: bool,
    /// Each load that has been seen, with the samples of each vCPU so far, together and apart.
    programs: Vec<(Load, [f64; 2])>,
}

impl Sensor {
    /// The samples of the last second, in which the busy vCPUs ran `together` for this part.
    pub(crate) fn read(&mut self, guest: &Guest, together: f64, is_wanted: bool) -> Option<SpinSample> {
        let run =
            guest.cpu_ns().saturating_sub(std::mem::replace(&mut self.cpu_ns, guest.cpu_ns())) as f64 / 1e9;
        if !(std::mem::replace(&mut self.was_wanted, is_wanted) && is_wanted) {
            return None;
        }
        if guest.load == Load::Idle {
            return None;
        }
        let vcpus = f64::from(guest.vcpus - guest.program.idle_vcpus);
        let each = [together, (run / vcpus - together).max(0.0)].map(|time| time * PER_S);
        let program = self.programs.iter().position(|(load, _)| *load == guest.load).unwrap_or_else(|| {
            self.programs.push((guest.load, [0.0; 2]));
            self.programs.len() - 1
        });
        let learned = &mut self.programs[program].1;
        let has_learned = learned.iter().all(|samples| *samples >= LEARNED);
        *learned = [0, 1].map(|n| learned[n] + each[n]);
        let mut draw = Draw(self.cpu_ns);
        let mut hits = |each: f64, share: f64| {
            let samples = if has_learned { (each * vcpus).round() } else { 0.0 };
            let scatter = (6.0 * samples * share * (1.0 - share)).sqrt() * (draw.share() - draw.share());
            Hits { samples: samples as u32, waiting: (samples * share + scatter).round().min(samples) as u32 }
        };
        let apart =
            if guest.load == Load::Ranks { 1.0 } else { BY_CHANCE + BIAS * Draw(guest.pid as u64).share() };
        Some(SpinSample {
            together: hits(each[0], BY_CHANCE),
            apart: hits(each[1], apart),
            program: program as u32,
        })
    }
}
