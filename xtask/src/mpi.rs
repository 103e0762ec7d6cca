//! The two MPI libraries that trimtab-bench is built with.
//!
//! Each has its own build directory, because the bindings are generated from its headers. Tests with Open MPI share the workspace's.

use crate::workspace;
use std::path::PathBuf;
use std::process::Command;

/// An MPI library, under the names that Debian uses for side-by-side installation.
pub(crate) struct Library {
    /// Display name.
    pub(crate) name: &'static str,
    /// Its compiler wrapper.
    compiler: &'static str,
    /// The name of the library's `mpirun`.
    launcher: &'static str,
    /// Build directory under target/.
    dir: &'static str,
}

/// Open MPI first: it is the distributions' default.
pub(crate) const LIBRARIES: [Library; 2] = [
    Library { name: "Open MPI", compiler: "mpicc.openmpi", launcher: "mpirun.openmpi", dir: "openmpi" },
    Library { name: "MPICH", compiler: "mpicc.mpich", launcher: "mpirun.mpich", dir: "mpich" },
];

impl Library {
    /// Checks that the compiler wrapper and launcher are in PATH.
    pub(crate) fn usable(&self) -> Result<(), String> {
        let absent: Vec<&str> =
            [self.compiler, self.launcher].into_iter().filter(|name| !workspace::in_path(name)).collect();
        if absent.is_empty() {
            return Ok(());
        }
        Err(format!("{} not in PATH; `cargo xtask setup mpi` installs it", absent.join(" and ")))
    }

    /// The name of the library's `mpirun`.
    pub(crate) fn launcher(&self) -> &'static str {
        self.launcher
    }

    /// The build directory for this library.
    pub(crate) fn target_dir(&self) -> PathBuf {
        workspace::target_dir().join(self.dir)
    }

    /// Makes `command` build with this library, in the library's build directory.
    pub(crate) fn apply(&self, command: &mut Command) {
        self.select(command.env("CARGO_TARGET_DIR", self.target_dir()));
    }

    /// Makes `command` build with this library. The build records the matching launcher.
    pub(crate) fn select(&self, command: &mut Command) {
        command.env("MPICC", self.compiler);
        self.as_root(command);
    }

    /// Allows running as root, which Open MPI refuses by default. MPICH does not check.
    pub(crate) fn as_root(&self, command: &mut Command) {
        command.env("OMPI_ALLOW_RUN_AS_ROOT", "1").env("OMPI_ALLOW_RUN_AS_ROOT_CONFIRM", "1");
    }
}
