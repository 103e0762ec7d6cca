//! Asks a Ceph monitor for the id of its cluster, the fsid. librados would need the guest's key for that, but on the port of protocol v1
//! a monitor answers any client's ping with its status (`Monitor::handle_ping`). The structures are those of Ceph's src/include/msgr.h.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

const PORT: u16 = 6789;
const PATIENCE: Duration = Duration::from_secs(5);
/// How long to wait for a further monitor once one has answered.
const GRACE: Duration = Duration::from_millis(300);
/// So many addresses are tried. Clusters have three to seven monitors.
const MAX_MONITORS: usize = 16;
const MAX_STATUS_BYTES: u32 = 1 << 20;
const UUID_CHARS: usize = 36;

const BANNER: &[u8] = b"ceph v027";
const ADDRESS_BYTES: usize = 136;
const CONNECT_REPLY_BYTES: usize = 26;
const HEADER_BYTES: usize = 53;
/// A monitor refuses clients that lack a feature which its cluster uses. All are claimed, but for `RECONNECT_SEQ`.
const FEATURES: u64 = !(1 << 6);
const TYPE_CLIENT: u8 = 8;
const MONC_PROTOCOL: u32 = 15;
const TAG_READY: u8 = 1;
const TAG_MSG: u8 = 7;
const MSG_PING: u16 = 2;

/// The fsid, if the monitors that answer agree on it. All are asked at once, since some may be down.
pub(super) fn fsid(monitors: impl IntoIterator<Item = IpAddr>) -> Option<String> {
    let (tell, answers) = mpsc::channel();
    for monitor in monitors.into_iter().take(MAX_MONITORS) {
        let tell = tell.clone();
        std::thread::spawn(move || {
            let stream = TcpStream::connect_timeout(&(monitor, PORT).into(), PATIENCE).ok()?;
            stream.set_read_timeout(Some(PATIENCE)).ok()?;
            tell.send(ask(&stream, &stream).ok()?).ok()
        });
    }
    drop(tell);
    agreed(&answers)
}

/// A running guest still lists retired monitors, whose addresses may now be another cluster's.
fn agreed(answers: &mpsc::Receiver<String>) -> Option<String> {
    let first = answers.recv_timeout(PATIENCE).ok()?;
    std::iter::from_fn(|| answers.recv_timeout(GRACE).ok()).all(|it| it == first).then_some(first)
}

fn ask(mut from: impl Read, mut to: impl Write) -> io::Result<String> {
    let greeting: [u8; BANNER.len() + 2 * ADDRESS_BYTES] = take(&mut from)?;
    require(greeting.starts_with(BANNER))?;
    // The second address is ours. Its port keeps this connection from replacing another of this host.
    to.write_all(&[BANNER, &greeting[BANNER.len() + ADDRESS_BYTES..], &connect()].concat())?;
    require(take::<CONNECT_REPLY_BYTES>(&mut from)?[0] == TAG_READY)?;
    to.write_all(&ping())?;
    require(take(&mut from)? == [TAG_MSG])?;
    require(take::<HEADER_BYTES>(&mut from)?[16..18] == MSG_PING.to_le_bytes())?;
    let length = u32::from_le_bytes(take(&mut from)?).min(MAX_STATUS_BYTES);
    let status: serde_json::Value = serde_json::from_reader(BufReader::new(from.take(length.into())))?;
    let fsid = status["mon_status"]["monmap"]["fsid"].as_str().filter(|it| it.len() == UUID_CHARS);
    Ok(fsid.ok_or(ErrorKind::InvalidData)?.to_owned())
}

/// A `ceph_msg_connect` without an authorizer.
fn connect() -> Vec<u8> {
    let words = [TYPE_CLIENT.into(), 1, 0, MONC_PROTOCOL, 0, 0].map(u32::to_le_bytes);
    [&FEATURES.to_le_bytes(), words.as_flattened(), &[0]].concat()
}

/// A `ceph_msg_header` and a `ceph_msg_footer`, with nothing between them.
fn ping() -> Vec<u8> {
    [
        &[TAG_MSG],
        [1, 0].map(u64::to_le_bytes).as_flattened(), // sequence number, transaction
        [MSG_PING, 127, 1].map(u16::to_le_bytes).as_flattened(), // type, priority, version
        &[0; 14],                                    // lengths
        &[TYPE_CLIENT],
        &[0xff; 8], // the client has no number yet
        &[0; 4],
        &0xf061_3858_u32.to_le_bytes(), // the header's CRC-32C
        &[0; 20],                       // the checksums of nothing, and no signature
        &[1],                           // it is complete
    ]
    .concat()
}

fn take<const N: usize>(mut from: impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

fn require(holds: bool) -> io::Result<()> {
    holds.then_some(()).ok_or_else(|| ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monitors_of_two_clusters_name_none() {
        for (all, expected) in [("aaa", Some("a")), ("aab", None), ("", None)] {
            let (tell, answers) = mpsc::channel();
            all.chars().for_each(move |it| tell.send(it.to_string()).unwrap());
            assert_eq!(agreed(&answers).as_deref(), expected);
        }
    }

    #[test]
    fn only_a_whole_status_has_an_fsid() {
        let fsid = "3b82407e-3a26-43a4-a026-a9560ca1ce98";
        let status = serde_json::json!({"mon_status": {"monmap": {"fsid": fsid}}}).to_string();
        let length = u32::try_from(status.len()).unwrap().to_le_bytes();
        let answer =
            [BANNER, &[0; 272], &[1], &[0; 25], &[7], &[0; 16], &[2], &[0; 36], &length, status.as_bytes()]
                .concat();
        let read = |bytes: &[u8]| ask(bytes, io::sink()).ok();
        assert_eq!(read(&answer).as_deref(), Some(fsid));
        assert!((0..answer.len()).all(|end| read(&answer[..end]).is_none()));
        for at in [7, 281, 307, 324] {
            let mut other = answer.clone();
            other[at] += 1;
            assert_eq!(read(&other), None, "{at}");
        }
    }
}
