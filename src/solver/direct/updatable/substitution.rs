//! Forward and back substitution along elimination tree paths.
//!
//! Columns are processed in panels of up to four columns of one supernode. They share the rows
//! below the panel, so one pass over those rows serves all of them.
//!
//! Panels are aligned to the end of their supernode. Every sum is therefore evaluated in the same
//! order wherever a path enters the supernode, and results do not depend on earlier queries.

use super::symbolic::{Column, SymbolicFactor};

/// Maximum number of adjacent factor columns (a panel) that are processed together in one pass over
/// the rows that they share.
const PANEL_WIDTH: usize = 4;

/// Returns the last column of the panel (up to four factor columns processed together) that
/// contains `column`, where `last` is the last column of its supernode.
#[inline(always)]
pub(super) fn panel_end(column: usize, last: usize) -> usize {
    last - (last - column) / PANEL_WIDTH * PANEL_WIDTH
}

/// Computes `u ← L⁻¹ u` for a `u` that is zero outside the elimination tree path from column
/// `first`, touching only that path. `values` contains the entries of `L`.
pub(super) fn forward(structure: &SymbolicFactor, values: &[f64], u: &mut [f64], first: usize) {
    forward_until(structure, values, u, first, structure.count());
}

/// Performs forward substitution like [`forward`], but only with the columns on the path whose
/// index is less than `until`.
pub(super) fn forward_until(
    structure: &SymbolicFactor,
    values: &[f64],
    u: &mut [f64],
    first: usize,
    until: usize,
) {
    assert!(values.len() == structure.entries() && u.len() == structure.count());
    assert!(first < structure.count());
    let mut column = first;
    while column < until {
        let last = structure.columns[column].last as usize;
        // SAFETY: the lengths were checked above, and all supernodes and panels are within the
        // column range.
        unsafe { forward_supernode(structure, values, u, column, last, until) };
        match structure.row_indices(last).first() {
            Some(&parent) => column = parent as usize,
            None => return,
        }
    }
}

/// Computes `u ← L⁻¹ u` for a dense `u`.
pub(super) fn forward_all(structure: &SymbolicFactor, values: &[f64], u: &mut [f64]) {
    assert!(values.len() == structure.entries() && u.len() == structure.count());
    let mut column = 0;
    while column < structure.count() {
        let last = structure.columns[column].last as usize;
        // SAFETY: the lengths were checked above, and `last` ends the supernode of `column`.
        unsafe { forward_supernode(structure, values, u, column, last, last + 1) };
        column = last + 1;
    }
}

/// Performs forward substitution with the columns `column..=last` of a supernode that precede
/// `until`.
///
/// # Safety
/// `values` must have length `structure.entries()`, and `u` length `structure.count()`. `last` must
/// be the last column of the supernode that contains `column`.
#[inline(always)]
unsafe fn forward_supernode(
    structure: &SymbolicFactor,
    values: &[f64],
    u: &mut [f64],
    mut column: usize,
    last: usize,
    until: usize,
) {
    let stop = until.min(last + 1);
    while column < stop {
        let end = panel_end(column, last).min(stop - 1);
        // SAFETY: guaranteed by the caller; `column..=end` is a panel of the supernode.
        unsafe {
            match end - column {
                0 => forward_panel::<1>(structure, values, u, column),
                1 => forward_panel::<2>(structure, values, u, column),
                2 => forward_panel::<3>(structure, values, u, column),
                _ => forward_panel::<4>(structure, values, u, column),
            }
        }
        column = end + 1;
    }
}

/// Performs forward substitution on `u` with the `K` adjacent columns of `L` that start at
/// `column`.
///
/// # Safety
/// The requirements of [`forward_supernode`] apply, and `column..column + K` must lie within one
/// supernode.
#[inline(always)]
unsafe fn forward_panel<const K: usize>(
    structure: &SymbolicFactor,
    values: &[f64],
    u: &mut [f64],
    column: usize,
) {
    // SAFETY: the offsets of every `Column` are within `values` and `structure.rows`, and every row
    // index is below n.
    unsafe {
        let columns: [Column; K] =
            std::array::from_fn(|k| *structure.columns.get_unchecked(column + k));
        let mut solved = [0.0; K];
        for k in 0..K {
            let mut value = *u.get_unchecked(column + k);
            for (earlier, solved) in solved.iter().enumerate().take(k) {
                let slot = columns[earlier].start as usize + (k - earlier - 1);
                value -= values.get_unchecked(slot) * solved;
            }
            solved[k] = value;
            *u.get_unchecked_mut(column + k) = value;
        }
        let end = columns[K - 1];
        let len = end.len as usize;
        let rows = structure.rows.as_ptr().add(end.rows as usize);
        let below: [*const f64; K] =
            std::array::from_fn(|k| values.as_ptr().add(columns[k].start as usize + (K - 1 - k)));
        for i in 0..len {
            let target = u.get_unchecked_mut(*rows.add(i) as usize);
            let mut value = *target;
            for k in 0..K {
                value -= *below[k].add(i) * solved[k];
            }
            *target = value;
        }
    }
}

/// The inputs of the back substitution `x = D⁻¹ y − (M − I)ᵀ x`, which solves `D Mᵀ x = y` for the
/// factorization `L D Mᵀ`.
#[derive(Clone, Copy)]
pub(super) struct BackSubstitution<'a> {
    pub structure: &'a SymbolicFactor,
    /// The off-diagonal values of the triangular factor `M` in `L D Mᵀ`, stored column by column.
    pub values: &'a [f64],
    pub inverse_pivots: &'a [f64],
    pub y: &'a [f64],
}

impl BackSubstitution<'_> {
    /// Computes `x` from column `first` to the end of its supernode. `x` must already be known for
    /// all ancestors of the supernode.
    pub fn solve_supernode(&self, x: &mut [f64], first: usize) {
        let n = self.structure.count();
        assert!(self.values.len() == self.structure.entries());
        assert!(self.inverse_pivots.len() == n && self.y.len() == n && x.len() == n);
        let mut end = self.structure.columns[first].last as usize;
        loop {
            let start = first.max((end + 1).saturating_sub(PANEL_WIDTH));
            // SAFETY: the lengths were checked above, and `start..=end` lies within the supernode.
            unsafe {
                match end - start {
                    0 => self.solve_panel::<1>(x, start),
                    1 => self.solve_panel::<2>(x, start),
                    2 => self.solve_panel::<3>(x, start),
                    _ => self.solve_panel::<4>(x, start),
                }
            }
            if start == first {
                return;
            }
            end = start - 1;
        }
    }

    /// Computes the `K` entries of `x` that start at `column` by back substitution from the later
    /// entries.
    ///
    /// # Safety
    /// The lengths of all vectors must match the structure, and `column..column + K` must lie
    /// within one supernode.
    #[inline(always)]
    unsafe fn solve_panel<const K: usize>(&self, x: &mut [f64], column: usize) {
        let structure = self.structure;
        // SAFETY: the offsets of every `Column` are within `values` and `structure.rows`.
        unsafe {
            let columns: [Column; K] =
                std::array::from_fn(|k| *structure.columns.get_unchecked(column + k));
            let end = columns[K - 1];
            let len = end.len as usize;
            let rows = structure.rows.as_ptr().add(end.rows as usize);
            let below: [*const f64; K] = std::array::from_fn(|k| {
                self.values.as_ptr().add(columns[k].start as usize + (K - 1 - k))
            });
            let mut sums = [0.0; K];
            for i in 0..len {
                let known = *x.get_unchecked(*rows.add(i) as usize);
                for k in 0..K {
                    sums[k] += *below[k].add(i) * known;
                }
            }
            for k in (0..K).rev() {
                let col = column + k;
                let mut value =
                    self.y.get_unchecked(col) * self.inverse_pivots.get_unchecked(col) - sums[k];
                for later in k + 1..K {
                    let slot = columns[k].start as usize + (later - k - 1);
                    value -= self.values.get_unchecked(slot) * *x.get_unchecked(column + later);
                }
                *x.get_unchecked_mut(col) = value;
            }
        }
    }
}
