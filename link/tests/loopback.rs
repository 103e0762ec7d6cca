//! The real program on the loopback interface, with the test in trimtabd's place.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::time::Duration;
use trimtab_cluster::link::{LinkCommand, Origin, Report, length, pack, unpack};
use trimtab_cluster::wire::MAX_FRAME;

struct Link {
    process: Child,
    socket: UnixStream,
    address: SocketAddr,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.socket.shutdown(std::net::Shutdown::Both).unwrap();
        // It ends with its trimtabd.
        assert!(self.process.wait().unwrap().success() || std::thread::panicking());
    }
}

impl Link {
    /// Each on an address of its own.
    fn new(host: u8) -> Self {
        let ip = Ipv4Addr::new(127, 77, std::process::id() as u8, host);
        let free = TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap();
        let (socket, other) = UnixStream::pair().unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        let program = env!("CARGO_BIN_EXE_trimtab-link");
        let process = Command::new(program).stdin(OwnedFd::from(other)).spawn().unwrap();
        let mut link = Self { process, socket, address: free };
        link.command(&LinkCommand::Listen(free));
        assert_eq!(link.report(), Report::Listening);
        link
    }

    fn command(&mut self, command: &LinkCommand) {
        self.socket.write_all(&pack(command)).unwrap();
    }

    fn report(&mut self) -> Report {
        let mut prefix = [0; 4];
        self.socket.read_exact(&mut prefix).expect("a report within 20 s");
        let mut body = vec![0; length(prefix).unwrap()];
        self.socket.read_exact(&mut body).unwrap();
        unpack(&body).unwrap()
    }

    fn frame(&mut self) -> (Origin, Vec<u8>) {
        match self.report() {
            Report::Frame(origin, frame) => (origin, frame),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn frames_and_questions_go_both_ways() {
    let (mut a, mut b) = (Link::new(1), Link::new(2));
    let (to_a, to_b) = (a.address, b.address);
    let longest = vec![7; MAX_FRAME];
    a.command(&LinkCommand::Send(to_b, longest.clone()));
    b.command(&LinkCommand::Send(to_a, vec![1, 2]));
    let (origin, frame) = b.frame();
    assert!(frame == longest && origin.address.is_loopback(), "{origin:?}");
    assert_eq!(a.frame().1, [1, 2]);
    for round in 0..6 {
        a.command(&LinkCommand::Ask { number: 70 + round, to: to_b, frame: vec![3], limit_ms: 10_000 });
        let Report::Question(_, number, question) = b.report() else { panic!("no question") };
        assert_eq!(question, [3]);
        b.command(&LinkCommand::Reply(number, Some(vec![4, round as u8])));
        assert_eq!(a.report(), Report::Answer(70 + round, Ok(vec![4, round as u8])));
    }
    a.command(&LinkCommand::Ask { number: 1, to: to_b, frame: vec![5], limit_ms: 300 });
    let Report::Question(_, number, _) = b.report() else { panic!("no question") };
    b.command(&LinkCommand::Reply(number, None));
    assert!(matches!(a.report(), Report::Answer(1, Err(_))), "an answer to a question that got none");
    // Nobody listens there.
    let nowhere = SocketAddr::new(to_b.ip(), 1);
    a.command(&LinkCommand::Ask { number: 2, to: nowhere, frame: vec![5], limit_ms: 300 });
    assert!(matches!(a.report(), Report::Answer(2, Err(_))));
}

#[test]
fn a_stranger_is_cut_off() {
    let mut link = Link::new(3);
    let address = link.address;
    let connect = || {
        let mut stranger = TcpStream::connect(address).unwrap();
        // What a PUSH socket begins with.
        stranger.write_all(b"\0SP\0\0\x50\0\0").unwrap();
        stranger.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        let mut answer = [0; 8];
        let greeted = stranger.read_exact(&mut answer);
        (stranger, greeted)
    };
    let (mut stranger, _) = connect();
    let frame = |stranger: &mut TcpStream| stranger.write_all(b"\0\0\0\0\0\0\0\x01x");
    frame(&mut stranger).unwrap();
    let (origin, _) = link.frame();
    (0..10).for_each(|_| link.socket.write_all(&pack(&LinkCommand::BadFrame(origin))).unwrap());
    assert_eq!(link.report(), Report::Blocked(origin.address));
    frame(&mut stranger).unwrap();
    assert_eq!(stranger.read(&mut [0]).unwrap_or(0), 0, "still connected");
    let again = TcpStream::connect_timeout(&address, Duration::from_millis(300));
    assert_eq!(again.unwrap_err().kind(), std::io::ErrorKind::TimedOut, "connected again");
}

#[test]
fn an_address_that_is_taken_is_said() {
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let (mut socket, other) = UnixStream::pair().unwrap();
    let program = env!("CARGO_BIN_EXE_trimtab-link");
    let process =
        Command::new(program).stdin(OwnedFd::from(other)).stderr(std::process::Stdio::piped()).spawn();
    socket.write_all(&pack(&LinkCommand::Listen(taken.local_addr().unwrap()))).unwrap();
    let ended = process.unwrap().wait_with_output().unwrap();
    assert!(!ended.status.success());
    let said = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert!(said.contains("cannot listen on 127.0.0.1:"), "{said}");
    let mut report = Vec::new();
    socket.read_to_end(&mut report).unwrap();
    assert!(matches!(unpack(&report[4..]), Some(Report::Failed(_))));
}
