//! What a witness proves of the error of an `x`, from its residual.

#[cfg(test)]
use crate::bounds::directed::mul_up;
use crate::bounds::directed::{add_up, div_up, sum_slack};
use crate::bounds::witness::Witness;
use crate::sparse::system::Rows;

/// `|x* − x|_i ≤ v_i q` with `q = max_k |r_k| / w_k` (Ostrowski 1937; see [`Witness`]).
#[derive(Debug, Clone, Copy)]
pub struct ErrorBound<'a> {
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests read it"))]
    witness: &'a Witness,
    quotient_max: f64,
}

/// A proven bound of `‖x* − x‖∞`.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg(test)]
pub struct ProvenBound {
    pub absolute: f64,
    /// Against `‖x*‖∞`, which is at least `‖x‖∞ − absolute`; none where that is not positive.
    pub relative: Option<f64>,
}

impl<'a> ErrorBound<'a> {
    /// Measures every row, rounding included. One pass over `A`; `rhs` and `x` have length n.
    pub fn new(witness: &'a Witness, rows: Rows, rhs: &[f64], x: &[f64]) -> Self {
        let n = witness.order();
        assert!([rows.count(), rhs.len(), x.len()] == [n; 3], "everything has n entries");
        let of_row = |row| quotient(Residual::of(rows, row, rhs, x).magnitude(), witness.w()[row]);
        Self { witness, quotient_max: (0..n).map(of_row).fold(0.0, f64::max) }
    }

    /// `q`; infinite where a row is sunk.
    pub fn quotient_max(&self) -> f64 {
        self.quotient_max
    }

    /// Bounds `|x* − x|_i`; none where nothing is proven.
    #[cfg(test)]
    pub fn of_entry(&self, at: usize) -> Option<f64> {
        let bound = mul_up(self.witness.v()[at], self.quotient_max);
        (self.witness.holds() && bound.is_finite()).then_some(bound)
    }

    /// Bounds `‖x* − x‖∞`, where `x_norm` is `‖x‖∞`; none where nothing is proven.
    #[cfg(test)]
    pub fn overall(&self, x_norm: f64) -> Option<ProvenBound> {
        let absolute = mul_up(self.witness.v_max(), self.quotient_max);
        if !self.witness.holds() || !absolute.is_finite() {
            return None;
        }
        let least = (x_norm - absolute).next_down();
        let relative = match (absolute == 0.0, least > 0.0) {
            (true, _) => Some(0.0),
            (false, true) => Some(div_up(absolute, least)),
            (false, false) => None,
        };
        Some(ProvenBound { absolute, relative })
    }
}

/// `(b − A x)_i` as computed, and how far rounding can have taken it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Residual {
    pub value: f64,
    pub slack: f64,
}

impl Residual {
    pub fn of(rows: Rows, row: usize, rhs: &[f64], x: &[f64]) -> Self {
        let (cols, values) = rows.row(row);
        Self::of_terms(rhs[row], cols.iter().zip(values).map(|(&col, &a)| (a, x[col as usize])))
    }

    /// `rhs − Σ a x` over the `(a, x)` of a row.
    pub fn of_terms(rhs: f64, terms_of: impl Iterator<Item = (f64, f64)>) -> Self {
        let (mut value, mut magnitude, mut terms) = (rhs, rhs.abs(), 0);
        for (entry, x) in terms_of {
            let term = entry * x;
            value -= term;
            magnitude += term.abs();
            // A factor 0 rounds nothing, so that `x = 0` is exact for `b = 0`.
            terms += usize::from(entry != 0.0 && x != 0.0);
        }
        Self { value, slack: sum_slack(terms, magnitude) }
    }

    /// At least `|b − A x|_i`; infinite where it overflows.
    pub fn magnitude(self) -> f64 {
        let magnitude = add_up(self.value.abs(), self.slack);
        if magnitude.is_nan() { f64::INFINITY } else { magnitude }
    }
}

fn quotient(residual: f64, w: f64) -> f64 {
    if w > 0.0 { div_up(residual, w) } else { f64::INFINITY }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounds::search::{SearchLimits, find};
    use crate::bounds::witness::RowStanding;
    use crate::gallery;
    use crate::sparse::system::{LinearSystem, MatrixArrays};

    fn witness_of(system: &LinearSystem) -> Witness {
        find(system.rows(), SearchLimits::default()).unwrap()
    }

    fn bound_of<'a>(witness: &'a Witness, system: &LinearSystem, x: &[f64]) -> ErrorBound<'a> {
        ErrorBound::new(witness, system.rows(), system.rhs(), x)
    }

    #[test]
    fn a_known_error_lies_within_its_bound_and_the_bound_is_not_idle() {
        let system = gallery::poisson_2d(20, 3).unwrap();
        let (system, solution) = gallery::with_known_solution(system, 9);
        let witness = witness_of(&system);
        for error in [1e-3, 1e-9] {
            let mut x = solution.clone();
            x[170] += error;
            let bound = bound_of(&witness, &system, &x);
            let of_entry = bound.of_entry(170).unwrap();
            let overall = bound.overall(1.0).unwrap();
            assert!(of_entry >= error && of_entry <= overall.absolute);
            assert!(overall.absolute < 2_000.0 * error, "{overall:?}");
        }
    }

    #[test]
    fn with_v_of_ones_it_is_the_bound_of_strict_dominance() {
        let system = gallery::diagonally_dominant(300, 1_500, 4).unwrap();
        let (system, mut x) = gallery::with_known_solution(system, 2);
        x[5] -= 1e-4;
        let ours = bound_of(&witness_of(&system), &system, &x).overall(1.0).unwrap().absolute;
        // Only x[5] is wrong, by 1e-4, so that a row's residual is 1e-4 times its entry there.
        let part_of = |row: usize| {
            let (cols, values) = system.rows().row(row);
            let entry = |col: usize| {
                let found = cols.iter().position(|&at| at as usize == col);
                found.map_or(0.0, |at| values[at].abs())
            };
            let beside = values.iter().map(|value| value.abs()).sum::<f64>() - entry(row);
            1e-4 * entry(5) / (entry(row) - beside)
        };
        let known = (0..300).map(part_of).fold(0.0, f64::max);
        assert!((ours - known).abs() < 1e-6 * known, "{ours:e}, {known:e}");
    }

    #[test]
    fn nothing_is_wrong_with_zero_for_a_zero_right_hand_side() {
        let (matrix, _) = gallery::poisson_2d(5, 1).unwrap().into_parts();
        let system = LinearSystem::new(matrix, vec![0.0; 25]).unwrap();
        let exact = ProvenBound { absolute: 0.0, relative: Some(0.0) };
        let witness = witness_of(&system);
        assert_eq!(bound_of(&witness, &system, &[0.0; 25]).overall(0.0), Some(exact));
    }

    #[test]
    fn a_sunk_row_takes_the_bound_away_until_it_rises() {
        let values = vec![4.0, 1.0, 1.0, 4.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![5.0; 2]).unwrap();
        let mut witness = witness_of(&system);
        let bound = |witness: &Witness| bound_of(witness, &system, &[1.0, 1.0]).overall(1.0);
        assert!(bound(&witness).unwrap().absolute < 1e-13);
        let standing = witness.entry_changed(0, 1, 1.0, 4.5);
        assert!(matches!(standing, RowStanding::Sunk { .. }));
        assert_eq!(bound(&witness), None);
        assert_eq!(witness.entry_changed(0, 1, 4.5, 1.0), RowStanding::Proven);
        assert!(bound(&witness).unwrap().absolute < 1e-13);
    }

    #[test]
    fn products_that_underflow_are_in_the_bound() {
        // A x underflows to 0, so the residual looks like 0 while x is wrong by 1e-30.
        let values = vec![1e-300, 0.0, 0.0, 1.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![0.0; 2]).unwrap();
        let witness = witness_of(&system);
        let bound = bound_of(&witness, &system, &[1e-30, 0.0]).overall(1e-30);
        assert!(bound.unwrap().absolute >= 1e-30);
    }

    #[test]
    fn what_overflows_proves_nothing() {
        let values = vec![4e300, 1.0, 1.0, 4.0];
        let system =
            LinearSystem::assemble(2, 2, MatrixArrays::Dense { values }, vec![5.0; 2]).unwrap();
        let witness = witness_of(&system);
        assert_eq!(bound_of(&witness, &system, &[1e10, 0.0]).overall(1e10), None);
        assert_eq!(bound_of(&witness, &system, &[f64::NAN, 0.0]).of_entry(0), None);
    }
}
