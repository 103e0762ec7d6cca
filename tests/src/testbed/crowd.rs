//! Dummy guests for scale tests. Each is a real libvirt domain whose CPU halts at the first instruction, so hundreds of them cost little.

use super::util::{mkdir, write};
use super::{Error, Host, Result};
use quick_xml::escape::escape;
use std::path::PathBuf;

/// A worst-case guest name, with markup, a control character and a right-to-left override. It is as long as libvirt's escaped file names
/// allow (255 bytes).
pub fn odd_name() -> String {
    format!("<img src=x onerror=alert(1)>\u{7f}\u{202e}{}", "a".repeat(208))
}

/// A ROM whose reset vector disables interrupts and halts in a loop.
fn firmware() -> Vec<u8> {
    let mut rom = vec![0xf4; 65536];
    rom[65536 - 16..65536 - 12].copy_from_slice(&[0xfa, 0xf4, 0xeb, 0xfd]);
    rom
}

/// The XML of a minimal domain that boots `rom`.
fn domain(name: &str, rom: &str, drive: bool) -> String {
    let (machine, drive) = if drive {
        let source = format!("<source file='{rom}'/><target dev='hdc' bus='ide'/><readonly/>");
        let drive =
            format!("<disk type='file' device='cdrom'><driver name='qemu' type='raw'/>{source}</disk>");
        ("pc", drive)
    } else {
        ("isapc", String::new())
    };
    format!(
        "<domain type='qemu'><name>{}</name><memory unit='MiB'>16</memory><vcpu>1</vcpu>\
         <os><type arch='x86_64' machine='{machine}'>hvm</type><loader readonly='yes' type='rom'>{rom}</loader></os>\
         <cpu mode='custom' match='exact'><model fallback='forbid'>qemu64</model></cpu>\
         <devices><emulator>/usr/bin/qemu-system-x86_64</emulator><controller type='usb' model='none'/>\
         {drive}<memballoon model='none'/></devices></domain>",
        escape(name)
    )
}

/// Writes the ROM and creates a directory for domain XML. Returns both paths.
fn place(host: &Host) -> Result<(String, PathBuf)> {
    let rom = host.work().join("shared/halt.rom");
    std::fs::write(&rom, firmware()).map_err(Error::io(format!("write {}", rom.display())))?;
    let dir = host.work().join("shared/crowd");
    mkdir(&dir)?;
    Ok((rom.display().to_string(), dir))
}

/// Starts a dummy guest with a CPU quota, named [`odd_name`].
pub fn oddly_named(host: &Host) -> Result<()> {
    let (rom, dir) = place(host)?;
    let file = dir.join("odd.xml");
    let quota = "<cputune><period>100000</period><quota>50000</quota></cputune><os>";
    write(&file, &domain(&odd_name(), &rom, false).replacen("<os>", quota, 1))?;
    host.virsh(&[&format!("create {}", file.display())]).map(|_| ())
}

/// Starts `many` dummy guests (`idle-0`, `idle-1`, ...) in parallel. List those that a test will hang in `with_drive`: without a drive, a
/// hung guest looks like a busy one.
pub fn crowd(host: &Host, many: usize, with_drive: &[&str]) -> Result<()> {
    let (rom, dir) = place(host)?;
    let mut commands = Vec::new();
    for n in 0..many {
        let (file, name) = (dir.join(format!("{n}.xml")), format!("idle-{n}"));
        write(&file, &domain(&name, &rom, with_drive.contains(&name.as_str())))?;
        commands.push(format!("create {}", file.display()));
    }
    let cpus = std::thread::available_parallelism().map_or(1, |n| n.get().min(4));
    let create = |part: &[String]| {
        // Stay within the length limit of a command line.
        part.chunks(50)
            .try_for_each(|some| host.virsh(&some.iter().map(String::as_str).collect::<Vec<_>>()).map(|_| ()))
    };
    std::thread::scope(|scope| {
        let parts = commands.chunks(many.div_ceil(cpus).max(1));
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || create(part))).collect();
        let ended = |thread: std::thread::ScopedJoinHandle<'_, Result<()>>| {
            thread.join().unwrap_or_else(|_| Err(Error::Guest("a crowd did not start".to_owned())))
        };
        threads.into_iter().try_for_each(ended)
    })
}
