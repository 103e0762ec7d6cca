//! Brings a job to its nodes and starts it. What can be wrong with the command is found before any node is started.

use super::home::{DIR, Home, Layout};
use super::input::{self, Input};
use super::nodes::{AT_ONCE, Nodes};
use super::ranks::Ranks;
use super::settings::Settings;
use super::spec::Spec;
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
use tokio::sync::RwLock;
use trimtab_cli::shell::quote;
use trimtab_vc::agent::PROGRAM;
use trimtab_vc::archive::format::{Entry, Header, write_bytes};
use trimtab_vc::device::Device;
use trimtab_vc::error::Context as _;
use trimtab_vc::order::now_s;
use trimtab_vc::record::Record;

/// Another name of the job's directory.
const WORK: &str = "/tmp/work";

/// A job that is ready to be started.
pub(super) struct Launch<'a> {
    args: &'a RunArgs,
    spec: &'a Spec,
    /// The program as it was given.
    word: String,
    /// Its path on this machine, if it exists here.
    local: Option<PathBuf>,
    input: Input,
    settings: Settings,
}

impl<'a> Launch<'a> {
    pub(super) fn new(args: &'a RunArgs, spec: &'a Spec) -> Result<Self, Failure> {
        let word = spec.command(args).into_iter().next().ok_or_else(|| "no program".to_owned())?;
        let word = word.to_str().ok_or_else(|| format!("{} is not valid UTF-8", word.display()))?;
        let input = Input::of(&args.input, args.out.as_deref())?;
        let local = if spec.batch.is_some() {
            None
        } else if !word.contains('/') {
            let path = std::env::var_os("PATH").unwrap_or_default();
            std::env::split_paths(&path).map(|dir| dir.join(word)).find(|file| file.is_file())
        } else if Path::new(word).is_dir() {
            return Err(format!("{word} is a directory").into());
        } else if word.starts_with('/') && Path::new(word).try_exists().is_ok_and(|exists| !exists) {
            // The image may have it.
            None
        } else {
            input.clone().add_program(Path::new(word))?;
            if let Some(why) = hints::fault_of_script(Path::new(word)).filter(|_| args.script.is_some()) {
                return Err(format!("{word} {why}").into());
            }
            Some(PathBuf::from(word))
        };
        if args.out.is_some() {
            input.check_size(spec.request.shape.memory_mib, spec.request.scratch_mib)?;
        }
        Ok(Self { args, spec, word: word.to_owned(), local, input, settings: spec.settings(args)? })
    }

    /// Finds where the job's files are on a cluster that has been admitted. Fails if it would not get its input there.
    pub(super) fn admit(mut self, record: &Record) -> Result<(Self, Layout), Failure> {
        let (args, request) = (self.args, &self.spec.request);
        let fits =
            |input: Input| input.check_size(request.shape.memory_mib, request.scratch_mib).map(|()| input);
        let layout = if let Some(dir) = request.dir.as_deref().filter(|_| record.shared) {
            input::check_in_place(&args.input, dir).map(|()| Layout::InPlace)?
        } else {
            // Under Slurm, a script sees the directory that it was submitted from.
            self.input = if self.spec.batch.is_some() && args.input.is_empty() {
                let why = |why: Failure| {
                    format!("{}. Without --in, a script's input is the current directory", why.text())
                };
                Input::of(&[".".into()], args.out.as_deref()).and_then(fits).map_err(why)?
            } else {
                fits(self.input)?
            };
            if request.nodes == 1 || args.dir_per_node { Layout::DirPerNode } else { Layout::OneDir }
        };
        self.spec.for_script(args, &record.name, layout).map(|_| (self, layout))
    }

    /// Warnings about options that the job seems to need.
    pub(super) fn hints(&self, nodes: Nodes<'_>) -> impl Iterator<Item = String> {
        let passed_over = self.input.passed_over.iter().filter(|_| !nodes.record.shared);
        let passed_over = passed_over
            .map(|dir| format!("earlier results in {} are no input unless --in names them", dir.display()));
        let (own, is_script) =
            (self.local.as_deref().filter(|_| self.word.contains('/')), self.args.script.is_some());
        let ignored =
            self.spec.batch.as_ref().map(|it| Vec::from_iter(it.directives.ignored.iter().copied()));
        let ignored = ignored
            .filter(|all| !all.is_empty())
            .map(|all| format!("these directives have no effect here: --{}", all.join(", --")));
        let cpus = self.spec.ranks.map_or(1, |it| it.cpus_each);
        let threads = self.settings.threads().filter(|threads| *threads > cpus && !is_script);
        let crowded = threads.map(|it| format!("OMP_NUM_THREADS is {it}, but --cpus-per-task is {cpus}"));
        let transport =
            self.settings.transport().filter(|_| nodes.record.devices.contains(&Device::Infiniband));
        let tcp = transport
            .map(|it| format!("unless your {it} excludes tcp, the job may use TCP instead of InfiniBand"));
        let own = own.and_then(|it| hints::about(it, is_script)).map(str::to_owned);
        own.into_iter().chain(ignored).chain(crowded).chain(tcp).chain(passed_over)
    }

    /// The shell variables that tell launch.sh what to start.
    fn plan(&self, program: &OsStr) -> Vec<u8> {
        let number = |of: fn(Ranks) -> u32| self.spec.ranks.map(|it| of(it).to_string()).unwrap_or_default();
        let all = [
            ("program", program.to_string_lossy().into_owned()),
            ("agent", agent::path()),
            ("profile", PROFILE.to_owned()),
            ("mpirun", self.args.mpirun.clone().unwrap_or_default()),
            ("is_script", self.args.script.is_some().to_string()),
            ("is_batch", self.spec.batch.is_some().to_string()),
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
        let mut program = OsString::from(&self.word);
        if let Some(local) = self.missing(nodes, shared).await? {
            if home.layout != Layout::OneDir {
                inputs[1].add_program(local)?;
            }
            program = Path::new(DIR).join(inputs[0].add_program(local)?).into();
        }
        inputs[0].check_size(nodes.record.shape.memory_mib, nodes.record.scratch_mib)?;
        let words = self.spec.command(self.args);
        let command = [&*program].into_iter().chain(words[1..].iter().map(OsString::as_os_str));
        let around = match self.args.script {
            // The image's srun needs a Slurm, but it may have a `module` that works.
            Some(_) => [
                self.spec.for_script(self.args, &nodes.record.name, home.layout)?,
                format!("PATH={0}/first:$PATH:{0}/last; export PATH TRIMTAB_PATH=\"$PATH\"\n", spool::DIR)
                    .into_bytes(),
            ],
            None => Default::default(),
        };
        let mut files = vec![
            ("job.sh", include_bytes!("job.sh").to_vec()),
            ("launch.sh", include_bytes!("launch.sh").to_vec()),
            ("find-mpirun.sh", include_bytes!("find-mpirun.sh").to_vec()),
            ("one-dir.sh", include_bytes!("one-dir.sh").to_vec()),
            ("hydra.conf", b"-genv PMIX_MCA_bfrops this_program_needs_the_mpirun_of_Open_MPI\n".to_vec()),
            ("openmpi.conf", b"-x PMI_PORT=this_program_needs_the_mpirun_of_MPICH\n".to_vec()),
            ("home", home.to_file().context(home.dir.display())?),
            ("plan.sh", self.plan(&program)),
            ("variables.sh", self.settings.variables()),
            ("mpirun.sh", self.settings.for_mpirun()),
            ("rank.sh", self.settings.for_rank([&around[0], &around[1]], command)),
            ("ending", self.spec.ending.clone().into_bytes()),
        ];
        files.extend(self.spec.files(nodes.record));
        let [own, others] = inputs.map(|input| Arc::new(Load { files: files.clone(), input }));
        // All nodes prepare at once. But the others can mount the first node's directory only when that node has let go of this lock.
        let serving = Arc::new(RwLock::new(()));
        let mut first = Some(serving.clone().write_owned().await);
        let send = |node| {
            let held = first.take();
            let (load, line) = (
                if held.is_some() { own.clone() } else { others.clone() },
                set_up(home.layout, held.is_some()),
            );
            let awaited = (held.is_none() && home.layout == Layout::OneDir).then(|| serving.clone());
            async move {
                let wait = move || drop(awaited.as_deref().map(RwLock::blocking_read));
                (nodes.send(node, &line, move |to| load.write(to, wait)).await, held).0
            }
        };
        Ok(stream::iter(&nodes.record.nodes).map(send).buffer_unordered(AT_ONCE).try_collect().await?)
    }

    /// The program's file on this machine, if the nodes need a copy of it.
    async fn missing(&self, nodes: Nodes<'_>, shared: Option<&str>) -> Result<Option<&Path>, Failure> {
        // A path is valid on the nodes only if the directory is shared.
        let may_be_there = shared.is_some() || !self.word.contains('/');
        let must_be_there = self.local.is_none() && self.word.contains('/') && self.spec.batch.is_none();
        if self.local.is_some() && may_be_there || must_be_there {
            let (dir, word) = (quote(shared.unwrap_or(DIR)), quote(&self.word));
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

    /// Starts the ranks, or the script. Returns how long before the end of the cluster's lifetime they are signalled.
    pub(super) async fn start(
        &self,
        nodes: Nodes<'_>,
        shared: Option<&str>,
        stdin: &Stdin,
    ) -> Result<u64, Failure> {
        let arguments = [shared.unwrap_or(DIR), stdin.send(nodes).await?].map(quote).join(" ");
        let own =
            nodes.record.until.zip(self.spec.signal_s).map(|(until, it)| until.saturating_sub(now_s() + it));
        let lead_s = own.unwrap_or(0).max(self.spec.grace_s);
        let start = async {
            Ok(nodes
                .ask(nodes.first()?, &format!("{AS_ROOT} {} {arguments}", spool::script("start")))
                .await?)
        };
        tokio::try_join!(start, alarm::set(nodes, lead_s))?;
        Ok(lead_s)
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
            "mkdir -p {own}/first {own}/last && {} && {}",
            agent::receive(),
            agent::command(&format!("unpack {own}"))
        )),
        one_dir(&format!("{} {store}", if is_first { "serve" } else { "connect" })),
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
    /// Writes the agent, an archive of our own files, and after `wait` one of the input.
    fn write(&self, to: io::PipeWriter, wait: impl FnOnce()) -> io::Result<()> {
        let mut to = BufWriter::with_capacity(1 << 16, to);
        to.write_all(PROGRAM)?;
        for (name, bytes) in &self.files {
            let entry = Entry::File { size: bytes.len() as u64, from: 0 };
            Header { mode: 0o700, ..Header::bare(Path::new(name), entry) }.write(&mut to)?;
            write_bytes(bytes, &mut to)?;
        }
        Header::bare(Path::new(""), Entry::End).write(&mut to)?;
        to.flush()?;
        wait();
        self.input.write(&mut to).and_then(|()| to.flush())
    }
}
