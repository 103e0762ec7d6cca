//! Finds a guest's qemu process through libvirt's pid files.
//!
//! libvirt writes `NAME.pid`, with the name XML-escaped, to /run/libvirt/qemu or $XDG_RUNTIME_DIR/libvirt/qemu/run. The daemon has to
//! share libvirtd's PID namespace. A file may be stale and its PID reused, so the process's command line is checked too.

use quick_xml::escape::escape;
use std::path::Path;

/// The PID of the qemu that runs the guest `name`, if there is one.
pub fn qemu_pid(pid_dir: &Path, name: &str) -> Option<i32> {
    qemu_pid_in(Path::new("/proc"), pid_dir, name)
}

/// The names and PIDs of all guests that have a qemu. It needs no answer from libvirt.
pub fn running_guests(pid_dir: &Path) -> Vec<(String, i32)> {
    let running = |file: std::fs::DirEntry| {
        let name = file.file_name().into_string().ok()?;
        let name = quick_xml::escape::unescape(name.strip_suffix(".pid")?).ok()?.into_owned();
        qemu_pid(pid_dir, &name).map(|pid| (name, pid))
    };
    std::fs::read_dir(pid_dir).into_iter().flatten().flatten().filter_map(running).collect()
}

/// Like [`qemu_pid`], with procfs at `proc_root`.
pub(crate) fn qemu_pid_in(proc_root: &Path, pid_dir: &Path, name: &str) -> Option<i32> {
    if name.is_empty() || name.contains(['/', '\0']) {
        return None;
    }
    let text = std::fs::read_to_string(pid_dir.join(format!("{}.pid", escaped(name)))).ok()?;
    let pid = text.trim().parse::<i32>().ok().filter(|pid| *pid > 0)?;
    let command_line = std::fs::read(proc_root.join(pid.to_string()).join("cmdline")).ok()?;
    runs_guest(&command_line, name).then_some(pid)
}

/// Escapes a name like libvirt's `virBufferEscapeString`, which leaves carriage returns as they are.
fn escaped(name: &str) -> String {
    name.split('\r').map(escape).collect::<Vec<_>>().join("\r")
}

/// libvirt starts qemu with `-name guest=NAME,debug-threads=on`, commas within the name doubled.
fn runs_guest(command_line: &[u8], name: &str) -> bool {
    let wanted = format!("guest={},", name.replace(',', ",,"));
    let mut arguments = command_line.split(|byte| *byte == 0);
    while let Some(argument) = arguments.next() {
        if argument == b"-name" {
            let value = arguments.next().unwrap_or_default();
            // A doubled comma after the name would be part of a longer name.
            return value.strip_prefix(wanted.as_bytes()).is_some_and(|rest| !rest.starts_with(b","))
                || value == &wanted.as_bytes()[..wanted.len() - 1];
        }
    }
    false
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
