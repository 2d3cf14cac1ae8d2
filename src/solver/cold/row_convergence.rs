//! Convergence row by row: where the residual is small as a whole and a row is not solved by its own scale, what is
//! solved is set aside and the method goes on with the rest.

use crate::cold::ColdSolve;
use crate::method::Method;
use crate::sparse::iterate::Iterate;
use crate::sparse::{convergence, residual};

/// Where no row exceeds what is allowed by more than this factor, the method goes on with all of them: that takes it an
/// iteration or a few, and it keeps what it has found out about the matrix.
const NEAR_MISS_RATIO: f64 = 10.0;

/// What is aimed at then, in parts of what would just be enough if the residual kept its shape.
const NEAR_MISS_TARGET: f64 = 0.7;

/// Rows are set aside when their residual is at most this part of what is allowed, so that they stay solved.
const MASK_FRACTION: f64 = 0.02;

impl ColdSolve {
    /// Whether the measured iterate solves every row. If not, the next steps come closer, or work on the rows that it
    /// leaves. O(n) for a matrix whose diagonal tells how large its rows are, one pass over `A` for others.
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
            // It solves all rows at once, and a guess that leaves some is no start for it.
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

    /// Whether the measured iterate solves the system.
    pub(super) fn is_solved(&mut self) -> bool {
        self.iterate.norm <= self.threshold() && self.check_all_rows()
    }

    /// Whether the threshold that the smallest row needs is within the rounding of the largest.
    pub(super) fn has_uneven_rows(&self) -> bool {
        let norms = convergence::row_norms(self.system.rows());
        let nonzero_norms = norms.iter().copied().filter(|norm| *norm > 0.0);
        let (min, max) =
            nonzero_norms.fold((f64::INFINITY, 0.0_f64), |(min, max), n| (min.min(n), max.max(n)));
        convergence::is_badly_scaled(min, max, self.choice.options.tolerance)
    }

    /// Sets aside what is within the limits, and so small that all of it together is within the norm's.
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

    /// Lets every row count, and measures.
    pub(super) fn measure_all_rows(&mut self) {
        self.row_limits.clear();
        let (problem, method, iterate) = self.split_mut();
        match method {
            // It solves to the last digit, where a plain residual has none left.
            Method::Direct(_) => residual::measure_accurately(&problem, iterate),
            Method::Jacobi(_)
            | Method::GaussSeidel(_)
            | Method::Cg(_)
            | Method::Bicgstab(_)
            | Method::Gmres(_) => iterate.measure(&problem),
        }
    }

    /// The residuals at which rows are solved.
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
