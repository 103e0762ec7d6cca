//! Collects the reasons against a move.

use super::report::Inventory;

/// The most reasons that are spelled out for one guest and host.
const MAX_REASONS: usize = 4;

/// Whether a reason may offer its token. A guest that leaves its network loses only connections, and libvirt itself refuses one
/// whose display cannot listen. Every other token can cost data.
fn is_harmless(token: &str) -> bool {
    token.starts_with("network:") || token == "listen"
}

/// The reasons that keep a guest, without those that its admin has waived.
pub(super) struct Reasons<'a> {
    pub(super) guest: &'a Inventory,
    all: Vec<String>,
}

impl<'a> Reasons<'a> {
    pub(super) fn new(guest: &'a Inventory) -> Self {
        Self { guest, all: Vec::new() }
    }

    pub(super) fn add(&mut self, why: String) {
        if !self.all.contains(&why) {
            self.all.push(why);
        }
    }

    /// Adds a reason that `<allow>token</allow>` waives.
    pub(super) fn unless_allowed(&mut self, token: &str, why: &str) {
        if !self.guest.allowed.contains(token) {
            self.add(if is_harmless(token) {
                format!("{why} (to move it anyway: <allow>{token}</allow>)")
            } else {
                why.to_owned()
            });
        }
    }

    pub(super) fn end(mut self) -> Result<(), String> {
        if self.all.len() > MAX_REASONS {
            let more = self.all.split_off(MAX_REASONS).len();
            self.all.push(format!("and {more} more"));
        }
        if self.all.is_empty() { Ok(()) } else { Err(self.all.join("; ")) }
    }
}
