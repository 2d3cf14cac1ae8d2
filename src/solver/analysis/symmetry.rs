//! The walk that brings every entry beside the diagonal together with its mirror, without a transpose:
//! what it tells is the symmetry of `A`, and which unknowns hang together.
//!
//! Rows are read from the first to the last. Those entries of row `j` that stand left of its diagonal are
//! asked for by the rows above it, in ascending order, so one position per row finds them all.

use super::{Asymmetry, Components, SYMMETRY_ROUNDING, Symmetry};
use crate::sparse::kernel::prefetch;
use crate::sparse::system::Rows;

/// Matrices with fewer rows keep their positions in cache.
const MIN_PREFETCHED_ROWS: usize = 1 << 15;
/// How many entries ahead the position of a row is asked for; half as many ahead, what stands there.
const PREFETCH_DISTANCE: usize = 32;

/// What the walk keeps of a row, side by side because it is looked at together.
#[derive(Clone, Copy)]
struct RowState {
    /// The first entry left of the diagonal that no row above has asked for.
    next: u32,
    /// Up the tree of unknowns that hang together; a root is its own parent.
    parent: u32,
}

struct SymmetryScan<'a> {
    rows: Rows<'a>,
    states: Vec<RowState>,
    /// Trees that are left.
    component_count: usize,
    symmetry: Symmetry,
}

/// Symmetry of `A`, and connected components of the graph of `A + Aᵀ`. One look at each entry, one random
/// access of 8 bytes and one of 4 for each above the diagonal; 8 n bytes. Almost O(nnz).
pub(crate) fn scan(rows: Rows<'_>) -> (Symmetry, Components) {
    let states = (0..).zip(&rows.pointers[..rows.count()]);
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
    match rows.count() >= MIN_PREFETCHED_ROWS {
        true => (0..rows.count()).for_each(|row| scan.scan_row::<true>(row)),
        false => (0..rows.count()).for_each(|row| scan.scan_row::<false>(row)),
    }
    let components = scan.components();
    (scan.symmetry, components)
}

/// Whether the first entries have mirrors: decides only in which order things are found out.
pub(crate) fn looks_symmetric(rows: Rows<'_>) -> bool {
    const SAMPLE_SIZE: usize = 64;
    let entries = (0..rows.count()).flat_map(|row| {
        let (cols, values) = rows.row(row);
        cols.iter().zip(values).map(move |(&col, &value)| (row, col as usize, value))
    });
    entries.take(SAMPLE_SIZE).all(|(row, col, value)| {
        let (cols, values) = rows.row(col);
        cols.binary_search(&(row as u32)).is_ok_and(|k| values[k] == value)
    })
}

impl SymmetryScan<'_> {
    /// Reads row number `row`: what is left of its diagonal and was not asked for has no mirror; what is
    /// right of it asks for its own.
    #[inline(always)]
    fn scan_row<const PREFETCHED: bool>(&mut self, row: usize) {
        let Rows { pointers, indices, values, .. } = self.rows;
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
            let (col, value) = (indices[k], values[k]);
            let mirrored = self.compare_transposed(row as u32, col, value);
            if (value != 0.0 || mirrored != 0.0) && self.states[col as usize].parent != root {
                root = self.union(root, col);
            }
        }
    }

    #[inline(always)]
    fn prefetch(&self, k: usize) {
        let indices = self.rows.indices;
        if let Some(&col) = indices.get(k + PREFETCH_DISTANCE) {
            prefetch(&self.states, col as usize);
        }
        if let Some(&col) = indices.get(k + PREFETCH_DISTANCE / 2) {
            let next = self.states[col as usize].next as usize;
            prefetch(indices, next);
            prefetch(self.rows.values, next);
        }
    }

    /// The value at `(col, row)`, below the diagonal; 0 where nothing is stored. Compares it with `value`.
    #[inline(always)]
    fn compare_transposed(&mut self, row: u32, col: u32, value: f64) -> f64 {
        let end = self.rows.pointers[col as usize + 1] as usize;
        let mut k = self.states[col as usize].next as usize;
        while k < end && self.rows.indices[k] < row {
            self.record_unpaired(col as usize, self.rows.indices[k], self.rows.values[k]);
            k += 1;
        }
        let found = k < end && self.rows.indices[k] == row;
        let mirrored = if found { self.rows.values[k] } else { 0.0 };
        self.states[col as usize].next = (k + usize::from(found)) as u32;
        self.symmetry.pattern &= found;
        if value != mirrored {
            self.record_asymmetry(row, col, value, mirrored);
        }
        mirrored
    }

    /// An entry below the diagonal whose mirror is not stored.
    #[inline(always)]
    fn record_unpaired(&mut self, row: usize, col: u32, value: f64) {
        self.symmetry.pattern = false;
        if value != 0.0 {
            self.record_asymmetry(col, row as u32, 0.0, value);
            self.union(row as u32, col);
        }
    }

    /// `a(row, col) = value ≠ mirrored = a(col, row)`, with `row < col`.
    #[inline(always)]
    fn record_asymmetry(&mut self, row: u32, col: u32, value: f64, mirrored: f64) {
        let scale = value.abs().max(mirrored.abs());
        let mut difference = (value / scale - mirrored / scale).abs();
        if difference > SYMMETRY_ROUNDING && self.symmetry.holds_up_to_rounding() {
            // What is left of terms that cancel is as far off as they were.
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

    /// `√|a_ii a_jj|`, which no entry of a definite matrix exceeds.
    fn diagonal_scale(&self, row: u32, col: u32) -> f64 {
        let root = |k: u32| self.rows.diagonal(k as usize).unwrap_or(0.0).abs().sqrt();
        root(row) * root(col)
    }

    /// Joins the trees of two nodes; returns the root of both.
    #[inline(always)]
    fn union(&mut self, node: u32, other: u32) -> u32 {
        let (root, other) = (self.find_root(node), self.find_root(other));
        // The smaller number stays root, so that paths only lead down.
        self.states[root.max(other) as usize].parent = root.min(other);
        self.component_count -= usize::from(root != other);
        root.min(other)
    }

    /// The root of a node; shortens the path by half on the way (Tarjan and van Leeuwen).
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
