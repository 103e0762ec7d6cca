//! How a live test tells `cargo xtask test` that it was skipped, or that its failure is a broken promise.

use crate::Testbed;
use crate::testbed::qemu_major;
use crate::trimtab::program;
use std::fmt::Display;
use std::io::Write;
use std::process::Command;

/// Whether live tests can run here. If not, the test is skipped aloud.
///
/// # Panics
/// As [`skip`].
pub fn can_run() -> bool {
    match Testbed::available() {
        Err(missing) => skip(&missing),
        // Under plain `cargo test` the lanes would run all at once.
        Ok(()) if std::env::var_os("NEXTEST").is_none() || program("trimtab-link").is_err() => {
            skip(&"live tests are run by `cargo xtask test`");
        }
        Ok(()) => return true,
    }
    false
}

/// Whether the test can run and this program is installed. If not, the test is skipped aloud.
///
/// # Panics
/// As [`skip`].
pub fn can_run_with(program: &str) -> bool {
    if !can_run() {
        return false;
    }
    let is_there = Command::new(program).arg("--version").output().is_ok();
    if !is_there {
        skip(&format_args!("{program} is not installed"));
    }
    is_there
}

/// Whether the test can run and an emulated Linux survives a migration: qemu 7 loses some of its memory (docs/guide/FAULTS.md).
/// If not, the test is skipped aloud.
///
/// # Panics
/// As [`skip`].
pub fn can_migrate() -> bool {
    if !can_run() {
        return false;
    }
    let is_old = qemu_major() < 8;
    if is_old {
        only_with("qemu 8 or later, as in `cargo xtask ground debian13`");
    }
    !is_old
}

/// Whether the guest's kernel has kept room for more CPUs. Linux 6.12.122 does not under emulation. If not, the test is skipped aloud.
pub fn can_hot_plug(guest: &crate::Guest) -> bool {
    let is_full =
        guest.shell("cmp -s /sys/devices/system/cpu/possible /sys/devices/system/cpu/present").is_ok();
    if is_full {
        only_with("a guest kernel that takes hot-plugged CPUs, such as Debian 12's");
    }
    !is_full
}

/// Reports that the test is skipped because something is missing.
///
/// # Panics
/// When `TRIMTAB_REQUIRE_LIVE=1`.
pub fn skip(why: &dyn Display) {
    let is_required = std::env::var_os("TRIMTAB_REQUIRE_LIVE").is_some_and(|value| value == "1");
    assert!(!is_required, "this test cannot run and TRIMTAB_REQUIRE_LIVE=1: {why}");
    say_skipped(why);
}

/// Reports that the test is skipped because it is meant for another kind of system. Nothing that could be installed would help.
pub fn only_with(system: &str) {
    say_skipped(&format_args!("only with {system}"));
}

fn say_skipped(why: &dyn Display) {
    let thread = std::thread::current();
    let line = format!("SKIPPED {}: {why}\n", thread.name().unwrap_or("a live test"));
    // Not eprintln!, which libtest would swallow. One write, so that the lines of parallel tests do not mix.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Starts the site of a live test from a [`Builder`](crate::site::Builder), or returns from the test if it cannot run here.
#[macro_export]
macro_rules! live {
    ($builder:expr) => {
        $crate::live!($crate::outcome::can_run(), $builder)
    };
    ($can_run:expr, $builder:expr) => {
        if $can_run { $builder.start().expect("the site starts") } else { return }
    };
}

/// `assert_eq!` for one of Trimtab's promises: no data lost, one copy of a guest, no knob left.
#[macro_export]
macro_rules! promise_eq {
    ($left:expr, $right:expr $(,)?) => {
        $crate::promise_eq!($left, $right, "")
    };
    ($left:expr, $right:expr, $($message:tt)+) => {
        assert_eq!($left, $right, "{}", $crate::Error::Broken(format!($($message)+)))
    };
}
