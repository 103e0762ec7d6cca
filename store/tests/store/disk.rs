//! Real full and hanging file systems: control goes on, the loss is said, nothing is corrupted, and it heals by itself.
//! Mounts need root; each test makes its own in a mount namespace of its own, so that nothing stays whatever happens.

use crate::rows::{decision, decision_because, lesson, sample};
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use trimtab_store::{Health, Options, Store, StoreError};

/// A file system of its own, unmounted at the end.
struct Mount {
    at: PathBuf,
    _root: tempfile::TempDir,
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(()) } else { Err(format!("{command:?}: {text}")) }
}

/// Runs the body in a mount namespace of its own: this binary again, with only the test of this name. Says why, where that
/// cannot be done; a failure where TRIMTAB_REQUIRE_LIVE=1.
fn isolated(test: &str, body: impl FnOnce()) {
    const INSIDE: &str = "TRIMTAB_TEST_MOUNT_NAMESPACE";
    if std::env::var_os(INSIDE).is_some() {
        return body();
    }
    if fs::metadata("/proc/self").unwrap().uid() != 0 {
        let why = "mounting a file system needs root";
        let required = std::env::var_os("TRIMTAB_REQUIRE_LIVE").is_some_and(|value| value == "1");
        assert!(!required, "{test} cannot run and TRIMTAB_REQUIRE_LIVE=1: {why}");
        // Not eprintln!: the harness would swallow it.
        let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {why}");
        return;
    }
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "--kill-child", "--fork", "--"]);
    command
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &format!("disk::{test}"), "--nocapture"])
        .env(INSIDE, "1");
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
    assert!(String::from_utf8_lossy(&text).contains("1 passed"), "no test of the name {test}");
}

impl Mount {
    fn new(what: impl FnOnce(&Path, &Path) -> Result<(), String>) -> Self {
        let root = tempfile::tempdir().unwrap();
        let at = root.path().join("mount");
        fs::create_dir(&at).unwrap();
        what(root.path(), &at).unwrap();
        Self { at, _root: root }
    }
    fn tmpfs(mib: u32) -> Self {
        Self::new(|_, at| {
            run(Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "none"]).arg(at))
        })
    }
    fn ext4(mib: u64) -> Self {
        Self::new(|root, at| {
            let image = root.join("image");
            fs::File::create(&image).unwrap().set_len(mib << 20).unwrap();
            run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&image))?;
            run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(at))
        })
    }
    fn state(&self) -> PathBuf {
        self.at.join("state")
    }
    /// Takes all space that is left, down to the last block.
    fn fill(&self) {
        let mut ballast =
            fs::File::options().create(true).append(true).open(self.at.join("ballast")).unwrap();
        for size in [1 << 20, 4096, 1] {
            while ballast.write_all(&vec![7; size]).and_then(|()| ballast.sync_data()).is_ok() {}
        }
    }
    fn free(&self) {
        fs::remove_file(self.at.join("ballast")).unwrap();
    }
    fn freeze(&self, on: bool) {
        run(Command::new("fsfreeze").arg(if on { "-f" } else { "-u" }).arg(&self.at)).unwrap();
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = run(Command::new("fsfreeze").arg("-u").arg(&self.at));
        let _ = run(Command::new("umount").arg("-l").arg(&self.at));
    }
}

fn options(mount: &Mount) -> Options {
    Options {
        write_every: Duration::from_millis(50),
        samples_days: 40_000,
        decisions_days: 40_000,
        timeout: Duration::from_secs(60),
        ..Options::new(mount.state())
    }
}

fn wait_for(store: &Store, what: &str, is: impl Fn(&Health) -> bool) {
    let end = Instant::now() + Duration::from_secs(60);
    while !is(&store.health()) {
        assert!(Instant::now() < end, "{what}: {}", store.health());
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn sound(mount: &Mount) {
    let conn = rusqlite::Connection::open(mount.state().join("journal.db")).unwrap();
    let verdict: String = conn.query_row("PRAGMA integrity_check", [], |row| row.get(0)).unwrap();
    assert_eq!(verdict, "ok");
}

/// Everything that is tried on a full disk, on the given file system.
fn full(mount: &Mount) {
    let (store, _) = Store::open(options(mount)).unwrap();
    store.record(decision(1, "pending"));
    store.learn(lesson(1));
    store.flush().unwrap();
    mount.fill();

    // Enough that it cannot find room in pages that are there already.
    (2..=100).for_each(|id| store.record(decision_because(id, "kept", &"x".repeat(10_000))));
    store.record(decision(101, "pending"));
    wait_for(&store, "full", |health| !health.works());
    let text = store.health().to_string();
    assert!(text.starts_with("not writing: ") && text.contains("lost so far: nothing"), "{text}");
    assert_eq!(store.read_now(|reader| reader.decision(101)).unwrap(), Some(decision(101, "pending")));
    for tick in 0..100 {
        store.samples((0..100).map(|guest| sample(tick * 1000, guest)).collect());
    }
    wait_for(&store, "loss said", |health| health.lost.samples > 0 && health.to_string().contains("samples"));
    assert_eq!(store.health().lost.others, 0);
    mount.free();
    wait_for(&store, "healed", Health::works);
    store.flush().unwrap();
    assert!(store.health().to_string().starts_with("ok"), "{}", store.health());
    let rows = store.read_now(|reader| reader.decisions(&Default::default())).unwrap();
    assert_eq!((rows.len(), &rows[0]), (101, &decision(101, "pending")));
    let notes = store.read_now(|reader| reader.notes(None, 9)).unwrap();
    assert!(notes.iter().any(|note| note.text.contains("not written for")), "{notes:?}");
    drop(store);
    sound(mount);

    // A start on a full disk knows what was written, and goes on when there is space.
    mount.fill();
    let (store, loaded) = Store::open(options(mount)).unwrap();
    assert_eq!(
        (loaded.pending, loaded.last_decision),
        (vec![decision(1, "pending"), decision(101, "pending")], 101)
    );
    assert_eq!(loaded.lessons, [lesson(1)]);
    store.record(decision_because(102, "kept", &"x".repeat(1 << 20)));
    wait_for(&store, "still full", |health| !health.works());
    mount.free();
    wait_for(&store, "healed", Health::works);
    store.flush().unwrap();
    assert_eq!(store.read_now(|reader| reader.decisions(&Default::default())).unwrap().len(), 102);
    drop(store);
    sound(mount);
}

#[test]
fn a_full_tmpfs() {
    isolated("a_full_tmpfs", || full(&Mount::tmpfs(12)));
}

#[test]
fn a_full_ext4() {
    isolated("a_full_ext4", || full(&Mount::ext4(24)));
}

#[test]
fn a_new_journal_on_a_full_disk() {
    isolated("a_new_journal_on_a_full_disk", || {
        let mount = Mount::tmpfs(4);
        fs::create_dir(mount.state()).unwrap();
        mount.fill();
        let (store, loaded) = Store::open(options(&mount)).unwrap();
        assert_eq!(loaded, trimtab_store::Loaded::default());
        store.record(decision(1, "advised"));
        wait_for(&store, "full", |health| !health.works());
        store.flush().unwrap_err();
        mount.free();
        wait_for(&store, "healed", Health::works);
        store.flush().unwrap();
        assert_eq!(store.read_now(|reader| reader.decision(1)).unwrap(), Some(decision(1, "advised")));
        drop(store);
        sound(&mount);
    });
}

/// An upgrade on a full disk: originals of the earlier daemon are known, and their mirror stays until the journal has them.
#[test]
fn an_earlier_journal_on_a_full_disk() {
    isolated("an_earlier_journal_on_a_full_disk", || {
        let (mount, run) = (Mount::tmpfs(4), tempfile::tempdir().unwrap());
        let options = Options { legacy_dir: Some(run.path().to_owned()), ..options(&mount) };
        fs::create_dir(mount.state()).unwrap();
        let path = mount.state().join("journal.db");
        let journal = rusqlite::Connection::open(&path).unwrap();
        journal.execute_batch(include_str!("../schema4.sql")).unwrap();
        drop(journal);
        let mirror = run.path().join("originals.json");
        let text = format!(r#"{{"journal":{path:?},"run":5,"originals":[]}}"#);
        fs::write(&mirror, text).unwrap();
        mount.fill();
        for _ in 0..2 {
            let (store, loaded) = Store::open(options.clone()).unwrap();
            assert!(!store.health().works());
            assert_eq!((loaded.pending.len(), loaded.lessons.len(), loaded.last_decision), (1, 2, 3));
            assert_eq!((loaded.legacy.originals.len(), loaded.legacy.overrides.len()), (0, 1));
            assert!(mirror.exists());
        }
        mount.free();
        let (store, loaded) = Store::open(options).unwrap();
        assert!(store.health().works() && !mirror.exists());
        assert_eq!((loaded.legacy.originals.len(), loaded.legacy.overrides.len()), (0, 1));
    });
}

/// It is not moved away before there is room for what can be read of it.
#[test]
fn a_damaged_journal_on_a_full_disk() {
    isolated("a_damaged_journal_on_a_full_disk", || {
        let mount = Mount::tmpfs(4);
        {
            let (store, _) = Store::open(options(&mount)).unwrap();
            store.learn(lesson(1));
            store.samples((0..5000).map(|n| sample(n, 1)).collect());
        }
        let journal = fs::File::options().write(true).open(mount.state().join("journal.db")).unwrap();
        journal.write_all_at(&[0x5a; 64], journal.metadata().unwrap().len() - 4096).unwrap();
        mount.fill();
        let (store, loaded) = Store::open(options(&mount)).unwrap();
        assert!(!store.health().works());
        assert_eq!((loaded.lessons, loaded.warnings.len()), (vec![lesson(1)], 0));
        mount.free();
        wait_for(&store, "healed", Health::works);
        assert!(store.health().to_string().contains("moved to"), "{}", store.health());
        drop(store);
        assert_eq!(Store::open(options(&mount)).unwrap().1.lessons, [lesson(1)]);
    });
}

/// A disk that does not answer at all: nothing but a question about the past waits for it.
#[test]
fn a_frozen_ext4_holds_up_nobody() {
    isolated("a_frozen_ext4_holds_up_nobody", || {
        let mount = Mount::ext4(24);
        let (store, _) =
            Store::open(Options { timeout: Duration::from_millis(500), ..options(&mount) }).unwrap();
        store.record(decision(1, "kept"));
        store.flush().unwrap();
        mount.freeze(true);
        for id in 2..=50 {
            store.record(decision(id, "kept"));
            store.learn(lesson(id as u32));
            store.samples((0..100).map(|guest| sample(id as i64 * 1000, guest)).collect());
            store.forget_legacy("guest");
        }
        assert!(store.flush().is_err(), "nothing can have been written");
        mount.freeze(false);
        while let Err(error) = store.flush() {
            assert!(matches!(error, StoreError::Timeout(_)), "{error}");
        }
        assert_eq!(store.read_now(|reader| reader.decisions(&Default::default())).unwrap()[0].id, 50);
        drop(store);
        sound(&mount);
    });
}
