//! HPL on each node by itself. It is a Star variant in which the ranks of a node solve one system, and each reports its node's rate.

use crate::error::Result;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Reading, Spec, Variant};
use crate::kernels::hpcc::Hpl;
use crate::nodes::Nodes;
use crate::setup::Setup;
use crate::spread::NODE_HPL;
use crate::team::Team;

/// The `hpl-node` kernel.
pub(super) struct NodeHpl {
    hpl: Hpl,
    node: Team,
}

impl Kernel for NodeHpl {
    const SPEC: Spec = Spec {
        name: NODE_HPL,
        family: Family::Micro,
        summary: "HPL on each node by itself; sizes and the grid are those of one node",
        variants: &[Variant::Star],
        ..Hpl::SPEC
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let node = Nodes::of(&setup.team.with_peers()).mine;
        Ok(Self { hpl: Hpl::setup(&Setup { team: &node, ..*setup })?, node })
    }

    fn params(&self) -> Facts {
        self.hpl.params()
    }

    fn run(&mut self, _team: &Team) -> Result<Lap> {
        self.hpl.run(&self.node)
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        self.hpl.verify(&self.node)
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        self.hpl.report(lap)
    }

    fn corrupt(&mut self, _team: &Team) {
        self.hpl.corrupt(&self.node);
    }
}
