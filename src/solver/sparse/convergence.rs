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

use crate::sparse::csr::Rows;
use crate::sparse::kernel;

/// Returns the 1-norm of a row: the sum of the absolute values of its entries.
#[inline]
pub(crate) fn row_norm(rows: Rows, row: usize) -> f64 {
    let (_, values) = rows.row(row);
    values.iter().map(|value| value.abs()).sum()
}

/// Returns the 1-norm of every row. One pass over `A`.
pub(crate) fn row_norms(rows: Rows) -> Vec<f64> {
    let mut norms = vec![0.0; rows.count()];
    rows.for_each_row(0..rows.count(), |row, _, values| {
        norms[row] = values.iter().map(|value| value.abs()).sum()
    });
    norms
}

/// The per-row convergence test uses `‖x‖∞`, capped at this multiple of the largest entry of `x` in
/// the row's connected component.
pub(crate) const COMPONENT_SPREAD: f64 = 10.0;

/// Returns, for each row, the value that the row test uses for `‖x‖∞`. It is capped per connected
/// component, so unrelated unknowns have little influence. `roots` names the component of each row,
/// and is empty for a connected matrix. O(n).
pub(crate) fn x_scales(roots: &[u32], b: &[f64], x: &[f64]) -> Vec<f64> {
    let x_max = kernel::max_abs(x);
    if roots.is_empty() {
        return vec![x_max; x.len()];
    }

    let mut largest = vec![0.0_f64; x.len()];
    let mut has_nonzero_b = vec![false; x.len()];
    for (row, &root) in roots.iter().enumerate() {
        largest[root as usize] = largest[root as usize].max(x[row].abs());
        has_nonzero_b[root as usize] |= b[row] != 0.0;
    }
    // A component with a zero right-hand side has the solution 0, which no iteration reaches to a
    // relative tolerance.
    let scale = |root: usize| {
        if has_nonzero_b[root] { x_max.min(COMPONENT_SPREAD * largest[root]) } else { x_max }
    };
    roots.iter().map(|&root| scale(root as usize)).collect()
}

/// Returns the largest residual at which a row counts as converged:
/// `tolerance · (norm · x_max + |b|)`, where `norm` is the row's 1-norm and `b` is its right-hand
/// side. Never less than the row's rounding error.
pub(crate) fn row_limit(norm: f64, b: f64, x_max: f64, tolerance: f64) -> f64 {
    let tolerance = tolerance.max(ROW_ROUNDING);
    tolerance * norm * x_max + tolerance * b.abs()
}

/// Multiple of machine epsilon that allows for the rounding of a sum of a few hundred terms.
pub(crate) const ROUNDING_MARGIN: f64 = 64.0;

/// Rounding error of a row's residual, relative to the scale of the row.
pub(crate) const ROW_ROUNDING: f64 = ROUNDING_MARGIN * f64::EPSILON;
