//! What the models know: the hosts with their files and domains, the nodes, and the fault that is about to strike.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::sync::{Mutex, Notify, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use trimtab_sim::{Network, Trace};
use trimtab_vc::machine::ConsoleOutput;
use trimtab_vc::order::HostState;

/// The number of hosts, unless a test adds more.
pub(crate) const HOSTS: usize = 3;
/// It is in memory, so a reboot empties it.
pub(crate) const RUN_DIR: &str = "/run/vc";
pub(crate) const STATE_DIR: &str = "/var/vc";
/// All hosts share it.
pub(crate) const PARK_DIR: &str = "/park";
/// How every private key begins.
pub(crate) const SECRET: &str = "SECRET-";

/// What a node's XML says.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub uuid: String,
    pub name: String,
    /// The name of its cluster.
    pub cluster: String,
    pub address: String,
    pub vcpus: u32,
    pub xml: String,
}

/// A node's qemu.
pub(crate) struct Domain {
    pub node: Arc<Node>,
    pub is_running: bool,
    /// False while it is being restored or migrated here.
    pub is_complete: bool,
    /// The host that its metadata lets it migrate to.
    pub may_go_to: Option<usize>,
    pub console: DuplexStream,
    pub past: Past,
}

/// Where a node's memory comes from. Moments are counts of [`Fate::moment`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Past {
    /// The moment of the checkpoint that it was restored from, and that of the restore.
    pub restored: Option<(u64, u64)>,
    /// When it first ran.
    pub began: Option<u64>,
    /// It has been copied, or that was tried, since it last ran.
    pub is_copied: bool,
}

pub(crate) enum Content {
    Dir,
    Bytes(Vec<u8>),
    /// What libvirt has saved; `None` while it is incomplete.
    Memory(Option<Arc<Node>>),
    /// The same in a checkpoint, with its moment.
    Copy(Option<(Arc<Node>, u64)>),
}

pub(crate) struct File {
    pub content: Content,
    pub modified_s: u64,
}

/// Files and directories by path.
pub(crate) type Tree = BTreeMap<String, File>;

/// An order that waits in trimtabd.
pub(crate) struct Question {
    pub from: usize,
    pub order: Vec<u8>,
    pub arrived: Instant,
    /// Takes the answer, and the time that it travels.
    pub reply: oneshot::Sender<(Vec<u8>, Duration)>,
}

#[derive(Default)]
pub(crate) struct Host {
    pub is_off: bool,
    /// The others' trimtabd has found it dead, and no longer lists it.
    pub is_unlisted: bool,
    /// The number of the trimtab-vcd that runs.
    pub life: Option<u64>,
    /// The tasks of trimtab-vcd, and those of libvirt.
    pub service_tasks: Vec<AbortHandle>,
    pub libvirt_tasks: Vec<AbortHandle>,
    pub files: Tree,
    pub sockets: BTreeMap<String, mpsc::UnboundedSender<ConsoleOutput>>,
    pub has_image: bool,
    /// No host gives it the image.
    pub is_image_lost: bool,
    /// It does not reach the shared files.
    pub is_storage_away: bool,
    /// When its sign of failing hardware began.
    pub sign: Option<i64>,
    /// By UUID.
    pub domains: BTreeMap<String, Domain>,
    /// libvirt does one job at a time for each domain.
    pub jobs: BTreeMap<String, Arc<Mutex<()>>>,
    pub admission: HostState,
    pub inbox: VecDeque<Question>,
    pub has_mail: Arc<Notify>,
    pub unanswered: BTreeMap<u32, Question>,
    /// How far its wall clock is ahead.
    pub clock_s: i64,
    pub is_disk_full: bool,
    pub is_libvirt_failing: bool,
    pub is_libvirt_stopped: bool,
    /// Its trimtabd or trimtab-link is stopped.
    pub has_no_relay: bool,
    /// Stand for the versions of its trimtabd and its trimtab-vcd. Only programs with the same number understand each other.
    pub daemon_release: u8,
    pub service_release: u8,
    /// Other guests take all its CPUs.
    pub is_crowded: bool,
    /// It balances, and predicts that a move takes so long.
    pub move_s: Option<u32>,
}

/// What has become of a cluster that a user has asked for.
#[derive(Default)]
pub(crate) struct Fate {
    /// A fault or its user has given it a reason to end.
    pub may_end: bool,
    /// The number of its nodes that have come up.
    pub booted: usize,
    pub has_been_ready: bool,
    /// Its coordinator has begun to tear it down.
    pub is_ending: bool,
    /// It has a checkpoint, so that no loss is a reason to end.
    pub is_protected: bool,
    /// Grows whenever one of its nodes begins to run.
    pub moment: u64,
}

/// How far a node that has been saved has come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parked {
    Saved,
    Restored,
}

/// Lets a fault strike.
pub(crate) type Strike = Box<dyn FnOnce(&mut State) + Send>;

pub(crate) struct State {
    pub random: StdRng,
    pub network: Network,
    pub hosts: Vec<Host>,
    /// What each host has for nodes.
    pub vcpus: u32,
    pub memory_mib: u64,
    pub parks_at_shutdown: bool,
    /// How late each answer is, in ms.
    pub lateness_ms: Range<u64>,
    /// How long each piece of work on a disk takes.
    pub disk_ms: Range<u64>,
    /// The service is starting, or another thread than its own is at work.
    pub may_block: bool,
    /// What a save or restore takes beyond a fraction of a second.
    pub copy_time: Duration,
    pub shared_files: Tree,
    /// The saved memory in which a bit has flipped.
    pub flipped: BTreeSet<String>,
    /// What a host finds in their place while it does not reach them.
    void: Tree,
    /// By name.
    pub fates: BTreeMap<String, Fate>,
    /// The nodes that have not run since they were saved, by UUID.
    pub parked: BTreeMap<String, (Arc<Node>, Parked)>,
    /// The messages, calls and changes of files so far.
    pub steps: u64,
    /// A fault, and the step before which it strikes.
    pub fuse: Option<(u64, Strike)>,
    /// How often a fault has made a difference.
    pub hits: u32,
    pub are_migrations_failing: bool,
    /// A reboot has taken the record of a cluster, so maybe nobody tells its hosts that it has ended.
    pub is_record_lost: bool,
    /// Tells the test that a file or a domain has changed.
    pub changed: Arc<Notify>,
    /// A task has panicked, which tokio would keep to itself.
    pub panic: Option<Box<dyn std::any::Any + Send>>,
    start: Instant,
    trace: Trace,
}

impl State {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            network: Network::default(),
            hosts: (0..HOSTS).map(|_| Host::default()).collect(),
            vcpus: 2,
            memory_mib: 16 << 10,
            parks_at_shutdown: true,
            lateness_ms: 0..1,
            disk_ms: 0..5,
            may_block: false,
            copy_time: Duration::ZERO,
            shared_files: Tree::new(),
            flipped: BTreeSet::new(),
            void: Tree::new(),
            fates: BTreeMap::new(),
            parked: BTreeMap::new(),
            steps: 0,
            fuse: None,
            hits: 0,
            are_migrations_failing: false,
            is_record_lost: false,
            changed: Arc::default(),
            panic: None,
            start: Instant::now(),
            trace: Trace::from_env(),
        }
    }

    pub(crate) fn now_s(&self) -> f64 {
        self.start.elapsed().as_secs_f64()
    }

    pub(crate) fn unix_s(&self, host: usize) -> u64 {
        (1_800_000_000 + self.start.elapsed().as_secs()).saturating_add_signed(self.hosts[host].clock_s)
    }

    pub(crate) fn note(&self, host: usize, text: std::fmt::Arguments<'_>) {
        self.trace.step(self.now_s(), host, text);
    }

    /// Notes a change that the test may be waiting for.
    pub(crate) fn change(&self, host: usize, text: std::fmt::Arguments<'_>) {
        self.note(host, text);
        self.changed.notify_one();
    }

    /// Counts a step. A fault can strike before each, so even between two writes that no wait separates.
    pub(crate) fn step(&mut self) {
        if let Some((_, strike)) = self.fuse.take_if(|(step, _)| *step <= self.steps) {
            strike(self);
            self.changed.notify_one();
        }
        self.steps += 1;
    }

    pub(crate) fn some_ms(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(range))
    }

    /// The file system in which a host finds this path.
    pub(crate) fn tree(&mut self, host: usize, path: &str) -> &mut Tree {
        self.void.clear();
        match (path.starts_with(PARK_DIR), self.hosts[host].is_storage_away) {
            (true, true) => &mut self.void,
            (true, false) => &mut self.shared_files,
            (false, _) => &mut self.hosts[host].files,
        }
    }

    /// All domains, each with its host.
    pub(crate) fn domains(&self) -> impl Iterator<Item = (usize, &Domain)> {
        self.hosts.iter().enumerate().flat_map(|(at, host)| host.domains.values().map(move |it| (at, it)))
    }

    /// The nodes whose memory is completely in a file.
    pub(crate) fn memories(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.shared_files.values().filter_map(|file| match &file.content {
            Content::Memory(node) => node.as_ref(),
            _ => None,
        })
    }

    pub(crate) fn fate(&mut self, cluster: &str) -> &mut Fate {
        self.fates.get_mut(cluster).expect("a user has asked for it")
    }

    /// Ends trimtab-vcd at once. libvirt completes the calls that it has.
    pub(crate) fn kill(&mut self, host: usize) {
        self.change(host, format_args!("trimtab-vcd is gone"));
        let host = &mut self.hosts[host];
        host.life = None;
        host.service_tasks.drain(..).for_each(|task| task.abort());
        host.sockets.clear();
    }

    /// Cuts a host's power. A cluster may end if that takes the only copy of a node.
    pub(crate) fn power_off(&mut self, at: usize) {
        self.kill(at);
        self.note(at, format_args!("is off"));
        let host = &mut self.hosts[at];
        host.is_off = true;
        host.libvirt_tasks.drain(..).for_each(|task| task.abort());
        self.is_record_lost |= host.files.keys().any(|it| it.starts_with(RUN_DIR) && it.ends_with(".json"));
        host.files.retain(|path, _| !path.starts_with(RUN_DIR));
        host.inbox.clear();
        for (uuid, lost) in std::mem::take(&mut host.domains) {
            let is_saved = self.memories().any(|it| it.uuid == uuid);
            if !is_saved && !self.domains().any(|(_, it)| it.node.uuid == uuid && it.is_complete) {
                let fate = self.fate(&lost.node.cluster);
                fate.may_end |= !fate.is_protected;
            }
        }
    }
}

/// The name of the cluster with this id.
pub(crate) fn cluster_name(id: &str) -> &str {
    id.split('-').next().unwrap_or(id)
}

pub(crate) fn host_name(host: usize) -> String {
    format!("h{host}")
}
