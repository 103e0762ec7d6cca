//! A proxy for libvirt's RPC between two hosts, which can disrupt the Finish call that ends a migration. It never alters the data.
//!
//! A packet is `length 4 B | program 4 B | version 4 B | procedure 4 B | type 4 B | ...`, big endian, and the length includes itself
//! (libvirt, `src/rpc/virnetprotocol.x`).

use super::{Result, ScenarioError};
use crate::testbed::wait_for;
use crate::trimtab::program;
use crate::{Host, Process};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The proxy's port, which trimtabd is given as the other host's libvirt.
const PORT: u16 = 17_000;
/// `REMOTE_PROGRAM`.
const REMOTE: u32 = 0x2000_8086;
/// `REMOTE_PROC_DOMAIN_MIGRATE_FINISH3` and `..._FINISH3_PARAMS`.
const FINISH: [u32; 2] = [217, 306];
/// Maximum packet size (`VIR_NET_MESSAGE_MAX`).
const MAX_PACKET: u32 = 32 << 20;
/// Delay before closing the callee's side, since a cut link would not signal the close.
const SILENCE: Duration = Duration::from_secs(8);

/// How to disrupt the Finish call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Break {
    /// Deliver the call but drop its reply.
    Reply,
    /// Deliver the call only after the caller has given up.
    Late,
    /// Deliver the call, then kill the caller's libvirtd.
    Kill,
}

impl Break {
    const ALL: [(&'static str, Self); 3] =
        [("reply", Self::Reply), ("late", Self::Late), ("kill", Self::Kill)];
}

fn order_file(host: &Host) -> PathBuf {
    host.dir().join("finish")
}

/// Starts a proxy on `host` that forwards to the libvirtd of `other`.
pub fn start(host: &Host, other: &Host) -> Result<Process> {
    let mut command = host.command(program("trimtab-scenario")?);
    command.args(["finish", &format!("{}:16509", other.address())]).arg(order_file(host));
    let process = host.spawn(command, &host.dir().join("log/finish.out"))?;
    wait_for("the way to libvirt of the other host", Duration::from_secs(10), || {
        if process.output().contains("ready") { Ok(()) } else { Err(process.output()) }
    })?;
    Ok(process)
}

/// Arms the proxy to disrupt the next migration from this host.
pub fn prepare(host: &Host, broken: Break) -> Result<()> {
    let text = Break::ALL.iter().find(|(_, it)| *it == broken).map_or("", |(text, _)| text);
    let file = order_file(host);
    std::fs::write(&file, text)
        .map_err(|source| ScenarioError::Report { path: file.display().to_string(), source })
}

/// Runs the proxy until the process is killed.
///
/// # Errors
/// The port is taken.
pub fn serve(target: &str, order: &Path) -> io::Result<()> {
    let listener = TcpListener::bind(("127.0.0.1", PORT))?;
    println!("ready");
    for caller in listener.incoming() {
        let (caller, target, order) = (caller?, target.to_owned(), order.to_owned());
        // An error affects only its own connection.
        std::thread::spawn(move || pass(caller, &target, &order));
    }
    Ok(())
}

fn pass(mut caller: TcpStream, target: &str, order: &Path) -> io::Result<()> {
    let mut callee = TcpStream::connect(target)?;
    let deaf = Arc::new(AtomicBool::new(false));
    let (back, answers, hears) = (caller.try_clone()?, callee.try_clone()?, deaf.clone());
    std::thread::spawn(move || answer(answers, back, &hears));
    let mut late = None;
    while let Ok(packet) = packet(&mut caller) {
        if deaf.load(Ordering::Relaxed) {
            continue;
        }
        let broken = if ends_migration(&packet) { take(order) } else { None };
        deaf.store(broken.is_some(), Ordering::Relaxed);
        if broken == Some(Break::Late) {
            late = Some(packet);
            continue;
        }
        callee.write_all(&packet)?;
        if broken == Some(Break::Kill) {
            // This process is in the namespace of its host, and sees no other libvirtd.
            Command::new("pkill").args(["-KILL", "-x", "libvirtd"]).status()?;
        }
    }
    // The caller has given up.
    if let Some(packet) = late {
        callee.write_all(&packet)?;
    }
    if deaf.load(Ordering::Relaxed) {
        std::thread::sleep(SILENCE);
    }
    Ok(())
}

/// Forwards replies to the caller until `deaf` is set.
fn answer(mut answers: TcpStream, mut back: TcpStream, deaf: &AtomicBool) -> io::Result<()> {
    let mut buffer = [0; 1 << 16];
    loop {
        // A libvirtd that is killed with unread data resets the connection.
        let length = answers.read(&mut buffer).unwrap_or(0);
        if deaf.load(Ordering::Relaxed) {
            return Ok(());
        }
        if length == 0 {
            return back.shutdown(Shutdown::Write);
        }
        back.write_all(&buffer[..length])?;
    }
}

fn packet(from: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; 4];
    from.read_exact(&mut packet)?;
    let length = word(&packet, 0).filter(|length| (4..=MAX_PACKET).contains(length));
    packet.resize(length.ok_or(io::ErrorKind::InvalidData)? as usize, 0);
    from.read_exact(&mut packet[4..])?;
    Ok(packet)
}

fn word(packet: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_be_bytes(packet.get(at..at + 4)?.try_into().ok()?))
}

fn ends_migration(packet: &[u8]) -> bool {
    let [program, procedure, kind] = [4, 12, 16].map(|at| word(packet, at));
    program == Some(REMOTE) && procedure.is_some_and(|it| FINISH.contains(&it)) && kind == Some(0)
}

/// Reads and deletes the file that names the fault, so that it fires only once.
fn take(order: &Path) -> Option<Break> {
    let text = std::fs::read_to_string(order).ok()?;
    std::fs::remove_file(order).ok()?;
    Break::ALL.iter().find(|(name, _)| *name == text).map(|(_, it)| *it)
}
