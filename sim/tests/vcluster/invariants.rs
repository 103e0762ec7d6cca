//! What must stay true (docs/internals/ARCHITECTURE.md). The models call these checks at the moment that could break one.

use crate::state::{Content, Domain, Node, PARK_DIR, Parked, SECRET, STATE_DIR, State};
use std::collections::BTreeMap;
use std::sync::Arc;
use trimtab_vc::record::{Record, Stage};

/// A node is about to get a qemu.
pub(crate) fn before_starting(state: &State, node: &Node) {
    let (name, now_s) = (&node.name, state.now_s());
    assert!(!node.xml.contains(SECRET), "{now_s:.3} s: the XML of {name} has a secret");
    let others = state.domains().map(|(_, it)| &it.node).chain(state.memories());
    for other in others.filter(|it| it.uuid != node.uuid && !state.fates[&it.cluster].is_ending) {
        assert!(other.address != node.address, "{now_s:.3} s: {name} has the address of {}", other.name);
    }
}

/// A node's vCPUs are about to run.
pub(crate) fn before_running(state: &State, host: usize, node: &Node) {
    let (name, now_s) = (&node.name, state.now_s());
    let has_twin = state.domains().any(|(at, it)| at != host && it.node.uuid == node.uuid && it.is_running);
    assert!(!has_twin, "{now_s:.3} s: {name} runs twice, on h{host} and elsewhere");
    let past = state.hosts[host].domains[&node.uuid].past;
    if let (Some((from, at)), None) = (past.restored, past.began) {
        let is_other = |it: &Domain| it.node.cluster == node.cluster && it.node.uuid != node.uuid;
        for (_, other) in state.domains().filter(|(_, it)| is_other(it) && it.is_running) {
            let is_of_this_restart =
                other.past.restored.is_some_and(|it| it.0 == from) && other.past.began > Some(at);
            assert!(
                is_of_this_restart,
                "{now_s:.3} s: {name} is restored beside an older {}",
                other.node.name
            );
        }
    }
    let is_saved = state.memories().any(|it| it.uuid == node.uuid) && past.restored.is_none();
    assert!(!is_saved, "{now_s:.3} s: {name} runs, and a reboot could set it back to its saved memory");
    for (other, parked) in state.parked.values().filter(|(it, _)| it.cluster == node.cluster) {
        assert!(*parked == Parked::Restored, "{now_s:.3} s: {name} runs before {} is restored", other.name);
    }
}

/// libvirt begins to save a node.
pub(crate) fn before_saving(state: &State, node: &Node) {
    for (_, other) in state.domains().filter(|(_, it)| it.node.cluster == node.cluster) {
        let now_s = state.now_s();
        assert!(!other.is_running, "{now_s:.3} s: {} is saved while {} runs", node.name, other.node.name);
    }
}

/// trimtab-vcd is about to read, write or list this path.
pub(crate) fn before_io(state: &State, path: &str) {
    let is_on_disk = path.starts_with(PARK_DIR) || path.starts_with(STATE_DIR);
    assert!(state.may_block || !is_on_disk, "the service's thread waits for {path}");
}

/// trimtab-vcd has deleted or overwritten a file.
pub(crate) fn after_deleting(state: &State, content: &Content) {
    if let Content::Memory(Some(node)) = content {
        let fate = &state.fates[&node.cluster];
        let is_restored =
            |(it, parked): &(Arc<Node>, Parked)| it.cluster != node.cluster || *parked == Parked::Restored;
        assert!(
            state.parked.values().all(is_restored) || fate.is_ending || fate.is_protected,
            "{:.3} s: the saved memory of {} is deleted before all nodes are restored",
            state.now_s(),
            node.name
        );
    }
}

/// Something has changed. `records` are those of the clusters' coordinators.
pub(crate) fn after_change(state: &mut State, records: &[Record]) {
    let (now_s, mut owners) = (state.now_s(), BTreeMap::new());
    for (at, record) in records.iter().enumerate() {
        let Record { name, coordinator, stage, why, .. } = record;
        if *stage == Stage::Ending && record.checkpoints.is_kept {
            continue;
        }
        if *stage >= Stage::Ending {
            assert!(state.fate(name).may_end, "{now_s:.3} s: {name} ends without a reason to: {why:?}");
            state.fate(name).is_ending = true;
            continue;
        }
        if let Some(other) = records[..at].iter().find(|it| it.name == *name && it.stage < Stage::Ending) {
            // One that has been replaced gives no orders, but may not know why yet.
            let is_replaced = state.fates[name].is_protected
                && [other, record].iter().any(|it| it.checkpoints.restarts > 0 || it.is_kept());
            assert!(
                is_replaced,
                "{now_s:.3} s: {name} has two coordinators, {coordinator} and {}",
                other.coordinator
            );
            continue;
        }
        for (node, address) in record.nodes.iter().filter_map(|it| Some((&it.name, it.address?))) {
            let other = owners.insert(address, node);
            assert!(other.is_none(), "{now_s:.3} s: {address} is given twice, to {node} and {other:?}");
        }
        if *stage == Stage::Ready && !std::mem::replace(&mut state.fate(name).has_been_ready, true) {
            let up = state.fate(name).booted;
            assert!(up == record.nodes.len(), "{now_s:.3} s: {name} is ready with {up} nodes");
        }
    }
}

/// All clusters have ended, and the short leases have expired.
pub(crate) fn after_ending(state: &State) {
    assert!(state.domains().next().is_none(), "a node outlives its cluster");
    for (path, file) in state.hosts.iter().flat_map(|host| &host.files).chain(&state.shared_files) {
        let is_secret = match &file.content {
            Content::Dir => false,
            Content::Bytes(bytes) => String::from_utf8_lossy(bytes).contains(SECRET),
            Content::Memory(_) | Content::Copy(_) => true,
        };
        assert!(!is_secret, "the secret in {path} outlives its cluster");
    }
}

/// What is left when all clusters have ended; `None` if nothing is.
pub(crate) fn leftover(state: &State) -> Option<String> {
    if let Some((host, domain)) = state.domains().next() {
        return Some(format!("{} on h{host}", domain.node.name));
    }
    let trees = state.hosts.iter().map(|host| &host.files).chain([&state.shared_files]);
    trees.enumerate().find_map(|(host, tree)| {
        let (path, _) = tree
            .iter()
            .find(|(path, file)| !matches!(file.content, Content::Dir) && !path.ends_with("/logins"))?;
        Some(format!("{path} in file system {host}"))
    })
}
