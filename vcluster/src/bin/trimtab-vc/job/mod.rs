//! `trimtab-vc run` and `attach`: a job on a cluster of its own, which is removed when the job has ended and its output has been shown.

mod spool;

use crate::cli::RunArgs;
use crate::client::Client;
use crate::output::{Failure, Output};
use crate::ssh::{Ssh, quoted};
use futures_util::future::try_join_all;
use rustix::event::{PollFd, PollFlags, Timespec};
use spool::{End, Shown};
use std::ffi::OsString;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::signal::unix::{SignalKind, signal};
use trimtab_client::bus::Bus;
use trimtab_vc::error::Context as _;
use trimtab_vc::record::{NodeRecord, Record, Request};

/// Signal number for the exit status after a broken pipe.
const SIGPIPE: u8 = 13;
/// The job's working directory on each node, unless the user's own is shared.
const DIR: &str = "/tmp/job";
/// The file on each node that names the program if we copied it into [`DIR`].
const COPIED: &str = "/tmp/trimtab-program";
/// How long a job with `--detach` may take, unless `--for` says otherwise.
const DETACHED_LIFETIME_S: u64 = 8 * 3600;
/// ssh's exit status for its own errors.
const SSH_FAILED: i32 = 255;

/// Runs the job and returns its exit status.
pub(crate) async fn run(bus: &Bus, output: &Output, args: &RunArgs) -> Result<u8, Failure> {
    let (program, arguments) = args.program.split_first().ok_or_else(|| "no program".to_owned())?;
    let program = Program::new(program)?;
    let arguments: Vec<String> = arguments.iter().map(to_utf8).collect::<Result<_, _>>()?;
    // Fail before any node is started.
    for file in &args.input {
        File::open(file).context(file.display())?;
    }
    let client = Client::connect(bus).await?;
    let lifetime_s = args.lifetime_s.or(args.detach.then_some(DETACHED_LIFETIME_S));
    let mut request = args.cluster.request(args.name.clone(), lifetime_s);
    if args.out.is_none() {
        request.dir = std::env::current_dir().ok();
    }
    if args.cluster.dry_run {
        return plan(&client, output, &request).await;
    }
    if let Some(dir) = &args.out {
        std::fs::create_dir_all(dir).context(dir.display())?;
    }
    let work = async |record: &Record, ssh: &Ssh| {
        let job = Job { client: &client, output, record, ssh, out: args.out.as_deref() };
        let dir = request.dir.as_deref().and_then(Path::to_str).filter(|_| record.shared).unwrap_or(DIR);
        let copy = async || job.copy(dir, &program, &args.input).await;
        let program = client.despite_parking(output, &record.name, copy).await?;
        let line = spool::start(dir, args, &program, &arguments);
        client
            .despite_parking(output, &record.name, async || remote(ssh, job.first()?, &line, None).await)
            .await?;
        client.attach(&record.name).await?;
        output.progress(record, &format!("{}: running", record.name));
        output.clear();
        note_local_locks(output, record);
        if args.detach {
            output.print(record, || format!("{} is running. {}", record.name, job.how_to_attach()))?;
            return Ok(Outcome::Left(0));
        }
        tokio::select! {
            outcome = job.finish() => outcome,
            Err(why) = job.pass_input() => Err(why),
        }
    };
    with_cluster(&client, output, &request, work).await
}

/// Follows a running job, and returns its exit status.
pub(crate) async fn attach(
    bus: &Bus,
    output: &Output,
    name: &str,
    out: Option<&Path>,
) -> Result<u8, Failure> {
    let (client, interrupted) = (Client::connect(bus).await?, signals()?);
    let (record, key) = (client.status(name).await?, client.key(name).await?);
    let job = Job { client: &client, output, record: &record, ssh: &Ssh::new(&record, &key)?, out };
    conclude(&client, output, name, job.finish(), interrupted, Kind::Attached).await
}

/// What a cluster is to this program.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// It was started for as long as we run.
    Tied,
    /// It was started with a time limit.
    Timed,
    /// Somebody else has started it.
    Attached,
}

/// Waits for `work`, and then shuts the cluster down unless it is still needed. Once a job runs, only its end and Ctrl-C do that; after
/// other signals and errors its user can attach again.
async fn conclude(
    client: &Client,
    output: &Output,
    name: &str,
    work: impl Future<Output = Result<Outcome, Failure>>,
    interrupted: impl Future<Output = i32>,
    kind: Kind,
) -> Result<u8, Failure> {
    let is_unused = || kind != Kind::Attached && !client.is_attached();
    let (done, ends) = tokio::select! {
        outcome = work => match outcome {
            Ok(Outcome::Ended(code)) => (Ok(code), true),
            Ok(Outcome::Left(code)) => return Ok(code),
            Ok(Outcome::Unread) => (Ok(128 + SIGPIPE), kind == Kind::Tied),
            Err(why) => (Err(why), is_unused()),
        },
        signal = interrupted => {
            let is_ctrl_c = signal == SignalKind::interrupt().as_raw_value();
            (Err(Failure::interrupted(signal)), is_unused() || is_ctrl_c && client.is_attached())
        }
    };
    if !ends {
        if client.is_attached() && client.is_alive(name).await {
            output.note(&format!("the job goes on for now; to follow it: trimtab-vc attach {name}"));
        }
        return done;
    }
    let ended = client.end(output, name).await;
    output.clear();
    let code = done?;
    ended.map(|()| code)
}

/// How work on a cluster has ended.
pub(crate) enum Outcome {
    /// With this exit status. The cluster is not needed any more.
    Ended(u8),
    /// With this exit status, and the cluster must stay.
    Left(u8),
    /// Because nobody reads standard output.
    Unread,
}

/// A job on a cluster.
struct Job<'a> {
    client: &'a Client,
    output: &'a Output,
    record: &'a Record,
    ssh: &'a Ssh,
    /// Where its files go.
    out: Option<&'a Path>,
}

impl Job<'_> {
    fn first(&self) -> Result<&NodeRecord, Failure> {
        self.record.nodes.first().ok_or_else(|| format!("{} has no nodes yet", self.record.name).into())
    }

    fn how_to_attach(&self) -> String {
        let out = self.out.map(|dir| format!(" --out {}", quoted([dir.to_string_lossy()])));
        format!(
            "To see its output and finish it: trimtab-vc attach {}{}",
            self.record.name,
            out.unwrap_or_default()
        )
    }

    /// Copies the program and its input to the nodes, and returns the name to run it by.
    async fn copy(&self, dir: &str, program: &Program, input: &[PathBuf]) -> Result<String, Failure> {
        let Self { output, record, ssh, .. } = *self;
        let program = program.install(ssh, record, dir, output).await?;
        for file in input.iter().filter(|_| dir == DIR) {
            output.progress(record, &format!("copying {}", file.display()));
            let name = file.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
            let take = format!("cat > {DIR}/{}", quoted([name]));
            try_join_all(record.nodes.iter().map(|node| remote(ssh, node, &take, Some(file)))).await?;
        }
        Ok(program)
    }

    /// Passes our standard input to the job. The connection has no keep-alive, so that it outlasts parking.
    async fn pass_input(&self) -> Result<(), Failure> {
        let mut ssh = self.ssh.patient_command(address(self.first()?)?);
        let status = ssh.arg(spool::script("input")).stdout(Stdio::null()).stderr(Stdio::null()).status();
        if status.await.context("ssh")?.code() == Some(SSH_FAILED) {
            self.output.note("the connection for the job's standard input was lost");
        }
        Ok(())
    }

    /// Shows the job's output until it has ended, and fetches its files.
    async fn finish(&self) -> Result<Outcome, Failure> {
        let Self { client, output, record, ssh, out } = *self;
        let mut shown = Shown::default();
        let (code, has_files) = loop {
            match client.despite_parking(output, &record.name, async || self.follow(&mut shown).await).await?
            {
                End::Exit(code, has_files) => break (code, has_files),
                End::Unread => return Ok(Outcome::Unread),
                End::Replaced => {
                    output.note("another trimtab-vc has attached to the job");
                    return Ok(Outcome::Left(crate::output::FAILED));
                }
                End::Lost => {
                    output.note("the connection to the first node was lost; trying again");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        };
        if has_files && out.is_none() {
            output.note(&format!(
                "the job has ended; fetch its files with: trimtab-vc attach {} --out DIR",
                record.name
            ));
            return Ok(Outcome::Left(code));
        }
        let collect = async || {
            if code != 0 {
                // mpirun reports a lost node only as a vague network error. Probe the nodes to name it.
                try_join_all(record.nodes.iter().map(|node| remote(ssh, node, "true", None))).await?;
            }
            if let Some(dir) = out {
                output.progress(record, &format!("{}: fetching files", record.name));
                try_join_all(record.nodes.iter().map(|node| fetch(ssh, node, dir))).await?;
            }
            Ok(Outcome::Ended(code))
        };
        client.despite_parking(output, &record.name, collect).await
    }

    /// Shows the job's output for as long as one connection lasts.
    async fn follow(&self, shown: &mut Shown) -> Result<End, Failure> {
        let mut ssh = self.ssh.command(address(self.first()?)?, false);
        ssh.arg(spool::follow());
        let mut ssh =
            ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().context("ssh")?;
        let (from, answers) =
            ssh.stdout.take().zip(ssh.stdin.take()).ok_or_else(|| "ssh has no pipes".to_owned())?;
        let mut from = BufReader::new(from);
        let follow = async {
            // Only a cluster with a job may be marked as having one.
            if from.fill_buf().await.is_ok_and(|hello| hello.starts_with(b"\n")) {
                from.consume(1);
                self.client.attach(&self.record.name).await?;
            }
            shown.follow(from, answers, spool::show).await
        };
        let end = tokio::select! {
            end = follow => end?,
            // The remote job gets no SIGPIPE, so it is ended from here.
            () = stdout_closed() => End::Unread,
        };
        if end == End::Lost && ssh.wait().await.context("ssh")?.code() == Some(1) {
            return Err(format!("{} has no job; log in with trimtab-vc ssh", self.record.name).into());
        }
        Ok(end)
    }
}

fn address(node: &NodeRecord) -> Result<Ipv4Addr, Failure> {
    node.address.ok_or_else(|| format!("{} has no address", node.name).into())
}

/// Warns if programs on different nodes of this cluster could hold the same file lock.
pub(crate) fn note_local_locks(output: &Output, record: &Record) {
    if record.shared && !record.locks && record.nodes.len() > 1 && !output.is_json() {
        eprintln!("trimtab-vc: note: file locks in shared directories are local to each node");
    }
}

/// Resolves when the reader of standard output has exited, as `head` does.
async fn stdout_closed() {
    loop {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let out = std::io::stdout();
        let mut seen = [PollFd::new(&out, PollFlags::empty())];
        // If poll fails, assume that the pipe is still open.
        if rustix::event::poll(&mut seen, Some(&Timespec::default())).is_ok()
            // A terminal that has been hung up also reports HUP.
            && seen[0].revents() == PollFlags::ERR
        {
            return;
        }
    }
}

/// Prints the placement for `--dry-run`.
pub(crate) async fn plan(client: &Client, output: &Output, request: &Request) -> Result<u8, Failure> {
    let plan = client.plan(request).await?;
    let line = |(host, count): &(String, u32)| format!("{host}: {count} of {}\n", request.nodes);
    output.print(&plan, || plan.iter().map(line).collect())?;
    Ok(0)
}

/// Starts a cluster, runs `work` on it, and shuts it down as [`conclude`] says.
pub(crate) async fn with_cluster(
    client: &Client,
    output: &Output,
    request: &Request,
    work: impl AsyncFnOnce(&Record, &Ssh) -> Result<Outcome, Failure>,
) -> Result<u8, Failure> {
    // Install the handlers first, so that a signal cannot skip the teardown.
    let interrupted = signals()?;
    let name = client.start(request).await?;
    let work = async {
        let record = client.ready(output, &name).await?;
        let ssh = Ssh::new(&record, &client.key(&name).await?)?;
        tokio::select! {
            done = work(&record, &ssh) => done,
            why = client.wait_for_end(&name) => Err(why),
        }
    };
    let kind = if request.lifetime_s.is_some() { Kind::Timed } else { Kind::Tied };
    conclude(client, output, &name, work, interrupted, kind).await
}

/// Returns a future that yields the number of the first SIGINT, SIGTERM or SIGHUP.
pub(crate) fn signals() -> Result<impl Future<Output = i32>, Failure> {
    let listen = |kind| signal(kind).map_err(|error| format!("no signals: {error}"));
    let (mut int, mut term, mut hup) =
        (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?, listen(SignalKind::hangup())?);
    Ok(async move {
        tokio::select! {
            _ = int.recv() => SignalKind::interrupt().as_raw_value(),
            _ = term.recv() => SignalKind::terminate().as_raw_value(),
            _ = hup.recv() => SignalKind::hangup().as_raw_value(),
        }
    })
}

fn to_utf8(word: &OsString) -> Result<String, Failure> {
    word.to_str().map(str::to_owned).ok_or_else(|| format!("{} is not valid UTF-8", word.display()).into())
}

/// The program to run.
struct Program {
    /// As given on the command line.
    word: String,
    /// File name without the directory.
    name: String,
    /// Its path on this machine, if it exists here.
    local_path: Option<PathBuf>,
}

impl Program {
    fn new(word: &OsString) -> Result<Self, Failure> {
        let word = to_utf8(word)?;
        if !word.contains('/') {
            let path = std::env::var_os("PATH").unwrap_or_default();
            let local_path =
                std::env::split_paths(&path).map(|dir| dir.join(&word)).find(|file| file.is_file());
            return Ok(Self { name: word.clone(), word, local_path });
        }
        // Fail before any node is started.
        File::open(&word).map_err(|error| format!("{word}: {error}"))?;
        let local_path = PathBuf::from(&word);
        if local_path.is_dir() {
            return Err(format!("{word} is a directory").into());
        }
        let name = local_path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or_else(|| format!("{word} is not a program"))?.to_owned();
        Ok(Self { word, name, local_path: Some(local_path) })
    }

    /// Copies the program to the nodes unless they have it, and returns the name to run it by.
    async fn install(
        &self,
        ssh: &Ssh,
        record: &Record,
        dir: &str,
        output: &Output,
    ) -> Result<String, Failure> {
        let nodes = &record.nodes;
        let first = nodes.first().ok_or_else(|| "no node".to_owned())?;
        let on_all = async |line: &str, input: Option<&Path>| {
            try_join_all(nodes.iter().map(|node| remote(ssh, node, line, input))).await
        };
        // A path is valid on the nodes only if the directory is shared.
        let look =
            format!("cd {} 2>/dev/null; command -v {} >/dev/null", quoted([dir]), quoted([&self.word]));
        let may_be_there = record.shared || !self.word.contains('/');
        let is_there = may_be_there && remote(ssh, first, &look, None).await.is_ok();
        let Some(file) = self.local_path.as_ref().filter(|_| !is_there) else {
            on_all(&format!("mkdir -p {DIR}"), None).await?;
            return Ok(self.word.clone());
        };
        output.progress(&nodes, &format!("copying {}", file.display()));
        let there = quoted([&self.name]);
        let take = format!(
            "mkdir -p {DIR} && cd {DIR} && cat > {there} && chmod +x {there} && echo {there} > {COPIED}"
        );
        on_all(&take, Some(file)).await?;
        Ok(format!("{DIR}/{}", self.name))
    }
}

/// Runs a shell command on one node, discarding its output.
async fn remote(ssh: &Ssh, node: &NodeRecord, line: &str, input: Option<&Path>) -> Result<(), Failure> {
    let address = address(node)?;
    let input = match input {
        Some(file) => File::open(file).context(file.display())?.into(),
        None => Stdio::null(),
    };
    let reply = ssh.command(address, false).arg(line).stdin(input).output().await.context("ssh")?;
    if reply.status.success() {
        return Ok(());
    }
    Err(format!("{} on {}: {}", node.name, node.host, String::from_utf8_lossy(&reply.stderr).trim()).into())
}

/// Copies the job's files from a node to DIR/NODE.
async fn fetch(ssh: &Ssh, node: &NodeRecord, dir: &Path) -> Result<(), Failure> {
    let address = address(node)?;
    let dir = dir.join(&node.name);
    std::fs::create_dir_all(&dir).context(dir.display())?;
    let copy = async {
        // Leave out the program only if we copied it there: an output file may be named like a program in the image.
        let line =
            format!("cd {DIR} && {{ [ ! -e {COPIED} ] || rm -f \"./$(cat {COPIED})\"; }} && tar -c -f - .");
        let mut from =
            ssh.command(address, false).arg(line).stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let pipe: Stdio = from.stdout.take().map_or_else(|| Ok(Stdio::null()), TryInto::try_into)?;
        let to = tokio::process::Command::new("tar").args(["-x", "-C"]).arg(&dir).stdin(pipe).status();
        Ok::<_, std::io::Error>(to.await?.success() && from.wait().await?.success())
    };
    match copy.await {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!("files of {} could not be fetched", node.name).into()),
        Err(error) => Err(format!("files of {}: {error}", node.name).into()),
    }
}
