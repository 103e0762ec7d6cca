//! The agent: what a node needs beyond busybox. It cannot use crates, since build.rs compiles it with plain rustc.

#[path = "../src/archive/format.rs"]
#[expect(unreachable_pub, dead_code, reason = "trimtab-vc's library exports it")]
mod format;
#[path = "../src/archive/tree.rs"]
#[expect(unreachable_pub, reason = "trimtab-vc's library exports it")]
mod tree;

#[path = "../src/batch/names.rs"]
#[expect(unreachable_pub, reason = "trimtab-vc's library exports it")]
mod names;
#[path = "../src/batch/options.rs"]
#[expect(unreachable_pub, reason = "trimtab-vc's library exports it")]
mod options;
#[path = "../src/batch/step.rs"]
#[expect(unreachable_pub, reason = "trimtab-vc's library exports it")]
mod step;

mod files;
mod input;
mod locks;
mod seccomp;
mod show;
mod srun;
mod system;
mod task;
mod usage;

use files::JobDir;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let Some((command, rest)) = arguments.split_first() else { return ExitCode::from(2) };
    let done: io::Result<()> = match (command.to_str(), rest) {
        (Some("unpack"), [dir]) => files::unpack(Path::new(dir)),
        (Some("note-inputs"), [files, seen, inputs]) => JobDir::new(files, seen, inputs).note_inputs(),
        (Some("pack-quick"), [files, seen, inputs]) => JobDir::new(files, seen, inputs).pack(false),
        (Some("pack-exact"), [files, seen, inputs]) => JobDir::new(files, seen, inputs).pack(true),
        (Some("watch"), [file, dirs @ ..]) => usage::watch(Path::new(file), dirs),
        (Some("finish"), [file, dirs @ ..]) => usage::finish(Path::new(file), dirs),
        (Some("locks"), [proc, init]) => locks::guard(proc, init),
        (Some("input"), []) => input::pass(io::stdout()),
        (Some("show"), [offset, ended]) => show::follow(offset, Path::new(ended)),
        (Some("srun"), [dir, words @ ..]) => return as_slurm("srun", srun::run(Path::new(dir), words)),
        (Some("task"), [dir]) => return as_slurm("srun", task::run(Path::new(dir))),
        (Some("scontrol"), words) => return as_slurm("scontrol", srun::scontrol(words).map(|()| 0)),
        _ => Err(io::Error::other(format!("the agent has no command {arguments:?}"))),
    };
    done.map_or_else(
        |error| {
            eprintln!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

/// Ends as a command of Slurm's does.
fn as_slurm(command: &str, done: io::Result<u8>) -> ExitCode {
    done.inspect_err(|error| eprintln!("{command}: error: {error}")).unwrap_or(1).into()
}
