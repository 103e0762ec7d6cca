//! The guest of tests/guest/scribe.c: its ROM, its definition, and what its disks must hold after so many steps.

use crate::Error;
use crate::scenario::Result;
use crate::testbed::run;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str = include_str!("../../../guest/scribe.c");
/// The code follows 16 bytes that the ROM begins with, and ends with the reset vector at the top of 4 GiB.
const COMPILE: &str = "cc -m32 -Os -ffreestanding -fno-pic -fno-stack-protector -fno-asynchronous-unwind-tables -mgeneral-regs-only \
    -fcf-protection=none -nostdlib -static \
    -Wl,-N,--build-id=none,-e,run,-Ttext=0xffff0010,--section-start=.start=0xffffff00,--oformat=binary -o \"$1.bin\" \"$1\"";
/// Bytes in each write.
const BLOCK: usize = 4096;

/// What the guest does. The numbers are those of scribe.c.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Work {
    /// Nothing.
    #[default]
    Idle = 0,
    /// A hundred writes a second, to each virtio disk in turn. Their sizes must be powers of two.
    Write = 1,
    /// The same, as fast as it can.
    Flood = 2,
    /// Changes 4 MiB of memory a hundred times a second.
    Churn = 3,
    /// Goes round 11 MiB of memory at 82 Mbit/s, and checks each page before it changes it.
    Sweep = 4,
}

impl Work {
    pub(crate) fn rom(self, work: &Path) -> PathBuf {
        work.join(format!("guest/scribe-{self:?}.rom"))
    }
}

/// Builds the ROMs in the directory `guest` under `dir`.
pub(crate) fn build(dir: &Path) -> Result<()> {
    let source = dir.join("guest/scribe.c");
    std::fs::write(&source, SOURCE).map_err(Error::io("write scribe.c"))?;
    run(Command::new("sh").args(["-c", COMPILE, "sh"]).arg(&source))?;
    let code = std::fs::read(source.with_extension("c.bin")).map_err(Error::io("read the ROM"))?;
    for work in [Work::Idle, Work::Write, Work::Flood, Work::Churn, Work::Sweep] {
        let rom = [&[work as u8; 16][..], &code].concat();
        std::fs::write(work.rom(dir), rom).map_err(Error::io("write a ROM"))?;
    }
    Ok(())
}

/// A guest's definition.
#[derive(Clone, Debug, Default)]
pub struct Scribe {
    /// Its name.
    pub name: String,
    /// What it does.
    pub work: Work,
    /// Children of `<devices>`.
    pub devices: String,
    /// Further children of `<domain>`.
    pub more: String,
    /// An `<nvram>` element, which also makes the ROM a flash chip, as UEFI's is.
    pub nvram: String,
}

impl Scribe {
    /// A guest with these devices.
    pub fn new(name: &str, work: Work, devices: &str) -> Self {
        Self { name: name.to_owned(), work, devices: devices.to_owned(), ..Self::default() }
    }

    /// Its XML; `work` is the testbed's directory.
    pub(crate) fn xml(&self, work: &Path) -> String {
        let Self { name, devices, more, nvram, .. } = self;
        let (rom, chip) = (self.work.rom(work), if nvram.is_empty() { "rom" } else { "pflash" });
        format!(
            "<domain type='qemu'><name>{name}</name><memory unit='MiB'>16</memory>{more}\
             <os><type arch='x86_64' machine='pc'>hvm</type><loader readonly='yes' type='{chip}'>{}</loader>{nvram}</os>\
             <features><acpi/></features><devices>{devices}<controller type='usb' model='none'/><memballoon model='none'/>\
             <serial type='file'><source path='/run/guests/{name}.console' append='on'/></serial></devices></domain>",
            rom.display()
        )
    }
}

/// Does to `disks` what this step of a writing guest does.
fn write(disks: &mut [Vec<u8>], step: usize) {
    let count = disks.len();
    let disk = &mut disks[step % count];
    let half = disk.len() / BLOCK / 2;
    let block = half + step / count % half * 37 % half;
    let first = (step as u32 + 1).wrapping_mul(2_654_435_761);
    for (n, word) in (0..).zip(disk[block * BLOCK..][..BLOCK].chunks_mut(4)) {
        word.copy_from_slice(&first.wrapping_add(n * 40_503).to_le_bytes());
    }
}

/// The bytes in which two files differ, including those that only one has.
pub(super) fn differing(a: &[u8], b: &[u8]) -> usize {
    if a == b { 0 } else { a.iter().zip(b).filter(|(a, b)| a != b).count() + a.len().abs_diff(b.len()) }
}

/// The bytes of `now` that are not what `steps` acknowledged writes have made of `before`. One more write may have been under way.
pub fn wrong_bytes(before: &[Vec<u8>], steps: usize, now: &[Vec<u8>]) -> usize {
    let mut expected = before.to_vec();
    let wrong = |expected: &[Vec<u8>]| -> usize {
        let disk = |(n, disk): (usize, &Vec<u8>)| differing(disk, now.get(n).map_or(&[], Vec::as_slice));
        expected.iter().enumerate().map(disk).sum()
    };
    // Earlier writes have been replaced, and the guest has checked them.
    let lap = before.iter().map(|disk| disk.len() / BLOCK / 2).max().unwrap_or(0) * before.len();
    (steps.saturating_sub(lap)..steps).for_each(|step| write(&mut expected, step));
    let acknowledged = wrong(&expected);
    write(&mut expected, steps);
    acknowledged.min(wrong(&expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_lost_write_is_noticed() {
        let before = vec![vec![7; 16 * BLOCK], vec![8; 32 * BLOCK]];
        let after = |steps: &mut dyn Iterator<Item = usize>| {
            let mut disks = before.clone();
            steps.for_each(|step| write(&mut disks, step));
            wrong_bytes(&before, 100, &disks)
        };
        assert_eq!((after(&mut (0..100)), after(&mut (0..101))), (0, 0));
        assert!(after(&mut (0..99)) > BLOCK / 2);
        assert!(after(&mut (0..100).filter(|step| *step != 90)) > BLOCK / 2);
    }
}
