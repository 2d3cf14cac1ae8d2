//! The smoothed prolongator, which interpolates from a coarse level to the next finer one: a
//! tentative prolongator followed by one damped Jacobi step.

use super::aggregation::Aggregates;
use super::blocks::{BlockedRows, NONE};
use super::budget::MemoryBudget;
use super::error::AmgError;
use super::level_matrix::{LevelMatrix, SparseRows};
use crate::sparse::huge_pages;
use crate::sparse::kernel::larger;

/// Damping factor of the Jacobi step that smooths the multigrid prolongator, before division by the
/// spectral radius.
const DAMPING: f64 = 4.0 / 3.0;

/// Lower bound on the filtered diagonal that a row's smoothing divides by. Rows with many weak
/// entries, such as hubs, are thus smoothed less; smoothing them fully would fill in the coarse
/// matrix.
const MIN_FILTERED_DIAGONAL: f64 = 0.3;

/// A transfer operator `P` (fine rows × coarse rows) stored by columns: row `j` of `rows` is column
/// `j` of `P`. The rows of `P` are too short and irregular to traverse quickly.
#[derive(Debug, Clone, Default)]
pub(super) struct Transfer {
    pub rows: SparseRows,
    /// Number of unknowns on the finer of the two multigrid levels that this transfer operator
    /// connects.
    pub fine_rows: usize,
}

/// The unsmoothed prolongator `T`, and the near-null-space vector of the coarse level.
#[derive(Debug)]
struct TentativeProlongator {
    /// Entry `i` of the fine level's near-null-space vector, divided by that vector's norm on the
    /// aggregate of row `i`, or 0 if the row has no aggregate. Length n.
    values: Vec<f32>,
    /// The norm of the fine level's near-null-space vector on each aggregate.
    coarse: Vec<f64>,
}

impl Transfer {
    /// Converts the multigrid transfer matrix `P` from storage by rows to storage by columns.
    pub(crate) fn from_rows(by_rows: &SparseRows, coarse_rows: usize) -> Self {
        Self { rows: by_rows.transposed(coarse_rows), fine_rows: by_rows.row_count() }
    }

    /// Multiplies column `j` of the multigrid transfer matrix `P` by `scale[j]`, to match the
    /// scaling of the coarse level.
    pub(crate) fn scale_columns(&mut self, scale: &[f64]) {
        for (j, scale) in scale.iter().enumerate() {
            let range = self.rows.pointers[j] as usize..self.rows.pointers[j + 1] as usize;
            for value in &mut self.rows.values[range] {
                *value = (f64::from(*value) * scale) as f32;
            }
        }
    }
}

impl SparseRows {
    /// Returns the smoothed prolongator `P = (I − Ω D_F⁻¹ A_F) T` and the near-null-space vector of
    /// the coarse level.
    ///
    /// The tentative prolongator `T` holds `v`, the near-null-space vector of this level,
    /// normalized on each aggregate. The filtered matrix `A_F` has its weak entries lumped into its
    /// diagonal `D_F`, so that `A_F v = A v`. `Ωᵢᵢ` is 4/3 divided by the larger of 2 and the
    /// weight of row `i`. By Gershgorin's theorem, weighted with `v`, no eigenvalue of
    /// `Ω D_F⁻¹ A_F` then exceeds 4/3, whatever the signs of the entries.
    ///
    /// # Errors
    /// Returns [`AmgError::OutOfMemoryBudget`] if the prolongator does not fit.
    pub(crate) fn smoothed_prolongator(
        matrix: &LevelMatrix,
        aggregates: &Aggregates,
        v: &[f64],
        thresholds: &[f32],
        budget: &MemoryBudget,
    ) -> Result<(Self, Vec<f64>), AmgError> {
        let n = matrix.rows();
        let bytes = 4 * n as u64;
        budget.reserve(bytes + 16 * aggregates.count as u64)?;
        let tentative = TentativeProlongator::new(aggregates, v);
        let aggregate_of = &aggregates.by_row;

        let blocks = BlockedRows::<f32>::compute(
            n,
            aggregates.count,
            budget,
            |row| matrix.row_entries(row),
            |row, sum| {
                let smoothing = RowSmoothing::new(matrix, row, v, thresholds[row]);
                let factor = smoothing.factor as f32;
                if aggregate_of[row] != NONE {
                    let diagonal_weight = (1.0 - smoothing.factor * smoothing.diagonal) as f32;
                    sum.add(aggregate_of[row], diagonal_weight * tentative.values[row]);
                }
                for (cols, values) in [matrix.lower.row(row), matrix.upper.row(row)] {
                    for (&col, &value) in cols.iter().zip(values) {
                        let aggregate = aggregate_of[col as usize];
                        let is_strong = is_strong(value, v[row], v[col as usize], thresholds[row]);
                        if is_strong && aggregate != NONE {
                            sum.add(aggregate, -factor * value * tentative.values[col as usize]);
                        }
                    }
                }
            },
            |_| Ok(()),
        )?;

        let prolongation = Self::from_blocks(n, &blocks, budget)?;
        budget.release(blocks.bytes() + bytes + 8 * aggregates.count as u64);
        Ok((prolongation, tentative.coarse))
    }

    fn from_blocks(
        n: usize,
        blocks: &BlockedRows<f32>,
        budget: &MemoryBudget,
    ) -> Result<Self, AmgError> {
        let entries = blocks.entries();
        budget.reserve(Self::bytes(n, entries))?;
        let mut pointers = Vec::with_capacity(n + 1);
        let mut cols = huge_pages::with_capacity(entries);
        let mut values = huge_pages::with_capacity(entries);
        pointers.push(0);
        for block in blocks.iter() {
            let start = cols.len() as u32;
            pointers.extend(block.pointers[1..].iter().map(|end| start + end));
            cols.extend_from_slice(&block.cols);
            values.extend_from_slice(&block.values);
        }
        Ok(Self { pointers, cols, values })
    }
}

impl TentativeProlongator {
    fn new(aggregates: &Aggregates, v: &[f64]) -> Self {
        // Each aggregate is scaled by its largest entry, so that the squares neither overflow nor
        // underflow.
        let mut largest = vec![0.0_f64; aggregates.count];
        let mut coarse = vec![0.0_f64; aggregates.count];
        let members = || std::iter::zip(&aggregates.by_row, v).filter(|(id, _)| **id != NONE);
        for (&id, &v) in members() {
            largest[id as usize] = largest[id as usize].max(v);
        }
        for (&id, &v) in members() {
            coarse[id as usize] += (v / largest[id as usize]).powi(2);
        }
        for (norm, largest) in coarse.iter_mut().zip(largest) {
            *norm = largest * norm.sqrt();
        }
        let value = |(&id, &v): (&u32, &f64)| match id {
            NONE => 0.0,
            id => (v / coarse[id as usize]) as f32,
        };
        let values = std::iter::zip(&aggregates.by_row, v).map(value).collect();
        Self { values, coarse }
    }
}

/// The coefficients for smoothing row `i` of the tentative prolongator `T`:
/// `Tᵢ − factor (diagonal Tᵢ + Σ aᵢⱼ Tⱼ)`, summed over the strong entries `aᵢⱼ`.
#[derive(Debug, Clone, Copy)]
struct RowSmoothing {
    /// The row's diagonal entry after its weak off-diagonal entries have been added (lumped) to it,
    /// for smoothing the multigrid prolongator.
    diagonal: f64,
    factor: f64,
}

impl RowSmoothing {
    #[inline(always)]
    fn new(matrix: &LevelMatrix, row: usize, v: &[f64], threshold: f32) -> Self {
        let mut weak_sum = 0.0;
        let mut strong_weight = 0.0;
        matrix.off_diagonal(row).for_each(|(col, value)| {
            let weighted = f64::from(value) * v[col as usize];
            if is_strong(value, v[row], v[col as usize], threshold) {
                strong_weight += weighted.abs();
            } else {
                weak_sum += weighted;
            }
        });
        let inverse = v[row].recip();
        let diagonal = 1.0 + weak_sum * inverse;
        let weight = diagonal.abs() + strong_weight * inverse;
        Self {
            diagonal,
            factor: DAMPING / larger(weight, 2.0 * larger(diagonal, MIN_FILTERED_DIAGONAL)),
        }
    }
}

/// Returns whether an entry is used in smoothing its row. It must be strong relative to both
/// diagonal entries, or to that of its own row alone, as for a poor conductor next to a good one.
/// `v_row` and `v_col` are entries of the near-null-space vector, which in the scaled variables is
/// the square root of the diagonal.
#[inline(always)]
fn is_strong(value: f32, v_row: f64, v_col: f64, threshold: f32) -> bool {
    f64::from(value.abs()) * larger(v_col, v_row) > f64::from(threshold) * v_row
}
