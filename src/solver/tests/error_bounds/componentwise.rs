//! A plain implementation of the componentwise error bound, as a reference for the tests.

use crate::accuracy::Residual;
use crate::accuracy::rounding::{div_up, mul_up};
use crate::accuracy::scaling_vector::ScalingVector;
use crate::sparse::csr::Rows;

/// The error bound `|x* − x|_i ≤ v_i q`, where `q = max_k |r_k| / w_k` (Ostrowski 1937). `x*` is
/// the exact solution, `r = b − A x`, and `v` and `w` are those of a [`ScalingVector`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct ComponentwiseBound<'a> {
    scaling: &'a ScalingVector,
    quotient_max: f64,
}

/// A proven bound on `‖x* − x‖∞`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct ProvenBound {
    pub absolute: f64,
    /// The bound relative to `‖x*‖∞`, using `‖x*‖∞ ≥ ‖x‖∞ − absolute`. `None` if that lower bound
    /// is not positive.
    pub relative: Option<f64>,
}

impl<'a> ComponentwiseBound<'a> {
    /// Computes the bound from the residual of every row, including rounding errors. One pass over
    /// `A`. `b` and `x` must have length n.
    pub(crate) fn new(scaling: &'a ScalingVector, rows: Rows, b: &[f64], x: &[f64]) -> Self {
        let n = scaling.order();
        assert!(
            [rows.count(), b.len(), x.len()] == [n; 3],
            "the matrix, `b`, `x` and the scaling vector must have the same size"
        );
        let row_quotient = |row| {
            let terms = rows.entries(row).map(|(col, a)| (a, x[col as usize]));
            quotient(Residual::from_terms(b[row], terms).magnitude(), scaling.w()[row])
        };
        Self { scaling, quotient_max: (0..n).map(row_quotient).fold(0.0, f64::max) }
    }

    /// Returns `max_k |r_k| / w_k`: the largest residual entry relative to [`ScalingVector::w`],
    /// rounded up. It is infinite if any `w_k` is not positive.
    pub(crate) fn quotient_max(&self) -> f64 {
        self.quotient_max
    }

    /// Returns a bound on `|x* − x|_i`, or `None` if the scaling vector is invalid or the bound
    /// overflows.
    pub(crate) fn entry_bound(&self, index: usize) -> Option<f64> {
        let bound = mul_up(self.scaling.v()[index], self.quotient_max);
        (self.scaling.is_valid() && bound.is_finite()).then_some(bound)
    }

    /// Returns a bound on `‖x* − x‖∞`, given `x_norm = ‖x‖∞`, or `None` if the scaling vector is
    /// invalid or the bound overflows.
    pub(crate) fn norm_bound(&self, x_norm: f64) -> Option<ProvenBound> {
        let absolute = mul_up(self.scaling.v_max(), self.quotient_max);
        if !self.scaling.is_valid() || !absolute.is_finite() {
            return None;
        }
        let min_norm = (x_norm - absolute).next_down();
        let relative = if absolute == 0.0 {
            Some(0.0)
        } else if min_norm > 0.0 {
            Some(div_up(absolute, min_norm))
        } else {
            None
        };
        Some(ProvenBound { absolute, relative })
    }
}

fn quotient(residual: f64, w: f64) -> f64 {
    if w > 0.0 { div_up(residual, w) } else { f64::INFINITY }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::scaling_search::{SearchLimits, find};
    use crate::gallery;
    use crate::sparse::csr::{LinearSystem, MatrixArrays};

    fn find_scaling(system: &LinearSystem) -> ScalingVector {
        find(system.rows(), SearchLimits::default()).unwrap()
    }

    fn compute_bound<'a>(
        scaling: &'a ScalingVector,
        system: &LinearSystem,
        x: &[f64],
    ) -> ComponentwiseBound<'a> {
        ComponentwiseBound::new(scaling, system.rows(), system.b(), x)
    }

    #[test]
    fn bound_covers_known_error_and_is_tight() {
        let system = gallery::poisson_2d(20, 3).unwrap();
        let (system, solution) = gallery::with_known_solution(system, 9);
        let scaling = find_scaling(&system);
        for error in [1e-3, 1e-9] {
            let mut x = solution.clone();
            x[170] += error;
            let bound = compute_bound(&scaling, &system, &x);
            let entry_bound = bound.entry_bound(170).unwrap();
            let norm_bound = bound.norm_bound(1.0).unwrap();
            assert!(entry_bound >= error && entry_bound <= norm_bound.absolute);
            assert!(norm_bound.absolute < 2_000.0 * error, "{norm_bound:?}");
        }
    }

    #[test]
    fn unit_scaling_gives_strict_dominance_bound() {
        let system = gallery::diagonally_dominant(300, 1_500, 4).unwrap();
        let (system, mut x) = gallery::with_known_solution(system, 2);
        x[5] -= 1e-4;
        let computed =
            compute_bound(&find_scaling(&system), &system, &x).norm_bound(1.0).unwrap().absolute;
        // Only `x[5]` is wrong, by 1e-4, so each row's residual is 1e-4 times its entry in column
        // 5.
        let row_bound = |row: usize| {
            let (cols, values) = system.rows().row(row);
            let entry = |col: usize| {
                let found = cols.iter().position(|&index| index as usize == col);
                found.map_or(0.0, |index| values[index].abs())
            };
            let off_diagonal_sum = values.iter().map(|value| value.abs()).sum::<f64>() - entry(row);
            1e-4 * entry(5) / (entry(row) - off_diagonal_sum)
        };
        let expected = (0..300).map(row_bound).fold(0.0, f64::max);
        assert!((computed - expected).abs() < 1e-6 * expected, "{computed:e}, {expected:e}");
    }

    #[test]
    fn zero_solution_of_zero_b_is_exact() {
        let (matrix, _) = gallery::poisson_2d(5, 1).unwrap().into_parts();
        let system = LinearSystem::new(matrix, vec![0.0; 25]).unwrap();
        let exact = ProvenBound { absolute: 0.0, relative: Some(0.0) };
        let scaling = find_scaling(&system);
        assert_eq!(compute_bound(&scaling, &system, &[0.0; 25]).norm_bound(0.0), Some(exact));
    }

    #[test]
    fn violated_row_suspends_bound() {
        let values = vec![4.0, 1.0, 1.0, 4.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![5.0; 2]).unwrap();
        let mut scaling = find_scaling(&system);
        let bound =
            |scaling: &ScalingVector| compute_bound(scaling, &system, &[1.0, 1.0]).norm_bound(1.0);
        assert!(bound(&scaling).unwrap().absolute < 1e-13);
        scaling.refresh_row(0, [(0, 4.0), (1, 4.5)].into_iter());
        assert_eq!(bound(&scaling), None);
        scaling.refresh_row(0, [(0, 4.0), (1, 1.0)].into_iter());
        assert!(bound(&scaling).unwrap().absolute < 1e-13);
    }

    #[test]
    fn bound_covers_underflow() {
        // `A x` underflows to 0, so the computed residual is 0 although `x` is wrong by 1e-30.
        let values = vec![1e-300, 0.0, 0.0, 1.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![0.0; 2]).unwrap();
        let scaling = find_scaling(&system);
        let bound = compute_bound(&scaling, &system, &[1e-30, 0.0]).norm_bound(1e-30);
        assert!(bound.unwrap().absolute >= 1e-30);
    }

    #[test]
    fn overflow_gives_no_bound() {
        let values = vec![4e300, 1.0, 1.0, 4.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![5.0; 2]).unwrap();
        let scaling = find_scaling(&system);
        assert_eq!(compute_bound(&scaling, &system, &[1e10, 0.0]).norm_bound(1e10), None);
        assert_eq!(compute_bound(&scaling, &system, &[f64::NAN, 0.0]).entry_bound(0), None);
    }
}
