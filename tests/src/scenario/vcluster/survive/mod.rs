//! An MPI job on two hosts whose nodes move, are parked and go on: what the demo, the benchmark and the live tests share.

pub mod rounds;

use super::{Result, ScenarioError};
use crate::site::Builder;
use crate::testbed::{proc, run, wait_for};
use crate::{Error, Nodes, Site};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Debug;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The name of the job's cluster.
pub const JOB: &str = "job";
/// Timeout for what takes seconds on an idle machine.
pub const SOON: Duration = Duration::from_secs(120);

/// The steps of two seconds, which may be shown again after the host that showed them has died.
const MAX_REPEATED: u64 = 30;

/// Two hosts with room for four vCPUs each, whatever the machine has, and a directory for parked nodes that both see.
pub fn site() -> Builder {
    let config = "vcpus_per_cpu = 2.0\ngrace_s = 60\nboot_s = 600\n[quota]\nurgent_nodes = 2\n[park]\ndir = '$WORK/parked'\nat_shutdown = true";
    Site::of(2).cpus(&[0, 1]).vcd(Nodes::Guests, config)
}

/// The job, as its user sees it.
pub struct Job {
    client: Child,
    reader: JoinHandle<()>,
    lines: Lines,
    /// If it prints no clock, and each step must be shown once: the numbers of steps that were shown when a client died with its host.
    exact: Option<Vec<usize>>,
}

/// The job's output so far, and when each line came.
type Lines = Arc<Mutex<Vec<(Instant, String)>>>;

/// The part of the job's record that says where it runs.
#[derive(Debug, Deserialize)]
struct Places {
    coordinator: String,
    nodes: Vec<Node>,
}

#[derive(Debug, Deserialize)]
struct Node {
    host: String,
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

fn failed<T>(why: impl Into<String>) -> Result<T> {
    Err(ScenarioError::Failed(why.into()))
}

impl Job {
    /// Compiles the job, starts it from the first host with a node on each host, and waits for its first steps.
    pub fn start(site: &Site) -> Result<Self> {
        Self::launch(site, &["-n", "2", "--may-park"], false)
    }

    /// The same with these options, for a job that repeats itself exactly.
    pub fn start_exact(site: &Site, options: &[&str]) -> Result<Self> {
        Self::launch(site, options, true)
    }

    /// Attaches to a job that repeats itself exactly, and that somebody else has started.
    pub fn attach_exact(site: &Site) -> Result<Self> {
        Ok(Self { exact: Some(Vec::new()), ..Self::follow(site, 0, &["attach", JOB], Lines::default())? })
    }

    fn launch(site: &Site, options: &[&str], is_exact: bool) -> Result<Self> {
        let program = compile(site)?;
        let command = ["--", &program, "exact"];
        let run = [&["run", "--mem", "128M", "--name", JOB], options, &command[..2 + usize::from(is_exact)]]
            .concat();
        let job = Self { exact: is_exact.then(Vec::new), ..Self::follow(site, 0, &run, Lines::default())? };
        // Beside other tests, booting and starting MPI take minutes.
        let has_begun = || job.steps().first().map(drop).ok_or_else(|| format!("{:?}", told(site)));
        wait_for("the job's first step", 2 * SOON, has_begun)
            .or_else(|error| failed(format!("{error}\n{}", site.logs())))?;
        job.goes_on(site).map(|()| job)
    }

    fn follow(site: &Site, host: usize, arguments: &[&str], lines: Lines) -> Result<Self> {
        let log = std::fs::File::options().create(true).append(true).open(client_log(site));
        let mut command = site.services[host].command(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log.map_err(Error::io("open a log"))?);
        let mut client = command.spawn().map_err(Error::io("trimtab-vc"))?;
        let (out, sink) = (client.stdout.take(), lines.clone());
        let reader = std::thread::spawn(move || {
            for line in out.into_iter().flat_map(|out| BufReader::new(out).lines().map_while(Result::ok)) {
                sink.lock().unwrap_or_else(PoisonError::into_inner).push((Instant::now(), line));
            }
        });
        Ok(Self { client, reader, lines, exact: None })
    }

    /// Hangs up on the job's client, as a lost terminal does, and attaches from a host.
    pub fn reattach(mut self, site: &Site, host: usize) -> Result<Self> {
        for pid in site.hosts().iter().flat_map(|host| host.processes("trimtab-vc")) {
            proc::signal(pid, rustix::process::Signal::HUP)?;
        }
        self.client.wait().map_err(Error::io("wait for trimtab-vc"))?;
        drop(self.reader.join());
        Ok(Self { exact: self.exact, ..Self::follow(site, host, &["attach", JOB], self.lines)? })
    }

    /// Attaches from a host, after the job's client has died with another.
    pub fn attach_after_death(mut self, site: &Site, host: usize) -> Result<Self> {
        self.client.wait().map_err(Error::io("wait for trimtab-vc"))?;
        wait_for("its last lines", SOON, || self.reader.is_finished().then_some(()).ok_or_else(String::new))?;
        let shown = self.steps().len();
        self.exact.iter_mut().for_each(|deaths| deaths.push(shown));
        Ok(Self { exact: self.exact, ..Self::follow(site, host, &["attach", JOB], self.lines)? })
    }

    /// Checks that no step is missing from the output. One that was on its way when a client was killed may be shown again.
    pub fn check_steps(&self) -> Result<()> {
        for (at, pair) in self.steps().windows(2).enumerate().filter(|(_, pair)| pair[1].1 != pair[0].1 + 1) {
            let (from, to) = (pair[0].1, pair[1].1);
            let may_repeat = |deaths: &Vec<usize>| deaths.contains(&(at + 1)) && from < to + MAX_REPEATED;
            if to > from || !self.exact.as_ref().is_none_or(may_repeat) {
                return Err(Error::Broken(format!("step {to} follows step {from}")).into());
            }
            println!("{} steps were shown again by the next client", from + 1 - to);
        }
        Ok(())
    }

    /// Waits for the end of the job's client.
    pub fn end(mut self, site: &Site) -> Result<ExitStatus> {
        Ok(wait_for("the end of the job", SOON, || {
            self.client.try_wait().ok().flatten().ok_or_else(|| site.logs())
        })?)
    }

    /// Waits until the job has made some more steps, and the clock of its first node is right.
    pub fn goes_on(&self, site: &Site) -> Result<()> {
        let before = self.steps().len();
        let is_right = |clock: u64| self.exact.is_some() || clock.abs_diff(now_s()) <= 4;
        let look = || match self.steps().as_slice() {
            all @ [.., (_, _, clock)] if all.len() > before + 10 && is_right(*clock) => Ok(()),
            all => Err(format!("{:?} at {}", all.last(), now_s())),
        };
        // A job that has run must not be lost.
        wait_for("further steps of the job", SOON, look)
            .map_err(|error| Error::Broken(format!("{error}\n{}", site.logs())).into())
    }

    /// Lets the job end, checks its result and that nothing is left, and returns the seconds that its longest step took.
    pub fn finish(mut self, site: &Site) -> Result<f64> {
        let coordinator = record::<Places>(site)?.coordinator;
        let host = site.hosts().iter().position(|host| host.name() == coordinator).unwrap_or_default();
        // The job may end, and its cluster with it, before this command does.
        drop(site.vc(host, &["ssh", JOB, "--", "touch", "/tmp/stop"]));
        let ended = wait_for("the end of the job", SOON, || {
            self.client.try_wait().ok().flatten().ok_or_else(|| site.logs())
        })?;
        self.check_steps()?;
        drop(self.reader.join());
        let last = self.lines.lock().unwrap_or_else(PoisonError::into_inner).pop().map(|(_, line)| line);
        let longest = last.as_ref().and_then(|line| line.strip_prefix("right ")?.parse().ok());
        let Some(longest) = longest.filter(|_| ended.success()) else {
            let what = format!("the job ended with {ended} and {last:?}");
            return Err(Error::Broken(format!("{what}\n{}", site.logs())).into());
        };
        site.clean(SOON)?;
        Ok(longest)
    }

    /// Each step so far: when its line came, its number, and the node's clock.
    pub(crate) fn steps(&self) -> Vec<(Instant, u64, u64)> {
        let parse = |(at, line): &(Instant, String)| {
            let (step, clock) = line.strip_prefix("step ")?.split_once(' ')?;
            Some((*at, step.parse().ok()?, clock.parse().ok()?))
        };
        self.lines.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(parse).collect()
    }
}

/// Compiles the job's program, and returns its path.
pub fn compile(site: &Site) -> Result<String> {
    let program = site.work().join("steps").display().to_string();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/guest/steps.c");
    run(Command::new("mpicc.openmpi").args(["-O2", source, "-o", &program]))?;
    Ok(program)
}

fn client_log(site: &Site) -> PathBuf {
    site.host(0).dir().join("log/trimtab-vc.out")
}

/// What the job's user has been told.
pub fn told(site: &Site) -> String {
    std::fs::read_to_string(client_log(site)).unwrap_or_default()
}

/// The job's record on its coordinator, or else on the first host that has one.
pub fn record<R: DeserializeOwned>(site: &Site) -> Result<R> {
    let of = |host| serde_json::from_str::<Vec<Value>>(&site.vc(host, &["--json", "ls"]).ok()?).ok();
    let own = |host| of(host)?.into_iter().find(|record| record["name"] == JOB).map(|record| (host, record));
    let all = (0..site.hosts().len()).filter_map(own);
    let found =
        all.min_by_key(|(host, it)| it["coordinator"] != site.host(*host).name()).map(|(_, record)| record);
    let Some(found) = found else { return failed("the job has no cluster") };
    serde_json::from_value(found).or_else(|error| failed(format!("the job's record: {error}")))
}

/// Waits until the job's record satisfies `fits`.
pub fn until<R: DeserializeOwned + Debug>(site: &Site, what: &str, fits: impl Fn(&R) -> bool) -> Result<R> {
    let look = || match record::<R>(site) {
        Ok(record) if fits(&record) => Ok(record),
        other => Err(format!("{other:?}")),
    };
    wait_for(what, SOON, look).or_else(|error| failed(format!("{error}\n{}", site.logs())))
}

/// Runs a job for which there is room only on an empty host.
pub fn run_urgent(site: &Site) -> Result<()> {
    site.vc(0, &["run", "-n", "1", "--vcpus", "3", "--mem", "128M", "--urgent", "--", "true"])?;
    Ok(())
}

/// The host with most of the nodes.
pub fn busier(site: &Site) -> usize {
    usize::from(site.guests()[1] > site.guests()[0])
}

/// Empties a host and opens it again. Returns the number of nodes that have moved.
pub fn evacuate(site: &Site, host: usize) -> Result<usize> {
    let before = site.guests()[host];
    site.ctl(host, &["evacuate", "--wait"]).or_else(|why| failed(format!("{why}\n{}", site.logs())))?;
    let name = site.host(host).name();
    until(site, "the end of the moves", |record: &Places| record.nodes.iter().all(|node| node.host != name))?;
    site.ctl(host, &["uncordon"])?;
    Ok(before)
}
