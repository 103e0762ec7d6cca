//! Finds in a program's file what suggests a mistake.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// The names of a program's dynamic symbols are near its beginning.
const MAX_BYTES: u64 = 4 << 20;
/// The functions with which programs open a file for all ranks.
const PARALLEL_IO: [&str; 7] = [
    "MPI_File_open",
    "mpi_file_open_",
    "H5Pset_fapl_mpio",
    "h5pset_fapl_mpio",
    "nc_create_par",
    "ncmpi_create",
    "MPI.File.Open",
];

/// A warning about a program that is started once for each rank.
pub(super) fn about(program: &Path, has_separate_dirs: bool) -> Option<&'static str> {
    let mut bytes = Vec::new();
    File::open(program).ok()?.take(MAX_BYTES).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let launches = |line: &str| matches!(line.split_whitespace().next(), Some("mpirun" | "mpiexec"));
    if text.starts_with("#!") && text.lines().any(launches) {
        Some("this script calls mpirun, but is itself started for each rank; --script runs it once")
    } else if has_separate_dirs && PARALLEL_IO.iter().any(|name| text.contains(name)) {
        Some(
            "this program uses MPI-IO, but each node has its own directory; a file for all ranks needs --one-dir",
        )
    } else {
        None
    }
}

/// Why a job script would not do what it does in its user's shell. `sbatch` refuses the same.
pub(super) fn fault_of_script(program: &Path) -> Option<&'static str> {
    let mut bytes = Vec::new();
    File::open(program).ok()?.take(4096).read_to_end(&mut bytes).ok()?;
    match bytes.split(|byte| *byte == b'\n').next()? {
        [0x7f, b'E', b'L', b'F', ..] => None,
        [.., b'\r'] => Some("has the line breaks of Windows; convert it with dos2unix"),
        [b'#', b'!', ..] => None,
        _ => Some("must begin with a line that names its shell, such as #!/bin/bash"),
    }
}
