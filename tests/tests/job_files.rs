//! A job's files go to the agent and back without any node, and are then what a native run leaves.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use trimtab_tests::scenario::vcluster::random;
use trimtab_tests::testbed::run;
use trimtab_vc::archive::format::{Entry, Header, Known};
use trimtab_vc::archive::tree::{self, Source, Tree};
use trimtab_vc::archive::{Place, Unpacked};

struct Everything;

impl Source for Everything {}

/// A directory with the agent, in which `node` stands for a job's directory and `results` for its copy.
struct Bench(tempfile::TempDir);

impl Bench {
    fn new() -> io::Result<Self> {
        let bench = Self(tempfile::tempdir()?);
        // Written by a child, since another test's child could inherit our descriptor and keep the program busy.
        let mut cat = Command::new("dd")
            .arg(format!("of={}", bench.path("agent").display()))
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        io::copy(&mut &*trimtab_vc::agent::PROGRAM, &mut cat.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?)?;
        cat.wait()?;
        fs::set_permissions(bench.path("agent"), fs::Permissions::from_mode(0o700))?;
        Ok(bench)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn agent(&self, command: &str, paths: &[&str], mut input: File) -> io::Result<Vec<u8>> {
        input.rewind()?;
        let said = Command::new(self.path("agent"))
            .arg(command)
            .args(paths.iter().map(|it| self.path(it)))
            .stdin(input)
            .output()?;
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
        Ok(said.stdout)
    }

    fn send(&self, input: &Path) -> io::Result<()> {
        let (mut tree, mut archive) = (Tree::default(), tempfile::tempfile()?);
        tree.add(Path::new(""), input, &Everything).and_then(|()| tree.follow_links(&Everything))?;
        tree::write(&tree.items, &mut archive, |_, _, found| Ok(Entry::File { size: found.len(), from: 0 }))?;
        Header::bare(Path::new(""), Entry::End).write(&mut archive)?;
        self.agent("unpack", &["node"], archive)?;
        self.agent("note-inputs", &["node", "node", "inputs"], tempfile::tempfile()?).map(drop)
    }

    /// Copies the results, of whose archive only so many bytes arrive. Returns the length of the archive too.
    fn copy(&self, is_exact: bool, arrive: u64) -> io::Result<(usize, io::Result<Unpacked>)> {
        fs::create_dir_all(self.path("results"))?;
        let (place, mut offer) =
            (Place::open(&self.path("results"), self.path("part"))?, tempfile::tempfile()?);
        Known::write_all(&place.offer(is_exact)?, &mut offer)?;
        let archive = self.agent(
            if is_exact { "pack-exact" } else { "pack-quick" },
            &["node", "node", "inputs"],
            offer,
        )?;
        Ok((archive.len(), place.unpack(archive.as_slice().take(arrive))))
    }

    fn sh(&self, dir: &str, line: &str) -> trimtab_tests::Result<String> {
        run(Command::new("sh").args(["-ec", line]).current_dir(self.path(dir)).stdin(Stdio::null()))
    }
}

#[test]
fn random_jobs_leave_what_they_leave_natively() {
    let tools = tempfile::tempdir().unwrap();
    random::compile(tools.path()).unwrap();
    for seed in 0..12 {
        let bench = Bench::new().unwrap();
        let [input, native, results] = ["input", "native", "results"].map(|name| bench.path(name));
        [&input, &native].iter().for_each(|dir| random::prepare(seed, tools.path(), dir).unwrap());
        bench.send(&input).unwrap();
        // The second run changes what a periodic copy has, and each copy may be cut.
        for is_exact in [false, true] {
            for dir in ["node", "native"] {
                bench.sh(dir, "./job; OMPI_COMM_WORLD_RANK=1 ./job").unwrap();
            }
            drop(bench.copy(is_exact, (seed + 1) * 4000).unwrap());
        }
        assert_eq!(bench.copy(true, u64::MAX).unwrap().1.unwrap().lost, (0, Vec::new()), "seed {seed}");
        assert_eq!(random::differences(&input, &native, &results).unwrap(), [""; 0], "seed {seed}");
    }
}

#[test]
fn a_fetch_brings_only_what_is_missing() {
    let bench = Bench::new().unwrap();
    bench.sh(".", "mkdir input; seq 200000 > input/mesh").unwrap();
    bench.send(&bench.path("input")).unwrap();
    bench.sh("node", "head -c 2M /dev/urandom > a; head -c 2M /dev/urandom > b; truncate -s 1T c").unwrap();
    let mib = |(bytes, _): (usize, _)| (bytes + (1 << 19)) >> 20;
    let sent = [3 << 20, u64::MAX, u64::MAX].map(|arrive| mib(bench.copy(true, arrive).unwrap()));
    assert_eq!(sent, [4, 1, 0]);
    bench.sh(".", "cmp node/a results/a; cmp node/b results/b; [ ! -e results/mesh ]; [ $(du -sm results | cut -f1) -lt 9 ]").unwrap();
}

#[test]
fn links_bring_what_they_lead_to() {
    let bench = Bench::new().unwrap();
    bench
        .sh(
            ".",
            "mkdir -p input/set far; echo 1 > input/set/a; touch input/unused input/gone; echo 2 > far/b",
        )
        .unwrap();
    bench.send(&bench.path("input")).unwrap();
    bench.sh("node", "ln -s set one; ln -s ../far two; ln -s $PWD/../far/b zwei; ln -s .. up; ln -s /dev/null log; rm gone").unwrap();
    let Unpacked { lost, skipped, .. } = bench.copy(true, u64::MAX).unwrap().1.unwrap();
    assert_eq!((lost.1, skipped.0), (vec![r#""up" leads to a directory that it is in"#.to_owned()], 2));
    let found = bench.sh("results", "echo $(ls) $(cat one/a two/b) $(readlink zwei)").unwrap();
    assert_eq!(found.trim(), "one set two zwei 1 2 two/b");
}

#[test]
fn a_directory_that_is_too_deep_costs_no_other_file() {
    let bench = Bench::new().unwrap();
    bench
        .sh(
            ".",
            "mkdir -p node/$(printf 'a/%.0s' $(seq 300)) node/$(printf '%0200d/' $(seq 30)); touch node/z",
        )
        .unwrap();
    assert_eq!(bench.copy(true, u64::MAX).unwrap().1.unwrap().lost.0, 2);
    assert!(bench.path("results/z").exists());
}

#[test]
fn input_comes_whole_and_in_small_pieces_also_from_a_source_that_does_not_block() {
    let (bench, (from, mut to)) = (Bench::new().unwrap(), io::pipe().unwrap());
    rustix::io::ioctl_fionbio(&from, true).unwrap();
    let mut agent =
        Command::new(bench.path("agent")).arg("input").stdin(from).stdout(Stdio::piped()).spawn().unwrap();
    let (mut passed, mut piece) = (agent.stdout.take().unwrap(), [0; 8192]);
    for byte in 0..3 {
        std::thread::sleep(std::time::Duration::from_millis(50));
        io::Write::write_all(&mut to, &[byte; 8192]).unwrap();
        for _ in 0..2 {
            let length = passed.read(&mut piece).unwrap();
            assert_eq!(piece[..length], [byte; 4096]);
        }
    }
    drop(to);
    assert!(agent.wait().unwrap().success());
}
