//! Where the entries of the factors stand. Columns that share their rows form a *run*; the row list of
//! a run is stored once, and a column of it owns a tail of that list.
//!
//! The columns of a run with columns `f..=e` and `S` the rows below it: column `c` has the rows
//! `c + 1, …, e, S…`, so that one pass over `S` serves several columns (see `groups`).

use std::ops::Range;

use super::elimination_tree::NONE;
use super::graph::Graph;

/// Column of `L` and of `M` below the diagonal.
#[derive(Debug, Clone, Copy)]
pub(super) struct Column {
    /// Position of its first value.
    pub start: u32,
    /// Position of its first row in the row lists.
    pub rows: u32,
    /// Entries.
    pub len: u32,
    /// The last column of its run.
    pub last: u32,
}

/// The filled pattern of `P A Pᵀ` and the way between both numberings.
///
/// Holds for every column `c` below n: `start + len` counts values, `rows + len` lies within the row
/// lists, rows ascend, exceed `c` and are below n, the first row is the parent of `c` in the
/// elimination tree, `c ≤ last < n`, and the rows after `last` are those of column `last`.
#[derive(Debug)]
pub(super) struct SymbolicFactor {
    /// The row of `A` that is eliminated k-th, and when each row is.
    pub order: Vec<u32>,
    pub position: Vec<u32>,
    pub columns: Vec<Column>,
    pub rows: Vec<u32>,
    /// Entries of all columns from a column to its root.
    pub path_entries: Vec<u32>,
}

/// Columns `first..=last` that get the same rows, `below` of them after `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Supernode {
    pub first: u32,
    pub last: u32,
    pub below: u32,
}

impl Supernode {
    fn width(self) -> u64 {
        u64::from(self.last - self.first) + 1
    }

    /// Values of `L` that its columns take.
    pub fn entries(self) -> u64 {
        self.width() * (self.width() - 1) / 2 + self.width() * u64::from(self.below)
    }

    /// Positions its row list takes.
    pub fn row_list_len(self) -> u64 {
        self.width() - 1 + u64::from(self.below)
    }
}

/// Joins a run to the one after it where the zeros that this stores are at most this part of the
/// entries, or the joined run is narrow.
const MAX_ZERO_FRACTION: f64 = 0.25;
const NARROW_WIDTH: u64 = 4;
const MAX_NARROW_ZERO_FRACTION: f64 = 0.5;

/// The runs of a postordered tree with the given column counts. Neighbours are joined where sharing
/// their rows costs few stored zeros: a pass over four columns is hardly dearer than over one.
pub(super) fn supernodes(parents: &[u32], counts: &[u32]) -> Vec<Supernode> {
    let mut supernodes: Vec<(Supernode, u64)> = vec![];
    for column in 0..parents.len() as u32 {
        let below = counts[column as usize];
        let mut supernode = Supernode { first: column, last: column, below };
        let mut true_entries = u64::from(below);
        // From the right: a run that grew may take in the one before it.
        while let Some(&(previous, previous_entries)) = supernodes.last() {
            if parents[previous.last as usize] != supernode.first {
                break;
            }
            let merged = Supernode { first: previous.first, ..supernode };
            if !should_merge(
                merged,
                previous_entries + true_entries,
                previous.below == supernode.below + 1,
            ) {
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

fn should_merge(merged: Supernode, true_entries: u64, exact: bool) -> bool {
    let zeros = (merged.entries() - true_entries) as f64;
    let max_fraction = match merged.width() <= NARROW_WIDTH {
        true => MAX_NARROW_ZERO_FRACTION,
        false => MAX_ZERO_FRACTION,
    };
    (exact && zeros == 0.0) || zeros <= max_fraction * merged.entries() as f64
}

impl SymbolicFactor {
    /// Fills in the pattern. `graph` is postordered and named by elimination; O(entries of the row
    /// lists).
    pub fn new(
        order: Vec<u32>,
        position: Vec<u32>,
        graph: &Graph,
        supernodes: &[Supernode],
    ) -> Self {
        let n = graph.count();
        let mut columns = Vec::with_capacity(n);
        let total_rows: u64 = supernodes.iter().map(|supernode| supernode.row_list_len()).sum();
        let mut rows: Vec<u32> = Vec::with_capacity(total_rows as usize);
        // The runs whose parent is a column of the run with this last column.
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
                graph.neighbors(column as usize).iter().for_each(|&row| visit(row, &mut rows));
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
                "counts foretell the rows"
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
        let path_entries = path_entries(&columns, &rows);
        Self { order, position, columns, rows, path_entries }
    }

    pub fn count(&self) -> usize {
        self.columns.len()
    }

    /// Values of `L`, stored zeros included.
    pub fn entries(&self) -> usize {
        self.columns.last().map_or(0, |column| (column.start + column.len) as usize)
    }

    /// Rows of a column, its parent first.
    pub fn row_indices(&self, column: usize) -> &[u32] {
        let Column { rows, len, .. } = self.columns[column];
        &self.rows[rows as usize..(rows + len) as usize]
    }

    /// Where column `column` keeps the value of `row > column`, none outside the fill. O(log rows).
    pub fn slot(&self, column: u32, row: u32) -> Option<usize> {
        let Column { start, last, .. } = self.columns[column as usize];
        let offset = if row <= last {
            row - column - 1
        } else {
            last - column + self.row_indices(last as usize).binary_search(&row).ok()? as u32
        };
        Some((start + offset) as usize)
    }

    /// Of a part of a path, the columns before `row`, and the offset of `row` in them: column `c` keeps it
    /// at `start + offset − c`. `row` is in the fill of the part's first column.
    pub fn locate_row(&self, segment: Range<usize>, row: usize) -> (Range<usize>, usize) {
        let last = segment.end - 1;
        if row <= last {
            return (segment.start..row, row - 1);
        }
        let index = self.row_indices(last).binary_search(&(row as u32));
        let index = index.expect("an entry in the fill stays in it along its path");
        (segment, last + index)
    }

    /// The path of a column to its root, from below: of each run on it, the columns that belong to it.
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

    /// The first column of the run that ends at `last`.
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

/// Bytes of a [`SymbolicFactor`] of n columns.
pub(super) fn memory_bytes(n: usize, row_list_len: u64) -> u64 {
    (size_of::<Column>() as u64 + 3 * 4) * n as u64 + 4 * row_list_len
}

fn path_entries(columns: &[Column], rows: &[u32]) -> Vec<u32> {
    let mut entries = vec![0; columns.len()];
    for (index, column) in columns.iter().enumerate().rev() {
        let above = match column.len {
            0 => 0,
            _ => entries[rows[column.rows as usize] as usize],
        };
        entries[index] = column.len + above;
    }
    entries
}
