//! libvirt's migration call, encrypted if qemu has certificates.

use crate::libvirt::Hypervisor;
use crate::libvirt::moving::{Migration, is_cpu_mismatch};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use trimtab_policy::cluster::controller::Setback;
use trimtab_policy::cluster::migration::NO_CERTIFICATE;
use trimtab_policy::units::GuestId;

/// How long a missing certificate is remembered. The admin may have named another directory in qemu.conf, which trimtabd cannot read.
const NO_CERTIFICATE_TTL: Duration = Duration::from_secs(600);

/// The certificate that qemu last missed on the way to each target.
///
/// libvirt looks for certificates only after the target has started qemu, so finding out costs a whole start.
#[derive(Default)]
pub(super) struct MissingCertificates(Mutex<BTreeMap<String, (Instant, PathBuf)>>);

impl MissingCertificates {
    /// Takes the path from qemu's "Unable to access credentials PATH: REASON". Returns whether the error is that one.
    fn note(&self, uri: &str, error: &str) -> bool {
        let Some((_, rest)) = error.split_once(NO_CERTIFICATE) else { return false };
        if let Some((path, _)) = rest.split_once(": ") {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            all.insert(uri.to_owned(), (Instant::now(), path.trim().into()));
        }
        true
    }

    /// The certificate, if this host still lacks it, so that encryption cannot work whatever the target has.
    fn still_missing(&self, uri: &str) -> Option<PathBuf> {
        let (since, path) = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(uri)?.clone();
        (since.elapsed() < NO_CERTIFICATE_TTL && matches!(path.try_exists(), Ok(false))).then_some(path)
    }
}

/// Calls libvirt: with encryption, and without if qemu has no certificates.
pub(super) async fn copy(
    hypervisor: &impl Hypervisor,
    certificates: &MissingCertificates,
    guest: GuestId,
    name: &str,
    migration: &Migration,
    is_rdma: bool,
) -> Result<(), Setback> {
    let call = async |encrypted| {
        let migration = Migration { encrypted, ..migration.clone() };
        hypervisor.migrate(guest, &migration).await.map_err(|error| error.to_string())
    };
    let uri = &migration.uri;
    let why = match certificates.still_missing(uri) {
        _ if is_rdma => "RDMA bypasses TLS".to_owned(),
        Some(path) => format!("{} is missing", path.display()),
        None => match call(true).await {
            Err(error) if certificates.note(uri, &error) => error,
            result => return result.map_err(setback),
        },
    };
    tracing::warn!("the memory of {name} goes to {uri} unencrypted, see 'trimtabctl cluster check': {why}");
    call(false).await.map_err(setback)
}

/// Reads libvirt's error, which is only a text.
fn setback(error: String) -> Setback {
    if is_cpu_mismatch(&error) { Setback::CpuMismatch(error) } else { Setback::Other(error) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[test]
    fn a_cpu_that_does_not_fit_is_told_from_other_errors() {
        let error = "operation failed: guest CPU doesn't match specification: missing features: avx512f";
        assert_eq!(setback(error.to_owned()), Setback::CpuMismatch(error.to_owned()));
        assert_eq!(setback("no route".to_owned()), Setback::Other("no route".to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn encryption_is_left_out_only_while_this_host_lacks_the_certificate() {
        let error = |path: &str| format!("'object-add': {NO_CERTIFICATE} {path}: No such file or directory");
        let known = MissingCertificates::default();
        assert!(!known.note("a", "no route to host"));
        assert!(known.note("b", &error("/no/such/ca-cert.pem")));
        // Only the target lacks this one, and it may have got it by the next move.
        assert!(known.note("c", &error(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"))));
        let missing = || ["a", "b", "c"].map(|uri| known.still_missing(uri));
        assert_eq!(missing(), [None, Some("/no/such/ca-cert.pem".into()), None]);
        sleep(NO_CERTIFICATE_TTL).await;
        assert_eq!(missing(), [None, None, None]);
    }
}
