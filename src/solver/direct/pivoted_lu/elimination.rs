//! The left-looking elimination that chooses the pivots. A *panel* of `W` columns is eliminated
//! together, one column per SIMD lane, so that each earlier column of `L` is read once per panel.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::{Columns, Factors, PivotedLu, invert};
use crate::direct::KernelError;
use crate::direct::determinant::Scaling;
use crate::direct::ordering::NONE;
use crate::sparse::kernel;
use crate::sparse::kernel::lanes::{self, Row, aligned_block};
use crate::sparse::kernel::simd::array;
use crate::sparse::view::MatrixView;
use crate::types::cancel::CancelToken;

/// The preferred row is the pivot if it is at least this fraction of the largest candidate. This is
/// UMFPACK's default threshold.
const PREFERENCE_THRESHOLD: f64 = 0.1;

/// The number of times that the rows and the columns are equilibrated.
const SCALING_SWEEPS: usize = 8;

/// The buffers of an elimination, which a later one can reuse.
#[derive(Debug, Default)]
pub(crate) struct PanelWorkspace {
    values: Vec<f64>,
    structure: Structure,
}

impl PanelWorkspace {
    /// The size of the buffers per row of the matrix.
    pub(super) const ROW_BYTES: f64 = 96.0;

    pub(super) fn column(&mut self) -> &mut Vec<f64> {
        &mut self.values
    }
}

/// Where the current panel has entries.
#[derive(Debug, Default)]
struct Structure {
    /// For each row, one bit per column of the panel.
    masks: Vec<u8>,
    /// The steps whose pivot rows have entries, and which have not been applied yet.
    queue: BinaryHeap<Reverse<u32>>,
    /// The rows with entries that are pivots already, in the order of elimination, and the others.
    upper_rows: Vec<u32>,
    lower_rows: Vec<u32>,
    /// For each column of `L`, how many of its first rows lead to all others. [`NONE`] for all.
    pruned_lengths: Vec<u32>,
}

impl Structure {
    fn reset(&mut self, n: usize) {
        self.masks.clear();
        self.masks.resize(n, 0);
        self.pruned_lengths.clear();
        self.pruned_lengths.resize(n, NONE);
        self.queue.clear();
        self.upper_rows.clear();
        self.lower_rows.clear();
    }

    /// Records that the columns `mask` have an entry in `row`, which is the pivot of `steps[row]`.
    #[inline(always)]
    fn mark(&mut self, row: usize, mask: u8, steps: &[u32]) {
        if self.masks[row] == 0 {
            match steps[row] {
                NONE => self.lower_rows.push(row as u32),
                step => self.queue.push(Reverse(step)),
            }
        }
        self.masks[row] |= mask;
    }
}

impl PivotedLu {
    /// Computes the factor with new pivots. Fails once it has more than `affordable` entries.
    pub(super) fn eliminate<const P: usize, const W: usize>(
        &mut self,
        matrix: MatrixView,
        affordable: usize,
        workspace: &mut PanelWorkspace,
        cancel: &CancelToken,
    ) -> Result<(), KernelError> {
        let n = self.columns.count();
        let values = aligned_block::<W>(&mut workspace.values, P * n);

        self.factors.reset(n);
        let (row_scales, piece_scales) = self.factors.row_scales.split_at_mut(matrix.order());
        if self.scales_by_matching {
            Scaling::new(matrix, cancel).scale_rows(row_scales);
        }
        equilibrate(matrix, row_scales, &mut values.as_flattened_mut()[..matrix.order()]);
        for (scale, &origin) in piece_scales.iter_mut().zip(self.columns.origins()) {
            *scale = row_scales[origin as usize];
        }

        values.fill([0.0; W]);
        workspace.structure.reset(n);
        let mut panel = Panel::<P, W> {
            columns: &self.columns,
            factors: &mut self.factors,
            values: values.as_chunks_mut().0,
            structure: &mut workspace.structure,
        };

        kernel::vectorized(
            #[inline(always)]
            || {
                for first in (0..n).step_by(W) {
                    if cancel.is_cancelled() {
                        return Err(KernelError::Cancelled);
                    }
                    panel.load(first..n.min(first + W), matrix.values().as_chunks().0);
                    panel.apply_earlier_columns();
                    for lane in 0..W.min(n - first) {
                        panel.eliminate_column(lane)?;
                    }
                    panel.clear();
                    if panel.factors.entries() > self.max_entries {
                        return Err(KernelError::Mismatch);
                    }
                    if panel.factors.entries() > affordable {
                        return Err(KernelError::OutOfMemory);
                    }
                }
                Ok(())
            },
        )
    }
}

impl Factors {
    fn reset(&mut self, n: usize) {
        self.lower.clear();
        self.upper.clear();
        self.pivot_rows.clear();
        self.inverse_pivots.clear();
        self.steps.clear();
        self.steps.resize(n, NONE);
        self.row_scales.clear();
        self.row_scales.resize(n, 1.0);
        self.multiplications = 0.0;
    }
}

struct Panel<'a, const P: usize, const W: usize> {
    columns: &'a Columns,
    factors: &'a mut Factors,
    /// The panel as a dense n × `W` matrix.
    values: &'a mut [Row<P, W>],
    structure: &'a mut Structure,
}

impl<const P: usize, const W: usize> Panel<'_, P, W> {
    #[inline(always)]
    fn load(&mut self, steps: std::ops::Range<usize>, values: &[[f64; P]]) {
        for (lane, step) in steps.enumerate() {
            for (row, value) in self.columns.entries(step, values) {
                (0..P).for_each(|part| self.values[row][part][lane] = value[part]);
                self.structure.mark(row, 1 << lane, &self.factors.steps);
            }
        }
    }

    /// Solves with the columns of `L` that precede the panel.
    #[inline(always)]
    fn apply_earlier_columns(&mut self) {
        while let Some(Reverse(step)) = self.structure.queue.pop() {
            self.apply(step as usize);
        }
    }

    /// Subtracts a column of `L`, times the row of its pivot.
    #[inline(always)]
    fn apply(&mut self, step: usize) {
        let Factors { lower, pivot_rows, steps, .. } = &*self.factors;
        let pivot_row = pivot_rows[step];
        self.structure.upper_rows.push(pivot_row);
        let mask = self.structure.masks[pivot_row as usize];
        let pruned_length = self.structure.pruned_lengths[step] as usize;
        for &row in lower.rows[lower.range(step)].iter().take(pruned_length) {
            self.structure.mark(row as usize, mask, steps);
        }
        let known = self.values[pivot_row as usize];
        let values = &mut *self.values;
        for (row, multiplier) in lower.column::<P>(step) {
            values[row] = lanes::difference(values[row], lanes::scaled(multiplier, known));
        }
    }

    /// Appends the column in `lane` to `L` and `U`, and applies it to the later lanes.
    #[inline(always)]
    fn eliminate_column(&mut self, lane: usize) -> Result<(), KernelError> {
        let step = self.factors.pivot_rows.len();
        let index = self.choose_pivot(step, lane).ok_or(KernelError::ZeroPivot)?;
        let pivot_row = self.structure.lower_rows.swap_remove(index);
        let inverse = invert(self.entry(pivot_row, lane)).ok_or(KernelError::ZeroPivot)?;
        self.factors.pivot_rows.push(pivot_row);
        self.factors.inverse_pivots.extend(inverse);
        self.factors.steps[pivot_row as usize] = step as u32;

        for index in 0..self.structure.lower_rows.len() {
            let row = self.structure.lower_rows[index];
            if self.has_entry(row, lane) {
                self.factors.lower.push(row, lanes::product(inverse, self.entry(row, lane)));
            }
        }
        self.factors.lower.end_column();

        for index in 0..self.structure.upper_rows.len() {
            let row = self.structure.upper_rows[index];
            if self.has_entry(row, lane) {
                let earlier = self.factors.steps[row as usize] as usize;
                self.factors.upper.push(row, self.entry(row, lane));
                self.factors.multiplications += self.factors.lower.range(earlier).len() as f64;
                self.prune(earlier, pivot_row);
            }
        }
        self.factors.upper.end_column();

        self.apply(step);
        Ok(())
    }

    /// Returns the index of the pivot in `lower_rows`, or `None` if all candidates are 0.
    #[inline(always)]
    fn choose_pivot(&self, step: usize, lane: usize) -> Option<usize> {
        let mut largest = None;
        let mut largest_size = 0.0;
        let mut preferred = None;
        let mut preferred_size = 0.0;
        for (index, &row) in self.structure.lower_rows.iter().enumerate() {
            let size =
                lanes::magnitude(self.entry(row, lane)) * self.factors.row_scales[row as usize];
            if size > largest_size {
                largest = Some(index);
                largest_size = size;
            }
            if row == self.columns.preferred_row(step) {
                preferred = Some(index);
                preferred_size = size;
            }
        }
        if preferred_size > PREFERENCE_THRESHOLD * largest_size { preferred } else { largest }
    }

    /// Shortens the search through column `earlier` of `L`, which the current column depends on. If it
    /// has an entry in `pivot_row`, the current column has all of its rows that are not yet pivots.
    ///
    /// Source: Eisenstat and Liu, SIAM J. Sci. Comput. 14 (1993).
    #[inline(always)]
    fn prune(&mut self, earlier: usize, pivot_row: u32) {
        if self.structure.pruned_lengths[earlier] != NONE {
            return;
        }
        let Factors { lower, steps, .. } = &mut *self.factors;
        let range = lower.range(earlier);
        let rows = &mut lower.rows[range.clone()];
        if !rows.contains(&pivot_row) {
            return;
        }
        let values = &mut lower.values.as_chunks_mut::<P>().0[range];
        let mut length = 0;
        for index in 0..rows.len() {
            if steps[rows[index] as usize] != NONE {
                rows.swap(index, length);
                values.swap(index, length);
                length += 1;
            }
        }
        self.structure.pruned_lengths[earlier] = length as u32;
    }

    #[inline(always)]
    fn has_entry(&self, row: u32, lane: usize) -> bool {
        self.structure.masks[row as usize] >> lane & 1 == 1
    }

    #[inline(always)]
    fn entry(&self, row: u32, lane: usize) -> [f64; P] {
        array!(part < P => self.values[row as usize][part][lane])
    }

    #[inline(always)]
    fn clear(&mut self) {
        let Structure { masks, upper_rows, lower_rows, .. } = &mut *self.structure;
        for row in upper_rows.drain(..).chain(lower_rows.drain(..)) {
            masks[row as usize] = 0;
            self.values[row as usize] = [[0.0; W]; P];
        }
    }
}

/// Multiplies `row_scales` by factors that equilibrate the matrix, so that the units of its rows and
/// columns do not decide the pivots.
///
/// Source: Sinkhorn and Knopp, Pacific J. Math. 21 (1967).
fn equilibrate(matrix: MatrixView, row_scales: &mut [f64], col_sums: &mut [f64]) {
    let lists = matrix.lists();
    for _ in 0..SCALING_SWEEPS {
        col_sums.fill(f64::MIN_POSITIVE);
        for (row, scale) in row_scales.iter().enumerate() {
            for entry in lists.range(row) {
                col_sums[lists.indices[entry] as usize] += scale * matrix.magnitude(entry);
            }
        }
        for (row, scale) in row_scales.iter_mut().enumerate() {
            let share = |entry: usize| {
                *scale * matrix.magnitude(entry) / col_sums[lists.indices[entry] as usize]
            };
            let scaled = *scale / lists.range(row).map(share).sum::<f64>();
            if scaled.is_normal() {
                *scale = scaled;
            }
        }
    }
}
