//! The disks with the applications, made from the distribution's packages and cached in the build directory.

use super::app::App;
use crate::testbed::image::cache_dir;
use crate::testbed::util::{mkdir, run};
use crate::{Error, Result};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::process::Command;

const SCRIPT: &str = include_str!("image.sh");

/// Two raw disks.
pub(super) struct Image {
    /// The programs and their input. All guests share it read-only.
    pub(super) root: PathBuf,
    /// PostgreSQL's tables, if it is among the applications.
    pub(super) database: PathBuf,
}

impl Image {
    /// An image with these applications. Only the first call needs the network.
    pub(super) fn with(apps: impl Iterator<Item = App>) -> Result<Self> {
        let packages: BTreeSet<&str> = apps.flat_map(App::packages).copied().collect();
        let mut hasher = DefaultHasher::new();
        (SCRIPT, &packages).hash(&mut hasher);
        let cache = std::path::absolute(cache_dir()).map_err(Error::io("find the build directory"))?;
        let dir = cache.join(format!("apps-{:016x}", hasher.finish()));
        mkdir(&cache)?;
        let lock = File::create(dir.with_extension("lock")).and_then(|file| file.lock().map(|()| file));
        let _lock = lock.map_err(Error::io(format!("lock {}", dir.display())))?;
        if !dir.exists() {
            let part = dir.with_extension("part");
            let _ = fs::remove_dir_all(&part);
            mkdir(&part)?;
            let script = part.join("image.sh");
            fs::write(&script, SCRIPT).map_err(Error::io(format!("write {}", script.display())))?;
            run(Command::new("bash").arg(script).arg(&part).args(packages))?;
            fs::rename(&part, &dir).map_err(Error::io(format!("rename {}", part.display())))?;
        }
        Ok(Self { root: dir.join("root.ext4"), database: dir.join("database.ext4") })
    }
}
