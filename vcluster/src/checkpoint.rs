//! The files of one cluster's checkpoints, in a directory that all its hosts share (docs/internals/DECISIONS.md).
//!
//! ```text
//! PARK_DIR/.checkpoints/CLUSTER/TERM-BEAT.token   who coordinates it. It is only ever renamed
//!                               TERM.json         that coordinator's state, with the keys and the list of whole checkpoints
//!                               SHA256.blob       the image
//!                               ID/NODE.save      a node's memory, with NODE.cpu and NODE.sum as for parking, and NODE.stamp once it is complete
//! ```
//!
//! Every method that takes files may wait for a file server.

use crate::checksum;
use crate::config::Park;
use crate::error::{Context as _, Error, Result};
use crate::image::{self, Blob};
use crate::lifecycle::succession::Token;
use crate::machine::{Files, Metadata, Write};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// No host has this name.
const ROOT: &str = ".checkpoints";
const TOKEN: &str = "token";
const STATE: &str = "json";

/// Size and time of saved memory, which cost nothing to look at. Whatever cuts it short or writes to it changes them.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Stamp(u64, u64);

impl Stamp {
    fn of(files: &(dyn Files + 'static), memory: &Path) -> Option<Self> {
        files.metadata(memory).map(|Metadata { bytes, modified_s, .. }| Self(bytes, modified_s))
    }
}

/// The directory of one cluster.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointDir(PathBuf);

impl CheckpointDir {
    /// # Errors
    /// `park.dir` is not set, or `cluster` is no id.
    pub(crate) fn new(park: &Park, cluster: &str) -> Result<Self> {
        if park.dir.as_os_str().is_empty() {
            return Err(Error::key("park.dir", "not set in vcluster.toml, so there can be no checkpoints"));
        }
        Ok(Self(park.dir.join(ROOT).join(image::name(cluster)?)))
    }

    /// The ids of all clusters that have one.
    pub(crate) fn all(files: &dyn Files, park_dir: &Path) -> Vec<String> {
        let name = |dir: PathBuf| Some(dir.file_name()?.to_str()?.to_owned());
        files.list(&park_dir.join(ROOT)).into_iter().filter_map(name).collect()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn checkpoint(&self, id: u32) -> PathBuf {
        self.0.join(format!("{id:08x}"))
    }

    pub(crate) fn memory(&self, id: u32, node: &str) -> PathBuf {
        self.checkpoint(id).join(format!("{node}.save"))
    }

    pub(crate) fn blob(&self, blob: &Blob) -> PathBuf {
        self.0.join(format!("{}.blob", blob.sha256))
    }

    fn token_file(&self, Token { term, beat }: Token) -> PathBuf {
        self.0.join(format!("{term}-{beat}.{TOKEN}"))
    }

    /// Lists the directory, since NFS would answer a lookup from its cache.
    pub(crate) fn token(&self, files: &(dyn Files + 'static)) -> Option<Token> {
        let parse = |file: PathBuf| {
            let (term, beat) = file.file_stem()?.to_str()?.split_once('-')?;
            Some(Token { term: term.parse().ok()?, beat: beat.parse().ok()? })
        };
        files.find(&self.0, TOKEN).into_iter().filter_map(parse).max()
    }

    /// Returns whether the token is now `to` because of this call.
    pub(crate) fn swap(&self, files: &dyn Files, from: Token, to: Token) -> bool {
        files.rename(&self.token_file(from), &self.token_file(to)).is_ok()
    }

    /// Makes the directory for the first term. The state comes first, so that it names who is to clean up.
    pub(crate) fn create(&self, files: &(dyn Files + 'static), state: &impl Serialize) -> Result<()> {
        files.save(&self.state_file(1), state)?;
        let first = self.token_file(Token { term: 1, beat: 0 });
        match self.token(files) {
            Some(_) => Ok(()),
            None => files.write(&first, &[], Write::Durable).context(first.display()),
        }
    }

    /// Checks that this host sees the directory, and that it is still in this term.
    pub(crate) fn check(&self, files: &(dyn Files + 'static), term: u32) -> Result<()> {
        // A listing may miss a file that is being renamed.
        match self.token(files).or_else(|| self.token(files)) {
            Some(token) if token.term == term => Ok(()),
            Some(_) => Err(Error::BadRequest("another host has taken the cluster over")),
            None => Err(Error::key(
                "park.dir",
                format!("{} is not there; all hosts must share that directory", self.0.display()),
            )),
        }
    }

    /// Whether the directory has been removed, as opposed to being out of reach.
    pub(crate) fn is_gone(&self, files: &(dyn Files + 'static)) -> bool {
        !files.exists(&self.0) && self.0.parent().is_some_and(|root| files.exists(root))
    }

    fn state_file(&self, term: u32) -> PathBuf {
        self.0.join(format!("{term}.{STATE}"))
    }

    /// The terms that have a state, the latest first.
    fn terms(&self, files: &(dyn Files + 'static)) -> Vec<u32> {
        let parse = |file: PathBuf| file.file_stem()?.to_str()?.parse().ok();
        let mut terms: Vec<u32> = files.find(&self.0, STATE).into_iter().filter_map(parse).collect();
        terms.sort_unstable_by(|a, b| b.cmp(a));
        terms
    }

    /// The state of the latest coordinator that has written one.
    pub(crate) fn load<T: DeserializeOwned>(&self, files: &(dyn Files + 'static)) -> Option<T> {
        files.load(&self.state_file(*self.terms(files).first()?))
    }

    /// Replaces the state, in the term of this coordinator.
    pub(crate) fn save(&self, files: &(dyn Files + 'static), term: u32, json: &[u8]) -> Result<()> {
        self.check(files, term)?;
        let file = self.state_file(term);
        files.write(&file, json, Write::Durable).context(file.display())?;
        self.terms(files)
            .into_iter()
            .filter(|it| *it < term)
            .for_each(|it| files.delete(&self.state_file(it)));
        Ok(())
    }

    /// Notes that a node's memory is complete.
    pub(crate) fn stamp(files: &(dyn Files + 'static), memory: &Path) -> Result<()> {
        let stamp = Stamp::of(files, memory).ok_or(std::io::ErrorKind::NotFound).context(memory.display())?;
        files.save(&memory.with_extension("stamp"), &stamp)
    }

    /// Whether a node's memory is complete, and has not been touched since.
    pub(crate) fn is_whole(files: &(dyn Files + 'static), memory: &Path) -> bool {
        Stamp::of(files, memory).is_some_and(|now| files.load(&memory.with_extension("stamp")) == Some(now))
    }

    /// Whether memory that was complete is known to have been touched. If its stamp cannot be read, only a restore can tell.
    pub(crate) fn is_damaged(files: &(dyn Files + 'static), memory: &Path) -> bool {
        let stamp = files.try_load::<Stamp>(&memory.with_extension("stamp"));
        stamp
            .inspect_err(|why| tracing::error!("{why}"))
            .is_ok_and(|it| it.is_none() || it != Stamp::of(files, memory))
    }

    /// Reads all of a node's memory, and returns whether it has changed. [`Self::is_damaged`] says so from then on.
    pub(crate) fn has_changed(files: &(dyn Files + 'static), memory: &Path) -> Result<bool> {
        let has_changed = checksum::differs(files, memory)?;
        if has_changed {
            tracing::error!("{} does not match its checksum", memory.display());
            files.delete(&memory.with_extension("stamp"));
        }
        Ok(has_changed)
    }

    /// Removes all checkpoints but these.
    pub(crate) fn sweep(&self, files: &(dyn Files + 'static), keep: &[u32]) {
        for path in files.list(&self.0) {
            let is_kept = keep.iter().any(|id| self.checkpoint(*id) == path);
            if !is_kept && files.metadata(&path).is_some_and(|it| it.is_dir) {
                files.delete_dir(&path);
            }
        }
    }

    /// Removes everything: first the token, so that nobody takes the cluster over, and last the state. Returns whether all is gone.
    pub(crate) fn remove(&self, files: &(dyn Files + 'static)) -> bool {
        files.find(&self.0, TOKEN).iter().for_each(|token| files.delete(token));
        self.sweep(files, &[]);
        files.find(&self.0, "blob").iter().for_each(|blob| files.delete(blob));
        files.delete_dir(&self.0);
        self.is_gone(files)
    }
}
