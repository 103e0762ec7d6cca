//! A run must not damage the user's files or devices, nor leave processes behind.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use crate::launch::{PROGRAM, in_namespace, is_mpich, mpirun, text};

fn ior(ranks: u32, options: &str, file: &Path) -> Output {
    let mut command = mpirun(ranks);
    command.args(["ior", "-b", "64k", "-t", "64k", "--timeout", "60"]).args(options.split(' '));
    command.arg("-o").arg(file).output().expect("the launcher starts")
}

#[test]
fn ior_says_what_it_removes_and_removes_nothing_else() {
    let dir = tempfile::tempdir().expect("tempdir");
    let at = |name: &str| dir.path().join(name);
    // Options, initial file, exit code, expected warning, and whether the file survives.
    for (options, there, code, warning, stays) in [
        ("-w", "data", 0, "data\" exists already and will be deleted\n", false),
        ("-w -k", "data", 0, "data\" exists already and will be deleted\n", true),
        ("-w -i 2", "data", 0, "data\" exists already and will be deleted\n", false),
        ("-w -i 2 -m", "data.1", 0, "data.1\" exists already and will be deleted\n", false),
        ("-w -E", "data", 0, "data\" exists already and will be overwritten\n", true),
        ("-w -F", "data.00000001", 0, "data.00000001\" exists already and will be deleted\n", false),
        ("-w -F -u", "1/thesis", 0, "", true),
        ("-w -a DUMMY", "data", 0, "", true),
        ("-w", "data/thesis", 2, "data: is neither a file nor a device", true),
        ("-w -E", "data/thesis", 2, "data: is neither a file nor a device", true),
    ] {
        fs::create_dir_all(at(there).parent().expect("a directory")).expect("made");
        fs::write(at(there), [0]).expect("written");
        let output = ior(2, options, &at("data"));
        let said = text(&output);
        assert_eq!(output.status.code(), Some(code), "{options}: {said}");
        assert_eq!(said.matches("exists already").count(), usize::from(warning.contains("exists")), "{said}");
        assert!(said.contains(warning), "{options}: {said}");
        assert_eq!(at(there).exists(), stays, "{options}");
        for entry in fs::read_dir(dir.path()).expect("directory") {
            let entry = entry.expect("entry").path();
            assert!(at(there).starts_with(&entry), "{options} has left {entry:?}");
            if entry.is_dir() { fs::remove_dir_all(&entry) } else { fs::remove_file(&entry) }
                .expect("removed");
        }
    }
}

#[test]
fn iozone_removes_what_it_makes_also_when_it_is_stopped() {
    let dir = tempfile::tempdir().expect("tempdir");
    let file = dir.path().join("data");
    let iozone = |options: &str| {
        let mut command = Command::new(PROGRAM);
        command.args(["iozone", "-r", "4k"]).args(options.split(' ')).arg("-f").arg(&file);
        command
    };
    // Test 0 makes the file anew, the others read it or write over it.
    for (options, warns, stays) in
        [("-i 0", true, false), ("-i 0 -w", true, true), ("-i 1", false, true), ("-i 2", false, true)]
    {
        fs::write(&file, [0; 65536]).expect("written");
        let output = iozone(options).args(["-s", "64k"]).output().expect("starts");
        let said = text(&output);
        assert_eq!(output.status.code(), Some(0), "{options}: {said}");
        assert_eq!(said.contains("data exists already and will be deleted"), warns, "{options}: {said}");
        assert_eq!(file.exists(), stays, "{options}");
    }
    fs::remove_file(&file).expect("removed");
    for (signal, code, said) in
        [("-KILL", None, ""), ("-TERM", Some(3), "stopped by signal 15 during iozone")]
    {
        let child =
            iozone("-o -s 1g -i 0").stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("starts");
        let wait_until = |there: bool| (0..1000).any(|_| file.exists() == there || pause());
        assert!(wait_until(true), "no file appears");
        let threads = fs::read_dir(format!("/proc/{}/task", child.id())).expect("running").count();
        assert!(
            Command::new("kill").args([signal, &child.id().to_string()]).status().expect("kill").success()
        );
        let output = child.wait_with_output().expect("ends");
        assert!(output.status.code() == code && text(&output).contains(said), "{}", text(&output));
        assert!(wait_until(false), "it leaves its file");
        assert_eq!(threads, 1, "more threads make each call dearer");
    }
}

#[test]
fn a_file_that_another_program_has_locked_is_only_read() {
    let dir = tempfile::tempdir().expect("tempdir");
    let file = dir.path().join("guest.qcow2");
    fs::write(&file, [7; 65536]).expect("written");
    let guest = fs::File::open(&file).expect("opened");
    rustix::fs::fcntl_lock(&guest, rustix::fs::FlockOperation::LockShared).expect("locked");
    let iozone = |test: &str| {
        let mut command = Command::new(PROGRAM);
        command.args(["iozone", "-r", "4k", "-s", "64k", "-i", test, "-f"]).arg(&file);
        command.output().expect("starts")
    };
    for output in [ior(2, "-w", &file), ior(2, "-w -E", &file), iozone("0"), iozone("2")] {
        let said = text(&output);
        assert_eq!(output.status.code(), Some(3), "{said}");
        assert_eq!(said.matches("it is in use").count(), 1, "{said}");
    }
    assert_eq!(iozone("1").status.code(), Some(0));
    assert!(fs::read(&file).expect("it stays") == [7; 65536], "it was changed");
}

#[test]
fn only_blank_files_and_test_files_are_written_over() {
    let dir = tempfile::tempdir().expect("tempdir");
    let file = dir.path().join("data");
    let run = |options: &str| match options.strip_prefix("iozone ") {
        None => ior(1, options, &file),
        Some(options) => {
            let mut command = Command::new(PROGRAM);
            command.args(["iozone", "-r", "4k", "-s", "64k"]).args(options.split(' '));
            command.arg("-f").arg(&file).output().expect("starts")
        }
    };
    let kept =
        ["-w -k -l incompressible", "iozone -w", "iozone -i 2", "-w -k -z -b 256k", "-w -k -E", "-w -k"];
    for options in kept {
        let output = run(options);
        assert!(output.status.success(), "{options}: {}", text(&output));
    }
    // The disk of a guest that is shut off, a sparse file, and a test file that has become a member of a RAID.
    for (length, at) in [(0, 0), (0, 1 << 30), (65536, 4096)] {
        let there = fs::File::options().read(true).write(true).open(&file).expect("kept");
        there.set_len(length).expect("cut");
        if length > 0 {
            assert!(run("-w -k -E").status.success());
        }
        there.write_all_at(b"QFI\xfb", at).expect("written");
        for options in ["-w", "-w -E", "iozone -i 0", "iozone -i 2"] {
            let output = run(options);
            let said = text(&output);
            assert!(output.status.code() == Some(3) && said.contains("holds data"), "{options}: {said}");
        }
        let mut found = [0; 4];
        fs::File::open(&file).and_then(|file| file.read_exact_at(&mut found, at)).expect("it stays");
        assert_eq!(&found, b"QFI\xfb");
    }
}

/// Sleeps between polls of a condition.
fn pause() -> bool {
    std::thread::sleep(Duration::from_millis(20));
    false
}

#[test]
fn a_device_is_written_to_and_stays() {
    let dir = tempfile::tempdir().expect("tempdir");
    let place = dir.path().display();
    let mounts = format!("mount -t tmpfs none {place} && mknod {place}/null c 1 3");
    for (options, code) in
        [(format!("ior -w -b 64k -t 64k -o {place}/null"), 0), (format!("iozone -f {place}/null"), 2)]
    {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{PROGRAM} {options}; echo $?; test -c {place}/null && ls -A {place}")]);
        let Some(output) = in_namespace("a_device_is_written_to_and_stays", &mounts, &command) else {
            return;
        };
        assert!(text(&output).contains(&format!("{code}\nnull\n")), "{options}: {}", text(&output));
    }
}

/// Runs in a PID namespace with the shell as init, so leftovers die with it.
#[test]
fn without_proc_it_is_an_error_and_no_process_stays() {
    let gone = "for i in $(seq 100); do kill -0 -1 2>&- || { echo alone; break; }; sleep 0.1; done";
    let script = format!("{PROGRAM} run dgemm --size 64k; echo $?; {gone}");
    let mut command = Command::new("unshare");
    command.args(["-p", "-f", "sh", "-c", &script]);
    let name = "without_proc_it_is_an_error_and_no_process_stays";
    let Some(output) = in_namespace(name, "mount -t tmpfs none /proc", &command) else { return };
    let said = text(&output);
    // MPICH itself does not start without /proc.
    let (code, why) = if is_mpich() { ("", "MPI_Init_thread") } else { ("3\n", "cannot read /proc/meminfo") };
    let shown = String::from_utf8_lossy(&output.stdout);
    assert!(shown.ends_with(&format!("{code}alone\n")) && said.contains(why), "{said}");
}
