//! `copies.json` in the state directory: the files that moves have made or left on this host.
//!
//! It is the only proof that a file was made for a move. Without it no file is deleted.

use crate::cluster::member::{read_or_set_aside, replace};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use trimtab_base::units::GuestId;
use trimtab_cluster::peer::HostId;
use trimtab_cluster::promise::MoveId;
use trimtab_cluster::safety::{Definition, OldCopy, Stamp};

const FILE: &str = "copies.json";

/// The contents of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ledger {
    #[serde(skip)]
    file: PathBuf,
    pub(super) files: Vec<Entry>,
    /// This host's moves that may have left something on their target.
    pub(super) prepared: Vec<Prepared>,
    /// Since when every installed qemu has had parallel streams. An update hides that from guests that started before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) parallel_since: Option<SystemTime>,
}

/// One file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) guest: GuestId,
    /// The guest's name.
    pub(super) name: String,
    pub(super) copy: OldCopy,
    /// The file under it, if it is an overlay.
    pub(super) backing: Option<String>,
    /// The file on the move's target, if that has another path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) successor: Option<String>,
    /// How it looked when it was made or left.
    pub(super) stamp: Option<Stamp>,
    pub(super) state: State,
}

/// What a move has done with a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    /// The guest uses it, and is leaving by this move.
    Leaving(MoveId),
    /// It is an old copy.
    Left,
    /// It was being written for a move that failed. Without a stamp, it is not shown to be that file.
    Spoilt,
    /// It was created for this incoming move.
    Made(MoveId),
    /// It was an old copy, and an older daemon has let this incoming move write to it.
    Reused(MoveId),
}

impl State {
    /// Whether no move has the file now.
    pub(super) fn is_at_rest(self) -> bool {
        matches!(self, Self::Left | Self::Spoilt)
    }
}

/// An outgoing move that its target was asked to prepare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Prepared {
    pub(super) id: MoveId,
    pub(super) to: HostId,
    /// The guest has stayed here, and the target has yet to hear that.
    pub(super) has_failed: bool,
    /// The definition that the move brings, if the target had none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) definition: Option<Definition>,
}

impl Ledger {
    /// Reads the file. One that is damaged is set aside, and the files that it lists are never deleted.
    pub(super) fn read(dir: &Path) -> Self {
        let file = dir.join(FILE);
        let found = read_or_set_aside::<Self>(&file);
        Self { file, ..found.unwrap_or_default() }
    }

    /// Adds an entry, in the place of any for the same path.
    pub(super) fn put(&mut self, entry: Entry) {
        self.files.retain(|it| it.copy.path != entry.copy.path);
        self.files.push(entry);
    }

    pub(super) async fn save(&self) -> Result<(), String> {
        let text = serde_json::to_string_pretty(self).map_err(|error| error.to_string())?;
        let file = self.file.clone();
        tokio::task::spawn_blocking(move || replace(&file, &text)).await.map_err(|error| error.to_string())?
    }
}

impl Entry {
    /// One line for the admin.
    pub(super) fn describe(&self) -> String {
        let Self { name, copy: OldCopy { disk, path, .. }, .. } = self;
        let what = if disk.is_empty() { "the UEFI variables".to_owned() } else { format!("disk {disk}") };
        let under = self.backing.as_ref().map(|path| format!(", an overlay of {path}")).unwrap_or_default();
        let next = self
            .successor
            .as_ref()
            .map(|path| format!("; the move has given it the new file {path}"))
            .unwrap_or_default();
        match self.state {
            State::Left => format!("an old copy of {what} of {name} is in {path}{under}{next}"),
            State::Leaving(id) => format!(
                "what may be the only copy of {what} of {name} is in {path}{under}: move {id} is not known to have finished"
            ),
            _ if self.stamp.is_none() => {
                format!("{path} may be an unfinished copy of {what} of {name}, or somebody else's file")
            }
            State::Spoilt => format!("an unfinished and unusable copy of {what} of {name} is in {path}"),
            State::Made(id) | State::Reused(id) => {
                format!("a copy of {what} of {name}, which move {id} may not have finished, is in {path}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[tokio::test]
    async fn a_released_file_opens_whole_and_one_of_a_later_format_is_kept() {
        let released = include_str!("../../../tests/released/6dec2fdc/copies.json");
        for (text, kept_in) in [(released, FILE), (r#"{"format_version":2}"#, "copies.json.unreadable-1")] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(FILE), text).unwrap();
            Ledger::read(dir.path()).save().await.unwrap();
            assert_eq!(fs::read_to_string(dir.path().join(kept_in)).unwrap(), text);
        }
    }
}
