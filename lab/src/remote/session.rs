//! One session with a node: a child process runs `sh` there, which receives and starts the agent. One thread reads what comes
//! back and sends output to the store, everything else to the batch.

use super::message::{self, LONGEST_LINE, Message};
use crate::clock;
use crate::spec::Node;
use crate::store::{Lines, Writer};
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::Sender;
use trimtab_cli::shell::quote;

/// The agent's program, made by build.rs.
const AGENT: &[u8] = include_bytes!(env!("AGENT"));

/// What happens in a session, besides output.
#[derive(Debug)]
pub(crate) enum Event {
    /// The agent is running.
    Ready(ChildStdin),
    /// Answer to a ping, and when it came.
    Pong { token: i64, node_us: i64, received_us: i64 },
    /// A process started or ended.
    Process(Message),
    /// The session is over, and why.
    Closed(String),
}

/// Starts a session. Its events carry `id`. Killing the child ends it at once.
pub(crate) fn open(
    id: usize,
    node: &Node,
    lab: &str,
    after: &str,
    events: Sender<(usize, Event)>,
    writer: Writer,
) -> io::Result<Child> {
    let errors = tempfile::tempfile()?;
    let mut command = Command::new(&node.command[0]);
    command.args(&node.command[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors.try_clone()?);
    // Without a terminal of its own, ssh gets no Ctrl-C, which the lab handles itself, and can ask no question, which would stop it
    // in the background for ever.
    command.env("SSH_ASKPASS_REQUIRE", "never");
    // SAFETY: the closure only makes a system call, which is allowed between fork and exec.
    unsafe {
        command.pre_exec(|| {
            rustix::process::setsid()?;
            Ok(())
        });
    }
    let mut child = command.spawn()?;
    let (Some(to), Some(from)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(io::Error::other("no pipes"));
    };
    let (script, target) = (script(lab, after), target(node));
    let mut reader = Reader {
        id,
        events,
        writer,
        from: BufReader::with_capacity(64 << 10, from),
        processes: HashMap::new(),
    };
    std::thread::Builder::new().stack_size(256 << 10).spawn(move || {
        let why = match reader.start(to, &script).and_then(|()| reader.serve()) {
            Ok(()) => explain_exit(errors, &target).unwrap_or_else(|| "the session ended".to_owned()),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe) =>
            {
                explain_exit(errors, &target).unwrap_or_else(|| "the session broke off".to_owned())
            }
            Err(error) => error.to_string(),
        };
        reader.emit(Event::Closed(why));
    })?;
    Ok(child)
}

fn script(lab: &str, after: &str) -> String {
    let script = include_str!("start.sh").replace("HASH", concat!("agent-", env!("AGENT_HASH")));
    let script =
        script.replace("SIZE", &AGENT.len().to_string()).replace("KIB", &(AGENT.len() >> 10).to_string());
    script.replace("LAB", &quote(lab)).replace("AFTER", &quote(after))
}

/// The target of the ssh command, or else the node's address.
fn target(node: &Node) -> String {
    match &node.command[..] {
        [ssh, .., target, _] if ssh == "ssh" => target.clone(),
        _ => node.address.clone(),
    }
}

/// What ssh prints if a host's key is unknown or has changed.
pub(crate) const UNKNOWN_KEY: &str = "Host key verification failed.";

/// The last line that ssh printed, with the command that solves the problem if we know one.
fn explain_exit(mut errors: File, target: &str) -> Option<String> {
    let end = errors.seek(SeekFrom::End(0)).ok()?;
    errors.seek(SeekFrom::Start(end.saturating_sub(2000))).ok()?;
    let mut text = Vec::new();
    errors.read_to_end(&mut text).ok()?;
    let text = String::from_utf8_lossy(&text);
    let last = text.lines().rev().map(str::trim).find(|line| !line.is_empty())?;
    let host = target.rsplit('@').next().unwrap_or_default();
    Some(if last == UNKNOWN_KEY && text.contains("IDENTIFICATION HAS CHANGED") {
        format!(
            "{last} It has another key than before; if that is right: `ssh-keygen -R {host}`, then `ssh {target}`"
        )
    } else if last == UNKNOWN_KEY {
        format!("{last} Connect once by hand: `ssh {target}`")
    } else if last.contains("Permission denied (") {
        format!("{last} `ssh-copy-id {target}` lets you in without a password")
    } else {
        last.to_owned()
    })
}

/// Unfinished lines of a process, by stream, and how many lines it has printed so far.
#[derive(Default)]
struct Output {
    partial: [Vec<u8>; 2],
    lines: i64,
}

struct Reader {
    id: usize,
    events: Sender<(usize, Event)>,
    writer: Writer,
    from: BufReader<ChildStdout>,
    processes: HashMap<i64, Output>,
}

impl Reader {
    fn emit(&self, event: Event) {
        // Fails only if the batch is over.
        let _ = self.events.send((self.id, event));
    }

    /// Starts the agent. Ignores greetings that the login prints.
    fn start(&mut self, mut to: ChildStdin, script: &str) -> io::Result<()> {
        to.write_all(script.as_bytes())?;
        loop {
            let line = self.line()?;
            match line.split_once(' ').unwrap_or((&line, "")) {
                ("ready", "") => break,
                ("send", machine) if machine == std::env::consts::ARCH => match to.write_all(AGENT) {
                    // The next line says why it was not accepted.
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
                    sent => sent?,
                },
                ("send", machine) => {
                    let arch = std::env::consts::ARCH;
                    return Err(io::Error::other(format!(
                        "is {machine}; this trimtab-lab has an agent for {arch} only"
                    )));
                }
                ("refused", why) => return Err(io::Error::other(why.to_owned())),
                _ => {}
            }
        }
        self.emit(Event::Ready(to));
        Ok(())
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        (&mut self.from).take(LONGEST_LINE as u64).read_until(b'\n', &mut line)?;
        if line.pop() != Some(b'\n') {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(String::from_utf8_lossy(&line).into_owned())
    }

    fn serve(&mut self) -> io::Result<()> {
        loop {
            let line = self.line()?;
            let received_us = clock::now_us();
            match message::parse(&line) {
                Some(Message::Output { process, stream, at_us, size }) => {
                    self.output(process, stream, at_us, size)?;
                }
                Some(Message::Lost { process, stream, lines }) => {
                    // The rest of the unfinished line was lost, too.
                    self.processes.entry(process).or_default().partial[usize::from(stream == 2)].clear();
                    let sql = "UPDATE process SET lost_lines = lost_lines + ?2 WHERE id = ?1";
                    self.writer.execute(sql, [process, lines]);
                }
                Some(Message::Pong { token, node_us }) => {
                    self.emit(Event::Pong { token, node_us, received_us });
                }
                Some(message) => {
                    if let Message::Ended { process, node_us, .. } = message {
                        self.flush_partial_lines(process, node_us);
                    }
                    self.emit(Event::Process(message));
                }
                None => return Err(io::Error::other(format!("sent {line:?}"))),
            }
        }
    }

    fn output(&mut self, process: i64, stream: i64, at_us: i64, size: u64) -> io::Result<()> {
        let output = self.processes.entry(process).or_default();
        let partial = &mut output.partial[usize::from(stream == 2)];
        let old = partial.len();
        (&mut self.from).take(size).read_to_end(partial)?;
        // Skips the line end that the agent adds for transports that forward whole lines only.
        self.from.read_exact(&mut [0])?;
        let whole = partial[old..].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| old + end + 1);
        let whole = if whole == 0 && partial.len() >= LONGEST_LINE { partial.len() } else { whole };
        if whole > 0 {
            let rest = partial.split_off(whole);
            let data = std::mem::replace(partial, rest);
            output.lines = self.writer.lines(Lines { process, first: output.lines + 1, at_us, stream, data });
        }
        Ok(())
    }

    /// Stores the last lines if they lack a line end.
    fn flush_partial_lines(&mut self, process: i64, at_us: i64) {
        // Its children may still print, so keep the count of lines.
        let Some(output) = self.processes.get_mut(&process) else { return };
        for (stream, data) in (1..).zip(std::mem::take(&mut output.partial)) {
            if !data.is_empty() {
                output.lines =
                    self.writer.lines(Lines { process, first: output.lines + 1, at_us, stream, data });
            }
        }
    }
}
