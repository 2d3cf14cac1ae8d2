//! The convergence criterion. Every method, live solve, threshold and check uses this one
//! definition.
//!
//! `x` solves the system to the tolerance `t` if its residual `r = b − A x` is small both in norm,
//! `‖r‖₂ ≤ t ‖b‖₂`, and in every row, `|rᵢ| ≤ t (‖aᵢ‖₁ ‖x‖∞ + |bᵢ|)`. The norm test alone accepts
//! an `x` that is wrong wherever `b` is small, for example when a boundary value is imposed by a
//! penalty term. The row test compares each row with its own scale. It bounds the backward error:
//! `x` solves a system whose rows differ from the given ones by at most `t` times their norm. The
//! componentwise form, with `|aᵢ| |x|`, is too strict for iterative methods when `x` decays,
//! because far from a source the entries are only rounding noise. If the matrix has several
//! connected components, each is tested against its own part of `x`.
//!
//! If rounding errors keep the residual norm above the tolerance, an `x` whose residual is at the
//! rounding floor is also accepted, and is reported as `rounding_limited`.
//!
//! Source: Oettli and Prager 1964; Arioli, Demmel and Duff 1989; Higham 2002, §7.1.

use crate::sparse::system::Rows;
use crate::sparse::{floating, kernel};

/// Returns the 1-norm of a row: the sum of the absolute values of its entries.
pub(crate) fn row_norm(rows: Rows, row: usize) -> f64 {
    rows.row(row).1.iter().map(|value| value.abs()).sum()
}

/// Returns the 1-norm of every row. One pass over `A`.
pub(crate) fn row_norms(rows: Rows) -> Vec<f64> {
    (0..rows.count()).map(|row| row_norm(rows, row)).collect()
}

/// The per-row convergence test uses `‖x‖∞`, capped at this multiple of the largest entry of `x` in
/// the row's connected component.
const COMPONENT_SPREAD: f64 = 10.0;

/// Returns, for each row, the value that the row test uses for `‖x‖∞`. It is capped per connected
/// component, so unrelated unknowns have little influence. O(n) for a connected matrix, otherwise
/// O(nnz).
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
    // A component with a zero right-hand side has the solution 0, which no iteration reaches to a
    // relative tolerance.
    let scale = |root: usize| {
        if has_nonzero_rhs[root] { x_max.min(COMPONENT_SPREAD * largest[root]) } else { x_max }
    };
    roots.iter().map(|&root| scale(root as usize)).collect()
}

/// Returns the largest residual at which a row counts as converged:
/// `tolerance · (norm · x_max + |rhs|)`, where `norm` is the row's 1-norm and `rhs` is its entry of
/// `b`. Never less than the row's rounding error.
pub fn row_limit(norm: f64, rhs: f64, x_max: f64, tolerance: f64) -> f64 {
    let tolerance = tolerance.max(ROW_ROUNDING);
    tolerance * norm * x_max + tolerance * rhs.abs()
}

/// Returns whether every `|rᵢ|` passes the row test even for the smallest row norm, `min_norm`.
/// This is a sufficient condition that takes O(n) time.
pub(crate) fn all_rows_surely_converged(
    r: &[f64],
    x: &[f64],
    min_norm: f64,
    tolerance: f64,
) -> bool {
    min_norm > 0.0 && kernel::max_abs(r) <= row_limit(min_norm, 0.0, kernel::max_abs(x), tolerance)
}

/// Multiple of machine epsilon that allows for the rounding of a sum of a few hundred terms.
pub(crate) const ROUNDING_MARGIN: f64 = 64.0;

/// Rounding error of a row's residual, relative to the scale of the row.
pub(crate) const ROW_ROUNDING: f64 = ROUNDING_MARGIN * f64::EPSILON;

/// Returns whether the row norms differ too much for a single residual threshold: the threshold of
/// the smallest row is below the rounding error of the largest.
pub(crate) fn is_badly_scaled(min_norm: f64, max_norm: f64, tolerance: f64) -> bool {
    tolerance * min_norm < ROW_ROUNDING * max_norm
}
