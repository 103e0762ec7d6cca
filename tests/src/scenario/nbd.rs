//! A disk of a chosen speed: an NBD server inside a host, and what the guests have written to it.

use super::Result;
use crate::testbed::wait_for;
use crate::{Error, Host, Process};
use std::time::Duration;

/// The server's socket inside the host.
pub const SOCKET: &str = "/run/slow-disk.sock";

/// Serves 256 MiB of memory through nbdkit's `filter`, which gets the `parameters`.
pub fn serve(host: &Host, filter: &str, parameters: &[&str]) -> Result<Process> {
    let mut command = host.command("nbdkit");
    command
        .args(["--foreground", "--unix", SOCKET, "--filter", filter, "memory", "size=256M"])
        .args(parameters);
    let server = host.spawn(command, &host.dir().join("log/nbdkit.out"))?;
    wait_for("the slow disk", Duration::from_secs(10), || {
        host.exec(&["test", "-S", SOCKET]).map_err(|error| error.to_string())
    })?;
    host.exec(&["chmod", "666", SOCKET])?;
    Ok(server)
}

/// MB written by each guest since it started.
pub fn written<const N: usize>(host: &Host, guests: [&str; N]) -> Result<[f64; N]> {
    let commands = guests.map(|name| format!("domblkstat {name} vda"));
    let text = host.virsh(&commands.each_ref().map(String::as_str))?;
    let bytes = text.lines().filter_map(|line| line.split("wr_bytes").nth(1)?.trim().parse::<f64>().ok());
    let mb: Vec<f64> = bytes.map(|bytes| bytes / 1e6).collect();
    mb.try_into().map_err(|_| Error::Guest(format!("no wr_bytes in {text}")).into())
}
