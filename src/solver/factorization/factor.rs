//! The two kinds of factor behind a [`Factorization`](super::Factorization).

use crate::analysis::Analysis;
use crate::direct::DirectSolver;
use crate::direct::updatable::{BlockFactor, FactorUpdateLimits, FactorUpdatePlan};
use crate::error::{Diagnosis, Error};
use crate::method::hybrid::symmetry_class;
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::sparse::kernel;
use crate::sparse::system::{CsrMatrix, LinearSystem, Rows};
use crate::types::cancel::CancelToken;
use crate::types::orientation::Orientation;
use crate::types::outcome::StopReason;

/// Number of right-hand sides that share one pass over a factor without pivoting.
pub(crate) const BLOCK_WIDTH: usize = 8;

/// Above this many operations per entry of `A`, the dense kernels of the direct solver factorize
/// clearly faster. Below it they gain little, and their solves take two to eight times as long.
const MAX_FLOPS_PER_ENTRY: f64 = 10_000.0;

#[derive(Debug)]
pub(super) enum Factor {
    Unpivoted(Box<BlockFactor>),
    Pivoted(Box<DirectSolver>),
}

impl Factor {
    /// Factorizes without pivoting, with the `previous` symbolic analysis if it fits. Returns
    /// `None` if that is too expensive, breaks down or is cancelled.
    pub fn unpivoted(
        rows: Rows,
        previous: Option<FactorUpdatePlan>,
        max_memory_bytes: u64,
        cancel: &CancelToken,
    ) -> Option<Self> {
        let factorize = |plan| BlockFactor::new(plan, rows, cancel).ok();
        let max_flops = MAX_FLOPS_PER_ENTRY * rows.values.len() as f64;
        // A plan allows for 32 bytes per entry, but a `BlockFactor` needs 36 while it is built.
        let max_memory_bytes = max_memory_bytes / 36 * 32;
        let limits = FactorUpdateLimits { max_memory_bytes, max_flops };
        let factor = previous.and_then(factorize);
        let factor = factor.or_else(|| factorize(FactorUpdatePlan::new(rows, limits).ok()?))?;
        Some(Self::Unpivoted(Box::new(factor)))
    }

    /// Factorizes with the direct solver, and has it solve a test system, by which it detects an
    /// unstable factor or a singular matrix. Returns `None` if the factor does not fit in memory.
    pub fn pivoted(
        matrix: &CsrMatrix,
        max_memory_bytes: u64,
        cancel: &CancelToken,
    ) -> Result<Option<Self>, Error> {
        let (n, rows) = (matrix.rows(), Rows::from_matrix(matrix));
        let mut rhs = vec![0.0; n];
        rows.product(&crate::direct::random_probe(n), &mut rhs);
        let system = LinearSystem::new(matrix.clone(), vec![1.0; n]).map_err(Diagnosis::System)?;
        let symmetry = symmetry_class(&Analysis::new(&system));
        drop(system);
        let mut direct = DirectSolver::new(symmetry, max_memory_bytes, f64::INFINITY);
        let problem = Problem::new(rows, &rhs, cancel);
        let problem = Problem { threshold: f64::INFINITY, max_memory_bytes, ..problem };
        let (x, norm) = (vec![0.0; n], kernel::norm2(&rhs));
        let mut iterate = Iterate { x, r: rhs.clone(), norm, is_true_residual: true };
        while !(direct.is_ready() && direct.has_refined()) {
            if cancel.is_cancelled() {
                return Err(Diagnosis::Cancelled.into());
            }
            match direct.step(&problem, &mut iterate) {
                MethodStep::Prepared(_) | MethodStep::Iterated(_) => {}
                MethodStep::Failed(StopReason::OutOfMemoryBudget { .. })
                | MethodStep::TooExpensive(_) => return Ok(None),
                MethodStep::Failed(reason) => return Err(Diagnosis::Stopped(reason).into()),
            }
        }
        Ok(Some(Self::Pivoted(Box::new(direct))))
    }

    /// Returns the largest number of right-hand sides that share one pass over the factor.
    pub fn block_width(&self) -> usize {
        match self {
            Self::Unpivoted(_) => BLOCK_WIDTH,
            Self::Pivoted(_) => 1,
        }
    }

    /// Overwrites the n × `K` `block` with `A⁻¹ block` or `A⁻ᵀ block`. `K` is at most the
    /// [`block_width`](Self::block_width).
    pub fn solve<const K: usize>(&self, block: &mut [[f64; K]], orientation: Orientation) {
        match self {
            Self::Unpivoted(factor) => factor.solve(block, orientation),
            Self::Pivoted(direct) => {
                assert_eq!(K, 1, "a pivoted factor solves for one column at a time");
                direct.substitute(block.as_flattened_mut(), orientation);
            }
        }
    }

    pub fn into_plan(self) -> Option<FactorUpdatePlan> {
        match self {
            Self::Unpivoted(factor) => Some(factor.into_plan()),
            Self::Pivoted(_) => None,
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        match self {
            Self::Unpivoted(factor) => factor.memory_bytes(),
            Self::Pivoted(direct) => direct.memory_bytes(),
        }
    }
}
