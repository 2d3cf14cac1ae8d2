//! The search for a scaling vector, which turns the residual of any `x` into a proven error bound.
//!
//! The comparison matrix `⟨A⟩` has `|a_ii|` on the diagonal and `−|a_ij|` elsewhere. A scaling vector
//! is a `v > 0` with `⟨A⟩ v > 0`: with column `j` multiplied by `v_j`, every row of `A` is strictly
//! diagonally dominant. A matrix that has one is an H-matrix. [`ScalingVector`] states the bound.
//!
//! The search tries three candidates, the cheapest first. `1` is the vector of ones.
//!
//! 1. `v = 1`, which suffices if the rows are diagonally dominant by a margin.
//! 2. An approximate solution of `⟨A⟩ v = 1` by Gauss-Seidel sweeps.
//! 3. The same by a cold solve with another [`Driver`], if the sweeps converge too slowly.
//!
//! [`ScalingVector::verify`] checks every candidate, so the search itself need not be rigorous.

use super::{Driver, Mode};
use crate::accuracy::{ScalingVector, ScalingVectorError};
use crate::diagnose::ldexp;
use crate::sparse::csr::{CsrMatrix, LinearSystem, Rows};
use crate::types::cancel::CancelToken;
use crate::types::options::Options;

/// A verified scaling vector, or why there is none.
type SearchResult = Result<ScalingVector, ScalingVectorError>;

/// Work and memory limits for a scaling vector search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SearchLimits {
    /// Maximum number of matrix entries read or written.
    pub max_entries: u64,
    /// Memory limit for the solver that computes a candidate scaling vector from `⟨A⟩ v = 1`. Does
    /// not include the copy of `A` that the search makes.
    pub max_memory_bytes: u64,
}

#[cfg(test)]
impl Default for SearchLimits {
    fn default() -> Self {
        Self { max_entries: 1 << 36, max_memory_bytes: 4 << 30 }
    }
}

/// Smallest relative gap (see [`ScalingVector::min_relative_gap`]) at which the scaling vector
/// `v = 1` is accepted without a search. Its error bound is then at most 64 times the best possible
/// bound.
const SUFFICIENT_GAP: f64 = 1.0 / 64.0;

/// Maximum number of Gauss-Seidel sweeps on `⟨A⟩ v = 1` before the search for a scaling vector `v`
/// falls back to a cold solve.
const MAX_SWEEPS: u32 = 64;

/// Number of sweeps before `v` is first checked. The number doubles with each check.
const FIRST_CHECK_SWEEPS: u32 = 4;

/// Number of passes over the matrix that a check takes: one for the shortfall, and one to verify `v`.
const PASSES_PER_CHECK: u64 = 2;

/// Largest amount by which an entry of `⟨A⟩ v` may fall short of 1 in an approximate solution of
/// `⟨A⟩ v = 1`.
const MAX_SHORTFALL: f64 = 0.5;

/// Loosest relative tolerance of the cold solve of `⟨A⟩ v = 1`.
const MAX_SOLVE_TOLERANCE: f64 = 0.25;

/// Iteration limit of the cold solve of `⟨A⟩ v = 1`.
const MAX_SOLVE_ITERATIONS: u64 = 100_000;

/// If any diagonal entry is outside `1/MAX_UNSCALED_DIAGONAL..=MAX_UNSCALED_DIAGONAL`, each row is
/// scaled so that its diagonal is about 1.
const MAX_UNSCALED_DIAGONAL: f64 = 1e60;

/// Searches for a scaling vector that proves the matrix to be an H-matrix.
///
/// Costs a few passes over `A` if all rows are diagonally dominant by a margin, up to 64 sweeps if
/// `⟨A⟩` is well conditioned, and otherwise a low-accuracy solve. Needs memory for a copy of `A`
/// (except if `v = 1`), 40 bytes per row, and the solve's method.
///
/// # Errors
/// Fails if no vector is found. [`ScalingVectorError::disproves_h_matrix`] distinguishes a proof
/// that none exists from an inconclusive search.
pub(crate) fn find(rows: Rows, limits: SearchLimits) -> SearchResult {
    search(rows, None, limits, &CancelToken::new(), &mut 0)
}

/// Works like [`find`]. The sweeps begin at `start`, such as a vector that updates have violated.
/// Adds the entries that it reads to `touched_entries`.
pub(super) fn search(
    rows: Rows,
    start: Option<Vec<f64>>,
    limits: SearchLimits,
    cancel: &CancelToken,
    touched_entries: &mut u64,
) -> SearchResult {
    let n = rows.count();
    *touched_entries += 2 * rows.values().len() as u64;
    if let Some(row) = (0..n).find(|&row| rows.diagonal(row).unwrap_or(0.0) == 0.0) {
        return Err(ScalingVectorError::ZeroDiagonal { row });
    }

    let from_ones = ScalingVector::verify(rows, vec![1.0; n]);
    if from_ones.as_ref().is_ok_and(|ones| ones.min_relative_gap(rows) >= SUFFICIENT_GAP) {
        return from_ones;
    }

    let start = start.unwrap_or_else(|| vec![0.0; n]);
    let from_solve =
        ComparisonMatrix::new(rows).solve(rows, start, limits, cancel, touched_entries);

    // Of two scaling vectors, the one with the tighter bound is used. Of two errors, the later one.
    let Ok(ones) = from_ones else { return from_solve };
    match from_solve {
        Ok(solved) if inverse_norm_bound(&solved) < inverse_norm_bound(&ones) => Ok(solved),
        Ok(_) | Err(_) => Ok(ones),
    }
}

/// Returns the bound on `‖A⁻¹‖∞` that a scaling vector proves.
fn inverse_norm_bound(scaling: &ScalingVector) -> f64 {
    let (_, w_min) = scaling.w_min();
    scaling.v_max() / w_min
}

/// The row-scaled comparison matrix of the system `S ⟨A⟩ v = 1`. `S` is the identity, or a diagonal
/// matrix of powers of two that bring the diagonal close to 1.
struct ComparisonMatrix {
    matrix: CsrMatrix,
}

impl ComparisonMatrix {
    fn new(rows: Rows) -> Self {
        let n = rows.count();
        let diagonal = |row| rows.diagonal(row).unwrap_or(0.0).abs();
        let is_scaled = (0..n).any(|row| {
            !(1.0 / MAX_UNSCALED_DIAGONAL..=MAX_UNSCALED_DIAGONAL).contains(&diagonal(row))
        });
        let mut values = Vec::with_capacity(rows.values().len());
        for row in 0..n {
            let exponent = if is_scaled { -(diagonal(row).log2().round() as i32) } else { 0 };
            // An entry that overflows is in a row that cannot be verified anyway.
            values.extend(rows.entries(row).map(|(col, value)| {
                let magnitude = ldexp(value.abs(), exponent).min(f64::MAX);
                if col as usize == row { magnitude } else { -magnitude }
            }));
        }
        let pointers = rows.pointers().to_vec();
        let indices = rows.indices().to_vec();
        Self { matrix: CsrMatrix::new((n, n), pointers, indices, values) }
    }

    /// Solves `S ⟨A⟩ v = 1` approximately, and verifies `v` for `A`, whose entries are `rows`.
    fn solve(
        self,
        rows: Rows,
        start: Vec<f64>,
        limits: SearchLimits,
        cancel: &CancelToken,
        touched_entries: &mut u64,
    ) -> SearchResult {
        let entries = rows.values().len().max(1) as u64;
        let max_sweeps = (limits.max_entries / entries).min(u64::from(MAX_SWEEPS)) as u32;
        let SweepOutcome { result: swept, converged, passes } = self.sweep(rows, start, max_sweeps);
        *touched_entries += (1 + passes) * entries;
        if converged {
            return swept;
        }

        let remaining = limits.max_entries.saturating_sub(u64::from(max_sweeps) * entries);
        let solve_limits = SearchLimits { max_entries: remaining, ..limits };
        let Some(v) = self.cold_solve(solve_limits, cancel, touched_entries) else { return swept };
        let solved = ScalingVector::verify(rows, v);

        // The result of the solve is preferred, unless it is inconclusive and that of the sweeps is
        // more informative.
        let prefers_swept = match &solved {
            Err(ScalingVectorError::NotFound { .. }) => swept.is_ok(),
            Err(ScalingVectorError::NotFinite { .. }) => true,
            Ok(_) | Err(_) => false,
        };
        if prefers_swept { swept } else { solved }
    }

    /// Runs forward Gauss-Seidel sweeps from `v`, which converge if `A` is an H-matrix. Stops early if
    /// their rate predicts that `max_sweeps` will not be enough.
    fn sweep(&self, rows: Rows, mut v: Vec<f64>, max_sweeps: u32) -> SweepOutcome {
        let scaled = Rows::from_matrix(&self.matrix);
        let mut outcome = SweepOutcome::new();
        let mut next_check = FIRST_CHECK_SWEEPS;
        let mut previous_shortfall = None;

        for sweep in 1..=max_sweeps {
            sweep_once(scaled, &mut v);
            outcome.passes += 1;
            if sweep < next_check {
                continue;
            }

            let shortfall = shortfall(scaled, &v);
            outcome.passes += PASSES_PER_CHECK;
            if !shortfall.is_finite() {
                break;
            }
            outcome.record_check(ScalingVector::verify(rows, v.clone()), shortfall);
            if outcome.converged {
                break;
            }

            if let Some(previous) = previous_shortfall {
                let needed = predict_sweeps(previous, shortfall, next_check / 2);
                let sweeps_left = f64::from(max_sweeps - sweep);
                if !(0.0..=sweeps_left).contains(&needed) {
                    break;
                }
            }
            previous_shortfall = Some(shortfall);
            next_check *= 2;
        }
        outcome
    }

    /// Solves `S ⟨A⟩ v = 1` for a candidate scaling vector `v` with a cold solve, which need not
    /// converge. Returns `None` if the solve cannot start, exceeds the work limit or is cancelled.
    fn cold_solve(
        self,
        limits: SearchLimits,
        cancel: &CancelToken,
        touched_entries: &mut u64,
    ) -> Option<Vec<f64>> {
        let n = self.matrix.rows();
        if limits.max_entries == 0 {
            return None;
        }
        let system = LinearSystem::new(self.matrix, vec![1.0; n]).ok()?;

        let options = Options {
            // ‖r‖₂ ≤ ½ implies that every |r_i| ≤ ½, and ‖1‖₂ = √n.
            tolerance: (MAX_SHORTFALL / (n as f64).sqrt()).min(MAX_SOLVE_TOLERANCE),
            max_iterations: MAX_SOLVE_ITERATIONS,
            max_memory_bytes: limits.max_memory_bytes,
            ..Options::default()
        };
        let mut driver = Driver::new(system, None, None, options, Mode::Once).ok()?;
        driver.set_cancel_token(cancel.clone());
        let mut remaining = limits.max_entries;
        let is_finished = driver.run_within(&mut remaining, || true);
        *touched_entries += limits.max_entries - remaining;
        is_finished.then(|| driver.x().to_vec())
    }
}

/// The result of Gauss-Seidel sweeps on `⟨A⟩ v = 1`: the last `v` that was verified as a scaling
/// vector or, if there was none, the last error.
struct SweepOutcome {
    result: SearchResult,
    /// Whether `v` was verified and no entry of the row-scaled `⟨A⟩ v` is more than `MAX_SHORTFALL`
    /// below 1.
    converged: bool,
    /// Number of passes over the matrix.
    passes: u64,
}

impl SweepOutcome {
    /// Returns the outcome before any check, which is inconclusive.
    fn new() -> Self {
        let error = ScalingVectorError::NotFound { row: 0, w: f64::NEG_INFINITY, v_min: 0.0 };
        Self { result: Err(error), converged: false, passes: 0 }
    }

    /// Records the check of a `v` with this `shortfall`. An error does not replace a scaling vector.
    fn record_check(&mut self, verified: SearchResult, shortfall: f64) {
        if verified.is_ok() || self.result.is_err() {
            self.result = verified;
        }
        self.converged = shortfall <= MAX_SHORTFALL && self.result.is_ok();
    }
}

/// Predicts how many more sweeps reduce the shortfall to [`MAX_SHORTFALL`], given that the last `sweeps`
/// have taken it from `previous` to `current`. The result is negative or not finite if the shortfall is
/// not approaching that limit.
fn predict_sweeps(previous: f64, current: f64, sweeps: u32) -> f64 {
    let rate = (current / previous).powf(1.0 / f64::from(sweeps));
    (MAX_SHORTFALL / current).ln() / rate.ln()
}

/// Runs one forward Gauss-Seidel sweep: `v_i ← (1 + Σ_{j≠i} |a_ij| v_j) / |a_ii|`.
fn sweep_once(scaled: Rows, v: &mut [f64]) {
    for row in 0..v.len() {
        let mut sum = 1.0;
        let mut diagonal = 0.0;
        for (col, value) in scaled.entries(row) {
            let is_diagonal = col as usize == row;
            diagonal = if is_diagonal { value } else { diagonal };
            sum -= if is_diagonal { 0.0 } else { value * v[col as usize] };
        }
        v[row] = sum / diagonal;
    }
}

/// Returns the largest amount by which an entry of `scaled · v` falls short of 1, without
/// accounting for rounding errors. The result is always positive.
fn shortfall(scaled: Rows, v: &[f64]) -> f64 {
    let product = |row| scaled.entries(row).map(|(col, a)| a * v[col as usize]).sum::<f64>();
    // `f64::max` would drop a NaN.
    let larger = |max: f64, value: f64| if value.is_nan() { f64::INFINITY } else { max.max(value) };
    (0..v.len()).map(|row| 1.0 - product(row)).fold(f64::MIN_POSITIVE, larger)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::sparse::csr::MatrixArrays;

    fn assert_found(system: LinearSystem) -> ScalingVector {
        let scaling = find(system.rows(), SearchLimits::default()).unwrap();
        let (_, w_min) = scaling.w_min();
        assert!(scaling.is_valid() && w_min > 0.0);
        scaling
    }

    #[test]
    fn strictly_dominant_matrix_gets_unit_scaling() {
        let scaling = assert_found(gallery::diagonally_dominant(500, 2_500, 1).unwrap());
        assert!(scaling.to_vec().iter().all(|v| *v == 1.0));
    }

    #[test]
    fn finds_scaling_for_weakly_dominant_grids() {
        for system in [
            gallery::poisson_2d(40, 1).unwrap(),
            gallery::poisson_3d(12, 1).unwrap(),
            gallery::convection_diffusion(40, 30.0, 1).unwrap(),
            gallery::resistor_grid(30, 1).unwrap(),
            gallery::resistor_graph(400, 1_000, 1).unwrap(),
        ] {
            assert_found(system);
        }
    }

    #[test]
    fn poisson_bound_is_close_to_inverse_norm() {
        // For the unit square, ‖A⁻¹‖∞ approaches 0.07367 (side + 1)² as the grid is refined.
        let scaling = assert_found(gallery::poisson_2d(60, 1).unwrap());
        let expected = 0.073_67 * 61.0 * 61.0;
        let bound = inverse_norm_bound(&scaling) / expected;
        assert!(bound < 3.0 && bound > 0.999, "{bound}");
    }

    #[test]
    fn finds_scaling_for_page_rank() {
        assert_found(gallery::page_rank(10, 10_000, 1).unwrap());
    }

    #[test]
    fn finds_scaling_for_diagonal_matrices() {
        let dense = |n: usize, values: Vec<f64>| {
            LinearSystem::assemble(n, n, MatrixArrays::Dense { values }, vec![1.0; n]).unwrap()
        };
        assert_found(dense(1, vec![-1e-5]));
        assert_found(dense(3, vec![2.0, 0.0, 0.0, 0.0, -1.0, 0.0, 0.0, 0.0, 1e9]));
        let error = find(dense(2, vec![1.0, 1.0, 1.0, 0.0]).rows(), SearchLimits::default());
        assert_eq!(error.unwrap_err(), ScalingVectorError::ZeroDiagonal { row: 1 });
    }

    #[test]
    fn finds_scaling_for_badly_scaled_rows() {
        let system = gallery::poisson_2d(12, 1).unwrap();
        let scales = [1e-150, 1e150, 1.0, 1e-280, 1e280];
        let (mut matrix, b) = system.into_parts();
        for (row, mut entries) in matrix.outer_iterator_mut().enumerate() {
            entries.iter_mut().for_each(|(_, value)| *value *= scales[row % scales.len()]);
        }
        assert_found(LinearSystem::new(matrix, b).unwrap());
    }

    #[test]
    fn detects_non_h_matrix() {
        // With 2.9 on the diagonal and up to four entries of −1 per row, ⟨A⟩ is indefinite.
        let (mut matrix, b) = gallery::poisson_2d(6, 1).unwrap().into_parts();
        for (row, mut entries) in matrix.outer_iterator_mut().enumerate() {
            entries.iter_mut().filter(|(col, _)| *col == row).for_each(|(_, value)| *value = 2.9);
        }
        let system = LinearSystem::new(matrix, b).unwrap();
        let error = find(system.rows(), SearchLimits::default()).unwrap_err();
        assert!(error.disproves_h_matrix(), "{error}");
    }

    #[test]
    fn singular_matrix_has_no_scaling() {
        let values = vec![1.0, -1.0, -1.0, 1.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![0.0; 2]).unwrap();
        assert!(find(system.rows(), SearchLimits::default()).is_err());
    }

    #[test]
    fn search_respects_work_limit() {
        let system = gallery::poisson_2d(40, 1).unwrap();
        let limits = SearchLimits { max_entries: 50_000, ..SearchLimits::default() };
        let error = find(system.rows(), limits).unwrap_err();
        assert!(
            matches!(error, ScalingVectorError::NotFound { .. }) && !error.disproves_h_matrix()
        );
    }
}
