//! trimtab-bench as one file for any site. It contains a build for each MPI ABI, as a shared library that is linked with no MPI. It loads
//! the site's library and then the matching build, so the process keeps its name, path and environment, and no file is unpacked.

mod abi;
mod search;

use abi::Abi;
use libloading::os::unix::{Library, RTLD_GLOBAL, RTLD_LAZY, RTLD_NOW};
use rustix::fs::{MemfdFlags, memfd_create};
use search::{CHOICE, Site};
use std::error::Error;
use std::ffi::{CStr, CString, c_char, c_int};
use std::io::Write as _;
use std::mem::ManuallyDrop;
use std::os::fd::IntoRawFd as _;
use std::path::Path;
use std::process::ExitCode;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// trimtab-bench's exit code for a system error.
const ENVIRONMENT: u8 = 3;
/// `MPI_MAX_LIBRARY_VERSION_STRING` of MPICH. Open MPI's is 256.
const VERSION_BYTES: usize = 8192;

fn main() -> ExitCode {
    ExitCode::from(run().unwrap_or_else(|error| {
        eprintln!("trimtab-bench: {error}");
        ENVIRONMENT
    }))
}

fn run() -> Result<u8> {
    let found = load_mpi().and_then(|(abi, name)| {
        let build = load_build(abi, RTLD_NOW).map_err(|error| format!("cannot use {name}: {error}"))?;
        Ok((build, name))
    });
    let is_loaded = found.is_ok();
    // Many commands need no MPI. The build for MPICH imports only functions, which are not missed until they are called.
    let (build, library) = found.or_else(|why| {
        load_bytes(include_bytes!(env!("TRIMTAB_STAND_INS")), RTLD_LAZY | RTLD_GLOBAL)?;
        load_build(Abi::Mpich, RTLD_LAZY).map(|it| (it, why.to_string()))
    })?;
    let version = CString::new(format!("{}\nMPI: {library}", trimtab_version::version!()))?;
    let library = CString::new(library)?;
    // SAFETY: this is the function's signature in mpi-bench/src/cli.rs, and both texts end with a zero byte.
    unsafe {
        let main = build
            .get::<unsafe extern "C" fn(*const c_char, bool, *const c_char) -> u8>(b"trimtab_bench_main")?;
        Ok(main(version.as_ptr(), is_loaded, library.as_ptr()))
    }
}

/// Loads a library for good: its threads and exit handlers outlive `main`.
fn load(path: &Path, flags: c_int) -> Result<ManuallyDrop<Library>> {
    // SAFETY: it runs the initialisers that linking with it would run, and no other thread exists.
    let library = unsafe { Library::open(Some(path), flags) };
    // The error itself says only "dlopen failed".
    Ok(ManuallyDrop::new(library.map_err(|error| error.source().unwrap_or(&error).to_string())?))
}

/// Whether [`load`] has failed because there is no such file. The loader names the file that it misses, and does so in English, since
/// no locale is set.
fn is_missing(path: &Path, error: &dyn Error) -> bool {
    error.to_string().starts_with(&format!("{}: cannot open", path.display()))
}

/// Loads the site's library, and returns its ABI and a description.
fn load_mpi() -> Result<(Abi, String)> {
    // The symbols of a preloaded library would hide those of any other.
    if let Ok((version, path)) = describe(&Library::this()) {
        return Ok(abi::identify(&version, &path)?);
    }
    let site = Site::here();
    for path in site.candidates() {
        // Open MPI's plugins need its symbols to be global, as does the build.
        match load(&path, RTLD_LAZY | RTLD_GLOBAL) {
            Ok(library) => {
                let (version, path) = describe(&library)?;
                return Ok(abi::identify(&version, &path)?);
            }
            Err(error) if site.variable(CHOICE).is_none() && is_missing(&path, &*error) => {}
            // Another library in place of a broken one might measure another network.
            Err(error) => {
                return Err(format!("cannot load the MPI library {}: {error}", path.display()).into());
            }
        }
    }
    Err(format!("no MPI library was found: load your site's module for MPI, or set {CHOICE} to the path of its libmpi.so").into())
}

/// What an MPI library says of its version, and its real path.
fn describe(library: &Library) -> Result<(String, String)> {
    let (mut text, mut len) = ([0; VERSION_BYTES + 1], 0);
    // SAFETY: the signature is the same in every MPI, the call is allowed before MPI_Init, and the buffer is long enough. Dl_info consists
    // of pointers, and its name is valid once dladdr has succeeded.
    let path = unsafe {
        let get =
            library.get::<unsafe extern "C" fn(*mut u8, *mut c_int) -> c_int>(b"PMPI_Get_library_version")?;
        get(text.as_mut_ptr(), &raw mut len);
        let mut info: libc::Dl_info = std::mem::zeroed();
        if libc::dladdr(get.into_raw(), &raw mut info) == 0 { c"" } else { CStr::from_ptr(info.dli_fname) }
    };
    let path = path.to_string_lossy().into_owned();
    let path = std::fs::canonicalize(&path).map_or(path, |real| real.display().to_string());
    Ok((CStr::from_bytes_until_nul(&text)?.to_string_lossy().into_owned(), path))
}

fn load_build(abi: Abi, flags: c_int) -> Result<ManuallyDrop<Library>> {
    let bytes: &[u8] = match abi {
        Abi::OpenMpi => include_bytes!(env!("TRIMTAB_FOR_OPENMPI")),
        Abi::Mpich => include_bytes!(env!("TRIMTAB_FOR_MPICH")),
    };
    load_bytes(bytes, flags)
}

fn load_bytes(bytes: &[u8], flags: c_int) -> Result<ManuallyDrop<Library>> {
    if bytes.is_empty() {
        return Err("this file contains no benchmarks: build it with `cargo xtask dist --bench`".into());
    }
    let mut file = std::fs::File::from(memfd_create("trimtab-bench", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    // It stays open, because the loader knows a library by its path.
    load(Path::new(&format!("/proc/self/fd/{}", file.into_raw_fd())), flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_library_is_told_from_a_broken_one() {
        for (path, expected) in
            [("libnone.so.40", true), ("/none/libmpi.so.40", true), (env!("CARGO_MANIFEST_PATH"), false)]
        {
            let error = load(path.as_ref(), RTLD_LAZY).unwrap_err();
            assert_eq!(is_missing(path.as_ref(), &*error), expected, "{error}");
            assert!(error.to_string().contains(path), "{error}");
        }
    }
}
