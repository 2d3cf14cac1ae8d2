//! The symbolic factor: the sparsity pattern shared by `L` and `M` in the factorization `L D Mᵀ`.
//!
//! Consecutive columns with the same rows form a *supernode*. Its row list is stored once, and each
//! of its columns uses a suffix of that list. In a supernode with columns `f..=e` and rows `S`
//! below it, column `c` has the rows `c + 1, …, e, S…`, so one pass over `S` serves several columns
//! (see `substitution`).

use std::ops::Range;

use super::elimination_tree::NONE;
use super::graph::Graph;

/// The storage layout of the subdiagonal part of one column of `L` and `M`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Column {
    /// Offset at which this column begins in the value arrays of the triangular factors `L` and
    /// `M`.
    pub start: u32,
    /// Offset of the column's first row index in [`SymbolicFactor::rows`].
    pub rows: u32,
    /// Number of entries that this column of the triangular factor stores below the diagonal.
    pub len: u32,
    /// Last column of the supernode that contains this column.
    pub last: u32,
}

/// The filled pattern of `P A Pᵀ`, with the permutation `P` and its inverse.
///
/// Unsafe code relies on these invariants for every column `c < n`:
/// - `start + len` is at most the number of values, and `rows + len` at most the length of the row
///   lists.
/// - Row indices are ascending, greater than `c` and less than n. The first is the parent of `c` in
///   the elimination tree.
/// - `c ≤ last < n`, and the rows after `last` are those of column `last`.
#[derive(Debug)]
pub(super) struct SymbolicFactor {
    /// The row of `A` that is eliminated at each step. `position` is the inverse permutation.
    pub order: Vec<u32>,
    pub position: Vec<u32>,
    pub columns: Vec<Column>,
    pub rows: Vec<u32>,
    /// `rows` in the numbering of `A`, so that a substitution permutes nothing.
    pub unknowns: Vec<u32>,
    /// The first column of each supernode, followed by n.
    pub starts: Vec<u32>,
    /// The mean number of entries of `L` on the path from a column to its root.
    pub mean_path_entries: u64,
}

/// The adjacent factor columns `first..=last`, which have the same pattern after row `last`.
/// `below` is the number of rows in that shared pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Supernode {
    pub first: u32,
    pub last: u32,
    pub below: u32,
}

impl Supernode {
    pub fn width(self) -> u64 {
        u64::from(self.last - self.first) + 1
    }

    /// Returns the number of values that the supernode occupies in `L`.
    pub fn entries(self) -> u64 {
        self.width() * (self.width() - 1) / 2 + self.width() * u64::from(self.below)
    }

    /// Returns the number of row indices stored for this supernode (group of factor columns): those
    /// below the diagonal of its first column, which the other columns share.
    pub fn row_list_len(self) -> u64 {
        self.width() - 1 + u64::from(self.below)
    }
}

/// Maximum fraction of explicit zeros in a merged supernode.
const MAX_ZERO_FRACTION: f64 = 0.15;

/// Minimum number of rows of a supernode with explicit zeros. Shorter ones gain nothing by merging.
const MIN_RELAXED_ROWS: u64 = 8;

/// Partitions a postordered elimination tree with the given column counts into relaxed supernodes.
///
/// Adjacent supernodes are merged if that adds few explicit zeros, because a pass over four columns
/// costs little more than a pass over one.
pub(super) fn supernodes(parents: &[u32], counts: &[u32]) -> Vec<Supernode> {
    let mut supernodes: Vec<(Supernode, u64)> = vec![];
    for column in 0..parents.len() as u32 {
        let below = counts[column as usize];
        let mut supernode = Supernode { first: column, last: column, below };
        let mut true_entries = u64::from(below);
        // Merge leftward: after growing, a supernode may absorb its predecessor too.
        while let Some(&(previous, previous_entries)) = supernodes.last() {
            if parents[previous.last as usize] != supernode.first {
                break;
            }
            let merged = Supernode { first: previous.first, ..supernode };
            if !should_merge(merged, previous_entries + true_entries) {
                break;
            }
            supernode = merged;
            true_entries += previous_entries;
            supernodes.pop();
        }
        supernodes.push((supernode, true_entries));
    }
    supernodes.into_iter().map(|(supernode, _)| supernode).collect()
}

fn should_merge(merged: Supernode, true_entries: u64) -> bool {
    let zeros = merged.entries() - true_entries;
    let is_long = u64::from(merged.below) + merged.width() >= MIN_RELAXED_ROWS;
    zeros == 0 || is_long && zeros as f64 <= MAX_ZERO_FRACTION * merged.entries() as f64
}

impl SymbolicFactor {
    /// Computes the filled pattern of `graph` in the elimination `order`, in which every supernode
    /// precedes its parent. O(total length of the row lists).
    pub fn new(
        order: Vec<u32>,
        position: Vec<u32>,
        graph: &Graph,
        supernodes: &[Supernode],
    ) -> Self {
        let (n, graph) = (order.len(), graph.permuted(&order, &position));
        let mut columns = Vec::with_capacity(n);
        let total_rows: u64 = supernodes.iter().map(|supernode| supernode.row_list_len()).sum();
        let mut rows: Vec<u32> = Vec::with_capacity(total_rows as usize);
        // Linked lists of the children of each supernode, indexed by its last column.
        let mut first_child = vec![NONE; n];
        let mut next_child = vec![NONE; n];
        let mut supernode_of = vec![0; n];
        supernodes.iter().for_each(|supernode| {
            supernode_of[supernode.first as usize..=supernode.last as usize].fill(supernode.last)
        });
        let mut seen = vec![NONE; n];
        let mut start = 0;
        for supernode in supernodes {
            let list_start = rows.len() as u32;
            rows.extend(supernode.first + 1..=supernode.last);
            let below_start = rows.len();
            let mut visit = |row: u32, rows: &mut Vec<u32>| {
                if row > supernode.last && seen[row as usize] != supernode.last {
                    seen[row as usize] = supernode.last;
                    rows.push(row);
                }
            };
            for column in supernode.first..=supernode.last {
                graph.neighbors(column).for_each(|row| visit(row, &mut rows));
            }
            let mut child = first_child[supernode.last as usize];
            while child != NONE {
                let Column { rows: from, len, .. } = columns[child as usize];
                (from..from + len).for_each(|index| visit(rows[index as usize], &mut rows));
                child = next_child[child as usize];
            }
            rows[below_start..].sort_unstable();
            assert!(
                rows.len() - below_start == supernode.below as usize,
                "the row list must match the predicted column count"
            );
            if let Some(&parent) = rows.get(below_start) {
                let head = &mut first_child[supernode_of[parent as usize] as usize];
                next_child[supernode.last as usize] = std::mem::replace(head, supernode.last);
            }
            for column in supernode.first..=supernode.last {
                let len = supernode.last - column + supernode.below;
                let rows = list_start + (column - supernode.first);
                columns.push(Column { start, rows, len, last: supernode.last });
                start += len;
            }
        }
        Self {
            mean_path_entries: mean_path_entries(&columns, &rows),
            unknowns: rows.iter().map(|&row| order[row as usize]).collect(),
            starts: supernodes.iter().map(|it| it.first).chain([n as u32]).collect(),
            order,
            position,
            columns,
            rows,
        }
    }

    pub fn count(&self) -> usize {
        self.columns.len()
    }

    /// Returns the number of values in `L`, including explicit zeros.
    pub fn entries(&self) -> usize {
        self.columns.last().map_or(0, |column| (column.start + column.len) as usize)
    }

    /// Returns the subdiagonal row indices of `column`. The first is its parent in the elimination
    /// tree.
    pub fn row_indices(&self, column: usize) -> &[u32] {
        let Column { rows, len, .. } = self.columns[column];
        &self.rows[rows as usize..(rows + len) as usize]
    }

    /// Returns the index of entry (`row`, `column`) in the value array of the triangular factor,
    /// for `row > column`, or `None` if it is outside the sparsity pattern. O(log rows).
    pub fn slot(&self, column: u32, row: u32) -> Option<usize> {
        let Column { start, last, .. } = self.columns[column as usize];
        let offset = if row <= last {
            row - column - 1
        } else {
            last - column + self.row_indices(last as usize).binary_search(&row).ok()? as u32
        };
        Some((start + offset) as usize)
    }

    /// Iterates over the elimination tree path from `column` to its root, yielding one range of
    /// columns per supernode.
    #[inline]
    pub fn path(&self, column: usize) -> impl Iterator<Item = Range<usize>> + '_ {
        let mut next = Some(column);
        std::iter::from_fn(move || {
            let first = next?;
            let last = self.columns[first].last as usize;
            next = self.row_indices(last).first().map(|&parent| parent as usize);
            Some(first..last + 1)
        })
    }

    /// Returns the first column of the supernode that ends at `last`.
    pub fn supernode_start(&self, last: usize) -> usize {
        let mut first = last;
        while first > 0 && self.columns[first - 1].last as usize == last {
            first -= 1;
        }
        first
    }

    pub fn memory_bytes(&self) -> u64 {
        memory_bytes(self.count(), self.rows.len() as u64)
    }
}

/// Returns the size of a [`SymbolicFactor`] with `n` columns.
pub(super) fn memory_bytes(n: usize, row_list_len: u64) -> u64 {
    (size_of::<Column>() as u64 + 3 * 4) * n as u64 + 8 * row_list_len
}

fn mean_path_entries(columns: &[Column], rows: &[u32]) -> u64 {
    let mut entries = vec![0; columns.len()];
    for (index, column) in columns.iter().enumerate().rev() {
        let above = match column.len {
            0 => 0,
            _ => entries[rows[column.rows as usize] as usize],
        };
        entries[index] = u64::from(column.len) + above;
    }
    entries.iter().sum::<u64>() / columns.len() as u64
}
