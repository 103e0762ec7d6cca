//! No parser of /proc files panics on any input.

use trimtabd::helper::perf::CpuModel;
use trimtabd::sensors::parse;

pub(crate) fn run(bytes: &[u8]) {
    parse::sched(bytes);
    parse::sched_stat(bytes);
    parse::stat(bytes);
    parse::io(bytes);
    parse::comm_role(bytes);
    parse::vhost_owner(bytes);
    parse::group_role(bytes);
    parse::host_stat(bytes, 10_000_000, |_, _| {});
    let _ = parse::mem_info(bytes).with_arc(Some(bytes));
    parse::psi(bytes);
    CpuModel::parse(&String::from_utf8_lossy(bytes));
}
