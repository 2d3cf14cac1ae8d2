//! Parallel construction of a sparse matrix in separately allocated blocks of rows. The block size
//! is fixed, so the result is bitwise independent of the thread count.

use std::ops::Range;

use super::budget::MemoryBudget;
use super::error::AmgError;
use crate::sparse::parallel;

/// Number of consecutive rows of a sparse matrix that one thread computes and allocates as a unit
/// during the multigrid setup.
const BLOCK_ROWS: usize = 1_024;

/// Number of blocks of matrix rows that the multigrid setup computes in parallel after each
/// reservation from its memory budget.
const BATCH_BLOCKS: usize = 8;

/// Sentinel for a missing column, row or aggregate.
pub(super) const NONE: u32 = u32::MAX;

/// Consecutive rows of a sparse matrix in CSR form. The columns of a row are in insertion order.
#[derive(Debug)]
pub(super) struct Block<T> {
    /// Offset at which each row begins in `cols` and `values`, followed by the end of the last row.
    pub pointers: Vec<u32>,
    pub cols: Vec<u32>,
    pub values: Vec<T>,
}

/// A sparse matrix stored as blocks of rows.
#[derive(Debug)]
pub(super) struct BlockedRows<T> {
    blocks: Vec<Block<T>>,
}

/// The last row that had an entry in a column, and that entry's position. Used to sum duplicates.
#[derive(Debug, Clone, Copy)]
struct Marker {
    row: u32,
    index: u32,
}

/// One thread's scratch buffers for accumulating a block of sparse matrix rows, which is then
/// copied out at its exact size.
struct Workspace<T> {
    markers: Vec<Marker>,
    cols: Vec<u32>,
    values: Vec<T>,
}

/// A sparse accumulator that sums the contributions to one row of a block.
pub(super) struct RowAccumulator<'a, T> {
    markers: &'a mut [Marker],
    cols: &'a mut [u32],
    values: &'a mut [T],
    /// Start of the current row in `cols` and `values`.
    start: usize,
    end: usize,
    row: u32,
}

impl<T: Copy + std::ops::AddAssign> RowAccumulator<'_, T> {
    /// Adds `value` to column `col` of the sparse row being accumulated, creating the entry if it
    /// is new.
    #[inline(always)]
    pub(crate) fn add(&mut self, col: u32, value: T) {
        let marker = &mut self.markers[col as usize];
        if marker.row == self.row {
            self.values[marker.index as usize] += value;
        } else {
            *marker = Marker { row: self.row, index: self.end as u32 };
            self.cols[self.end] = col;
            self.values[self.end] = value;
            self.end += 1;
        }
    }

    /// Returns the columns and values accumulated so far in the current row.
    pub(crate) fn current_row(&mut self) -> (&mut [u32], &mut [T]) {
        let range = self.start..self.end;
        (&mut self.cols[range.clone()], &mut self.values[range])
    }
}

impl<T: Copy + Default + Send + Sync + std::ops::AddAssign> BlockedRows<T> {
    /// Builds a `rows` × `cols` matrix. `add_row(i, sum)` adds the entries of row `i`, of which
    /// there are at most `max_entries(i)`. `check_entries` is called with the running entry count
    /// after each batch of blocks.
    ///
    /// # Errors
    /// Returns [`AmgError::OutOfMemoryBudget`] if the next batch does not fit, or any error from
    /// `check_entries`.
    pub(crate) fn compute(
        rows: usize,
        cols: usize,
        budget: &MemoryBudget,
        max_entries: impl Fn(usize) -> usize + Sync,
        add_row: impl Fn(usize, &mut RowAccumulator<'_, T>) + Sync,
        check_entries: impl Fn(u64) -> Result<(), AmgError>,
    ) -> Result<Self, AmgError> {
        let threads = parallel::current_num_threads().min(rows.div_ceil(BLOCK_ROWS)).max(1);
        let marker_bytes = (threads * size_of::<Marker>() * cols) as u64;
        budget.reserve(marker_bytes)?;
        let mut workspaces: Vec<Workspace<T>> =
            (0..threads).map(|_| Workspace::new(cols)).collect();

        let mut blocks: Vec<Block<T>> = Vec::with_capacity(rows.div_ceil(BLOCK_ROWS));
        let mut entries = 0;
        for batch_start in (0..rows).step_by(BATCH_BLOCKS * BLOCK_ROWS) {
            let ranges: Vec<Range<usize>> = (batch_start
                ..rows.min(batch_start + BATCH_BLOCKS * BLOCK_ROWS))
                .step_by(BLOCK_ROWS)
                .map(|start| start..rows.min(start + BLOCK_ROWS))
                .collect();
            let bound = |range: &Range<usize>| -> Vec<u32> {
                range.clone().map(|row| max_entries(row).min(cols) as u32).collect()
            };
            let bounds: Vec<Vec<u32>> = ranges.iter().map(bound).collect();
            let totals = || bounds.iter().map(|rows| total(rows));

            // Reserve the upper bound for the blocks, plus one block of scratch space per thread.
            let max_entries: usize = totals().sum();
            let max_scratch_entries = threads * totals().max().unwrap_or(0);
            let bound_bytes = (4 + size_of::<T>() as u64)
                * (max_entries + max_scratch_entries) as u64
                + 4 * (ranges.len() * (BLOCK_ROWS + 1)) as u64;
            budget.reserve(bound_bytes)?;

            let blocks_per_thread = ranges.len().div_ceil(threads);
            let shares = ranges.chunks(blocks_per_thread).zip(bounds.chunks(blocks_per_thread));
            let computed: Vec<Vec<Block<T>>> = parallel::map(
                workspaces.iter_mut().zip(shares),
                |(workspace, (ranges, bounds))| {
                    let blocks = ranges.iter().zip(bounds);
                    blocks
                        .map(|(range, bounds)| workspace.compute(range.clone(), bounds, &add_row))
                        .collect()
                },
            );

            let first_new = blocks.len();
            let bytes: u64 = computed.iter().flatten().map(Block::bytes).sum();
            budget.release(bound_bytes - bytes);
            blocks.extend(computed.into_iter().flatten());
            entries += blocks[first_new..].iter().map(|block| block.cols.len() as u64).sum::<u64>();
            check_entries(entries)?;
        }

        budget.release(marker_bytes);
        Ok(Self { blocks })
    }
}

impl<T: Copy> BlockedRows<T> {
    /// Returns the columns and values of one row.
    #[inline(always)]
    pub(crate) fn row(&self, row: usize) -> (&[u32], &[T]) {
        let block = &self.blocks[row / BLOCK_ROWS];
        let local_row = row % BLOCK_ROWS;
        let range = block.pointers[local_row] as usize..block.pointers[local_row + 1] as usize;
        (&block.cols[range.clone()], &block.values[range])
    }

    /// Returns the number of stored entries.
    pub(crate) fn entries(&self) -> usize {
        self.blocks.iter().map(|block| block.cols.len()).sum()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.blocks.iter().map(Block::bytes).sum()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Block<T>> {
        self.blocks.iter()
    }
}

impl<T: Copy + Default + std::ops::AddAssign> Workspace<T> {
    fn new(cols: usize) -> Self {
        Self { markers: vec![Marker { row: NONE, index: 0 }; cols], cols: vec![], values: vec![] }
    }

    /// Builds the rows in `range` of a sparse matrix as one CSR block, calling `add_row` for each.
    /// `bounds` holds the maximum number of entries of each row.
    fn compute(
        &mut self,
        range: Range<usize>,
        bounds: &[u32],
        add_row: &impl Fn(usize, &mut RowAccumulator<'_, T>),
    ) -> Block<T> {
        let max_entries = total(bounds);
        let mut pointers = Vec::with_capacity(range.len() + 1);
        pointers.push(0);
        let mut end = 0;
        for (row, &bound) in range.zip(bounds) {
            self.reserve(end + bound as usize, max_entries);
            let Self { markers, cols, values } = self;
            let mut sum =
                RowAccumulator { markers, cols, values, start: end, end, row: row as u32 };
            add_row(row, &mut sum);
            end = sum.end;
            pointers.push(end as u32);
        }
        // The block is copied out at its exact size; the workspace keeps its capacity for the next
        // block.
        Block { pointers, cols: self.cols[..end].to_vec(), values: self.values[..end].to_vec() }
    }

    /// Grows the scratch buffers for column indices and values to hold `needed` matrix entries, but
    /// never beyond `max_entries`.
    #[inline(always)]
    fn reserve(&mut self, needed: usize, max_entries: usize) {
        if self.cols.len() < needed {
            let length = (2 * needed).min(max_entries);
            self.cols.resize(length, 0);
            self.values.resize(length, T::default());
        }
    }
}

fn total(bounds: &[u32]) -> usize {
    bounds.iter().map(|&bound| bound as usize).sum()
}

impl<T> Block<T> {
    fn bytes(&self) -> u64 {
        let entries = self.cols.capacity() * 4 + self.values.capacity() * size_of::<T>();
        (entries + self.pointers.capacity() * 4) as u64
    }
}
