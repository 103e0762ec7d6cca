//! Executes trimtabd's commands on the network and reports incoming traffic. Never blocks on a peer.

use crate::blocklist::Blocklist;
use crate::last_seen::LastSeen;
use crate::{ports, wake};
use std::io::{BufReader, Read};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};
use trimtab_cluster::link::{LinkCommand, Origin, Report, length, unpack};

/// The network layer.
pub(crate) trait Transport: Sized {
    /// Listens on this address and passes frames and requests to `sink`.
    ///
    /// # Errors
    /// The address cannot be bound.
    fn serve(address: SocketAddr, sink: Sink) -> Result<Self, String>;

    /// Sends a frame, best effort.
    fn send(&mut self, to: SocketAddr, frame: &[u8]);

    /// Sends a request, without retries. The sink gets the answer or an error under `number` within `limit`.
    fn ask(&mut self, number: u32, to: SocketAddr, question: &[u8], limit: Duration);

    /// Answers an incoming request; `None` drops it.
    fn reply(&mut self, number: u32, answer: Option<&[u8]>);

    /// Replaces the set of addresses whose connections are refused.
    fn block(&mut self, addresses: Vec<IpAddr>);
}

/// The queue of reports to trimtabd. It drops reports rather than block.
#[derive(Clone)]
pub(crate) struct Sink {
    reports: SyncSender<Report>,
    blocklist: Arc<Blocklist>,
    last_seen: Arc<LastSeen>,
}

impl Sink {
    pub(crate) fn new(reports: SyncSender<Report>) -> Self {
        Self { reports, blocklist: Arc::default(), last_seen: Arc::default() }
    }

    /// Whether this address is not blocked.
    pub(crate) fn accepts(&self, address: IpAddr) -> bool {
        !self.blocklist.blocks(address, Instant::now())
    }

    /// Whether a connection opened at `dialled` should be replaced.
    pub(crate) fn needs_redial(&self, address: IpAddr, dialled: Instant) -> bool {
        self.last_seen.needs_redial(address, dialled, Instant::now())
    }

    /// Queues a report; false if the queue is full.
    pub(crate) fn put(&self, report: Report) -> bool {
        if let Report::Frame(origin, _) | Report::Question(origin, ..) = &report {
            self.last_seen.note(origin.address, Instant::now());
        }
        self.reports.try_send(report).is_ok()
    }
}

/// Executes commands until trimtabd disconnects.
///
/// # Errors
/// Listening failed, or a command violates the protocol.
pub(crate) fn relay<T: Transport>(commands: impl Read, sink: &Sink) -> Result<(), String> {
    let mut commands = BufReader::new(commands);
    let Some(first) = next(&mut commands)? else { return Ok(()) };
    let LinkCommand::Listen(address) = first else {
        return Err("the first command is not where to listen".to_owned());
    };
    let mut transport = T::serve(address, sink.clone())?;
    sink.put(Report::Listening);
    while let Some(command) = next(&mut commands)? {
        match command {
            LinkCommand::Listen(_) => return Err("told twice where to listen".to_owned()),
            LinkCommand::Send(to, frame) => transport.send(to, &frame),
            LinkCommand::Ask { number, to, frame, limit_ms } => {
                transport.ask(number, to, &frame, Duration::from_millis(limit_ms.into()));
            }
            LinkCommand::Reply(number, answer) => transport.reply(number, answer.as_deref()),
            LinkCommand::Wake(macs) => {
                if let Err(error) = macs.into_iter().try_for_each(|mac| wake::send(address.ip(), mac)) {
                    eprintln!("trimtab-link: no magic packet was sent: {error}");
                }
            }
            LinkCommand::ReadPorts => {
                sink.put(Report::Ports(ports::read("/sys/class/net".as_ref())));
            }
            LinkCommand::BadFrame(Origin { address, .. }) => {
                if sink.blocklist.add(address, Instant::now()) {
                    transport.block(sink.blocklist.blocked(Instant::now()));
                    sink.put(Report::Blocked(address));
                }
            }
        }
        transport.block(sink.blocklist.blocked(Instant::now()));
    }
    Ok(())
}

/// Reads the next command; `None` once trimtabd has disconnected.
fn next(commands: &mut impl Read) -> Result<Option<LinkCommand>, String> {
    let mut prefix = [0; 4];
    if commands.read_exact(&mut prefix).is_err() {
        return Ok(None);
    }
    let mut body = vec![0; length(prefix).ok_or("a command is longer than any can be")?];
    if commands.read_exact(&mut body).is_err() {
        return Ok(None);
    }
    unpack(&body)
        .map(Some)
        .ok_or_else(|| "a command is not understood: is trimtabd of another version?".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::sync_channel;
    use trimtab_cluster::link::pack;

    /// Reports everything it sends as received.
    struct Echo(Sink);

    impl Transport for Echo {
        fn serve(address: SocketAddr, sink: Sink) -> Result<Self, String> {
            if address.port() == 1 { Err("taken".to_owned()) } else { Ok(Self(sink)) }
        }
        fn send(&mut self, to: SocketAddr, frame: &[u8]) {
            if self.0.accepts(to.ip()) {
                self.0.put(Report::Frame(Origin { connection: 1, address: to.ip() }, frame.to_vec()));
            }
        }
        fn ask(&mut self, number: u32, _: SocketAddr, question: &[u8], _: Duration) {
            self.0.put(Report::Answer(number, Ok(question.to_vec())));
        }
        fn reply(&mut self, number: u32, answer: Option<&[u8]>) {
            self.0.put(Report::Answer(number, answer.map(<[u8]>::to_vec).ok_or_else(String::new)));
        }
        fn block(&mut self, _: Vec<IpAddr>) {}
    }

    fn run(commands: &[LinkCommand]) -> (Result<(), String>, Vec<Report>) {
        let (reports, waiting) = sync_channel(100);
        let bytes: Vec<u8> = commands.iter().flat_map(pack).collect();
        let done = relay::<Echo>(bytes.as_slice(), &Sink::new(reports));
        (done, waiting.try_iter().collect())
    }

    #[test]
    fn a_stranger_is_blocked_after_ten_frames() {
        let here = SocketAddr::from(([127, 0, 0, 1], 7246));
        let stranger = Origin { connection: 1, address: here.ip() };
        let mut commands = vec![LinkCommand::Listen(here), LinkCommand::Send(here, vec![1])];
        commands.extend((0..9).map(|_| LinkCommand::BadFrame(stranger)));
        commands.extend([
            LinkCommand::Send(here, vec![2]),
            LinkCommand::BadFrame(stranger),
            LinkCommand::Send(here, vec![3]),
        ]);
        let (done, reports) = run(&commands);
        assert_eq!(done, Ok(()));
        let frame = |n| Report::Frame(stranger, vec![n]);
        assert_eq!(reports, [Report::Listening, frame(1), frame(2), Report::Blocked(here.ip())]);
    }

    #[test]
    fn what_cannot_be_is_said() {
        let taken = SocketAddr::from(([127, 0, 0, 1], 1));
        assert_eq!(run(&[LinkCommand::Listen(taken)]), (Err("taken".to_owned()), Vec::new()));
        assert!(run(&[LinkCommand::Reply(1, None)]).0.is_err());
        assert!(relay::<Echo>([255; 8].as_slice(), &Sink::new(sync_channel(1).0)).is_err());
    }
}
