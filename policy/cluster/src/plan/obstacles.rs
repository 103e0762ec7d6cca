//! What `safety` has found against moving a guest, as the planner obeys and reports it.

use super::unit::Unit;
use super::{Guest, MovePlan};
use std::collections::BTreeMap;
use trimtab_base::constraints::Obstacles;

/// The most hosts listed by name for one reason; beyond that only their number is given.
const MAX_NAMED: usize = 3;

/// Names hosts, or counts them if they are many.
pub(super) fn list(names: &[&str]) -> String {
    if names.len() <= MAX_NAMED { names.join(", ") } else { format!("{} hosts", names.len()) }
}

/// One text for each reason, beginning with the hosts that it applies to.
pub(super) fn by_reason<'a>(all: impl Iterator<Item = (&'a String, &'a String)>) -> Vec<String> {
    let mut hosts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    all.for_each(|(host, why)| hosts.entry(why).or_default().push(host));
    let mut texts: Vec<String> =
        hosts.iter().take(MAX_NAMED).map(|(why, names)| format!("{}: {why}", list(names))).collect();
    let rest: Vec<&str> = hosts.into_values().skip(MAX_NAMED).flatten().collect();
    texts.extend((!rest.is_empty()).then(|| format!("{}: other obstacles", list(&rest))));
    texts
}

impl MovePlan {
    /// Adds the obstacles of guests that stay for another reason, so that the admin hears of them before they have to leave.
    #[must_use]
    pub fn with_obstacles(mut self, guests: &[Guest]) -> Self {
        let is_hindered = |it: &&Guest| it.rules.is_fixed() || !it.rules.obstacles.at.is_empty();
        for guest in guests.iter().filter(is_hindered) {
            let Some(it) = self.rejected.iter_mut().find(|it| it.guest == guest.name) else { continue };
            let Obstacles { everywhere, at } = &guest.rules.obstacles;
            if let Some(why) = Unit::new(vec![guest]).why_immovable()
                && everywhere.is_none()
                && !it.why.contains(&why)
            {
                it.why += &format!("; it {why}");
            }
            let texts = match everywhere {
                Some(why) if it.why.contains(why) => Vec::new(),
                Some(why) => vec![format!("any host: {why}")],
                None => by_reason(at.iter().filter(|(_, why)| !it.why.contains(*why))),
            };
            texts.iter().for_each(|text| it.why += &format!("; it could not move to {text}"));
        }
        self
    }
}
