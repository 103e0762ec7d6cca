//! The body of the fuzz target of this crate, fed on stable with real input that was damaged.

#[path = "../../../fuzz/bodies/lab_text.rs"]
mod lab_text;

use proptest::prelude::*;

const SYSSTAT: &str = "\
Linux 6.18.44 (vm) \t2026-12-17 \t_x86_64_\t(2 CPU)

18:48:06     CPU    %usr   %nice    %sys %iowait    %irq   %soft  %steal  %guest  %gnice   %idle
18:48:07     all   32.50   49.50   17.50    0.00    0.00    0.00    0.50    0.00    0.00    0.00
18:48:08          DEV       tps     rkB/s     wkB/s     dkB/s   areq-sz    aqu-sz     await     %util
18:48:09          vda     11.00      0.00      0.00     44.00      4.00      0.02      1.45      1.60
";
const OTHERS: &str = "\
     0.200270709,148,,context-switches,400960576,100.00,,
Domain: 'g1'
  state.state=1

{\"results\": [{\"name\": \"hpl\", \"variant\": \"mpi\", \"metric\": \"gflops\", \"value\": 9.5, \"params\": {\"n\": 1}}]}
\tChildren see throughput for  2 initial writers \t=  123.45 kB/sec
";

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn damaged_input(
        seed in prop::sample::select(vec![
            include_str!("../../examples/local.toml"),
            include_str!("../../examples/pinning.toml"),
            SYSSTAT,
            OTHERS,
            "start 7 whole 11\nsleep 1; ls\nping 5\nsignal 7 15\n",
            "out 7 1 1766000000000000 3\nend 7 5 signal 9\nfailed 7 no such file\n",
            "n[01-32]g[1,3]",
        ]),
        wounds in proptest::collection::vec((any::<prop::sample::Index>(), any::<Option<u8>>()), 0..6),
    ) {
        let mut bytes = seed.as_bytes().to_vec();
        for (place, byte) in wounds {
            let at = place.index(bytes.len());
            match byte {
                Some(byte) => bytes[at] = byte,
                None => drop(bytes.remove(at)),
            }
        }
        lab_text::run(&bytes);
    }
}
