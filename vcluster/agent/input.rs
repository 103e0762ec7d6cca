//! Passes standard input on in pieces that mpirun cannot garble.
//!
//! If a rank's pipe takes only a part of a piece, Open MPI 5.0 sends some of its bytes again (PRRTE's issues 2220 and 2579). A pipe takes
//! up to `PIPE_BUF` bytes whole or not at all, and mpirun reads no more at once from a pipe of one page.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::thread::sleep;
use std::time::Duration;

const F_SETPIPE_SZ: i32 = 1031;
const PIPE_BUF: i32 = 4096;
/// The wait for more input, if another of its readers has made it non-blocking.
const PAUSE: Duration = Duration::from_millis(50);

unsafe extern "C" {
    fn fcntl(fd: i32, command: i32, ...) -> i32;
}

/// Copies standard input to an empty pipe.
pub(crate) fn pass(to: impl AsFd) -> io::Result<()> {
    let mut from = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut to = File::from(to.as_fd().try_clone_to_owned()?);
    // SAFETY: this command takes one number.
    if unsafe { fcntl(to.as_raw_fd(), F_SETPIPE_SZ, PIPE_BUF) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // A spliced page may be a large one, so the bytes go through a buffer.
    loop {
        match io::copy(&mut from, &mut to as &mut dyn io::Write) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => sleep(PAUSE),
            done => return done.map(drop),
        }
    }
}
