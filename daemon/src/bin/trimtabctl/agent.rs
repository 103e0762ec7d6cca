//! Lets polkit prompt for a password on a terminal by running `pkttyagent`, as systemctl does. We never see the password.

use std::io::{IsTerminal, Read, stdin};
use std::process::{Child, Command, Stdio};
use trimtab_client::bus::Bus;

/// Runs `pkttyagent` for this process until dropped.
pub(crate) struct PasswordAgent(Option<Child>);

impl PasswordAgent {
    /// Starts the agent for a non-root user at a terminal on the system bus. If pkttyagent is missing, the daemon's error explains why
    /// there was no prompt.
    pub(crate) fn start(bus: &Bus) -> Self {
        let useful = *bus == Bus::System && stdin().is_terminal() && !nix::unistd::Uid::effective().is_root();
        Self(if useful { spawn() } else { None })
    }
}

/// Starts pkttyagent and waits until it has registered, which it signals by closing `--notify-fd`. Avoids `--fallback`, because polkit
/// ignores fallback agents for callers without a logind session (cron, ssh without PAM).
fn spawn() -> Option<Child> {
    let mut child = Command::new("pkttyagent")
        .args(["--notify-fd", "1", "--process", &std::process::id().to_string()])
        .stdout(Stdio::piped())
        .spawn()
        .ok()?;
    if let Some(mut stdout) = child.stdout.take() {
        // Only the EOF matters.
        let _ = stdout.read_to_end(&mut Vec::new());
    }
    Some(child)
}

impl Drop for PasswordAgent {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            // SIGKILL would leave the terminal's echo off. An error means that the agent has already exited.
            let _ = rustix::process::kill_process(
                rustix::process::Pid::from_child(child),
                rustix::process::Signal::TERM,
            );
            let _ = child.wait();
        }
    }
}
