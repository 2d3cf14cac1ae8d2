//! Local repair of a scaling vector `v` after updates of `A`. Relaxes `⟨A⟩ v = target` one row (one
//! "push") at a time, starting at the rows that fell below their target. `⟨A⟩` is the comparison
//! matrix, and the target is the value of `⟨A⟩ v` when `v` was verified. Requires column access to
//! `A`.

use std::collections::VecDeque;

use crate::bounds::rounding::{add_up, mul_up, sub_down};
use crate::bounds::scaling_vector::ScalingVector;
use crate::sparse::system::Rows;

/// The cost of repairing a scaling vector `v` after `A` changed: how many times an entry of `v` was
/// raised, and how many matrix entries were read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepairStats {
    pub pushes: u64,
    pub touched_entries: u64,
}

/// Why a repair did not finish. The scaling vector retains its partial progress: its bounds are
/// still correct, and it still records which rows are violated.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum RepairError {
    /// The work limit was reached, either because `A` is no longer an H-matrix or because the
    /// repair is not local. The caller should search from scratch.
    #[error(
        "scaling vector repair reached its work limit ({touched_entries} of {max_entries} entries \
         read; rows still violated: {violated_rows}); falling back to a full search"
    )]
    OverBudget { touched_entries: u64, max_entries: u64, violated_rows: usize },
    #[error(
        "cannot repair the scaling vector: diagonal entry {row} is 0; the solver recovers \
         automatically, so no action is needed"
    )]
    ZeroDiagonal { row: usize },
    #[error("entry {row} of the scaling vector overflows; falling back to a full search")]
    Overflow { row: usize },
}

impl ScalingVector {
    /// Returns the rows in which `w = ⟨A⟩ v` has fallen below half of its value at verification.
    /// O(n).
    pub fn rows_to_repair(&self) -> Vec<u32> {
        let rows = 0..self.order() as u32;
        rows.filter(|&row| self.needs_repair(row as usize)).collect()
    }

    /// Increases the scaling vector `v` until `w = ⟨A⟩ v` is at least half of its target (its value
    /// at verification) in every affected row. Each step, or push, adds `(target_i − w_i) / |a_ii|`
    /// to `v_i`, which lowers `w_k` by `|a_ki|` times that amount in the other rows `k` of column
    /// `i`.
    ///
    /// `columns` is the current `Aᵀ` in CSR form. `start_rows` are the rows to repair; rows that
    /// fall short as a result are repaired too. If `A` is still an H-matrix, the pushes terminate
    /// in any order. `max_entries` is a hard limit on the entries read. `v` never decreases.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub fn repair(
        &mut self,
        columns: Rows,
        start_rows: &[u32],
        max_entries: u64,
    ) -> Result<RepairStats, RepairError> {
        let mut queue: VecDeque<u32> = start_rows.iter().copied().collect();
        let mut stats = RepairStats::default();
        while let Some(row) = queue.pop_front() {
            let row = row as usize;
            if !self.needs_repair(row) {
                continue;
            }
            let entries = columns.cols(row).len() as u64;
            if stats.touched_entries + entries > max_entries {
                return Err(RepairError::OverBudget {
                    touched_entries: stats.touched_entries,
                    max_entries,
                    violated_rows: self.violated_rows(),
                });
            }
            self.push(columns, row, &mut queue)?;
            stats.pushes += 1;
            stats.touched_entries += entries;
        }
        Ok(stats)
    }

    fn needs_repair(&self, row: usize) -> bool {
        self.w()[row] < 0.5 * self.target(row)
    }

    fn push(
        &mut self,
        columns: Rows,
        row: usize,
        queue: &mut VecDeque<u32>,
    ) -> Result<(), RepairError> {
        let diagonal = columns.diagonal(row).unwrap_or(0.0).abs();
        if diagonal == 0.0 {
            return Err(RepairError::ZeroDiagonal { row });
        }
        let old = self.v()[row];
        let new = old + (self.target(row) - self.w()[row]) / diagonal;
        if !new.is_finite() {
            return Err(RepairError::Overflow { row });
        }
        // Bounds on the exact increase of the stored `v`.
        let (min_growth, max_growth) = ((new - old).next_down().max(0.0), add_up(new, -old));
        self.set_v(row, new);
        let (rows, values) = columns.row(row);
        for (&k, value) in rows.iter().zip(values) {
            let k = k as usize;
            let decrease = match k == row {
                true => -(value.abs() * min_growth).next_down(),
                false => mul_up(value.abs(), max_growth),
            };
            let needed_repair = self.needs_repair(k);
            self.set_w(k, sub_down(self.w()[k], decrease));
            if self.needs_repair(k) && (k == row || !needed_repair) {
                queue.push_back(k as u32);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounds::search::{SearchLimits, find};
    use crate::gallery;
    use crate::sparse::system::LinearSystem;

    /// Sets a stored entry of `A` and updates the scaling vector accordingly.
    fn set_entry(
        system: LinearSystem,
        scaling: &mut ScalingVector,
        position: (usize, usize),
        value: f64,
    ) -> LinearSystem {
        let (mut matrix, rhs) = system.into_parts();
        let entry = matrix.get_mut(position.0, position.1).unwrap();
        scaling.update_entry(position.0, position.1, *entry, value);
        *entry = value;
        LinearSystem::new(matrix, rhs).unwrap()
    }

    fn assert_valid(system: &LinearSystem, scaling: &ScalingVector) {
        let fresh = ScalingVector::verify(system.rows(), scaling.v().to_vec());
        let fresh = fresh.expect("the scaling vector is still valid");
        for (row, (tracked, fresh)) in scaling.w().iter().zip(fresh.w()).enumerate() {
            assert!(
                (tracked - fresh).abs() <= 1e-9 * fresh.abs(),
                "row {row}: {tracked:e}, {fresh:e}"
            );
        }
    }

    #[test]
    fn repairs_violated_row_locally() {
        let system = gallery::diagonally_dominant(2_000, 10_000, 3).unwrap();
        let mut scaling = find(system.rows(), SearchLimits::default()).unwrap();
        let row = (0..2_000).find(|&row| system.rows().cols(row).len() > 3).unwrap();
        let diagonal = system.rows().diagonal(row).unwrap();
        // A diagonal below the off-diagonal sum: the row is no longer dominant, but `A` is still an
        // H-matrix.
        let too_small = 0.9 * (diagonal - scaling.w()[row]);
        let system = set_entry(system, &mut scaling, (row, row), too_small);
        assert!(!scaling.is_valid());
        let transposed = system.transposed();
        let stats = scaling.repair(Rows::from_matrix(&transposed), &[row as u32], 100_000).unwrap();
        assert!(scaling.is_valid() && stats.pushes < 500, "{stats:?}");
        assert_valid(&system, &scaling);
        assert!(scaling.rows_to_repair().is_empty());
    }

    #[test]
    fn repair_of_non_h_matrix_exhausts_budget() {
        let system = gallery::poisson_2d(10, 1).unwrap();
        let mut scaling = find(system.rows(), SearchLimits::default()).unwrap();
        let system = set_entry(system, &mut scaling, (44, 44), 0.5);
        let transposed = system.transposed();
        let error = scaling.repair(Rows::from_matrix(&transposed), &[44], 5_000).unwrap_err();
        assert!(matches!(error, RepairError::OverBudget { touched_entries: ..=5_000, .. }));
        assert!(!scaling.is_valid());
        let system = set_entry(system, &mut scaling, (44, 44), 0.0);
        let transposed = system.transposed();
        let error = scaling.repair(Rows::from_matrix(&transposed), &[44], 5_000).unwrap_err();
        assert_eq!(error, RepairError::ZeroDiagonal { row: 44 });
    }

    #[test]
    fn repairs_one_by_one_matrix() {
        let arrays = crate::sparse::system::MatrixArrays::Dense { values: vec![4.0] };
        let system = LinearSystem::assemble(1, 1, arrays, vec![1.0]).unwrap();
        let mut scaling = find(system.rows(), SearchLimits::default()).unwrap();
        let system = set_entry(system, &mut scaling, (0, 0), -1e-3);
        assert_eq!(scaling.rows_to_repair(), [0]);
        scaling.repair(system.rows(), &[0], 10).unwrap();
        assert_valid(&system, &scaling);
    }
}
