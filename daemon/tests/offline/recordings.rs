//! Replays of KVM guests on a host that was really booted. `cargo xtask ground kvm` makes these recordings anew.

#![expect(clippy::unwrap_used, reason = "a replay that fails fails the test")]

use serde_json::Value;
use std::process::Command;

/// What `trimtabctl --json replay` prints for a recording.
fn replay(name: &str, more: &[&str]) -> Vec<Value> {
    let file = format!("{}/tests/fixtures/recordings/{name}.rec", env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_trimtabctl"));
    let output = command.env_clear().args(["--json", "replay", &file]).args(more).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect()
}

/// The share of a guest's ticks in which a field of the finding has this value.
fn share(name: &str, guest: &str, field: &str, value: &str) -> f64 {
    let mut ticks = replay(name, &["--ticks"]);
    ticks.retain(|tick| tick["name"] == guest);
    assert!(ticks.len() >= 20, "{ticks:?}");
    ticks.iter().filter(|tick| tick["found"][field] == value).count() as f64 / ticks.len() as f64
}

/// The guest and the family of the first trial.
fn first_trial(name: &str, more: &[&str]) -> Option<[String; 2]> {
    let replayed = replay(name, more);
    let trial = replayed[0]["would_try"].get(0)?;
    Some(["guest", "knob"].map(|field| trial[field].as_str().unwrap().to_owned()))
}

/// `writer` is idle, `job` is paused, and `burner` is busy in `crowded`.
#[test]
fn idle_and_paused_guests_are_not_called_busy() {
    for (name, guest) in [("quiet", "burner"), ("quiet", "writer"), ("crowded", "writer"), ("crowded", "job")]
    {
        assert!(share(name, guest, "profile", "idle") >= 0.95, "{guest} in {name}");
    }
    assert!(share("crowded", "burner", "profile", "cpu") >= 0.95);
    assert_eq!(first_trial("quiet", &[]), None);
}

#[test]
fn a_job_beside_a_burner_would_take_turns() {
    assert_eq!(first_trial("job", &[]).unwrap(), ["job", "gang"]);
}

#[test]
fn a_writer_would_be_helped_beside_burners_that_do_not_spin() {
    assert!(share("writer", "writer", "profile", "io") >= 0.95);
    assert!(first_trial("writer", &[]).is_none_or(|[guest, _]| guest != "writer"));
    let rule = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&rule, "[rule.burners]\nguests = \"*\"\nindependent = true\n").unwrap();
    assert_eq!(first_trial("writer", &["--config", rule.path().to_str().unwrap()]).unwrap()[0], "writer");
}
