//! A copy of `A` in slices of four rows of similar length (SELL-C-σ), from which a residual takes
//! half the time and has the same bits. It serves sequences of direct solves, where the residual
//! otherwise costs as much as the substitutions.
//!
//! Source: Kreutzer, Hager, Wellein, Fehske and Bishop, SIAM J. Sci. Comput. 36 (2014).

use crate::sparse::csr::Rows;
use crate::sparse::kernel::simd::{Quad, Simd, array};
use crate::sparse::kernel::{PREFETCH_DISTANCE, prefetch_address};
use crate::sparse::row_order::{BATCH_ROWS, RowOrder};

const BATCH_SLICES: usize = BATCH_ROWS / 4;

/// The whole batches of the rows of a matrix.
#[derive(Debug, Clone)]
pub(super) struct Slices {
    /// The offsets in their batch of the rows of each slice.
    order: RowOrder,
    /// Where each slice starts in `entries`.
    starts: Vec<u32>,
    /// One column and one value for each row of a slice. Short rows are padded with zeros.
    entries: Vec<([u32; 4], Quad)>,
}

impl Slices {
    pub(crate) fn new(rows: Rows) -> Self {
        let order =
            RowOrder::by_length(&rows.pointers()[..=rows.count() / BATCH_ROWS * BATCH_ROWS]);
        let mut starts = vec![0];
        let mut entries = Vec::with_capacity(rows.values().len() / 3);
        for (slice, offsets) in order.offsets().as_chunks::<4>().0.iter().enumerate() {
            let first = slice / BATCH_SLICES * BATCH_ROWS;
            let own = offsets.map(|offset| rows.row(first + usize::from(offset)));
            let longest = own.iter().fold(0, |len, (cols, _)| cols.len().max(len));
            entries.extend((0..longest).map(|k| {
                let cols = own.map(|(cols, _)| *cols.get(k).unwrap_or(&0));
                let values = own.map(|(_, values)| *values.get(k).unwrap_or(&0.0));
                (cols, values)
            }));
            starts.push(entries.len() as u32);
        }
        entries.shrink_to_fit();
        Self { order, starts, entries }
    }

    /// Sets entry number `index` of `row`.
    pub(crate) fn set(&mut self, row: usize, index: usize, value: f64) {
        let first = row / BATCH_ROWS * BATCH_ROWS;
        let offsets = &self.order.offsets()[first..];
        if let Some(at) = offsets.iter().position(|&offset| usize::from(offset) == row - first) {
            let (_, values) = &mut self.entries[self.starts[(first + at) / 4] as usize + index];
            values[at % 4] = value;
        }
    }

    /// Computes `b − A x` and `|b| + |A| |x|` for the batch that starts at row `first`.
    ///
    /// # Safety
    /// `x` must have length n.
    pub(crate) unsafe fn residuals(
        &self,
        first: usize,
        b: &[f64],
        x: &[f64],
        r: &mut [f64],
        magnitudes: &mut [f64],
    ) {
        Simd::run(
            #[inline(always)]
            move |simd| {
                let b = &b[..BATCH_ROWS];
                let r = &mut r[..BATCH_ROWS];
                let magnitudes = &mut magnitudes[..BATCH_ROWS];
                let slices = self.order.offsets()[first..][..BATCH_ROWS].as_chunks::<4>().0;
                let entries = &self.entries[..];
                for (offsets, ends) in slices.iter().zip(self.starts[first / 4..].windows(2)) {
                    let rows = array!(i < 4 => usize::from(offsets[i]));
                    let mut sum = array!(i < 4 => b[rows[i]]);
                    let mut magnitude = simd.abs(sum);
                    for (cols, values) in &entries[ends[0] as usize..ends[1] as usize] {
                        prefetch_address(values.as_ptr().wrapping_add(PREFETCH_DISTANCE));
                        let term = simd.mul(
                            *values,
                            // SAFETY: every column, including the 0 that pads a short row, is less
                            // than n, and the caller guarantees that `x` has length n.
                            array!(i < 4 => unsafe { *x.get_unchecked(cols[i] as usize) }),
                        );
                        sum = simd.sub(sum, term);
                        magnitude = simd.add(magnitude, simd.abs(term));
                    }
                    (0..4).for_each(|i| {
                        r[rows[i]] = sum[i];
                        magnitudes[rows[i]] = magnitude[i];
                    });
                }
            },
        );
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (2 * self.order.offsets().len() + size_of_val(&self.entries[..])) as u64
    }
}
