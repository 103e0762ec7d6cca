//! Which ranks are on which node. A node is the ranks that share memory and a host name, so containers on one machine
//! are told apart, and so are cloned guests that all have the same name.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::host;
use crate::team::Team;

/// The nodes of a team, numbered in the order of their lowest ranks.
#[derive(Debug)]
pub struct Nodes {
    /// The ranks of this rank's node.
    pub mine: Team,
    /// The number of this rank's node.
    pub index: usize,
    /// How many nodes there are.
    pub count: usize,
    /// On rank 0, each node's host name. One that an earlier node has too gets `#2`, `#3` and so on.
    pub names: Vec<String>,
    /// On rank 0, each rank's node.
    pub of_rank: Vec<usize>,
}

impl Nodes {
    /// Finds the nodes. Collective.
    #[must_use]
    pub fn of(team: &Team) -> Self {
        let name = host::hostname().unwrap_or_default();
        let shared = team.node();
        let first_of_name = shared.gather(&name).iter().position(|other| *other == name);
        let mine = shared.split(first_of_name.unwrap_or(0) as i32);
        let leads = mine.is_root();
        let leaders = team.split(i32::from(!leads));
        let index = mine.max_u64(if leads { leaders.index() as u64 } else { 0 }) as usize;
        let count = team.sum_u64(leads.into()) as usize;
        let (of_rank, names): (_, Vec<_>) =
            team.gather_on_root(&(index, leads.then_some(name))).into_iter().unzip();
        Self { mine, index, count, names: distinct(names.into_iter().flatten()), of_rank }
    }

    /// On rank 0, the JSON's `meta.nodes`. A node's instruction sets are those that all its ranks may use. Collective.
    #[must_use]
    pub fn meta(&self, team: &Team) -> Vec<Map<String, Value>> {
        let mut features: Vec<String> = host::cpu_features().into_iter().map(str::to_owned).collect();
        for theirs in self.mine.gather_on_root(&features) {
            features.retain(|feature| theirs.contains(feature));
        }
        let mine = self.mine.is_root().then(|| {
            let mut meta = host::node_meta();
            meta.insert("cpu_features".to_owned(), features.into());
            meta.insert("ranks".to_owned(), self.mine.len().into());
            meta
        });
        let mut all: Vec<_> = team.gather_on_root(&mine).into_iter().flatten().collect();
        for (meta, name) in all.iter_mut().zip(&self.names) {
            meta.insert("name".to_owned(), name.as_str().into());
        }
        all
    }

    /// The name of a rank's node. Empty on ranks other than 0.
    #[must_use]
    pub fn name_of(&self, rank: usize) -> &str {
        self.of_rank.get(rank).and_then(|node| self.names.get(*node)).map_or("", String::as_str)
    }
}

fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let numbered = |name: String| {
        let times = seen.entry(name.clone()).or_default();
        *times += 1;
        if *times == 1 { name } else { format!("{name}#{times}") }
    };
    names.map(numbered).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn clones_get_names_of_their_own() {
        let names = ["debian", "n1", "debian", "debian"].map(str::to_owned);
        assert_eq!(super::distinct(names.into_iter()), ["debian", "n1", "debian#2", "debian#3"]);
    }
}
