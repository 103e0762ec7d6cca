//! Sends Wake-on-LAN's magic packet: six bytes of 0xff, then the Ethernet address sixteen times.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};
use trimtab_cluster::power::Mac;

/// The discard port, by convention. The card ignores it.
const PORT: u16 = 9;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// Broadcasts the packet through the interface that has the address `own`. With IPv4 Linux picks that by itself.
pub(crate) fn send(own: IpAddr, mac: Mac) -> std::io::Result<()> {
    let socket = UdpSocket::bind((own, 0))?;
    socket.set_broadcast(true)?;
    socket.set_nonblocking(true)?;
    let everyone: SocketAddr = match own {
        IpAddr::V4(_) => (Ipv4Addr::BROADCAST, PORT).into(),
        IpAddr::V6(own) => {
            let index = interface(&std::fs::read_to_string("/proc/self/net/if_inet6")?, own);
            SocketAddrV6::new(ALL_NODES, PORT, 0, index.ok_or(std::io::ErrorKind::AddrNotAvailable)?).into()
        }
    };
    socket.send_to(&[vec![0xff; 6], mac.repeat(16)].concat(), everyone).map(drop)
}

/// The index of the interface that has an address. A line of the table starts with both, in hex (`if6_seq_show` in net/ipv6/addrconf.c).
fn interface(table: &str, address: Ipv6Addr) -> Option<u32> {
    let wanted = format!("{:032x} ", address.to_bits());
    let line = table.lines().find_map(|line| line.strip_prefix(&wanted))?;
    u32::from_str_radix(line.split(' ').next()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packet_leaves_through_the_port_of_the_cluster() {
        let table = "20010db8000000000000000000000007 02 40 00 80     eno1\n\
            fd000000000000000000000000000007 1a 40 00 80     ens2f0\n";
        assert_eq!(interface(table, "fd00::7".parse().unwrap()), Some(26));
        assert_eq!(interface(table, "fd00::8".parse().unwrap()), None);
    }
}
