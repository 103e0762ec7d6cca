//! The client of a service: an open loop with Poisson arrivals, so that a slow answer does not hold back the next request.
//!
//! It stands for another machine: it is on the host's network, but in none of its cgroups, and runs at the highest priority.

use super::app::Requests;
use super::reports::Reports;
use crate::testbed::wait_for;
use crate::{Error, Host, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// The address of a mix's service, on the testbed's network.
pub(super) const SERVICE: &str = "10.77.0.120";

/// Waits for the service, and from then on reports each latency in ms, until the returned connection is shut down.
pub(super) fn start(host: &Host, requests: Requests, reports: Reports) -> Result<TcpStream> {
    let network = format!("/proc/{}/ns/net", host.init_pid());
    // Linux keeps the namespace and the priority for each thread, and hands both on to new ones.
    let connect = move || -> io::Result<TcpStream> {
        move_into_link_name_space(File::open(network)?.as_fd(), Some(LinkNameSpaceType::Network))?;
        rustix::process::setpriority_process(None, -20)?;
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
    let stream = thread::spawn(connect).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    stream.map_err(Error::io(format!("start the client of port {}", requests.port)))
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
