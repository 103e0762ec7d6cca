//! Exit statuses, and the names of errors on D-Bus that they follow from.

use crate::bus::{Bus, Running, VCLUSTER_TOML};
use crate::lists::{parsed, released, restore_dump};
use trimtab_tests::outcome::skip;
use trimtab_tests::trimtab::program;

#[test]
fn programs_exit_as_they_did() {
    let Some(bus) = Bus::start() else { return };
    let services = [bus.trimtabd(), bus.trimtab_vcd()];
    bus.write("bad/trimtab.toml", "no_such_key = 1\n");
    bus.write("good/trimtab.toml", &released("trimtab.toml").1);
    bus.write("good/vcluster.toml", VCLUSTER_TOML);
    let experiment = "[nodes]\nhere = { local = true }\n[[run]]\ncommand = 'true'\n";
    bus.write("good/experiment.toml", experiment);
    restore_dump("c00ea48/lab.sql", &bus.dir().join("trimtab-lab.sqlite"));
    for line in released("exit-statuses.txt").1.lines() {
        let (status, command) = line.split_once(' ').unwrap();
        if command.starts_with("trimtab-bench") && program("trimtab-bench").is_err() {
            skip(&"trimtab-bench is not built");
            continue;
        }
        let output = bus.run(command);
        assert_eq!(output.status.code(), Some(status.parse().unwrap()), "{command}: {output:?}");
    }
    assert_eq!(services.map(Running::stop), [Some(0); 2], "stopped on request");
}

/// The errors of a released daemon, by their names on the bus.
#[derive(Debug, zbus::DBusError)]
#[zbus(prefix = "org.trimtab1.Error")]
enum Released {
    Failed(String),
    Conflict(String),
    InvalidArgs(String),
    NotAuthorized(String),
    NotFound(String),
    Unfinished(String),
}

/// An error, and the exit status and the `kind` in JSON that trimtabctl makes of it.
type Case = (fn(String) -> Released, i32, &'static str);
const CASES: [Case; 6] = [
    (Released::Failed, 1, "failed"),
    (Released::Conflict, 1, "failed"),
    (Released::InvalidArgs, 2, "usage"),
    (Released::NotAuthorized, 4, "not-authorized"),
    (Released::NotFound, 5, "not-found"),
    (Released::Unfinished, 6, "unfinished"),
];

/// Stands in for a daemon, since a real one gives some of these errors only with hung guests or other users.
struct Refusing;

#[zbus::interface(name = "org.trimtab1.Manager")]
impl Refusing {
    fn explain(&self, case: u64) -> Result<Vec<String>, Released> {
        Err(CASES[case as usize].0("no".to_owned()))
    }
}

#[tokio::test]
async fn trimtabctl_tells_the_errors_of_the_daemon_apart() {
    let Some(bus) = Bus::start() else { return };
    let builder = bus.address.parse::<trimtabd::dbus::Bus>().unwrap().builder();
    let daemon = builder.serve_at("/org/trimtab1", Refusing).build().await.unwrap();
    daemon.request_name("org.trimtab1").await.unwrap();
    let ask = move || {
        for (case, (_, status, kind)) in CASES.into_iter().enumerate() {
            let output = bus.run(&format!("trimtabctl --json explain {case}"));
            let error = &parsed(&output.stderr)["error"];
            assert_eq!((output.status.code(), error["kind"].as_str()), (Some(status), Some(kind)), "{error}");
            assert!(error["message"].is_string(), "{error}");
        }
    };
    tokio::task::spawn_blocking(ask).await.unwrap();
}
