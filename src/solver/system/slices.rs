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
    pub fn new(rows: Rows) -> Self {
        let order =
            RowOrder::by_length(&rows.pointers()[..=rows.count() / BATCH_ROWS * BATCH_ROWS]);
        let (mut starts, mut entries) = (vec![0], Vec::with_capacity(rows.values().len() / 3));
        for (slice, offsets) in order.offsets().as_chunks::<4>().0.iter().enumerate() {
            let own =
                offsets.map(|it| rows.row(slice / BATCH_SLICES * BATCH_ROWS + usize::from(it)));
            entries.extend((0..own.iter().fold(0, |len, it| it.0.len().max(len))).map(|k| {
                (
                    own.map(|it| *it.0.get(k).unwrap_or(&0)),
                    own.map(|it| *it.1.get(k).unwrap_or(&0.0)),
                )
            }));
            starts.push(entries.len() as u32);
        }
        entries.shrink_to_fit();
        Self { order, starts, entries }
    }

    /// Sets entry number `index` of `row`.
    pub fn set(&mut self, row: usize, index: usize, value: f64) {
        let first = row / BATCH_ROWS * BATCH_ROWS;
        if let Some(at) =
            self.order.offsets()[first..].iter().position(|&it| usize::from(it) == row - first)
        {
            self.entries[self.starts[(first + at) / 4] as usize + index].1[at % 4] = value;
        }
    }

    /// Computes `b − A x` and `|b| + |A| |x|` for the batch that starts at row `first`.
    ///
    /// # Safety
    /// `x` must have length n.
    pub unsafe fn residuals(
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
                let (b, r, magnitudes) =
                    (&b[..BATCH_ROWS], &mut r[..BATCH_ROWS], &mut magnitudes[..BATCH_ROWS]);
                let (slices, entries) = (
                    self.order.offsets()[first..][..BATCH_ROWS].as_chunks::<4>().0,
                    &self.entries[..],
                );
                for (offsets, ends) in slices.iter().zip(self.starts[first / 4..].windows(2)) {
                    let rows = array!(i < 4 => usize::from(offsets[i]));
                    let mut sum = array!(i < 4 => b[rows[i]]);
                    let mut magnitude = simd.abs(sum);
                    for (cols, values) in &entries[ends[0] as usize..ends[1] as usize] {
                        prefetch_address(values.as_ptr().wrapping_add(PREFETCH_DISTANCE));
                        // SAFETY: every column is less than n.
                        let term = simd.mul(
                            *values,
                            array!(i < 4 => unsafe { *x.get_unchecked(cols[i] as usize) }),
                        );
                        (sum, magnitude) =
                            (simd.sub(sum, term), simd.add(magnitude, simd.abs(term)));
                    }
                    (0..4).for_each(|i| (r[rows[i]], magnitudes[rows[i]]) = (sum[i], magnitude[i]));
                }
            },
        );
    }

    pub fn memory_bytes(&self) -> u64 {
        (2 * self.order.offsets().len() + size_of_val(&self.entries[..])) as u64
    }
}
