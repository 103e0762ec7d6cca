//! trimtab-link: carries frames, requests and magic packets over the network.

use crate::agenda::{Input, Life, What};
use crate::host::host_at;
use crate::machine;
use crate::state::{PeerRequest, Site, life_of, next_number};
use core::net::SocketAddr;
use trimtab_base::units::MonoNs;
use trimtab_cluster::controller::Event;
use trimtab_cluster::link::{LinkCommand, LinkEvent, Origin, Port, Report};

/// Headers of Ethernet, IP and TCP that each frame costs besides its bytes, and nng's own.
const HEADERS: u64 = 14 + 20 + 32 + 8;

/// Starts a daemon's trimtab-link.
pub(crate) fn connect(site: &mut Site, life: Life, after_ms: u64) {
    let fault = site.hosts[life.host].link_fault.clone();
    let event = fault.map_or(LinkEvent::Report(Report::Listening), LinkEvent::Disconnected);
    site.agenda.tell(after_ms, life, Event::Link(event));
}

/// Ends it, with the requests that it has sent and received.
pub(crate) fn disconnect(site: &mut Site, life: Life) {
    site.requests.retain(|_, it| it.asker != life);
    if let Some(daemon) = site.hosts[life.host].daemon_of(life.number) {
        daemon.has_link = false;
        daemon.unanswered.clear();
    }
}

pub(crate) fn obey(site: &mut Site, life: Life, command: LinkCommand) {
    let from = life.host;
    let origin = Origin { connection: from as u32, address: site.hosts[from].address.ip() };
    match command {
        LinkCommand::Send(to, frame) => {
            send(site, from, listener(site, to), frame, |it| Report::Frame(origin, it));
        }
        LinkCommand::Ask { number, to, frame, limit_ms } => {
            let request = next_number(site);
            site.requests.insert(request, PeerRequest { asker: life, number });
            site.agenda.after_ms(limit_ms.into(), What::RequestExpires(request));
            send(site, from, listener(site, to), frame, |it| Report::Question(origin, request, it));
        }
        LinkCommand::Reply(request, frame) => {
            if let Some(daemon) = &mut site.hosts[from].daemon {
                daemon.unanswered.remove(&request);
            }
            if let (Some(&PeerRequest { asker, number }), Some(frame)) = (site.requests.get(&request), frame)
                && let Some(at) = arrival(site, from, asker.host, &frame)
            {
                site.requests.remove(&request);
                let frame = as_heard(site, from, asker.host, frame);
                report(site, at, asker, Report::Answer(number, Ok(frame)));
            }
        }
        LinkCommand::BadFrame(_) => site.hosts[from].tally.bad_frames += 1,
        LinkCommand::ReadPorts => {
            let mac = Some(site.hosts[from].mac);
            let port =
                Port { name: "eth0".to_owned(), mac, has_link: true, link_losses: None, crc_errors: None };
            report(site, site.agenda.now, life, Report::Ports(vec![port]));
        }
        LinkCommand::Wake(macs) => {
            if let Some(to) = site.hosts.iter().position(|host| macs.contains(&host.mac))
                && arrival(site, from, to, &[]).is_some()
            {
                machine::signal(site, to);
            }
        }
        LinkCommand::Listen(_) => unreachable!("only the daemon's connection says that"),
    }
}

/// Tells the asker that a request has got no answer.
pub(crate) fn expire(site: &mut Site, request: u32) {
    if let Some(PeerRequest { asker, number }) = site.requests.remove(&request) {
        report(site, site.agenda.now, asker, Report::Answer(number, Err("no answer".to_owned())));
    }
}

fn listener(site: &Site, address: SocketAddr) -> Option<Life> {
    life_of(site, host_at(address)?)
}

fn send(
    site: &mut Site,
    from: usize,
    to: Option<Life>,
    frame: Vec<u8>,
    wrap: impl FnOnce(Vec<u8>) -> Report,
) {
    if let Some(to) = to
        && let Some(at) = arrival(site, from, to.host, &frame)
    {
        let frame = as_heard(site, from, to.host, frame);
        report(site, at, to, wrap(frame));
    }
}

/// All hosts run this program, so a frame between two releases gets its other version on the way.
fn as_heard(site: &Site, from: usize, to: usize, frame: Vec<u8>) -> Vec<u8> {
    let sender = Some(&site.hosts[from]).filter(|it| it.release != site.hosts[to].release);
    let altered = || {
        let keys = sender?.disk.member.as_ref()?.keys.ciphers();
        let (version, plain, _) = keys.decrypt(&frame)?;
        Some(keys.encrypt(version + 1, &plain, [0; 24]))
    };
    altered().unwrap_or(frame)
}

/// Counts a frame, and returns when it arrives, if it does.
fn arrival(site: &mut Site, from: usize, to: usize, frame: &[u8]) -> Option<MonoNs> {
    site.hosts[from].tally.sent_bytes += frame.len() as u64 + HEADERS;
    site.network.transit_ns(from, to, &mut site.random).map(|ns| MonoNs(site.agenda.now.0 + ns))
}

fn report(site: &mut Site, at: MonoNs, to: Life, report: Report) {
    site.agenda.at(at, What::Daemon(to, Input::Event(Event::Link(LinkEvent::Report(report)))));
}
