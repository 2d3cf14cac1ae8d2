//! A copy of `A` in slices of four rows of similar length (SELL-C-σ), from which a residual takes
//! half the time and has the same bits. It serves sequences of solves, where the residual otherwise
//! costs as much as the substitutions, or as four sweeps in single precision.
//!
//! Source: Kreutzer, Hager, Wellein, Fehske and Bishop, SIAM J. Sci. Comput. 36 (2014).

use crate::sparse::csr::Rows;
use crate::sparse::kernel::simd::{Quad, Simd, array, paired};
use crate::sparse::kernel::{self, PREFETCH_DISTANCE, prefetch_address};
use crate::sparse::row_order::{BATCH_ROWS, RowOrder};

const BATCH_SLICES: usize = BATCH_ROWS / 4;

/// The rows of a matrix, sorted by length within each batch.
#[derive(Debug, Clone)]
pub(super) struct Slices {
    /// The offsets in their batch of the rows of each slice. The last slice repeats a row if it has
    /// fewer than four.
    offsets: Vec<[u8; 4]>,
    /// The place of each row in the sorted order of its batch.
    places: Vec<u8>,
    /// Where each slice starts in `entries`.
    starts: Vec<u32>,
    /// One column and one value for each row of a slice. Short rows are padded with zeros.
    entries: Vec<([u32; 4], Quad)>,
}

impl Slices {
    pub(crate) fn new(rows: Rows) -> Self {
        let order = RowOrder::by_length(rows.pointers());
        let mut places = vec![0; rows.count()];
        for (index, &offset) in order.offsets().iter().enumerate() {
            let place = index % BATCH_ROWS;
            places[index - place + usize::from(offset)] = place as u8;
        }

        let fill = |offsets: &[u8]| std::array::from_fn(|i| offsets[i.min(offsets.len() - 1)]);
        let offsets: Vec<[u8; 4]> = order.offsets().chunks(4).map(fill).collect();

        let rows_of = |slice: usize| {
            let first = slice / BATCH_SLICES * BATCH_ROWS;
            offsets[slice].map(|offset| rows.row(first + usize::from(offset)))
        };

        let mut starts = Vec::with_capacity(offsets.len() + 1);
        starts.push(0);
        for slice in 0..offsets.len() {
            let longest = rows_of(slice).iter().fold(0, |len, (cols, _)| cols.len().max(len));
            starts.push(starts[slice] + longest as u32);
        }

        let mut entries = Vec::with_capacity(starts[offsets.len()] as usize);
        for (slice, ends) in starts.windows(2).enumerate() {
            let own = rows_of(slice);
            entries.extend((0..(ends[1] - ends[0]) as usize).map(|k| {
                let cols = own.map(|(cols, _)| *cols.get(k).unwrap_or(&0));
                let values = own.map(|(_, values)| *values.get(k).unwrap_or(&0.0));
                (cols, values)
            }));
        }
        Self { offsets, places, starts, entries }
    }

    fn slice_of(&self, row: usize) -> usize {
        (row / BATCH_ROWS * BATCH_ROWS + usize::from(self.places[row])) / 4
    }

    /// Prefetches the start of `row`.
    pub(crate) fn prefetch(&self, row: usize) {
        let slice = self.slice_of(row);
        kernel::prefetch(&self.offsets, slice);
        kernel::prefetch(&self.entries, self.starts[slice] as usize);
    }

    /// Sets entry number `index` of `row`.
    pub(crate) fn set(&mut self, row: usize, index: usize, value: f64) {
        let slice = self.slice_of(row);
        let (_, values) = &mut self.entries[self.starts[slice] as usize + index];
        for (stored, own) in values.iter_mut().zip(self.offsets[slice]) {
            if usize::from(own) == row % BATCH_ROWS {
                *stored = value;
            }
        }
    }

    /// Computes `b − A x` and `|b| + |A| |x|` for the batch that starts at row `first`.
    ///
    /// # Safety
    /// `x` must have length n, and `first` must be a multiple of [`BATCH_ROWS`].
    pub(crate) unsafe fn residuals(
        &self,
        first: usize,
        b: &[f64],
        x: &[f64],
        r: &mut [f64],
        magnitudes: &mut [f64],
    ) {
        let len = BATCH_ROWS.min(self.places.len() - first);
        assert!(b.len() == len && r.len() == len && magnitudes.len() == len);
        let slices = &self.offsets[first / 4..][..len.div_ceil(4)];
        let starts = &self.starts[first / 4..];
        let entries = &self.entries[..];

        // SAFETY: every offset is within its batch, and every start within the entries. Every column,
        // including the 0 that pads a short row, is less than n.
        Simd::run(
            #[inline(always)]
            move |simd| unsafe {
                for (offsets, ends) in slices.iter().zip(starts.windows(2)) {
                    let rows = array!(i < 4 => usize::from(offsets[i]));
                    let mut sum = array!(i < 4 => *b.get_unchecked(rows[i]));
                    let mut magnitude = simd.abs(sum);
                    for (cols, values) in entries.get_unchecked(ends[0] as usize..ends[1] as usize)
                    {
                        prefetch_address(values.as_ptr().wrapping_add(PREFETCH_DISTANCE));
                        let read = array!(i < 4 => *x.get_unchecked(paired(cols, i)));
                        let term = simd.mul(*values, read);
                        sum = simd.sub(sum, term);
                        magnitude = simd.add(magnitude, simd.abs(term));
                    }
                    for i in 0..4 {
                        *r.get_unchecked_mut(rows[i]) = sum[i];
                        *magnitudes.get_unchecked_mut(rows[i]) = magnitude[i];
                    }
                }
            },
        );
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (3 * self.places.len() + size_of_val(&self.entries[..])) as u64
    }
}
