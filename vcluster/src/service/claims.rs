//! What users are about to get on this host.

use crate::locked;
use crate::usage::Usage;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// What users are about to get on this host, by uid and in the order of their requests.
#[derive(Default)]
pub(super) struct Claims(Mutex<BTreeMap<(u32, u64), Usage>>);

/// Counts against a user's quota until it is dropped, by when a cluster has taken its place.
pub(super) struct Claim<'a>(&'a Claims, (u32, u64));

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        locked(&self.0.0).remove(&self.1);
    }
}

impl Claim<'_> {
    pub(super) fn number(&self) -> u64 {
        self.1.1
    }
}

impl Claims {
    /// A user's claims before the one of this number.
    pub(super) fn total(&self, owner: u32, before: u64) -> Usage {
        locked(&self.0).range((owner, 0)..(owner, before)).map(|(_, usage)| *usage).sum()
    }

    pub(super) fn add(&self, owner: u32, more: Usage) -> Claim<'_> {
        let mut all = locked(&self.0);
        let number =
            all.range((owner, 0)..(owner, u64::MAX)).next_back().map_or(0, |((_, last), _)| last + 1);
        all.insert((owner, number), more);
        Claim(self, (owner, number))
    }
}
