//! Finds a guest's qemu process through libvirt's pid files.
//!
//! libvirt writes `NAME.pid`, with the name XML-escaped, to /run/libvirt/qemu or $XDG_RUNTIME_DIR/libvirt/qemu/run. The daemon has to
//! share libvirtd's PID namespace. A file may be stale and its PID reused, so the process's command line is checked too.

use quick_xml::escape::escape;
use rustix::io::Errno;
use std::io;
use std::path::Path;

/// Guests by their names, each with the PID of its qemu.
pub type Processes = Vec<(String, i32)>;

/// The PID of the qemu that runs the guest `name`, if there is one.
pub fn qemu_pid(pid_dir: &Path, name: &str) -> Option<i32> {
    qemu_pid_in(Path::new("/proc"), pid_dir, name)
}

/// All guests that may have a qemu, or `None` if that cannot be known. It needs no answer from libvirt.
///
/// Pid files that cannot be read may hide any guest, so then every guest's process counts, whichever libvirt has started it.
pub fn running_guests(pid_dir: &Path) -> Option<Processes> {
    running_guests_in(Path::new("/proc"), pid_dir)
}

fn running_guests_in(proc_root: &Path, pid_dir: &Path) -> Option<Processes> {
    by_pid_files(proc_root, pid_dir).or_else(|_| by_processes(proc_root)).ok()
}

fn by_pid_files(proc_root: &Path, pid_dir: &Path) -> io::Result<Processes> {
    let mut guests = Vec::new();
    // libvirt makes the directory before it starts any guest.
    for file in unless_missing(std::fs::read_dir(pid_dir))?.into_iter().flatten() {
        let file = file?.file_name();
        let Some(name) = file.to_str().and_then(|file| file.strip_suffix(".pid")) else { continue };
        let name = quick_xml::escape::unescape(name).map_err(io::Error::other)?.into_owned();
        guests.extend(checked_pid(proc_root, pid_dir, &name)?.map(|pid| (name, pid)));
    }
    Ok(guests)
}

fn by_processes(proc_root: &Path) -> io::Result<Processes> {
    check_visibility(proc_root)?;
    let mut guests = Vec::new();
    for entry in std::fs::read_dir(proc_root)? {
        let Ok(pid) = entry?.file_name().to_string_lossy().parse() else { continue };
        guests.extend(guest_of(proc_root, pid)?.map(|name| (name, pid)));
    }
    Ok(guests)
}

/// Like [`qemu_pid`], with procfs at `proc_root`.
pub(crate) fn qemu_pid_in(proc_root: &Path, pid_dir: &Path, name: &str) -> Option<i32> {
    checked_pid(proc_root, pid_dir, name).ok()?
}

/// `None` if the guest is sure to have no qemu.
fn checked_pid(proc_root: &Path, pid_dir: &Path, name: &str) -> io::Result<Option<i32>> {
    if name.is_empty() || name.contains(['/', '\0']) {
        return Ok(None);
    }
    let text = unless_missing(std::fs::read_to_string(pid_dir.join(format!("{}.pid", escaped(name)))))?;
    let pid = text.and_then(|text| text.trim().parse::<i32>().ok()).filter(|pid| *pid > 0);
    let Some(pid) = pid else { return Ok(None) };
    Ok((guest_of(proc_root, pid)?.as_deref() == Some(name)).then_some(pid))
}

/// The guest that a process runs; `None` if it has ended, or is another program.
fn guest_of(proc_root: &Path, pid: i32) -> io::Result<Option<String>> {
    match unless_missing(std::fs::read(proc_root.join(pid.to_string()).join("cmdline")))? {
        Some(command_line) => Ok(guest_name(&command_line)),
        None => check_visibility(proc_root).map(|()| None),
    }
}

/// Fails if the mount option `hidepid` makes other users' processes look as if they had ended.
fn check_visibility(proc_root: &Path) -> io::Result<()> {
    std::fs::File::open(proc_root.join("1/cmdline")).map(drop)
}

/// Tells what is not there from what cannot be read. The kernel says ESRCH if a process ends while its file is read.
fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::SRCH)) => Ok(None),
        other => other.map(Some),
    }
}

/// Escapes a name like libvirt's `virBufferEscapeString`, which leaves carriage returns as they are.
fn escaped(name: &str) -> String {
    name.split('\r').map(escape).collect::<Vec<_>>().join("\r")
}

/// libvirt starts qemu with `-name guest=NAME,debug-threads=on`, commas within the name doubled.
fn guest_name(command_line: &[u8]) -> Option<String> {
    let value = command_line.split(|byte| *byte == 0).skip_while(|argument| *argument != b"-name").nth(1)?;
    // No argument has a NUL, so that can stand for the name's commas.
    let options = str::from_utf8(value.strip_prefix(b"guest=")?).ok()?.replace(",,", "\0");
    Some(options.split(',').next()?.replace('\0', ","))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fixture with `NAME.pid` holding `pid` and a process 77 with this `-name` argument.
    fn found(file_name: &str, pid: &str, name_argument: &str, ask: &str) -> Option<i32> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(format!("{file_name}.pid")), pid).unwrap();
        std::fs::create_dir(dir.path().join("77")).unwrap();
        let command_line = format!("/usr/bin/qemu-system-x86_64\0-name\0{name_argument}\0-S\0");
        std::fs::write(dir.path().join("77/cmdline"), command_line).unwrap();
        qemu_pid_in(dir.path(), dir.path(), ask)
    }

    /// The guests that are taken to run on a host with these files. The pid directory is `pids`.
    fn running(files: &[(&str, &str)]) -> Option<String> {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in files {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let guests = running_guests_in(&root.path().join("proc"), &root.path().join("pids"))?;
        Some(guests.iter().map(|(name, pid)| format!("{name} {pid}")).collect())
    }

    #[test]
    fn what_cannot_be_read_hides_no_guest() {
        let (init, qemu) = (("proc/1/cmdline", "init\0"), ("proc/77/cmdline", "qemu\0-name\0guest=g1\0"));
        let pid_file = ("pids/g1.pid", "77");
        // Permissions do not stop root, but a file of the wrong kind does.
        let (no_listing, no_reading) = (("pids", ""), ("pids/g1.pid/file", ""));
        for (files, expected, why) in [
            (&[init, qemu, pid_file][..], Some("g1 77"), "all can be read"),
            (&[init, pid_file], Some(""), "the pid file is stale"),
            (&[init, qemu], Some(""), "the guest is another libvirt's"),
            (&[init, qemu, no_listing], Some("g1 77"), "the directory cannot be listed"),
            (&[init, qemu, no_reading], Some("g1 77"), "the pid file cannot be read"),
            (&[init, no_listing], Some(""), "there is no qemu at all"),
            (&[pid_file], None, "its process may be hidden"),
            (&[no_listing, ("proc/5/cmdline", "trimtabd\0")], None, "any process may be hidden"),
        ] {
            assert_eq!(running(files).as_deref(), expected, "{why}");
        }
    }

    #[test]
    fn odd_names_are_found() {
        for name in ["g1", "s 1ö", "a,b", "x.pid", ".hidden", "guest=g1", "-S", "%s", "new\nline", "a\r\tb"]
        {
            let argument = format!("guest={},debug-threads=on", name.replace(',', ",,"));
            assert_eq!(found(name, "77", &argument, name), Some(77), "{name}");
        }
        assert_eq!(found("g1", "77\n", "guest=g1", "g1"), Some(77));
        assert_eq!(found("&lt;b&gt;&amp;&quot;&apos;", "77", "guest=<b>&\"'", "<b>&\"'"), Some(77));
    }

    #[test]
    fn a_left_over_file_or_another_guests_process_is_no_pid() {
        assert_eq!(found("g1", "77", "guest=g2,debug-threads=on", "g1"), None);
        assert_eq!(
            found("g1", "77", "guest=g1,,x,debug-threads=on", "g1"),
            None,
            "that one is called 'g1,x'"
        );
        assert_eq!(found("g1", "78", "guest=g1,debug-threads=on", "g1"), None);
        assert_eq!(found("g1", "x", "guest=g1,debug-threads=on", "g1"), None);
        assert_eq!(found("g1", "-77", "guest=g1,debug-threads=on", "g1"), None);
        assert_eq!(found("g2", "77", "guest=g1,debug-threads=on", "g1"), None);
        assert_eq!(found("g1", "77", "guest=../g1,debug-threads=on", "../g1"), None);
    }
}
