//! What the nodes' network filter adds to a round trip.
//!
//! Emulated nodes would hide it in their noise. So libvirt binds the filter to the ports of two network namespaces on a host's bridge,
//! and one thread plays both ends.

use crate::sheet::{Bound, Sheet};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::{self, File};
use std::io;
use std::net::UdpSocket;
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::{Error, Host, Site};
use trimtab_vc::address::mac;

const ENDS: [&str; 2] = ["10.77.0.100", "10.77.0.101"];
const PLAIN: &str = "a round trip of 8 bytes across a bridge, without the filter";
const FEW: &str = "the filter adds, with 8 subnets to reach";
const MANY: &str = "the filter adds, with 200 subnets to reach";

pub(crate) fn sheet() -> Sheet {
    let sheet = Sheet::default().with(PLAIN, Bound::Reported, "µs").with(FEW, Bound::Reported, "µs");
    sheet.figure("vc.filter", FEW).with(MANY, Bound::Reported, "µs").figure("vc.filter.large", MANY)
}

pub(crate) fn measure(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("round trips through the network filter");
    let site = Site::of(1).start()?;
    let host = site.host(0);
    define(host, "nwfilter-define", include_str!("../../../../vcluster/src/host/filter.xml"))?;
    let ends = [socket(host, 0)?, socket(host, 1)?];
    let time = || round_trip_us(&ends).map_err(Error::io("exchange packets"));
    let plain_us = time()?;
    sheet.fill(PLAIN, Some(plain_us));
    for (row, subnets) in [(FEW, 8), (MANY, 200)] {
        (0..2).try_for_each(|end| define(host, "nwfilter-binding-create", &binding(end, subnets)))?;
        sheet.fill(row, Some(time()? - plain_us));
        host.virsh(&["nwfilter-binding-delete end0", "nwfilter-binding-delete end1"])?;
    }
    Ok(site.down()?)
}

fn define(host: &Host, command: &str, xml: &str) -> trimtab_tests::Result<()> {
    let file = host.work().join("filter.xml");
    fs::write(&file, xml).map_err(Error::io("write a filter"))?;
    host.virsh(&[&format!("{command} {}", file.display())]).map(drop)
}

fn mac_of(end: usize) -> String {
    ENDS[end].parse().map(mac).unwrap_or_default()
}

/// The other end is in the last subnet, so that each packet passes all rules.
fn binding(end: usize, subnets: usize) -> String {
    let all = (1..subnets).map(|number| format!("10.78.{number}.0")).chain([ENDS[0].to_owned()]);
    let subnet = |net| format!("<parameter name='NET' value='{net}'/><parameter name='PREFIX' value='31'/>");
    format!(
        "<filterbinding><owner><name>end{end}</name><uuid>00000000-0000-0000-0000-00000000000{end}</uuid></owner>\
         <portdev name='end{end}'/><mac address='{}'/><filterref filter='trimtab-node-1'>\
         <parameter name='IP' value='{}'/>{}</filterref></filterbinding>",
        mac_of(end),
        ENDS[end],
        all.map(subnet).collect::<String>()
    )
}

/// Makes a namespace on the host's bridge, and a socket in it that talks to the other end.
fn socket(host: &Host, end: usize) -> trimtab_tests::Result<UdpSocket> {
    let script = "ip netns add $1; ip link add $1 type veth peer name eth0 address $3 netns $1; ip link set $1 master br0 up
                  ip -n $1 addr add $2/24 dev eth0; ip -n $1 link set eth0 up";
    host.exec(&["sh", "-ec", script, "sh", &format!("end{end}"), ENDS[end], &mac_of(end)])?;
    let namespace = format!("/proc/{}/root/run/netns/end{end}", host.init_pid());
    let open = move || {
        move_into_link_name_space(File::open(namespace)?.as_fd(), Some(LinkNameSpaceType::Network))?;
        let socket = UdpSocket::bind((ENDS[end], 5000))?;
        socket.set_read_timeout(Some(Duration::from_secs(10)))?;
        socket.connect((ENDS[1 - end], 5000)).map(|()| socket)
    };
    let opened = std::thread::spawn(open).join().unwrap_or_else(|_| Err(io::Error::other("a panic")));
    opened.map_err(Error::io("open a socket"))
}

/// The median of many round trips.
fn round_trip_us(ends: &[UdpSocket; 2]) -> io::Result<f64> {
    let once = |_| {
        let (begin, mut bytes) = (Instant::now(), [0; 8]);
        for from in 0..2 {
            ends[from].send(&bytes)?;
            ends[1 - from].recv(&mut bytes)?;
        }
        Ok(begin.elapsed())
    };
    let mut times = (0..100_000).map(once).collect::<io::Result<Vec<Duration>>>()?;
    times.sort();
    Ok(times[times.len() / 2].as_secs_f64() * 1e6)
}
