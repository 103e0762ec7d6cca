//! `machine.json` in the state directory: what is known about this machine and must outlive a reboot.

pub use trimtab_policy::cluster::machine::Saved;

use crate::cluster::member::{real_hostname, replace};
use std::io::ErrorKind;
use std::path::Path;

const FILE: &str = "machine.json";

/// The file of [`Saved`].
pub trait SavedFile {
    /// Reads the file. One that is damaged, or was cloned from a host with another name, counts as empty.
    fn read(dir: &Path, name: &str) -> Self;
}

impl SavedFile for Saved {
    fn read(dir: &Path, name: &str) -> Self {
        let file = dir.join(FILE);
        // The daemon may start before DHCP has named the host.
        let is_own = |other: &str| real_hostname(other).zip(real_hostname(name)).is_none_or(|(a, b)| a == b);
        match std::fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice::<Self>(&bytes)?)) {
            Ok(saved) if is_own(&saved.name) => return saved,
            Ok(saved) => tracing::warn!("{} is ignored: it describes {}", file.display(), saved.name),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => tracing::warn!("{} is ignored: {error}", file.display()),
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
