//! Static settings that an admin who knows a mix would try, as a yardstick for the tuner.

use super::gains::Gains;
use super::mix::Mix;
use super::stage::{DISK_BYTES_PER_S, Stage};
use crate::scenario::paired::SETTLE;
use crate::scenario::{Result, rig};
use trimtab_stats::pairs::Pair;

/// What is done for a mix's first guest. Every setting also gives a service `BOOST` times the shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Static {
    /// Nothing else.
    Service,
    /// Twice the shares.
    Shares,
    /// One CPU for it, the other for the batch guests.
    Pins,
    /// `BOOST` times the shares, and a quota of 0.9 CPUs.
    Gang,
    /// Its rival is limited to half of the disk.
    Disk,
}

const BOOST: u64 = 8;

impl Static {
    /// Those that suit a mix.
    pub(super) fn of(mix: Mix) -> [Self; 4] {
        let last = if mix.members()[0].app.is_disk_bound() { Self::Disk } else { Self::Gang };
        [Self::Service, Self::Shares, Self::Pins, last]
    }

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Measures the guests untouched, and then under each setting. This has to come after `enforce`, since Trimtab yields to an admin.
pub(super) fn round(stage: &mut Stage, round: u32, seconds: u32, all: &mut [(Static, Gains)]) -> Result<()> {
    apply(stage, None)?;
    let untouched = stage.measure(&format!("untouched-{round}"), seconds)?;
    for place in 0..all.len() {
        // Each round begins with another, so that none is always furthest from its untouched phase.
        let (setting, gains) = &mut all[(place + round as usize) % all.len()];
        apply(stage, Some(*setting))?;
        let changed = stage.measure(&format!("{}-{round}", setting.name()), seconds)?;
        gains.pairs.0.push(Pair { base: untouched.clone(), changed });
    }
    Ok(())
}

fn apply(stage: &Stage, setting: Option<Static>) -> Result<()> {
    let (mut all, cpus) = (stage.untouched.clone(), rig::cpus()?);
    for (place, (member, knobs)) in stage.mix.members().iter().zip(&mut all).enumerate() {
        match setting {
            Some(Static::Shares) if place == 0 => knobs.shares *= 2,
            Some(Static::Gang) if place == 0 => {
                knobs.shares *= BOOST;
                knobs.quota_us = Some(knobs.period_us * 9 / 10);
            }
            Some(Static::Pins) if place == 0 || member.app.is_batch() => {
                knobs.emulator_pin = cpus[place.min(1)].to_string();
                knobs.vcpu_pins.fill(knobs.emulator_pin.clone());
            }
            _ => {}
        }
        if setting.is_some() && member.app.is_service() {
            knobs.shares *= BOOST;
        }
        if place > 0 && member.app.is_disk_bound() {
            let limit = if setting == Some(Static::Disk) { DISK_BYTES_PER_S / 2 } else { 0 };
            stage
                .site
                .host(0)
                .virsh(&[&format!("blkdeviotune {} vda --live --total-bytes-sec {limit}", member.name)])?;
        }
    }
    stage.set(&all)?;
    std::thread::sleep(SETTLE);
    Ok(())
}
