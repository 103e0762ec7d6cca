//! libvirt's file about a running guest, which only root can read. The daemon gets it where there is no libvirt-dbus to ask.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::path::Path;

/// Where the system's libvirt names its qemu processes. Only root can write there.
pub(super) const PID_DIR: &str = "/run/libvirt/qemu";
/// What libvirt shows only with `VIR_DOMAIN_XML_SECURE`, or to nobody.
const SECRET: [&str; 3] = ["graphics", "cookies", "privateData"];

/// The file of the guest `name` without its secrets, in a file in memory. It may be too large for a packet.
pub(super) fn open(pid_dir: &Path, name: &str, pid: i32) -> io::Result<OwnedFd> {
    if name.contains('/') {
        return Err(io::Error::other("that is no name of a guest"));
    }
    let public = public(&std::fs::read_to_string(pid_dir.join(format!("{name}.xml")))?, pid)?;
    let mut file = File::from(rustix::fs::memfd_create("status", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(public.as_bytes())?;
    Ok(file.into())
}

fn public(xml: &str, pid: i32) -> io::Result<String> {
    let document = roxmltree::Document::parse(xml).map_err(io::Error::other)?;
    if document.root_element().attribute("pid") != Some(&pid.to_string()) {
        return Err(io::ErrorKind::NotFound.into());
    }
    let (mut public, mut copied) = (String::new(), 0);
    for secret in document.descendants().filter(|node| SECRET.iter().any(|name| node.has_tag_name(*name))) {
        // One within another has gone with it.
        if let Some(before) = xml.get(copied..secret.range().start) {
            public += before;
            copied = secret.range().end;
        }
    }
    Ok(public + &xml[copied..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_secret_and_no_other_guests_file_is_given_out() {
        let xml = "<domstatus pid='7'><domain><graphics passwd='secret'><privateData>secret</privateData></graphics>\
            <disk><cookies><cookie>secret</cookie></cookies></disk></domain></domstatus>";
        assert_eq!(public(xml, 7).unwrap(), "<domstatus pid='7'><domain><disk></disk></domain></domstatus>");
        assert!(public(xml, 8).is_err() && open(Path::new("/run"), "../etc/x", 7).is_err());
    }
}
