//! Ends a process on a signal without a thread that waits for it. A second thread makes every call on a file dearer: Linux counts
//! references to the file and locks its position, and the C library locks its streams.

use std::sync::OnceLock;

use super::{SIGNALS, leave, stopped};

/// The message for each signal. A handler must not allocate.
static MESSAGES: OnceLock<[(i32, String); SIGNALS.len()]> = OnceLock::new();

/// Has the signals end this process as they end a rank, with a message that names `what`.
pub(crate) fn leave_on_signal(what: &str) {
    MESSAGES.get_or_init(|| {
        SIGNALS.map(|signal| (signal, format!("trimtab-bench: {}\n", stopped(signal, what))))
    });
    for signal in SIGNALS {
        // SAFETY: the handler only reads finished messages and makes the system calls write and _exit.
        unsafe { libc::signal(signal, handle as *const () as libc::sighandler_t) };
    }
}

extern "C" fn handle(signal: i32) {
    if let Some((_, message)) = MESSAGES.get().into_iter().flatten().find(|(known, _)| *known == signal) {
        // SAFETY: the message is valid for its length.
        unsafe { libc::write(libc::STDERR_FILENO, message.as_ptr().cast(), message.len()) };
    }
    leave()
}
