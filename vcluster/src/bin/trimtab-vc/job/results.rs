//! Brings a job's files to the directory of `--out`.
//!
//! A node keeps them in its memory, so they die with it. While the job runs, what has changed is therefore copied to
//! DIR/NODE.partial-STARTED now and then. When it has ended, all files but unchanged inputs are fetched to DIR/NODE, and only then is
//! that copy deleted.
//!
//! Files that do not change make the same archive each time, so a fetch resumes by having the node skip the bytes that have arrived.

use super::launch::DIR;
use super::nodes::{AT_ONCE, NodeError, Nodes, SSH_FAILED};
use super::spool;
use crate::client::Client;
use crate::output::Failure;
use crate::ssh::quoted;
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;
use tokio::time::Instant;
use trimtab_vc::archive::{Bookmark, Place, Unpacked};
use trimtab_vc::error::Context as _;
use trimtab_vc::record::{NodeRecord, NodeState, Stage};

/// The pause before the first copy. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_secs(4);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// A pause is at least this many times as long as the copy before it, so that copies do not slow the job much.
const PAUSE_FACTOR: u32 = 10;
/// A node may send this many times its memory. Its files fill half of that at most, unless they have holes.
const SIZE_FACTOR: u64 = 16;
/// How many of the entries that were left out are named for each node.
const MAX_NOTES: usize = 20;
/// The pause before a node that does not answer is tried again.
const RETRY: Duration = Duration::from_secs(2);
/// The shell command that prints a digest of a directory's entries, in the order in which tar finds them.
const DIGEST: &str =
    "busybox find . -print0 | busybox xargs -0 busybox stat -c '%z %i %s %n' | busybox sha256sum";
const DIGEST_BYTES: u64 = 64;

/// Where a job's files go.
#[derive(Clone, Copy)]
pub(super) struct Results<'a> {
    pub(super) nodes: Nodes<'a>,
    pub(super) dir: &'a Path,
}

/// The files of a node, each with what changes when it does; `None` if it may change again within that second.
type Listing = BTreeMap<PathBuf, Option<String>>;

impl Results<'_> {
    fn partial(self, node: &NodeRecord) -> PathBuf {
        self.dir.join(format!("{}.partial-{}", node.name, self.nodes.record.started))
    }

    /// Makes the directories for the copies. Each stands for a node whose files have yet to be fetched.
    pub(super) fn prepare(self) -> Result<(), Failure> {
        let make = |dir: PathBuf| fs::create_dir_all(&dir).context(dir.display());
        Ok(self.nodes.record.nodes.iter().map(|node| self.partial(node)).try_for_each(make)?)
    }

    /// The directory on which each process that makes copies holds a shared lock.
    fn lock(self) -> Option<fs::File> {
        fs::File::open(self.partial(self.nodes.record.nodes.first()?)).ok()
    }

    /// Whether some process makes copies. Without locks none is seen, which does no harm: each file is replaced as a whole.
    pub(super) fn are_copied(self) -> bool {
        self.lock().is_some_and(|dir| matches!(dir.try_lock(), Err(fs::TryLockError::WouldBlock)))
    }

    /// Whether the files of some node have yet to be fetched.
    pub(super) fn is_pending(self) -> bool {
        self.nodes.record.nodes.iter().any(|node| self.is_pending_on(node))
    }

    /// A directory that is out of reach, or has been removed, is no sign of a fetch.
    fn is_pending_on(self, node: &NodeRecord) -> bool {
        self.partial(node).try_exists().unwrap_or(true) || !self.dir.join(&node.name).exists()
    }

    fn bookmark(self, node: &NodeRecord) -> PathBuf {
        self.dir.join(format!(".{}.fetch-{}", node.name, self.nodes.record.started))
    }

    /// Deletes what a fetch from a node needs to resume.
    fn tidy_up(self, node: &NodeRecord) {
        if let Ok(place) = Place::open(&self.dir.join(&node.name)) {
            Bookmark::discard(&self.bookmark(node), &place);
        }
    }

    /// Deletes what is left of fetches from nodes that have ended.
    pub(super) fn give_up(self) {
        self.nodes.record.nodes.iter().for_each(|node| self.tidy_up(node));
    }

    /// Fetches the files of every node that has yet to be fetched from, and returns what went wrong.
    pub(super) async fn fetch(self, client: &Client, tell: &dyn Fn(&str)) -> Vec<NodeError> {
        let pending = self.nodes.record.nodes.iter().filter(|node| self.is_pending_on(node));
        let all = stream::iter(pending).map(|node| self.fetch_or_explain(client, tell, node));
        all.buffer_unordered(AT_ONCE).filter_map(std::future::ready).collect().await
    }

    /// Deletes the copy of a node's files once they are fetched, and otherwise points to it.
    async fn fetch_or_explain(
        self,
        client: &Client,
        tell: &dyn Fn(&str),
        node: &NodeRecord,
    ) -> Option<NodeError> {
        // It may have been removed, and marks the node as pending.
        drop(fs::create_dir_all(self.partial(node)));
        let (failed, partial) = (self.insist(client, tell, node).await.err(), self.partial(node));
        if failed.is_none() {
            self.tidy_up(node);
            drop(fs::remove_dir_all(&partial));
        } else if fs::read_dir(&partial).is_ok_and(|mut files| files.next().is_some()) {
            tell(&format!("an earlier copy of the files of {} is in {}", node.name, partial.display()));
        }
        failed
    }

    /// Fetches from a node for as long as it may answer again. It does not while it stands still, or while a link is down.
    async fn insist(self, client: &Client, tell: &dyn Fn(&str), node: &NodeRecord) -> Result<(), NodeError> {
        let mut lost = NodeError { is_lost: true, ..NodeError::new(node, "it has ended") };
        loop {
            let record = client
                .status(&self.nodes.record.name)
                .await
                .map_err(|why| NodeError::new(node, why.text()))?;
            let is_down = record.nodes.iter().any(|it| it.name == node.name && it.state == NodeState::Down);
            if record.stage == Stage::Gone || record.is_kept() || record.stage == Stage::Ending && is_down {
                return Err(lost);
            }
            match self.fetch_from(client, tell, node, record.checkpoints.restarts).await {
                Err(error) if error.is_lost => lost = error,
                done => return done,
            }
            tell(&format!("{}; the fetch is tried again", lost.text));
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn fetch_from(
        self,
        client: &Client,
        tell: &dyn Fn(&str),
        node: &NodeRecord,
        restarts: u32,
    ) -> Result<(), NodeError> {
        // Only a node that answers is a reason for the cluster to stay.
        self.nodes.pipe(node, "true", Stdio::null(), |_| Ok(())).await?;
        client.fetching(&self.nodes.record.name, self.transfer(tell, node, restarts)).await
    }

    /// Brings what is still missing of a node's files to the disk.
    async fn transfer(self, tell: &dyn Fn(&str), node: &NodeRecord, restarts: u32) -> Result<(), NodeError> {
        let read = |from: io::PipeReader| io::read_to_string(from.take(2 * DIGEST_BYTES));
        let line =
            format!("({}) 2> /dev/null; cd {DIR} && {DIGEST}", spool::script(&format!("drop-inputs {DIR}")));
        let digest = self.nodes.pipe(node, &line, Stdio::null(), read).await?;
        let dir = self.dir.join(&node.name);
        let failed = |error: io::Error| NodeError::new(node, format!("{}: {error}", dir.display()));
        // A crash of this host may have lost what seemed to be written.
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let (version, file) = (format!("{boot:?} {restarts} {digest:?}"), self.bookmark(node));
        let place = fs::create_dir_all(&dir).and_then(|()| Place::open(&dir)).map_err(failed)?;
        // While another process has the bookmark, this one fetches without.
        let bookmark = blocking(move || Bookmark::open(&file, &place, &version)).await.ok();
        let offset = bookmark.as_ref().map_or(0, Bookmark::offset);
        if offset > 0 {
            tell(&format!("{}: the fetch resumes after {offset} bytes", node.name));
        }
        let line = format!("cd {DIR} && {}", pack(offset, digest.trim()));
        let (notes, noted) = mpsc::sync_channel(MAX_NOTES);
        let report = move |Unpacked { path, left_out }| {
            drop(left_out.map(|why| notes.try_send(format!("{path:?} {why}, and was not fetched"))));
        };
        let done = self.unpack(node, &line, Stdio::null(), (&dir, bookmark), report).await;
        noted.try_iter().for_each(|note| tell(&format!("{}: {note}", node.name)));
        done?;
        // The other copies are about to be deleted.
        let opened = fs::File::open(&dir).map_err(failed)?;
        blocking(move || Ok(rustix::fs::syncfs(opened)?)).await.map_err(failed)
    }

    /// Unpacks into `dir` what a command on a node writes.
    async fn unpack(
        self,
        node: &NodeRecord,
        line: &str,
        input: Stdio,
        (dir, bookmark): (&Path, Option<Bookmark>),
        report: impl FnMut(Unpacked) + Send + 'static,
    ) -> Result<(), NodeError> {
        let place =
            Place::open(dir).map_err(|error| NodeError::new(node, format!("{}: {error}", dir.display())))?;
        let limit = self
            .nodes
            .record
            .shape
            .memory_mib
            .max(self.nodes.record.scratch_mib)
            .saturating_mul(SIZE_FACTOR << 20)
            .saturating_sub(bookmark.as_ref().map_or(0, Bookmark::offset));
        let unpack = move |from| {
            let mut from = BufReader::with_capacity(1 << 16, from).take(limit);
            let done = place.resume(&mut from, bookmark, report).map_err(|error| {
                // The tar crate has no kind of error for an archive that ends in a header.
                let is_cut =
                    error.kind() == io::ErrorKind::Other && from.fill_buf().is_ok_and(<[u8]>::is_empty);
                if is_cut { io::Error::new(io::ErrorKind::UnexpectedEof, error) } else { error }
            });
            let too_much = || io::Error::other(format!("its files exceed {SIZE_FACTOR} times its memory"));
            if from.limit() == 0 { Err(too_much()) } else { done }
        };
        self.nodes.pipe(node, line, input, unpack).await
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// The shell command that sends a directory's archive from `offset` on. If its files no longer have this digest, the parts may not fit
/// together, and it ends like a lost connection.
fn pack(offset: u64, digest: &str) -> String {
    const TAR: &str = "busybox tar -c -f - .";
    if offset == 0 {
        return TAR.to_owned();
    }
    // busybox's tail counts with 32 bits.
    let skip = format!(
        "busybox dd bs=16384 count={} iflag=fullblock && busybox dd bs=1 count={}",
        offset / 16384,
        offset % 16384
    );
    let check = format!("[ \"$({DIGEST})\" = \"$0\" ] || exit {SSH_FAILED}");
    let script = format!("{TAR} | {{ {{ {skip}; }} > /dev/null 2>&1 && cat; }} || exit; {check}");
    format!("busybox sh -o pipefail -c {}", quoted([script.as_str(), digest]))
}

/// The copies that are made while the job runs.
pub(super) struct Copies<'a> {
    results: Results<'a>,
    /// What has been copied from each node.
    copied: Vec<Listing>,
    pause: Duration,
    _lock: Option<fs::File>,
}

impl<'a> Copies<'a> {
    pub(super) fn new(results: Results<'a>) -> Self {
        let copied = vec![Listing::new(); results.nodes.record.nodes.len()];
        let lock = results.lock().filter(|dir| dir.try_lock_shared().is_ok());
        Self { results, copied, pause: FIRST_PAUSE, _lock: lock }
    }

    /// Waits until the next copy is due.
    pub(super) async fn rest(&self) {
        tokio::time::sleep(self.pause).await;
    }

    /// Copies what has changed. What fails is tried again the next time.
    pub(super) async fn update(&mut self) {
        let (results, begin) = (self.results, Instant::now());
        let all = stream::iter(results.nodes.record.nodes.iter().zip(&mut self.copied));
        all.for_each_concurrent(
            AT_ONCE,
            |(node, copied)| async move { drop(copy(results, node, copied).await) },
        )
        .await;
        self.pause = (2 * self.pause).min(LONGEST_PAUSE).max(PAUSE_FACTOR * begin.elapsed());
    }
}

async fn copy(results: Results<'_>, node: &NodeRecord, copied: &mut Listing) -> Result<(), Failure> {
    // A name with a line break could not be told from two; such a file is only fetched at the end.
    let list = format!(
        "cd {DIR} && date +%s && busybox find . ! -type d ! -path '*\n*' -print0 \
         | busybox xargs -0r busybox stat -c '%Z %i-%s-%Y %n' \
         | busybox awk 'BEGIN {{ while ((getline < \"{}/inputs\") > 0) input[$0] = 1 }} !($0 in input)' || :",
        spool::DIR
    );
    let (dir, listing) = (results.partial(node), parse(&results.nodes.ask(node, &list).await?));
    let is_new =
        |(path, stamp): &(&PathBuf, &Option<String>)| stamp.is_none() || copied.get(*path) != Some(*stamp);
    let names: Vec<u8> = listing
        .iter()
        .filter(is_new)
        .flat_map(|(path, _)| [path.as_os_str().as_bytes(), b"\0"].concat())
        .collect();
    if !names.is_empty() {
        let input = || {
            let mut file = tempfile::tempfile()?;
            file.write_all(&names).and_then(|()| file.rewind()).map(|()| file)
        };
        // tar gives up in the middle of a file that shrinks, and the next archive must not be taken for its rest. 255 stops xargs.
        let pack = format!("cd {DIR} && busybox xargs -0 busybox sh -c 'tar -c -f - \"$@\" || exit 255' sh");
        let (arrived, paths) = mpsc::sync_channel(listing.len());
        let report = move |it: Unpacked| drop(arrived.try_send(Path::new(".").join(it.path)));
        let done = results.unpack(node, &pack, input().context("a list")?.into(), (&dir, None), report).await;
        copied.extend(paths.try_iter().filter_map(|path| Some((path.clone(), listing.get(&path)?.clone()))));
        done?;
    }
    // Only now, since a new file may be meant to replace one of these.
    let place = Place::open(&dir).context(dir.display())?;
    copied
        .extract_if(.., |path, _| !listing.contains_key(path))
        .for_each(|(path, _)| drop(place.remove(&path)));
    Ok(())
}

/// Reads the node's time, and then `CTIME INODE-SIZE-MTIME PATH` for each file.
fn parse(text: &[u8]) -> Listing {
    let number = |bytes: &[u8]| str::from_utf8(bytes).ok()?.parse::<u64>().ok();
    let mut lines = text.split(|byte| *byte == b'\n');
    let now = lines.next().and_then(number).unwrap_or_default();
    let file = |line: &[u8]| {
        let mut words = line.splitn(3, |byte| *byte == b' ');
        let (changed, rest, path) = (number(words.next()?)?, words.next()?, words.next()?);
        let stamp =
            (changed < now.saturating_sub(1)).then(|| format!("{changed} {}", String::from_utf8_lossy(rest)));
        Some((PathBuf::from(OsStr::from_bytes(path)), stamp))
    };
    lines.filter_map(file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_file_that_has_just_changed_is_copied_again() {
        let listing = parse(b"100\n98 7-3 ./an old one\n99 8-0 ./new\n");
        let expected = [("./an old one".into(), Some("98 7-3".to_owned())), ("./new".into(), None)];
        assert_eq!(listing, Listing::from(expected));
    }

    proptest! {
        #[test]
        fn any_listing_can_be_read(text in "([0-9]{0,21}( .{0,4}){0,3}\n){0,5}") {
            prop_assert!(parse(text.as_bytes()).len() < 5);
        }
    }
}
