//! Gets answers from hosts that are slow.
//!
//! trimtabd waits 3 s for an answer, and its slots are few. So an order that has got none is repeated as [`Order::Again`], and its
//! answer comes as an order in the other direction, whenever it is ready.

use crate::error::{Error, Result};
use crate::lifecycle::time::MAX_SILENCE;
use crate::locked;
use crate::machine::Machine;
use crate::order::{Answer, Order};
use crate::peers::{MAX_ORDERS, Peers};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// How long trimtabd waits for an answer.
const ATTEMPT: Duration = Duration::from_secs(3);
/// The least time between two attempts.
const REPEAT: Duration = Duration::from_secs(1);
/// For so long after a host has been given up, it gets only one attempt, so that one loss is not waited for twice.
const GIVEN_UP: Duration = Duration::from_secs(10);
/// The calls of trimtabd that are kept for replies and promises, which must not queue behind the polls of a large cluster.
const RESERVED: usize = 16;
/// How long a host may say that it is still at work.
const MAX_WORK: Duration = Duration::from_secs(600);

/// The answer to an order that has been repeated, once there is one, and when it was last asked for.
type Work = (Option<Answer>, Instant);

pub(super) struct Courier {
    machine: Arc<Machine>,
    peers: Arc<Peers>,
    numbers: AtomicU64,
    turns: Semaphore,
    waiting: Mutex<BTreeMap<u64, UnboundedSender<Option<Answer>>>>,
    given_up: Mutex<BTreeMap<String, Instant>>,
    /// By sender and number.
    work: Mutex<BTreeMap<(String, u64), Work>>,
}

impl Courier {
    pub(super) fn new(machine: Arc<Machine>, peers: Arc<Peers>) -> Result<Self> {
        // Replies to an earlier run of the service may still come.
        let numbers = AtomicU64::new(u64::from(machine.system.random()?) << 32);
        let (waiting, given_up, work) = Default::default();
        Ok(Self {
            machine,
            peers,
            numbers,
            turns: Semaphore::new(MAX_ORDERS - RESERVED),
            waiting,
            given_up,
            work,
        })
    }

    fn again(&self, order: &Order) -> (Order, UnboundedReceiver<Option<Answer>>) {
        let (number, (sender, replies)) = (self.numbers.fetch_add(1, Ordering::Relaxed), unbounded_channel());
        let mut waiting = locked(&self.waiting);
        waiting.retain(|_, it| !it.is_closed());
        waiting.insert(number, sender);
        (Order::Again(self.machine.name.clone(), number, Box::new(order.clone())), replies)
    }

    /// Makes one attempt, when it is its turn.
    pub(super) async fn send(&self, host: &str, order: &Order) -> Result<Answer> {
        let _turn = self.turns.acquire().await;
        self.peers.send(host, order).await
    }

    /// Sends an order, and repeats it until it is answered.
    ///
    /// # Errors
    /// [`Error::HostLost`] after [`MAX_SILENCE`], or [`Error::NoRelay`].
    pub(super) async fn insist(&self, host: &str, order: &Order) -> Result<Answer> {
        let begun = Instant::now();
        let mut why = match self.send(host, order).await {
            // In an upgrade, the other host may be the next within seconds.
            Err(why @ (Error::Remote(_) | Error::OtherVersion(_))) => why,
            answer => return answer.inspect(|_| _ = locked(&self.given_up).remove(host)),
        };
        if locked(&self.given_up).get(host).is_none_or(|at| at.elapsed() > GIVEN_UP) {
            let (again, mut replies) = self.again(order);
            drop(self.send(host, &again).await);
            // The time for which both attempts have queued on this host is no silence of the other.
            let begun = begun + begun.elapsed().saturating_sub(2 * ATTEMPT);
            let mut heard = begun;
            let listen = async {
                while heard < begun + MAX_WORK {
                    match timeout_at(heard + MAX_SILENCE, replies.recv()).await.ok()?? {
                        None => heard = Instant::now(),
                        answer => return answer,
                    }
                }
                None
            };
            tokio::select! {
                biased;
                answer = listen => if let Some(answer) = answer { return Ok(answer) },
                fault = self.repeat(host, &again, &mut why) => return Err(fault),
            }
            // One that hangs in this order may still answer others.
            locked(&self.given_up).extend((heard == begun).then(|| (host.to_owned(), Instant::now())));
        }
        Err(why.unanswered_by(host))
    }

    /// Repeats an order, and notes why it has last failed. Returns only for a fault that is not the other host's silence.
    async fn repeat(&self, host: &str, again: &Order, last: &mut Error) -> Error {
        loop {
            let next = Instant::now() + REPEAT;
            match self.send(host, again).await {
                Ok(_) => {}
                Err(why @ (Error::Remote(_) | Error::OtherVersion(_))) => *last = why,
                Err(fault) => return fault,
            }
            sleep_until(next).await;
        }
    }

    /// Like [`Self::insist`], but repeats the order only once, for a caller who sends the next one without waiting.
    pub(super) async fn ask(&self, host: &str, order: &Order) -> Option<Answer> {
        if let Ok(answer) = self.peers.send(host, order).await {
            return Some(answer);
        }
        let (again, mut replies) = self.again(order);
        drop(self.peers.send(host, &again).await);
        timeout(MAX_SILENCE, replies.recv()).await.ok()??
    }

    /// Takes in an [`Order::Reply`].
    pub(super) fn deliver(&self, number: u64, answer: Option<Answer>) {
        if let Some(waiter) = locked(&self.waiting).get(&number) {
            drop(waiter.send(answer));
        }
    }

    /// Replies to an [`Order::Again`]. Only its first copy is carried out, by `work`.
    pub(super) async fn reply(&self, key: (String, u64), work: impl Future<Output = Answer>) {
        let known = {
            let mut all = locked(&self.work);
            all.retain(|_, (_, asked)| asked.elapsed() < 2 * MAX_SILENCE);
            let known = all.remove(&key).map(|(answer, _)| answer);
            all.insert(key.clone(), (known.clone().flatten(), Instant::now()));
            known
        };
        // If a reply is lost, the order comes once more.
        let send = async |answer: Option<Answer>| {
            drop(self.peers.send(&key.0, &Order::Reply(key.1, answer.map(Box::new))).await);
        };
        if let Some(known) = known {
            return send(known).await;
        }
        let mut work = pin!(work);
        let answer = match timeout(REPEAT / 2, &mut work).await {
            Ok(answer) => answer,
            Err(_) => tokio::join!(work, send(None)).0,
        };
        let answer = Some(answer.shortened());
        locked(&self.work).insert(key.clone(), (answer.clone(), Instant::now()));
        send(answer).await;
    }
}
