//! MG: V-cycles of a multigrid solver for the Poisson equation on a periodic cube, with +1 and -1 at ten points each.
//!
//! The original cuts the cube in all three directions and needs a power of two of ranks. Here every rank has a slab of planes;
//! on the coarse levels, which are cheap, every rank has and computes the whole cube. That works for any number of ranks up
//! to half the planes. One cycle runs untimed; the final residual's L2 norm is verified to 1e-8.

mod charges;
mod cube;
mod stencil;

use super::class::{ByClass, Class};
use super::official::{Comparison, check_all};
use crate::error::Result;
use crate::kernel::{Check, Facts, Kernel, Lap, Reading, Spec, facts};
use crate::setup::Setup;
use crate::team::Team;
use charges::Charges;
use cube::{Cube, Slabs};
use stencil::Scratch;

/// Relative deviation of the norm that NPB allows.
const LIMIT: f64 = 1e-8;

/// L2 norm of the residual by class.
const OFFICIAL: ByClass<f64> = [
    0.530_770_700_573_4e-4,
    0.646_732_937_533_9e-5,
    0.243_336_530_906_9e-5,
    0.180_056_440_135_5e-5,
    0.570_673_228_574e-6,
    0.158_327_506_044e-9,
    0.563_044_258_471_1e-10,
];

/// Smoothers: centre, face and edge neighbours. Classes from B on have the second.
const SMOOTHERS: [[f64; 3]; 2] =
    [[-3.0 / 8.0, 1.0 / 32.0, -1.0 / 64.0], [-3.0 / 17.0, 1.0 / 33.0, -1.0 / 61.0]];

/// The MG kernel.
pub(super) struct Mg {
    class: Class,
    cycles: usize,
    charges: Charges,
    solver: Solver,
    /// L2 and maximum norm.
    norms: [f64; 2],
}

/// Grids of all levels, finest last; level l has 2^(l+1) planes.
struct Solver {
    slabs: Slabs,
    smoother: [f64; 3],
    /// Right-hand side of the finest level.
    v: Cube,
    u: Vec<Cube>,
    r: Vec<Cube>,
    scratch: Scratch,
}

impl Solver {
    fn new(log_n: usize, smoother: [f64; 3], slabs: Slabs) -> Result<Self> {
        let grids = || (0..log_n).map(|level| slabs.cube(level)).collect::<Result<Vec<_>>>();
        let (u, r, v) = (grids()?, grids()?, slabs.cube(log_n - 1)?);
        Ok(Self { slabs, smoother, v, u, r, scratch: Scratch::new(1 << log_n) })
    }

    fn top(&self) -> usize {
        self.u.len() - 1
    }

    /// r = v - A u on the finest level.
    fn residual(&mut self, team: &Team) {
        let top = self.top();
        self.r[top].interior().for_each(|plane| self.residual_plane(plane));
        self.slabs.exchange(team, top, &mut self.r[top]);
    }

    fn residual_plane(&mut self, plane: usize) {
        let top = self.top();
        let r = self.r[top].plane_mut(plane);
        stencil::residual_of(self.u[top].around(plane), self.v.plane(plane), r, &mut self.scratch);
    }

    /// One V-cycle: corrects u and updates the finest residual.
    fn cycle(&mut self, team: &Team) {
        let top = self.top();
        for level in (1..=top).rev() {
            self.restrict(team, level);
        }
        self.u[0].fill(0.0);
        self.smooth(team, 0);
        for level in 1..top {
            self.u[level].fill(0.0);
            for plane in 0..self.u[level].planes() + 2 {
                self.prolongate_plane(level, plane);
            }
            for plane in self.r[level].interior() {
                let r = self.r[level].plane_mut(plane);
                stencil::subtract(self.u[level].around(plane), r, &mut self.scratch);
            }
            self.slabs.exchange(team, level, &mut self.r[level]);
            self.smooth(team, level);
        }
        self.finest(team);
    }

    /// Fuses interpolation, residual, smoother and second residual on the finest level into one sweep. Each stage trails
    /// the previous one by a plane, so its input is complete, still cached and not yet overwritten.
    ///
    /// The slab's end planes depend on the neighbours: their first residual is computed and exchanged before the sweep,
    /// their second after it.
    fn finest(&mut self, team: &Team) {
        let top = self.top();
        let last = self.u[top].planes();
        let inner = 2..last;
        // The planes that the residual of the end planes reads.
        let at_ends = |plane: usize| plane <= 2 || plane + 1 >= last;
        (0..=last + 1).filter(|plane| at_ends(*plane)).for_each(|plane| self.prolongate_plane(top, plane));
        [1, last].into_iter().for_each(|plane| self.residual_plane(plane));
        self.slabs.exchange(team, top, &mut self.r[top]);
        for front in 3..=last + 2 {
            if front <= last + 1 && !at_ends(front) {
                self.prolongate_plane(top, front);
            }
            if inner.contains(&(front - 1)) {
                self.residual_plane(front - 1);
            }
            self.smooth_plane(top, front - 2);
            if inner.contains(&(front - 3)) {
                self.residual_plane(front - 3);
            }
        }
        self.slabs.exchange(team, top, &mut self.u[top]);
        [1, last].into_iter().for_each(|plane| self.residual_plane(plane));
        self.slabs.exchange(team, top, &mut self.r[top]);
    }

    /// The residual of `level` projected on the level below.
    fn restrict(&mut self, team: &Team, level: usize) {
        let (coarse, fine) = self.r.split_at_mut(level);
        let coarse = &mut coarse[level - 1];
        let offset = self.slabs.offset(level, level - 1);
        for plane in 1..=fine[0].planes() / 2 {
            let s = coarse.plane_mut(plane + offset);
            stencil::restrict(fine[0].around(2 * plane), s, &mut self.scratch);
        }
        if self.slabs.splits(level) {
            self.slabs.collect(team, level - 1, coarse);
        }
        self.slabs.exchange(team, level - 1, coarse);
    }

    /// Adds the interpolated coarser u to one plane of `level`. It also works for ghost planes, which saves an exchange.
    fn prolongate_plane(&mut self, level: usize, plane: usize) {
        let (coarse, fine) = self.u.split_at_mut(level);
        let (coarse, fine) = (&coarse[level - 1], &mut fine[0]);
        let offset = self.slabs.offset(level, level - 1);
        let z = [plane / 2, plane.div_ceil(2)].map(|near| coarse.plane(near + offset));
        stencil::prolongate(z, fine.plane_mut(plane), &mut self.scratch);
    }

    /// u += S r
    fn smooth(&mut self, team: &Team, level: usize) {
        self.u[level].interior().for_each(|plane| self.smooth_plane(level, plane));
        self.slabs.exchange(team, level, &mut self.u[level]);
    }

    fn smooth_plane(&mut self, level: usize, plane: usize) {
        let u = self.u[level].plane_mut(plane);
        stencil::smooth(self.smoother, self.r[level].around(plane), u, &mut self.scratch);
    }

    /// L2 norm, per point, and maximum norm of the finest residual.
    fn norms(&self, team: &Team) -> [f64; 2] {
        let r = &self.r[self.top()];
        let planes = r.interior().map(|plane| stencil::norms(r.plane(plane), r.width()));
        let [squares, largest] =
            planes.fold([0.0, 0.0], |[sum, most], [squares, largest]| [sum + squares, largest.max(most)]);
        let n = (r.width() - 2) as f64;
        [(team.sum(squares) / (n * n * n)).sqrt(), team.max(largest)]
    }

    /// Resets u and v to the initial state.
    fn restore(&mut self, charges: &Charges) {
        let top = self.top();
        self.u[top].fill(0.0);
        self.v.fill(0.0);
        charges.place(&mut self.v, self.slabs.first(top));
    }
}

impl Kernel for Mg {
    const SPEC: Spec = super::spec("npb-mg", "multigrid solver of a Poisson equation", "NPB 3.4 MG");

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let class = Class::of(setup)?;
        let log_n: usize = class.pick([5, 7, 8, 8, 9, 10, 11]);
        let n = 1usize << log_n;
        let ranks = setup.team.len();
        if ranks > n / 2 {
            let why = format!("class {class} runs on at most {} ranks; these are {ranks}", n / 2);
            return Err(setup.unsupported(why));
        }
        let slabs = Slabs::new(log_n, setup.team.index(), ranks);
        // u and r on every level, and v on the finest. All ranks refuse together, since choosing the charges is collective.
        let points = 2 * (0..log_n).map(|level| slabs.points(level)).sum::<usize>() + slabs.points(log_n - 1);
        setup.require_memory("size", class, setup.team.max_u64(8 * points as u64))?;
        let smoother = SMOOTHERS[class.pick([0, 0, 0, 1, 1, 1, 1])];
        let charges = Charges::choose(setup.team, n, slabs.range(log_n - 1));
        let solver = Solver::new(log_n, smoother, slabs)?;
        let cycles = class.pick([4, 4, 4, 20, 20, 50, 50]);
        Ok(Self { class, cycles, charges, solver, norms: [f64::NAN; 2] })
    }

    fn params(&self) -> Facts {
        super::params(self.class)
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        let solver = &mut self.solver;
        solver.restore(&self.charges);
        solver.residual(team);
        solver.cycle(team);
        solver.restore(&self.charges);
        team.barrier();
        let begin = mpi::time();
        solver.residual(team);
        solver.norms(team);
        let mut steps = team.steps();
        for _ in 0..self.cycles {
            steps.next(team)?;
            solver.cycle(team);
        }
        self.norms = solver.norms(team);
        Ok(Lap(vec![team.max(mpi::time() - begin)]))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        Ok(check_all(&[Comparison::new("L2 norm", self.norms[0], self.class.pick(OFFICIAL))], LIMIT))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let n = (self.solver.v.width() - 2) as f64;
        super::readings(58e-6 * self.cycles as f64 * n * n * n, lap)
    }

    fn corrupt(&mut self, _team: &Team) {
        self.norms[0] *= 1.0 + 1e-7;
    }

    fn facts(&self) -> Facts {
        let [l2, max] = self.norms;
        facts! { "norm_l2": l2, "norm_max": max }
    }
}
