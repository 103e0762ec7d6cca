//! Makes a migration's connections fail once their link has died.
//!
//! To cancel a migration, qemu 10.0 shuts down only its main connection, and then waits for the threads of the parallel streams. On a dead
//! link they are stuck until TCP gives up, after a quarter of an hour. Until then the guest stays throttled, or paused.

use super::guest::Guest;
use rustix::net::sockopt::set_tcp_user_timeout;
use std::collections::BTreeSet;
use std::io;
use std::net::TcpStream;
use std::ops::RangeInclusive;

/// libvirt's ports for migration, unless the target's qemu.conf has others. Nothing else tells these connections from those to storage,
/// which must outlast an outage.
const PORTS: RangeInclusive<u16> = 49152..=49215;
/// libvirt gives the target up after the same time (`keepalive_interval` and `keepalive_count`).
const TIMEOUT_MS: u32 = 30_000;

/// Gives each of the guest's connections to a port for migration a timeout. That ends with the connection.
pub(super) fn bound(guest: &Guest) -> io::Result<()> {
    let table = guest.tcp_sockets();
    let inodes: BTreeSet<&str> = table.lines().filter_map(inode_of_migration).collect();
    for (number, _) in guest.descriptors("ino").filter(|(_, inode)| inodes.contains(inode.as_str())) {
        let socket = TcpStream::from(guest.duplicate(number)?);
        // The number may have gone to another file meanwhile.
        if socket.peer_addr().is_ok_and(|peer| PORTS.contains(&peer.port())) {
            set_tcp_user_timeout(&socket, TIMEOUT_MS)?;
        }
    }
    Ok(())
}

/// Reads a line of /proc/net/tcp or tcp6.
fn inode_of_migration(line: &str) -> Option<&str> {
    let mut fields = line.split_whitespace();
    let port = u16::from_str_radix(fields.nth(2)?.rsplit_once(':')?.1, 16).ok()?;
    fields.nth(6).filter(|_| PORTS.contains(&port))
}

#[cfg(test)]
mod tests {
    use super::super::guest::Guests;
    use super::*;
    use rustix::net::sockopt::tcp_user_timeout;
    use std::net::TcpListener;

    #[test]
    fn only_connections_to_a_port_for_migration_get_a_timeout() {
        let listen = |port| TcpListener::bind(("127.0.0.1", port)).ok();
        let listeners =
            [PORTS.into_iter().find_map(listen), (20_000..21_000).find_map(listen)].map(Option::unwrap);
        let streams = listeners.each_ref().map(|it| TcpStream::connect(it.local_addr().unwrap()).unwrap());
        bound(&Guests::default().get(std::process::id().cast_signed()).unwrap()).unwrap();
        assert_eq!(streams.map(|it| tcp_user_timeout(it).unwrap()), [TIMEOUT_MS, 0]);
    }
}
