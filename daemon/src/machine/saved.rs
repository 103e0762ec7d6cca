//! `machine.json` in the state directory: what is known about this machine and must outlive a reboot.

use crate::cluster::member::{read_or_set_aside, real_hostname, replace};
use std::path::Path;
use trimtab_cluster::machine::Saved;

const FILE: &str = "machine.json";

/// The file of [`Saved`].
pub trait SavedFile {
    /// Reads the file. One that is damaged is set aside. One that was cloned from a host with another name counts as empty.
    fn read(dir: &Path, name: &str) -> Self;
}

impl SavedFile for Saved {
    fn read(dir: &Path, name: &str) -> Self {
        let file = dir.join(FILE);
        // The daemon may start before DHCP has named the host.
        let is_own = |other: &str| real_hostname(other).zip(real_hostname(name)).is_none_or(|(a, b)| a == b);
        match read_or_set_aside::<Self>(&file) {
            Some(saved) if is_own(&saved.name) => return saved,
            Some(saved) => tracing::warn!("{} is ignored: it describes {}", file.display(), saved.name),
            None => {}
        }
        Self::default()
    }
}

pub(super) async fn write(saved: &Saved, dir: &Path) -> Result<(), String> {
    let text = serde_json::to_string_pretty(saved).map_err(|error| error.to_string())?;
    let file = dir.join(FILE);
    tokio::task::spawn_blocking(move || replace(&file, &text)).await.map_err(|error| error.to_string())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_damaged_file_is_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        for text in ["{", "["] {
            std::fs::write(dir.path().join(FILE), text).unwrap();
            write(&Saved::read(dir.path(), "a"), dir.path()).await.unwrap();
        }
        let kept = |number| std::fs::read_to_string(dir.path().join(format!("{FILE}.unreadable-{number}")));
        assert_eq!([1, 2].map(|number| kept(number).unwrap()), ["{", "["]);
    }

    #[tokio::test]
    async fn only_another_real_name_makes_the_file_a_clone() {
        let dir = tempfile::tempdir().unwrap();
        for (writer, reader, is_read) in
            [("a", "localhost", true), ("localhost", "a", true), ("a", "b", false)]
        {
            let saved = Saved { name: writer.to_owned(), ..Saved::default() };
            write(&saved, dir.path()).await.unwrap();
            assert_eq!(Saved::read(dir.path(), reader) == saved, is_read, "{writer}, {reader}");
        }
    }
}
