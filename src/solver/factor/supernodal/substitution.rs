//! Forward and back substitution for `K` right-hand sides, whose values for one unknown are stored
//! side by side. `L` and `M` have the same pattern, so a transposed solve only swaps them.
//!
//! Columns are processed in panels of up to four columns of one supernode. They share the rows
//! below the panel, so one pass over those rows serves all of them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use super::Supernodal;
use super::symbolic::{Column, SymbolicFactor};
use crate::sparse::kernel::{PREFETCH_DISTANCE, prefetch, vectorized};
use crate::types::orientation::Orientation;

/// The mean length of the columns of a network's factor is below this.
const MAX_NARROW_LENGTH: usize = 6;

/// Ranges of columns, each within one supernode, in ascending order.
pub(crate) type Paths = Vec<Range<usize>>;

impl Supernodal {
    /// Overwrites the n × `K` `block` with `A⁻¹ block` or `A⁻ᵀ block`.
    pub fn solve<const K: usize>(&self, block: &mut [[f64; K]], orientation: Orientation) {
        match self.is_narrow() {
            true => self.forward(self.single_columns(), orientation, block),
            false => self.forward(self.supernodes(), orientation, block),
        }
        self.backward_all(orientation, block);
    }

    /// Overwrites `block`, which is 0 outside the rows `support`, with `A⁻¹ block`.
    pub fn solve_sparse<const K: usize>(
        &self,
        support: impl Iterator<Item = u32>,
        block: &mut [[f64; K]],
    ) {
        self.forward(self.paths(support).into_iter(), Orientation::Normal, block);
        self.backward_all(Orientation::Normal, block);
    }

    /// Computes the rows of `A⁻¹ block` that lie on `paths`, for a `block` that is 0 elsewhere.
    pub fn solve_along<const K: usize>(&self, paths: &Paths, block: &mut [[f64; K]]) {
        self.forward(paths.iter().cloned(), Orientation::Normal, block);
        self.backward(paths.iter().cloned(), Orientation::Normal, block);
    }

    pub fn clear_along<const K: usize>(&self, paths: &Paths, block: &mut [[f64; K]]) {
        let unknowns = paths.iter().flat_map(|columns| &self.structure.order[columns.clone()]);
        unknowns.for_each(|&unknown| block[unknown as usize] = [0.0; K]);
    }

    /// Returns the columns on the paths from `unknowns` to the roots of the elimination tree.
    pub fn paths(&self, unknowns: impl Iterator<Item = u32>) -> Paths {
        let structure = &*self.structure;
        let position = |unknown: u32| Reverse(structure.position[unknown as usize] as usize);
        let (mut heads, mut paths) = (BinaryHeap::from_iter(unknowns.map(position)), Paths::new());
        while let Some(Reverse(head)) = heads.pop() {
            let next = heads.peek().map_or(usize::MAX, |next| next.0);
            for columns in structure.path(head) {
                if paths.last().is_some_and(|last| last.end > columns.start) {
                    break;
                }
                if columns.start > next {
                    heads.push(Reverse(columns.start));
                    break;
                }
                paths.push(columns);
            }
        }
        paths
    }

    fn backward_all<const K: usize>(&self, orientation: Orientation, block: &mut [[f64; K]]) {
        match self.is_narrow() {
            true => self.backward(self.single_columns(), orientation, block),
            false => self.backward(self.supernodes(), orientation, block),
        }
    }

    /// Returns whether the columns are so short that a loop over them beats one over supernodes.
    fn is_narrow(&self) -> bool {
        self.structure.entries() < MAX_NARROW_LENGTH * self.structure.count()
    }

    fn single_columns(&self) -> impl DoubleEndedIterator<Item = Range<usize>> {
        (0..self.structure.count()).map(|column| column..column + 1)
    }

    fn supernodes(&self) -> impl DoubleEndedIterator<Item = Range<usize>> {
        self.structure.starts.windows(2).map(|ends| ends[0] as usize..ends[1] as usize)
    }

    fn triangle(&self, is_lower: bool, block_len: usize) -> Triangle<'_> {
        let (structure, inverse_pivots) = (&*self.structure, &self.values.inverse_pivots[..]);
        let values = if is_lower { &self.values.lower[..] } else { self.values.upper_values() };
        assert!(values.len() == structure.entries());
        assert!([block_len, inverse_pivots.len()] == [structure.count(); 2]);
        let SymbolicFactor { columns, unknowns, order, .. } = structure;
        Triangle { columns, unknowns, order, values, inverse_pivots }
    }

    fn forward<const K: usize>(
        &self,
        ranges: impl Iterator<Item = Range<usize>>,
        orientation: Orientation,
        x: &mut [[f64; K]],
    ) {
        let triangle = self.triangle(orientation == Orientation::Normal, x.len());
        // SAFETY: `triangle` has checked the lengths, and each panel is within one supernode.
        vectorized(
            #[inline(always)]
            move || unsafe {
                for Range { mut start, end } in ranges {
                    while end - start > 4 {
                        triangle.forward::<4, K>(start, x);
                        start += 4;
                    }
                    match end - start {
                        1 => triangle.forward::<1, K>(start, x),
                        2 => triangle.forward::<2, K>(start, x),
                        3 => triangle.forward::<3, K>(start, x),
                        _ => triangle.forward::<4, K>(start, x),
                    }
                }
            },
        );
    }

    fn backward<const K: usize>(
        &self,
        ranges: impl DoubleEndedIterator<Item = Range<usize>>,
        orientation: Orientation,
        x: &mut [[f64; K]],
    ) {
        let triangle = self.triangle(orientation == Orientation::Transposed, x.len());
        // SAFETY: `triangle` has checked the lengths, and each panel is within one supernode.
        vectorized(
            #[inline(always)]
            move || unsafe {
                for Range { start, mut end } in ranges.rev() {
                    while end - start > 4 {
                        end -= 4;
                        triangle.backward::<4, K>(end, x);
                    }
                    match end - start {
                        1 => triangle.backward::<1, K>(start, x),
                        2 => triangle.backward::<2, K>(start, x),
                        3 => triangle.backward::<3, K>(start, x),
                        _ => triangle.backward::<4, K>(start, x),
                    }
                }
            },
        );
    }
}

/// `L` or `M`, with the arrays of its [`SymbolicFactor`]. A local copy of it stays in registers.
#[derive(Clone, Copy)]
struct Triangle<'a> {
    columns: &'a [Column],
    unknowns: &'a [u32],
    order: &'a [u32],
    values: &'a [f64],
    inverse_pivots: &'a [f64],
}

/// `W` adjacent columns of one supernode.
struct Panel<'a, const W: usize> {
    unknowns: [usize; W],
    /// The entries of each column, from just below its diagonal.
    columns: [&'a [f64]; W],
    /// The unknowns of the rows below the panel.
    below: &'a [u32],
}

/// # Safety
/// In all methods, the `W` columns from `first` must lie within one supernode, and `x` must have
/// length n. The invariants of [`SymbolicFactor`] then keep every access in bounds.
impl Triangle<'_> {
    #[inline(always)]
    unsafe fn panel<const W: usize>(&self, first: usize, direction: isize) -> Panel<'_, W> {
        // SAFETY: see above.
        unsafe {
            let Column { start, rows, len, .. } = *self.columns.get_unchecked(first);
            let (mut start, rows, len) = (start as usize, rows as usize, len as usize);
            let ahead = direction * PREFETCH_DISTANCE as isize;
            prefetch(self.values, start.wrapping_add_signed(ahead));
            prefetch(self.unknowns, rows.wrapping_add_signed(ahead));
            prefetch(self.columns, first.wrapping_add_signed(ahead / 4));
            let mut panel = Panel {
                unknowns: [0; W],
                columns: [&[]; W],
                below: self.unknowns.get_unchecked(rows + W - 1..rows + len),
            };
            for k in 0..W {
                panel.unknowns[k] = *self.order.get_unchecked(first + k) as usize;
                panel.columns[k] = self.values.get_unchecked(start..start + len - k);
                start += len - k;
            }
            panel
        }
    }

    #[inline(always)]
    unsafe fn forward<const W: usize, const K: usize>(&self, first: usize, x: &mut [[f64; K]]) {
        // SAFETY: see above.
        unsafe {
            let Panel { unknowns, columns, below } = self.panel::<W>(first, 1);
            let mut solved = [[0.0; K]; W];
            for k in 0..W {
                let mut value = *x.get_unchecked(unknowns[k]);
                for earlier in 0..k {
                    let entry = *columns[earlier].get_unchecked(k - earlier - 1);
                    subtract_scaled(&mut value, entry, &solved[earlier]);
                }
                (solved[k], *x.get_unchecked_mut(unknowns[k])) = (value, value);
            }
            for (i, &row) in below.iter().enumerate() {
                let mut value = *x.get_unchecked(row as usize);
                for k in 0..W {
                    subtract_scaled(
                        &mut value,
                        *columns[k].get_unchecked(W - 1 - k + i),
                        &solved[k],
                    );
                }
                *x.get_unchecked_mut(row as usize) = value;
            }
        }
    }

    #[inline(always)]
    unsafe fn backward<const W: usize, const K: usize>(&self, first: usize, x: &mut [[f64; K]]) {
        // SAFETY: see above.
        unsafe {
            let Panel { unknowns, columns, below } = self.panel::<W>(first, -1);
            let mut sums = [[0.0; K]; W];
            for k in 0..W {
                let inverse = *self.inverse_pivots.get_unchecked(first + k);
                let y = x.get_unchecked(unknowns[k]);
                (0..K).for_each(|lane| sums[k][lane] = y[lane] * inverse);
            }
            // The rows that were solved last come last, so that the others need not wait for them.
            for (i, &row) in below.iter().enumerate().rev() {
                let known = *x.get_unchecked(row as usize);
                for k in 0..W {
                    subtract_scaled(&mut sums[k], *columns[k].get_unchecked(W - 1 - k + i), &known);
                }
            }
            for k in (0..W).rev() {
                for later in (k + 1..W).rev() {
                    let known = sums[later];
                    subtract_scaled(&mut sums[k], *columns[k].get_unchecked(later - k - 1), &known);
                }
                *x.get_unchecked_mut(unknowns[k]) = sums[k];
            }
        }
    }
}

/// Computes `target −= factor · values`.
#[inline(always)]
pub(crate) fn subtract_scaled<const K: usize>(
    target: &mut [f64; K],
    factor: f64,
    values: &[f64; K],
) {
    for lane in 0..K {
        target[lane] -= factor * values[lane];
    }
}
