//! What a qemu process shows of its guest without libvirt, for the checkup and the host backend.

mod command_line;
mod domain;
mod options;
#[cfg(test)]
mod tests;

pub(crate) use command_line::{CommandLine, plain_name};

use crate::libvirt::{Metadata, metadata};

/// The command line of the process, if that is a qemu with a guest.
pub(crate) fn command_line(pid: i32) -> Option<CommandLine> {
    CommandLine::parse(&std::fs::read(format!("/proc/{pid}/cmdline")).ok()?)
}

/// What stands in for the guest's domain XML.
pub(crate) fn describe(pid: i32, line: &CommandLine) -> Option<Metadata> {
    let mut found = metadata::of_domain(&domain::xml(line)).ok()?;
    found.definition.origin = line.origin();
    found.definition.has_disk_limit = domain::has_disk_limit(line);
    found.definition.is_kvm &= !lacks_kvm(pid);
    Some(found)
}

/// Whether a qemu surely runs without KVM, whatever it has asked for. If it names its vCPUs, their names end with the accelerator.
fn lacks_kvm(pid: i32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut names = threads.filter_map(|it| std::fs::read_to_string(it.path().join("comm")).ok());
    match names.find(|it| it.ends_with("/KVM\n") || it.ends_with("/TCG\n")) {
        Some(name) => name.ends_with("/TCG\n"),
        None => !std::path::Path::new("/sys/class/misc/kvm").exists(),
    }
}
