//! Files of a made-up host on which every name is a secret: whole, anonymized, cut off and damaged.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;
use std::io::Read as _;
use std::sync::{Arc, LazyLock};
use trimtab_base::topology::Topology;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_tuner::config::PolicyConfig;
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::decision::{Effect, Mode, Outcome};
use trimtab_tuner::engine::recording::{Entry, Recorder};
use trimtab_tuner::engine::{Engine, Start};
use trimtab_tuner::knob::{KnobValue, Name};
use trimtab_tuner::rules::Rule;
use trimtab_tuner::sample::*;
use trimtab_tuner::tuners::Tuner;

const SECOND: u64 = 1_000_000_000;
const TICKS: u64 = 20;

/// Guest `n` after `s` seconds of half a CPU, of which it wants a whole one.
fn guest(n: u8, s: u64, shares: i64) -> GuestSample {
    let secret = |what: &str| format!("secret-{what}-{n}");
    let thread = serde_json::json!({
        "tid": 100 + n, "role": { "vcpu": 0 }, "run_ns": s * SECOND / 2, "wait_ns": s * SECOND / 2, "starved": false,
    });
    let mut meta = GuestMeta {
        weight: Some(if n == 1 { 4096 } else { 1024 }),
        job: Some(secret("job")),
        stays_because: Some(secret("reason")),
        unclear: Some(secret("metadata")),
        ..GuestMeta::default()
    };
    (meta.rules.only, meta.rules.apart, meta.rules.together) =
        (vec![secret("host")], Some(secret("apart")), Some(secret("together")));
    let disk = VirtioDisk { target: "vda".to_owned(), driver: secret("driver"), io_thread: None };
    let holdings = trimtab_tuner::decision::Holdings { unread: vec![secret("xml")], ..Default::default() };
    GuestSample {
        name: secret("guest"),
        pid: Some(i32::from(n)),
        meta: Arc::new(meta),
        vcpus: Some(1),
        threads: vec![serde_json::from_value(thread).unwrap()],
        blocks: vec![BlockSample {
            name: "vda".to_owned(),
            path: Some(secret("path")),
            wr_bytes: Some(s * 512),
            wr_reqs: Some(s),
            ..BlockSample::default()
        }],
        nets: vec![NetSample { name: secret("tap"), ..NetSample::default() }],
        stats_at: Some(MonoNs(s * SECOND)),
        disks: [DiskPlace { target: "vda".to_owned(), device: secret("device") }].into(),
        definition: Some(Arc::new(Definition { disks: vec![disk], ..Definition::default() })),
        knobs: Some([(SHARES, KnobValue::Number(shares))].into()),
        holdings: Some(Arc::new(holdings)),
        ..GuestSample::default()
    }
}

fn id(n: u8) -> GuestId {
    GuestId([0xe0 + n; 16])
}

/// Two guests on one CPU, from the fourth tick of an engine that enforces and has a rule for the second.
fn entries() -> Vec<Entry> {
    let rule = Rule {
        guests: "secret-guest-2".parse().unwrap(),
        exclude: vec![Name::new("gang")],
        ..Rule::default()
    };
    let mut engine = Engine::new(Start {
        config: PolicyConfig { mode: Mode::Enforce, ..PolicyConfig::default() },
        rules: [(Name::new("secret-rule"), rule)].into(),
        ..Start::default()
    });
    let (mut recorder, mut entries) = (Recorder::default(), Vec::new());
    let mut shares = BTreeMap::from([(id(1), 1024), (id(2), 1024)]);
    for s in 1..=TICKS + 3 {
        let host = HostSample {
            topology: Arc::new(Topology::flat(1)),
            cpu_groups: CpuGroups::V1,
            cpus: [(0, CpuTimes { user_ns: s * SECOND, ..CpuTimes::default() })].into(),
            tuners: vec![Tuner::Tuned("secret-realtime".to_owned())],
            ..HostSample::default()
        };
        let guests = [1, 2].map(|n| (id(n), guest(n, s, shares[&id(n)]))).into();
        let (at, wall) = (MonoNs(s * SECOND), UnixMs(s as i64 * 1000));
        let (mut tick, new) = recorder.observe(&mut engine, Sample { at, wall, host, guests });
        entries.extend(new);
        while !tick.effects.is_empty() {
            entries.extend(recorder.note(&tick.effects));
            for effect in std::mem::take(&mut tick.effects) {
                let Effect::Write(batch) = effect else { continue };
                shares.extend(batch.steps.iter().filter_map(|step| Some((step.guest, step.to.number()?))));
                tick.effects.extend(engine.written(
                    at,
                    wall,
                    &batch,
                    true,
                    &vec![Outcome::Done; batch.steps.len()],
                ));
            }
        }
        if s == 3 {
            entries = Recorder::opening(&engine).into();
        }
    }
    entries
}

fn header() -> Header {
    let version = env!("CARGO_PKG_VERSION").to_owned();
    Header { version, host: "secret-host".to_owned(), interval_ms: 1_000, ..Header::default() }
}

fn file(anonymize: bool) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), &header(), anonymize).unwrap();
    entries().iter().for_each(|entry| writer.write(entry).unwrap());
    writer.finish().unwrap()
}

static FILE: LazyLock<Vec<u8>> = LazyLock::new(|| file(false));

fn unpacked(file: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(file).read_to_end(&mut bytes).unwrap();
    bytes
}

fn replayed(file: &[u8]) -> Result<Report, RecordingError> {
    replay(file, None, |_| ())
}

fn error(file: &[u8]) -> String {
    replayed(file).unwrap_err().to_string()
}

fn under(toml: &str) -> Result<Report, RecordingError> {
    let other = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&other, toml).unwrap();
    replay(&FILE[..], Some(&OtherConfig(other.path().to_owned())), |_| ())
}

#[test]
fn a_replay_finds_what_the_engine_found_and_tries_what_it_tried() {
    for file in [&FILE[..], &unpacked(&FILE)] {
        let report = replayed(file).unwrap();
        assert_eq!(
            (report.ticks, report.differing_ticks, &report.modes[..]),
            (TICKS, 0, &[Mode::Enforce][..])
        );
        assert_eq!(report.guests[&id(1)].bottlenecks(), [("cpu".to_owned(), 1.0)]);
        assert_eq!(report.guests[&id(1)].speed(), Some(0.5));
        let (would, did) = (&report.would_try[0], report.decisions.values().next().unwrap());
        assert_eq!((would.time, &would.changes), (did.time, &did.changes));
    }
}

#[test]
fn an_anonymized_file_has_no_name_and_the_same_findings() {
    let (plain, hidden) = (replayed(&FILE).unwrap(), file(true));
    let [before, after] = [&FILE[..], &hidden].map(|it| String::from_utf8_lossy(&unpacked(it)).into_owned());
    for secret in ["secret", "e1e1", "e2e2"] {
        assert!(before.contains(secret) && !after.contains(secret), "{secret}");
    }
    assert!(before.contains("secret-rule") && after.contains("rule-1"));
    let report = replayed(&hidden).unwrap();
    assert_eq!((report.ticks, report.differing_ticks, report.header.is_anonymous), (TICKS, 0, true));
    let names: Vec<&str> = report.guests.values().map(|guest| guest.name.as_str()).collect();
    assert_eq!(names, ["guest-1", "guest-2"]);
    let tried = |report: &Report| -> Vec<_> {
        report.would_try.iter().map(|it| (it.time, it.recipe.clone(), it.expected)).collect()
    };
    assert_eq!(tried(&report), tried(&plain));
}

#[test]
fn another_configuration_changes_findings_and_trials() {
    let tolerant = under("[policy.identify]\ncontention_pct = 60").unwrap();
    assert_eq!(tolerant.differing_ticks, TICKS);
    let first = &tolerant.differences[0];
    let bottlenecks = [first.found, first.live].map(|found| found.bottleneck.to_string());
    assert_eq!((first.tick, bottlenecks), (1, ["none", "cpu"].map(str::to_owned)));
    for idle in ["[policy.arbiter]\nmin_gain_pct = 100", "[rule.r]\nguests = '*'\nexclude = ['priority']"] {
        let report = under(idle).unwrap();
        assert_eq!((report.differing_ticks, report.would_try.len()), (0, 0), "{idle}");
    }
    let error = under("[policy]\nmod = 1").unwrap_err().to_string();
    assert!(error.contains(":2:1: policy.mod"), "{error}");
}

#[test]
fn a_file_that_is_something_else_is_named_as_such() {
    let mut other_gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    std::io::Write::write_all(&mut other_gzip, b"SQLite format 3 and more of it").unwrap();
    for foreign in [&b""[..], b"[policy]\nmode = 'enforce'\n", b"\x1f\x00", &other_gzip.finish().unwrap()] {
        assert_eq!(error(foreign), "is not a recording of trimtabctl record");
    }
    let mut later = unpacked(&FILE);
    later[18] = 2;
    assert!(
        error(&later).starts_with("is a recording of format 2, and this trimtabctl reads formats up to 1")
    );
    assert!(error(&FILE.repeat(2)).ends_with("it goes on behind its end"));
}

#[test]
fn what_another_version_stores_differently_is_skipped_or_named() {
    let with = |entry: serde_json::Value| {
        let mut bytes = preamble(&Header { version: "9.0".to_owned(), ..header() }).unwrap();
        bytes.extend(frame(&entry).unwrap());
        let ticks = entries().into_iter().filter(|entry| matches!(entry, Entry::Tick(_)));
        bytes.extend(ticks.flat_map(|tick| frame(&tick).unwrap()).chain([0]));
        replayed(&bytes)
    };
    assert!(!with(serde_json::json!({ "state": { "new": 1 } })).unwrap().has_lost_state);
    let cold = with(serde_json::json!({ "state": { "habits": "otherwise" } })).unwrap();
    assert_eq!((cold.has_lost_state, cold.ticks, cold.differing_ticks), (true, TICKS, 2));
    let error = with(serde_json::json!({ "weather": 1 })).unwrap_err().to_string();
    assert!(error.starts_with("was recorded by trimtabd 9.0, and is not understood by"), "{error}");
}

#[test]
fn the_last_byte_counts() {
    for file in [&FILE[..], &unpacked(&FILE)] {
        for missing in 1..=9 {
            assert!(
                matches!(replayed(&file[..file.len() - missing]), Ok(Report { is_cut: true, ticks, .. }) if ticks >= TICKS - 1),
                "{missing}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(2026), ..ProptestConfig::default() })]

    #[test]
    fn a_file_that_is_cut_anywhere_says_so(at in any::<prop::sample::Index>()) {
        let length = at.index(FILE.len());
        match replayed(&FILE[..length]) {
            Ok(report) => prop_assert!(report.is_cut && report.differing_ticks == 0),
            Err(RecordingError::Cut(0)) => {}
            // Too little is left to tell what it was.
            Err(RecordingError::Foreign) => prop_assert!(length < 200),
            other => prop_assert!(false, "{length}: {other:?}"),
        }
    }

    #[test]
    fn a_flipped_bit_never_gives_another_result(at in any::<prop::sample::Index>(), bit in 0..8u8) {
        let mut bytes = FILE.clone();
        bytes[at.index(FILE.len())] ^= 1 << bit;
        // gzip does not check every bit of its header.
        if replayed(&bytes).is_ok_and(|report| !report.is_cut) {
            prop_assert_eq!(unpacked(&bytes), unpacked(&FILE));
        }
    }
}
