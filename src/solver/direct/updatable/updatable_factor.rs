//! [`UpdatableFactor`]: the factor, `y = L⁻¹ P b` and a cache of `x`. This module handles updates of `b` and reads of `x`; updates of `A` are in `rank_one`.
//!
//! `x` is computed lazily, from the root down to the requested entry, and cached until the next
//! update. The public methods take row indices of `A`, whereas the internal vectors are in
//! elimination order.

use super::error::{FactorUpdateError, FactorizationError};
use super::numeric::NumericFactor;
use super::placement::Placement;
use super::plan::FactorUpdatePlan;
use super::substitution::{self, BackSubstitution};
use super::symbolic::SymbolicFactor;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;

/// A factorization of `A` that supports updates of single entries of `A` and `b`.
///
/// Results are exact up to rounding, so there is no tolerance. Memory use is as predicted by the
/// plan.
#[derive(Debug)]
pub struct UpdatableFactor {
    pub(super) structure: SymbolicFactor,
    pub(super) factor: NumericFactor,
    /// Empty until the first refactorization.
    placement: Placement,
    /// The forward substitution result `L⁻¹ P b`, plus any corrections from iterative refinement.
    /// Back substitution turns it into `x`.
    pub(super) y: Vec<f64>,
    /// The cached solution in elimination order, `P x`. Entry `k` is up to date if
    /// `stamps[k] == stamp`.
    pub(super) x: Vec<f64>,
    stamps: Vec<u32>,
    stamp: u32,
    /// Work vector. Together with `v`, it holds a rank-one update `u vᵀ`. Both are all zero between
    /// calls.
    pub(super) u: Vec<f64>,
    pub(super) v: Vec<f64>,
    pub(super) undo: super::undo::UndoLog,
    /// Scratch stack for reading one entry of `x`: the first column of each supernode on its
    /// elimination tree path that still needs back substitution.
    path_stack: Vec<u32>,
    pub(super) estimated_error: f64,
}

/// One entry of `x` computed from the factorization, with the number of factor entries that were
/// read to compute it.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg(test)]
pub struct SolutionEntry {
    pub value: f64,
    /// Number of entries of the triangular factor that back substitution read to compute one entry
    /// of `x`.
    pub touched_entries: u64,
}

impl UpdatableFactor {
    /// Factorizes `A` according to `plan` and sets the right-hand side, like
    /// [`factorize_cancellable`](Self::factorize_cancellable) but without cancellation.
    #[cfg(test)]
    pub fn factorize(
        plan: FactorUpdatePlan,
        rows: Rows,
        rhs: &[f64],
    ) -> Result<Self, FactorizationError> {
        Self::factorize_cancellable(plan, rows, rhs, &CancelToken::new())
    }

    /// Factorizes `A` according to `plan` and sets the right-hand side, checking `cancel` before
    /// each supernode.
    ///
    /// Costs the operations predicted by the plan, plus about four passes over the factor to verify
    /// it on a known solution.
    ///
    /// # Errors
    /// - [`FactorizationError::VanishingPivot`] if elimination without pivoting breaks down.
    /// - [`Inaccurate`](FactorizationError::Inaccurate) if the backward error of the factor is too
    ///   large.
    /// - [`OutsideFill`](FactorizationError::OutsideFill) or
    ///   [`DimensionMismatch`](FactorizationError::DimensionMismatch) if the plan does not match
    ///   the system.
    /// - [`Cancelled`](FactorizationError::Cancelled) if `cancel` is triggered.
    pub fn factorize_cancellable(
        plan: FactorUpdatePlan,
        rows: Rows,
        rhs: &[f64],
        cancel: &CancelToken,
    ) -> Result<Self, FactorizationError> {
        let forecast = plan.forecast();
        let structure = plan.structure;
        let n = structure.count();
        let mut updatable = Self {
            factor: NumericFactor::compute(&structure, &mut Placement::default(), rows, cancel)?,
            placement: Placement::default(),
            structure,
            y: vec![0.0; n],
            x: vec![0.0; n],
            stamps: vec![0; n],
            stamp: 0,
            u: vec![0.0; n],
            v: vec![0.0; n],
            undo: super::undo::UndoLog::new(&forecast),
            path_stack: Vec::with_capacity(forecast.max_path_columns),
            estimated_error: 0.0,
        };
        updatable.check_on_known_solution(rows)?;
        updatable.replace_rhs(rhs)?;
        Ok(updatable)
    }

    /// Returns n, the number of unknowns.
    pub fn order(&self) -> usize {
        self.structure.count()
    }

    /// Recomputes the factor's values for an updated `A`, like
    /// [`refactorize_cancellable`](Self::refactorize_cancellable) but without cancellation.
    #[cfg(test)]
    pub fn refactorize(&mut self, rows: Rows, rhs: &[f64]) -> Result<(), FactorizationError> {
        self.refactorize_cancellable(rows, rhs, &CancelToken::new())
    }

    /// Factorizes an updated `A` with the existing symbolic factor. Memory use temporarily rises to
    /// the predicted peak. The new factor is not verified on a known solution, so the caller must
    /// check the residuals of its solves.
    ///
    /// # Errors
    /// Fails like [`factorize_cancellable`](Self::factorize_cancellable), leaving the factor, `b`
    /// and `x` unchanged.
    pub fn refactorize_cancellable(
        &mut self,
        rows: Rows,
        rhs: &[f64],
        cancel: &CancelToken,
    ) -> Result<(), FactorizationError> {
        self.check_order(rhs.len())?;
        self.factor = NumericFactor::compute(&self.structure, &mut self.placement, rows, cancel)?;
        self.estimated_error = 0.0;
        self.replace_rhs(rhs)
    }

    /// Replaces all of `b`. Costs one pass over `L`.
    ///
    /// # Errors
    /// Returns [`FactorizationError::DimensionMismatch`] unless `rhs` has length n.
    pub fn replace_rhs(&mut self, rhs: &[f64]) -> Result<(), FactorizationError> {
        self.check_order(rhs.len())?;
        for (y, &row) in self.y.iter_mut().zip(&self.structure.order) {
            *y = rhs[row as usize];
        }
        substitution::forward_all(&self.structure, &self.factor.lower, &mut self.y);
        self.invalidate_solution();
        Ok(())
    }

    fn check_order(&self, found: usize) -> Result<(), FactorizationError> {
        let expected = self.order();
        if found == expected {
            Ok(())
        } else {
            Err(FactorizationError::DimensionMismatch { expected, found })
        }
    }

    /// Adds `delta` to `b[row]`. Returns the number of factor entries touched, which are those on
    /// the elimination tree path from `row`.
    ///
    /// # Errors
    /// Returns [`FactorUpdateError::OutOfBounds`] or [`NotFinite`](FactorUpdateError::NotFinite)
    /// for invalid arguments, and [`Overflow`](FactorUpdateError::Overflow) if the forward
    /// substitution would overflow.
    pub fn update_rhs(&mut self, row: usize, delta: f64) -> Result<u64, FactorUpdateError> {
        let column = self.checked_position(row, row)?;
        if !delta.is_finite() {
            return Err(FactorUpdateError::NotFinite { found: delta });
        }
        self.u[column] = delta;
        substitution::forward(&self.structure, &self.factor.lower, &mut self.u, column);
        let is_finite = self.add_to_y(column);
        for segment in self.structure.path(column) {
            self.u[segment].fill(0.0);
        }
        if !is_finite {
            return Err(FactorUpdateError::Overflow { row });
        }
        self.invalidate_solution();
        Ok(u64::from(self.structure.path_entries[column]))
    }

    /// Adds `u` to the forward substitution result `y` along the elimination tree path from
    /// `column`, clobbering `u`. If any sum is not finite, restores `y` and returns `false`.
    fn add_to_y(&mut self, column: usize) -> bool {
        let mut is_finite = true;
        for segment in self.structure.path(column) {
            for (y, u) in self.y[segment.clone()].iter_mut().zip(&mut self.u[segment]) {
                let sum = *y + *u;
                is_finite &= sum.is_finite();
                *u = std::mem::replace(y, sum);
            }
        }
        if !is_finite {
            for segment in self.structure.path(column) {
                self.y[segment.clone()].copy_from_slice(&self.u[segment]);
            }
        }
        is_finite
    }

    /// Returns `x[row]` by back substitution from the root, reusing entries computed since the last
    /// update. The result does not depend on earlier reads.
    ///
    /// # Errors
    /// Returns [`FactorUpdateError::OutOfBounds`] for an invalid `row`, and
    /// [`Overflow`](FactorUpdateError::Overflow) if the value is not finite.
    #[cfg(test)]
    pub fn read(&mut self, row: usize) -> Result<SolutionEntry, FactorUpdateError> {
        let column = self.checked_position(row, row)?;
        let mut touched_entries = u64::from(self.structure.path_entries[column]);
        self.path_stack.clear();
        for segment in self.structure.path(column) {
            if self.stamps[segment.start] == self.stamp {
                touched_entries -= u64::from(self.structure.path_entries[segment.start]);
                break;
            }
            self.path_stack.push(segment.start as u32);
        }
        let Self { structure, factor, y, x, stamps, .. } = self;
        let (values, inverse_pivots) = (factor.upper_values(), &factor.inverse_pivots);
        let backward = BackSubstitution { structure, values, inverse_pivots, y };
        for &first in self.path_stack.iter().rev() {
            backward.solve_supernode(x, first as usize);
            let last = structure.columns[first as usize].last as usize;
            stamps[first as usize..=last].fill(self.stamp);
        }
        let value = self.x[column];
        if !value.is_finite() {
            return Err(FactorUpdateError::Overflow { row });
        }
        Ok(SolutionEntry { value, touched_entries })
    }

    /// Writes all of `x` to `solution`. Costs one back substitution.
    ///
    /// # Errors
    /// Returns [`FactorUpdateError::Overflow`] if an entry is not finite. The contents of
    /// `solution` are then unspecified.
    ///
    /// # Panics
    /// Panics unless `solution` has length n.
    pub fn solution(&mut self, solution: &mut [f64]) -> Result<(), FactorUpdateError> {
        assert!(solution.len() == self.order());
        self.solve_all();
        for (value, &row) in self.x.iter().zip(&self.structure.order) {
            if !value.is_finite() {
                return Err(FactorUpdateError::Overflow { row: row as usize });
            }
            solution[row as usize] = *value;
        }
        Ok(())
    }

    /// Computes and caches every entry of `x`.
    pub(super) fn solve_all(&mut self) {
        let Self { structure, factor, y, x, .. } = self;
        let (values, inverse_pivots) = (factor.upper_values(), &factor.inverse_pivots);
        let backward = BackSubstitution { structure, values, inverse_pivots, y };
        let mut end = structure.count();
        while end > 0 {
            let first = structure.supernode_start(end - 1);
            backward.solve_supernode(x, first);
            end = first;
        }
        self.stamps.fill(self.stamp);
    }

    /// Invalidates the cached entries of `x`.
    pub(super) fn invalidate_solution(&mut self) {
        self.stamp = self.stamp.wrapping_add(1);
        if self.stamp == 0 {
            self.stamps.fill(0);
            self.stamp = 1;
        }
    }

    /// Checks that (`row`, `col`) is within the matrix and returns the position of `row` in the
    /// elimination order.
    pub(super) fn checked_position(
        &self,
        row: usize,
        col: usize,
    ) -> Result<usize, FactorUpdateError> {
        let order = self.order();
        if row >= order || col >= order {
            return Err(FactorUpdateError::OutOfBounds { row, col, order });
        }
        Ok(self.structure.position[row] as usize)
    }

    /// Counts the negative pivots. If `A` is symmetric, this is its number of negative eigenvalues,
    /// by Sylvester's law of inertia.
    pub fn negative_pivots(&self) -> usize {
        self.factor.pivots.iter().filter(|pivot| **pivot < 0.0).count()
    }

    /// Returns the estimated relative error that updates of `A` have accumulated in the factor
    /// since the last factorization. Each update adds the rounding error of its worst pivot.
    pub fn estimated_error(&self) -> f64 {
        self.estimated_error
    }

    pub fn memory_bytes(&self) -> u64 {
        let vectors = 8 * (self.y.len() + self.x.len() + self.u.len() + self.v.len());
        let factor = 8 * (2 * self.factor.lower.len() + 2 * self.factor.pivots.len());
        let rest = 4 * (self.stamps.len() + self.path_stack.capacity());
        self.structure.memory_bytes()
            + self.placement.memory_bytes()
            + self.undo.memory_bytes()
            + (vectors + factor + rest) as u64
    }
}
