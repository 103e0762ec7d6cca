//! Unpacks the forms in which a root comes: with tar, with skopeo and umoci for an OCI or Docker image, and with unsquashfs for Apptainer's.
//!
//! What the last three make is copied once more with tar, so that every root loses its owners and extended attributes in the same way.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, symlink};
use std::path::Path;
use std::process::{Command, Stdio};
use trimtab_cli::shell::quote;

/// A root has at least one of these, and cannot do without those that it has.
pub(super) const ESSENTIAL: [&str; 4] = ["bin", "etc", "lib", "usr"];
/// Of a SIF file with more descriptors, only so many are read. Apptainer writes 48.
const MAX_DESCRIPTORS: u64 = 4_096;

pub(super) fn is_root(dir: &Path) -> bool {
    ESSENTIAL.iter().any(|name| dir.join(name).symlink_metadata().is_ok())
}

/// Makes `dir`, and returns the shell commands that set an OCI image's variables. Apptainer keeps those in the root.
pub(super) fn unpack(source: &Path, parent: &Path, dir: &Path) -> io::Result<String> {
    let work = tempfile::tempdir_in(parent)?;
    // The tools get plain relative names, since they take a colon for the end of one.
    symlink(std::path::absolute(source)?, work.path().join("source"))?;
    let run = |line: &str| tool(work.path(), line);
    if let Some(offset) = squashfs_offset(source)? {
        run(&format!("unsquashfs -quiet -no-progress -no-xattrs -offset {offset} -dest root source"))?;
        return extract(&work.path().join("root"), dir).map(|()| String::new());
    }
    extract(source, dir)?;
    let [is_docker, is_oci] =
        ["manifest.json", "oci-layout"].map(|it| dir.join(it).symlink_metadata().is_ok());
    if is_root(dir) || !(is_docker || is_oci) {
        return Ok(String::new());
    }
    fs::rename(dir, work.path().join("layout"))?;
    let image = if is_docker {
        // skopeo 1.9 fails on a compressed archive.
        run("tar --create --file docker.tar --directory layout .").map(|_| "docker-archive:docker.tar")?
    } else {
        "oci:layout"
    };
    // umoci 0.4 cannot read layers with zstd, and skopeo decompresses only into a directory.
    run(&format!("skopeo --tmpdir . copy --quiet --dest-decompress {image} dir:plain"))?;
    fs::remove_dir_all(work.path().join("layout"))?;
    run("skopeo copy --quiet --dest-compress-level 1 dir:plain oci:image:one")?;
    fs::remove_dir_all(work.path().join("plain"))?;
    let environment = exports(&run("skopeo inspect --config oci:image:one")?)?;
    run("umoci --log error raw unpack --image image:one root")?;
    fs::remove_dir_all(work.path().join("image"))?;
    extract(&work.path().join("root"), dir).map(|()| environment)
}

fn tool(dir: &Path, line: &str) -> io::Result<Vec<u8>> {
    let (program, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let ran =
        Command::new(program).args(arguments.split(' ')).current_dir(dir).stderr(Stdio::inherit()).output();
    match ran {
        Ok(ran) if ran.status.success() => Ok(ran.stdout),
        Ok(_) => Err(io::Error::other(format!("{program} cannot unpack it; see the messages above"))),
        Err(error) => Err(io::Error::other(format!(
            "{program}: {error}; containers need: apt-get install skopeo umoci squashfs-tools"
        ))),
    }
}

/// The variables in an image's configuration (config.md of the OCI image specification), as far as a shell can set them.
fn exports(config: &[u8]) -> io::Result<String> {
    let config: serde_json::Value = serde_json::from_slice(config)?;
    if config["architecture"] != "amd64" {
        return Err(io::Error::other(format!(
            "it is built for {}, and nodes are amd64",
            config["architecture"]
        )));
    }
    let is_name = |name: &str| {
        name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let all = config["config"]["Env"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| it.as_str()?.split_once('='));
    let export = |(name, value): (&str, &str)| format!("export {name}={}\n", quote(value));
    Ok(all.filter(|(name, _)| is_name(name)).map(export).collect())
}

/// Where the squashfs in a file begins, if it is of a kind that has one.
fn squashfs_offset(source: &Path) -> io::Result<Option<u64>> {
    // A pipe can be read only once.
    if !source.is_file() {
        return Ok(None);
    }
    let (file, mut head) = (File::open(source)?, [0; 41]);
    match file.read_exact_at(&mut head, 0).map(|()| head) {
        Ok([b'h', b's', b'q', b's', ..]) => Ok(Some(0)),
        Ok([b'Q', b'F', b'I', 0xfb, ..]) => {
            Err(io::Error::other("it is a disk; make an archive of it with: virt-tar-out -a DISK / root.tar"))
        }
        Ok(head) if head.ends_with(b"SIF_MAGIC") => sif_partition(&file).map(Some),
        _ => Ok(None),
    }
}

/// The offset of the only partition of a SIF file. The places are those of `header` and `rawDescriptor` in github.com/apptainer/sif.
fn sif_partition(file: &File) -> io::Result<u64> {
    const PARTITION: u64 = 0x4004;
    /// Its file system, its role and its architecture: squashfs, the primary system, and "02" for amd64.
    const WANTED: [u64; 3] = [1, 2, u16::from_le_bytes(*b"02") as u64];
    let number = |at: u64, length: usize| {
        let mut bytes = [0; 8];
        let read = file.read_exact_at(&mut bytes[..length], at);
        read.map(|()| u64::from_le_bytes(bytes)).map_err(|_| io::Error::other("this SIF file is cut off"))
    };
    let (count, first, mut partitions) = (number(88, 8)?, number(96, 6)?, Vec::new());
    for at in (0..count.min(MAX_DESCRIPTORS)).map(|n| first + 585 * n) {
        if number(at, 4)? == PARTITION && number(at + 4, 1)? == 1 {
            let kind = [number(at + 201, 4)?, number(at + 205, 4)?, number(at + 209, 2)?];
            partitions.push((kind, number(at + 17, 8)?));
        }
    }
    match partitions[..] {
        [(WANTED, offset)] => Ok(offset),
        _ => Err(io::Error::other(
            "a SIF file must be for amd64, not encrypted, and without an overlay or OCI layers",
        )),
    }
}

/// Unpacks an archive, compressed or not, or copies a directory in the same way.
fn extract(source: &Path, dir: &Path) -> io::Result<()> {
    fs::create_dir(dir)?;
    let tar = || {
        let mut tar = Command::new("tar");
        tar.env_remove("TAR_OPTIONS");
        tar
    };
    let mut unpack = tar();
    unpack.args(["-x", "--force-local", "--no-same-owner", "--same-permissions", "-C"]).arg(dir).arg("-f");
    let is_done = if source.is_dir() {
        let mut pack =
            tar().args(["-c", "-f", "-", "."]).current_dir(source).stdout(Stdio::piped()).spawn()?;
        let unpacked = unpack.arg("-").stdin(pack.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?).status();
        // It holds the pipe open.
        drop(unpack);
        pack.wait()?.success() & unpacked?.success()
    } else {
        unpack.arg(source).stdin(Stdio::null()).status()?.success()
    };
    if is_done { Ok(()) } else { Err(io::Error::other("it cannot be unpacked; see the messages above")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

        #[test]
        fn a_variable_stays_text(value in "[a='\"$`\\\\\n ]{0,12}") {
            let all = [&format!("A={value}"), "echo no;B=1", "1C=1", "=1", "D"];
            let config = serde_json::json!({ "architecture": "amd64", "config": { "Env": all } });
            let script = exports(config.to_string().as_bytes()).unwrap() + "printf %s \"$A\"";
            let said = Command::new("sh").args(["-ec", &script]).output().unwrap().stdout;
            prop_assert_eq!(said, value.into_bytes());
        }

        #[test]
        fn a_damaged_sif_file_is_refused(rest in prop::collection::vec(prop_oneof![Just(0), Just(255), any::<u8>()], 0..2_000)) {
            let file = tempfile::NamedTempFile::new().unwrap();
            fs::write(&file, [&[0; 32][..], b"SIF_MAGIC", &rest].concat()).unwrap();
            prop_assert!(squashfs_offset(file.path()).unwrap_err().to_string().contains("SIF file"));
        }
    }
}
