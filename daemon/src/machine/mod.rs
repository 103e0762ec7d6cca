//! Slow contact with the physical machine: other services, the admin's programs and the file that outlives a reboot.
//!
//! Services are asked on the daemon's own bus, so a daemon on a session or private bus never reaches those of the system.

mod checks;
mod logind;
mod program;
pub mod saved;
mod udisks;
pub mod wake;

pub use trimtab_cluster::machine::{Job, MachineEvent};

use futures_util::FutureExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use trimtab_client::bus::Bus;

/// The channels to and from the background task.
pub struct Machine {
    /// Takes jobs.
    pub jobs: UnboundedSender<Job>,
    /// Yields results.
    pub events: UnboundedReceiver<MachineEvent>,
}

impl Machine {
    /// Starts the task. With `watch_drives` it also follows udisks2. `count_guests` asks libvirt how many are active.
    pub fn start<F: Future<Output = Result<usize, String>> + Send>(
        bus: Bus,
        state_dir: PathBuf,
        wake_socket: PathBuf,
        watch_drives: bool,
        count_guests: impl Fn() -> F + Send + 'static,
    ) -> Self {
        let (jobs, mut queue) = unbounded_channel();
        let (results, events) = unbounded_channel();
        if watch_drives {
            tokio::spawn(udisks::watch(bus.clone(), results.clone()));
        }
        tokio::spawn(async move {
            let (mut unsaved, mut fault, turn) = (None, None, Arc::default());
            while let Some(job) = queue.recv().await {
                if let Job::Save(saved) = &job {
                    unsaved = Some(saved.clone());
                }
                // After a failure, such as a full disk, every later job tries again.
                if let Some(saved) = unsaved.take() {
                    let error = saved::write(&saved, &state_dir).await.err();
                    if let Some(error) = error.as_ref().filter(|_| error != fault) {
                        tracing::error!("{error}");
                    }
                    (unsaved, fault) = (error.is_some().then_some(saved), error);
                }
                match job {
                    Job::Save(_) => {}
                    Job::RunChecks(dir) => spawn(&results, checks::run(dir, Arc::clone(&turn))),
                    Job::AskLogind => {
                        spawn(&results, logind::ask(bus.clone()).map(|it| MachineEvent::Inhibitor(it.err())));
                    }
                    Job::PowerOff => {
                        // Without its record, the host would not know after the boot that it was off.
                        let refusal = if fault.is_some() {
                            fault.clone()
                        } else {
                            logind::switch_off(bus.clone(), count_guests()).await.err()
                        };
                        if let Some(why) = refusal {
                            drop(results.send(MachineEvent::StillOn(why)));
                        }
                    }
                    Job::Wake(host) => {
                        let socket = wake_socket.clone();
                        spawn(
                            &results,
                            async move { MachineEvent::Woke(wake::request(&socket, &host).await) },
                        );
                    }
                }
            }
        });
        Self { jobs, events }
    }
}

fn spawn(results: &UnboundedSender<MachineEvent>, task: impl Future<Output = MachineEvent> + Send + 'static) {
    let results = results.clone();
    tokio::spawn(async move { drop(results.send(task.await)) });
}
