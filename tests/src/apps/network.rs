//! What the guests talk to: the client of a service, and the server that takes a job's log lines.
//!
//! Both stand for other machines: they are on the host's network, but in none of its cgroups, and run at the highest priority.

use super::app::Requests;
use super::reports::Reports;
use crate::testbed::wait_for;
use crate::{Error, Host, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// The address of a mix's service, on the testbed's network.
pub(super) const SERVICE: &str = "10.77.0.120";
/// That of its job.
pub(super) const JOB: &str = "10.77.0.121";

/// Waits for the service, and from then on reports each latency in ms, until the returned connection is shut down. Requests go out at
/// random times, so that a slow answer does not hold back the next.
pub(super) fn client(host: &Host, requests: Requests, reports: Reports) -> Result<TcpStream> {
    let connect = move || {
        let stream = wait_for("a connection", Duration::from_secs(120), || {
            TcpStream::connect((SERVICE, requests.port)).map_err(|error| error.to_string())
        });
        let stream = stream.map_err(io::Error::other)?;
        stream.set_nodelay(true)?;
        let (out, back, (sent, pending)) = (stream.try_clone()?, stream.try_clone()?, channel());
        thread::spawn(move || send(out, requests, &sent));
        thread::spawn(move || receive(back, requests, pending, &reports));
        Ok(stream)
    };
    beside(host, connect).map_err(Error::io(format!("start the client of port {}", requests.port)))
}

/// Takes one connection, and reports the number of lines that it has brought. Returns the address to connect to.
pub(super) fn log_server(host: &Host, reports: Reports) -> Result<SocketAddr> {
    let own = host.address();
    let listen = move || {
        let listener = TcpListener::bind((own, 0))?;
        let address = listener.local_addr();
        thread::spawn(move || {
            let Ok((stream, _)) = listener.accept() else { return };
            for (count, _) in (1_u32..).zip(BufReader::new(stream).lines().map_while(io::Result::ok)) {
                reports.all().push((Instant::now(), count.into()));
            }
        });
        address
    };
    beside(host, listen).map_err(Error::io("start the log server"))
}

/// Linux keeps the namespace and the priority for each thread, and hands both on to new ones.
fn beside<T: Send + 'static>(
    host: &Host,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let network = format!("/proc/{}/ns/net", host.init_pid());
    let thread = thread::spawn(move || {
        move_into_link_name_space(File::open(network)?.as_fd(), Some(LinkNameSpaceType::Network))?;
        rustix::process::setpriority_process(None, -20)?;
        work()
    });
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn send(mut stream: TcpStream, requests: Requests, sent: &Sender<Instant>) {
    let (mut random, mut due) = (StdRng::seed_from_u64(0), Instant::now());
    while sent.send(Instant::now()).is_ok() && stream.write_all(requests.text.as_bytes()).is_ok() {
        let gap = random.random_range(f64::EPSILON..1.0).ln().abs();
        due += Duration::from_secs_f64(gap / f64::from(requests.per_s));
        thread::sleep(due.saturating_duration_since(Instant::now()));
    }
}

fn receive(stream: TcpStream, requests: Requests, pending: Receiver<Instant>, reports: &Reports) {
    let lines = BufReader::new(stream).lines().map_while(io::Result::ok);
    for (_, sent) in lines.filter(|line| line.starts_with(requests.last_line)).zip(pending) {
        let latency_ms = sent.elapsed().as_secs_f64() * 1e3;
        reports.all().push((sent, latency_ms));
    }
}
