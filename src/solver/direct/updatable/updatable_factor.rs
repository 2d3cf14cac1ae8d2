//! The engine: the factor, `y = L⁻¹ P b`, and what is known of `x`. Changes of `b` and reads; what
//! changes `A` stands in `rank_one`.
//!
//! `x` is worked out where it is asked for, from the root down to the entry, and kept until something
//! changes. Rows are those of `A` outside and positions of the elimination inside.

use super::error::{FactorUpdateError, FactorizationError};
use super::numeric::NumericFactor;
use super::plan::FactorUpdatePlan;
use super::substitution::{self, BackSubstitution};
use super::symbolic::SymbolicFactor;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;

/// Keeps `A x = b` solvable entry by entry while `A` and `b` change.
///
/// Every result is exact up to rounding: there is no tolerance. Memory is the plan's forecast.
#[derive(Debug)]
pub struct UpdatableFactor {
    pub(super) structure: SymbolicFactor,
    pub(super) factor: NumericFactor,
    /// `L⁻¹ P b`, plus the corrections of [`refine`](Self::refine).
    pub(super) y: Vec<f64>,
    /// `P x` where `stamps` says so.
    pub(super) x: Vec<f64>,
    stamps: Vec<u32>,
    stamp: u32,
    /// Zero between calls.
    pub(super) u: Vec<f64>,
    pub(super) v: Vec<f64>,
    pub(super) undo: super::undo::UndoLog,
    /// First columns of the runs on a path that is being read.
    path_stack: Vec<u32>,
    pub(super) estimated_error: f64,
}

/// One entry of `x`.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg(test)]
pub struct SolutionEntry {
    pub value: f64,
    /// Entries of the factor that were read.
    pub touched_entries: u64,
}

impl UpdatableFactor {
    /// Factorises `A` on the plan and works `b` in. Costs the plan's flops, then about four passes over
    /// the factor, which measure it on a known solution.
    ///
    /// # Errors
    /// [`FactorizationError::VanishingPivot`] where elimination without pivoting breaks down,
    /// [`Inaccurate`](FactorizationError::Inaccurate) where its result does not represent `A`,
    /// [`OutsideFill`](FactorizationError::OutsideFill) and [`DimensionMismatch`](FactorizationError::DimensionMismatch) where the
    /// plan is that of another matrix.
    #[cfg(test)]
    pub fn factorize(
        plan: FactorUpdatePlan,
        rows: Rows,
        rhs: &[f64],
    ) -> Result<Self, FactorizationError> {
        Self::factorize_cancellable(plan, rows, rhs, &CancelToken::new())
    }

    /// As [`factor`](Self::factor), and looks at `unwanted` before every run of columns.
    ///
    /// # Errors
    /// Those, and [`FactorizationError::Cancelled`].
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
            factor: NumericFactor::compute(&structure, rows, cancel)?,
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

    /// n.
    pub fn order(&self) -> usize {
        self.structure.count()
    }

    /// Factorises a changed `A` on the same structure. Takes the forecast's peak for a moment.
    ///
    /// # Errors
    /// As [`factor`](Self::factor); the engine then keeps the factor, `b` and `x` that it had.
    #[cfg(test)]
    pub fn refactorize(&mut self, rows: Rows, rhs: &[f64]) -> Result<(), FactorizationError> {
        self.refactorize_cancellable(rows, rhs, &CancelToken::new())
    }

    /// As [`refactorize`](Self::refactorize), and looks at `unwanted` before every run of columns.
    ///
    /// # Errors
    /// Those, and [`FactorizationError::Cancelled`].
    pub fn refactorize_cancellable(
        &mut self,
        rows: Rows,
        rhs: &[f64],
        cancel: &CancelToken,
    ) -> Result<(), FactorizationError> {
        self.check_order(rhs.len())?;
        let fresh = NumericFactor::compute(&self.structure, rows, cancel)?;
        let previous = std::mem::replace(&mut self.factor, fresh);
        if let Err(error) = self.check_on_known_solution(rows) {
            self.factor = previous;
            return Err(error);
        }
        self.estimated_error = 0.0;
        self.replace_rhs(rhs)
    }

    /// Another `b`, all of it. One pass over `L`.
    ///
    /// # Errors
    /// [`FactorizationError::DimensionMismatch`].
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

    /// `bᵢ += delta`. Returns the entries touched, those of the path of `row`.
    ///
    /// # Errors
    /// [`FactorUpdateError::OutOfBounds`], [`NotFinite`](FactorUpdateError::NotFinite), and
    /// [`Overflow`](FactorUpdateError::Overflow) where `y` would leave the range of numbers.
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

    /// `y += u` along a path, unless a sum is not finite; leaves numbers in `u`.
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

    /// `xᵢ`, by backward substitution from the root; only what no earlier read has worked out since the
    /// last change. Equal states give equal bits, whatever was read before.
    ///
    /// # Errors
    /// [`FactorUpdateError::OutOfBounds`]; [`Overflow`](FactorUpdateError::Overflow) where `xᵢ` is outside the
    /// range of numbers.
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
        let NumericFactor { upper: values, inverse_pivots, .. } = factor;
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

    /// All of `x`, by one pass over `M`.
    ///
    /// # Errors
    /// [`FactorUpdateError::Overflow`] where an entry is outside the range of numbers; `solution` is then
    /// not to be used.
    ///
    /// # Panics
    /// Unless `solution` has length n.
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

    /// Works out every entry of `x`.
    pub(super) fn solve_all(&mut self) {
        let Self { structure, factor, y, x, .. } = self;
        let NumericFactor { upper: values, inverse_pivots, .. } = factor;
        let backward = BackSubstitution { structure, values, inverse_pivots, y };
        let mut end = structure.count();
        while end > 0 {
            let first = structure.supernode_start(end - 1);
            backward.solve_supernode(x, first);
            end = first;
        }
        self.stamps.fill(self.stamp);
    }

    /// Nothing of `x` is known any more.
    pub(super) fn invalidate_solution(&mut self) {
        self.stamp = self.stamp.wrapping_add(1);
        if self.stamp == 0 {
            self.stamps.fill(0);
            self.stamp = 1;
        }
    }

    /// The position of a row of an entry that is named by a caller.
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

    /// Pivots below zero: for symmetric `A` its negative eigenvalues, by Sylvester's law.
    pub fn negative_pivots(&self) -> usize {
        self.factor.pivots.iter().filter(|pivot| **pivot < 0.0).count()
    }

    /// An estimate of the relative error that changes of `A` since the last factorisation have left in
    /// the factor: each adds the rounding of its worst pivot.
    pub fn estimated_error(&self) -> f64 {
        self.estimated_error
    }

    /// Bytes held.
    pub fn memory_bytes(&self) -> u64 {
        let vectors = 8 * (self.y.len() + self.x.len() + self.u.len() + self.v.len());
        let factor = 8 * (2 * self.factor.lower.len() + 2 * self.factor.pivots.len());
        let rest = 4 * (self.stamps.len() + self.path_stack.capacity());
        self.structure.memory_bytes() + self.undo.memory_bytes() + (vectors + factor + rest) as u64
    }
}
