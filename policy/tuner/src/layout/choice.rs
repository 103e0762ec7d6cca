//! Chooses among a few ways of sharing out the nodes: the one whose gain is best worth its risk.

use super::machine::Machine;
use super::nodes::{self, Care, Share};
use super::risk::{Odds, Risks};
use super::unpinned::home;
use super::{Cell, Counts, Misfit, Site, best, caches};
use std::collections::BTreeSet;

/// The gain of the whole host that is given up to spare one guest: a chance of 1 in 10 that it gets slower takes a gain of 5 %.
const PRICE: f64 = 0.5;
/// How much a harm counts that would come only once the layout has ended. It ends sooner where vCPUs share cores.
const AFTERMATH: f64 = 0.03;
const AFTERMATH_CROWDED: f64 = 0.2;
/// A layout may be worth this much less than none, since the estimate leaves out that it keeps SMT siblings idle. Once it is in force,
/// its threads would stay where they are anyway.
const EASE: f64 = 0.005;
const EASE_IN_FORCE: f64 = 0.02;
/// The most ways that are weighed, times the number of cells.
const EFFORT: usize = 1_500;
/// Another way is taken only if it is worth this much more.
const BETTER: f64 = 0.002;

/// One way, and its outcome.
pub(super) struct Choice {
    care: Vec<Care>,
    /// The nodes whose cells share all caches alike, because one of them could lose by a fixed neighbour.
    pub(super) pooled: BTreeSet<usize>,
    pub(super) counts: Counts,
    odds: Odds,
}

impl Odds {
    fn price(&self) -> f64 {
        PRICE * self.harm.iter().sum::<f64>()
    }

    fn worth(&self) -> f64 {
        self.gain - self.price()
    }
}

struct Chooser<'a> {
    site: Site<'a>,
    machine: &'a Machine,
    cells: &'a [Cell],
    needs: &'a [usize],
    located: Vec<Share>,
    now: Vec<Vec<f64>>,
    risks: Risks<'a>,
    /// The cores by cell and node that have been weighed.
    seen: BTreeSet<Vec<Vec<usize>>>,
}

/// The best way that is found, and the guest that is most at risk if even that is worse than no layout.
pub(super) fn choose(
    site: Site<'_>,
    machine: &Machine,
    cells: &[Cell],
    needs: &[usize],
) -> Result<(Choice, Option<usize>), Misfit> {
    let located = nodes::locate(site, machine, cells);
    let memory = Vec::from_iter(located.iter().map(|it| it.memory.clone()));
    let first = Vec::from_iter(located.iter().map(|it| it.first_memory.clone()));
    let (risks, now) = (Risks::new(site, machine, cells, &first), caches::presences(machine, cells));
    let without = if first == memory { 0.0 } else { risks.without_pins(&memory).worth().min(0.0) };
    let mut chooser = Chooser { site, machine, cells, needs, located, now, risks, seen: BTreeSet::new() };
    let mut choice = chooser.weigh(vec![Care::Usual; cells.len()]).ok_or(Misfit::Full)?;
    let mut order = Vec::from_iter(0..cells.len());
    order.sort_by(|a, b| choice.odds.harm[cells[*b].guest].total_cmp(&choice.odds.harm[cells[*a].guest]));
    let for_all = [Care::Apart, Care::Stays, Care::Unpinned].map(|care| (0..cells.len(), care));
    let for_one = order.iter().chain(&order).flat_map(|&at| Care::ALL.map(|care| (at..at + 1, care)));
    for (who, way) in for_all.into_iter().chain(for_one).take(EFFORT / cells.len().max(1)) {
        if choice.odds.price() < BETTER
            && choice.care.iter().all(|it| *it == Care::Usual)
            && choice.pooled.is_empty()
        {
            break;
        }
        let mut care = choice.care.clone();
        care[who].fill(way);
        choice =
            chooser.weigh(care).filter(|it| it.odds.worth() > choice.odds.worth() + BETTER).unwrap_or(choice);
    }
    let ease = if cells.iter().any(|it| it.is_placed) { EASE_IN_FORCE } else { EASE };
    let at_risk = best(choice.odds.harm.iter().enumerate(), |it| *it.1).map(|it| it.0);
    let is_too_risky = choice.odds.worth() + ease < without;
    Ok((choice, at_risk.filter(|_| is_too_risky)))
}

impl Chooser<'_> {
    /// The outcome of this care for each cell, unless it is known already or leaves one too few cores.
    fn weigh(&mut self, care: Vec<Care>) -> Option<Choice> {
        let Self { site, machine, cells, needs, .. } = *self;
        let shares = nodes::share_out(site, machine, cells, needs, &care, self.located.clone())?;
        if !self.seen.insert(shares.iter().map(|it| it.cores.clone()).collect()) {
            return None;
        }
        let (counts, mut pooled) = (caches::share_out(machine, cells, &shares, &self.now), BTreeSet::new());
        let mut odds = self.risks.of_layout(&shares, &counts, &pooled);
        for (n, node) in machine.nodes.iter().enumerate().filter(|(_, node)| node.caches.len() > 1) {
            let is_risky = |cache: usize| {
                let inside = || cells.iter().zip(&counts).filter(|it| it.1[cache] > 0);
                inside().count() > 1 && inside().any(|it| odds.harm[it.0.guest] > BETTER)
            };
            if node.caches.clone().any(is_risky) {
                let more = &pooled | &[n].into();
                let then = self.risks.of_layout(&shares, &counts, &more);
                if then.worth() > odds.worth() + BETTER {
                    (pooled, odds) = (more, then);
                }
            }
        }
        self.add_aftermath(&shares, &mut odds);
        Some(Choice { care, pooled, counts, odds })
    }

    /// Pages stay where a layout has drawn them, and draw their vCPUs there after it has ended.
    fn add_aftermath(&self, shares: &[Share], odds: &mut Odds) {
        let moves = |cell: &Cell| f64::from(self.site.numa.balances && cell.movable_kib.is_some());
        let after =
            Vec::from_iter(self.cells.iter().zip(shares).map(|(cell, it)| it.memory_after(moves(cell))));
        if self.site.moves_memory
            || after.iter().zip(shares).all(|(after, it)| home(after) == home(&it.memory))
        {
            return;
        }
        let ends = if self.machine.crowding(self.cells) > 1.0 { AFTERMATH_CROWDED } else { AFTERMATH };
        for (harm, more) in odds.harm.iter_mut().zip(self.risks.without_pins(&after).harm) {
            *harm += ends * more;
        }
    }
}
