//! Runs this crate's fuzz target on stable Rust, with mutations of real input.

#[path = "../../../fuzz/bodies/vcluster_text.rs"]
mod vcluster_text;

use proptest::prelude::*;

const ORDER: &str = r#"{"prepare":{"cluster":"run-1a2b","nodes":["run-1a2b-1"],"shape":{"vcpus":1,"memory_mib":128},"image":{"kernel":
{"sha256":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad","size":3},"initrd":
{"sha256":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad","size":3},"root":
{"sha256":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad","size":3},"made":1,"packages":{}},
"sources":["10.77.0.1:7248"],"shared":false,"lease_s":60}}"#;

#[test]
fn the_seed_order_parses() {
    assert!(serde_json::from_str::<trimtab_vc::order::Order>(ORDER).is_ok());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn damaged_input(
        seed in prop::sample::select(vec![
            ORDER,
            "{\"status\":\"run-1a2b\"}",
            "needs:openmpi>=4, libhdf5",
            "mpi@3",
            "[    0.1] Linux\r\ntrimtab: failed munged\r\ntrimtab: up 5.3 1 2\r\n",
            include_str!("../../../systemd/vcluster.toml"),
            "bridge = \"br0\"\ncount = 7\n[quota]\nnodes = 3\n",
        ]),
        wounds in proptest::collection::vec((any::<prop::sample::Index>(), any::<Option<u8>>()), 0..6),
    ) {
        let mut bytes = seed.as_bytes().to_vec();
        for (place, byte) in wounds {
            let at = place.index(bytes.len().max(1));
            match byte {
                Some(byte) if at < bytes.len() => bytes[at] = byte,
                None if at < bytes.len() => drop(bytes.remove(at)),
                _ => {}
            }
        }
        vcluster_text::run(&bytes);
    }
}
