//! Two hosts of one cluster, each with a storage pool of its own at the same path, and a directory that both see.

use super::ceph;
use super::scribe::{self, Scribe, differing, wrong_bytes};
use crate::scenario::{Result, ScenarioError};
use crate::testbed::wait_for;
use crate::trimtab::{Move, Start, program};
use crate::{Error, Host, Site};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The pool `images`, as virt-install makes it.
pub const LOCAL: &str = "/var/lib/libvirt/images";
/// The address of a storage server that both hosts reach.
pub const NBD_SERVER: &str = "10.77.0.200";
/// The rule by which an admin says that this address leads to the same server from every host.
pub const ONE_NBD_SERVER: &str = "[rule.nbd]\nguests = '*'\nallow = ['server-address']";
/// Each move waits for a tick, so ticks are frequent.
const SENSORS: &str = "\n[sensors]\ninterval_ms = 500\nperf = false\n";
const PATIENCE: Duration = Duration::from_secs(60);

/// What every script may use: `image FILE FORMAT BYTE` makes a thin disk of 4 MiB with some data, and `overlay FILE BASE FORMAT BYTE` one on
/// top of another; `serve FILE ADDRESS PORT` offers a raw disk by NBD.
const HELPERS: &str = r#"
    image() { qemu-img create -q -f $2 $1 4M; qemu-io -f $2 -c "write -q -P $3 0 192k" -c "write -q -P $3 3M 128k" $1; }
    overlay() { qemu-img create -q -f qcow2 -b $2 -F $3 $1; qemu-io -c "write -q -P $4 64k 4k" -c "write -q -z 128k 64k" $1; }
    serve() { qemu-nbd --fork --pid-file /run/guests/nbd-$3.pid --persistent --shared 8 -f raw -b $2 -p $3 $1 >/dev/null 2>&1; }
"#;
const CLEAR: &str = r#"
    all=; for guest in $(virsh -q list --all --uuid); do
        all="$all destroy $guest; undefine $guest --nvram --managed-save --snapshots-metadata --checkpoints-metadata;"
    done
    [ -z "$all" ] || virsh -q "$all" || :
    for file in /run/guests/nbd-*.pid; do [ ! -e $file ] || kill $(cat $file) || :; done
    rm -rf $LOCAL/* $SHARED/* /run/guests/*
    virsh -q pool-refresh images
"#;

/// How `evacuate --wait` has ended.
#[derive(Debug)]
pub struct Evacuation {
    /// Its exit status.
    pub status: Option<i32>,
    /// All that it printed.
    pub text: String,
}

impl Evacuation {
    /// The reason that it gave for a guest that stays.
    pub fn reason(&self, guest: &str) -> Option<&str> {
        let start = format!("{guest} stays: ");
        let found = self.text.lines().filter_map(|line| line.split_once(&start));
        let mut found = found.filter(|(before, _)| before.is_empty() || before.ends_with(": "));
        found.next().map(|(_, why)| why).filter(|_| self.status == Some(6))
    }
}

/// The content of every file in the pools and the shared directory, by host and path. Shared files count as the first host's.
#[derive(Debug, Default)]
pub struct Files(pub BTreeMap<(usize, PathBuf), Vec<u8>>);

impl Files {
    /// The files that have changed or are gone in `now`, with the number of bytes.
    pub fn changed(&self, now: &Self) -> BTreeMap<(usize, PathBuf), usize> {
        let bytes = |key, before: &[u8]| differing(before, now.0.get(key).map_or(&[], Vec::as_slice));
        self.0.iter().map(|(key, before)| (key.clone(), bytes(key, before))).filter(|it| it.1 > 0).collect()
    }

    /// The files that only `now` has.
    pub fn added(&self, now: &Self) -> Vec<(usize, PathBuf)> {
        now.0.keys().filter(|key| !self.0.contains_key(key)).cloned().collect()
    }
}

/// The two hosts.
pub struct Hosts {
    /// Their site.
    pub site: Site,
    /// The directory that both see.
    pub shared: String,
    /// The cache mode of disks: `none` if the file system has `O_DIRECT`.
    cache: &'static str,
}

impl Hosts {
    /// Starts them without guests, with this `cluster.disks`.
    pub fn new(disks: &str) -> Result<Self> {
        let site = Site::of(2).calm().cluster(&format!("disks = '{disks}'{SENSORS}")).start()?;
        scribe::build(site.work())?;
        let shared = site.work().join("shared").display().to_string();
        let mut hosts = Self { site, shared, cache: "none" };
        for host in [0, 1] {
            hosts.sh(host, "virsh -q \"pool-define-as images dir --target $LOCAL; pool-start images\"")?;
        }
        hosts.sh(0, &format!("ip address add {NBD_SERVER}/24 dev br0"))?;
        if hosts.sh(0, "dd if=/dev/zero of=$SHARED/probe bs=4k count=1 oflag=direct").is_err() {
            hosts.cache = "writeback";
        }
        hosts.sh(0, "rm -f $SHARED/probe")?;
        Ok(hosts)
    }

    /// Removes all guests and disks, and sets `cluster.disks` and further keys of `[cluster]`.
    pub fn reset(&self, disks: &str, settings: &str) -> Result<()> {
        [0, 1].into_iter().try_for_each(|host| self.sh(host, CLEAR).map(drop))?;
        self.configure(disks, settings)
    }

    /// Sets `cluster.disks` and further keys of `[cluster]` on both hosts.
    pub fn configure(&self, disks: &str, settings: &str) -> Result<()> {
        let config = Start::member(&format!("disks = '{disks}'\n{settings}{SENSORS}")).config;
        for host in [0, 1] {
            std::fs::write(self.host(host).dir().join("trimtab/trimtab.toml"), &config)
                .map_err(Error::io("write trimtab.toml"))?;
            self.ctl(host, &["reload"])?;
        }
        Ok(())
    }

    /// One of them.
    pub fn host(&self, host: usize) -> &Host {
        self.site.host(host)
    }

    /// Runs trimtabctl.
    pub fn ctl(&self, host: usize, arguments: &[&str]) -> Result<String> {
        Ok(self.site.ctl(host, arguments)?)
    }

    /// Runs a script that has `$LOCAL`, `$SHARED` and the functions `image`, `overlay` and `serve`.
    pub fn sh(&self, host: usize, script: &str) -> Result<String> {
        let script = format!("LOCAL={LOCAL} SHARED={}{HELPERS}{script}", self.shared);
        self.host(host).exec(&["sh", "-ec", &script]).map_err(|error| match error {
            Error::Command { output, .. } => ScenarioError::Failed(format!(
                "{}: {output}",
                script.rsplit(HELPERS).next().unwrap_or_default()
            )),
            other => other.into(),
        })
    }

    /// A `<disk>` for a file, for `nbd://ADDRESS:PORT`, or for a [`ceph::image`]. The format is qcow2 if the name says so.
    pub fn disk(&self, target: &str, source: &str) -> String {
        let format = if source.contains("qcow2") { "qcow2" } else { "raw" };
        let (kind, source) = match source.strip_prefix("nbd://").and_then(|server| server.split_once(':')) {
            Some((name, port)) => {
                ("network", format!("<source protocol='nbd'><host name='{name}' port='{port}'/></source>"))
            }
            None => ceph::source(source)
                .map_or_else(|| ("file", format!("<source file='{source}'/>")), |xml| ("network", xml)),
        };
        let driver = format!("<driver name='qemu' type='{format}' cache='{}'/>", self.cache);
        format!(
            "<disk type='{kind}' device='disk'>{driver}{source}<target dev='{target}' bus='virtio'/></disk>"
        )
    }

    /// The `<disk>` elements for vda, vdb and so on.
    pub fn disks(&self, sources: &[impl AsRef<str>]) -> String {
        ('a'..)
            .zip(sources)
            .map(|(letter, source)| self.disk(&format!("vd{letter}"), source.as_ref()))
            .collect()
    }

    /// Defines a guest, and leaves it shut off.
    pub fn define(&self, host: usize, guest: &Scribe) -> Result<()> {
        let work = self.host(host).work();
        let file = work.join("guest/definition.xml");
        std::fs::write(&file, guest.xml(work)).map_err(Error::io("write a definition"))?;
        Ok(self.host(host).virsh(&[&format!("define {}", file.display())]).map(drop)?)
    }

    /// Defines a guest and starts it.
    pub fn start(&self, host: usize, guest: &Scribe) -> Result<()> {
        self.define(host, guest)?;
        Ok(self.host(host).virsh(&[&format!("start {}", guest.name)]).map(drop)?)
    }

    /// The names of a host's running guests.
    pub fn running(&self, host: usize) -> Result<Vec<String>> {
        let names = self.host(host).virsh(&["list --name --state-running"])?;
        Ok(names.split_whitespace().map(str::to_owned).collect())
    }

    /// The host that runs a guest. Fails unless exactly one does.
    pub fn place(&self, guest: &str) -> Result<usize> {
        match [self.running(0)?, self.running(1)?].map(|names| names.iter().any(|name| name == guest)) {
            [true, false] => Ok(0),
            [false, true] => Ok(1),
            both => Err(Error::Broken(format!("{guest} runs on {both:?}")).into()),
        }
    }

    /// Waits until trimtabd has read every running guest of this host, and sees that the other host takes guests.
    pub fn wait_until_known(&self, host: usize) -> Result<()> {
        let (daemon, mut running) = (&self.site.daemons[host], self.running(host)?);
        running.sort();
        Ok(wait_for("trimtabd to know its guests", PATIENCE, || {
            let guests: Vec<Value> = daemon.json(&["guests"]).map_err(|error| error.to_string())?;
            let is_read = |guest: &&Value| {
                !guest["not_tuned"].as_str().is_some_and(|why| why.contains("not been read"))
            };
            let mut known: Vec<_> =
                guests.iter().filter(is_read).filter_map(|guest| guest["name"].as_str()).collect();
            known.sort_unstable();
            let peers = daemon.ctl(&["cluster", "peers", "--json"]).map_err(|error| error.to_string())?;
            if known == running && !peers.contains("evacuating") {
                Ok(())
            } else {
                Err(format!("{known:?} {peers}"))
            }
        })?)
    }

    /// Runs `evacuate --wait`, then `uncordon`.
    pub fn evacuate(&self, host: usize) -> Result<Evacuation> {
        self.wait_until_known(host)?;
        let mut command = self.host(host).command("timeout");
        command.arg("180").arg(program("trimtabctl")?).args(["evacuate", "--wait"]);
        let output = command.output().map_err(Error::io("run trimtabctl"))?;
        self.ctl(host, &["uncordon"])?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        // A guest may still be on its way, and be seen on both hosts.
        if output.status.code() == Some(124) {
            return Err(ScenarioError::Failed(format!("evacuate --wait has timed out: {text}")));
        }
        Ok(Evacuation { status: output.status.code(), text })
    }

    /// The newest move that a host has a record of.
    pub fn last_move(&self, host: usize) -> Result<Option<Move>> {
        let moves: Vec<Move> = self.site.daemons[host].json(&["moves", "-n", "1"])?;
        Ok(moves.into_iter().next())
    }

    /// How often a guest has printed this letter, on both hosts together.
    pub fn printed(&self, guest: &str, letter: char) -> usize {
        let console =
            |host| std::fs::read_to_string(self.host(host).dir().join(format!("run/guests/{guest}.console")));
        [0, 1].into_iter().map(|host| console(host).unwrap_or_default().matches(letter).count()).sum()
    }

    /// The steps that a guest has finished.
    pub fn steps(&self, guest: &str) -> usize {
        self.printed(guest, '.')
    }

    /// Waits until a guest has made some more steps.
    pub fn goes_on(&self, guest: &str) -> Result<()> {
        let enough = self.steps(guest) + 10;
        let made = || {
            Some(self.steps(guest))
                .filter(|steps| *steps >= enough)
                .map(drop)
                .ok_or_else(|| "none".to_owned())
        };
        Ok(wait_for(&format!("more steps of {guest}"), PATIENCE, made)?)
    }

    /// The sources of the disks in a guest's definition, as [`Self::disk`] takes them, each with its format.
    pub fn sources(&self, host: usize, guest: &str) -> Result<Vec<(String, String)>> {
        let xml = self.host(host).virsh(&[&format!("dumpxml --inactive {guest}")])?;
        let document = roxmltree::Document::parse(&xml).map_err(|error| Error::Answer(error.to_string()))?;
        let source = |disk: roxmltree::Node<'_, '_>| {
            let of = |element: &str, name: &str| {
                disk.descendants().find(|it| it.has_tag_name(element))?.attribute(name).map(str::to_owned)
            };
            let volume = || Some(format!("{LOCAL}/{}", of("source", "volume")?));
            let server = || Some(format!("nbd://{}:{}", of("host", "name")?, of("host", "port")?));
            let rbd = || Some(ceph::image(of("source", "name")?.strip_prefix("rbd/")?, &of("host", "name")?));
            Some((of("source", "file").or_else(volume).or_else(rbd).or_else(server)?, of("driver", "type")?))
        };
        Ok(document
            .descendants()
            .filter(|it| it.attribute("device") == Some("disk"))
            .filter_map(source)
            .collect())
    }

    /// What a guest would read from each of its disks if it were started on this host.
    pub fn contents(&self, host: usize, guest: &str) -> Result<Vec<Vec<u8>>> {
        let read = |(source, format): (String, String)| {
            self.host(host).exec(&[
                "qemu-img",
                "convert",
                "-U",
                "-f",
                &format,
                "-O",
                "raw",
                &source,
                "/run/ram/content",
            ])?;
            Ok(std::fs::read(self.inside(host, "/run/ram/content")).map_err(Error::io("read a disk"))?)
        };
        self.sources(host, guest)?.into_iter().map(read).collect()
    }

    /// Shuts off a writing guest whose disks held `before` at its start, and counts the bytes that it has lost. Fails if it does not run,
    /// has restarted, or cannot be started again.
    pub fn lost_bytes(&self, guest: &str, before: &[Vec<u8>]) -> Result<usize> {
        let host = self.place(guest)?;
        self.goes_on(guest)?;
        self.host(host).virsh(&[&format!("destroy {guest}")])?;
        if self.printed(guest, 'B') != 1 {
            return Err(Error::Broken(format!("{guest} has restarted")).into());
        }
        let wrong = wrong_bytes(before, self.steps(guest), &self.contents(host, guest)?);
        self.sh(host, &format!("virsh -q start --paused {guest}; virsh -q destroy {guest}"))?;
        Ok(wrong + 4096 * self.printed(guest, 'X'))
    }

    /// Where a path of a host can be reached from outside.
    pub fn inside(&self, host: usize, path: &str) -> PathBuf {
        format!("/proc/{}/root{path}", self.host(host).init_pid()).into()
    }

    /// Reads all disks' files.
    pub fn files(&self) -> Result<Files> {
        let mut files = Files::default();
        for (host, dir) in [(0, LOCAL), (1, LOCAL), (0, self.shared.as_str())] {
            for entry in
                std::fs::read_dir(self.inside(host, dir)).map_err(Error::io(format!("list {dir}")))?.flatten()
            {
                if let Ok(content) = std::fs::read(entry.path()) {
                    files.0.insert((host, Path::new(dir).join(entry.file_name())), content);
                }
            }
        }
        Ok(files)
    }
}
