//! The files that are copied to the job's directory on each node. They are listed, and found readable, before any node is started.

use crate::output::Failure;
use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use tar::{Builder, EntryType, Header};
use trimtab_vc::archive::stays_inside;
use trimtab_vc::error::Context as _;

/// Files, directories and links, by their path in the job's directory.
#[derive(Clone, Default)]
pub(super) struct Input(BTreeMap<PathBuf, Item>);

#[derive(Clone)]
struct Item {
    source: PathBuf,
    metadata: Metadata,
    /// The permission bits that it gets.
    mode: u32,
}

impl Input {
    /// Adds a file or directory under its last name. `.` and `..` have none, so what they hold is added.
    pub(super) fn add(&mut self, source: &Path) -> Result<(), Failure> {
        self.add_as(Path::new(source.file_name().unwrap_or_default()), source, &[])
    }

    /// Adds a file that is to be run, and returns its path. One that is among the inputs stays there, beside the files that it looks for.
    pub(super) fn add_program(&mut self, source: &Path) -> Result<PathBuf, Failure> {
        let dir = |file: &Path| std::path::absolute(file).ok()?.parent()?.canonicalize().ok();
        let is_it = |other: &Path| other.file_name() == source.file_name() && dir(other) == dir(source);
        let known = self.0.iter().find(|(_, item)| is_it(&item.source)).map(|(path, _)| path.clone());
        let path = known.unwrap_or_else(|| source.file_name().unwrap_or_default().into());
        self.add_as(&path, source, &[])?;
        self.0.entry(path.clone()).and_modify(|item| item.mode |= 0o100);
        Ok(path)
    }

    /// Adds what `source` leads to. `above` are the directories on the way to it.
    fn add_as(&mut self, path: &Path, source: &Path, above: &[&Metadata]) -> Result<(), Failure> {
        let metadata = fs::metadata(source).context(source.display())?;
        let refuse = |why| Err(format!("{}: {why}", source.display()).into());
        if metadata.is_file() {
            File::open(source).context(source.display())?;
            return self.insert(path, source, metadata);
        } else if !metadata.is_dir() {
            return refuse("only files and directories can be copied to nodes");
        } else if above.iter().any(|dir| is_same(dir, &metadata)) {
            return refuse("it leads to a directory that it is in");
        }
        for entry in fs::read_dir(source).context(source.display())? {
            let entry = entry.context(source.display())?;
            let (path, source) = (path.join(entry.file_name()), entry.path());
            // What a link leads to outside would be missing on a node, so that is copied in its place.
            let is_kept = |target: PathBuf| stays_inside(&target, above.len()) || !source.exists();
            if fs::read_link(&source).is_ok_and(is_kept) {
                self.insert(&path, &source, entry.metadata().context(source.display())?)?;
            } else {
                self.add_as(&path, &source, &[above, &[&metadata]].concat())?;
            }
        }
        if path.as_os_str().is_empty() { Ok(()) } else { self.insert(path, source, metadata) }
    }

    fn insert(&mut self, path: &Path, source: &Path, metadata: Metadata) -> Result<(), Failure> {
        let leads_to = |source: &Path| fs::metadata(source).or_else(|_| fs::symlink_metadata(source));
        let is_other = |first: &&Item| !matches!((leads_to(&first.source), leads_to(source)), (Ok(a), Ok(b)) if is_same(&a, &b));
        if let Some(first) = self.0.get(path).filter(is_other) {
            let [first, source, path] = [&first.source, source, path].map(Path::display);
            return Err(format!("{first} and {source} would both be {path} in the job's directory").into());
        }
        let item = Item { source: source.to_owned(), mode: metadata.mode() & 0o777, metadata };
        self.0.insert(path.to_owned(), item);
        Ok(())
    }

    /// Fails if the files cannot fit into a node, whose file system takes half of its memory, or its scratch disk.
    pub(super) fn check_size(&self, memory_mib: u64, scratch_mib: u64) -> Result<(), Failure> {
        let files = self.0.values().filter(|item| item.metadata.is_file());
        let mib = files.map(|item| item.metadata.len()).sum::<u64>().div_ceil(1 << 20);
        if scratch_mib > 0 && mib > scratch_mib {
            return Err(format!("{mib} MiB of input do not fit on a node's disk; raise --scratch").into());
        } else if scratch_mib == 0 && mib > memory_mib / 2 {
            return Err(format!(
                "{mib} MiB of input do not fit into half of a node's memory; raise --mem, or use --data"
            )
            .into());
        }
        Ok(())
    }

    /// Appends everything to an archive, below `dir`.
    pub(super) fn write(&self, archive: &mut Builder<impl Write>, dir: &Path) -> io::Result<()> {
        self.0.iter().try_for_each(|(path, item)| {
            let named = |error: io::Error| {
                io::Error::new(error.kind(), format!("{}: {error}", item.source.display()))
            };
            item.write(archive, &dir.join(path)).map_err(named)
        })
    }
}

impl Item {
    fn write(&self, archive: &mut Builder<impl Write>, path: &Path) -> io::Result<()> {
        let header = |kind, size| {
            let mut header = header(kind, self.mode, size);
            header.set_mtime(self.metadata.mtime().try_into().unwrap_or_default());
            header
        };
        if self.metadata.is_dir() {
            return archive.append_data(&mut header(EntryType::Directory, 0), path, io::empty());
        } else if self.metadata.is_symlink() {
            return archive.append_link(
                &mut header(EntryType::Symlink, 0),
                path,
                fs::read_link(&self.source)?,
            );
        }
        let file = File::open(&self.source)?;
        let size = file.metadata()?.len();
        let mut content = file.take(size);
        archive.append_data(&mut header(EntryType::Regular, size), path, &mut content)?;
        if content.limit() > 0 { Err(io::Error::other("it has shrunk while it was copied")) } else { Ok(()) }
    }
}

/// The header of something that belongs to whoever unpacks it.
pub(super) fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header
}

fn is_same(a: &Metadata, b: &Metadata) -> bool {
    (a.dev(), a.ino()) == (b.dev(), b.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists what `--in` makes of these paths, in a directory that `script` has filled.
    fn listed(script: &str, sources: &[&str]) -> Result<String, String> {
        let (dir, mut input) = (tempfile::tempdir().unwrap(), Input::default());
        let mut sh = std::process::Command::new("sh");
        assert!(
            sh.args(["-ec", &format!("umask 022; {script}")]).current_dir(&dir).status().unwrap().success()
        );
        let added = sources.iter().try_for_each(|source| input.add(&dir.path().join(source)));
        let why = |why: Failure| why.text().replace(&format!("{}/", dir.path().display()), "");
        added.and_then(|()| input.check_size(128, 0)).map_err(why)?;
        let mut archive = Builder::new(Vec::new());
        input.write(&mut archive, Path::new("")).unwrap();
        let line = |entry: tar::Entry<'_, &[u8]>| {
            format!(
                "{} {:o} {};",
                entry.path().unwrap().display(),
                entry.header().mode().unwrap(),
                entry.size()
            )
        };
        let bytes = archive.into_inner().unwrap();
        Ok(tar::Archive::new(&bytes[..]).entries().unwrap().map(|entry| line(entry.unwrap())).collect())
    }

    #[test]
    fn directories_keep_their_modes_and_what_their_links_lead_to() {
        let script = "mkdir -p d/e; echo a > d/run; chmod 4750 d/run; echo abc > far; ln -s ../run d/e/near; ln -s ../far d/far";
        assert_eq!(
            listed(script, &["d/", "d"]).unwrap(),
            "d 755 0;d/e 755 0;d/e/near 777 0;d/far 644 4;d/run 750 2;"
        );
        assert_eq!(listed("mkdir -p d/e; touch d/f", &["d/e/..", "d/f"]).unwrap(), "e 755 0;f 644 0;");
    }

    #[test]
    fn input_that_cannot_arrive_as_it_is_is_refused() {
        let why = |script, sources| listed(script, sources).unwrap_err();
        assert_eq!(
            why("mkdir a b; touch a/x b/x", &["a/x", "b/x"]),
            "a/x and b/x would both be x in the job's directory"
        );
        assert!(why("mkdir -p a/d b/d; touch a/d/x b/d/y", &["a/d", "b/d"]).contains("would both be d "));
        assert!(why("mkdir d; mkfifo d/pipe", &["d"]).starts_with("d/pipe: only files"));
        assert!(why("mkdir d; ln -s $PWD/d d/loop", &["d"]).starts_with("d/loop: it leads"));
        assert!(why("truncate -s 65M big", &["big"]).contains("raise --mem"));
    }
}
