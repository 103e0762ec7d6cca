//! Brings a job's files to the directory of `--out`.
//!
//! A node keeps them in its memory, so they die with it. While the job runs, what has changed is therefore copied to
//! DIR/NODE.partial-STARTED now and then. When it has ended, all files are fetched to DIR/NODE, and only then is that copy deleted.

use super::launch::{COPIED, DIR};
use super::nodes::{AT_ONCE, NodeError, Nodes};
use crate::output::{Failure, Output};
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, BufReader, Read as _, Seek as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;
use tokio::time::Instant;
use trimtab_vc::archive::{Place, Unpacked};
use trimtab_vc::error::Context as _;
use trimtab_vc::record::NodeRecord;

/// The pause before the first copy. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_secs(4);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// A pause is at least this many times as long as the copy before it, so that copies do not slow the job much.
const PAUSE_FACTOR: u32 = 10;
/// A node may send this many times its memory. Its files fill half of that at most, unless they have holes.
const SIZE_FACTOR: u64 = 16;
/// How many of the entries that were left out are named for each node.
const MAX_NOTES: usize = 20;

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

    /// Whether the files of some node have yet to be fetched.
    pub(super) fn is_pending(self) -> bool {
        self.nodes.record.nodes.iter().any(|node| self.partial(node).exists())
    }

    /// Fetches the files of every node that answers, and returns what went wrong with the others.
    pub(super) async fn fetch(self, output: &Output) -> Vec<NodeError> {
        let all = stream::iter(&self.nodes.record.nodes).map(|node| self.fetch_or_explain(output, node));
        all.buffer_unordered(AT_ONCE).filter_map(std::future::ready).collect().await
    }

    /// Deletes the copy of a node's files once they are fetched, and otherwise points to it.
    async fn fetch_or_explain(self, output: &Output, node: &NodeRecord) -> Option<NodeError> {
        let (failed, partial) = (self.fetch_from(output, node).await.err(), self.partial(node));
        if failed.is_none() {
            drop(fs::remove_dir_all(&partial));
        } else if fs::read_dir(&partial).is_ok_and(|mut files| files.next().is_some()) {
            output.note(&format!(
                "an earlier copy of the files of {} is in {}",
                node.name,
                partial.display()
            ));
        }
        failed
    }

    async fn fetch_from(self, output: &Output, node: &NodeRecord) -> Result<(), NodeError> {
        let dir = self.dir.join(&node.name);
        fs::create_dir_all(&dir)
            .map_err(|error| NodeError::new(node, format!("{}: {error}", dir.display())))?;
        // Leave out the program only if we copied it there: an output file may be named like a program in the image.
        let line = format!(
            "cd {DIR} && {{ [ ! -e {COPIED} ] || rm -f \"./$(cat {COPIED})\"; }} && busybox tar -c -f - ."
        );
        let (notes, noted) = mpsc::sync_channel(MAX_NOTES);
        let report = move |Unpacked { path, left_out }| {
            drop(left_out.map(|why| notes.try_send(format!("{path:?} {why}, and was not fetched"))));
        };
        let done = self.unpack(node, &line, Stdio::null(), &dir, report).await;
        noted.try_iter().for_each(|note| output.note(&format!("{}: {note}", node.name)));
        // It is still empty if the node is lost.
        done.inspect_err(|_| drop(fs::remove_dir(&dir)))
    }

    /// Unpacks into `dir` what a command on a node writes.
    async fn unpack(
        self,
        node: &NodeRecord,
        line: &str,
        input: Stdio,
        dir: &Path,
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
            .saturating_mul(SIZE_FACTOR << 20);
        let unpack = move |from| {
            let mut from = BufReader::with_capacity(1 << 16, from).take(limit);
            let done = place.unpack(&mut from, report);
            let too_much = || io::Error::other(format!("its files exceed {SIZE_FACTOR} times its memory"));
            if from.limit() == 0 { Err(too_much()) } else { done }
        };
        self.nodes.pipe(node, line, input, unpack).await
    }
}

/// The copies that are made while the job runs.
pub(super) struct Copies<'a> {
    results: Results<'a>,
    /// What has been copied from each node.
    copied: Vec<Listing>,
    pause: Duration,
}

impl<'a> Copies<'a> {
    pub(super) fn new(results: Results<'a>) -> Self {
        Self { results, copied: vec![Listing::new(); results.nodes.record.nodes.len()], pause: FIRST_PAUSE }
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
        "cd {DIR} && date +%s && busybox find . ! -type d ! -path '*\n*' ! -path \"./$(cat {COPIED})\" -print0 \
         | busybox xargs -0r busybox stat -c '%Z %i-%s %n' || :"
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
        let done = results.unpack(node, &pack, input().context("a list")?.into(), &dir, report).await;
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

/// Reads the node's time, and then `CTIME INODE-SIZE PATH` for each file.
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
