//! Static settings that an admin who knows a mix would try, as a yardstick for the tuner.

use super::gains::{Figures, Gains, entitlement};
use super::mix::Mix;
use super::reservation::Reservation;
use super::stage::{DISK_BYTES_PER_S, Stage};
use crate::scenario::paired::SETTLE;
use crate::scenario::{Result, rig};
use trimtab_stats::pairs::Pair;

/// What is done for a mix's first guest. Every setting but `Unboosted` also gives a service `BOOST` times the shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Static {
    /// Nothing else.
    Service,
    /// Twice the shares.
    Shares,
    /// One CPU for it, the other for the batch guests.
    Pins,
    /// `BOOST` times the shares, and a quota of `PART` of its entitlement.
    Gang,
    /// A reservation of as much, for all of its vCPUs at once.
    Reservation,
    /// The same, and nothing for a busy service, whose filler would use more shares against the batch guests.
    Unboosted,
    /// Its rival is limited to half of the disk.
    Disk,
}

const BOOST: u64 = 8;
const PART: f64 = 0.95;
const RESERVATION_PERIOD_US: u64 = 8_000;

impl Static {
    /// Those that suit a mix.
    pub(super) fn of(mix: Mix) -> Vec<Self> {
        let members = mix.members();
        let limit = if members[0].app.is_disk_bound() { Self::Disk } else { Self::Gang };
        let mut all = vec![Self::Service, Self::Shares, Self::Pins, limit];
        // The kernel refuses a reservation for a thread that is kept from some of the machine's CPUs.
        if members[0].app.is_job()
            && std::thread::available_parallelism().is_ok_and(|cpus| cpus.get() == rig::CPUS)
        {
            all.push(Self::Reservation);
            all.extend(members.iter().any(|it| it.app.is_busy()).then_some(Self::Unboosted));
        }
        all
    }

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Measures the guests untouched, and then under each setting. This has to come after `enforce`, since Trimtab yields to an admin.
pub(super) fn round(stage: &mut Stage, round: u32, seconds: u32, all: &mut [(Static, Gains)]) -> Result<()> {
    let untouched = stage.measure(&format!("untouched-{round}"), seconds)?;
    for place in 0..all.len() {
        // Each round begins with another, so that none is always furthest from its untouched phase.
        let (setting, gains) = &mut all[(place + round as usize) % all.len()];
        apply(stage, Some(*setting), &untouched)?;
        let changed = stage.measure(&format!("{}-{round}", setting.name()), seconds)?;
        gains.pairs.0.push(Pair { base: untouched.clone(), changed });
    }
    apply(stage, None, &untouched)
}

fn apply(stage: &Stage, setting: Option<Static>, untouched: &Figures) -> Result<()> {
    let (mut all, cpus, members) = (stage.untouched.clone(), rig::cpus()?, stage.mix.members());
    // Where the first guest is a light service, it is given what one of its neighbours is entitled to.
    let part_of =
        |period_us: u64| Some((PART * entitlement(&members, 0, untouched)? * period_us as f64) as u64);
    for (place, (member, knobs)) in members.iter().zip(&mut all).enumerate() {
        match setting {
            Some(Static::Shares) if place == 0 => knobs.shares *= 2,
            Some(Static::Gang) if place == 0 => {
                knobs.shares *= BOOST;
                knobs.quota_us = part_of(knobs.period_us);
            }
            Some(Static::Reservation | Static::Unboosted) if place == 0 => {
                let (period_us, vcpus) = (RESERVATION_PERIOD_US, u64::from(member.app.vcpus()));
                knobs.reservation =
                    part_of(period_us).map(|us| Reservation { runtime_us: us / vcpus, period_us });
            }
            Some(Static::Pins) if place == 0 || member.app.is_batch() => {
                knobs.emulator_pin = cpus[place.min(1)].to_string();
                knobs.vcpu_pins.fill(knobs.emulator_pin.clone());
            }
            _ => {}
        }
        if setting.is_some_and(|it| it != Static::Unboosted) && member.app.is_service() {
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
