//! Where the site's MPI library may be. A machine often has several, and only the launcher's own is sure to work with it.

use crate::abi::Abi;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// The variable with which the user names the library.
pub(crate) const CHOICE: &str = "TRIMTAB_MPI";
/// How the names of the programs begin that start ranks.
const LAUNCHERS: [&str; 6] = ["mpirun", "mpiexec", "orte", "prte", "hydra_", "mpispawn"];
/// Below an installation's prefix. The first is that of Intel MPI.
const LIBRARY_DIRS: [&str; 3] = ["lib/release", "lib64", "lib"];

/// What this process can see of the site.
pub(crate) struct Site {
    variables: BTreeMap<OsString, OsString>,
    /// The program that has started this rank.
    launcher: Option<PathBuf>,
    /// Without one, the `mpiexec` in PATH.
    mpiexec: Option<PathBuf>,
}

impl Site {
    pub(crate) fn here() -> Self {
        let site = Self { variables: env::vars_os().collect(), launcher: ancestor(), mpiexec: None };
        let mpiexec = site
            .dirs("PATH")
            .filter(|_| site.launcher.is_none())
            .find_map(|dir| dir.join("mpiexec").canonicalize().ok());
        Self { mpiexec, ..site }
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&OsString> {
        self.variables.get(&OsString::from(name)).filter(|value| !value.is_empty())
    }

    fn dirs(&self, name: &str) -> impl Iterator<Item = PathBuf> {
        self.variable(name)
            .into_iter()
            .flat_map(env::split_paths)
            .filter_map(|dir| std::path::absolute(dir).ok())
    }

    /// The families that can work with the launcher, the likelier first.
    fn abis(&self) -> &'static [Abi] {
        let has = |name| self.variable(name).is_some();
        if has("OMPI_COMM_WORLD_SIZE") {
            &[Abi::OpenMpi]
        } else if has("MPI_LOCALNRANKS") || has("MV2_COMM_WORLD_SIZE") {
            // Hydra sets the first, and MVAPICH's mpirun_rsh the second.
            &[Abi::Mpich]
        } else if has("PMI_RANK") {
            &[Abi::Mpich, Abi::OpenMpi]
        } else {
            &[Abi::OpenMpi, Abi::Mpich]
        }
    }

    /// The files to try, in order. The dynamic loader looks for those without a directory.
    pub(crate) fn candidates(&self) -> Vec<PathBuf> {
        if let Some(choice) = self.variable(CHOICE) {
            return vec![choice.into()];
        }
        let listed = self.dirs("LD_LIBRARY_PATH").chain(self.dirs("CRAY_LD_LIBRARY_PATH"));
        let dirs = beside(self.launcher.as_deref())
            .chain(listed)
            .chain(beside(self.mpiexec.as_deref()))
            .chain([PathBuf::new()]);
        let files = self.abis().iter().flat_map(|abi| abi.files());
        dirs.flat_map(|dir| files.clone().map(move |file| dir.join(file))).collect()
    }
}

/// The directories of the libraries that were installed with a program, unless those are the system's.
fn beside(program: Option<&Path>) -> impl Iterator<Item = PathBuf> {
    let prefix = program.and_then(|it| it.parent()?.parent()).filter(|it| *it != "/usr");
    prefix.into_iter().flat_map(|prefix| LIBRARY_DIRS.map(|dir| prefix.join(dir)))
}

/// The nearest ancestor that is an MPI launcher. Wrapper scripts may be in between.
fn ancestor() -> Option<PathBuf> {
    let parent = |process: &PathBuf| {
        let status = fs::read_to_string(process.join("status")).ok()?;
        Some(Path::new("/proc").join(status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim()))
    };
    let processes = std::iter::successors(Some("/proc/self".into()), parent).skip(1);
    processes.filter_map(|process| fs::read_link(process.join("exe")).ok()).find(|program| {
        let name = program.file_name().unwrap_or_default().to_string_lossy();
        LAUNCHERS.iter().any(|it| name.starts_with(it))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_library_goes_with_the_launcher() {
        let installed =
            ["libmpi.so.40", "libmpich.so.12", "/ompi/lib/libmpi.so.40", "/intel/lib/release/libmpi.so.12"];
        for (variables, launcher, expected) in [
            ("", "", 0),
            ("PMI_RANK=0", "/usr/bin/orterun", 1),
            ("MPI_LOCALNRANKS=2 LD_LIBRARY_PATH=/ompi/lib", "/usr/bin/hydra_pmi_proxy", 1),
            ("MV2_COMM_WORLD_SIZE=2 LD_LIBRARY_PATH=/ompi/lib", "/usr/bin/mpispawn", 1),
            ("PMI_RANK=0 LD_LIBRARY_PATH=/x::/ompi/lib", "", 2),
            ("MPI_LOCALNRANKS=2 LD_LIBRARY_PATH=/ompi/lib", "/intel/bin/hydra_pmi_proxy", 3),
            ("OMPI_COMM_WORLD_SIZE=2 LD_LIBRARY_PATH=/intel/lib/release", "/usr/bin/orted", 0),
            ("LD_LIBRARY_PATH=/intel/lib/release", "/ompi/bin/prted", 2),
            ("OMPI_COMM_WORLD_SIZE=2 TRIMTAB_MPI=", "/ompi/bin/prted", 2),
            ("OMPI_COMM_WORLD_SIZE=2 TRIMTAB_MPI=libmpich.so.12", "/ompi/bin/prted", 1),
        ] {
            let pairs =
                variables.split(' ').filter_map(|it| it.split_once('=')).map(|(k, v)| (k.into(), v.into()));
            let site = Site { variables: pairs.collect(), launcher: Some(launcher.into()), mpiexec: None };
            let found = site.candidates().iter().find_map(|path| installed.iter().position(|it| path == *it));
            assert_eq!(found, Some(expected), "{variables}");
        }
    }
}
