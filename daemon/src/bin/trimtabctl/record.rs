//! `trimtabctl record`: saves what the daemon senses.
//!
//! The recording grows in a temporary file beside its target, so that a file of that name is always whole.

use crate::exit::{Failure, Kind};
use crate::new_file::{beside, check_target, keep};
use crate::output::Output;
use crate::text::duration;
use clap::Args;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use serde_json::json;
use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;
use tokio::signal::unix::{SignalKind, signal};
use trimtab_client::Client;
use trimtabd::recording::{Reader, RecordingError, Writer};

/// The longest recording.
const LONGEST: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Args)]
pub(crate) struct RecordArgs {
    /// The file to write
    file: PathBuf,
    /// How long to record (`90s`, `1h 30m`), from 1s to 24h; Ctrl-C ends it earlier, with a whole file
    #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = parse_length)]
    length: Duration,
    /// Replace the names of guests, the host, jobs, labels, rules, paths and devices, and the UUIDs
    #[arg(long)]
    anonymize: bool,
    /// Replace FILE if it exists
    #[arg(long)]
    force: bool,
}

pub(crate) fn parse_length(text: &str) -> Result<Duration, String> {
    let length = trimtab_cli::duration::parse(text)
        .filter(|length| (Duration::from_secs(1)..=LONGEST).contains(length));
    length.ok_or_else(|| "want a duration from 1s to 24h, such as 90s or 10m".to_owned())
}

/// Records until the time is over or a signal comes.
pub(crate) async fn run(client: &Client, output: &Output, args: &RecordArgs) -> Result<(), Failure> {
    let name = args.file.display();
    let unwritten = |error: io::Error| Failure::failed(format!("{name}: cannot be written: {error}"));
    check_target(&args.file, args.force)?;
    let socket = UnixStream::from(OwnedFd::from(client.write(client.manager().record()).await?));
    let interrupted = interruption()?;
    // It holds the applications' figures.
    let file = beside(&args.file, 0o600).map_err(unwritten)?;
    let (began, ours, bar) = (Instant::now(), socket.try_clone()?, progress(args.length));
    let (anonymize, shown) = (args.anonymize, bar.clone());
    let mut copying = tokio::task::spawn_blocking(move || copy(socket, file, anonymize, &shown));
    let lost = tokio::select! {
        copied = &mut copying => Some(copied),
        () = tokio::time::sleep(args.length) => None,
        () = interrupted => None,
    };
    // What has arrived can still be read, and then the socket is at its end.
    drop(ours.shutdown(Shutdown::Both));
    let (is_lost, seconds) = (lost.is_some(), began.elapsed().as_secs_f64());
    let copied = if let Some(copied) = lost { copied } else { copying.await };
    bar.finish_and_clear();
    let (file, ticks) = copied.map_err(io::Error::other)?.map_err(|error| match error {
        CopyError::Read(error) => Failure::failed(format!("what trimtabd sends {error}")),
        CopyError::Write(error) => unwritten(error),
    })?;
    if ticks == 0 {
        let why = "a recording begins with the second tick, and there are none while libvirt is away";
        return Err(Failure::failed(format!("nothing was recorded in {}: {why}", duration(seconds))));
    }
    let bytes = file.as_file().metadata().map_err(unwritten)?.len();
    keep(file, &args.file, args.force)?;
    let summary = format!("{name}: {ticks} ticks in {}, {}", duration(seconds), HumanBytes(bytes));
    if is_lost {
        let why = "trimtabd has stopped, or this program did not keep up with it";
        return Err(Failure {
            kind: Kind::Away,
            message: format!("{summary}; whole, but ended early: {why}"),
        });
    }
    let value = json!({ "file": name.to_string(), "ticks": ticks, "seconds": seconds, "bytes": bytes });
    output.print(&value, |_| summary)
}

/// Resolves at Ctrl-C, at `kill`, or when the terminal is gone.
pub(crate) fn interruption() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = is_hangup_wanted().then(|| signal(SignalKind::hangup())).transpose()?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            Some(()) = async { hangup.as_mut()?.recv().await } => {}
        }
    })
}

/// Whether SIGHUP is to end the recording. Under nohup it is ignored, and must stay so.
fn is_hangup_wanted() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_none_or(|mask| mask & (1 << (libc::SIGHUP - 1)) == 0)
}

/// A bar over the seconds of the recording. It is shown on a terminal only.
pub(crate) fn progress(length: Duration) -> ProgressBar {
    let bar = ProgressBar::new(length.as_secs());
    if let Ok(style) = ProgressStyle::with_template("{bar:20} {pos}/{len} s  {msg}") {
        bar.set_style(style);
    }
    bar.set_message("waiting for the first tick");
    bar
}

enum CopyError {
    Read(RecordingError),
    Write(io::Error),
}

/// Copies the daemon's whole entries until the socket ends. Returns the file and its number of ticks.
fn copy(
    socket: UnixStream,
    file: NamedTempFile,
    anonymize: bool,
    bar: &ProgressBar,
) -> Result<(NamedTempFile, u64), CopyError> {
    let mut reader = Reader::new(socket).map_err(CopyError::Read)?;
    let mut writer = Writer::new(file, reader.header(), anonymize).map_err(CopyError::Write)?;
    loop {
        match reader.next_entry() {
            Ok(Some(entry)) => writer.write(&entry).map_err(CopyError::Write)?,
            Ok(None) | Err(RecordingError::Cut(_) | RecordingError::Io(_)) => break,
            Err(error) => return Err(CopyError::Read(error)),
        }
        bar.set_position(bar.elapsed().as_secs());
        bar.set_message(format!("{} ticks; Ctrl-C ends the recording", reader.ticks()));
    }
    let file = writer.finish().map_err(CopyError::Write)?;
    Ok((file, reader.ticks()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_needs_its_unit_and_has_limits() {
        let seconds = |text| parse_length(text).ok().map(|length| length.as_secs());
        assert_eq!(["1s", "10m", "1h 30m", "1d"].map(seconds), [1, 600, 5_400, 86_400].map(Some));
        assert_eq!(["", "10", "0s", "-5m", "25h", "1mo"].map(seconds), [None; 6]);
    }
}
