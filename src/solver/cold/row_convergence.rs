//! Row-wise convergence. If the residual norm is small but some rows are unsolved relative to their
//! own scale, the solved rows are masked and the method continues on the rest.

use crate::cold::ColdSolve;
use crate::method::Method;
use crate::sparse::iterate::Iterate;
use crate::sparse::{convergence, residual};

/// If no row exceeds its limit by more than this factor, the threshold is tightened instead of
/// masking rows. That takes only a few more iterations and preserves the method's Krylov state.
const NEAR_MISS_RATIO: f64 = 10.0;

/// Safety factor for tightening the residual norm threshold when rows narrowly miss their limits.
/// It multiplies the threshold that would just suffice if all rows improved equally.
const NEAR_MISS_TARGET: f64 = 0.7;

/// A solved row is masked out of further iterations only if its residual is at most this fraction
/// of its convergence limit, so that it stays solved.
const MASK_FRACTION: f64 = 0.02;

impl ColdSolve {
    /// Returns whether the true residual meets the limit of every row. If not, tightens the
    /// threshold or masks the solved rows. O(n) if the diagonal bounds the row norms well enough,
    /// otherwise one pass over `A`.
    pub(super) fn check_all_rows(&mut self) -> bool {
        let tolerance = self.choice.options.tolerance;
        let min_row_norm =
            if self.scaled.is_none() { self.analysis.diagonal.smallest } else { 0.0 };
        let Iterate { x, r, .. } = &self.iterate;
        if self.row_limits.is_empty()
            && self.is_connected()
            && convergence::all_rows_surely_converged(r, x, min_row_norm, tolerance)
        {
            return true;
        }
        self.measure_all_rows();
        let limits = self.compute_row_limits();
        let is_unsolved = |(r, limit): (&f64, &f64)| r.abs() > *limit || r.is_nan();
        if !self.iterate.r.iter().zip(&limits).any(is_unsolved) {
            return self.iterate.norm <= self.threshold();
        }
        match &self.method {
            // A direct solver solves all rows at once. It starts from zero if the initial guess
            // leaves rows unsolved.
            Method::Direct(direct) if direct.is_ready() => {}
            Method::Direct(_) => self.reset_to_zero(),
            Method::Jacobi(_)
            | Method::GaussSeidel(_)
            | Method::Cg(_)
            | Method::Bicgstab(_)
            | Method::Gmres(_) => {
                let excess = self.iterate.r.iter().zip(&limits).map(|(r, limit)| r.abs() / limit);
                let excess = excess.fold(0.0, f64::max);
                match excess <= NEAR_MISS_RATIO && self.scaled.is_none() {
                    true => self.threshold_factor *= NEAR_MISS_TARGET / excess,
                    false => self.mask_solved_rows(limits),
                }
            }
        }
        false
    }

    /// Returns whether the true residual meets both the norm threshold and the limit of every row.
    pub(super) fn is_solved(&mut self) -> bool {
        self.iterate.norm <= self.threshold() && self.check_all_rows()
    }

    /// Returns whether the rows are so badly scaled that the threshold for the smallest row is
    /// below the rounding error of the largest.
    pub(super) fn has_uneven_rows(&self) -> bool {
        let norms = convergence::row_norms(self.system.rows());
        let nonzero_norms = norms.iter().copied().filter(|norm| *norm > 0.0);
        let (min, max) =
            nonzero_norms.fold((f64::INFINITY, 0.0_f64), |(min, max), n| (min.min(n), max.max(n)));
        convergence::is_badly_scaled(min, max, self.choice.options.tolerance)
    }

    /// Masks the rows whose residuals are well within `limits`, and small enough that together they
    /// meet the norm threshold.
    fn mask_solved_rows(&mut self, limits: Vec<f64>) {
        let threshold_per_row = self.threshold() / (limits.len() as f64).sqrt();
        let limits: Vec<f64> =
            limits.into_iter().map(|limit| MASK_FRACTION * limit.min(threshold_per_row)).collect();
        let unsolved = self.iterate.r.iter().zip(&limits).filter(|(r, limit)| r.abs() > **limit);
        self.active_rows_threshold =
            unsolved.map(|(_, limit)| *limit).fold(f64::INFINITY, f64::min);
        self.row_limits = limits;
        let (problem, _, iterate) = self.split_mut();
        iterate.measure(&problem);
        self.best = None;
        self.monitor.measured_norm = self.iterate.norm;
        self.save_best();
        self.reset_checkpoint();
        self.reset_stall_detector();
    }

    /// Recomputes the true residual `b − A x` for every row, including rows that were masked out as
    /// already solved, and clears the mask.
    pub(super) fn measure_all_rows(&mut self) {
        self.row_limits.clear();
        let (problem, method, iterate) = self.split_mut();
        match method {
            // A direct solve is accurate to the last digit, where a residual in working precision
            // is only rounding error.
            Method::Direct(_) => residual::measure_accurately(&problem, iterate),
            Method::Jacobi(_)
            | Method::GaussSeidel(_)
            | Method::Cg(_)
            | Method::Bicgstab(_)
            | Method::Gmres(_) => iterate.measure(&problem),
        }
    }

    /// Returns, for each row, the largest residual at which that row is considered solved.
    pub(super) fn compute_row_limits(&self) -> Vec<f64> {
        let problem = self.problem();
        let (rows, rhs, tolerance) = (problem.rows, problem.rhs, self.choice.options.tolerance);
        let scales = convergence::x_scales(rows, rhs, &self.iterate.x, self.is_connected());
        let limit = |row| {
            convergence::row_limit(
                convergence::row_norm(rows, row),
                rhs[row],
                scales[row],
                tolerance,
            )
        };
        (0..rhs.len()).map(limit).collect()
    }

    fn is_connected(&self) -> bool {
        self.analysis.components.count == 1
    }
}
