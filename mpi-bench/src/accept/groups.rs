//! Groups of nodes with slow links between them. Where even one pair alone is slow, an uplink is bad. Where pairs are slow only
//! while others send too, the fabric is oversubscribed, which is no fault.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_stats::text::short;

use super::figures::{BANDWIDTH, Figure, LOADED};
use super::judge::is_bad;
use super::makeup;
use crate::document::Document;
use crate::verdict::Finding;

/// A link is crowded if it never has this share of its best rate while all nodes send.
const CROWDED: f64 = 0.75;

/// `[n1 n2]`, with n2 before n10.
fn shown(group: &[&str]) -> String {
    let mut names = group.to_vec();
    names.sort_by_key(|name| (name.len(), *name));
    format!("[{}]", names.join(" "))
}

/// The sets of nodes that these links connect, from the smallest on.
fn connected<'a>(links: impl Iterator<Item = [&'a str; 2]>) -> Vec<Vec<&'a str>> {
    let mut neighbours: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (from, to) in links.flat_map(|[a, b]| [(a, b), (b, a)]) {
        neighbours.entry(from).or_default().push(to);
    }
    let mut groups = Vec::new();
    while let Some((first, mut open)) = neighbours.pop_first() {
        let mut group = vec![first];
        while let Some(node) = open.pop() {
            if let Some(more) = neighbours.remove(node) {
                group.push(node);
                open.extend(more);
            }
        }
        groups.push(group);
    }
    groups.sort_by_key(Vec::len);
    groups
}

/// A finding for each group but the largest that has no good link to another, and the figure without the links between groups.
/// A node without any good link is in no group.
pub(super) fn split<'a>(figure: &Figure<'a>, tolerance: f64) -> (Vec<Finding>, Figure<'a>) {
    let Figure { kind, unit, .. } = figure;
    // The best latency is that within one switch, which no large fabric has throughout.
    let good = if kind.is_time { figure.reference() } else { figure.top() };
    let links =
        figure.values.iter().filter(|(_, value)| kind.is_link && !is_bad(kind, tolerance, (**value, good)));
    let groups = connected(links.map(|(ends, _)| [ends[0], ends[1]]));
    let group_of: BTreeMap<&str, usize> =
        groups.iter().enumerate().flat_map(|(at, group)| group.iter().map(move |node| (*node, at))).collect();
    let (mut rest, mut leaving) = (figure.clone(), BTreeMap::<usize, Vec<f64>>::new());
    rest.values.retain(|ends, value| {
        let [a, b] = [0, 1].map(|end| group_of.get(ends.get(end)?));
        let Some((a, b)) = a.zip(b).filter(|(a, b)| a != b) else { return true };
        leaving.entry(*a.min(b)).or_default().push(*value);
        false
    });
    let others = if let [_, other] = &groups[..] { shown(other) } else { "the other groups".to_owned() };
    let finding = |(at, values): (usize, Vec<f64>)| {
        let (group, what, links) = (shown(&groups[at]), kind.what, values.len());
        let (value, good) = (short(kind.typical(values.into_iter())), short(good));
        let text = format!(
            "{group} - {others}: {what} {value} {unit} on {links} links between these groups, but {good} within them"
        );
        Finding::general(what, text)
    };
    (leaving.into_iter().map(finding).collect(), rest)
}

/// The crowded links, each with the share of its best rate that it has under load.
fn crowded(run: &Document) -> BTreeMap<Vec<&str>, f64> {
    let Some((loaded, best)) = LOADED.of(run).zip(BANDWIDTH.of(run)) else { return BTreeMap::new() };
    let shares = loaded
        .values
        .into_iter()
        .filter_map(|(ends, rate)| best.values.get(&ends).map(|best| (ends, rate / best)));
    shares.filter(|(_, share)| *share < CROWDED).collect()
}

/// A note about crowded links. Not every link between two racks is crowded, since in some rounds few pairs cross. So the groups are
/// runs of nodes, in the order of their ranks, with no crowded link inside.
pub(super) fn oversubscription(run: &Document) -> Option<String> {
    let links = Some(crowded(run)).filter(|links| links.len() > 1)?;
    let mut groups: Vec<Vec<&str>> = Vec::new();
    for node in makeup::nodes(run).iter().map(makeup::name) {
        match groups.last_mut() {
            Some(group) if !group.iter().any(|&it| links.contains_key(&[it.min(node), it.max(node)][..])) => {
                group.push(node);
            }
            _ => groups.push(vec![node]),
        }
    }
    let names: Vec<String> = groups.iter().map(|group| shown(group)).collect();
    let are_racks = groups.iter().all(|group| group.len() > 1);
    let between = if are_racks { format!(" between the groups {}", names.join(" ")) } else { String::new() };
    let percent = 100.0 * LOADED.typical(links.values().copied());
    Some(format!(
        "oversubscribed{between}: {} links have about {percent:.0} % of their rate while all nodes send",
        links.len()
    ))
}

/// Finds an uplink that still carries one pair, but less than it did. Crowded links count in sum, since they share it unevenly.
pub(super) fn lost_capacity(run: &Document, stored: &Document, tolerance: f64) -> Option<Finding> {
    let (now, before) = (LOADED.of(run)?, LOADED.of(stored)?);
    if now.params != before.params || !now.values.keys().eq(before.values.keys()) {
        return None;
    }
    let links: BTreeSet<Vec<&str>> = crowded(run).into_keys().chain(crowded(stored).into_keys()).collect();
    let [now, before] = [now, before].map(|figure| links.iter().map(|ends| figure.values[ends]).sum::<f64>());
    is_bad(&LOADED, tolerance, (now, before)).then(|| {
        let (links, percent) = (links.len(), 100.0 * (1.0 - now / before));
        Finding::general(
            LOADED.what,
            format!("while all nodes send, {links} links are {percent:.0} % below the stored run"),
        )
    })
}
