//! Chooses the connections that carry a guest's memory, so that it cannot be read on the wire and its qemu does not crash.
//!
//! GnuTLS changes its AES key after every 2^24 records (lib/record.c). qemu sends two for each page, so that is after 32 GiB. On qemu's
//! main connection a second thread waits for the target all the while, and before GnuTLS 3.8.11 the second change frees that thread's
//! keys. The source then crashes when the target answers, at the end of the move; an abort is safe at any time. No qemu prevents that:
//! the workaround of 10.1 was withdrawn. No libvirt does either: it turns that return path on for every move but a tunnelled one
//! (`qemuMigrationParamsFlagMap`). The copies of disks are safe, since each has a single thread.
//!
//! Parallel streams are never encrypted. When such a migration is aborted or fails, qemu 10.0 ends each TLS session while its thread may
//! still be sending (`multifd_send_shutdown`), and the source crashed in about one abort of ten. qemu's commit 82f038d5 is meant to end
//! that, but Debian 13 lacks it.

/// The first qemu whose parallel streams are trusted, numbered as libvirt does. Before 9.0 the failure of one could crash the source,
/// and 9.1.0 could crash the target.
pub const PARALLEL_QEMU: u64 = 10_000_000;
/// The most memory that is sent through [`Channel::Single`]. The crash needs twice as much, which leaves a daemon time to restart.
pub const SINGLE_LIMIT_MIB: u64 = 32 << 10;
/// Why a guest stays that needs the tunnel, through which libvirt copies no disks.
pub(crate) const TOO_MUCH: &str = "qemu could crash if it encrypted more than 32 GiB of memory while disks are copied: \
    share its disks, or allow clear text with cluster.encrypt = false";

/// The way that a guest's memory takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Channel {
    /// qemu's main connection, with TLS.
    #[default]
    Single,
    /// libvirt's own encrypted connection. It is slower, and ignores `migrate_uri`.
    Tunnel,
    /// This many connections without encryption.
    Clear(u32),
}

/// What the choice of a [`Channel`] depends on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cargo {
    /// The admin has allowed clear text.
    pub is_clear: bool,
    /// The streams that the guest gets in clear text.
    pub streams: u32,
    /// The memory that the guest has used.
    pub used_mib: u64,
    /// It may be paused for its copy, which then must not begin again.
    pub may_pause: bool,
    /// Disks are copied.
    pub copies_disks: bool,
}

impl Cargo {
    /// The channel on which the move begins.
    ///
    /// # Errors
    /// None is safe.
    pub fn channel(self) -> Result<Channel, &'static str> {
        if self.is_clear {
            Ok(Channel::Clear(self.streams))
        } else if self.used_mib < SINGLE_LIMIT_MIB && !self.may_pause {
            Ok(Channel::Single)
        } else if self.copies_disks {
            Err(TOO_MUCH)
        } else {
            Ok(Channel::Tunnel)
        }
    }
}

/// Why moves over these URIs cannot be encrypted, and what would help; `None` if they can.
pub fn leak(libvirt_uri: &str, migrate_uri: &str) -> Option<&'static str> {
    const ENCRYPTED: [&str; 5] = ["qemu", "qemu+tls", "qemu+ssh", "qemu+libssh", "qemu+libssh2"];
    if !libvirt_uri.split_once("://").is_some_and(|(scheme, _)| ENCRYPTED.contains(&scheme)) {
        return Some(
            "cluster.libvirt_uri would carry the definition unencrypted: use qemu+tls with certificates (CERTIFICATES.md), \
             or allow clear text with cluster.encrypt = false",
        );
    }
    migrate_uri.starts_with("rdma:").then_some(
        "RDMA would carry the memory unencrypted: use tcp:// in cluster.migrate_uri, or allow clear text with cluster.encrypt = false",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_guest_is_encrypted_on_the_main_connection() {
        let small = Cargo { used_mib: SINGLE_LIMIT_MIB - 1, streams: 8, ..Cargo::default() };
        let large = Cargo { used_mib: SINGLE_LIMIT_MIB, ..small };
        for (cargo, expected) in [
            (small, Ok(Channel::Single)),
            (Cargo { copies_disks: true, ..small }, Ok(Channel::Single)),
            (Cargo { may_pause: true, ..small }, Ok(Channel::Tunnel)),
            (large, Ok(Channel::Tunnel)),
            (Cargo { copies_disks: true, ..large }, Err(TOO_MUCH)),
            (Cargo { is_clear: true, copies_disks: true, ..large }, Ok(Channel::Clear(8))),
        ] {
            assert_eq!(cargo.channel(), expected, "{cargo:?}");
        }
    }

    #[test]
    fn only_transports_that_are_known_to_encrypt_pass() {
        for uri in ["qemu+tls://b/system", "qemu://b/system", "qemu+ssh://root@b/system"] {
            assert_eq!((leak(uri, "tcp://b"), leak(uri, "rdma://b").is_some()), (None, true), "{uri}");
        }
        for uri in ["qemu+tcp://b/system", "qemu+TCP://b/system", "qemu+ext://b/system?command=nc", "alias"] {
            assert!(leak(uri, "").is_some(), "{uri}");
        }
    }
}
