//! On a site of many hosts, a tag in their MACs keeps clusters apart, at a cost that does not grow. A host may be slow, too.

use super::record;
use rustix::process::Signal;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use trimtab_tests::scenario::vcluster::survive::JOB;
use trimtab_tests::testbed::proc;
use trimtab_tests::{Host, Nodes, Site, live, promise_eq};
use trimtab_vc::network::{Network, choose_logins};

/// Prints the CPU time of a packet that passes all rules of one direction, in microseconds.
const SEND: &str = "import socket, time
to, begun = socket.socket(type=socket.SOCK_DGRAM), time.thread_time()
for _ in range(20000): to.sendto(b'x', ('10.77.0.250', 9))
print((time.thread_time() - begun) * 50)";

/// The seconds that a halted guest takes to start, and the cost of a packet, with the filter of a cluster on so many scattered hosts.
fn costs(host: &Host, hosts: u32) -> [f64; 2] {
    let scattered = |first: u32| (0..hosts).map(|n| Ipv4Addr::from_bits(first + 4 * n)).collect::<Vec<_>>();
    let (all, nodes) = (scattered(0x0a4e_0001), scattered(0x0a4f_0001));
    let (filter, nodes) = if hosts > 2 { ("tagged", &[][..]) } else { ("node", &nodes[..]) };
    // The coordinator and the node's own host need not be among the chosen.
    let logins = [&choose_logins(&all), &all[all.len() - 2..]].concat();
    let nets = Network::default().reach(nodes, &logins).into_iter();
    let nets = nets.map(|it| {
        format!("<parameter name='NET' value='{}'/><parameter name='PREFIX' value='32'/>", it.addr())
    });
    let xml = format!(
        "<domain type='qemu'><name>halted</name><memory>65536</memory><os><type>hvm</type></os><devices><interface type='bridge'>\
         <mac address='52:54:00:00:00:fa'/><source bridge='br0'/><model type='virtio'/><filterref filter='trimtab-{filter}-1'>\
         <parameter name='IP' value='10.77.0.250'/><parameter name='TAG' value='52:54:00:00:00:00'/>{}</filterref></interface></devices></domain>",
        nets.collect::<String>()
    );
    let file = host.dir().join("halted.xml");
    std::fs::write(&file, xml).unwrap();
    host.exec(&["sh", "-c", "ip neigh replace 10.77.0.250 lladdr 52:54:00:00:00:fa dev br0"]).unwrap();
    let begun = Instant::now();
    host.virsh(&[&format!("create --paused {}", file.display())]).unwrap();
    let costs =
        [begun.elapsed().as_secs_f64(), host.exec(&["python3", "-c", SEND]).unwrap().trim().parse().unwrap()];
    host.virsh(&["destroy halted"]).unwrap();
    costs
}

#[test]
fn heavy_tagged_clusters_are_apart_and_outlast_a_stalled_host() {
    let others: String = (2..32).map(|n| format!(", 'absent{n}'")).collect();
    let config =
        format!("boot_s = 600\ncount = 96\nhosts = ['hosta', 'hostb'{others}]\n[park]\ndir = '$WORK/parked'");
    let site = live!(Site::of(2).vcd(Nodes::Guests, &config));
    let up = |name, nodes| {
        site.vc(0, &["up", name, nodes, "--mem=128M"])
            .and_then(|_| site.vc(0, &["ssh", name, "--", "true"]))
            .unwrap()
    };
    // A later node gets its address, with another MAC.
    up("earlier", "-n1");
    site.vc(0, &["down", "earlier"]).unwrap();
    // Side by side, since a host whose nodes have had to wait for CPUs declines for a while.
    std::thread::scope(|scope| {
        scope.spawn(|| up("other", "-n1"));
        up(JOB, "-n2");
    });
    let on = |name, line: &str| site.vc(0, &["ssh", name, "--", "sh", "-c", line]).unwrap();
    let second = record(&site).unwrap().nodes[1].address.unwrap();
    let ping = format!("ping -c2 -W3 {second} | grep -c 'bytes from' || :");
    let mac = on(JOB, "cat /sys/class/net/eth0/address");
    assert!(!mac.starts_with("52:54:00"), "{mac}");
    let own = on("other", "cat /sys/class/net/eth0/address");
    let forged = format!("ip link set eth0 address {}ff; {ping}; ip link set eth0 address {own}", &mac[..15]);
    promise_eq!(
        [on(JOB, &ping), on("other", &ping), on("other", &forged)].map(|it| it.trim().to_owned()),
        ["2", "0", "0"]
    );
    site.vc(0, &["down", "other"]).unwrap();

    site.vc(0, &["checkpoint", JOB]).unwrap();
    let service = site.host(1).processes("trimtab-vcd")[0];
    proc::signal(service, Signal::STOP).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| site.vc(0, &["checkpoint", JOB]).unwrap());
        std::thread::sleep(Duration::from_secs(20));
        proc::signal(service, Signal::CONT).unwrap();
    });
    assert_eq!((record(&site).unwrap().checkpoints.restarts, on(JOB, &ping).trim()), (0, "2"));
    site.vc(0, &["down", JOB]).unwrap();

    let rounds = [(); 5].map(|()| [2, 512].map(|hosts| costs(site.host(0), hosts)));
    println!("seconds of a start and microseconds of a packet, on 2 and 512 hosts: {rounds:.2?}");
    for cost in 0..2 {
        let mut ratios = rounds.map(|[small, large]| large[cost] / small[cost]);
        ratios.sort_by(f64::total_cmp);
        assert!(ratios[2] <= 1.5, "{ratios:?}");
    }
    site.down().unwrap();
}
