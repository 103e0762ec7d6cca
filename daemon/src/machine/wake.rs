//! Both ends of trimtab-wake.socket: the daemon sends a host's name, and `trimtabd --wake` runs `power.wake_command` for it.
//!
//! The helper reads the command from the configuration itself, so the daemon cannot use it to get out of its sandbox.

use super::program::{self, Exit};
use anyhow::{Context as _, anyhow, ensure};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::Command;
use trimtab_cluster::migration::expand_uri;

/// Ends before the command is repeated.
const TIMEOUT: Duration = Duration::from_secs(25);
const MAX_BYTES: u64 = 1024;

/// Has the helper wake a host, and returns its complaint, if any.
pub(super) async fn request(socket: &Path, host: &str) -> Option<String> {
    let mut answer = String::new();
    let exchange = async {
        let mut stream = UnixStream::connect(socket).await?;
        stream.write_all(host.as_bytes()).await?;
        stream.shutdown().await?;
        tokio::time::timeout(2 * TIMEOUT, stream.take(MAX_BYTES).read_to_string(&mut answer)).await?
    };
    if let Err(error) = exchange.await {
        answer = format!("{}: {error}", socket.display());
    }
    let why = answer.trim().trim_start_matches("trimtabd: ");
    (!why.is_empty()).then(|| format!("power.wake_command failed for {host}: {why}"))
}

/// Runs the command for the host named on standard input.
///
/// # Errors
/// The name is invalid, or the command is missing or fails.
pub async fn serve(template: &[String]) -> anyhow::Result<()> {
    let input = String::from_utf8(trimtab_cli::file::read_stream(std::io::stdin(), MAX_BYTES)?)?;
    let host = input.trim();
    let is_name = host.starts_with(|c: char| c.is_ascii_alphanumeric())
        && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    ensure!(is_name, "'{}' is not a host name", host.escape_debug());
    let (name, arguments) = template.split_first().context("power.wake_command is not set")?;
    let mut command = Command::new(name);
    command.args(arguments.iter().map(|argument| expand_uri(argument, host)));
    let Exit { code, stderr, .. } =
        program::run(command, TIMEOUT).await.map_err(|why| anyhow!("{name}: {why}"))?;
    ensure!(code == 0, "{name}: exit status {code}: {stderr}");
    Ok(())
}
