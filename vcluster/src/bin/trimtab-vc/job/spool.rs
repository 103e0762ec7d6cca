//! Follows a job's output over as many connections as it takes. `job.sh` is the other end.

use super::lines::{Lines, Mark};
use super::transcript::{Sum, Transcript};
use crate::output::Failure;
use std::cell::Cell;
use std::io::{self, Write as _};
use std::rc::Rc;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Where the script and the job's output are kept on the node: not in /tmp, which the job may fill.
pub(crate) const DIR: &str = "/dev/shm/trimtab-job";
/// More than the script ever sends at once.
const MAX_BYTES: u64 = 4 << 20;
const OUTPUT_LOST: &str =
    "trimtab-vc: some output is missing, because /dev/shm on the first node was full; raise --mem\n";

/// The shell command that runs a part of the script.
pub(crate) fn script(part: &str) -> String {
    format!("busybox sh {DIR}/job.sh {part}")
}

/// The shell command that sends an empty line and then the job's output, or exits with 1 if there is no job.
pub(crate) fn follow() -> String {
    format!("[ -d {DIR}/started ] && echo && exec {}", script("follow marks sums"))
}

/// The shell command that succeeds once the job has ended.
pub(crate) fn has_ended() -> String {
    format!("[ -L {DIR}/status ]")
}

/// The shell command that succeeds if the job has ended with 0, and without having been told to.
pub(crate) fn has_succeeded() -> String {
    format!("[ \"$(readlink {DIR}/status)\" = 0 ] && [ ! -L {DIR}/cut ] && [ ! -L {DIR}/late ]")
}

/// How a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exit {
    pub(crate) status: u8,
    /// Its time limit has ended it.
    pub(crate) is_late: bool,
}

/// Why following a job has stopped.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The job has ended, and all its output has been shown.
    Exit(Exit),
    /// We have received this signal.
    Signal(i32),
    /// Another `trimtab-vc` follows it now.
    Replaced,
    /// Nobody reads our standard output any more.
    Unread,
    /// The connection was lost.
    Lost,
}

/// How far standard output and standard error have been shown.
#[derive(Default)]
pub(crate) struct Shown {
    lines: [Lines; 2],
    /// Chunk and offset, for a job whose script is older and keeps no marks.
    chunks: [(u64, u64); 2],
    /// The numbers of lines.
    pub(super) counts: Rc<Cell<[u64; 2]>>,
    pub(super) transcript: Transcript,
}

impl Shown {
    /// The output of a job of which so many lines have been shown before.
    pub(super) fn after(lines: [u64; 2]) -> Self {
        Self { lines: lines.map(Lines::after), ..Self::default() }
    }

    /// Takes in bytes that follow a mark. Returns what is to be shown, and the answer.
    fn take(&mut self, stream: usize, (mark, sum): (Mark, Option<Sum>), bytes: &[u8]) -> (Vec<u8>, String) {
        let lines = &mut self.lines[stream];
        if stream == 0
            && let Some(shown) = sum.and_then(|sum| self.transcript.adopt(mark, sum))
        {
            *lines = shown;
        }
        if stream == 0 && self.transcript.seek(sum, mark < lines.at) {
            *lines = Lines::default();
        }
        lines.seek(mark);
        if stream == 0 {
            self.transcript.begin_after(&bytes[..lines.forgotten_in(bytes)]);
        }
        let (new, sum) = (lines.take(bytes), sum.map(|sum| sum.with(bytes)));
        if stream == 0 {
            self.transcript.printed = sum;
            self.transcript.add(&new);
        }
        (new, format!("{}{}\n", lines.at, sum.map(|sum| format!(" {sum}")).unwrap_or_default()))
    }

    /// Shows what has been held back.
    async fn finish(&mut self, show: &impl AsyncFn(usize, Vec<u8>) -> io::Result<()>) {
        for (stream, lines) in self.lines.iter_mut().enumerate() {
            let rest = lines.rest();
            if show(stream, rest.clone()).await.is_ok() && stream == 0 {
                self.transcript.add(&rest);
            }
        }
    }

    /// Shows what the script sends, leaving out what it sends again after a restart, or because a connection was lost before our answer.
    pub(crate) async fn follow(
        &mut self,
        mut from: impl AsyncBufRead + Unpin,
        mut answers: impl AsyncWrite + Unpin,
        show: impl AsyncFn(usize, Vec<u8>) -> io::Result<()>,
    ) -> Result<End, Failure> {
        loop {
            let mut line = Vec::new();
            if (&mut from).take(200).read_until(b'\n', &mut line).await.is_err()
                || line.len() < 200 && line.pop() != Some(b'\n')
            {
                return Ok(End::Lost);
            }
            let line = String::from_utf8_lossy(&line);
            let bad = || Failure::from(format!("the first node has sent '{}'", line.escape_debug()));
            let number = |text: &str| text.parse::<u64>().map_err(|_| bad());
            let (stream, chunk, offset, length, mark, sum) = match line.split(' ').collect::<Vec<_>>()[..] {
                ["replaced"] => return Ok(End::Replaced),
                // Scripts in old checkpoints send a number after the status.
                ["exit", status, ref rest @ ..] => {
                    let status = status.parse().map_err(|_| bad())?;
                    self.finish(&show).await;
                    if rest.contains(&"full") {
                        drop(show(1, OUTPUT_LOST.into()).await);
                    }
                    return Ok(End::Exit(Exit { status, is_late: rest.contains(&"late") }));
                }
                [name @ ("out" | "err"), chunk, offset, length, ref mark @ ..] if mark.len() <= 2 => {
                    let sum = mark.get(1).map(|it| Sum::parse(it).ok_or_else(bad)).transpose()?;
                    let mark = mark.first().map(|it| Mark::parse(it).ok_or_else(bad)).transpose()?;
                    (usize::from(name == "err"), number(chunk)?, number(offset)?, number(length)?, mark, sum)
                }
                _ => return Err(bad()),
            };
            let mut bytes =
                vec![0; Some(length).filter(|length| *length <= MAX_BYTES).ok_or_else(bad)? as usize];
            if from.read_exact(&mut bytes).await.is_err() {
                return Ok(End::Lost);
            }
            let (shown_chunk, shown) =
                std::mem::replace(&mut self.chunks[stream], (chunk, offset.saturating_add(length)));
            let repeated = if shown_chunk == chunk { shown.saturating_sub(offset).min(length) } else { 0 };
            let (new, answer) = match mark {
                Some(mark) => self.take(stream, (mark, sum), &bytes),
                None => (bytes.split_off(repeated as usize), "\n".to_owned()),
            };
            match show(stream, new).await {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(End::Unread),
                shown => shown.map_err(|error| format!("the job's output: {error}"))?,
            }
            let [out, err] = self.lines.each_ref().map(Lines::count);
            // A file may be cut back, and the next program must not leave out those lines.
            self.counts.set([if self.transcript.is_file() { 0 } else { out }, err]);
            if answers.write_all(answer.as_bytes()).await.is_err() {
                return Ok(End::Lost);
            }
        }
    }
}

/// Writes to standard output (0) or standard error (1), without blocking the handling of signals.
pub(crate) async fn show(stream: usize, bytes: Vec<u8>) -> io::Result<()> {
    let write = move || match stream {
        0 => io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush()),
        _ => io::stderr().write_all(&bytes),
    };
    tokio::task::spawn_blocking(write).await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::cell::RefCell;

    /// Follows one connection after the other, and returns both streams and how the last connection ended.
    fn follow(connections: &[&[u8]]) -> ([Vec<u8>; 2], Option<End>) {
        let (streams, mut shown) = (RefCell::new([Vec::new(), Vec::new()]), Shown::default());
        let show = async |stream: usize, bytes| {
            streams.borrow_mut()[stream].extend::<Vec<u8>>(bytes);
            Ok(())
        };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let ends: Vec<_> =
            connections.iter().map(|sent| runtime.block_on(shown.follow(*sent, Vec::new(), &show))).collect();
        (streams.take(), ends.into_iter().next_back().unwrap().ok())
    }

    #[test]
    fn nothing_is_lost_or_shown_twice_when_a_connection_breaks() {
        let (streams, end) = follow(&[
            b"out 0 0 3\nabcerr 0 0 1\n!out 0 3 2\nde",
            b"out 0 3 4\ndefgout 1 0 3\nh",
            b"out 1 0 3\nhijexit 25",
            b"exit 255 1\n",
        ]);
        let exit = End::Exit(Exit { status: 255, is_late: false });
        assert_eq!((streams, end), ([b"abcdefghij".to_vec(), b"!".to_vec()], Some(exit)));
    }

    /// Shows runs of a job, each after the first going back to where that was after `kept` bytes. Somebody else adds `foreign` to the
    /// file after each. Returns the file, and the status for a job that has ended with 0.
    fn redirect(runs: &[Vec<u8>], kept: usize, foreign: &[u8]) -> (Vec<u8>, Option<u8>) {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b">").unwrap();
        let transcript = Transcript::of(file.as_file().try_clone().ok(), false);
        let mut shown = Shown { transcript, ..Shown::default() };
        let show = async |_: usize, bytes: Vec<u8>| file.as_file().write_all(&bytes);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut send = |head: &str, bytes: &[u8]| {
            let (sent, mut answer) = ([head.as_bytes(), bytes].concat(), Vec::new());
            runtime.block_on(shown.follow(&sent[..], &mut answer, &show)).unwrap();
            String::from_utf8(answer).unwrap()
        };
        let mark = send(&format!("out 0 0 {kept} 0:0:0 0:0\n"), &vec![b'k'; kept]);
        for run in runs {
            send(&format!("out 0 {kept} {} {mark}", run.len()), run);
            file.as_file().write_all(foreign).unwrap();
        }
        send("exit 0 0\n", b"");
        let status = shown.transcript.judge(&crate::output::Output::new(false), Ok(0)).ok();
        (std::fs::read(file.path()).unwrap(), status)
    }

    #[test]
    fn a_file_that_others_write_to_is_not_cut_and_a_difference_is_a_failure() {
        let twice = |second: &str| redirect(&["a\n".into(), second.into()], 0, b"!");
        assert_eq!(twice("a\nb\n"), (b">a\n!b\n!".to_vec(), Some(0)));
        assert_eq!(twice("A\nb\n"), (b">a\n!A\nb\n!".to_vec(), None));
    }

    #[test]
    fn output_that_is_appended_to_an_earlier_programs_is_compared_with_that() {
        let mut first = Lines::default();
        first.take(b"a\n");
        let marks = (first.at, Some(Sum::default().with(b"a\n")));
        for (earlier, new, status) in [
            ("a\nb\n", "c\n", Some(0)),
            ("a\nb\nbye\n", "c\n", None),
            ("x\n", "b\nc\n", None),
            ("", "b\nc\n", Some(0)),
        ] {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(earlier.as_bytes()).unwrap();
            let mut shown = Shown { transcript: Transcript::of(Some(file), true), ..Shown::default() };
            assert_eq!(shown.take(0, marks, b"b\nc\n").0, new.as_bytes());
            assert_eq!(shown.transcript.judge(&crate::output::Output::new(false), Ok(0)).ok(), status);
        }
    }

    #[test]
    fn lines_that_an_earlier_program_has_shown_are_not_missing() {
        let mut shown = Shown { transcript: Transcript::of(None, true), ..Shown::after([2, 0]) };
        assert_eq!(shown.take(0, (Mark::default(), Some(Sum::default())), b"a\nb\nc\n").0, b"c\n");
        assert_eq!(shown.transcript.judge(&crate::output::Output::new(false), Ok(0)).ok(), Some(0));
    }

    proptest! {
        #[test]
        fn a_file_holds_only_the_run_that_has_counted(
            runs in proptest::collection::vec(proptest::collection::vec(8..14_u8, 0..40), 1..5),
            kept in 0..5_usize,
        ) {
            let expected = [&b">"[..], &vec![b'k'; kept], runs.last().unwrap()].concat();
            prop_assert_eq!(redirect(&runs, kept, b""), (expected, Some(0)));
        }

        #[test]
        fn a_node_cannot_make_us_panic(text in "((out|err|exit|x)( [0-9]{1,20}){0,4}( [0-9]{1,20}:[0-9]{1,4}:0)?\n.{0,5}){0,4}") {
            let (streams, _) = follow(&[text.as_bytes(), text.as_bytes()]);
            prop_assert!(streams[0].len() + streams[1].len() <= 2 * text.len());
        }
    }
}
