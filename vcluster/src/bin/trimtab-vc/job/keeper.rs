//! The process that looks after a job's files once its `trimtab-vc run` is gone: detached, killed or hung up.
//!
//! `run --out` starts it with the user's rights, which trimtab-vcd does not have. It never ends a cluster, nor a job whose cluster goes on.

use super::attend::Job;
use super::nodes::Nodes;
use super::results::{Copies, Results};
use super::spool::{self, Shown};
use crate::client::Client;
use crate::output::{Failure, Output};
use crate::ssh::Ssh;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use trimtab_client::bus::Bus;
use trimtab_vc::error::Context as _;
use trimtab_vc::record::{Record, Stage};

/// How often, and how many times in a row, an absent trimtab-vcd is tried.
const RETRY: (Duration, u32) = (Duration::from_secs(5), 720);

/// Starts the keeper. It takes over when the result is dropped or this process dies.
pub(super) fn spawn(bus: &Bus, record: &Record, dir: &Path) -> Result<Child, Failure> {
    let spawn = || {
        // An upgrade may have replaced the program meanwhile.
        let program = std::env::current_exe().ok().filter(|program| program.exists());
        let mut keeper = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
        keeper.args(["--bus", &bus.to_string(), "keep", &record.name]);
        keeper.arg(record.started.to_string()).arg(std::path::absolute(dir)?).current_dir("/");
        // SAFETY: between fork and exec only one system call is made, which allocates nothing.
        unsafe { keeper.pre_exec(|| Ok(rustix::process::setsid().map(drop)?)) };
        keeper.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
    };
    Ok(spawn().context("cannot start the process that fetches the job's files")?)
}

/// `trimtab-vc keep`: stays until the cluster of this name and starting time has ended.
pub(crate) async fn run(
    bus: &Bus,
    output: &Output,
    name: &str,
    started: u64,
    dir: &Path,
) -> Result<u8, Failure> {
    drop(io::copy(&mut io::stdin(), &mut io::sink()));
    let mut failures = 0;
    loop {
        let keep = async {
            let client = Client::connect(bus).await?;
            let record = client.status(name).await?;
            failures = 0;
            if record.started != started || record.stage == Stage::Gone {
                return Ok(());
            }
            let ssh = Ssh::new(&record, &client.key(name).await?)?;
            keep(
                Job { client: &client, output, nodes: Nodes { record: &record, ssh: &ssh }, out: Some(dir) },
                dir,
            )
            .await
        };
        match keep.await {
            Err(why) if !why.is_final && failures < RETRY.1 => failures += 1,
            done => return done.map(|()| 0),
        }
        tokio::time::sleep(RETRY.0).await;
    }
}

/// Copies the job's files while it runs, fetches them when it has ended, and then does nothing.
async fn copy_until_fetched<T>(job: Job<'_>, results: Results<'_>) -> T {
    let mut copies = Copies::new(results);
    while results.is_pending() {
        copies.rest().await;
        if !job.is_ready().await {
            continue;
        }
        let Ok(first) = job.nodes.first() else { break };
        let has_ended = job.nodes.tell(first, &spool::has_ended()).await.is_ok();
        if has_ended {
            job.doubt_end().await;
        }
        if !has_ended || !results.fetch(job.output).await.is_empty() {
            copies.update().await;
        }
    }
    std::future::pending().await
}

async fn keep(job: Job<'_>, dir: &Path) -> Result<(), Failure> {
    let (results, name) = (Results { nodes: job.nodes, dir }, &job.nodes.record.name);
    let copy = async {
        loop {
            // A restart takes the job's end back.
            tokio::select! {
                biased;
                _ = job.client.restart_after(name, None) => drop(results.prepare()),
                never = copy_until_fetched(job, results) => break never,
            }
        }
    };
    let why = tokio::select! {
        why = job.client.wait_for_end(name) => why,
        never = copy => never,
    };
    if !job.is_ending().await {
        return Err(why);
    }
    job.stop(super::attend::LAST_GRACE_S).await;
    let fetch = async {
        if results.is_pending() {
            results.fetch(job.output).await;
        }
    };
    // Nobody can attach any more, so the output that nobody has seen is kept too.
    let save = async |stream: usize, bytes: Vec<u8>| {
        let path = dir.join(format!("{name}.{}", ["out", "err"][stream]));
        let flags = rustix::fs::OFlags::NOFOLLOW.bits().cast_signed();
        File::options().append(true).create(true).custom_flags(flags).open(path)?.write_all(&bytes)
    };
    let mut shown = Shown::after(job.client.status(name).await?.checkpoints.shown);
    tokio::join!(fetch, job.follow(&mut shown, false, save)).1.map(drop)
}
