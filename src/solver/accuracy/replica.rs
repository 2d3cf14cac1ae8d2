//! An independent copy of `A` and `b` that applies accepted updates and verifies solutions computed
//! elsewhere. It does not solve, and it shares no state with the solver whose results it checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::sparse::csr::{CsrMatrix, LinearSystem, Rows};
use crate::sparse::kernel::error_free::subtract_products;
use crate::sparse::scatter;
use crate::types::assignments::Assignments;
use crate::types::update::{EditError, EntryIndex, Update};

/// Memory used by a new entry that has not yet been merged into the CSR matrix.
const BYTES_PER_ADDED_ENTRY: u64 = 48;

/// New entries are merged into the CSR matrix once there are more than `(nnz + n) / MERGE_DIVISOR`.
const MERGE_DIVISOR: usize = 16;

/// A copy of `A` (n × n) and `b` for verifying solutions. Clones share their data and copy it on
/// write.
#[derive(Debug, Clone, PartialEq)]
pub struct Replica {
    matrix: Arc<CsrMatrix>,
    /// New entries outside the sparsity pattern of `matrix`.
    added: BTreeMap<(usize, u32), f64>,
    b: Arc<Vec<f64>>,
}

/// Upper bounds on a residual that include all rounding errors. They are infinite if a value
/// overflows or is NaN.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ResidualBounds {
    /// Bound on `‖b − A x‖₂`.
    pub norm: f64,
    /// Bound on `‖b − A x‖₂ / ‖b‖₂`, or on `‖b − A x‖₂` if `b = 0`.
    pub relative: f64,
}

impl From<LinearSystem> for Replica {
    fn from(system: LinearSystem) -> Self {
        let (matrix, b) = system.into_parts();
        Self { matrix: Arc::new(matrix), added: BTreeMap::new(), b: Arc::new(b) }
    }
}

impl Replica {
    /// Estimates the size in bytes of a replica with `order` rows and `entries` stored entries.
    pub fn estimate_bytes(order: usize, entries: usize) -> u64 {
        (order.saturating_add(entries) as u64).saturating_mul(12)
    }

    /// Estimates the heap memory of the replica, including entries that updates have added.
    pub fn memory_bytes(&self) -> u64 {
        Self::estimate_bytes(self.b.len(), self.matrix.nnz())
            + BYTES_PER_ADDED_ENTRY * self.added.len() as u64
    }

    /// Returns the right-hand side `b`, of length n.
    pub fn b(&self) -> &[f64] {
        &self.b
    }

    /// Returns `A`. O(1), or O(nnz) if updates have added entries that must be merged first.
    pub fn matrix(&mut self) -> &CsrMatrix {
        if !self.added.is_empty() {
            self.merge();
        }
        &self.matrix
    }

    /// Applies the edits of an update in order. Each takes amortized logarithmic time.
    ///
    /// # Errors
    /// Fails if an edit is invalid, which means that the replica differs from the system that
    /// accepted the update. Earlier edits are not rolled back.
    pub fn apply(&mut self, update: &Update) -> Result<(), EditError> {
        if update.as_assignments().and_then(|assignments| self.assign(assignments)).is_some() {
            return Ok(());
        }
        let order = self.b.len();
        for edit in update.b().iter() {
            let row = edit.position.row;
            let value = Arc::make_mut(&mut self.b).get_mut(row);
            let value = value.ok_or(EditError::RowOutOfRange { row, order })?;
            *value = edit.apply_to(*value)?;
        }
        for edit in update.entries().iter() {
            let value = self.entry_mut(edit.position)?;
            *value = edit.apply_to(*value)?;
        }
        if self.added.len() > (self.matrix.nnz() + order) / MERGE_DIVISOR {
            self.merge();
        }
        Ok(())
    }

    /// Applies `assignments` to whole arrays, if that is cheaper than searching for each entry and
    /// they add none.
    fn assign(&mut self, assignments: &Assignments) -> Option<()> {
        if assignments.entries().len() <= self.matrix.nnz() / MERGE_DIVISOR {
            return None;
        }
        let b = scatter::onto_b(assignments, &self.b)?;
        let rows = Rows::from_matrix(self.matrix());
        let values = scatter::onto_values(assignments, rows, rows.values())?;
        Arc::make_mut(&mut self.matrix).data_mut().copy_from_slice(&values);
        self.b = Arc::new(b);
        Some(())
    }

    fn entry_mut(&mut self, EntryIndex { row, col }: EntryIndex) -> Result<&mut f64, EditError> {
        let order = self.b.len();
        if row >= order {
            return Err(EditError::RowOutOfRange { row, order });
        }
        if col >= order {
            return Err(EditError::ColOutOfRange { col, order });
        }
        Ok(match self.matrix.nnz_index(row, col) {
            Some(stored) => &mut Arc::make_mut(&mut self.matrix)[stored],
            None => self.added.entry((row, col as u32)).or_default(),
        })
    }

    /// Merges the added entries into the CSR matrix and drops explicit zeros.
    fn merge(&mut self) {
        let order = self.b.len();
        let rows = Rows::from_matrix(&self.matrix);
        let entries = self.matrix.nnz() + self.added.len();
        let mut cols = Vec::with_capacity(entries);
        let mut values = Vec::with_capacity(entries);
        let mut added = std::mem::take(&mut self.added).into_iter().peekable();
        let mut pointers = vec![0];
        let mut row_entries = vec![];
        for row in 0..order {
            row_entries.extend(rows.entries(row));
            while let Some(((_, col), value)) =
                added.next_if(|&((added_row, _), _)| added_row == row)
            {
                row_entries.push((col, value));
            }
            row_entries.sort_by_key(|(col, _)| *col);
            for (col, value) in row_entries.drain(..).filter(|(_, value)| *value != 0.0) {
                cols.push(col);
                values.push(value);
            }
            pointers.push(cols.len() as u32);
        }
        self.matrix = Arc::new(CsrMatrix::new((order, order), pointers, cols, values));
    }

    /// Returns rigorous bounds on the residual of `x`, which must have length n. Costs one product
    /// in twice the working precision, O(nnz). Explicit zeros do not affect any bit of the result.
    ///
    /// Source: Ogita, Rump and Oishi, *Accurate sum and dot product*, SIAM J. Sci. Comput. 2005,
    /// §5.
    pub fn residual_bounds(&mut self, x: &[f64]) -> ResidualBounds {
        assert_eq!(x.len(), self.b.len());
        let b = Arc::clone(&self.b);
        let rows = Rows::from_matrix(self.matrix());
        let row_bound = |(row, b): (usize, &f64)| {
            residual_bound(*b, rows.entries(row).map(|(col, a)| (a, x[col as usize])))
        };
        let residuals: Vec<f64> = b.iter().enumerate().map(row_bound).collect();
        if !residuals.iter().chain(x).all(|value| value.is_finite()) {
            return ResidualBounds { norm: f64::INFINITY, relative: f64::INFINITY };
        }
        let (_, norm) = norm_bounds(&residuals);
        let (b_norm, _) = norm_bounds(&b);
        let relative = if norm == 0.0 || b_norm == 0.0 { norm } else { (norm / b_norm).next_up() };
        ResidualBounds { norm, relative }
    }
}

/// Returns an upper bound on `|b − Σ a x|`.
fn residual_bound(b: f64, terms: impl Iterator<Item = (f64, f64)>) -> f64 {
    let mut count = 0.0;
    let mut magnitude = b.abs();
    let terms = terms.filter(|(a, x)| *a != 0.0 && *x != 0.0).inspect(|(a, x)| {
        count += 1.0;
        magnitude += (a * x).abs();
    });
    let residual = subtract_products(b, terms).abs();
    let gamma = (count + 2.0) * f64::EPSILON;
    residual * (1.0 + 4.0 * f64::EPSILON) + gamma * gamma * magnitude + count * f64::MIN_POSITIVE
}

/// Returns a lower and an upper bound on `‖v‖₂`. The entries must be finite. The bounds are 0 only
/// if `v = 0`.
fn norm_bounds(v: &[f64]) -> (f64, f64) {
    let largest = v.iter().fold(0.0, |largest: f64, value| largest.max(value.abs()));
    if largest == 0.0 {
        return (0.0, 0.0);
    }
    let scaled =
        v.iter().map(|value| value / largest).map(|ratio| ratio * ratio).sum::<f64>().sqrt();
    let slack = (v.len() + 8) as f64 * f64::EPSILON;
    let lower = (scaled * (1.0 - slack) * largest).next_down().max(largest);
    (lower, (scaled * (1.0 + slack) * largest).next_up())
}
