//! What gets from one host to another, and when.

use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeSet;

/// The network between all hosts.
#[derive(Clone, Debug, Default)]
pub struct Network {
    /// The share of Trimtab's messages that get lost. libvirt's connections only slow down, which is not modelled.
    pub loss: f64,
    /// The most that a message is delayed beyond the usual millisecond. Later messages may overtake it.
    pub delay_ms: u64,
    cut: BTreeSet<usize>,
    deaf: BTreeSet<(usize, usize)>,
}

impl Network {
    /// Nothing reaches or leaves this host any more.
    pub fn cut(&mut self, host: usize) {
        self.cut.insert(host);
    }

    /// Host `to` hears nothing of host `from` any more.
    pub fn deafen(&mut self, to: usize, from: usize) {
        self.deaf.insert((to, from));
    }

    /// Ends all cuts and deafness.
    pub fn mend(&mut self) {
        self.cut.clear();
        self.deaf.clear();
    }

    /// Whether there is a way in this direction.
    pub fn reaches(&self, from: usize, to: usize) -> bool {
        !self.cut.contains(&from) && !self.cut.contains(&to) && !self.deaf.contains(&(to, from))
    }

    /// How long one message takes; `None` if it is lost.
    pub fn transit_ns(&self, from: usize, to: usize, random: &mut StdRng) -> Option<u64> {
        let arrives = self.reaches(from, to) && !random.random_bool(self.loss);
        arrives.then(|| random.random_range(200_000..(1 + self.delay_ms) * 1_000_000))
    }
}
