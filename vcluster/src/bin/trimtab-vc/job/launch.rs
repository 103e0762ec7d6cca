//! Brings a job to its nodes and starts it. What can be wrong with the command is found before any node is started.

use super::input::{Input, header};
use super::nodes::{AT_ONCE, Nodes};
use super::ranks::Ranks;
use super::settings::Settings;
use super::{alarm, hints, spool};
use crate::cli::RunArgs;
use crate::output::Failure;
use crate::ssh::{AS_ROOT, PROFILE, logged_in, quoted};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::ffi::{OsStr, OsString};
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tar::{Builder, EntryType};
use trimtab_vc::device::Device;
use trimtab_vc::error::Context as _;
use trimtab_vc::record::{NodeRecord, Request};

/// The job's working directory on each node, unless the user's own is shared.
pub(super) const DIR: &str = "/tmp/job";
/// Where all nodes see the first node's [`DIR`], with `--one-dir`. A fetch thus finds each file once, and does not depend on NFS.
const ONE_DIR: &str = "/tmp/work";
/// image/one-dir.sh on a node.
const ONE_DIR_SCRIPT: &str = "/usr/lib/trimtab-vc/one-dir";
/// The time between signal and end, unless `--grace` says otherwise; Slurm's KillWait.
const GRACE_S: u64 = 30;

/// A job that is ready to be started.
pub(super) struct Launch<'a> {
    args: &'a RunArgs,
    /// The program as it was given.
    word: &'a str,
    /// Its path on this machine, if it exists here.
    local: Option<PathBuf>,
    input: Input,
    settings: Settings,
    ranks: Option<Ranks>,
    pub(super) grace_s: u64,
}

impl<'a> Launch<'a> {
    pub(super) fn new(args: &'a RunArgs, request: &Request, ranks: Option<Ranks>) -> Result<Self, Failure> {
        let lifetime_s = request.lifetime_s;
        let word = args.program.first().ok_or_else(|| "no program".to_owned())?;
        let word = word.to_str().ok_or_else(|| format!("{} is not valid UTF-8", word.display()))?;
        let mut input = Input::default();
        args.input.iter().try_for_each(|path| input.add(path))?;
        let local = if !word.contains('/') {
            let path = std::env::var_os("PATH").unwrap_or_default();
            std::env::split_paths(&path).map(|dir| dir.join(word)).find(|file| file.is_file())
        } else if Path::new(word).is_dir() {
            return Err(format!("{word} is a directory").into());
        } else if word.starts_with('/') && Path::new(word).try_exists().is_ok_and(|exists| !exists) {
            // The image may have it.
            None
        } else {
            input.clone().add_program(Path::new(word))?;
            if let Some(why) = hints::fault_of_script(Path::new(word)).filter(|_| args.script) {
                return Err(format!("{word} {why}").into());
            }
            Some(PathBuf::from(word))
        };
        if args.out.is_some() {
            input.check_size(request.shape.memory_mib, request.scratch_mib)?;
        }
        let grace_s = args.grace_s.unwrap_or(GRACE_S.min(lifetime_s.map_or(GRACE_S, |limit| limit / 4)));
        if lifetime_s.is_some_and(|limit| grace_s >= limit) {
            return Err("--grace must be shorter than the time limit (--for)".to_owned().into());
        }
        Ok(Self {
            args,
            word,
            local,
            input,
            settings: Settings::new(std::env::vars_os(), &args.env)?,
            ranks,
            grace_s,
        })
    }

    /// The job's working directory. `shared` is the user's own, if the nodes have it.
    fn dir<'b>(&self, shared: Option<&'b str>) -> &'b str {
        shared.unwrap_or(if self.has_one_dir(shared) { ONE_DIR } else { DIR })
    }

    fn has_one_dir(&self, shared: Option<&str>) -> bool {
        shared.is_none() && (self.args.one_dir || self.args.script)
    }

    /// Warnings about options that the job seems to need.
    pub(super) fn hints(&self, nodes: Nodes<'_>, shared: Option<&str>) -> impl Iterator<Item = String> {
        let has_separate_dirs = self.dir(shared) == DIR && nodes.record.nodes.len() > 1;
        let own = self.local.as_deref().filter(|_| !self.args.script && self.word.contains('/'));
        let cpus = self.ranks.map_or(1, |it| it.cpus_each);
        let threads = self.settings.threads().filter(|threads| *threads > cpus && !self.args.script);
        let crowded = threads.map(|it| format!("OMP_NUM_THREADS is {it}, but --cpus-per-task is {cpus}"));
        let transport =
            self.settings.transport().filter(|_| nodes.record.devices.contains(&Device::Infiniband));
        let tcp = transport
            .map(|it| format!("unless your {it} excludes tcp, the job may use TCP instead of InfiniBand"));
        own.and_then(|it| hints::about(it, has_separate_dirs))
            .map(str::to_owned)
            .into_iter()
            .chain(crowded)
            .chain(tcp)
    }

    /// The shell variables that tell launch.sh what to start.
    fn plan(&self, program: &OsStr) -> Vec<u8> {
        let number = |of: fn(Ranks) -> u32| self.ranks.map(|it| of(it).to_string()).unwrap_or_default();
        let all = [
            ("program", program.to_string_lossy().into_owned()),
            ("profile", PROFILE.to_owned()),
            ("mpirun", self.args.mpirun.clone().unwrap_or_default()),
            ("is_script", self.args.script.to_string()),
            ("ranks", number(|it| it.per_node)),
            ("cpus", number(|it| it.cpus_each)),
        ];
        all.map(|(name, value)| format!("job_{name}={}\n", quoted([value]))).concat().into_bytes()
    }

    /// Copies to each node what the job needs there.
    pub(super) async fn copy(&self, nodes: Nodes<'_>, shared: Option<&str>) -> Result<(), Failure> {
        if self.has_one_dir(shared) {
            make_one_dir(nodes).await?;
        }
        let input = |is_needed: bool| if is_needed { self.input.clone() } else { Input::default() };
        // For the first node, and for the others.
        let mut inputs = [input(shared.is_none()), input(shared.is_none() && !self.has_one_dir(shared))];
        let mut program = OsString::from(self.word);
        if let Some(local) = self.missing(nodes, shared).await? {
            inputs[1].add_program(local)?;
            let dir = if self.has_one_dir(shared) { ONE_DIR } else { DIR };
            program = Path::new(dir).join(inputs[0].add_program(local)?).into();
        }
        inputs[0].check_size(nodes.record.shape.memory_mib, nodes.record.scratch_mib)?;
        let command = [&*program].into_iter().chain(self.args.program[1..].iter().map(OsString::as_os_str));
        let own = [
            ("job.sh", include_bytes!("job.sh").to_vec()),
            ("launch.sh", include_bytes!("launch.sh").to_vec()),
            ("plan.sh", self.plan(&program)),
            ("variables.sh", self.settings.variables()),
            ("mpirun.sh", self.settings.for_mpirun()),
            ("rank.sh", self.settings.for_rank(command)),
            ("ending", format!("{} {}\n", self.args.signal, self.grace_s).into_bytes()),
        ];
        let files = Vec::from(own.map(|(name, bytes)| (format!("{}/{name}", spool::DIR), bytes)));
        let loads = inputs
            .map(|input| Arc::new(Load { files: files.clone(), input, is_fetched: self.args.out.is_some() }));
        let copies = stream::iter(&nodes.record.nodes)
            .enumerate()
            .map(|(at, node)| send(nodes, node, loads[at.min(1)].clone()));
        copies.buffer_unordered(AT_ONCE).try_collect().await
    }

    /// The program's file on this machine, if the nodes need a copy of it.
    async fn missing(&self, nodes: Nodes<'_>, shared: Option<&str>) -> Result<Option<&Path>, Failure> {
        // A path is valid on the nodes only if the directory is shared.
        let may_be_there = shared.is_some() || !self.word.contains('/');
        let must_be_there = self.local.is_none() && self.word.contains('/');
        if self.local.is_some() && may_be_there || must_be_there {
            let (dir, word) = (quoted([shared.unwrap_or(DIR)]), quoted([self.word]));
            let path =
                self.settings.path().map(|it| format!("PATH={}:$PATH;", quoted([it]))).unwrap_or_default();
            let look = logged_in(&format!("cd {dir} 2>/dev/null; {path} command -v {word}; echo \" $?\""));
            if nodes.ask(nodes.first()?, &look).await?.ends_with(b" 0\n") {
                return Ok(None);
            } else if must_be_there {
                return Err(format!("{} is neither on this machine nor on the nodes", self.word).into());
            }
        }
        Ok(self.local.as_deref())
    }

    /// Starts the ranks, or the script.
    pub(super) async fn start(&self, nodes: Nodes<'_>, shared: Option<&str>) -> Result<(), Failure> {
        alarm::set(nodes, self.grace_s).await?;
        let fetch = if self.args.out.is_some() { "1" } else { "0" };
        let arguments = quoted([self.dir(shared), fetch, if self.args.takes_input() { "60" } else { "0" }]);
        nodes
            .ask(nodes.first()?, &format!("{AS_ROOT} {} {arguments}", spool::script("start")))
            .await
            .map(drop)
    }
}

/// Has the first node serve its directory to all.
async fn make_one_dir(nodes: Nodes<'_>) -> Result<(), Failure> {
    let (first, all) = (nodes.first()?, &nodes.record.nodes);
    if all.len() == 1 {
        return nodes.ask(first, &format!("ln -sfn {DIR} {ONE_DIR}")).await.map(drop);
    }
    let serve = format!("[ -e {ONE_DIR_SCRIPT} ] || exec echo old; {ONE_DIR_SCRIPT} serve {DIR}");
    if nodes.ask(first, &serve).await? == b"old\n" {
        let image = &nodes.record.image;
        return Err(format!(
            "the image {image} is too old for one directory; the admin has to build it again"
        )
        .into());
    }
    let mount = async |node| nodes.ask(node, &format!("{ONE_DIR_SCRIPT} mount {ONE_DIR}")).await.map(drop);
    stream::iter(all).map(mount).buffer_unordered(AT_ONCE).try_collect().await
}

/// What each node gets.
struct Load {
    /// Our own files, by absolute path.
    files: Vec<(String, Vec<u8>)>,
    input: Input,
    /// Whether the inputs lie among files that will be fetched.
    is_fetched: bool,
}

impl Load {
    fn write(&self, to: io::PipeWriter) -> io::Result<()> {
        let relative = |path| Path::new(str::trim_start_matches(path, '/'));
        let mut archive = Builder::new(BufWriter::with_capacity(1 << 16, to));
        for (path, bytes) in &self.files {
            let mut header = header(EntryType::Regular, 0o600, bytes.len() as u64);
            archive.append_data(&mut header, relative(path), &bytes[..])?;
        }
        self.input.write(&mut archive, relative(DIR))?;
        archive.into_inner()?.flush()
    }
}

async fn send(nodes: Nodes<'_>, node: &NodeRecord, load: Arc<Load>) -> Result<(), Failure> {
    let (from, to) = io::pipe().context("a pipe")?;
    let note = if load.is_fetched { spool::script(&format!("note-inputs {DIR}")) } else { ":".to_owned() };
    let written = tokio::task::spawn_blocking(move || load.write(to));
    let unpack = format!("mkdir -p {DIR} && busybox tar -x -o -f - -C / && {note}");
    let unpacked = nodes.pipe(node, &unpack, from.into(), |_| Ok(())).await;
    match written.await.context("copying")? {
        // The node has stopped reading, and says why.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.to_string().into()),
        _ => Ok(unpacked?),
    }
}
