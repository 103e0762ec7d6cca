//! The connections to all nodes of a batch: opens and closes sessions, starts processes, compares clocks.

pub(crate) mod message;
mod session;

use crate::clock;
use crate::spec::Node;
use crate::store::Writer;
pub(crate) use message::{End, Message};
use rustix::process::{Pid, Signal};
pub(crate) use session::{Event, UNKNOWN_KEY};
use std::collections::HashMap;
use std::io::{self, Write};
use std::process::{Child, ChildStdin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

/// Interval between clock comparisons.
const CLOCK_INTERVAL: Duration = Duration::from_secs(10);
/// Pings per clock comparison; the one with the shortest round trip counts.
const PINGS: u32 = 5;
/// A node that is silent for longer counts as lost. Its agent exits by itself.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between SIGTERM and SIGKILL for the process that connects to a node.
const GRACE: Duration = Duration::from_secs(3);
/// How often to check for an interruption.
const TICK: Duration = Duration::from_millis(100);

/// Why the batch has to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Ctrl-C or a signal.
    Interrupted,
    /// The store cannot be written.
    StoreBroken,
}

/// A session that is open or being opened.
struct Session {
    /// Events of older sessions are ignored.
    serial: usize,
    child: Child,
    /// To the agent, once it listens.
    to: Option<ChildStdin>,
    /// The first comparison of clocks is done.
    compared: bool,
    compare_next: Instant,
    /// Pings left, when the last one was sent, and the best answer so far: round trip, node's clock, offset.
    pings: u32,
    ping_sent_us: i64,
    best: Option<(i64, i64, i64)>,
    /// How far the node's clock was ahead at the last comparison.
    offset_us: i64,
}

/// The nodes of a batch.
pub(crate) struct Remotes {
    nodes: Vec<Node>,
    /// By node.
    sessions: HashMap<usize, Session>,
    /// The node of every session so far.
    serials: Vec<usize>,
    events: Receiver<(usize, Event)>,
    sender: Sender<(usize, Event)>,
    writer: Writer,
    batch: i64,
    /// Describes this lab to others that want the same nodes.
    lab: String,
    interrupted: Arc<AtomicBool>,
}

impl Remotes {
    pub(crate) fn new(
        nodes: Vec<Node>,
        writer: Writer,
        batch: i64,
        lab: String,
        interrupted: Arc<AtomicBool>,
    ) -> Self {
        let (sender, events) = channel();
        Self {
            nodes,
            sessions: HashMap::new(),
            serials: Vec::new(),
            events,
            sender,
            writer,
            batch,
            lab,
            interrupted,
        }
    }

    fn index(&self, node: &str) -> usize {
        self.nodes.iter().position(|other| other.name == node).unwrap_or(usize::MAX)
    }

    /// Starts to connect. `after` is a shell script that the node runs when the session ends. A `Pong` event says that the node is
    /// ready, `Closed` that the attempt failed.
    pub(crate) fn connect(&mut self, node: &str, after: &str) -> io::Result<()> {
        let (id, serial) = (self.index(node), self.serials.len());
        let of = &self.nodes[id];
        let child = session::open(serial, of, &self.lab, after, self.sender.clone(), self.writer.clone());
        let child = child.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot run {}: {error}", of.command[0]))
        })?;
        self.serials.push(id);
        let compare_next = Instant::now();
        let session = Session {
            serial,
            child,
            to: None,
            compared: false,
            compare_next,
            pings: 0,
            ping_sent_us: 0,
            best: None,
            offset_us: 0,
        };
        self.sessions.insert(id, session);
        Ok(())
    }

    /// Whether there is a session, or one on its way.
    pub(crate) fn is_open(&self, node: &str) -> bool {
        self.sessions.contains_key(&self.index(node))
    }

    pub(crate) fn is_up(&self, node: &str) -> bool {
        self.sessions.get(&self.index(node)).is_some_and(|session| session.compared)
    }

    /// Starts a shell command. Events about it carry this number.
    pub(crate) fn start(&mut self, node: &str, process: i64, command: &str, lossy: bool) {
        let mode = if lossy { "lossy" } else { "whole" };
        self.send(self.index(node), &format!("start {process} {mode} {}\n{command}", command.len()));
    }

    /// Sends a signal to the process's group.
    pub(crate) fn signal(&mut self, node: &str, process: i64, signal: i32) {
        self.send(self.index(node), &format!("signal {process} {signal}\n"));
    }

    /// Kills whatever is left of the process's group.
    pub(crate) fn done(&mut self, node: &str, process: i64) {
        self.send(self.index(node), &format!("done {process}\n"));
    }

    /// Converts a node's time to the head node's, by the last comparison.
    pub(crate) fn head_us(&self, node: &str, node_us: i64) -> i64 {
        node_us - self.sessions.get(&self.index(node)).map_or(0, |session| session.offset_us)
    }

    fn send(&mut self, id: usize, message: &str) {
        if let Some(to) = self.sessions.get_mut(&id).and_then(|session| session.to.as_mut()) {
            // A broken session is reported by its reader.
            let _ = to.write_all(message.as_bytes());
        }
    }

    /// Disconnects from these nodes, which ends everything started there. Returns when the agents have cleaned up.
    pub(crate) fn disconnect(&mut self, nodes: &[String]) {
        let ids: Vec<usize> = nodes.iter().map(|node| self.index(node)).collect();
        for id in &ids {
            if let Some(session) = self.sessions.get_mut(id)
                && session.to.take().is_none()
            {
                terminate(&mut session.child);
            }
        }
        for id in ids {
            let Some(mut session) = self.sessions.remove(&id) else { continue };
            let began = Instant::now();
            while began.elapsed() < IDLE_TIMEOUT && matches!(session.child.try_wait(), Ok(None)) {
                std::thread::sleep(Duration::from_millis(2));
            }
            terminate(&mut session.child);
        }
    }

    pub(crate) fn disconnect_all(&mut self) {
        let nodes: Vec<String> = self.nodes.iter().map(|node| node.name.clone()).collect();
        self.disconnect(&nodes);
    }

    /// Waits for the next event, and compares clocks meanwhile. `None`: the deadline has passed.
    pub(crate) fn next(&mut self, deadline: Instant) -> Result<Option<(String, Event)>, Stop> {
        loop {
            if self.interrupted.load(Ordering::Relaxed) {
                return Err(Stop::Interrupted);
            }
            if self.writer.is_broken() {
                return Err(Stop::StoreBroken);
            }
            self.compare_clocks();
            let left = deadline.saturating_duration_since(Instant::now());
            let Ok((serial, event)) = self.events.recv_timeout(left.min(TICK)) else {
                if left <= TICK {
                    return Ok(None);
                }
                continue;
            };
            let id = self.serials[serial];
            if self.sessions.get(&id).is_none_or(|session| session.serial != serial) {
                continue;
            }
            let node = self.nodes[id].name.clone();
            match event {
                Event::Ready(to) => {
                    if let Some(session) = self.sessions.get_mut(&id) {
                        session.to = Some(to);
                    }
                }
                Event::Pong { token, node_us, received_us } => {
                    if self.on_pong(id, token, node_us, received_us) {
                        return Ok(Some((node, Event::Pong { token, node_us, received_us })));
                    }
                }
                Event::Closed(why) => {
                    if let Some(mut session) = self.sessions.remove(&id) {
                        terminate(&mut session.child);
                    }
                    return Ok(Some((node, Event::Closed(why))));
                }
                event => return Ok(Some((node, event))),
            }
        }
    }

    /// Pings the nodes that are due, and gives up on those that did not answer the last time.
    fn compare_clocks(&mut self) {
        let now = Instant::now();
        let due = |session: &Session| session.to.is_some() && session.compare_next <= now;
        let ids: Vec<usize> =
            self.sessions.iter().filter(|(_, session)| due(session)).map(|(id, _)| *id).collect();
        for id in ids {
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            if session.pings > 0 {
                // The last comparison was never answered.
                terminate(&mut session.child);
                continue;
            }
            (session.pings, session.best) = (PINGS, None);
            session.compare_next = now + IDLE_TIMEOUT;
            self.ping(id);
        }
    }

    fn ping(&mut self, id: usize) {
        let ping_sent_us = clock::now_us();
        if let Some(session) = self.sessions.get_mut(&id) {
            session.ping_sent_us = ping_sent_us;
        }
        self.send(id, &format!("ping {ping_sent_us}\n"));
    }

    /// Handles a pong; true if it completes the first comparison, which makes the node ready.
    fn on_pong(&mut self, id: usize, token: i64, node_us: i64, received_us: i64) -> bool {
        let Some(session) = self.sessions.get_mut(&id).filter(|session| session.ping_sent_us == token) else {
            return false;
        };
        let trip = received_us - token;
        if session.best.is_none_or(|(best, ..)| trip < best) {
            session.best = Some((trip, node_us, node_us - (token + trip / 2)));
        }
        session.pings -= 1;
        if session.pings > 0 {
            self.ping(id);
            return false;
        }
        session.compare_next = Instant::now() + CLOCK_INTERVAL;
        let first = !std::mem::replace(&mut session.compared, true);
        if let Some((trip, at_us, offset_us)) = session.best {
            session.offset_us = offset_us;
            let (batch, node) = (self.batch, self.nodes[id].name.clone());
            let row = (batch, node, at_us, offset_us, (trip + 1) / 2);
            self.writer.execute("INSERT OR REPLACE INTO clock VALUES (?1, ?2, ?3, ?4, ?5)", row);
        }
        first
    }
}

impl Drop for Remotes {
    fn drop(&mut self) {
        self.disconnect_all();
    }
}

/// Ends the process that connects to a node; the agent there notices. On this machine that process is the agent itself.
fn terminate(child: &mut Child) {
    let began = Instant::now();
    for signal in [Signal::TERM, Signal::KILL] {
        // It leads its own group. Fails only if the group is gone.
        let _ = rustix::process::kill_process_group(Pid::from_child(child), signal);
        while began.elapsed() < GRACE && matches!(child.try_wait(), Ok(None)) {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    let _ = child.wait();
}
