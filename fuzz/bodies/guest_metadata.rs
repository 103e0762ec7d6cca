//! A guest's metadata element yields settings within their valid ranges, or an error message. Any XML yields an inventory, or an error.

use trimtabd::inspection::domain::Domain;
use trimtabd::libvirt::lookups::Definitions;
use trimtabd::libvirt::metadata;

pub(crate) fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ = metadata::of_domain(&format!(
        "<domain xmlns:t='urn:trimtab:guest:1'><metadata>{text}</metadata></domain>"
    ));
    let current = format!("<domain><os>{text}</os><devices>{text}</devices></domain>");
    if let Ok(domain) = Domain::parse(&Definitions { stored: Some(current.clone()), current }) {
        assert!(domain.inventory.disks.iter().all(|disk| !disk.chain.is_empty()));
    }
    let (meta, problems) = metadata::parse("fuzzed", &text);
    assert!(meta.weight != Some(0));
    for problem in problems {
        assert!(problem.to_string().contains("fuzzed"), "{problem}");
    }
}
