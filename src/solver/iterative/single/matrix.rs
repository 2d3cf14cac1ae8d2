//! A copy of `A` in single precision, in blocks of eight rows of similar length (SELL-C-σ).
//!
//! A row's index in the copy is its *position*. Block 0 is padding, and every vector is 0 there, so
//! short rows are padded with entries that refer to position 0. Each row of a block has a *lane*, and a
//! *slice* holds one off-diagonal entry for each lane.
//!
//! Source: Kreutzer, Hager, Wellein, Fehske and Bishop, SIAM J. Sci. Comput. 36 (2014).

use std::ops::Range;

use super::{EntryEdit, SetupError};
use crate::sparse::iterate::Problem;
use crate::sparse::kernel::simd::{Lanes, Simd, array, paired};
use crate::sparse::row_order::BATCH_ROWS;
use crate::sparse::{huge_pages, kernel};

pub(super) const LANES: usize = 8;

/// The number of sort keys in a group of rows. A block never holds rows of two groups.
pub(super) const GROUP_KEYS: u32 = 1024;

/// The smallest diagonal entry relative to the largest entry, and the largest growth of an entry.
/// Within this range, no product or square of an iteration overflows.
const RANGE: f32 = 1e9;

/// A long row is summed in parts of this many entries. A hub would otherwise lose three digits.
const PARTIAL_SUM_LEN: usize = 128;

/// Insertions may grow the copy to this multiple of its slices, plus [`SPARE_SLICES`].
const MAX_GROWTH: usize = 2;

/// Number of slices that insertions may add beyond [`MAX_GROWTH`].
const SPARE_SLICES: usize = 1024;

/// Number of slices that each moved block is charged in addition to its length.
const MOVE_PENALTY_SLICES: usize = 32;

/// A moved block gets one free slice, and another for every this many that it has.
const BLOCK_SLACK_DIVISOR: usize = 16;

/// A reallocation reserves one extra slice for every this many that the copy has.
const CAPACITY_SLACK_DIVISOR: usize = 4;

/// Number of slices, from an entry's index in `A` on, that are scanned before a binary search.
const NEARBY_SLICES: usize = 8;

/// Number of slices by which prefetching runs ahead of a product.
const PREFETCH_SLICES: usize = 48;

/// One entry from each row of a block.
#[derive(Debug, Clone, Copy, Default)]
#[repr(align(64))]
struct Slice {
    values: Lanes,
    positions: [u32; LANES],
}

/// `A / scale`. Its off-diagonal entries form one part, or a lower and an upper triangle.
#[derive(Debug, Clone)]
pub(super) struct SlicedMatrix<const PARTS: usize> {
    pub layout: Layout,
    /// 1 in padding rows.
    pub diagonal: Vec<Lanes>,
    /// The slices of each block. The entries of a row are ordered by their column in `A`.
    ranges: Vec<[Range<u32>; PARTS]>,
    slices: Vec<Slice>,
    /// The number of slices to which insertions may grow the copy, including abandoned ones.
    max_slices: usize,
}

/// The map between vectors of the system and those of the copy.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    pub positions: Vec<u32>,
    /// The row at each position, or `u32::MAX`.
    pub rows: Vec<u32>,
    /// A power of two.
    pub scale: f64,
}

impl Layout {
    /// Sorts the rows by their `keys`, by a counting sort. `arrange` may permute the rows of each key. O(n).
    pub(crate) fn new(mut keys: Vec<u32>, mut arrange: impl FnMut(&mut [u32])) -> Self {
        // For each key, first the number of its rows, and then the position of its next row.
        let mut next = vec![0; keys.iter().fold(0, |max, key| max.max(*key)) as usize + 1];
        for &key in &keys {
            next[key as usize] += 1;
        }

        let mut len = LANES;
        let mut ranges = vec![];
        for group in next.chunks_mut(GROUP_KEYS as usize) {
            for count in group.iter_mut().filter(|count| **count > 0) {
                ranges.push(len..len + *count);
                let start = len;
                len += *count;
                *count = start;
            }
            len = len.next_multiple_of(LANES);
        }

        let mut rows = huge_pages::filled(u32::MAX, len);
        for (row, &key) in keys.iter().enumerate() {
            rows[next[key as usize]] = row as u32;
            next[key as usize] += 1;
        }

        // The keys are no longer needed, so their vector receives the positions.
        for range in ranges {
            arrange(&mut rows[range.clone()]);
            range.for_each(|position| keys[rows[position] as usize] = position as u32);
        }
        Self { positions: keys, rows, scale: 1.0 }
    }

    pub(crate) fn block(&self, row: usize) -> usize {
        self.positions[row] as usize / LANES
    }

    pub(crate) fn zeros(&self) -> Vec<Lanes> {
        huge_pages::filled([0.0; LANES], self.rows.len() / LANES)
    }

    /// Sets `target` to `r / norm`.
    pub(crate) fn load(&self, r: &[f64], norm: f64, target: &mut [Lanes]) {
        let target = target.as_flattened_mut();
        assert!(target.len() == self.rows.len());

        let factor = norm.recip();
        let batches = self.positions.chunks(BATCH_ROWS).zip(r.chunks(BATCH_ROWS));
        kernel::vectorized(
            #[inline(always)]
            move || {
                // The conversion is vectorized only if it has a loop of its own.
                let mut rounded = [0.0; BATCH_ROWS];
                for (positions, r) in batches {
                    for (rounded, r) in rounded.iter_mut().zip(r) {
                        *rounded = (r * factor) as f32;
                    }
                    for (&position, &value) in positions.iter().zip(&rounded) {
                        // SAFETY: `target` has every position.
                        unsafe { *target.get_unchecked_mut(position as usize) = value };
                    }
                }
            },
        );
    }

    /// Returns the solution `d` for a loaded residual of this `norm`, as a correction of `x`.
    pub(crate) fn correction<'a>(&'a self, d: &'a [Lanes], norm: f64) -> CycleCorrection<'a> {
        assert!(d.len() * LANES == self.rows.len());
        CycleCorrection {
            positions: &self.positions,
            d: d.as_flattened(),
            factor: norm / self.scale,
        }
    }
}

/// The result of a cycle: `factor · d[positions[row]]` for each row. The default is 0.
#[derive(Default)]
pub(crate) struct CycleCorrection<'a> {
    positions: &'a [u32],
    d: &'a [f32],
    factor: f64,
}

impl CycleCorrection<'_> {
    pub(crate) fn add_to(&self, x: &mut [f64]) {
        let Self { positions, d, factor } = *self;
        kernel::vectorized(
            #[inline(always)]
            move || {
                for (&position, x) in positions.iter().zip(x) {
                    // SAFETY: `d` has every position.
                    *x += factor * f64::from(unsafe { *d.get_unchecked(position as usize) });
                }
            },
        );
    }

    /// Returns the largest magnitude of an entry, or NaN if any entry is NaN.
    pub(crate) fn max_abs(&self) -> f64 {
        // Bit patterns of magnitudes are ordered like them, with NaN above infinity.
        let largest = kernel::vectorized(
            #[inline(always)]
            || self.d.iter().map(|value| value.abs().to_bits()).fold(0, u32::max),
        );
        self.factor * f64::from(f32::from_bits(largest))
    }
}

impl<const PARTS: usize> SlicedMatrix<PARTS> {
    /// Copies `A`. `lengths` returns the number of off-diagonal entries of a row in each part, and
    /// the method will allocate `vectors`. O(nnz).
    pub(crate) fn new(
        problem: &Problem,
        mut layout: Layout,
        lengths: impl Fn(usize) -> [u32; PARTS],
        vectors: usize,
    ) -> Result<Self, SetupError> {
        let rows = problem.rows;
        let blocks = layout.rows.len() / LANES;
        let mut ranges = vec![[const { 0..0 }; PARTS]; blocks];
        for row in 0..rows.count() {
            let parts = ranges[layout.block(row)].iter_mut().zip(lengths(row));
            parts.for_each(|(range, length)| range.end = range.end.max(length));
        }

        // Slice 0 receives the diagonal entries, which saves a branch.
        let mut len = 1;
        for part in 0..PARTS {
            for range in ranges.iter_mut().map(|parts| &mut parts[part]) {
                let end = len + range.end;
                *range = len..end;
                len = end;
            }
        }

        let slice_bytes = size_of::<Slice>() as u64 * u64::from(len);
        let vector_bytes = size_of::<Lanes>() as u64 * blocks as u64;
        if slice_bytes + (vectors as u64 + 4) * vector_bytes > problem.max_memory_bytes {
            return Err(SetupError::Memory);
        }

        let mut slices = huge_pages::filled(Slice::default(), len as usize);
        let mut diagonal = huge_pages::filled([1.0; LANES], blocks);
        layout.scale = kernel::power_of_two_below(kernel::max_abs(rows.values()));
        let positions = &layout.positions[..];
        let factor = layout.scale.recip();
        let all_slices = &mut slices[..];

        rows.for_each_row(0..rows.count(), |row, cols, values| {
            let row_position = positions[row];
            let block = row_position as usize / LANES;
            let lane = row_position as usize % LANES;
            let mut lower = ranges[block][0].start;
            let mut upper = ranges[block][PARTS - 1].start;
            for (&col, value) in cols.iter().zip(values) {
                let position = positions[col as usize];
                // Both flags are 0 for the diagonal entry, which selects slice 0.
                let is_upper = u32::from(PARTS > 1 && position > row_position);
                let is_lower = u32::from(col as usize != row) - is_upper;
                let slice = &mut all_slices[(is_lower * lower + is_upper * upper) as usize];
                slice.values[lane] = (value * factor) as f32;
                slice.positions[lane] = position;
                lower += is_lower;
                upper += is_upper;
            }
            diagonal[block][lane] = std::mem::take(&mut all_slices[0].values[lane]);
        });

        let is_in_range = diagonal.as_flattened().iter().all(|value| value.abs() >= RANGE.recip());
        if !is_in_range {
            return Err(SetupError::Range);
        }
        let max_slices = MAX_GROWTH * slices.len() + SPARE_SLICES;
        Ok(Self { layout, diagonal, ranges, slices, max_slices })
    }

    /// Prefetches the two places at which the entry of `edit` most likely is.
    pub(crate) fn prefetch(&self, edit: EntryEdit) {
        // An entry right of the diagonal is one slice earlier than its index in `A`.
        let slice = self.ranges[self.layout.block(edit.row)][0].start as usize + edit.index;
        kernel::prefetch(&self.slices, slice - 1);
        kernel::prefetch(&self.slices, slice);
    }

    /// Sets or inserts an entry. Returns `false` if the copy must be rebuilt instead.
    pub(crate) fn set(&mut self, EntryEdit { row, col, index, value, .. }: EntryEdit) -> bool {
        let Layout { positions, rows, scale } = &self.layout;
        let row_position = positions[row];
        let position = positions[col];
        let value = (value / scale) as f32;
        let block = row_position as usize / LANES;
        let lane = row_position as usize % LANES;

        if row == col {
            self.diagonal[block][lane] = value;
            return (RANGE.recip()..RANGE).contains(&value.abs());
        }

        let range = &mut self.ranges[block][usize::from(position > row_position).min(PARTS - 1)];
        let old = range.start as usize..range.end as usize;
        let slices = &mut self.slices[old.clone()];
        // Each probe of a search misses the cache, and few entries are far from their index in `A`.
        let mut nearby = index.saturating_sub(1)..slices.len().min(index + NEARBY_SLICES);
        let found = nearby.find(|&slice| slices[slice].positions[lane] == position);
        let col_of = |slice: &Slice| rows[slice.positions[lane] as usize];

        match found.map_or_else(|| slices.binary_search_by_key(&(col as u32), col_of), Ok) {
            Ok(index) => slices[index].values[lane] = value,
            Err(index) => {
                let is_row_full = slices.last().is_none_or(|last| last.positions[lane] != 0);
                if is_row_full {
                    // The block moves to the end, with room for further entries.
                    let start = self.slices.len();
                    let len = old.len() + old.len() / BLOCK_SLACK_DIVISOR + 1;
                    if start + len + MOVE_PENALTY_SLICES > self.max_slices {
                        return false;
                    } else if start + len > self.slices.capacity() {
                        self.slices.reserve_exact(len + start / CAPACITY_SLACK_DIVISOR);
                    }
                    // Each iteration pays a cache miss for a moved block, however short it is.
                    self.max_slices -= MOVE_PENALTY_SLICES;
                    self.slices.extend_from_within(old);
                    self.slices.resize(start + len, Slice::default());
                    *range = start as u32..(start + len) as u32;
                }

                // Insert the entry, and shift the later ones of its row by one slice.
                let mut carried_value = value;
                let mut carried_position = position;
                for slice in &mut self.slices[range.start as usize + index..range.end as usize] {
                    std::mem::swap(&mut slice.values[lane], &mut carried_value);
                    std::mem::swap(&mut slice.positions[lane], &mut carried_position);
                }
            }
        }
        value.abs() < RANGE
    }

    /// Returns `from` less the product of one part of the rows of `block` with `x`.
    #[inline(always)]
    pub(crate) fn subtract_product(
        &self,
        simd: Simd,
        from: Lanes,
        block: usize,
        part: usize,
        x: &[Lanes],
    ) -> Lanes {
        let range = &self.ranges[block][part];
        let slices = &self.slices[range.start as usize..range.end as usize];
        BlockEntries { slices, blocks: self.ranges.len() }.subtract_product(simd, from, x)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        64 * self.slices.capacity() + (3 * 32 + 8 * PARTS) * self.ranges.len()
    }
}

impl SlicedMatrix<1> {
    /// Groups those of the ascending `blocks` that have entries. The result is valid until the next
    /// insertion.
    pub(crate) fn stretches(&self, blocks: &[u32]) -> Vec<Stretch> {
        let range = |block: u32| &self.ranges[block as usize][0];
        let is_continued = |&block: &u32, &next: &u32| {
            next == block + 1
                && range(next).start == range(block).end
                && range(next).len() == range(block).len()
        };
        let stretch = |blocks: &[u32]| Stretch {
            blocks: blocks[0] as usize..blocks[0] as usize + blocks.len(),
            first_slice: range(blocks[0]).start as usize,
            width: range(blocks[0]).len(),
        };
        blocks.chunk_by(is_continued).map(stretch).filter(|stretch| stretch.width > 0).collect()
    }

    /// Iterates over the entries of each block of `stretch`.
    #[inline(always)]
    pub(crate) fn entries(&self, stretch: &Stretch) -> impl Iterator<Item = BlockEntries<'_>> {
        let blocks = self.ranges.len();
        let slices = &self.slices[stretch.first_slice..][..stretch.width * stretch.blocks.len()];
        slices.chunks_exact(stretch.width).map(move |slices| BlockEntries { slices, blocks })
    }
}

/// Consecutive blocks that have equally many, consecutive slices. A loop over them reads no ranges.
#[derive(Debug, Clone)]
pub(super) struct Stretch {
    pub blocks: Range<usize>,
    first_slice: usize,
    width: usize,
}

/// Off-diagonal entries of one block of a matrix.
#[derive(Clone, Copy)]
pub(super) struct BlockEntries<'a> {
    slices: &'a [Slice],
    /// The number of blocks of the matrix.
    blocks: usize,
}

impl BlockEntries<'_> {
    /// Returns `from` less the product of these entries with `x`.
    #[inline(always)]
    pub(crate) fn subtract_product(self, simd: Simd, mut from: Lanes, x: &[Lanes]) -> Lanes {
        if self.slices.len() <= PARTIAL_SUM_LEN {
            return self.subtract_in_sequence(simd, from, x);
        }
        for slices in self.slices.chunks(PARTIAL_SUM_LEN) {
            let part = Self { slices, ..self }.subtract_in_sequence(simd, [0.0; LANES], x);
            from = simd.add8(from, part);
        }
        from
    }

    #[inline(always)]
    fn subtract_in_sequence(self, simd: Simd, mut from: Lanes, x: &[Lanes]) -> Lanes {
        assert!(x.len() == self.blocks);
        let x = x.as_flattened();
        for slice @ Slice { values, positions } in self.slices {
            kernel::prefetch_address(std::ptr::from_ref(slice).wrapping_add(PREFETCH_SLICES));
            // SAFETY: every stored position is in one of the blocks, and `x` has them all.
            let read = array!(i < LANES => unsafe { *x.get_unchecked(paired(positions, i)) });
            from = simd.sub8(from, simd.mul8(*values, read));
        }
        from
    }
}
