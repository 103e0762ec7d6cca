//! Starts the built program as 1..n ranks with the launcher of the MPI library it was linked with. Test helper only.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::OnceLock;

use serde_json::Value;

/// The program under test.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_trimtab-bench");

/// The launcher that goes with the library, by the name that build.rs found.
const OWN: &str = env!("TRIMTAB_MPIRUN");

/// Whether the library is MPICH.
pub(crate) fn is_mpich() -> bool {
    OWN.contains("mpich")
}

/// Tells `cargo xtask test` that the test is skipped with this library.
pub(crate) fn only_with_open_mpi() {
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: only with Open MPI");
}

/// Whether this many ranks finish in reasonable time; if not, prints a note past libtest's capture. MPICH spins without
/// yielding, so with over two ranks per core each message costs several time slices. `driver` runs eight ranks
/// regardless.
pub(crate) fn is_feasible(ranks: u32) -> bool {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let is_feasible = !is_mpich() || ranks as usize <= 2 * cores;
    if !is_feasible {
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        // Not a skip: the test may still run on fewer ranks.
        let _ = writeln!(std::io::stderr(), "note: {test}: {ranks} ranks of MPICH left out on {cores} cores");
    }
    is_feasible
}

/// A launcher command for `ranks` ranks of the program.
pub(crate) fn mpirun(ranks: u32) -> Command {
    let mut command = launcher(ranks);
    command.arg(PROGRAM);
    command
}

/// A launcher command for `ranks` ranks, each in the directory of `dirs` that is named by its number.
pub(crate) fn mpirun_each_in(ranks: u32, dirs: &Path) -> Command {
    let mut command = launcher(ranks);
    let script = r#"cd "$DIRS/${OMPI_COMM_WORLD_RANK-$PMI_RANK}" && exec "$0" "$@""#;
    command.args(["sh", "-c", script, PROGRAM]).env("DIRS", dirs);
    command
}

/// A launcher command for `nodes` nodes named n0, n1 and so on, of `each` ranks. `script` runs in each rank's shell first,
/// with `$node` set, and may change the program's arguments. Without root, reports a skip and returns `None`.
pub(crate) fn mpirun_on_nodes(name: &str, (nodes, each): (u32, u32), script: &str) -> Option<Command> {
    let mut command = launcher(nodes * each);
    let node = format!("node=$((${{OMPI_COMM_WORLD_RANK-${{PMI_RANK-$PMIX_RANK}}}} / {each}))");
    let script = format!("{node}; echo n$node > /proc/sys/kernel/hostname\n{script}\nexec \"$0\" \"$@\"");
    command.args(["unshare", "--uts", "--mount", "sh", "-ec", &script, PROGRAM]);
    is_root(name).then(|| without_kill_delay(command))
}

/// A launcher command for `ranks` ranks that allows oversubscription and root.
pub(crate) fn launcher(ranks: u32) -> Command {
    let mut command = Command::new(if needs_pmix() { "mpirun.openmpi" } else { OWN });
    command.args(["-n", &ranks.to_string()]);
    if !is_mpich() || needs_pmix() {
        command.arg("--oversubscribe");
        command.env("OMPI_ALLOW_RUN_AS_ROOT", "1").env("OMPI_ALLOW_RUN_AS_ROOT_CONFIRM", "1");
        // More ranks than cores: yield while waiting, or every message costs a scheduler tick.
        command.env("OMPI_MCA_mpi_yield_when_idle", "1");
    }
    command
}

/// Whether this MPICH needs a PMIx launcher, as on Ubuntu 24.04 (<https://bugs.launchpad.net/bugs/2072338>). Detected
/// from the program's error message.
fn needs_pmix() -> bool {
    static NEEDS: OnceLock<bool> = OnceLock::new();
    *NEEDS.get_or_init(|| {
        if !is_mpich() {
            return false;
        }
        let probe = Command::new(OWN).args(["-n", "2", PROGRAM, "run", "osu-barrier"]).output();
        let alone = text(&probe.expect("the launcher starts")).contains("each is alone to MPI");
        if alone {
            let _ = writeln!(std::io::stderr(), "note: {OWN} cannot start this MPICH, mpirun.openmpi does");
        }
        alone
    })
}

/// Runs the program on `ranks` ranks, without a grace period for cleanup.
pub(crate) fn run(ranks: u32, args: &[&str]) -> Output {
    without_kill_delay(mpirun(ranks)).args(args).output().expect("the launcher starts")
}

/// Disables the second that Open MPI waits before killing the other ranks after a failure.
pub(crate) fn without_kill_delay(mut launcher: Command) -> Command {
    launcher.env("OMPI_MCA_odls_base_sigkill_timeout", "0");
    launcher
}

/// Runs it with `--json` into `dir`, expects the exit code, and returns the document.
pub(crate) fn run_json(ranks: u32, args: &[&str], dir: &Path, code: i32) -> Value {
    let json = dir.join("out.json");
    let output = mpirun(ranks).args(args).arg("--json").arg(&json).output().expect("the launcher starts");
    assert_eq!(output.status.code(), Some(code), "{args:?} on {ranks} ranks: {}", text(&output));
    serde_json::from_str(&std::fs::read_to_string(&json).expect("JSON written")).expect("valid JSON")
}

/// Both streams, for messages.
pub(crate) fn text(output: &Output) -> String {
    format!("{}\n{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Sends a signal to one process of the program under `launcher`.
pub(crate) fn signal_one_rank(signal: &str, launcher: u32) {
    let mut pending = vec![launcher];
    while let Some(pid) = pending.pop() {
        let exe = std::fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
        if exe == Path::new(PROGRAM) {
            let killed = Command::new("kill").args([signal, &pid.to_string()]).status().expect("kill");
            assert!(killed.success());
            return;
        }
        let children =
            std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
        pending.extend(children.split_whitespace().filter_map(|p| p.parse::<u32>().ok()));
    }
    panic!("no rank found under {launcher}");
}

/// Whether namespaces can be made. If not, reports that test `name` is skipped.
pub(crate) fn is_root(name: &str) -> bool {
    // SAFETY: takes nothing, returns a number.
    let is_root = unsafe { libc::geteuid() } == 0;
    if !is_root {
        assert!(std::env::var_os("TRIMTAB_REQUIRE_LIVE").is_none(), "{name} needs root");
        // Not eprintln!, which the test harness captures.
        let _ = writeln!(std::io::stderr(), "SKIPPED {name}: namespaces need root");
    }
    is_root
}

/// Runs a command in a new mount namespace after the shell commands `mounts`. Without root, reports a skip and returns
/// `None`.
pub(crate) fn in_namespace(name: &str, mounts: &str, command: &Command) -> Option<Output> {
    if !is_root(name) {
        return None;
    }
    let mut wrapped = Command::new("unshare");
    wrapped.args(["-m", "sh", "-c", &format!("{mounts} && exec \"$@\""), "sh"]);
    wrapped.arg(command.get_program()).args(command.get_args());
    wrapped.envs(command.get_envs().filter_map(|(key, value)| Some((key, value?))));
    Some(wrapped.output().expect("unshare starts"))
}
