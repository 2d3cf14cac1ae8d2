//! A [`Factor`] as a Cholesky factor: `L D Lᵀ` with the diagonal of `A` as its pivots, which fails at
//! the first that is not positive. Such a factor is backward stable, so it never escalates.

use std::sync::Arc;

use super::assessment::FactorVerdict;
use super::static_lu::{Asymmetry, StaticLu, find_asymmetry};
use super::{Factor, FactorError, FactorWorkspace, KernelError};
use crate::sparse::view::MatrixView;
use crate::types::cancel::CancelToken;
use crate::types::orientation::Orientation;

/// The relative enlargement of the diagonal that outweighs the rounding errors of a semidefinite matrix.
const DIAGONAL_SHIFT: f64 = 16.0 * f64::EPSILON;

/// The order in which a [`Cholesky`](crate::Cholesky) factorization eliminates the unknowns.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum EliminationOrder {
    /// Minimum degree or nested dissection, which reduce the fill.
    #[default]
    Auto,
    /// The order of the rows.
    Natural,
    /// A permutation of `0..n`, whose k-th element is the k-th unknown to be eliminated.
    Given(Arc<[u32]>),
}

impl EliminationOrder {
    /// Returns the order of `n` unknowns, unless it is left to the analysis.
    pub(super) fn permutation(&self, n: usize) -> Option<Vec<u32>> {
        match self {
            Self::Auto => None,
            Self::Natural => Some((0..n as u32).collect()),
            Self::Given(permutation) => Some(permutation.to_vec()),
        }
    }
}

/// Why a matrix has no Cholesky factor.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum CholeskyError {
    NotSymmetric(Asymmetry),
    NotPositiveDefinite { row: usize },
    Factor(FactorError),
}

impl From<FactorError> for CholeskyError {
    fn from(error: FactorError) -> Self {
        Self::Factor(error)
    }
}

impl Factor {
    /// Returns a Cholesky factor that is not ready. A given `order` must be a permutation.
    pub(crate) fn cholesky(order: EliminationOrder) -> Self {
        Self { cholesky_order: Some(order), ..Self::default() }
    }

    pub(crate) fn cholesky_order(&self) -> Option<&EliminationOrder> {
        self.cholesky_order.as_ref()
    }

    pub(crate) fn is_cholesky(&self) -> bool {
        self.cholesky_order.is_some()
    }

    /// Makes a Cholesky factor of the real `matrix` ready. A matrix that is singular to working
    /// precision is not positive definite, however its last pivot is rounded, unless the options accept it.
    pub(crate) fn complete_cholesky(
        &mut self,
        matrix: MatrixView,
        workspace: &mut FactorWorkspace,
        cancel: &CancelToken,
    ) -> Result<(), CholeskyError> {
        if let Some(asymmetry) = find_asymmetry(matrix, &mut workspace.cursors) {
            return Err(CholeskyError::NotSymmetric(asymmetry));
        }
        // The kernel need not test the symmetry again.
        self.has_changed = false;
        let mut computed = if self.kernel.is_some() {
            self.compute(matrix, workspace, cancel)
        } else {
            Err(KernelError::Mismatch)
        };
        if computed == Err(KernelError::Mismatch) {
            self.kernel = None;
            self.analyze(matrix, cancel)?;
            computed = self.compute(matrix, workspace, cancel);
        }

        // Rounding can make a pivot of a semidefinite matrix negative.
        if self.options.is_nonsingular
            && matches!(computed, Err(KernelError::NotPositive { is_zero: false, .. }))
        {
            let values = with_larger_diagonal(matrix);
            computed = self.compute(
                MatrixView::new(matrix.pattern(), &values, matrix.field()),
                workspace,
                cancel,
            );
        }

        let row = match computed.map(|()| self.judge(matrix, &mut workspace.test)) {
            Ok(FactorVerdict::Trusted(condition)) => {
                self.condition = Some(condition);
                return Ok(());
            }
            Ok(FactorVerdict::Singular | FactorVerdict::Unstable) => {
                self.most_cancelled_row(matrix)
            }
            Err(KernelError::NotPositive { node, .. }) => node as usize,
            Err(error) => {
                self.fail_if_fatal(error)?;
                return Err(FactorError::Singular(vec![]).into());
            }
        };
        Err(CholeskyError::NotPositiveDefinite { row })
    }

    /// Returns the row whose pivot is the smallest fraction of its diagonal entry.
    fn most_cancelled_row(&self, matrix: MatrixView) -> usize {
        let rows = matrix.real_rows().expect("a Cholesky factor is real");
        let pivots = self.pivots();
        let fraction = |row: &usize| pivots[*row] / rows.diagonal(*row).unwrap_or(0.0);
        (0..pivots.len()).min_by(|a, b| fraction(a).total_cmp(&fraction(b))).unwrap_or(0)
    }

    fn cholesky_kernel(&self) -> &StaticLu {
        self.static_lu().expect("a Cholesky factor has static pivots")
    }

    /// Returns the unknowns of a Cholesky factor in an order in which `L` is lower triangular.
    pub(crate) fn cholesky_permutation(&self, n: usize) -> Vec<u32> {
        let given = self.cholesky_order.as_ref().and_then(|order| order.permutation(n));
        given.unwrap_or_else(|| {
            self.cholesky_kernel().elimination_order().map(|node| node as u32).collect()
        })
    }

    /// Returns the entry of `D` for each unknown of a Cholesky factor.
    pub(crate) fn pivots(&self) -> Vec<f64> {
        let kernel = self.cholesky_kernel();
        let mut pivots = vec![0.0; kernel.elimination_order().count()];
        let mut unknowns = kernel.elimination_order();
        kernel.for_each_inverse_pivot(|inverse| {
            pivots[unknowns.next().expect("each pivot has an unknown")] = inverse.re.recip();
        });
        pivots
    }

    /// Calls `visit` with the row, the column and the value of each nonzero entry below the unit
    /// diagonal of `L`. Rows and columns have the numbering of `A`.
    pub(crate) fn for_each_lower_entry(&self, mut visit: impl FnMut(usize, usize, f64)) {
        self.cholesky_kernel().for_each_lower_entry(|row, col, value| {
            if value != 0.0 {
                visit(row as usize, col as usize, value);
            }
        });
    }

    /// Overwrites `block` with `L⁻¹ block`, or with `L⁻ᵀ D⁻¹ block` if it is transposed. Its rows have
    /// the numbering of `A`.
    pub(crate) fn solve_lower<const K: usize>(
        &self,
        block: &mut [[f64; K]],
        orientation: Orientation,
        scratch: &mut Vec<f64>,
    ) {
        self.cholesky_kernel().solve_lower(block, orientation, scratch);
    }
}

/// Returns the values of the real `matrix`, with its diagonal enlarged by [`DIAGONAL_SHIFT`].
fn with_larger_diagonal(matrix: MatrixView) -> Vec<f64> {
    let mut values = matrix.values().to_vec();
    for entry in (0..matrix.order()).filter_map(|row| matrix.lists().find(row, row as u32)) {
        values[entry] *= 1.0 + DIAGONAL_SHIFT;
    }
    values
}
