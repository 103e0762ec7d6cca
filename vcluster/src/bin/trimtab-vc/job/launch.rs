//! Brings a job to its nodes and starts it. What can be wrong with the command is found before any node is started.

use super::home::{DIR, Home, Layout};
use super::input::{self, Input};
use super::nodes::{AT_ONCE, Nodes};
use super::ranks::Ranks;
use super::settings::Settings;
use super::stdin::Stdin;
use super::{agent, alarm, finish, hints, spool};
use crate::cli::RunArgs;
use crate::output::Failure;
use crate::ssh::{AS_ROOT, PROFILE, logged_in};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::ffi::{OsStr, OsString};
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use trimtab_cli::shell::quote;
use trimtab_vc::agent::PROGRAM;
use trimtab_vc::archive::format::{Entry, Header, write_bytes};
use trimtab_vc::device::Device;
use trimtab_vc::error::Context as _;
use trimtab_vc::record::{Record, Request};

/// Another name of the job's directory.
const WORK: &str = "/tmp/work";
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
        let input = Input::of(&args.input, args.out.as_deref())?;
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

    /// Where the job's files are on a cluster that has been admitted. Fails if it would not get its input there.
    pub(super) fn layout(&self, record: &Record, request: &Request) -> Result<Layout, Failure> {
        if let Some(dir) = request.dir.as_deref().filter(|_| record.shared) {
            return input::check_in_place(&self.args.input, dir).map(|()| Layout::InPlace);
        }
        self.input.check_size(request.shape.memory_mib, request.scratch_mib)?;
        Ok(if request.nodes == 1 || self.args.dir_per_node { Layout::DirPerNode } else { Layout::OneDir })
    }

    /// Warnings about options that the job seems to need.
    pub(super) fn hints(&self, nodes: Nodes<'_>) -> impl Iterator<Item = String> {
        let passed_over = self.input.passed_over.iter().filter(|_| !nodes.record.shared);
        let passed_over = passed_over
            .map(|dir| format!("earlier results in {} are no input unless --in names them", dir.display()));
        let own = self.local.as_deref().filter(|_| !self.args.script && self.word.contains('/'));
        let cpus = self.ranks.map_or(1, |it| it.cpus_each);
        let threads = self.settings.threads().filter(|threads| *threads > cpus && !self.args.script);
        let crowded = threads.map(|it| format!("OMP_NUM_THREADS is {it}, but --cpus-per-task is {cpus}"));
        let transport =
            self.settings.transport().filter(|_| nodes.record.devices.contains(&Device::Infiniband));
        let tcp = transport
            .map(|it| format!("unless your {it} excludes tcp, the job may use TCP instead of InfiniBand"));
        own.and_then(hints::about).map(str::to_owned).into_iter().chain(crowded).chain(tcp).chain(passed_over)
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
        all.map(|(name, value)| format!("job_{name}={}\n", quote(&value))).concat().into_bytes()
    }

    /// Copies to each node what the job needs there. `shared` is the user's directory, if the job runs in place.
    pub(super) async fn copy(
        &self,
        nodes: Nodes<'_>,
        home: &Home,
        shared: Option<&str>,
    ) -> Result<(), Failure> {
        let input = |is_needed: bool| if is_needed { self.input.clone() } else { Input::default() };
        // For the first node, and for the others.
        let mut inputs = [input(home.layout != Layout::InPlace), input(home.layout == Layout::DirPerNode)];
        let mut program = OsString::from(self.word);
        if let Some(local) = self.missing(nodes, shared).await? {
            if home.layout != Layout::OneDir {
                inputs[1].add_program(local)?;
            }
            program = Path::new(DIR).join(inputs[0].add_program(local)?).into();
        }
        inputs[0].check_size(nodes.record.shape.memory_mib, nodes.record.scratch_mib)?;
        let command = [&*program].into_iter().chain(self.args.program[1..].iter().map(OsString::as_os_str));
        let files = vec![
            ("job.sh", include_bytes!("job.sh").to_vec()),
            ("launch.sh", include_bytes!("launch.sh").to_vec()),
            ("one-dir.sh", include_bytes!("one-dir.sh").to_vec()),
            ("hydra.conf", b"-genv PMIX_MCA_bfrops this_program_needs_the_mpirun_of_Open_MPI\n".to_vec()),
            ("openmpi.conf", b"-x PMI_PORT=this_program_needs_the_mpirun_of_MPICH\n".to_vec()),
            ("home", home.to_file().context(home.dir.display())?),
            ("plan.sh", self.plan(&program)),
            ("variables.sh", self.settings.variables()),
            ("mpirun.sh", self.settings.for_mpirun()),
            ("rank.sh", self.settings.for_rank(command)),
            ("ending", format!("{} {}\n", self.args.signal, self.grace_s).into_bytes()),
        ];
        let [own, others] = inputs.map(|input| Arc::new(Load { files: files.clone(), input }));
        let send = async |node, load: &Arc<Load>, is_first| {
            let load = load.clone();
            nodes.send(node, &set_up(home.layout, is_first), move |to| load.write(to)).await
        };
        // The others mount the first node's directory.
        let alone = usize::from(home.layout == Layout::OneDir);
        let mut all = nodes
            .record
            .nodes
            .iter()
            .enumerate()
            .map(|(at, node)| send(node, if at == 0 { &own } else { &others }, at == 0));
        stream::iter(all.by_ref().take(alone)).buffer_unordered(1).try_collect::<()>().await?;
        Ok(stream::iter(all).buffer_unordered(AT_ONCE).try_collect().await?)
    }

    /// The program's file on this machine, if the nodes need a copy of it.
    async fn missing(&self, nodes: Nodes<'_>, shared: Option<&str>) -> Result<Option<&Path>, Failure> {
        // A path is valid on the nodes only if the directory is shared.
        let may_be_there = shared.is_some() || !self.word.contains('/');
        let must_be_there = self.local.is_none() && self.word.contains('/');
        if self.local.is_some() && may_be_there || must_be_there {
            let (dir, word) = (quote(shared.unwrap_or(DIR)), quote(self.word));
            let path =
                self.settings.path().map(|it| format!("PATH={}:$PATH;", quote(it))).unwrap_or_default();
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
    pub(super) async fn start(
        &self,
        nodes: Nodes<'_>,
        shared: Option<&str>,
        stdin: &Stdin,
    ) -> Result<(), Failure> {
        let arguments = [shared.unwrap_or(DIR), stdin.send(nodes).await?].map(quote).join(" ");
        alarm::set(nodes, self.grace_s).await?;
        nodes.ask(nodes.first()?, &format!("{AS_ROOT} {} {arguments}", spool::script("start"))).await?;
        Ok(())
    }
}

/// The shell command that takes a [`Load`], and makes a node ready for the job.
fn set_up(layout: Layout, is_first: bool) -> String {
    let (own, store) = (spool::DIR, layout.store());
    let one_dir =
        |step: &str| (layout == Layout::OneDir).then(|| format!("busybox sh {own}/one-dir.sh {step}"));
    let is_holder = is_first || layout != Layout::OneDir;
    let steps = [
        Some(format!(
            "mkdir -p {own} && {} && {}",
            agent::receive(),
            agent::command(&format!("unpack {own}"))
        )),
        one_dir(&format!("serve {store}")).filter(|_| is_first),
        Some(agent::command(&format!("unpack {}", if is_holder { store } else { own }))),
        one_dir(&format!("mount {store} {DIR}")),
        is_holder.then(|| agent::command(&format!("note-inputs {}", layout.arguments()))),
        (layout != Layout::InPlace)
            .then(|| format!("ln -sfn {DIR} {WORK} && {}", spool::script("note-places"))),
        Some(finish::watch(layout)),
    ];
    steps.into_iter().flatten().collect::<Vec<_>>().join(" && ")
}

/// What a node gets.
struct Load {
    /// Our own files, by name.
    files: Vec<(&'static str, Vec<u8>)>,
    input: Input,
}

impl Load {
    /// Writes the agent, an archive of our own files, and one of the input.
    fn write(&self, to: io::PipeWriter) -> io::Result<()> {
        let mut to = BufWriter::with_capacity(1 << 16, to);
        to.write_all(PROGRAM)?;
        for (name, bytes) in &self.files {
            let entry = Entry::File { size: bytes.len() as u64, from: 0 };
            Header { mode: 0o600, ..Header::bare(Path::new(name), entry) }.write(&mut to)?;
            write_bytes(bytes, &mut to)?;
        }
        Header::bare(Path::new(""), Entry::End).write(&mut to)?;
        self.input.write(&mut to).and_then(|()| to.flush())
    }
}
