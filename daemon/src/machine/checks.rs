//! Runs the admin's health checks. Exit statuses are those of Nagios plugins: 0 healthy, 1 warning, 2 critical, others unknown.

use super::MachineEvent;
use super::program::{self, Exit};
use futures_util::future::join_all;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::{Mutex, oneshot};
use trimtab_cluster::health::{Kind, Reading};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the checks in a thread, since starting a program from a failing disk or a hung mount blocks. `turn` keeps it to one such thread.
pub(super) async fn run(dir: PathBuf, turn: Arc<Mutex<()>>) -> MachineEvent {
    let problem = format!("checks give no result: {} does not answer", dir.display());
    let in_thread = async {
        let (turn, (sender, result)) = (turn.lock_owned().await, oneshot::channel());
        let work = move || {
            let _turn = turn;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
            sender.send(runtime.block_on(run_all(dir))).ok()
        };
        std::thread::Builder::new().spawn(work).ok()?;
        result.await.ok()
    };
    let event = tokio::time::timeout(2 * TIMEOUT, in_thread).await.ok().flatten();
    event.unwrap_or_else(|| MachineEvent::Checks(Vec::new(), vec![problem]))
}

/// Runs all checks in `dir` at the same time.
async fn run_all(dir: PathBuf) -> MachineEvent {
    let (mut readings, mut problems, mut names) = (Vec::new(), Vec::new(), Vec::new());
    match std::fs::read_dir(&dir) {
        Ok(entries) => names.extend(entries.flatten().filter_map(|it| it.file_name().into_string().ok())),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => problems.push(format!("{}: {error}", dir.display())),
    }
    names.retain(|name| !is_leftover(name));
    names.sort();
    for (name, result) in names.iter().zip(join_all(names.iter().map(|name| check(&dir, name))).await) {
        match result {
            Ok(found) => readings.extend(found),
            Err(why) => problems.push(format!("check {name} gives no result: {why}")),
        }
    }
    MachineEvent::Checks(readings, problems)
}

/// Whether an editor or a package manager has left the file behind.
fn is_leftover(name: &str) -> bool {
    name.starts_with('.') || name.ends_with('~') || name.contains(".dpkg-") || name.contains(".rpm")
}

async fn check(dir: &Path, name: &str) -> Result<[Reading; 2], String> {
    let file = dir.join(name);
    for path in [dir, &file] {
        // A check can read the cluster's key.
        if path.metadata().is_ok_and(|it| it.permissions().mode() & 0o002 != 0) {
            return Err(format!("anyone may write to {}", path.display()));
        }
    }
    let Exit { code, stdout, stderr } = program::run(Command::new(file), TIMEOUT).await?;
    // A shell also exits with 2 on a syntax error, which must not empty a host.
    if code > 2 || (code > 0 && stdout.is_empty() && !stderr.is_empty()) {
        return Err(format!("exit status {code}: {}", if stderr.is_empty() { stdout } else { stderr }));
    }
    // Performance data follows the bar.
    let detail = stdout.split('|').next().unwrap_or_default().trim();
    Ok([(Kind::CheckWarning, 1), (Kind::CheckCritical, 2)].map(|(kind, status)| Reading {
        detail: detail.to_owned(),
        ..Reading::new(kind, &format!("check {name}"), u64::from(code == status))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::process::Stdio;

    #[tokio::test]
    async fn exit_statuses_become_readings_and_a_broken_check_gives_none() {
        let dir = tempfile::tempdir().unwrap();
        // Written by a child, because a file that another test's fork holds open cannot be run.
        let write = "put() { printf '#!/bin/sh\n%s\n' \"$2\" >$1; chmod 755 $1; }
            put fine true; put psu 'echo gone; exit 2'; put psu~ 'exit 2'; put typo fi";
        assert!(Command::new("sh").args(["-c", write]).current_dir(&dir).status().await.unwrap().success());
        let MachineEvent::Checks(readings, problems) = run(dir.path().to_owned(), Arc::default()).await
        else {
            panic!("another event");
        };
        let set: Vec<_> =
            readings.iter().filter(|it| it.value > 0).map(|it| (it.kind, &*it.part, &*it.detail)).collect();
        assert_eq!((set, readings.len()), (vec![(Kind::CheckCritical, "check psu", "gone")], 4));
        assert!(matches!(&problems[..], [one] if one.starts_with("check typo gives no")), "{problems:?}");
    }

    /// Writes a check, and keeps others from opening it until the input ends. 1024 and 1 are `F_SETLEASE` and `F_WRLCK`.
    const HOLD: &str = "$SIG{IO} = 'IGNORE'; open F, '>', $ARGV[0]; chmod 0755, $ARGV[0]; fcntl F, 1024, 1 or die; syswrite STDOUT, 1; <STDIN>";

    #[tokio::test(start_paused = true)]
    async fn a_check_that_cannot_even_start_does_not_stop_the_daemon() {
        let dir = tempfile::tempdir().unwrap();
        let mut perl = std::process::Command::new("perl");
        perl.args(["-e", HOLD]).arg(dir.path().join("check")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let Ok(mut holder) = perl.spawn() else {
            assert!(std::env::var_os("TRIMTAB_REQUIRE_LIVE").is_none_or(|it| it != "1"), "needs perl");
            let test = "a_check_that_cannot_even_start_does_not_stop_the_daemon";
            return drop(writeln!(std::io::stderr(), "SKIPPED {test}: needs perl"));
        };
        holder.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let event = run(dir.path().to_owned(), Arc::default()).await;
        holder.wait().unwrap();
        assert!(format!("{event:?}").contains("does not answer"), "{event:?}");
    }
}
