//! The `srun` of a job script. It waits for free CPUs, and has the program's `mpirun` start a [`task`](crate::task) on each.
//!
//! Steps know of each other through the job's directory `steps`. A step that runs keeps a lock on NUMBER.cpus there, which lists its CPUs.

use crate::input;
use crate::names::{self, Symbols};
use crate::step::{Node, Share, Step};
use crate::system::{self, SIGTERM};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

/// The variables that bring a step to its tasks begin with this. `mpirun` might take arguments for its own.
pub(crate) const PREFIX: &str = "TRIMTAB_STEP_";
/// The longest pause of a step that waits for CPUs.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// A step that has its CPUs.
pub(crate) struct Placed {
    pub(crate) step: Step,
    pub(crate) number: u32,
    pub(crate) shares: Vec<Share>,
    /// All nodes of the job.
    pub(crate) nodes: Vec<Node>,
}

impl Placed {
    /// The files for standard output and error of a task whose share has this index.
    pub(crate) fn files(&self, task: usize, index: usize) -> [Option<PathBuf>; 2] {
        let [id, job_name, user] = ["SLURM_JOB_ID", "SLURM_JOB_NAME", "SLURM_JOB_USER"]
            .map(|name| env::var(name).unwrap_or_default());
        let symbols = Symbols {
            job_id: id.parse().unwrap_or(0),
            job_name: &job_name,
            user: &user,
            step: Some(self.number),
            node: &self.nodes[self.shares[index].node].name,
            node_index: index as u32,
            task: task as u32,
        };
        let [output, error] = &self.step.files;
        [output, if error.is_some() { error } else { output }]
            .map(|it| Some(symbols.expand(it.as_ref()?).into()))
    }

    /// Whether the tasks of all nodes write a stream to one file. NFS would lose some of that, so `srun` writes it for them.
    pub(crate) fn is_common(&self, stream: usize) -> bool {
        let others = [(1, 0), (0, self.shares.len() - 1)];
        others.into_iter().all(|(task, index)| self.files(task, index)[stream] == self.files(0, 0)[stream])
    }
}

/// Reads the arguments of `srun`.
pub(crate) fn parse(arguments: &[OsString]) -> io::Result<Step> {
    let words: Vec<_> = arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let step = Step::parse(&words, |name| env::var(name).ok()).map_err(io::Error::other)?;
    match arguments[..step.length].iter().find(|word| word.to_str().is_none()) {
        Some(word) => Err(io::Error::other(format!("{word:?} is not valid UTF-8"))),
        None => Ok(step),
    }
}

/// The job's nodes, with all their CPUs free.
pub(crate) fn nodes(dir: &Path) -> io::Result<Vec<Node>> {
    let node = |line: &str| {
        let (name, cpus) = (line.split(' ').next()?.to_owned(), line.rsplit(' ').next()?.parse().ok()?);
        Some(Node { name, cpus, free: (0..cpus).collect() })
    };
    Ok(fs::read_to_string(dir.join("allocation"))?.lines().filter_map(node).collect())
}

/// Writes shares as `NODE,TASKS,FIRST-LAST,...`, with spaces between them.
fn to_text(shares: &[Share]) -> String {
    let text = |share: &Share| {
        let runs = share.cpus.chunk_by(|one, next| one + 1 == *next);
        let runs: String = runs.map(|run| format!(",{}-{}", run[0], run[run.len() - 1])).collect();
        format!("{},{}{runs}", share.node, share.tasks)
    };
    shares.iter().map(text).collect::<Vec<_>>().join(" ")
}

/// The reverse of [`to_text`].
pub(crate) fn shares(text: &str) -> Vec<Share> {
    let share = |word: &str| {
        let numbers: Vec<u32> = word.split([',', '-']).flat_map(str::parse).collect();
        let ([node, tasks], runs) = numbers.split_first_chunk()?;
        let cpus = runs.as_chunks().0.iter().flat_map(|[first, last]| *first..=*last).collect();
        Some(Share { node: *node as usize, tasks: *tasks, cpus })
    };
    text.split(' ').filter_map(share).collect()
}

/// Opens a file of output. As in Slurm, its directory is made if need be.
pub(crate) fn append_to(path: &Path) -> io::Result<File> {
    let open = |()| File::options().append(true).create(true).open(path);
    let opened = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(open);
    opened.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}

/// Waits until the step's CPUs are free. They are its own for as long as the file stays open.
fn reserve(steps: &Path, step: Step, nodes: Vec<Node>) -> io::Result<(Placed, File)> {
    step.place(&nodes).map_err(io::Error::other)?;
    let mut pause = Duration::from_millis(20);
    loop {
        let (counter, mut left) = (append_to(&steps.join("count"))?, nodes.clone());
        counter.lock()?;
        for path in fs::read_dir(steps)?.flatten().map(|entry| entry.path()).filter(|_| !step.overlaps) {
            let Some(file) = path.extension().filter(|it| *it == "cpus").and_then(|_| File::open(&path).ok())
            else {
                continue;
            };
            if file.try_lock().is_err() {
                for share in shares(&io::read_to_string(file)?) {
                    left[share.node].free.retain(|cpu| !share.cpus.contains(cpu));
                }
            }
        }
        if let Ok(shares) = step.place(&left) {
            let number = counter.metadata()?.len() as u32;
            counter.set_len(u64::from(number) + 1)?;
            let mut own = File::create(steps.join(format!("{number}.cpus")))?;
            own.lock()?;
            own.write_all(to_text(if step.overlaps { &[] } else { &shares }).as_bytes())?;
            return Ok((Placed { step, number, shares, nodes }, own));
        }
        drop(counter);
        thread::sleep(pause);
        pause = LONGEST_PAUSE.min(2 * pause);
    }
}

/// Runs a step, and returns the highest exit status of its tasks. `dir` has the job's own files.
pub(crate) fn run(dir: &Path, arguments: &[OsString]) -> io::Result<u8> {
    let steps = dir.join("steps");
    let (placed, _cpus) = reserve(&steps, parse(arguments)?, nodes(dir)?)?;
    let own = |kind: &str| steps.join(format!("{}.{kind}", placed.number));
    let ended = launch(dir, &placed, arguments, &own("hosts")).and_then(|mut it| system::attend(&mut it));
    let told = fs::read_to_string(own("failed")).unwrap_or_default();
    ["cpus", "hosts", "slots", "failed"].into_iter().for_each(|kind| drop(fs::remove_file(own(kind))));
    let (status, mut failures) = (system::code(ended?), told.lines().flat_map(str::parse::<u8>));
    // If mpirun has failed, it has killed tasks, and the first failure is the cause.
    Ok(if status == 0 { failures.max() } else { failures.next() }.unwrap_or(status))
}

fn launch(dir: &Path, placed: &Placed, arguments: &[OsString], hosts: &Path) -> io::Result<Child> {
    let Placed { step, number, shares, nodes } = placed;
    let (seats, work) = (step.seats(shares), env::current_dir()?.join(step.dir.as_deref().unwrap_or(".")));
    fs::write(
        hosts,
        seats.iter().map(|(index, _)| format!("{}\n", nodes[shares[*index].node].name)).collect::<String>(),
    )?;
    let mut mpirun = Command::new("/usr/bin/busybox");
    mpirun.arg("sh").arg(dir.join("step.sh")).arg(hosts).arg(if step.is_cyclic { "node" } else { "slot" });
    mpirun.arg(&arguments[step.length]).arg(env::current_exe()?).arg("task").arg(dir);
    mpirun.envs(arguments.iter().enumerate().map(|(at, word)| (format!("{PREFIX}WORD_{at}"), word)));
    mpirun.env(format!("{PREFIX}NUMBER"), number.to_string()).env(format!("{PREFIX}SHARES"), to_text(shares));
    env::set_current_dir(&work).map_err(|error| io::Error::other(format!("{}: {error}", work.display())))?;
    mpirun.env(format!("{PREFIX}DIR"), env::current_dir()?);
    // A file that every rank can open is the input of all. mpirun gives anything else to the first alone.
    mpirun.env(format!("{PREFIX}INPUT"), fs::canonicalize("/proc/self/fd/0").unwrap_or_default());
    let files = seats.iter().enumerate().flat_map(|(task, (index, _))| placed.files(task, *index)).flatten();
    for file in files.filter(|file| !step.appends && file.is_file()) {
        append_to(&file)?.set_len(0)?;
    }
    let [output, error] = placed.files(0, 0);
    if let Some(file) = output.filter(|_| placed.is_common(0)) {
        mpirun.stdout(append_to(&file)?);
    }
    if let Some(file) = error.filter(|_| placed.is_common(1)) {
        mpirun.stderr(append_to(&file)?);
    }
    // Outside the script's process group, so that the signal before the time limit leaves it to the tasks to end.
    let mut mpirun = system::spawn(mpirun.process_group(0).stdin(Stdio::piped()), SIGTERM)?;
    let to = mpirun.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    thread::spawn(|| input::pass(to));
    Ok(mpirun)
}

/// `scontrol show hostnames`, with which scripts make lists of their nodes.
pub(crate) fn scontrol(arguments: &[OsString]) -> io::Result<()> {
    let words: Vec<_> = arguments.iter().map(|word| word.to_str().unwrap_or_default()).collect();
    let list = match words[..] {
        ["show", "hostname" | "hostnames"] => env::var("SLURM_JOB_NODELIST").unwrap_or_default(),
        ["show", "hostname" | "hostnames", list] => list.to_owned(),
        _ => return Err(io::Error::other("only 'show hostnames' is supported")),
    };
    names::nodes(&list)
        .map_err(io::Error::other)?
        .iter()
        .try_for_each(|name| writeln!(io::stdout(), "{name}"))
}
