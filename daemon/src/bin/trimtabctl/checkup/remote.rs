//! Runs this very program's checkup on another host, through the user's ssh.

use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{ChildStdin, Command};
use tokio::time::timeout;

/// A host has hung if it takes no data for this long, or needs this much longer than its checkup.
const PATIENCE: Duration = Duration::from_secs(20);
/// The most that is read of a host's answer.
const ANSWER_MAX: u64 = 64 << 20;
/// Ends what the login scripts print.
const MARK: &str = "trimtab-checkup";

/// The file is removed before it gets its contents, so that nothing is left however this ends. `test -x` fails on a `noexec` mount.
/// The login shell may be any, so the script is one line, without quotes or exclamation marks of its own.
fn script(bytes: usize, seconds: u64) -> String {
    let arch = std::env::consts::ARCH;
    format!(
        "sh -c 'fail() {{ echo \"$1\" >&2; exit 1; }}; [ $(uname -m) = {arch} ] || fail \"its architecture is $(uname -m), not {arch}\"; \
         for d in /dev/shm /tmp \"$HOME\" \"\"; do [ -n \"$d\" ] || fail \"no program may run in /dev/shm, /tmp or the home directory\"; \
         f=$(mktemp -p \"$d\") || continue; exec 3>\"$f\" 4<\"$f\"; rm \"$f\"; chmod 700 /proc/self/fd/4; [ -x /proc/self/fd/4 ] && break; done; \
         cat >&3; exec 3>&-; [ $(wc -c <&4) = {bytes} ] || fail \"the program could not be copied to $d\"; \
         echo {MARK}; exec /proc/self/fd/4 checkup --json --for {seconds}s'"
    )
}

async fn read_all(from: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(from) = from {
        // What is missing shows when it is parsed.
        drop(from.take(ANSWER_MAX).read_to_end(&mut bytes).await);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns once the host has hung. If ssh takes no more because it has ended, it says why.
async fn send(to: Option<ChildStdin>, program: &[u8], length: Duration) {
    if let Some(mut to) = to {
        for part in program.chunks(1 << 16) {
            match timeout(PATIENCE, to.write_all(part)).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => break,
                Err(_) => return,
            }
        }
    }
    tokio::time::sleep(length + PATIENCE).await;
}

/// The host's report as JSON, or why there is none.
pub(super) async fn check(host: &str, program: &[u8], length: Duration) -> Result<String, String> {
    let mut ssh = Command::new("ssh");
    // A prompt for each of many hosts could not be answered.
    ssh.args(["-T", "-o", "BatchMode=yes", "--", host, &script(program.len(), length.as_secs())]);
    ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut ssh = ssh.spawn().map_err(|error| format!("ssh cannot be started: {error}"))?;
    let (input, output, errors) = (ssh.stdin.take(), ssh.stdout.take(), ssh.stderr.take());
    let answer = async { tokio::join!(read_all(output), read_all(errors), ssh.wait()) };
    let (output, errors, status) = tokio::select! {
        answer = answer => answer,
        () = send(input, program, length) => return Err("it does not answer".to_owned()),
    };
    let status = status.map_err(|error| format!("ssh: {error}"))?;
    match output.split_once(&format!("{MARK}\n")) {
        Some((_, report)) if status.success() => Ok(report.to_owned()),
        _ => Err(errors
            .lines()
            .map(str::trim)
            .rfind(|line| !line.is_empty())
            .map_or_else(|| format!("ssh: {status}"), str::to_owned)),
    }
}
