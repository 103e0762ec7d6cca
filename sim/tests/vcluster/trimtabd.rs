//! trimtabd as trimtab-vcd sees it: it lists the peers, and relays orders over the simulator's network.

use crate::state::{Question, State, host_name};
use crate::world::Process;
use async_trait::async_trait;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use trimtab_cluster::link::ASK_LIMIT_MS;
use trimtab_vc::error::{Error, Result};
use trimtab_vc::order::{Crowded, HostState};
use trimtab_vc::peers::{Load, Members, Peer, Trimtabd};

/// How long a sender waits for its answer, and an order for its receiver.
const ASK_LIMIT: Duration = Duration::from_millis(ASK_LIMIT_MS as u64);

fn address(host: usize) -> Option<IpAddr> {
    Some(IpAddr::from([10, 0, 0, 1 + host as u8]))
}

/// How long a message takes; `None` if it is lost.
fn transit(state: &mut State, from: usize, to: usize, message: &[u8]) -> Option<Duration> {
    let time = state.network.transit_ns(from, to, &mut state.random).map(Duration::from_nanos);
    state.hits += u32::from(time.is_none_or(|time| time > Duration::from_millis(1)));
    state.note(from, format_args!("to h{to} in {time:.0?}: {}", String::from_utf8_lossy(message)));
    time
}

/// All hosts run this program, so a message between two releases gets its other version on the way.
fn as_heard(state: &State, from: usize, to: usize, message: &[u8]) -> Vec<u8> {
    let differs = state.hosts[from].service_release != state.hosts[to].service_release;
    [&[message[0] + u8::from(differs)], &message[1..]].concat()
}

fn lateness(state: &mut State) -> Duration {
    state.some_ms(state.lateness_ms.clone())
}

fn peer(state: &mut State, own: usize, at: usize) -> Peer {
    let host = &state.hosts[at];
    let takes_part = host.daemon_release == state.hosts[own].daemon_release;
    let used =
        if host.is_crowded { state.vcpus } else { host.domains.values().map(|it| it.node.vcpus).sum() };
    let load = Load {
        cpus: state.vcpus.into(),
        cpus_wanted: used.into(),
        memory_mib: state.memory_mib,
        memory_free_mib: state.memory_mib,
    };
    let load = (host.admission == HostState::Open && !host.is_off && takes_part).then_some(load);
    state.hits += u32::from(host.is_crowded);
    Peer { id: at.to_string(), name: host_name(at), address: address(at), load }
}

#[async_trait]
impl Trimtabd for Process {
    async fn host_state(&self) -> Option<HostState> {
        Some(self.world.lock().hosts[self.host].admission)
    }

    async fn copy_limit(&self) -> Option<u64> {
        None
    }

    async fn latest_sign(&self) -> Option<i64> {
        self.world.lock().hosts[self.host].sign
    }

    async fn crowded(&self) -> Vec<Crowded> {
        let host = &self.world.lock().hosts[self.host];
        let nodes = host.domains.values().filter(|_| host.is_crowded);
        nodes
            .filter_map(|it| {
                Some(Crowded { node: it.node.name.clone(), wait_percent: 50, move_s: host.move_s? })
            })
            .collect()
    }

    async fn members(&self) -> Option<Members> {
        let mut state = self.step().filter(|state| !state.hosts[self.host].has_no_relay)?;
        let listed = (0..state.hosts.len()).filter(|at| *at != self.host && !state.hosts[*at].is_unlisted);
        let peers = Vec::from_iter(listed).into_iter().map(|at| peer(&mut state, self.host, at)).collect();
        Some(Members { address: address(self.host), peers })
    }

    async fn send(&self, peer: &str, order: &[u8]) -> Result<Vec<u8>> {
        let _turn = self.calls.acquire().await;
        if self.world.lock().hosts[self.host].has_no_relay {
            sleep(Duration::from_millis(1)).await;
            return Err(Error::NoRelay("it is stopped".to_owned()));
        }
        let (from, to, end) = (self.host, peer.parse().expect("an id"), Instant::now() + ASK_LIMIT);
        let [own, other] = [from, to].map(|at| self.world.lock().hosts[at].daemon_release);
        if own != other {
            sleep(Duration::from_millis(1)).await;
            return Err(Error::OtherVersion("it runs another version".to_owned()));
        }
        let (reply, replied) = oneshot::channel();
        if let Some(time) = self.step().and_then(|mut state| transit(&mut state, from, to, order)) {
            let time = time
                + if order[1..].starts_with(br#"{"reply""#) {
                    lateness(&mut self.world.lock())
                } else {
                    Duration::ZERO
                };
            let order = as_heard(&self.world.lock(), from, to, order);
            let question = Question { from, order, arrived: Instant::now() + time, reply };
            let world = self.world.clone();
            // It arrives even if its sender is killed or gives up.
            tokio::spawn(async move {
                sleep_until(question.arrived).await;
                let host = &mut world.lock().hosts[to];
                host.inbox.extend((!host.is_off && !host.has_no_relay).then_some(question));
                host.has_mail.notify_waiters();
            });
        }
        let answer = async {
            let (answer, time) = replied.await.ok()?;
            sleep(time).await;
            Some(answer)
        };
        if let Ok(Some(answer)) = timeout_at(end, answer).await {
            return Ok(answer);
        }
        sleep_until(end).await;
        Err(Error::Remote("no answer".to_owned()))
    }

    async fn next_order(&self) -> Option<(u32, Vec<u8>)> {
        loop {
            let has_mail = {
                let mut state = self.step()?;
                let number = state.steps as u32;
                let host = &mut state.hosts[self.host];
                host.inbox.retain(|it| it.arrived.elapsed() <= ASK_LIMIT);
                if let Some(mut question) = host.inbox.pop_front() {
                    let order = std::mem::take(&mut question.order);
                    host.unanswered.insert(number, question);
                    return Some((number, order));
                }
                host.has_mail.clone()
            };
            has_mail.notified().await;
        }
    }

    async fn answer(&self, number: u32, answer: &[u8]) {
        if let Some(mut state) = self.step()
            && let Some(question) = state.hosts[self.host].unanswered.remove(&number)
            && let Some(time) = transit(&mut state, self.host, question.from, answer)
        {
            let answer = as_heard(&state, self.host, question.from, answer);
            drop(question.reply.send((answer, time + lateness(&mut state))));
        }
    }

    async fn reserve(&self, _: &str, _: f64, _: u64) -> Result<()> {
        // Other orders may come in between.
        sleep(Duration::from_millis(1)).await;
        let is_crowded = self.world.lock().hosts[self.host].is_crowded;
        if is_crowded { Err(Error::Remote("no room".to_owned())) } else { Ok(()) }
    }

    async fn release(&self, _: &str) {
        sleep(Duration::from_millis(1)).await;
    }

    async fn make_room(&self, _: &str, _: (&str, f64, u64), _: bool) -> Option<u64> {
        None
    }

    async fn wake_for(&self, _: f64, _: u64, _: u32) -> bool {
        false
    }
}
