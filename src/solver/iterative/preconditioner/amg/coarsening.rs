//! The step from one multigrid level to the next: aggregation, smoothing of the prolongator, and the
//! Galerkin product.
//!
//! For a nonsymmetric matrix, the restriction is smoothed with the transpose. Reusing the
//! prolongator makes the coarse levels unstable under strong convection: at a velocity of 2,000 on
//! 270 × 270 cells, BiCGStab then makes no progress in 60 iterations, whereas it converges in 7
//! with the transpose.

use super::aggregation::{Aggregates, aggregate, thresholds};
use super::blocks::BlockedRows;
use super::budget::{MemoryBudget, Temporary};
use super::error::AmgError;
use super::galerkin::triple_product;
use super::level_matrix::{LevelMatrix, SparseRows, Symmetry};
use super::prolongation::Transfer;

/// Magnitude, relative to the unit diagonal, that an entry of a symmetric matrix must exceed to be
/// a strong connection on level 0. It is halved on each coarser level, because aggregation makes
/// the entries more uniform.
const STRENGTH_THRESHOLD: f32 = 0.08;

/// Factor by which the absolute strength threshold shrinks on each coarser level.
const STRENGTH_DECAY: f32 = 0.5;

/// In a symmetric matrix, an entry must exceed this fraction of its row's largest off-diagonal
/// magnitude to be a strong connection, along which multigrid groups unknowns.
const RELATIVE_THRESHOLD: f32 = 0.25;
/// In a nonsymmetric matrix, an entry must exceed this fraction of its row's largest off-diagonal
/// magnitude to be a strong connection, along which multigrid groups unknowns.
const RELATIVE_THRESHOLD_GENERAL: f32 = 0.05;

/// Magnitude, relative to the unit diagonal, that an entry of a nonsymmetric matrix must exceed to
/// be a strong connection on multigrid level 0. It is lower than for symmetric ones so that
/// couplings weakened by convection remain strong.
const STRENGTH_THRESHOLD_GENERAL: f32 = 0.04;

/// Limit on the total matrix entries of all multigrid levels, as a multiple of the entries of `A`.
/// Beyond it, the setup fails.
const MAX_OPERATOR_COMPLEXITY: u64 = 3;

/// Produces the coarse levels of one hierarchy, from the finest to the coarsest.
pub(super) struct Coarsening<'b> {
    budget: &'b MemoryBudget,
    symmetry: Symmetry,
    /// The number of the level that is coarsened next. `A` is level 0.
    depth: usize,
    /// The near-null-space vector of that level.
    v: Temporary<'b, Vec<f64>>,
    /// The entries of that level and all finer ones.
    entries: u64,
    max_entries: u64,
}

/// The prolongation and restriction between a level and the next coarser one.
#[derive(Debug, Clone)]
pub(super) struct Transfers {
    pub prolongation: Transfer,
    /// The transpose of the restriction operator. `None` for a symmetric matrix, where it equals
    /// `prolongation`.
    restriction: Option<Transfer>,
}

/// The aggregates of a level, and the threshold above which an entry of each row is strong.
struct Partition {
    aggregates: Aggregates,
    thresholds: Vec<f32>,
}

/// A smoothed prolongator, stored both by columns and by rows.
struct Smoothed<'b> {
    transfer: Transfer,
    by_rows: Temporary<'b, SparseRows>,
    /// The near-null-space vector of the coarse level.
    coarse_v: Temporary<'b, Vec<f64>>,
}

impl<'b> Coarsening<'b> {
    /// Starts at the `finest` level, which `scale` has given a unit diagonal.
    pub(super) fn new(
        finest: &LevelMatrix,
        scale: &[f64],
        symmetry: Symmetry,
        budget: &'b MemoryBudget,
    ) -> Result<Self, AmgError> {
        let v = budget.allocate(size_of_val(scale) as u64, || {
            scale.iter().map(|scale| 1.0 / scale).collect()
        })?;
        let entries = finest.entries() as u64;
        let max_entries = MAX_OPERATOR_COMPLEXITY * entries;
        Ok(Self { budget, symmetry, depth: 0, v, entries, max_entries })
    }

    /// Returns the level below `fine`, and the operators between them. Returns `None` if `fine` has
    /// no strong connection, so that smoothing alone solves it.
    ///
    /// # Errors
    /// Fails if the coarse level has too many entries, is not definite, or exceeds the budget.
    pub(super) fn coarsen(
        &mut self,
        fine: &LevelMatrix,
    ) -> Result<Option<(LevelMatrix, Transfers)>, AmgError> {
        let partition = self.budget.allocate(8 * fine.rows() as u64, || self.partition(fine))?;
        let coarse_rows = partition.aggregates.count;
        if coarse_rows == 0 {
            return Ok(None);
        }

        let Smoothed { transfer, by_rows, coarse_v } = self.smooth(fine, &partition)?;
        let restriction = self.smooth_transpose(fine, &partition)?;
        let mut transfers = Transfers { prolongation: transfer, restriction };
        drop(partition);
        self.v = coarse_v;

        let product = self.galerkin_product(fine, &transfers, by_rows, coarse_rows)?;
        self.depth += 1;
        let (coarse, scale) =
            LevelMatrix::from_product(&product, coarse_rows, self.depth, self.budget)?;
        self.entries += coarse.entries() as u64;

        // The coarse level has been scaled to a unit diagonal, so all that refers to it must be too.
        let scale = self.budget.adopt(size_of_val(&scale[..]) as u64, scale);
        transfers.scale_columns(&scale);
        for (v, scale) in self.v.iter_mut().zip(scale.iter()) {
            *v /= scale;
        }
        Ok(Some((coarse, transfers)))
    }

    fn partition(&self, fine: &LevelMatrix) -> Partition {
        let (strength, relative) = match self.symmetry {
            Symmetry::Symmetric => (STRENGTH_THRESHOLD, RELATIVE_THRESHOLD),
            Symmetry::General => (STRENGTH_THRESHOLD_GENERAL, RELATIVE_THRESHOLD_GENERAL),
        };
        let absolute = strength * STRENGTH_DECAY.powi(self.depth as i32);
        let thresholds = thresholds(fine, absolute, relative);
        Partition { aggregates: aggregate(fine, &self.v, &thresholds), thresholds }
    }

    fn smooth(&self, fine: &LevelMatrix, partition: &Partition) -> Result<Smoothed<'b>, AmgError> {
        let Partition { aggregates, thresholds } = partition;
        let budget = self.budget;
        let (by_rows, coarse_v) =
            SparseRows::smoothed_prolongator(fine, aggregates, &self.v, thresholds, budget)?;
        let entries = by_rows.cols.len();
        let by_rows = budget.adopt(SparseRows::bytes(fine.rows(), entries), by_rows);
        let coarse_v = budget.adopt(size_of_val(&coarse_v[..]) as u64, coarse_v);

        budget.reserve(SparseRows::bytes(aggregates.count, entries))?;
        let transfer = Transfer::from_rows(&by_rows, aggregates.count);
        Ok(Smoothed { transfer, by_rows, coarse_v })
    }

    /// Returns the prolongator of `fineᵀ`, unless `fine` is symmetric.
    fn smooth_transpose(
        &self,
        fine: &LevelMatrix,
        partition: &Partition,
    ) -> Result<Option<Transfer>, AmgError> {
        if self.symmetry == Symmetry::Symmetric {
            return Ok(None);
        }
        let transposed = self.budget.allocate(fine.bytes(), || fine.transposed())?;
        Ok(Some(self.smooth(&transposed, partition)?.transfer))
    }

    /// Computes the unscaled coarse matrix, and frees the copy of the prolongator `by_rows`.
    fn galerkin_product(
        &self,
        fine: &LevelMatrix,
        transfers: &Transfers,
        by_rows: Temporary<'b, SparseRows>,
        coarse_rows: usize,
    ) -> Result<Temporary<'b, BlockedRows<f64>>, AmgError> {
        let check = |coarse_entries| self.check_complexity(coarse_entries);
        let restriction = transfers.restriction();
        let product = triple_product(fine, restriction, &by_rows, coarse_rows, self.budget, check)?;
        Ok(self.budget.adopt(product.bytes(), product))
    }

    fn check_complexity(&self, coarse_entries: u64) -> Result<(), AmgError> {
        let entries = self.entries + coarse_entries;
        if entries > self.max_entries {
            let level = self.depth + 1;
            return Err(AmgError::ExcessiveFill { level, entries, limit: MAX_OPERATOR_COMPLEXITY });
        }
        Ok(())
    }
}

impl Transfers {
    /// Returns the transpose of the restriction operator.
    pub(super) fn restriction(&self) -> &Transfer {
        self.restriction.as_ref().unwrap_or(&self.prolongation)
    }

    /// Returns the entries of both operators, which one V-cycle reads.
    pub(super) fn entries(&self) -> usize {
        self.prolongation.rows.cols.len() + self.restriction().rows.cols.len()
    }

    fn scale_columns(&mut self, scale: &[f64]) {
        self.prolongation.scale_columns(scale);
        if let Some(restriction) = &mut self.restriction {
            restriction.scale_columns(scale);
        }
    }
}
