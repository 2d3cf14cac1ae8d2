//! Finds the symmetry and the connected components of `A` in one scan, which pairs each
//! off-diagonal entry `a_ij` with `a_ji` without a transpose.
//!
//! Rows are scanned in order. The entries left of the diagonal in row `j` are then looked up by the
//! earlier rows in ascending column order, so one cursor per row is enough to find them all.

use super::{Asymmetry, Components, SYMMETRY_ROUNDING, Symmetry};
use crate::sparse::csr::Rows;
use crate::sparse::kernel::prefetch;
use crate::sparse::pattern::Adjacency;

/// Minimum number of rows for the symmetry scan to prefetch. With fewer, its per-row cursors stay
/// in cache.
const MIN_PREFETCHED_ROWS: usize = 1 << 15;
/// How many matrix entries ahead the symmetry scan prefetches its per-row cursors. The entries they
/// point to are prefetched at half this distance.
const PREFETCH_DISTANCE: usize = 32;

/// One row's state in the symmetry scan: a cursor into its entries and its union-find parent. The
/// fields are accessed together, so they share a cache line.
#[derive(Clone, Copy)]
struct RowState {
    /// Index of this row's first entry left of the diagonal that the symmetry scan has not yet
    /// looked up from an earlier row.
    next: u32,
    /// Parent in the union-find forest. A root is its own parent.
    parent: u32,
}

struct SymmetryScan<'a> {
    rows: Rows<'a>,
    states: Vec<RowState>,
    /// Number of trees in the union-find forest.
    component_count: usize,
    symmetry: Symmetry,
}

/// Returns the symmetry of `A` and the connected components of the graph of `|A| + |Aᵀ|`.
///
/// Visits each entry once, with one 8-byte and one 4-byte random access per entry above the
/// diagonal. Takes almost O(nnz) time and 8 n bytes.
pub(crate) fn scan(rows: Rows<'_>) -> (Symmetry, Components) {
    let states = (0..).zip(&rows.pointers()[..rows.count()]);
    let mut scan = SymmetryScan {
        rows,
        states: states.map(|(row, &next)| RowState { next, parent: row }).collect(),
        component_count: rows.count(),
        symmetry: Symmetry {
            pattern: true,
            values: true,
            max_relative_difference: 0.0,
            first_asymmetry: None,
        },
    };
    if rows.count() >= MIN_PREFETCHED_ROWS {
        (0..rows.count()).for_each(|row| scan.scan_row::<true>(row));
    } else {
        (0..rows.count()).for_each(|row| scan.scan_row::<false>(row));
    }
    let components = scan.components();
    (scan.symmetry, components)
}

/// Returns whether the first few entries of `A` are symmetric up to rounding.
pub(crate) fn looks_symmetric(rows: Rows<'_>) -> bool {
    const SAMPLE_SIZE: usize = 64;
    let entries = (0..rows.count()).flat_map(|row| {
        let (cols, values) = rows.row(row);
        cols.iter().zip(values).map(move |(&col, &value)| (row, col as usize, value))
    });
    entries.take(SAMPLE_SIZE).all(|(row, col, value)| {
        let mirrored = rows.value_at(col, row as u32);
        (value - mirrored).abs() <= SYMMETRY_ROUNDING * value.abs().max(mirrored.abs())
    })
}

impl SymmetryScan<'_> {
    /// Scans one row. Entries left of the diagonal that no earlier row has looked up are unpaired.
    /// Entries right of the diagonal are compared with their transposed counterparts.
    #[inline(always)]
    fn scan_row<const PREFETCHED: bool>(&mut self, row: usize) {
        let Adjacency { pointers, indices } = self.rows.lists();
        let values = self.rows.values();
        let end = pointers[row + 1] as usize;
        let mut k = self.states[row].next as usize;
        while k < end && (indices[k] as usize) < row {
            self.record_unpaired(row, indices[k], values[k]);
            k += 1;
        }
        k += usize::from(k < end && indices[k] as usize == row);
        let mut root = self.find_root(row as u32);
        for k in k..end {
            if PREFETCHED {
                self.prefetch(k);
            }
            let col = indices[k];
            let value = values[k];
            let mirrored = self.compare_transposed(row as u32, col, value);
            if (value != 0.0 || mirrored != 0.0) && self.states[col as usize].parent != root {
                root = self.union(root, col);
            }
        }
    }

    #[inline(always)]
    fn prefetch(&self, k: usize) {
        let indices = self.rows.indices();
        if let Some(&col) = indices.get(k + PREFETCH_DISTANCE) {
            prefetch(&self.states, col as usize);
        }
        if let Some(&col) = indices.get(k + PREFETCH_DISTANCE / 2) {
            let next = self.states[col as usize].next as usize;
            prefetch(indices, next);
            prefetch(self.rows.values(), next);
        }
    }

    /// Looks up the entry `(col, row)` below the diagonal, records whether it differs from `value`,
    /// and returns it (0 if it is not stored).
    #[inline(always)]
    fn compare_transposed(&mut self, row: u32, col: u32, value: f64) -> f64 {
        let end = self.rows.pointers()[col as usize + 1] as usize;
        let mut k = self.states[col as usize].next as usize;
        while k < end && self.rows.indices()[k] < row {
            self.record_unpaired(col as usize, self.rows.indices()[k], self.rows.values()[k]);
            k += 1;
        }
        let found = k < end && self.rows.indices()[k] == row;
        let mirrored = if found { self.rows.values()[k] } else { 0.0 };
        self.states[col as usize].next = (k + usize::from(found)) as u32;
        self.symmetry.pattern &= found;
        if value != mirrored {
            self.record_asymmetry(row, col, value, mirrored);
        }
        mirrored
    }

    /// Records an entry below the diagonal whose transposed counterpart is not stored.
    #[inline(always)]
    fn record_unpaired(&mut self, row: usize, col: u32, value: f64) {
        self.symmetry.pattern = false;
        if value != 0.0 {
            self.record_asymmetry(col, row as u32, 0.0, value);
            self.union(row as u32, col);
        }
    }

    /// Records that `a(row, col) = value` differs from `a(col, row) = mirrored`, where `row < col`.
    #[inline(always)]
    fn record_asymmetry(&mut self, row: u32, col: u32, value: f64, mirrored: f64) {
        let scale = value.abs().max(mirrored.abs());
        let mut difference = (value / scale - mirrored / scale).abs();
        if difference > SYMMETRY_ROUNDING && self.symmetry.holds_up_to_rounding() {
            // An entry produced by cancellation has the absolute error of its terms, so compare
            // with the diagonal too.
            let scaled_difference = difference * (scale / self.diagonal_scale(row, col));
            difference =
                if scaled_difference <= SYMMETRY_ROUNDING { scaled_difference } else { difference };
        }
        let symmetry = &mut self.symmetry;
        symmetry.values = false;
        symmetry.max_relative_difference = symmetry.max_relative_difference.max(difference);
        let asymmetry = Asymmetry { row: row as usize, col: col as usize, value, mirrored };
        let first = symmetry.first_asymmetry.get_or_insert(asymmetry);
        if (asymmetry.row, asymmetry.col) < (first.row, first.col) {
            *first = asymmetry;
        }
    }

    /// Returns `√|a_ii a_jj|`, which bounds `|a_ij|` in a definite matrix.
    fn diagonal_scale(&self, row: u32, col: u32) -> f64 {
        let root = |k: u32| self.rows.diagonal(k as usize).unwrap_or(0.0).abs().sqrt();
        root(row) * root(col)
    }

    /// Merges the trees of two nodes and returns their common root.
    #[inline(always)]
    fn union(&mut self, node: u32, other: u32) -> u32 {
        let root = self.find_root(node);
        let other = self.find_root(other);
        // The smaller index becomes the root, so a parent never has a larger index than its child.
        self.states[root.max(other) as usize].parent = root.min(other);
        self.component_count -= usize::from(root != other);
        root.min(other)
    }

    /// Returns the root of a node's tree, with path halving (Tarjan and van Leeuwen).
    #[inline(always)]
    fn find_root(&mut self, mut node: u32) -> u32 {
        loop {
            let parent = self.states[node as usize].parent;
            if parent == node {
                return node;
            }
            let grandparent = self.states[parent as usize].parent;
            self.states[node as usize].parent = grandparent;
            node = grandparent;
        }
    }

    fn components(&mut self) -> Components {
        let n = self.states.len();
        if self.component_count == 1 {
            return Components { count: 1, largest: n };
        }
        let mut sizes = vec![0u32; n];
        for node in 0..n as u32 {
            sizes[self.find_root(node) as usize] += 1;
        }
        let largest = sizes.into_iter().max().map_or(0, |size| size as usize);
        Components { count: self.component_count, largest }
    }
}
