//! The proof that a singular system has no solution.
//!
//! A residual in the row of a pin proves nothing by itself: the pin may have been guessed wrongly.
//! By the Fredholm alternative, the proof is a vector `w` with `wᵀ A = 0` and `wᵀ b ≠ 0`.

use std::collections::BTreeSet;

use super::{MAX_NULL_VECTORS, PinnedSystem, ROUNDING_TOLERANCE};
use crate::cold::ColdSolve;
use crate::direct::Pin;
use crate::method::Method;
use crate::sparse::system::Rows;
use crate::sparse::{convergence, kernel, residual};

impl ColdSolve {
    /// Returns the pinned rows in which a nonzero residual proves that the system is inconsistent.
    ///
    /// That holds by construction for empty rows and for components whose rows sum to 0. For the
    /// other pins, `w` is computed and checked, at the cost of one solve each, until one proof is
    /// found.
    pub(super) fn dependent_rows(&self, pinned: &PinnedSystem) -> BTreeSet<usize> {
        let rows = pinned.original.rows();
        let (certain, mut tentative): (Vec<_>, Vec<_>) =
            (pinned.pins.iter()).partition(|(pin, kind)| {
                !kind.is_tentative() || convergence::row_norm(rows, pin.row) == 0.0
            });
        // The residual of a pinned row is proportional to its pinned unknown.
        let excess = |pin: &Pin| self.iterate.x[pin.col].abs();
        tentative.sort_by(|(one, _), (other, _)| excess(other).total_cmp(&excess(one)));
        let mut suspects = tentative.into_iter().take(MAX_NULL_VECTORS);
        let proven =
            suspects.find(|(pin, _)| excess(pin) > 0.0 && self.proves_inconsistency(pinned, *pin));
        certain.into_iter().chain(proven).map(|(pin, _)| pin.row).collect()
    }

    /// Returns whether the dependent row of `pin` yields a vector `w` with `wᵀ A = 0` and
    /// `wᵀ b ≠ 0`, which proves that `A x = b` has no solution.
    fn proves_inconsistency(&self, pinned: &PinnedSystem, pin: Pin) -> bool {
        let Method::Direct(direct) = &self.method else { return false };
        let problem = self.problem();
        let pinned_transpose = self.system.transposed();
        let scaled = self.scaling.apply(Rows::from_matrix(&pinned_transpose), problem.rhs);
        let values = scaled.as_ref().map_or(pinned_transpose.data(), |scaled| &scaled.values);
        let mut unit = vec![0.0; problem.order()];
        unit[pin.col] = 1.0;
        let transposed = Rows { values, ..Rows::from_matrix(&pinned_transpose) };
        let Some(w) = direct.solve_transposed_for(&problem, transposed, &unit) else {
            return false;
        };
        let is_unbalanced = imbalance(&w, problem.rhs) != 0.0;
        let original_transpose = pinned.original.transposed();
        let is_null = |w: &[f64]| {
            residual::distance_to_singular(Rows::from_matrix(&original_transpose), w)
                <= ROUNDING_TOLERANCE
        };
        let noise = ROUNDING_TOLERANCE * kernel::max_abs(&w);
        let cleaned: Vec<f64> = w.iter().map(|w| if w.abs() > noise { *w } else { 0.0 }).collect();
        is_unbalanced && (is_null(&w) || is_null(&cleaned))
    }
}

/// Returns `wᵀ b`, or 0 if rounding errors could explain it. Entries of `w` at rounding level are
/// treated as errors.
pub(super) fn imbalance(w: &[f64], rhs: &[f64]) -> f64 {
    let noise = ROUNDING_TOLERANCE * kernel::max_abs(w);
    let (mut sum, mut error) = (0.0, 0.0);
    for (w, b) in w.iter().zip(rhs) {
        let term = w * b;
        match w.abs() > noise {
            true => (sum, error) = (sum + term, error + ROUNDING_TOLERANCE * term.abs()),
            false => error += 2.0 * term.abs(),
        }
    }
    if sum.abs() <= error { 0.0 } else { sum }
}
