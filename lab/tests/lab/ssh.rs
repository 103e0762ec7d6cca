//! A node behind a real sshd, on a loopback port with keys of its own.

use crate::rig::{Rig, has, processes, wait};
use crate::sshd::{run, sshd};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

#[test]
fn the_agent_is_sent_once_and_all_goes_through_one_session() {
    if !has("lab ssh", "sshd") {
        return;
    }
    let rig = Rig::new(
        r#"
[nodes]
"n[1-3]" = { command = "env XDG_CACHE_HOME=$PWD/cache ssh -F config node env TRIMTAB_LAB_LOCK_DIR=$PWD XDG_CACHE_HOME=$PWD/remote sh" }
[[run]]
on = "*"
command = "echo {{ node }} $SSH_CONNECTION"
record = "n([0-9]) 127"
columns = ["number"]
[repeat]
times = 4
[measure]
node = { metric = "output.number", use = "sum" }
"#,
    );
    let _sshd = sshd(&rig.path(""));
    rig.run(0);
    assert_eq!(rig.number("SELECT count(*) FROM summary WHERE value = 6"), 4);
    let log = std::fs::read_to_string(rig.path("sshd.log")).expect("a log");
    assert_eq!(log.matches("Accepted publickey").count(), 3, "{log}");
    let agents = || std::fs::read_dir(rig.path("remote/trimtab-lab")).expect("the agent's place").count();
    assert_eq!(agents(), 1);
    let made =
        || std::fs::metadata(rig.path("remote/trimtab-lab")).and_then(|dir| dir.modified()).expect("a time");
    let before = made();
    rig.run(0);
    assert_eq!((agents(), made()), (1, before), "the agent was sent again");
    assert_eq!(rig.number("SELECT count(*) FROM clock WHERE error_us > 1000000"), 0);
}

#[test]
fn a_link_that_is_cut_for_a_while_only_delays() {
    if !has("lab link", "sshd") {
        return;
    }
    let rig = Rig::new(
        r#"
[nodes]
far = { command = "ssh -F config node env TRIMTAB_LAB_LOCK_DIR=$PWD XDG_CACHE_HOME=$PWD/remote sh" }
[[run]]
command = "sleep 0.2; echo value 7"
record = "value ([0-9]+)"
columns = ["value"]
[repeat]
times = 6
[measure]
value = "output.value"
"#,
    );
    let _sshd = sshd(&rig.path(""));
    let mut lab = rig.start(&["run", "x.toml"]);
    let link = || {
        processes("ssh -F config node").into_iter().find(|pid| {
            std::fs::read_link(format!("/proc/{pid}/cwd"))
                .is_ok_and(|cwd| cwd == rig.path("").canonicalize().expect("a path"))
        })
    };
    wait("the link", Duration::from_secs(10), || {
        link().is_some()
            && rig.path("trimtab-lab.sqlite").exists()
            && rig.number("SELECT count(*) FROM run WHERE state = 'done'") > 0
    });
    let link = link().expect("the link").to_string();
    let signal = |name: &str| run(Command::new("kill").args([name, &link]));
    signal("-STOP");
    std::thread::sleep(Duration::from_secs(5));
    signal("-CONT");
    assert_eq!(lab.wait().expect("a child").code(), Some(0));
    assert_eq!(rig.number("SELECT count(*) FROM run WHERE state = 'done'"), 6);
    assert_eq!(rig.number("SELECT count(*) FROM run"), 6);
}

/// On a terminal, where ssh would ask and wait for an answer for ever.
#[test]
fn what_ssh_would_ask_for_is_said_at_once() {
    if !has("lab ssh questions", "sshd") || !has("lab ssh questions", "script") {
        return;
    }
    let file = "[nodes]\nn1 = { ssh = \"WHO@node\" }\n[[run]]\ncommand = \"true\"\n";
    let user = String::from_utf8(Command::new("id").arg("-un").output().expect("id starts").stdout);
    let who = user.expect("UTF-8").trim().to_owned();
    let rig = Rig::new(&file.replace("WHO", &who));
    let _sshd = sshd(&rig.path(""));
    let config = std::fs::read_to_string(rig.path("config")).expect("written");
    let ssh = format!("#!/bin/sh\nexec /usr/bin/ssh -F {} \"$@\"\n", rig.path("config").display());
    std::fs::write(rig.path("ssh"), ssh).expect("written");
    std::fs::set_permissions(rig.path("ssh"), PermissionsExt::from_mode(0o755)).expect("ours");
    let lab = rig.command(&["check", "x.toml"]);
    let on_terminal = || {
        let began = Instant::now();
        let path = format!("{}:{}", rig.path("").display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("timeout");
        command.args([
            "20",
            "script",
            "-qec",
            &format!("{} check x.toml", lab.get_program().display()),
            "/dev/null",
        ]);
        command.current_dir(rig.path("")).env("PATH", path).env("TRIMTAB_LAB_LOCK_DIR", rig.path(""));
        let output = command.output().expect("script starts");
        (String::from_utf8_lossy(&output.stdout).into_owned(), began.elapsed())
    };
    for (from, to, said) in [
        (
            "StrictHostKeyChecking no",
            "StrictHostKeyChecking ask",
            format!("Connect once by hand: `ssh {who}@node`"),
        ),
        (
            "IdentityFile ",
            "IdentitiesOnly yes\nIdentityFile /nowhere",
            format!("`ssh-copy-id {who}@node` lets you in"),
        ),
    ] {
        std::fs::write(rig.path("config"), config.replace(from, to)).expect("written");
        let (text, took) = on_terminal();
        assert!(text.contains(&said) && took < Duration::from_secs(5), "{took:?}: {text}");
    }
}
