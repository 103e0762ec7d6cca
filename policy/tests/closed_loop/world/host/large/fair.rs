//! Weighted max-min sharing within affinities, which is what a fair scheduler with a perfect balancer arrives at.

use super::mask::{Mask, members};

/// Unions of overlapping affinities that are examined at most.
const UNIONS: usize = 64;

#[derive(Clone, Copy)]
pub(super) struct Claim {
    pub(super) cells: Mask,
    pub(super) weight: f64,
    pub(super) want: f64,
}

/// What each claim gets of cells of these sizes.
///
/// The set of cells that leaves its claims the least for their weight is shared out first. Nobody else can use it then.
pub(super) fn shares(claims: &[Claim], sizes: &[f64]) -> Vec<f64> {
    let mut got: Vec<f64> = claims.iter().map(|claim| claim.want).collect();
    let mut open: Vec<(usize, Claim)> = claims.iter().copied().enumerate().collect();
    open.sort_by(|(_, a), (_, b)| (a.want / a.weight).total_cmp(&(b.want / b.weight)));
    loop {
        let full = |set| Some((level(&open, set, members(set).map(|cell| sizes[cell]).sum())?, set));
        let fullest = sets(&open).into_iter().filter_map(full).min_by(|a, b| a.0.total_cmp(&b.0));
        let Some((level, set)) = fullest else { return got };
        open.retain_mut(|(at, claim)| {
            claim.cells = claim.cells - set;
            if claim.cells.is_empty() {
                got[*at] = claim.want.min(claim.weight * level);
            }
            !claim.cells.is_empty()
        });
    }
}

/// What a unit of weight gets of a set, if the claims that are confined to it want more than its size.
fn level(open: &[(usize, Claim)], set: Mask, mut size: f64) -> Option<f64> {
    let inside = || open.iter().map(|(_, claim)| claim).filter(|claim| (claim.cells - set).is_empty());
    let mut weight: f64 = inside().map(|claim| claim.weight).sum();
    for claim in inside() {
        if claim.want * weight > claim.weight * size * (1.0 + 1e-9) {
            return Some(size / weight);
        }
        size -= claim.want;
        weight -= claim.weight;
    }
    None
}

/// The sets that can be full: affinities, and unions of those that overlap.
fn sets(open: &[(usize, Claim)]) -> Vec<Mask> {
    let mut sets: Vec<Mask> = open.iter().map(|(_, claim)| claim.cells).collect();
    sets.sort_unstable();
    sets.dedup();
    let (affinities, mut next) = (sets.len(), 0);
    while next < sets.len() && sets.len() < affinities + UNIONS {
        for other in 0..affinities {
            let (a, b) = (sets[next], sets[other]);
            if !(a & b).is_empty() && a | b != a && a | b != b && !sets.contains(&(a | b)) {
                sets.push(a | b);
            }
        }
        next += 1;
    }
    if sets.len() >= affinities + UNIONS {
        sets.push(sets.iter().fold(Mask::default(), |all, set| all | *set));
    }
    sets
}
