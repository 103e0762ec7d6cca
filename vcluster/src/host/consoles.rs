//! Follows the consoles of this host's nodes, which tell when a node has booted and when its qemu ends.

use super::allocations::Entry;
use super::book::Book;
use super::console::Console;
use super::hypervisor::Queued;
use crate::config::Config;
use crate::error::{Context as _, Result};
use crate::locked;
use crate::machine::{ConsoleOutput, Machine};
use crate::record::NodeState;
use futures_util::StreamExt as _;
use futures_util::future::join;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The task that accepts a node's console. Dropping it closes the socket, so that no guest of that node can start here.
struct Listener {
    task: JoinHandle<()>,
    is_connected: bool,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) struct Consoles {
    config: Arc<Config>,
    machine: Arc<Machine>,
    book: Arc<Book>,
    libvirt: Arc<Queued>,
    /// By cluster id and node index.
    listeners: Mutex<BTreeMap<(String, usize), Listener>>,
}

impl Consoles {
    pub(super) fn new(
        config: Arc<Config>,
        machine: Arc<Machine>,
        book: Arc<Book>,
        libvirt: Arc<Queued>,
    ) -> Self {
        Self { config, machine, book, libvirt, listeners: Mutex::default() }
    }

    pub(super) fn is_connected(&self, cluster: &str, index: usize) -> bool {
        locked(&self.listeners).get(&(cluster.to_owned(), index)).is_some_and(|it| it.is_connected)
    }

    /// Closes the socket of one node, or of all. Without its console no qemu can start.
    pub(super) fn close(&self, cluster: &str, index: Option<usize>) {
        locked(&self.listeners)
            .retain(|(id, at), _| id != cluster || index.is_some_and(|index| index != *at));
    }

    /// Opens the socket that a node's qemu connects its console to, unless it is open.
    pub(super) fn listen(self: &Arc<Self>, entry: &Entry, index: usize) -> Result<()> {
        let cluster = &entry.allocation.cluster;
        // None is opened once its allocation is ending.
        self.book.lock().get(cluster)?;
        let key = (cluster.clone(), index);
        if locked(&self.listeners).contains_key(&key) {
            return Ok(());
        }
        let dir = self.machine.dirs.run.join(cluster);
        let path = dir.join(format!("{}.console", entry.allocation.nodes[index]));
        self.machine.files.create_dir(&dir)?;
        self.machine.files.delete(&path);
        let mut socket = self.machine.system.listen(&path).context(path.display())?;
        let (own, cluster) = (self.clone(), cluster.clone());
        let accept = async move {
            while let Some(stream) = socket.next().await {
                let mut following = pin!(own.follow_console(&cluster, index, stream));
                if timeout(Duration::from_secs(own.config.boot_s) / 2, &mut following).await.is_err() {
                    join(following, own.reset_if_hung(&cluster, index)).await;
                }
            }
        };
        locked(&self.listeners)
            .insert(key, Listener { task: self.machine.spawn(accept), is_connected: false });
        Ok(())
    }

    /// Follows a console until its qemu exits.
    async fn follow_console(&self, cluster: &str, index: usize, mut stream: ConsoleOutput) {
        let set_connected = |is_connected| {
            if let Some(console) = locked(&self.listeners).get_mut(&(cluster.to_owned(), index)) {
                console.is_connected = is_connected;
            }
        };
        set_connected(true);
        let (mut parsed, mut bytes) = (Console::default(), vec![0; 4096]);
        while let Ok(length @ 1..) = stream.read(&mut bytes).await {
            parsed.feed(&bytes[..length]);
            self.book
                .lock()
                .update(cluster, |entry| entry.status.nodes[index].1.clone_from(&parsed.last_line));
            if std::mem::take(&mut parsed.up)
                && let Err(why) = self.note_boot(cluster, index)
            {
                tracing::warn!(cluster, %why, "its nodes will end with this service");
            }
        }
        set_connected(false);
        self.book.lock().update(cluster, |entry| {
            // Otherwise it was saved, or a migration to this host has failed.
            if let node @ (NodeState::Booting | NodeState::Up, _) = &mut entry.status.nodes[index] {
                *node = (
                    NodeState::Down,
                    format!("its guest has ended; last on its console: {}", parsed.last_line),
                );
            }
        });
    }

    /// Takes in that a node says it has booted. However often it does, little is written.
    fn note_boot(&self, cluster: &str, index: usize) -> Result<()> {
        let now = match self.book.lock().get(cluster).map(|it| (it.state(index), it.allocation.epoch))? {
            (Some(NodeState::Booting), _) => NodeState::Up,
            // After a panic of its kernel, it has lost all that a checkpoint can bring back.
            (Some(NodeState::Up), Some(_)) => NodeState::Down,
            _ => return Ok(()),
        };
        self.book.note(cluster, |entry| {
            let (state, last_line) = &mut entry.status.nodes[index];
            *state = now;
            if now == NodeState::Down {
                "its guest has rebooted".clone_into(last_line);
            }
        })
    }

    /// Resets an emulated node that is still booting. Without KVM, qemu 10.0 sometimes hangs a booting kernel, with or without a
    /// word on the console. Under KVM a slow boot is left alone, since a large node needs its time.
    async fn reset_if_hung(&self, cluster: &str, index: usize) {
        let is_hung =
            |entry: &Entry| !self.config.accel.is_kvm() && entry.state(index) == Some(NodeState::Booting);
        let Some(entry) = self.book.entry(cluster).ok().filter(is_hung) else { return };
        let node = &entry.allocation.nodes[index];
        match self.libvirt.reset(&entry.uuids[index]).await {
            Ok(()) => tracing::warn!(node, "not booted after half of boot_s, so the node was reset"),
            Err(why) => tracing::warn!(node, %why, "not booted after half of boot_s, and the reset failed"),
        }
    }
}
