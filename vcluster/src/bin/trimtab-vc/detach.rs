//! Starts this program again, as a process that outlives its terminal.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use trimtab_client::bus::Bus;

pub(crate) fn command(bus: &Bus) -> Command {
    // An upgrade may have replaced the program meanwhile.
    let program = std::env::current_exe().ok().filter(|program| program.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    command.args(["--bus", &bus.to_string()]).current_dir("/");
    // SAFETY: between fork and exec only one system call is made, which allocates nothing.
    unsafe { command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?)) };
    command
}
