//! Sparsity patterns: adjacency lists of any shape, and the validated pattern of a square matrix.

use std::ops::Range;
use std::sync::Arc;

use sprs::CsMatI;

use crate::sparse::kernel;
use crate::sparse::row_order::{BATCH_ROWS, RowOrder};

/// Borrowed adjacency lists. Every access is checked, so unsafe code must not rely on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Adjacency<'a> {
    /// List `i` is `indices[pointers[i]..pointers[i + 1]]`.
    pub pointers: &'a [u32],
    pub indices: &'a [u32],
}

impl<'a> Adjacency<'a> {
    /// Returns the number of lists.
    pub(crate) fn count(&self) -> usize {
        self.pointers.len() - 1
    }

    /// Returns the positions of a list in `indices`.
    #[inline]
    pub(crate) fn range(&self, row: usize) -> Range<usize> {
        self.pointers[row] as usize..self.pointers[row + 1] as usize
    }

    #[inline]
    pub(crate) fn cols(&self, row: usize) -> &'a [u32] {
        &self.indices[self.range(row)]
    }

    /// Returns the list of each entry. A loop over them has no branch at the end of a short list, which
    /// the processor would mispredict.
    pub(crate) fn entry_rows(&self) -> impl Iterator<Item = u32> + use<> {
        let mut starts = vec![0_u32; self.indices.len() + 1];
        self.pointers[1..].iter().for_each(|&start| starts[start as usize] += 1);
        starts.pop();
        let mut row = 0;
        starts.into_iter().map(move |count| {
            row += count;
            row
        })
    }

    /// Returns the list that contains `indices[entry]`. O(log n).
    pub(crate) fn row_of(&self, entry: usize) -> usize {
        self.pointers.partition_point(|&start| start as usize <= entry) - 1
    }

    /// Returns the position of `(row, col)` in `indices`, if the lists are sorted.
    pub(crate) fn find(&self, row: usize, col: u32) -> Option<usize> {
        let offset = self.cols(row).binary_search(&col).ok()?;
        Some(self.pointers[row] as usize + offset)
    }
}

/// The borrowed pattern of an n × n matrix in CSR form.
///
/// Unsafe code relies on these invariants: the n + 1 pointers ascend from 0 to the number of
/// entries, and the columns of each row ascend strictly and are less than n.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SquarePattern<'a> {
    lists: Adjacency<'a>,
    /// `None` for the natural order.
    order: Option<&'a RowOrder>,
    /// `None` if the arrays cannot be shared.
    owner: Option<&'a Arc<SparsityPattern>>,
}

impl<'a> SquarePattern<'a> {
    /// Views the pattern of `matrix`, whose indices `sprs` has validated.
    ///
    /// # Panics
    /// Panics unless it is square and in CSR form, and its first row pointer is 0.
    pub(crate) fn of<T>(matrix: &'a CsMatI<T, u32>) -> Self {
        let pointers = matrix.indptr().into_raw_storage();
        assert!(matrix.is_csr(), "the matrix must be in CSR form");
        assert!(matrix.rows() == matrix.cols(), "the matrix must be square");
        assert!(pointers[0] == 0, "the first row pointer must be 0");
        assert!(pointers[matrix.rows()] as usize == matrix.indices().len());
        Self { lists: Adjacency { pointers, indices: matrix.indices() }, order: None, owner: None }
    }

    /// Makes [`for_each_row`](Self::for_each_row) visit the rows in `order`.
    pub(crate) fn in_order(self, order: &'a RowOrder) -> Self {
        assert!(order.offsets().len() == self.lists.count());
        Self { order: Some(order), ..self }
    }

    #[inline(always)]
    pub(crate) fn lists(self) -> Adjacency<'a> {
        self.lists
    }

    /// Returns an owned pattern. It is a copy only if this one is not shared already.
    pub(crate) fn to_shared(self) -> Arc<SparsityPattern> {
        self.owner.cloned().unwrap_or_else(|| {
            let pointers = self.lists.pointers.to_vec();
            let indices = self.lists.indices.to_vec();
            Arc::new(SparsityPattern { pointers, indices, order: None })
        })
    }

    /// Compares the patterns. O(1) if this is a view of `other`.
    pub(crate) fn equals(self, other: &Arc<SparsityPattern>) -> bool {
        self.owner.is_some_and(|owner| Arc::ptr_eq(owner, other)) || self.lists == other.lists()
    }

    /// Calls `visit` once for each row of `range`, in any order, with its columns and `values`.
    #[inline(always)]
    pub(crate) fn for_each_row<T>(
        self,
        range: Range<usize>,
        values: &[T],
        mut visit: impl FnMut(usize, &[u32], &[T]),
    ) {
        let indices = self.lists.indices;
        assert!(values.len() == indices.len());
        for first in range.clone().step_by(BATCH_ROWS) {
            let end = range.end.min(first + BATCH_ROWS);
            let pointers = &self.lists.pointers[first..=end];
            let len = end - first;
            let is_batch =
                first % BATCH_ROWS == 0 && (len == BATCH_ROWS || end == self.lists.count());
            let offsets = match self.order.filter(|_| is_batch) {
                Some(order) => &order.offsets()[first..end],
                None => RowOrder::natural(len),
            };
            // Sorted rows are read in no order, so they prefetch the next batch.
            let mut ahead = pointers[len] as usize;
            let stride = (pointers[len] - pointers[0]) as usize / len + 1;
            for offset in offsets.iter().map(|&offset| usize::from(offset)) {
                kernel::prefetch(values, ahead);
                kernel::prefetch(indices, ahead);
                ahead += stride;
                // SAFETY: `offsets` is a permutation of this batch, whose row pointers ascend to at
                // most the number of entries.
                let (cols, values) = unsafe {
                    let entries = *pointers.get_unchecked(offset) as usize
                        ..*pointers.get_unchecked(offset + 1) as usize;
                    (indices.get_unchecked(entries.clone()), values.get_unchecked(entries))
                };
                visit(first + offset, cols, values);
            }
        }
    }
}

/// An owned [`SquarePattern`].
#[derive(Debug)]
pub(crate) struct SparsityPattern {
    pointers: Vec<u32>,
    indices: Vec<u32>,
    order: Option<RowOrder>,
}

impl SparsityPattern {
    /// Splits `matrix` into its pattern and its values. Panics like [`SquarePattern::of`].
    pub(crate) fn split<T>(matrix: CsMatI<T, u32>) -> (Self, Vec<T>) {
        let order = RowOrder::by_length(SquarePattern::of(&matrix).lists.pointers);
        let (pointers, indices, values) = matrix.into_raw_storage();
        (Self { pointers, indices, order: Some(order) }, values)
    }

    pub(crate) fn view(self: &Arc<Self>) -> SquarePattern<'_> {
        SquarePattern { lists: self.lists(), order: self.order.as_ref(), owner: Some(self) }
    }

    pub(crate) fn lists(&self) -> Adjacency<'_> {
        Adjacency { pointers: &self.pointers, indices: &self.indices }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (5 * self.pointers.len() + 4 * self.indices.len()) as u64
    }
}
