//! Rank-one updates of `L D Mᵀ` along one path of the elimination tree.
//!
//! For `A + α u vᵀ` and each column `j` on the path, with pivot `d`, `p = uⱼ` and `q = vⱼ`:
//!
//! ```text
//! d' = d + α p q      u −= p Lⱼ      Lⱼ += (α q / d') u
//! α' = α d / d'       v −= q Mⱼ      Mⱼ += (α p / d') v
//! ```
//!
//! Source: Bennett, *Triangular factors of modified matrices*, Numerische Mathematik 7 (1965);
//! Davis and Hager 1999 for the path.

use std::collections::BTreeMap;

use super::Supernodal;
use crate::sparse::system::Rows;
use crate::sparse::{convergence, kernel};
use crate::types::outcome::Work;

/// The estimated relative error at which updates have spoiled a factor.
const MAX_UPDATE_ERROR: f64 = 1e-9;

/// The addition of `difference` to `A[row, col]`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct EntryChange {
    pub row: u32,
    pub col: u32,
    pub difference: f64,
}

/// The term `alpha u vᵀ`. Both vectors are 0 except at `rows`, which may be equal.
struct RankOne {
    alpha: f64,
    rows: [u32; 2],
    u: [f64; 2],
    v: [f64; 2],
}

impl Supernodal {
    /// Returns the mean work of changing one entry.
    pub fn update_work(&self) -> Work {
        Work::from_entries(
            1 + self.structure.mean_path_entries / (1 + u64::from(self.is_symmetric())),
        )
    }

    /// Applies `changes`, which lead to the matrix `rows`, and returns a measure of how much they
    /// may have changed `ln ‖A⁻¹‖`. Returns `None`, and leaves the values unusable, if an entry is
    /// outside the pattern or a pivot loses too many digits.
    pub fn update(&mut self, changes: &[EntryChange], rows: Rows) -> Option<f64> {
        let mut drift = 0.0;
        let terms = symmetric_terms(changes, rows).filter(|_| self.is_symmetric());
        let terms = terms.unwrap_or_else(|| {
            if std::mem::take(&mut self.values.is_symmetric) {
                self.values.upper = self.values.lower.clone();
            }
            let term = |&EntryChange { row, col, difference }| {
                // Such a change can enlarge `A⁻¹` without changing the determinant.
                let norm = || convergence::row_norm(rows, row as usize);
                drift += if row == col { 0.0 } else { difference.abs() / norm() };
                RankOne { alpha: difference, rows: [row, col], u: [1.0, 0.0], v: [0.0, 1.0] }
            };
            changes.iter().map(term).collect()
        });
        for term in &terms {
            let ratio = kernel::vectorized(
                #[inline(always)]
                || self.add(term),
            )?;
            drift += ratio.abs().ln().abs();
        }
        (self.update_error <= MAX_UPDATE_ERROR).then_some(drift)
    }

    /// Adds `term`, and returns the determinant before divided by the one after.
    #[inline(always)]
    fn add(&mut self, term: &RankOne) -> Option<f64> {
        let (structure, values) = (&*self.structure, &mut self.values);
        let positions = term.rows.map(|row| structure.position[row as usize]);
        let (first, second) = (positions[0].min(positions[1]), positions[0].max(positions[1]));
        if first != second {
            structure.slot(first, second)?;
        }
        // The entries of `u` and `v` in the rows `pattern`, which are a subset of the next
        // column's.
        let (mut pattern, mut u, mut v) = (&positions[..], term.u.to_vec(), term.v.to_vec());
        let (mut alpha, mut min_ratio, mut spare) = (term.alpha, 1.0_f64, vec![]);
        for columns in structure.path(first as usize) {
            let (head, rows) = (columns.start as u32, structure.row_indices(columns.start));
            for vector in [&mut u, &mut v].into_iter().take(2 - usize::from(values.is_symmetric)) {
                spare.clear();
                spare.resize(1 + rows.len(), 0.0);
                scatter(pattern, vector, (head, rows), &mut spare);
                std::mem::swap(vector, &mut spare);
            }
            for (k, column) in columns.clone().enumerate() {
                let (p, q) = (u[k], if values.is_symmetric { u[k] } else { v[k] });
                let (old, start) =
                    (values.pivots[column], structure.columns[column].start as usize);
                let pivot = old + alpha * p * q;
                let inverse = 1.0 / pivot;
                // A pivot that shrinks loses digits itself. One that grows makes its column lose them.
                let shrinkage = (pivot * values.inverse_pivots[column]).abs();
                min_ratio = min_ratio.min(shrinkage).min((old * inverse).abs());
                (values.pivots[column], values.inverse_pivots[column]) = (pivot, inverse);
                rotate(&mut values.lower[start..], &mut u[k + 1..], p, alpha * q * inverse);
                if !values.is_symmetric {
                    rotate(&mut values.upper[start..], &mut v[k + 1..], q, alpha * p * inverse);
                }
                alpha *= old * inverse;
            }
            pattern = structure.row_indices(columns.end - 1);
        }
        self.update_error += f64::EPSILON / min_ratio;
        Some(alpha / term.alpha).filter(|ratio| ratio.is_normal())
    }
}

/// Adds the last values of `vector`, which belong to the rows `pattern`, to `target`, whose entries
/// belong to `head` and then to the ascending `rows`.
#[inline(always)]
fn scatter(pattern: &[u32], vector: &[f64], (head, rows): (u32, &[u32]), target: &mut [f64]) {
    let mut index = 0;
    for (&row, value) in pattern.iter().zip(&vector[vector.len() - pattern.len()..]) {
        while row != head && rows[index] != row {
            index += 1;
        }
        target[if row == head { 0 } else { index + 1 }] += value;
    }
}

#[inline(always)]
fn rotate(column: &mut [f64], vector: &mut [f64], head: f64, factor: f64) {
    for (entry, value) in column.iter_mut().zip(vector) {
        *value -= head * *entry;
        *entry += factor * *value;
    }
}

/// Writes symmetric `changes` as symmetric terms, increases first so that a definite matrix stays
/// definite. Removing an edge of a network takes one term. Returns `None` for other changes.
fn symmetric_terms(changes: &[EntryChange], rows: Rows) -> Option<Vec<RankOne>> {
    let (mut terms, mut diagonal) = (vec![], BTreeMap::<u32, f64>::new());
    for &EntryChange { row, col, difference } in changes {
        let mirrored = changes.binary_search_by_key(&(col, row), |it| (it.row, it.col)).ok()?;
        if changes[mirrored].difference != difference {
            return None;
        }
        *diagonal.entry(row).or_default() += difference;
        if row < col {
            let u = [1.0, -1.0];
            terms.push(RankOne { alpha: -difference, rows: [row, col], u, v: u });
        }
    }
    for (row, alpha) in diagonal {
        // What remains of a removed edge is smaller than the factor's own rounding errors.
        if alpha.abs() > f64::EPSILON * rows.diagonal(row as usize).unwrap_or(0.0).abs() {
            terms.push(RankOne { alpha, rows: [row; 2], u: [1.0, 0.0], v: [1.0, 0.0] });
        }
    }
    terms.sort_by_key(|term| term.alpha < 0.0);
    Some(terms)
}
