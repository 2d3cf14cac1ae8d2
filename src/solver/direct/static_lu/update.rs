//! Changed entries of `A` as rank-one updates of `L D Mᵀ`, along paths of the elimination tree.
//!
//! For `A + α u vᵀ` and each column `j` on the path, with pivot `d`, `p = uⱼ` and `q = vⱼ`:
//!
//! ```text
//! d' = d + α p q      u −= p Lⱼ      Lⱼ += (α q / d') u
//! α' = α d / d'       v −= q Mⱼ      Mⱼ += (α p / d') v
//! ```
//!
//! Source: Bennett, *Triangular factors of modified matrices*, Numerische Mathematik 7 (1965);
//! Davis and Hager 1999 and 2001 for the paths.

use std::collections::BTreeMap;

use super::{Kernel, StaticLu};
use crate::direct::ordering::Pattern;
use crate::sparse::convergence;
use crate::sparse::csr::Rows;
use crate::sparse::kernel::larger;
use crate::sparse::view::Field;
use crate::types::outcome::Work;

/// The estimated relative error at which updates have spoiled a factor.
const MAX_UPDATE_ERROR: f64 = 1e-9;

/// The work of an update per entry on its path, for scalar, 2 × 2 and multifrontal kernels.
const SCALAR_UPDATE_WORK: f64 = 4.5;
const PAIR_UPDATE_WORK: f64 = 9.0;
const MULTIFRONTAL_UPDATE_WORK: f64 = 0.2;

/// The addition of `difference` to `A[row, col]`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct EntryChange {
    pub row: u32,
    pub col: u32,
    pub difference: f64,
}

/// The term `alpha u vᵀ`. Its two `vectors` are 0 except at two `places`, which may be equal.
#[derive(Clone, Copy)]
pub(super) struct RankOne {
    pub alpha: f64,
    pub places: [u32; 2],
    pub vectors: [[f64; 2]; 2],
    /// The largest factor by which a pivot has changed. One that shrinks loses digits itself, and one
    /// that grows makes its column lose them.
    growth: f64,
}

impl RankOne {
    fn new(alpha: f64, places: [u32; 2], vectors: [[f64; 2]; 2]) -> Self {
        Self { alpha, places, vectors, growth: 1.0 }
    }

    pub(crate) fn is_symmetric(&self) -> bool {
        self.places[0] == self.places[1] || self.vectors[0] == self.vectors[1]
    }

    /// Returns the first supernode of the path, and the indices of both places in its list.
    pub(crate) fn locate(
        &self,
        pattern: &Pattern,
        node_size: usize,
    ) -> Option<(usize, [usize; 2])> {
        let a = self.places[0] / node_size as u32;
        let b = self.places[1] / node_size as u32;
        let first = pattern.owners()[a as usize].min(pattern.owners()[b as usize]) as usize;
        Some((first, [pattern.find(first, a)?, pattern.find(first, b)?]))
    }

    /// Passes a column for which `p q / d` is `quotient`, and returns `d / d'`.
    #[inline(always)]
    pub(crate) fn advance(&mut self, quotient: f64) -> f64 {
        let factor = 1.0 + self.alpha * quotient;
        let ratio = 1.0 / factor;
        self.growth = larger(self.growth, larger(factor.abs(), ratio.abs()));
        self.alpha *= ratio;
        ratio
    }
}

/// The terms since the condition of `A` was estimated. An update that makes `A` nearly singular
/// shrinks the determinant by as much as `‖A⁻¹‖` grows.
#[derive(Debug, Clone, Default)]
pub(crate) struct NetChanges {
    /// The change of `ln |det A|` by the terms at each pair of places. Restoring an edge cancels its
    /// outage.
    logarithms: BTreeMap<[u32; 2], f64>,
    /// The sum of their absolute values, or only of the decreases while `A` is positive definite.
    sum: f64,
    /// If `A` is positive definite, increases only shrink `A⁻¹`, so just the largest counts, for
    /// the growth of its rows.
    largest_increase: f64,
    is_definite: bool,
}

impl NetChanges {
    /// The most pairs of places that are tracked. With more, the drift is infinite.
    const MAX_LEN: usize = 1_024;

    pub(crate) fn new(negative_eigenvalues: Option<usize>) -> Self {
        Self { is_definite: negative_eigenvalues == Some(0), ..Self::default() }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self { is_definite: self.is_definite, ..Self::default() };
    }

    /// Records a term that has divided the determinant by `ratio`.
    fn add(&mut self, term: &RankOne, ratio: f64) {
        let preserves_definiteness = ratio > 0.0 && term.is_symmetric();
        if self.is_definite && !preserves_definiteness {
            // From now on, the earlier increases count too.
            self.is_definite = false;
            self.sum += self.logarithms.values().map(|net| net.max(0.0)).sum::<f64>();
        }

        let weight = |net: f64| if self.is_definite { (-net).max(0.0) } else { net.abs() };
        let net = self.logarithms.entry(term.places).or_default();
        let old = *net;
        *net -= ratio.abs().ln();
        self.sum += weight(*net) - weight(old);
        self.largest_increase = self.largest_increase.max(*net - weight(*net));
    }

    /// Returns the drift: an estimate of how much the logarithm of the condition may have grown.
    fn drift(&self) -> f64 {
        if self.logarithms.len() > Self::MAX_LEN {
            f64::INFINITY
        } else {
            self.sum + self.largest_increase
        }
    }
}

impl StaticLu {
    /// Returns the mean work of changing one entry, or `None` if the factor cannot be updated.
    pub(crate) fn update_work(&self) -> Option<Work> {
        // A regularized factor is known to suit refinement, and stays so after a small change.
        let has_unknown_error = self.is_perturbed && self.regularization.is_none();
        if self.field == Field::Complex || has_unknown_error {
            return None;
        }

        let per_entry = match self.kernel {
            Kernel::Scalars(_) => SCALAR_UPDATE_WORK,
            Kernel::Pairs(_) => PAIR_UPDATE_WORK,
            Kernel::Real(_) | Kernel::Complex(_) => MULTIFRONTAL_UPDATE_WORK,
        };
        let sides = if self.is_symmetric() { 1.0 } else { 2.0 };
        Some(Work::from_entries(1 + (per_entry * sides * self.mean_path_entries) as u64))
    }

    /// Applies `changes`, which lead to the matrix `rows`, adds them to `net`, and returns its
    /// drift. Returns `None`, and leaves the values unusable, if an entry is
    /// outside the pattern or a pivot loses too many digits.
    pub(crate) fn update(
        &mut self,
        changes: &[EntryChange],
        rows: Rows,
        net: &mut NetChanges,
    ) -> Option<f64> {
        // A factor without a predicted work cannot be updated.
        self.update_work()?;
        let is_symmetric = self.is_symmetric() && self.places.is_none();
        let terms = match symmetric_terms(changes, rows) {
            Some(terms) if is_symmetric => terms,
            Some(_) | None => self.single_entry_terms(changes, rows, net),
        };

        let mut applied = terms.clone();
        match &mut self.kernel {
            Kernel::Scalars(kernel) => kernel.update(&mut applied)?,
            Kernel::Pairs(kernel) => kernel.update(&mut applied)?,
            Kernel::Real(kernel) => kernel.update(&mut applied)?,
            Kernel::Complex(_) => return None,
        }

        for (before, after) in terms.iter().zip(applied) {
            // This is the determinant before the term divided by the one after it.
            let ratio = after.alpha / before.alpha;
            if !ratio.is_normal() {
                return None;
            }
            net.add(before, ratio);
            self.update_error += f64::EPSILON * after.growth;
        }
        (self.update_error <= MAX_UPDATE_ERROR).then(|| net.drift())
    }

    /// Writes each of the `changes` as the term `difference · eᵢ eⱼᵀ`. Adds the relative size of
    /// those off the diagonal to `net`, because they can enlarge `A⁻¹` without changing the
    /// determinant.
    fn single_entry_terms(
        &self,
        changes: &[EntryChange],
        rows: Rows,
        net: &mut NetChanges,
    ) -> Vec<RankOne> {
        let mut terms = Vec::with_capacity(changes.len());
        for &EntryChange { row, col, difference } in changes {
            let places = match &self.places {
                Some([row_places, col_places]) => {
                    [row_places[row as usize], col_places[col as usize]]
                }
                None => [row, col],
            };
            if places[0] != places[1] {
                net.sum += difference.abs() / convergence::row_norm(rows, row as usize);
            }
            terms.push(RankOne::new(difference, places, [[1.0, 0.0], [0.0, 1.0]]));
        }
        terms
    }
}

/// Writes symmetric `changes` as symmetric terms, increases first so that a definite matrix stays
/// definite. Removing an edge of a network takes one term. Returns `None` for other changes.
fn symmetric_terms(changes: &[EntryChange], rows: Rows) -> Option<Vec<RankOne>> {
    let mut terms = vec![];
    let mut diagonal = BTreeMap::<u32, f64>::new();
    for &EntryChange { row, col, difference } in changes {
        let mirrored =
            changes.binary_search_by_key(&(col, row), |change| (change.row, change.col)).ok()?;
        if changes[mirrored].difference != difference {
            return None;
        }
        // The term of a pair is `−difference (eᵢ − eⱼ)(eᵢ − eⱼ)ᵀ`, whose diagonal must be added
        // back.
        *diagonal.entry(row).or_default() += difference;
        if row < col {
            terms.push(RankOne::new(-difference, [row, col], [[1.0, -1.0]; 2]));
        }
    }

    for (row, alpha) in diagonal {
        // What remains of a removed edge is smaller than the factor's own rounding errors.
        if alpha.abs() > f64::EPSILON * rows.diagonal(row as usize).unwrap_or(0.0).abs() {
            terms.push(RankOne::new(alpha, [row; 2], [[1.0, 0.0]; 2]));
        }
    }
    terms.sort_by_key(|term| term.alpha < 0.0);
    Some(terms)
}
