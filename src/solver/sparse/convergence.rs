//! What it means that `x` solves `A x = b`: the one definition by which every method, live state, threshold
//! and check goes.
//!
//! `x` solves the system to the tolerance `t` when its residual `r = b − A x` is small as a whole,
//! `‖r‖₂ ≤ t ‖b‖₂`, and in every row, `|rᵢ| ≤ t (‖aᵢ‖₁ ‖x‖∞ + |bᵢ|)`. The first alone is met by an `x` that is
//! wrong wherever `b` is small: beside a boundary value that is held by a penalty, say. The second compares
//! each row with its own scale. It is a backward error: `x` solves a system whose rows differ from the given
//! ones by `t` of their norm. The componentwise form, with `|aᵢ| |x|`, asks too much of iterative methods where
//! `x` decays: far from a source there is nothing but rounding. If the matrix has several connected components, each
//! is judged by its own part of `x`.
//!
//! If rounding errors keep the residual norm above the tolerance, an `x` whose residual is at the rounding floor solves
//! the system as well, and is reported as `rounding_limited`.
//!
//! Source: Oettli and Prager 1964; Arioli, Demmel and Duff 1989; Higham 2002, §7.1.

use crate::sparse::system::Rows;
use crate::sparse::{floating, kernel};

/// `‖aᵢ‖₁`.
pub(crate) fn row_norm(rows: Rows, row: usize) -> f64 {
    rows.row(row).1.iter().map(|value| value.abs()).sum()
}

/// `‖aᵢ‖₁` of every row. One pass over `A`.
pub(crate) fn row_norms(rows: Rows) -> Vec<f64> {
    (0..rows.count()).map(|row| row_norm(rows, row)).collect()
}

/// An unknown is judged by the largest entry of `x`, but by at most this many times the largest in its own component.
const COMPONENT_SPREAD: f64 = 10.0;

/// For each row, the size of `x` by which it is judged. Unknowns that it is not coupled to hardly count.
/// O(n) for a connected matrix, otherwise O(nnz).
pub(crate) fn x_scales(rows: Rows, rhs: &[f64], x: &[f64], is_connected: bool) -> Vec<f64> {
    let x_max = kernel::max_abs(x);
    if is_connected {
        return vec![x_max; x.len()];
    }
    let roots = floating::component_roots(rows);
    let (mut largest, mut has_nonzero_rhs) = (vec![0.0_f64; x.len()], vec![false; x.len()]);
    for (row, &root) in roots.iter().enumerate() {
        largest[root as usize] = largest[root as usize].max(x[row].abs());
        has_nonzero_rhs[root as usize] |= rhs[row] != 0.0;
    }
    // The solution of a component without a load is 0, which no iteration reaches in a relative sense.
    let scale = |root: usize| {
        if has_nonzero_rhs[root] { x_max.min(COMPONENT_SPREAD * largest[root]) } else { x_max }
    };
    roots.iter().map(|&root| scale(root as usize)).collect()
}

/// The residual at or below which a row is solved. Never less than the rounding error of the row.
pub fn row_limit(norm: f64, rhs: f64, x_max: f64, tolerance: f64) -> f64 {
    let tolerance = tolerance.max(ROW_ROUNDING);
    tolerance * norm * x_max + tolerance * rhs.abs()
}

/// Whether every `|rᵢ|` is so small that no row can be unsolved, where no row has a smaller norm than
/// `min_norm`. O(n).
pub(crate) fn all_rows_surely_converged(
    r: &[f64],
    x: &[f64],
    min_norm: f64,
    tolerance: f64,
) -> bool {
    min_norm > 0.0 && kernel::max_abs(r) <= row_limit(min_norm, 0.0, kernel::max_abs(x), tolerance)
}

/// Room for the rounding of some hundred terms.
pub(crate) const ROUNDING_MARGIN: f64 = 64.0;

/// Rounding of a row, in parts of its norm.
pub(crate) const ROW_ROUNDING: f64 = ROUNDING_MARGIN * f64::EPSILON;

/// Whether rows are of scales so different that one threshold does not fit all: what the smallest needs is within
/// the rounding of the largest.
pub(crate) fn is_badly_scaled(min_norm: f64, max_norm: f64, tolerance: f64) -> bool {
    tolerance * min_norm < ROW_ROUNDING * max_norm
}
