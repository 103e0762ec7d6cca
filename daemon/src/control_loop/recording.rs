//! Feeds the clients that record. The loop never waits for one: a client that falls behind is dropped.

use crate::handle::{Chunk, Reply, RequestError};
use crate::recording::{Header, frame, preamble};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use trimtab_tuner::decision::Effect;
use trimtab_tuner::engine::recording::{Entry, Recorder};
use trimtab_tuner::engine::{Engine, Tick};
use trimtab_tuner::sample::Sample;

/// The most clients that record at once.
const CLIENTS_MAX: usize = 4;
/// How much may wait for one client: about 20 ticks of 200 guests. A larger chunk passes alone.
const BACKLOG_BYTES: usize = 16 << 20;

/// The queue to one client.
#[derive(Debug)]
struct Client {
    chunks: mpsc::UnboundedSender<Chunk>,
    room: Arc<Semaphore>,
}

impl Client {
    /// Queues bytes; `false` if the client is gone or too far behind.
    fn send(&self, bytes: &Arc<[u8]>) -> bool {
        let room = Arc::clone(&self.room).try_acquire_many_owned(bytes.len().min(BACKLOG_BYTES) as u32);
        let Ok(room) =
            room.inspect_err(|_| tracing::warn!("a recording is ended: its client does not keep up"))
        else {
            return false;
        };
        self.chunks.send(Chunk { bytes: Arc::clone(bytes), room }).is_ok()
    }
}

/// The recordings in progress.
#[derive(Debug, Default)]
pub(super) struct Recordings {
    recorder: Recorder,
    /// Clients whose recording begins after the next sample.
    new: Vec<Client>,
    clients: Vec<Client>,
}

impl Recordings {
    /// Begins a recording.
    pub(super) fn begin(&mut self, header: &Header, reply: Reply<mpsc::UnboundedReceiver<Chunk>>) {
        for clients in [&mut self.new, &mut self.clients] {
            clients.retain(|client| !client.chunks.is_closed());
        }
        if self.new.len() + self.clients.len() >= CLIENTS_MAX {
            let text = format!("{CLIENTS_MAX} recordings are running, and more are not made at once");
            return drop(reply.send(Err(RequestError::Conflict(text))));
        }
        let (chunks, receiver) = mpsc::unbounded_channel();
        let client = Client { chunks, room: Arc::new(Semaphore::new(BACKLOG_BYTES)) };
        if preamble(header).is_ok_and(|bytes| client.send(&bytes.into())) {
            self.new.push(client);
        }
        drop(reply.send(Ok(receiver)));
    }

    /// Passes a sample to the engine, and to the clients.
    pub(super) fn observe(&mut self, engine: &mut Engine, sample: Sample) -> Tick {
        let tick = if self.clients.is_empty() {
            engine.observe(sample)
        } else {
            let (tick, entries) = self.recorder.observe(engine, sample);
            send(&mut self.clients, &entries);
            tick
        };
        if !self.new.is_empty() {
            send(&mut self.new, &Recorder::opening(engine));
            self.clients.append(&mut self.new);
        }
        tick
    }

    /// Passes the engine's decisions to the clients.
    pub(super) fn note(&mut self, effects: &[Effect]) {
        if !self.clients.is_empty() {
            send(&mut self.clients, &self.recorder.note(effects));
        }
    }
}

/// Sends entries to each client, and drops those that do not take them.
fn send(clients: &mut Vec<Client>, entries: &[Entry]) {
    if entries.is_empty() {
        return;
    }
    match entries.iter().map(frame).collect::<Result<Vec<_>, _>>() {
        Ok(frames) => {
            let bytes = frames.concat().into();
            clients.retain(|client| client.send(&bytes));
        }
        Err(error) => {
            tracing::error!(%error, "the recordings are ended");
            clients.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;
    use trimtab_base::units::{GuestId, MonoNs};
    use trimtab_tuner::sample::GuestSample;

    fn begin(recordings: &mut Recordings) -> Result<mpsc::UnboundedReceiver<Chunk>, RequestError> {
        let (reply, mut answer) = oneshot::channel();
        recordings.begin(&Header::default(), reply);
        answer.try_recv().unwrap()
    }

    #[test]
    fn a_client_that_does_not_read_is_dropped_and_the_others_miss_nothing() {
        let (mut recordings, mut engine) = (Recordings::default(), Engine::default());
        let (stuck, mut reading) = (begin(&mut recordings).unwrap(), begin(&mut recordings).unwrap());
        let mut chunks = 0;
        for s in 1..=20 {
            let guests =
                [(GuestId::default(), GuestSample { name: "x".repeat(1 << 20), ..Default::default() })];
            recordings
                .observe(&mut engine, Sample { at: MonoNs(s), guests: guests.into(), ..Sample::default() });
            chunks += std::iter::from_fn(|| reading.try_recv().ok()).count();
        }
        assert_eq!((chunks, reading.is_closed()), (21, false));
        assert!(stuck.is_closed() && stuck.len() <= 16, "{}", stuck.len());
    }

    #[test]
    fn only_so_many_record_at_once() {
        let mut recordings = Recordings::default();
        let mut running: Vec<_> = (0..CLIENTS_MAX).map(|_| begin(&mut recordings).unwrap()).collect();
        assert!(matches!(begin(&mut recordings), Err(RequestError::Conflict(_))));
        running.pop();
        assert!(begin(&mut recordings).is_ok());
    }
}
