//! What every service reads from the host that it runs on, so that they agree about it.

pub mod certificates;
pub mod parse;
pub mod topology;

pub use trimtab_cluster::safety::Cpu;

use std::fs::File;
use std::io::{self, Read as _};

/// This host's CPU.
pub fn host_cpu() -> Cpu {
    Cpu::parse(&std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default())
}

/// Random bytes from the kernel.
///
/// # Errors
/// /dev/urandom cannot be read.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}
