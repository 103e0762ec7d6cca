//! Tests of the sizes and the released form of orders.

use super::*;

#[test]
fn a_thousand_scattered_addresses_fit_into_an_order() {
    // Descending addresses have the longest deltas.
    let addresses: Vec<_> = (0..1000).map(|n| Ipv4Addr::from_bits(0x0a4d_ff00 - 2 * n)).collect();
    let text = hosts_text(addresses.iter().copied().zip((1..).map(|n| format!("run-0123abcd-{n}"))));
    let boot = |hosts| {
        let (key, authorized_keys) = ("k".repeat(400), "p".repeat(100));
        Order::Boot(
            "id".to_owned(),
            BootConfig {
                is_tagged: false,
                servers: Servers::default(),
                hosts,
                key,
                authorized_keys,
                slurm: None,
                user: None,
                logins: Vec::new(),
            },
        )
    };
    let packed = boot(HostsFile::packed("run-0123abcd", &addresses));
    assert!(packed.fits() && !boot(HostsFile::Text(text.clone())).fits());
    let Ok(Order::Boot(_, boot_config)) = Order::parse(&packed.to_json()) else { panic!("not a boot order") };
    assert_eq!((boot_config.hosts.text(), boot_config.hosts.addresses()), (text, addresses));
}

#[test]
fn the_largest_answers_fit_and_keep_the_first_failure() {
    assert!(Answer::Addresses(vec![Ipv4Addr::BROADCAST; MAX_NODES]).into_json().len() <= MAX_MESSAGE_BYTES);
    let mut nodes = vec![(NodeState::Booting, "\"".repeat(120)); MAX_NODES];
    nodes[7] = (NodeState::Down, "cannot allocate memory".to_owned());
    let text = String::from_utf8(Answer::Status(Status { nodes, ..Status::default() }).into_json()).unwrap();
    assert!(text.len() <= MAX_MESSAGE_BYTES && text.contains("cannot allocate memory"));
}

#[test]
fn released_messages_are_understood() {
    let boot = r#"{"boot":["x",{"hosts":"a b","key":"","authorized_keys":"","slurm":{"slurmctld":"","munge_key":[1]}}]}"#;
    Order::parse(boot.as_bytes()).unwrap();
    let text = br#"{"seen":{"image_percent":1,"nodes":[["waits",""],["boots",""]],"fault":null}}"#;
    assert_eq!(Answer::parse(text).unwrap().into_json(), text);
}
