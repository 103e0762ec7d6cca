//! What `--version` prints. A macro and not a build script, because a build script that watches git would have cargo rebuild its whole
//! package, and all that depend on it, after every commit. Use it in a program's `main` only, never in a library.

use proc_macro::TokenStream;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Digits of the commit that are shown.
const DIGITS: usize = 10;

/// Expands to `"0.2.0 (0123456789)"`, with the commit that is checked out or that `git archive` packed, or else to
/// `"0.2.0 (commit unknown)"`. Changes that are not committed do not show.
///
/// # Panics
/// Never: paths are quoted as Rust quotes them.
#[proc_macro]
pub fn version(_: TokenStream) -> TokenStream {
    let root = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default()).join("..");
    let text =
        format!("{} ({})", env!("CARGO_PKG_VERSION"), commit(&root).as_deref().unwrap_or("commit unknown"));
    // Including a file is the only stable way to have cargo watch it. An unused constant does not reach the program.
    let watch = |file: &PathBuf| Some(format!("const _: &[u8] = include_bytes!({:?});", file.to_str()?));
    let watched: String = changed_by_a_commit(&root).iter().filter_map(watch).collect();
    format!("{{ {watched} {text:?} }}").parse().expect("a block")
}

fn commit(root: &Path) -> Option<String> {
    let archived = || std::fs::read_to_string(root.join("version/commit")).ok();
    let hash = git(root, &["HEAD"]).or_else(archived)?;
    hash.get(..DIGITS).filter(|short| short.bytes().all(|digit| digit.is_ascii_hexdigit())).map(str::to_owned)
}

/// A branch has no file while it is packed, and the log can be turned off, so both are watched.
fn changed_by_a_commit(root: &Path) -> Vec<PathBuf> {
    let branch = git(root, &["--symbolic-full-name", "HEAD"]);
    let names = ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref());
    let files = names.filter_map(|name| Some(root.join(git(root, &["--git-path", name])?)));
    files.filter(|file| file.is_file()).collect()
}

/// The answer of `git rev-parse`. Naming .git, a directory or a work tree's file, keeps git from answering for a repository
/// into which a tarball was unpacked.
fn git(root: &Path, question: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.current_dir(root).args(["--git-dir=.git", "rev-parse"]).args(question).output().ok()?;
    let answer = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
    Some(answer.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn run(dir: &Path, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.current_dir(dir).args(["-ec", script]).env("GIT_CONFIG_GLOBAL", "/dev/null");
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn clones_work_trees_and_tarballs_know_their_own_commit() {
        if Command::new("git").arg("--version").output().is_err() {
            use std::io::Write as _;
            assert!(std::env::var_os("TRIMTAB_REQUIRE_LIVE").is_none(), "git is missing");
            return writeln!(std::io::stderr(), "SKIPPED version: git is missing").unwrap();
        }
        let dir = std::env::temp_dir().join(format!("trimtab-version-{}", std::process::id()));
        fs::create_dir_all(dir.join("version")).unwrap();
        fs::write(dir.join("version/commit"), "$Format:%H$\n").unwrap();
        fs::write(dir.join(".gitattributes"), include_str!("../../.gitattributes")).unwrap();
        let commit_in = |dir: &Path| {
            let script = "git -c user.name=t -c user.email=t@t.invalid commit -q --allow-empty -m m; git rev-parse HEAD";
            run(dir, script)[..DIGITS].to_owned()
        };
        run(&dir, "git init -q; git add .");
        let first = commit_in(&dir);
        run(
            &dir,
            "mkdir tarball copy; git archive HEAD | tar -xC tarball; cp -r version copy; git worktree add -q tree; git pack-refs --all",
        );
        for checkout in [dir.clone(), dir.join("tree")] {
            let files = changed_by_a_commit(&checkout);
            let contents = || files.iter().map(|file| fs::read(file).unwrap()).collect::<Vec<_>>();
            let before = contents();
            let next = commit_in(&checkout);
            assert_eq!(commit(&checkout), Some(next));
            assert_ne!(contents(), before, "cargo would miss the commit in {}", checkout.display());
        }
        assert_eq!(commit(&dir.join("tarball")), Some(first));
        assert_eq!(commit(&dir.join("copy")), None);
        assert!(changed_by_a_commit(&dir.join("copy")).is_empty());
        fs::remove_dir_all(dir).unwrap();
    }
}
