//! Keeps a cure's commands away from a definition that they were not made for.

use super::processes;
use crate::libvirt::{metadata, virsh};
use crate::records::LossRecord;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_policy::sample::Definition;

const WITHHELD: &str = " There are no commands, because they could undo a change to its stored definition that waits for its next \
    start. Shut it down, start it, and ask again.";
const UNCHECKED: &str = " The commands were not checked against its stored definition, which virsh did not show. They could undo a \
    change that waits for its next start, so first compare `virsh dumpxml NAME` with `virsh dumpxml --inactive NAME`.";

/// The name or UUID in a command that edits a stored definition, and the rest of the command.
fn edit(command: &str) -> Option<(&str, &str)> {
    command.strip_prefix("virt-xml ")?.split_once(' ')
}

fn edited(loss: &LossRecord) -> Option<String> {
    loss.commands.iter().find_map(|it| Some(edit(it)?.0.to_owned()))
}

/// On the host that reads a recording, a name may belong to another guest.
pub(super) fn unname(losses: &mut [LossRecord]) {
    for command in losses.iter_mut().flat_map(|it| &mut it.commands) {
        if let Some((_, rest)) = edit(command) {
            *command = format!("virt-xml \"$GUEST\" {rest}");
        }
    }
}

/// Cures are made from the live definition, and edit the stored one. This drops their commands where libvirt shows that the two differ,
/// and adds a warning to the cure where libvirt shows neither.
pub async fn withhold_outdated(losses: &mut [LossRecord]) {
    let names: BTreeSet<String> = losses.iter().filter_map(edited).collect();
    let mut agreements = BTreeMap::new();
    if !names.is_empty() && processes::has_libvirt() {
        let names = Vec::from_iter(names);
        let stored = virsh::stored_domains(&names).await;
        for (id, (name, live)) in virsh::domains(&names).await {
            let parsed = |xml: &str| Some(metadata::of_domain(xml).ok()?.definition);
            let both = parsed(&live).zip(stored.get(&id).and_then(|(_, xml)| parsed(xml)));
            let agrees = both.is_some_and(|(live, stored)| agree(&live, &stored));
            agreements.extend([(name, agrees), (id.to_string(), agrees)]);
        }
    }
    amend(losses, &agreements);
}

/// `agreements` says by name and by UUID whether a guest's definitions agree. It lacks the guests that libvirt has not shown.
fn amend(losses: &mut [LossRecord], agreements: &BTreeMap<String, bool>) {
    for loss in losses {
        let Some(name) = edited(loss) else { continue };
        match agreements.get(&name) {
            Some(true) => {}
            Some(false) => {
                loss.commands.clear();
                loss.cure += WITHHELD;
            }
            None => loss.cure += UNCHECKED,
        }
    }
}

/// Whether they have the same numbers and names, as far as cures repeat those. A start rounds each cell up to a MiB.
fn agree(live: &Definition, stored: &Definition) -> bool {
    let disks = |it: &Definition| {
        let virtio = it.disks.iter().map(|disk| &disk.target);
        virtio.chain(&it.emulated_disks).chain(&it.vhost_user_disks).cloned().collect::<BTreeSet<_>>()
    };
    let rounding = 1024 * live.cells.len().max(1) as u64;
    live.memory_kib.zip(stored.memory_kib).is_some_and(|(live, stored)| live.abs_diff(stored) < rounding)
        && (live.vcpus, &live.cells, live.io_threads) == (stored.vcpus, &stored.cells, stored.io_threads)
        && disks(live) == disks(stored)
}

#[cfg(test)]
mod tests {
    use super::*;
    use trimtab_policy::advice::Advice;

    #[test]
    fn commands_that_could_not_be_checked_come_with_a_warning() {
        let mut losses =
            ["virt-xml same --edit", "virt-xml changed --edit", "virt-xml unseen --edit", "echo 0"]
                .map(|it| LossRecord::from(Advice { commands: vec![it.to_owned()], ..Advice::default() }));
        amend(&mut losses, &BTreeMap::from([("same".to_owned(), true), ("changed".to_owned(), false)]));
        let found = losses.each_ref().map(|it| (it.commands.len(), it.cure.as_str()));
        assert_eq!(found, [(1, ""), (0, WITHHELD), (1, UNCHECKED), (1, "")]);
    }
}
