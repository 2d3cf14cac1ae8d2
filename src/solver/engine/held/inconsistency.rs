//! The proof that a singular system has no solution.
//!
//! A residual in the row of a pin proves nothing by itself: the pin may have been guessed wrongly. By the Fredholm
//! alternative, the proof is a vector `w` with `wᵀ A = 0` and `wᵀ b ≠ 0`.

use std::collections::BTreeSet;

use super::{DIRECTIONS_MAX, Held, ROUNDING};
use crate::solver::engine::Engine;
use crate::solver::method::Method;
use crate::solver::method::direct::Pin;
use crate::solver::system::Rows;
use crate::solver::{kernel, residual, solved};

impl Engine {
    /// Returns the pinned rows whose residual, if they have one, proves that the system is inconsistent.
    ///
    /// That holds by construction for empty rows and for parts whose rows add up to 0. For the other pins `w` is
    /// computed and checked, at the cost of one solve each, until one proof is found.
    pub(super) fn dependent_rows(&self, held: &Held) -> BTreeSet<usize> {
        let rows = held.given.rows();
        let (certain, mut guessed): (Vec<_>, Vec<_>) = (held.pins.iter())
            .partition(|(pin, free)| !free.is_guess() || solved::row_norm(rows, pin.row) == 0.0);
        // The residual of a pinned row is proportional to its pinned unknown.
        let excess = |pin: &Pin| self.iterate.x[pin.col].abs();
        guessed.sort_by(|(one, _), (other, _)| excess(other).total_cmp(&excess(one)));
        let mut suspects = guessed.into_iter().take(DIRECTIONS_MAX);
        let proven =
            suspects.find(|(pin, _)| excess(pin) > 0.0 && self.is_contradicted(held, *pin));
        certain.into_iter().chain(proven).map(|(pin, _)| pin.row).collect()
    }

    /// Whether the left null vector that belongs to `pin` exists and is not orthogonal to `b`.
    fn is_contradicted(&self, held: &Held, pin: Pin) -> bool {
        let Method::Direct(direct) = &self.method else { return false };
        let problem = self.problem();
        let pinned = self.system.transposed();
        let scaled = self.scaling.apply(Rows::of(&pinned), problem.rhs);
        let values = scaled.as_ref().map_or(pinned.data(), |scaled| &scaled.values);
        let mut unit = vec![0.0; problem.order()];
        unit[pin.col] = 1.0;
        let transposed = Rows { values, ..Rows::of(&pinned) };
        let Some(mut w) = direct.solve_transposed_for(&problem, transposed, &unit) else {
            return false;
        };
        let noise = ROUNDING * kernel::max_abs(&w);
        w.iter_mut().filter(|w| w.abs() <= noise).for_each(|w| *w = 0.0);
        let terms = || w.iter().zip(problem.rhs).map(|(w, b)| w * b);
        let is_null =
            residual::change_to_singular(Rows::of(&held.given.transposed()), &w) <= ROUNDING;
        is_null && terms().sum::<f64>().abs() > ROUNDING * terms().map(f64::abs).sum::<f64>()
    }
}
