//! [`Demand`]: what a factor is worth to the caller of the cache.

use crate::direct::EliminationOrder;
use crate::factorization::options::Refine;
use crate::sparse::view::{Field, MatrixView};

#[derive(Debug, Clone, Copy)]
pub(super) enum Demand<'a> {
    /// Only a factor will do.
    Factor,
    /// Only a Cholesky factor in this order will do.
    Cholesky(&'a EliminationOrder),
    /// As much as iterating for this many right-hand sides, and for those of earlier calls.
    Solves(f64),
    /// This much work.
    Work(f64),
}

impl<'a> Demand<'a> {
    /// Returns the demand of a solve whose right-hand sides have `len` entries in all.
    pub(super) fn of_solve(matrix: MatrixView, len: usize, refine: Refine) -> Self {
        // Only a factor gives the accuracy of extended precision.
        if matrix.field() == Field::Complex || refine == Refine::Extra {
            return Self::Factor;
        }
        Self::Solves(len.checked_div(matrix.order()).unwrap_or(0).max(1) as f64)
    }

    /// Returns the number of right-hand sides that a factor would spare an iteration.
    pub(super) fn solves(self) -> f64 {
        match self {
            Self::Factor | Self::Cholesky(_) => f64::INFINITY,
            Self::Solves(count) => count,
            Self::Work(_) => 0.0,
        }
    }

    pub(super) fn work(self) -> Option<f64> {
        if let Self::Work(work) = self { Some(work) } else { None }
    }

    pub(super) fn cholesky_order(self) -> Option<&'a EliminationOrder> {
        if let Self::Cholesky(order) = self { Some(order) } else { None }
    }
}
