//! Chooses the division of the caches whose gain is best worth its risk.

use super::division::Division;
use super::machine::Machine;
use super::nodes::{self, Rule, Share};
use super::risk::{Odds, Risks};
use super::unpinned::home;
use super::{Cell, Misfit, Site, best, caches};
use std::collections::BTreeMap;

/// The gain of the whole host that is given up to spare one guest: a chance of 1 in 100 that it gets slower takes a gain of 2.5 %.
const PRICE: f64 = 2.5;
/// The usual division is taken without a search if its risk has less than this price.
const SLIGHT: f64 = 0.002;
/// How much a harm counts that would come only once the layout has ended. It ends sooner where vCPUs share cores.
const AFTERMATH: f64 = 0.015;
const AFTERMATH_CROWDED: f64 = 0.1;
/// A layout may be worth this much less than none, since the estimate leaves out that it keeps SMT siblings idle. Once it is in force,
/// its threads would stay where they are anyway.
const EASE: f64 = 0.005;
const EASE_IN_FORCE: f64 = 0.02;
/// The gain that it takes to change a layout at all, and to move all its vCPUs to other caches.
const ANY_CHANGE: f64 = 0.003;
const ALL_MOVED: f64 = 0.005;
/// The changes that are tried on each division: so many for each cell and cache. `EFFORT` limits their time, which grows with both.
const CHANGES: usize = 10;
const EFFORT: usize = 50_000;
/// The part of a cell's memory that may be left on other nodes only because cores come whole.
const ROUNDING: f64 = 0.15;
/// A change is kept only if it is worth this much.
const BETTER: f64 = 0.0001;

impl Odds {
    fn price(&self) -> f64 {
        PRICE * self.harm.iter().sum::<f64>()
    }

    fn worth(&self) -> f64 {
        self.gain - self.price()
    }
}

/// A division, and its outcome.
#[derive(Clone)]
struct Choice {
    division: Division,
    odds: Odds,
    /// What it costs to get there from the present pins.
    cost: f64,
}

impl Choice {
    fn worth(&self) -> f64 {
        self.odds.worth() - self.cost
    }

    fn or_better(self, other: Self) -> Self {
        if other.worth() > self.worth() + BETTER { other } else { self }
    }
}

struct Chooser<'a> {
    site: Site<'a>,
    machine: &'a Machine,
    cells: &'a [Cell],
    needs: &'a [usize],
    /// Those of the division that was weighed last.
    shares: Vec<Share>,
    /// The part of each cell's memory that the usual division leaves on other nodes.
    usual_away: Vec<f64>,
    present: Option<Division>,
    risks: Risks<'a>,
    /// The harm after the end of a layout, by the homes that it has given the cells.
    aftermaths: BTreeMap<Vec<Option<usize>>, Vec<f64>>,
}

/// The best division that is found. If even that is worse than no layout: the safest, and the guest that is most at risk.
pub(super) fn choose(
    site: Site<'_>,
    machine: &Machine,
    cells: &[Cell],
    needs: &[usize],
) -> Result<(Division, Option<usize>), Misfit> {
    let (located, now) = (nodes::locate(site, machine, cells), caches::presences(machine, cells));
    let by_rule = |rule| {
        let shares = nodes::share_out(site, machine, cells, needs, rule, located.clone())?;
        Some(Division::of(caches::share_out(machine, cells, &shares, &now)))
    };
    let memory = Vec::from_iter(located.iter().map(|it| it.memory.clone()));
    let first = Vec::from_iter(located.iter().map(|it| it.first_memory.clone()));
    let (risks, shares) = (Risks::new(site, machine, cells, &first), located.clone());
    let is_in_force = cells.iter().any(|it| it.is_placed);
    let present = is_in_force.then(|| Division::present(machine, cells, needs, &shares)).flatten();
    let mut chooser = Chooser {
        site,
        machine,
        cells,
        needs,
        shares,
        usual_away: Vec::new(),
        present,
        risks,
        aftermaths: BTreeMap::new(),
    };
    let usual = chooser.weigh(by_rule(Rule::Usual).ok_or(Misfit::Full)?);
    chooser.usual_away = chooser.shares.iter().map(Share::away).collect();
    if chooser.with_aftermath(usual.clone()).odds.price() < SLIGHT {
        return Ok((usual.division, None));
    }
    let others = [Rule::Gathered, Rule::Spread, Rule::Unpinned].map(by_rule);
    let mut starts = vec![usual];
    for division in others.into_iter().chain([chooser.present.clone()]).flatten() {
        if starts.iter().all(|it| it.division != division) {
            starts.extend(chooser.weigh_allowed(division));
        }
    }
    let found = chooser.search(starts).ok_or(Misfit::Full)?;
    let without = if first == memory { 0.0 } else { chooser.risks.without_pins(&memory).worth().min(0.0) };
    let ease = if is_in_force { EASE_IN_FORCE } else { EASE };
    if let Some(it) = best(found.iter().filter(|it| it.odds.worth() + ease >= without), |it| it.worth()) {
        return Ok((it.division.clone(), None));
    }
    let safest = best(found.into_iter(), |it| -it.odds.price()).ok_or(Misfit::Full)?;
    Ok((safest.division, best(0..safest.odds.harm.len(), |guest| safest.odds.harm[*guest])))
}

impl Chooser<'_> {
    /// Improves each of these, and then goes on with the most promising. Risks count half in that choice, since more changes may remove them.
    fn search(&mut self, starts: Vec<Choice>) -> Option<Vec<Choice>> {
        let (cells, caches, mut found) = (self.cells.len(), self.machine.caches.len(), Vec::new());
        let changes = (CHANGES * cells * caches).min(EFFORT / cells / (caches + 32));
        for start in starts {
            let pooled = self.pooled(start);
            found.extend(
                [self.improved(pooled.clone(), 0..changes), pooled].map(|it| self.with_aftermath(it)),
            );
        }
        let promising =
            self.weigh(best(found.iter(), |it| it.worth() + it.odds.price() / 2.0)?.division.clone());
        let improved = self.improved(promising, changes..3 * changes);
        found.push(self.with_aftermath(improved));
        Some(found)
    }

    fn weigh(&mut self, division: Division) -> Choice {
        nodes::take_counts(self.site, self.machine, self.cells, &division.counts, &mut self.shares);
        let cost = self.present.as_ref().filter(|it| **it != division).map_or(0.0, |present| {
            let placed =
                present.counts.iter().zip(&division.counts).zip(self.cells).filter(|it| it.1.is_placed);
            let moved: usize = placed
                .flat_map(|((now, then), _)| now.iter().zip(then))
                .map(|(now, then)| now.saturating_sub(*then))
                .sum();
            ANY_CHANGE + ALL_MOVED * moved as f64 / self.needs.iter().sum::<usize>() as f64
        });
        Choice { odds: self.risks.of_layout(&self.shares, &division), division, cost }
    }

    /// The same, unless the kernel would then move memory too early, or to a node without room.
    fn weigh_allowed(&mut self, division: Division) -> Option<Choice> {
        let choice = self.weigh(division);
        let mut all = self.cells.iter().zip(&self.shares).zip(&self.usual_away);
        let draws = all.any(|((cell, it), usual)| {
            cell.movable_kib.is_some() && !it.follows && it.away() > usual + ROUNDING
        });
        (!draws || !self.site.numa.balances).then_some(choice)
    }

    /// Pools all caches of each node on which that is worth more.
    fn pooled(&mut self, mut choice: Choice) -> Choice {
        for node in self.machine.nodes.iter().filter(|it| it.caches.len() > 1) {
            let mut division = choice.division.clone();
            division.pooled.extend(node.caches.clone());
            choice = choice.or_better(self.weigh(division));
        }
        choice
    }

    /// Tries these small changes in turn, and keeps those that help.
    fn improved(&mut self, mut choice: Choice, changes: std::ops::Range<usize>) -> Choice {
        for change in changes {
            let next = choice.division.changed(self.machine, change);
            let may_change = |at: usize| self.may_change(at, &choice.division.counts[at], &next.counts[at]);
            if next != choice.division
                && (0..self.cells.len()).all(may_change)
                && let Some(next) = self.weigh_allowed(next)
            {
                choice = choice.or_better(next);
            }
        }
        choice
    }

    /// Whether a cell stays within its admin's bounds, keeps its share of the nodes, and leaves its memory no more than the kernel would have it.
    fn may_change(&self, at: usize, from: &[usize], to: &[usize]) -> bool {
        from == to || {
            let ([from, to], share) = ([from, to].map(|it| self.machine.by_node(it)), &self.shares[at]);
            let width = |cores: &[usize]| cores.iter().filter(|it| **it > 0).count();
            let stays = |node: usize| {
                to[node] >= from[node].min((share.unpinned[node] * self.needs[at] as f64).ceil() as usize)
            };
            self.machine
                .nodes
                .iter()
                .zip(&to)
                .all(|(node, cores)| *cores == 0 || !self.cells[at].barred.contains(&node.id))
                && width(&to) >= width(&from).min(nodes::due(self.machine, self.cells, self.needs, at))
                && (self.site.moves_memory || home(&share.memory).is_none_or(stays))
        }
    }

    /// Pages stay where a layout has drawn them, and draw their vCPUs there after it has ended.
    fn with_aftermath(&mut self, mut choice: Choice) -> Choice {
        nodes::take_counts(self.site, self.machine, self.cells, &choice.division.counts, &mut self.shares);
        let moves = |cell: &Cell| f64::from(self.site.numa.balances && cell.movable_kib.is_some());
        let after = Vec::from_iter(
            self.cells.iter().zip(&self.shares).map(|(cell, it)| it.memory_after(moves(cell))),
        );
        let homes = Vec::from_iter(after.iter().map(|it| home(it)));
        if !self.site.moves_memory && self.shares.iter().map(|it| home(&it.memory)).ne(homes.iter().copied())
        {
            // The scenarios know nothing of the idle guests, beside which such a cell would stay for good.
            for ((cell, share), to) in self.cells.iter().zip(&self.shares).zip(&homes) {
                if self.site.is_overcommitted && home(&share.memory).is_some_and(|from| Some(from) != *to) {
                    choice.odds.harm[cell.guest] = 1.0;
                }
            }
            let ends = if self.machine.crowding(self.cells) > 1.0 { AFTERMATH_CROWDED } else { AFTERMATH };
            let later = self.aftermaths.entry(homes).or_insert_with(|| self.risks.without_pins(&after).harm);
            choice.odds.harm.iter_mut().zip(later).for_each(|(harm, later)| *harm += ends * *later);
        }
        choice
    }
}
