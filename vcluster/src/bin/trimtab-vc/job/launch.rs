//! Brings a job to its nodes and starts it. What can be wrong with the command is found before any node is started.

use super::input::{Input, header};
use super::nodes::{AT_ONCE, Nodes};
use super::settings::Settings;
use super::{alarm, spool};
use crate::cli::RunArgs;
use crate::output::Failure;
use crate::ssh::{AS_ROOT, quoted};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::ffi::OsString;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tar::{Builder, EntryType};
use trimtab_vc::error::Context as _;
use trimtab_vc::record::{NodeRecord, Request};

/// The job's working directory on each node, unless the user's own is shared.
pub(super) const DIR: &str = "/tmp/job";
/// The file on each node that names the program if we copied it into [`DIR`].
pub(super) const COPIED: &str = "/tmp/trimtab-program";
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
    pub(super) grace_s: u64,
}

impl<'a> Launch<'a> {
    pub(super) fn new(args: &'a RunArgs, request: &Request) -> Result<Self, Failure> {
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
        } else {
            input.clone().add_program(Path::new(word))?;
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
            grace_s,
        })
    }

    /// Copies to each node what the job needs there. `shared` is its directory, if that is the user's own.
    pub(super) async fn copy(&self, nodes: Nodes<'_>, shared: Option<&str>) -> Result<(), Failure> {
        let mut input = if shared.is_some() { Input::default() } else { self.input.clone() };
        let (mut program, mut files) = (OsString::from(self.word), Vec::new());
        if let Some(local) = self.missing(nodes, shared).await? {
            let name = local.file_name().unwrap_or_default();
            input.add_program(local)?;
            program = Path::new(DIR).join(name).into();
            files.push((COPIED.to_owned(), name.as_encoded_bytes().to_vec()));
        }
        input.check_size(nodes.record.shape.memory_mib, nodes.record.scratch_mib)?;
        let command = [&*program].into_iter().chain(self.args.program[1..].iter().map(OsString::as_os_str));
        let own = [
            ("job.sh", include_bytes!("job.sh").to_vec()),
            ("mpirun.sh", self.settings.for_mpirun()),
            ("rank.sh", self.settings.for_rank(command)),
            ("ending", format!("{} {}\n", self.args.signal, self.grace_s).into_bytes()),
        ];
        files.extend(own.map(|(name, bytes)| (format!("{}/{name}", spool::DIR), bytes)));
        let load = Arc::new(Load { files, input });
        let copies = stream::iter(&nodes.record.nodes).map(|node| send(nodes, node, load.clone()));
        copies.buffer_unordered(AT_ONCE).try_collect().await
    }

    /// The program's file on this machine, if the nodes need a copy of it.
    async fn missing(&self, nodes: Nodes<'_>, shared: Option<&str>) -> Result<Option<&Path>, Failure> {
        // A path is valid on the nodes only if the directory is shared.
        let may_be_there = shared.is_some() || !self.word.contains('/');
        if self.local.is_some() && may_be_there {
            let (dir, word) = (quoted([shared.unwrap_or(DIR)]), quoted([self.word]));
            let look = format!("cd {dir} 2>/dev/null; command -v {word} || :");
            if !nodes.ask(nodes.first()?, &look).await?.is_empty() {
                return Ok(None);
            }
        }
        Ok(self.local.as_deref())
    }

    /// Starts one rank per vCPU.
    pub(super) async fn start(&self, nodes: Nodes<'_>, shared: Option<&str>) -> Result<(), Failure> {
        alarm::set(nodes, self.grace_s).await?;
        let fetch = if self.args.out.is_some() { "1" } else { "0" };
        let arguments =
            quoted([shared.unwrap_or(DIR), fetch, if self.args.takes_input() { "60" } else { "0" }]);
        nodes
            .ask(nodes.first()?, &format!("{AS_ROOT} {} {arguments}", spool::script("start")))
            .await
            .map(drop)
    }
}

/// What each node gets.
struct Load {
    /// Our own files, by absolute path.
    files: Vec<(String, Vec<u8>)>,
    input: Input,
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
    let written = tokio::task::spawn_blocking(move || load.write(to));
    let unpack = format!("mkdir -p {DIR} && exec busybox tar -x -o -f - -C /");
    let unpacked = nodes.pipe(node, &unpack, from.into(), |_| Ok(())).await;
    match written.await.context("copying")? {
        // The node has stopped reading, and says why.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.to_string().into()),
        _ => Ok(unpacked?),
    }
}
