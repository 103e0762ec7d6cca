//! Members on D-Bus.

use crate::lists::{compare, golden};
use roxmltree::Node;
use std::process::{Child, Command};
use std::time::Duration;
use trimtab_tests::skip;
use trimtab_tests::trimtab::program;

/// `org.trimtab1.Manager method Explain (t) a{sv}`
fn member(interface: &str, node: Node<'_, '_>) -> String {
    let of = |name: &str| node.attribute(name).unwrap_or_default();
    let kind = node.tag_name().name();
    if kind == "property" {
        return format!("{interface} property {} {}", of("name"), of("type"));
    }
    let types = |inward: bool| -> String {
        let arguments = node.children().filter(|child| child.has_tag_name("arg"));
        let wanted = arguments.filter(|child| (child.attribute("direction") == Some("in")) == inward);
        wanted.filter_map(|child| child.attribute("type")).collect()
    };
    format!("{interface} {kind} {} ({}) {}", of("name"), types(true), types(false)).trim_end().to_owned()
}

/// The members of all interfaces in an introspection document.
fn members(xml: &str) -> Vec<String> {
    let options = roxmltree::ParsingOptions { allow_dtd: true, ..Default::default() };
    let document = roxmltree::Document::parse_with_options(xml, options).unwrap();
    let members = document
        .descendants()
        .filter(|node| ["method", "signal", "property"].contains(&node.tag_name().name()));
    members.map(|node| member(node.parent().unwrap().attribute("name").unwrap(), node)).collect()
}

#[test]
fn members_on_d_bus_are_still_there() {
    compare("dbus.txt", &golden("xml").iter().flat_map(|(_, xml)| members(xml)).collect());
}

/// A child process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Introspects the real service, on a private bus and without a network.
#[test]
fn members_of_trimtab_vcd_are_still_there() {
    let isolate = ["--net", "--map-current-user"];
    let probe = Command::new("unshare").args(isolate).args(["dbus-daemon", "--version"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip("members_of_trimtab_vcd_are_still_there", &"needs dbus-daemon and user namespaces");
    }
    let dir = tempfile::tempdir().unwrap();
    let address = format!("unix:path={}/bus", dir.path().display());
    let policy = "<policy context='default'><allow own='*'/><allow send_destination='*'/><allow receive_sender='*'/></policy>";
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    write("bus.conf", &format!("<busconfig><listen>{address}</listen>{policy}</busconfig>"));
    write("vcluster.toml", "bridge = 'br0'\naddresses = '192.0.2.10/24'\n");
    let start = |command: &mut Command| Running(command.current_dir(&dir).spawn().unwrap());
    let introspect = |name: &str, path: &str| {
        let attempt = |_| {
            std::thread::sleep(Duration::from_millis(50));
            let mut send = Command::new("dbus-send");
            send.args([format!("--bus={address}"), format!("--dest={name}")]);
            send.args(["--print-reply=literal", path, "org.freedesktop.DBus.Introspectable.Introspect"]);
            send.output().ok().filter(|output| output.status.success())
        };
        String::from_utf8((0..400).find_map(attempt).expect(name).stdout).unwrap()
    };
    let _bus = start(Command::new("dbus-daemon").arg("--config-file=bus.conf"));
    introspect("org.freedesktop.DBus", "/");
    let options = ["--config=vcluster.toml", "--images=images", "--run-dir=run", "--bus", &address];
    let _service =
        start(Command::new("unshare").args(isolate).arg(program("trimtab-vcd").unwrap()).args(options));
    let xml = introspect("org.trimtab1.vcluster", "/org/trimtab1/vcluster");
    compare("dbus-vcd.txt", &members(xml.trim()).into_iter().collect());
}
