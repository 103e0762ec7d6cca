//! Keeps a cure's commands away from a definition that they were not made for.

use super::processes;
use crate::libvirt::{metadata, virsh};
use crate::records::LossRecord;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_tuner::sample::Definition;

const WITHHELD: &str = " There are no commands, because they could undo a change to its stored definition that waits for its next \
    start. Shut it down, start it, and ask again.";
const UNCHECKED: &str = " There are no commands, because they could not be checked against its stored definition. A checkup on its \
    host has them, if `virsh --readonly` shows the guest.";

/// The name or UUID of the guest whose stored definition the commands edit.
fn edited(loss: &LossRecord) -> Option<String> {
    loss.commands.iter().find_map(|it| Some(it.strip_prefix("virt-xml ")?.split_once(' ')?.0.to_owned()))
}

/// A recording has no stored definitions, and they may have changed since.
pub(super) fn withhold_all(losses: &mut [LossRecord]) {
    amend(losses, &BTreeMap::new());
}

/// Cures are made from the live definition, and edit the stored one. This drops their commands unless libvirt shows that the two agree.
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
        let why = match agreements.get(&name) {
            Some(true) => continue,
            Some(false) => WITHHELD,
            None => UNCHECKED,
        };
        loss.commands.clear();
        loss.cure += why;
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
    use trimtab_tuner::advice::Advice;

    #[test]
    fn commands_that_could_not_be_checked_are_withheld() {
        let mut losses =
            ["virt-xml same --edit", "virt-xml changed --edit", "virt-xml unseen --edit", "echo 0"]
                .map(|it| LossRecord::from(Advice { commands: vec![it.to_owned()], ..Advice::default() }));
        amend(&mut losses, &BTreeMap::from([("same".to_owned(), true), ("changed".to_owned(), false)]));
        let found = losses.each_ref().map(|it| (it.commands.len(), it.cure.as_str()));
        assert_eq!(found, [(1, ""), (0, WITHHELD), (0, UNCHECKED), (1, "")]);
    }
}
