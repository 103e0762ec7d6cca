//! Runs other programs: with captured output, with visible output, or by exec.
//!
//! While a visible child runs, signals are forwarded to it instead of ending this process, so that cleanup code still runs.

use anyhow::{Context, Result, bail};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

/// The result of a program whose output was captured.
pub(crate) struct Captured {
    /// It exited with 0.
    pub(crate) ok: bool,
    /// Standard output.
    pub(crate) out: String,
    /// Standard error.
    pub(crate) err: String,
}

/// The command line as a person would type it, for messages.
pub(crate) fn line(command: &Command) -> String {
    let args = std::iter::once(command.get_program()).chain(command.get_args());
    args.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

/// Runs a command to completion, with both output streams captured and no standard input.
pub(crate) fn capture(command: &mut Command) -> Result<Captured> {
    let text = line(command);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().with_context(|| format!("cannot run {text}"))?;
    watch(child.id());
    let output = child.wait_with_output().with_context(|| format!("cannot wait for {text}"));
    unwatch();
    let output = output?;
    Ok(Captured {
        ok: output.status.success(),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let text = line(command);
    let captured = capture(command)?;
    if !captured.ok {
        bail!("{text} failed: {}", captured.err.trim());
    }
    Ok(captured.out)
}

/// Runs a command to completion with inherited streams, forwarding signals to it.
pub(crate) fn shown(command: &mut Command) -> Result<ExitStatus> {
    let text = line(command);
    let _guard = SignalGuard::take();
    let mut child = command.spawn().with_context(|| format!("cannot run {text}"))?;
    watch(child.id());
    let status = child.wait().with_context(|| format!("cannot wait for {text}"));
    unwatch();
    status
}

/// Like [`shown`], but a non-zero exit status is an error.
pub(crate) fn shown_ok(command: &mut Command) -> Result<()> {
    let status = shown(command)?;
    if !status.success() {
        bail!("{} failed ({status})", line(command));
    }
    Ok(())
}

/// Like [`shown`], and hands each line of both output streams to `read` as it comes. An error of `read` is returned when the program ends.
/// It reaps every child that ends meanwhile, so the caller must wait for no other.
pub(crate) fn each_line(
    mut command: Command,
    mut read: impl FnMut(&str) -> Result<()>,
) -> Result<ExitStatus> {
    let text = line(&command);
    let _guard = SignalGuard::take();
    let (reader, writer) = io::pipe()?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let pid = command.spawn().with_context(|| format!("cannot run {text}"))?.id();
    // It holds the pipe open.
    drop(command);
    watch(pid);
    let reaper = std::thread::spawn(move || reap_until(pid));
    let mut result = Ok(());
    for bytes in BufReader::new(reader).split(b'\n').map_while(io::Result::ok) {
        let line = String::from_utf8_lossy(&bytes);
        result = result.and_then(|()| read(&line));
        // The program still has to clean up when the terminal is gone.
        let _ = writeln!(io::stdout(), "{line}");
    }
    let status = reaper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    unwatch();
    result.and(status.with_context(|| format!("cannot wait for {text}")))
}

/// Reaps children until this one has ended. A subreaper inherits orphans, and as zombies they would keep their cgroups' controllers.
fn reap_until(pid: u32) -> io::Result<ExitStatus> {
    loop {
        let mut status = 0;
        // SAFETY: `status` is valid for the write.
        let ended = unsafe { libc::wait(&raw mut status) };
        match u32::try_from(ended).map_err(|_| io::Error::last_os_error()) {
            Ok(ended) if ended == pid => return Ok(ExitStatus::from_raw(status)),
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
}

/// A background program whose standard error is held back.
pub(crate) struct Beside(Child);

impl Beside {
    /// Starts the program. It blocks if it fills the pipe (64 KiB) before [`Self::show`] is called.
    pub(crate) fn start(command: &mut Command) -> Result<Beside> {
        let text = line(command);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        Ok(Beside(command.spawn().with_context(|| format!("cannot run {text}"))?))
    }

    /// Prints its past and future messages, and waits for it to exit.
    pub(crate) fn show(mut self) -> Result<()> {
        let _guard = SignalGuard::take();
        watch(self.0.id());
        let ended = self.0.stderr.take().map(|mut said| io::copy(&mut said, &mut io::stderr())).transpose();
        let ended = ended.and_then(|_| self.0.wait());
        unwatch();
        ended.context("cannot wait for what runs beside this")?;
        Ok(())
    }
}

impl Drop for Beside {
    fn drop(&mut self) {
        // It is still running only if `show` was never called, and then its work is no longer needed.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Replaces this process with the command. Returns only if exec fails.
pub(crate) fn become_program(command: &mut Command) -> anyhow::Error {
    let text = line(command);
    anyhow::Error::new(command.exec()).context(format!("cannot run {text}"))
}

/// Whether this process is root.
pub(crate) fn is_root() -> bool {
    // SAFETY: geteuid has no preconditions and cannot fail.
    unsafe { libc::geteuid() == 0 }
}

static CHILD: AtomicI32 = AtomicI32::new(0);
static INTERRUPTED: AtomicBool = AtomicBool::new(false);
/// A signal that arrived while there was no child to forward it to.
static PENDING: AtomicI32 = AtomicI32::new(0);

/// While this guard lives, SIGINT, SIGTERM and SIGHUP are recorded and forwarded instead of ending the process.
pub(crate) struct SignalGuard {
    before: Vec<(i32, libc::sigaction)>,
}

extern "C" fn on_signal(signal: i32, info: *mut libc::siginfo_t, _context: *mut libc::c_void) {
    INTERRUPTED.store(true, Ordering::SeqCst);
    let child = CHILD.load(Ordering::SeqCst);
    // Forward only signals sent with kill. The child gets those from the terminal (si_code > 0) directly, and would see a second Ctrl-C.
    // SAFETY: with SA_SIGINFO the kernel passes a valid siginfo_t.
    let sent = unsafe { (*info).si_code } <= 0;
    if child == 0 && sent {
        PENDING.store(signal, Ordering::SeqCst);
    } else if sent {
        // SAFETY: kill is async-signal-safe; CHILD is a child of this process that has not been waited for.
        unsafe { libc::kill(child, signal) };
    }
}

/// Makes this child the target of forwarded signals, including a pending one.
fn watch(pid: u32) {
    let pid = i32::try_from(pid).unwrap_or(0);
    CHILD.store(pid, Ordering::SeqCst);
    let pending = PENDING.swap(0, Ordering::SeqCst);
    if pending != 0 && pid > 0 {
        // SAFETY: kill has no memory preconditions; `pid` is a child of this process that has not been waited for.
        unsafe { libc::kill(pid, pending) };
    }
}

fn unwatch() {
    CHILD.store(0, Ordering::SeqCst);
}

impl SignalGuard {
    /// Installs the signal handlers until the guard is dropped.
    pub(crate) fn take() -> SignalGuard {
        let mut before = Vec::new();
        for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
            // SAFETY: both structures are plain data and fully initialised; the handler only does async-signal-safe work.
            unsafe {
                let mut action: libc::sigaction = std::mem::zeroed();
                let mut old: libc::sigaction = std::mem::zeroed();
                action.sa_sigaction =
                    on_signal as extern "C" fn(i32, *mut libc::siginfo_t, *mut libc::c_void) as usize;
                action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
                if libc::sigaction(signal, &raw const action, &raw mut old) == 0 {
                    before.push((signal, old));
                }
            }
        }
        SignalGuard { before }
    }

    /// Fails if a signal has arrived. Call it between two commands.
    pub(crate) fn check(&self) -> Result<()> {
        if INTERRUPTED.load(Ordering::SeqCst) {
            bail!("interrupted");
        }
        Ok(())
    }
}

impl Drop for SignalGuard {
    fn drop(&mut self) {
        for (signal, old) in &self.before {
            // SAFETY: `old` is what sigaction itself returned for this signal.
            unsafe { libc::sigaction(*signal, &raw const *old, std::ptr::null_mut()) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // A single test, because the target of forwarded signals is a global.
    #[test]
    fn failures_and_signals_reach_whom_they_should() {
        let error = output(Command::new("sh").args(["-c", "echo why >&2; exit 3"])).expect_err("exit 3");
        assert!(error.to_string().contains("why"), "{error}");
        // The child signals us, as `kill PID` would. We forward the signal, the child dies, and we survive.
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 0.2; kill -TERM $PPID; exec sleep 20"]);
        let status = shown(&mut command).expect("sh starts");
        assert_eq!(status.signal(), Some(libc::SIGTERM));
        assert!(INTERRUPTED.load(Ordering::SeqCst));
    }
}
