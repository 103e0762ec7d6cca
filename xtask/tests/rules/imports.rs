//! Which module of a program uses which: every path that a file names, followed to the module that defines the item.

use crate::paths::{self, Items};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// A module's path below the root of its crate.
pub(crate) type ModulePath = Vec<String>;

/// More imports of imports than this are taken for an import of itself, as in `use log;`.
const MAX_HOPS: usize = 16;

/// A use of something that another module of the same crate defines.
#[derive(Clone, Debug)]
pub(crate) struct Arrow {
    pub(crate) from: ModulePath,
    pub(crate) to: ModulePath,
    /// The file, the line and the path as written.
    pub(crate) place: String,
}

/// The modules of a library, a program, a test or an example, each with its file.
pub(crate) struct Crate(BTreeMap<ModulePath, (PathBuf, Items)>);

impl Crate {
    /// Follows the `mod` lines from the file `root`.
    ///
    /// # Panics
    /// When `read` finds no file for a module.
    pub(crate) fn load(root: &Path, read: &dyn Fn(&Path) -> Option<String>) -> Self {
        let beside = |file: &Path| file.parent().expect("a directory").to_owned();
        let mut modules = BTreeMap::new();
        let mut open = vec![(ModulePath::new(), vec![root.to_owned()], beside(root))];
        while let Some((module, candidates, directory)) = open.pop() {
            let found = candidates.iter().find_map(|file| Some((file, read(file)?)));
            let (file, text) = found.unwrap_or_else(|| panic!("none of {candidates:?} exists"));
            let items = paths::items(&text);
            for (name, elsewhere) in &items.modules {
                let child = [&module[..], std::slice::from_ref(name)].concat();
                let own = directory.join(name);
                open.push(match elsewhere.as_ref().map(|path| beside(file).join(path)) {
                    Some(path) => (child, vec![path.clone()], beside(&path)),
                    None => (child, vec![own.with_extension("rs"), own.join("mod.rs")], own),
                });
            }
            modules.insert(module, (file.clone(), items));
        }
        Self(modules)
    }

    /// Every use across modules. A `pub use` is none, unless its own file goes on to use the name.
    pub(crate) fn arrows(&self) -> Vec<Arrow> {
        let mut arrows = Vec::new();
        for (from, (file, items)) in &self.0 {
            let is_used = |name: &String| items.named.iter().any(|named| named.path[0] == *name);
            let imports = items.imports.iter().filter(|it| !it.is_public || is_used(&it.name));
            // A single word may be a variable, unless it can only have come from a glob.
            let has_glob = items.imports.iter().any(|it| it.name == "*" && !it.is_public);
            let is_type = |word: &str| word.starts_with(char::is_uppercase);
            let named = items.named.iter().filter(|it| it.path.len() > 1 || has_glob && is_type(&it.path[0]));
            for named in imports.map(|it| &it.named).chain(named) {
                if let Some(to) = self.definer(from, &named.path, 0).filter(|to| to != from) {
                    let place = format!("{}:{}: {}", file.display(), named.line, named.path.join("::"));
                    arrows.push(Arrow { from: from.clone(), to, place });
                }
            }
        }
        arrows
    }

    /// The module that defines what `path` means in `module`; `None` for another crate or a local name.
    fn definer(&self, module: &[String], path: &[String], hops: usize) -> Option<ModulePath> {
        let mut at = module.to_vec();
        for (index, name) in path.iter().enumerate() {
            let rest = &path[index + 1..];
            let child = [&at[..], std::slice::from_ref(name)].concat();
            match name.as_str() {
                "crate" => at.clear(),
                "super" => drop(at.pop()),
                "self" | "*" => {}
                _ if self.0.contains_key(&child) => at = child,
                _ if hops > MAX_HOPS => return None,
                _ => {
                    let imports = &self.0[&at].1.imports;
                    if let Some(import) = imports.iter().find(|it| it.name == *name) {
                        return self.definer(&at, &[&import.named.path, rest].concat(), hops + 1);
                    }
                    let globs = imports.iter().filter(|it| it.name == "*");
                    let mut sources = globs.filter_map(|it| self.definer(&at, &it.named.path, MAX_HOPS + 1));
                    let globbed = sources.find(|source| *source != at && self.0[source].1.has(name));
                    return match globbed {
                        Some(source) => {
                            self.definer(&source, &[&["self".to_owned()], &path[index..]].concat(), hops + 1)
                        }
                        None => (index > 0).then_some(at),
                    };
                }
            }
        }
        Some(at)
    }
}
