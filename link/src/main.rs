//! `trimtab-link`: relays encrypted frames between trimtabd and other hosts.
//!
//! This is privilege separation: trimtabd has the keys, guests and files but no network, and this process has only the network.
//! systemd starts it when trimtabd connects to `trimtab-link.socket`, with that connection as standard input, and it exits when
//! the connection closes. Must not: open a file outside /sys/class/net.

mod blocklist;
mod gate;
mod last_seen;
mod nng;
mod pool;
mod ports;
mod relay;
mod wake;

use relay::{Sink, relay};
use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::mpsc::sync_channel;
use std::time::Duration;
use trimtab_cluster::link::{Report, pack};

/// Capacity of the queue to trimtabd. Further reports are dropped.
const QUEUE_LEN: usize = 256;

/// Time allowed at exit for the last frames to be sent.
const LINGER: Duration = Duration::from_millis(200);

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|option| option == "--version" || option == "-V") {
        let written = writeln!(std::io::stdout(), "trimtab-link {}", trimtab_version::version!());
        return if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("trimtab-link: {error}");
            ExitCode::FAILURE
        }
    }
}

fn serve() -> Result<(), String> {
    let input = std::io::stdin().as_fd().try_clone_to_owned();
    let commands = input.map(UnixStream::from).and_then(|socket| socket.peer_addr().map(|_| socket));
    let commands =
        commands.map_err(|_| "standard input is not a socket; trimtab-link.socket starts it for trimtabd")?;
    let mut answers = commands.try_clone().map_err(|error| error.to_string())?;
    let (reports, waiting) = sync_channel::<Report>(QUEUE_LEN);
    let writer = std::thread::spawn(move || {
        while let Ok(report) = waiting.recv() {
            let last = matches!(report, Report::Failed(_));
            // A failed write means that trimtabd has gone, which also ends the reader.
            if answers.write_all(&pack(&report)).is_err() || last {
                return;
            }
        }
    });
    let done = relay::<nng::Nng>(commands, &Sink::new(reports.clone()));
    match &done {
        // The leave announcement may still be in flight.
        Ok(()) => std::thread::sleep(LINGER),
        Err(why) => {
            let _ = reports.send(Report::Failed(why.clone()));
            let _ = writer.join();
        }
    }
    done
}
