//! `stops.json` in the state directory: what the admin has stopped by command. Only another command ends that.
//!
//! Whenever a stop may have been lost, the daemon starts with [`Stops::SAFE`].

use crate::cluster::member::{read_json, replace};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::Path;
use trimtab_cli::file;
use trimtab_tuner::decision::Mode;

const FILE: &str = "stops.json";
/// What a start with [`Stops::SAFE`] means for the admin.
const SAFE_START: &str = "paused and in the mode observe, until trimtabctl resume and trimtabctl mode";

/// How far tuning is paused, in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Pause {
    #[default]
    None,
    /// `trimtabctl pause`.
    Plain,
    /// `trimtabctl pause --restore`.
    Restore,
}

/// The contents of the file, which is absent while nothing is stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stops {
    pub(crate) pause: Pause,
    /// The mode that a command has set below the configured one.
    pub(crate) lowered_mode: Option<Mode>,
}

impl Stops {
    const SAFE: Self = Self { pause: Pause::Restore, lowered_mode: Some(Mode::Observe) };

    /// Reads the file. If its stops are unknown, also returns a line that says why.
    pub(crate) fn read(dir: &Path) -> (Self, Option<String>) {
        let path = dir.join(FILE);
        let problem = match (read_json(&path), file::beside(&path, 0o600)) {
            (Err(error), _) if error.kind() != ErrorKind::NotFound => format!("cannot be read: {error}"),
            // A full disk has left an empty file, if any command has failed.
            (_, Err(error)) if error.kind() != ErrorKind::StorageFull => {
                format!("cannot be written: {error}")
            }
            (read, _) => return (read.unwrap_or_default(), None),
        };
        (Self::SAFE, Some(format!("{} {problem}; trimtabd starts {SAFE_START}", path.display())))
    }

    /// Writes the file durably.
    ///
    /// # Errors
    /// Names the file, and what the next start will do if that is known.
    pub(crate) fn save(self, dir: &Path) -> Result<(), String> {
        let path = dir.join(FILE);
        if self == Self::default() {
            return file::remove(&path).map_err(|error| format!("{}: {error}", path.display()));
        }
        let text = serde_json::to_string_pretty(&self).map_err(|error| error.to_string())?;
        replace(&path, &text).map_err(|error| {
            // An empty file needs no space, and cannot be read.
            let emptied = std::fs::File::create(&path).and_then(|it| it.sync_all());
            match emptied.and_then(|()| file::sync_name(&path)).is_ok() || Self::read(dir).1.is_some() {
                true => format!("{error}; it will then be {SAFE_START}"),
                false => error,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_known_to_be_allowed_is_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let stops = Stops { pause: Pause::Plain, lowered_mode: Some(Mode::Advise) };
        for stops in [stops, Stops::default()] {
            stops.save(dir.path()).unwrap();
            assert_eq!(Stops::read(dir.path()), (stops, None));
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        for text in ["", "{}", r#"{"pause":"pl"#, r#"{"pause":"none","format_version":2}"#] {
            std::fs::write(dir.path().join(FILE), text).unwrap();
            let (stops, why) = Stops::read(dir.path());
            assert!(stops == Stops::SAFE && why.unwrap().contains("stops.json cannot be read"), "{text}");
        }
        let gone = dir.path().join("gone");
        assert!(stops.save(&gone).unwrap_err().ends_with(SAFE_START));
        assert_eq!(Stops::read(&gone).0, Stops::SAFE);
    }
}
