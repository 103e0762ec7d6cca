//! A fake libvirt-dbus that runs nodes as containers, on a private bus shared with trimtab-vcd and trimtabd. trimtabd still sees the
//! real libvirt.
//!
//! Files in the host's /run/nodes inject faults: `refuse` (creation fails with the file's text), `silent` (nodes never boot) and `slow`
//! (boot is delayed by that many seconds).

use crate::testbed::wait_for;
use crate::trimtab::program;
use crate::{Error, Host, Process, Result};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixStream, unix::pipe};
use tokio::process::Command;
use tokio::sync::oneshot;
use zbus::fdo::Error as Refusal;
use zbus::{OwnedObjectPath, interface};

/// Address of the private bus inside a host.
pub(super) const BUS: &str = "unix:path=/run/nodes-bus";
/// Directory of the fault injection files inside a host.
const FAULT_DIR: &str = "/run/nodes";
/// Working directory of the containers; the file system of a host's /run cannot hold an overlay.
const WORK: &str = "/run/ram/nodes";

/// How nodes are implemented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nodes {
    /// Real libvirt guests.
    Guests,
    /// Containers that run the image's root file system.
    Containers,
    /// Stubs that only report a successful boot on their console.
    Stubs,
}

/// Starts the private bus and the fake libvirt-dbus.
pub(super) fn start(host: &Host, nodes: Nodes) -> Result<Vec<Process>> {
    let orders = host.dir().join("run/nodes");
    fs::create_dir_all(&orders).map_err(Error::io("make a directory"))?;
    let mut bus = host.command("dbus-daemon");
    // A session bus that SlurmUser may connect to as well.
    let config = host.dir().join("nodes-bus.conf");
    let text = "<busconfig><include>/usr/share/dbus-1/session.conf</include>\
                <policy context='default'><allow user='*'/></policy></busconfig>";
    fs::write(&config, text).map_err(Error::io("configure a bus"))?;
    bus.arg("--config-file").arg(config);
    bus.args(["--nofork", "--nopidfile", &format!("--address={BUS}")]);
    let bus = host.spawn(bus, &host.dir().join("log/nodes-bus.out"))?;
    wait_for("the bus of the nodes", Duration::from_secs(30), || {
        if host.dir().join("run/nodes-bus").exists() { Ok(()) } else { Err(bus.output()) }
    })?;
    let mut command = host.command(program("trimtab-scenario")?);
    command.arg("nodes").args((nodes == Nodes::Stubs).then_some("--hollow"));
    let server = host.spawn(command, &host.dir().join("log/nodes.out"))?;
    wait_for("whoever starts nodes", Duration::from_secs(30), || {
        if server.output().contains("ready") { Ok(()) } else { Err(server.output()) }
    })?;
    Ok(vec![bus, server])
}

/// Injects a fault, or clears it if `text` is `None`.
pub fn set_fault(host: &Host, name: &str, text: Option<&str>) -> Result<()> {
    let file = host.dir().join("run/nodes").join(name);
    let done = match text {
        Some(text) => fs::write(&file, text),
        None => fs::remove_file(&file),
    };
    done.map_err(Error::io(format!("write {}", file.display())))
}

/// Runs the fake libvirt-dbus until it is killed.
///
/// # Errors
/// The bus is unreachable, or the working directory cannot be written.
pub fn serve(is_stub: bool) -> io::Result<()> {
    fs::create_dir_all(WORK)?;
    fs::write(script(), include_str!("container.sh"))?;
    fs::set_permissions(script(), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let all = Arc::new(Registry { is_stub, nodes: Mutex::default() });
        let bus = zbus::connection::Builder::address(BUS).serve_at("/org/libvirt/QEMU", Connect(all));
        let _bus = bus.name("org.libvirt").build().await.map_err(io::Error::other)?;
        println!("ready");
        std::future::pending().await
    })
}

fn script() -> PathBuf {
    Path::new(WORK).join("container.sh")
}

struct Registry {
    is_stub: bool,
    nodes: Mutex<BTreeMap<String, Node>>,
}

/// A running node.
struct Node {
    name: String,
    xml: String,
    stop: oneshot::Sender<()>,
}

impl Registry {
    fn nodes(&self) -> MutexGuard<'_, BTreeMap<String, Node>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Connect(Arc<Registry>);

#[interface(name = "org.libvirt.Connect")]
impl Connect {
    #[zbus(name = "DomainCreateXML")]
    async fn create(
        &self,
        xml: String,
        _flags: u32,
        #[zbus(object_server)] server: &zbus::ObjectServer,
    ) -> Result<OwnedObjectPath, Refusal> {
        let bad = |what: String| Refusal::Failed(what);
        if let Ok(why) = fs::read_to_string(Path::new(FAULT_DIR).join("refuse")) {
            return Err(bad(why));
        }
        let one = |before, after| between(&xml, before, after).first().map(|text| (*text).to_owned());
        let name = one("<name>", "</name>").unwrap_or_default();
        let path = format!("/org/libvirt/QEMU/domain/_{}", one("<uuid>", "</uuid>").unwrap_or_default());
        let path = path.replace('-', "_");
        if self.0.nodes().values().any(|node| node.name == name) {
            return Err(bad(format!("domain '{name}' already exists")));
        }
        let console = one("<source mode='connect' path='", "'").unwrap_or_default();
        let console = UnixStream::connect(console).await.map_err(|error| bad(error.to_string()))?;
        let (stop, stopped) = oneshot::channel();
        self.0.nodes().insert(path.clone(), Node { name: name.clone(), xml: xml.clone(), stop });
        let domain = Domain { all: self.0.clone(), path: path.clone(), is_paused: false };
        server.at(path.as_str(), domain).await.map_err(|error| bad(error.to_string()))?;
        let (all, key, server) = (self.0.clone(), path.clone(), server.clone());
        tokio::spawn(async move {
            let run = run(all.is_stub, &name, &xml, console);
            tokio::select! {
                done = run => if let Err(error) = done { println!("{name}: {error}") },
                _ = stopped => {}
            }
            all.nodes().remove(&key);
            drop(server.remove::<Domain, _>(key.as_str()).await);
        });
        path.try_into().map_err(|_| bad("no uuid".to_owned()))
    }

    fn list_domains(&self, _flags: u32) -> Vec<OwnedObjectPath> {
        self.0.nodes().keys().filter_map(|path| path.as_str().try_into().ok()).collect()
    }
}

struct Domain {
    all: Arc<Registry>,
    path: String,
    is_paused: bool,
}

#[interface(name = "org.libvirt.Domain")]
impl Domain {
    fn destroy(&self, _flags: u32) -> Result<(), Refusal> {
        let node = self.all.nodes().remove(&self.path);
        let node = node.ok_or_else(|| Refusal::Failed("domain is not running".to_owned()))?;
        // It may have just exited.
        let _ = node.stop.send(());
        Ok(())
    }

    /// Only reports the time. As in libvirt, pausing a paused domain does nothing.
    fn suspend(&mut self) {
        if !std::mem::replace(&mut self.is_paused, true) {
            println!("suspended {}", UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64());
        }
    }

    fn resume(&mut self) {
        self.is_paused = false;
    }

    #[zbus(name = "GetXMLDesc")]
    fn xml(&self, _flags: u32) -> String {
        self.all.nodes().get(&self.path).map(|node| node.xml.clone()).unwrap_or_default()
    }
}

/// Every substring enclosed by `before` and `after`.
fn between<'a>(text: &'a str, before: &str, after: &str) -> Vec<&'a str> {
    text.split(before).skip(1).filter_map(|rest| rest.split(after).next()).collect()
}

/// Kills a container's process group on drop.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.map(|pid| kill_process_group(pid, Signal::KILL));
    }
}

/// Runs one node until it exits or the future is dropped.
async fn run(is_stub: bool, name: &str, xml: &str, mut console: UnixStream) -> io::Result<()> {
    if is_stub || Path::new(FAULT_DIR).join("silent").exists() {
        if is_stub {
            console.write_all(b"trimtab: up 0 0 0\n").await?;
        }
        return std::future::pending().await;
    }
    let slow = fs::read_to_string(Path::new(FAULT_DIR).join("slow")).ok();
    tokio::time::sleep(Duration::from_secs(slow.and_then(|text| text.parse().ok()).unwrap_or(0))).await;
    let work = Path::new(WORK).join(name);
    // Left over from an earlier node of the same name.
    drop(fs::remove_dir_all(&work));
    for entry in between(xml, "<entry name='opt/trimtab/", "entry>") {
        let (file, rest) = entry.split_once('\'').unwrap_or_default();
        if file == "shared" {
            // container.sh has bind-mounted the shared directories instead.
            continue;
        }
        let dir = work.join("fw").join(file);
        fs::create_dir_all(&dir)?;
        let value = rest.strip_prefix('>').and_then(|value| value.split('<').next());
        write_entry(&dir.join("raw"), value, rest)?;
    }
    fs::write(work.join("mac"), between(xml, "<mac address='", "'").first().copied().unwrap_or_default())?;
    mknodat(CWD, work.join("console"), FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
    let mut output = pipe::OpenOptions::new().read_write(true).open_receiver(work.join("console"))?;
    let image = between(xml, "<source file='", "'").first().copied().unwrap_or_default();
    let mut command = Command::new(script());
    command.arg(&work).arg(image).args(between(xml, "<source dir='", "'")).process_group(0);
    let mut container = command.spawn()?;
    let _group = Group(container.id().and_then(|pid| Pid::from_raw(pid as i32)));
    let mut bytes = [0; 4096];
    loop {
        tokio::select! {
            _ = container.wait() => return Ok(()),
            length = output.read(&mut bytes) => {
                // The console has no reader after a restart of trimtab-vcd.
                drop(console.write_all(&bytes[..length?]).await);
            }
        }
    }
}

/// Writes a fw_cfg entry, whose value is either inline or in a file.
fn write_entry(to: &Path, value: Option<&str>, rest: &str) -> io::Result<()> {
    match (value, between(rest, "file='", "'").first()) {
        (Some(value), _) => fs::write(to, value),
        (None, Some(file)) => fs::copy(file, to).map(drop),
        (None, None) => Err(io::Error::other(format!("no entry of fw_cfg: {rest}"))),
    }
}
