//! Tests of the sizes and the version of orders.

use super::*;

#[test]
fn a_thousand_scattered_addresses_fit_into_an_order() {
    // Descending addresses have the longest deltas.
    let addresses: Vec<_> = (0..1000).map(|n| Ipv4Addr::from_bits(0x0a4d_ff00 - 2 * n)).collect();
    let boot_config = BootConfig {
        is_tagged: false,
        servers: Servers::default(),
        hosts: HostsFile::new("run-0123abcd", true, addresses.iter().copied()),
        key: "k".repeat(400),
        authorized_keys: "p".repeat(100),
        slurm: None,
        user: None,
        logins: Vec::new(),
    };
    let order = Order::Boot("id".to_owned(), boot_config);
    assert!(order.fits());
    let Ok(Order::Boot(_, BootConfig { hosts, .. })) = Order::parse(&order.to_bytes()) else {
        panic!("not a boot order")
    };
    assert_eq!(hosts.addresses(), addresses);
    assert!(hosts.text().ends_with("\n10.77.247.50 run-0123abcd-1000\n"));
}

#[test]
fn a_slurm_node_has_its_clusters_name() {
    let hosts = HostsFile::new("mpi-3", false, [Ipv4Addr::new(10, 0, 0, 7)].into_iter());
    assert_eq!(hosts.text(), "127.0.0.1 localhost\n10.0.0.7 mpi-3\n");
}

#[test]
fn the_largest_answers_fit_and_keep_the_first_failure() {
    assert!(Answer::Addresses(vec![Ipv4Addr::BROADCAST; MAX_NODES]).into_bytes().len() <= MAX_MESSAGE_BYTES);
    let mut nodes = vec![(NodeState::Booting, "\"".repeat(120)); MAX_NODES];
    nodes[7] = (NodeState::Down, "cannot allocate memory".to_owned());
    let text = String::from_utf8(Answer::Status(Status { nodes, ..Status::default() }).into_bytes()).unwrap();
    assert!(text.len() <= MAX_MESSAGE_BYTES && text.contains("cannot allocate memory"));
}

#[test]
fn no_order_or_answer_of_another_version_is_read() {
    let mut later = Order::Room.to_bytes();
    later[0] += 1;
    // As releases up to 0.3.0 send them.
    for bytes in [&later[..], br#""room""#, br#"{"end":"job"}"#, br#""done""#, b""] {
        assert!(matches!(Order::parse(bytes), Err(Error::OtherVersion(_))), "{bytes:?}");
        assert!(matches!(Answer::parse(bytes), Err(Error::OtherVersion(_))), "{bytes:?}");
    }
}
