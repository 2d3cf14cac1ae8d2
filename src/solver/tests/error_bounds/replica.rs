//! Checks the residual bounds that validators sign against residuals computed in exact arithmetic.
//!
//! The norms are compared as squares, because their roots are not rational.

use std::ops::Range;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::exact::Exact;
use crate::advanced::{LinearSystem, MatrixArrays, Replica};

const CASE_COUNT: usize = 2_000;
const MAX_ORDER: usize = 7;

/// The magnitudes of the entries of `A` and `x`.
#[derive(Clone, Copy, PartialEq)]
enum Magnitudes {
    UpToOne,
    Mixed,
    /// So small that products of two entries can underflow.
    Tiny,
}

impl Magnitudes {
    const ALL: [Self; 3] = [Self::UpToOne, Self::Mixed, Self::Tiny];

    fn decimal_exponents(self) -> Range<i32> {
        match self {
            Self::UpToOne => 0..1,
            Self::Mixed => -12..12,
            Self::Tiny => -165..-150,
        }
    }

    fn sample(self, rng: &mut ChaCha8Rng) -> f64 {
        let mantissa: f64 = rng.random_range(-1.0..1.0);
        let exponent: i32 = rng.random_range(self.decimal_exponents());
        mantissa * 10f64.powi(exponent)
    }
}

/// A dense system whose `b` is the rounded product `A x`, so that the residual of `x` consists of
/// rounding errors only.
struct Case {
    number: usize,
    magnitudes: Magnitudes,
    /// The entries of `A` by rows.
    matrix: Vec<f64>,
    x: Vec<f64>,
    b: Vec<f64>,
}

impl Case {
    fn random(number: usize, rng: &mut ChaCha8Rng) -> Self {
        let order = 1 + number % MAX_ORDER;
        let magnitudes = Magnitudes::ALL[number % Magnitudes::ALL.len()];
        let matrix: Vec<f64> = (0..order * order).map(|_| magnitudes.sample(rng)).collect();
        let x: Vec<f64> = (0..order).map(|_| magnitudes.sample(rng)).collect();

        let times_x = |row: &[f64]| row.iter().zip(&x).map(|(a, x)| a * x).sum::<f64>();
        let b: Vec<f64> = matrix.chunks(order).map(times_x).collect();
        Self { number, magnitudes, matrix, x, b }
    }

    fn order(&self) -> usize {
        self.x.len()
    }

    fn replica(&self) -> Replica {
        let arrays = MatrixArrays::Dense { values: self.matrix.clone() };
        let system = LinearSystem::assemble(self.order(), self.order(), arrays, self.b.clone());
        Replica::from(system.unwrap())
    }

    /// Returns `‖b − A x‖₂²`.
    fn squared_residual_norm(&self) -> Exact {
        let mut residuals = vec![];
        for (row, &b) in self.matrix.chunks(self.order()).zip(&self.b) {
            let mut residual = Exact::from_f64(b);
            for (&a, &x) in row.iter().zip(&self.x) {
                residual = residual.minus(&Exact::from_f64(a).times(&Exact::from_f64(x)));
            }
            residuals.push(residual);
        }
        sum_of_squares(residuals)
    }

    /// Returns `‖b‖₂²`.
    fn squared_b_norm(&self) -> Exact {
        sum_of_squares(self.b.iter().copied().map(Exact::from_f64))
    }

    /// Asserts that `‖b − A x‖₂²` is at most `squared_bound`.
    #[track_caller]
    fn assert_residual_within(&self, squared_bound: &Exact) {
        let squared_norm = self.squared_residual_norm();
        assert!(
            !squared_norm.exceeds(squared_bound),
            "case {}: the squared residual norm {:e} exceeds the squared bound {:e}",
            self.number,
            squared_norm.to_f64(),
            squared_bound.to_f64()
        );
    }
}

/// Returns the same random cases on every call.
fn cases() -> impl Iterator<Item = Case> {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    (0..CASE_COUNT).map(move |number| Case::random(number, &mut rng))
}

fn square(value: f64) -> Exact {
    let value = Exact::from_f64(value);
    value.times(&value)
}

fn sum_of_squares(values: impl IntoIterator<Item = Exact>) -> Exact {
    // `Exact` has subtraction, but no addition.
    let mut negated_sum = Exact::from_f64(0.0);
    for value in values {
        negated_sum = negated_sum.minus(&value.times(&value));
    }
    negated_sum.abs()
}

#[test]
fn residual_bounds_hold_even_at_rounding_level() {
    for case in cases() {
        let bounds = case.replica().residual_bounds(&case.x);
        let squared_norm_bound = square(bounds.norm);
        let squared_relative_bound = square(bounds.relative);

        case.assert_residual_within(&squared_norm_bound);

        // No residual is relative to `b = 0`.
        if case.b.iter().any(|&b| b != 0.0) {
            case.assert_residual_within(&squared_relative_bound.times(&case.squared_b_norm()));
        }
    }
}

#[test]
fn residual_bound_is_tight_for_entries_up_to_one() {
    const MAX_RATIO: f64 = 1.001;
    // The bound also has a term of order ε², even if the residual is 0.
    const ABSOLUTE_SLACK: f64 = 1e-28;

    for case in cases().filter(|case| case.magnitudes == Magnitudes::UpToOne) {
        let bound = case.replica().residual_bounds(&case.x).norm;
        let norm = case.squared_residual_norm().to_f64().sqrt();
        assert!(
            bound < MAX_RATIO * norm + ABSOLUTE_SLACK,
            "case {}: the bound {bound:e} is far above the residual norm {norm:e}",
            case.number
        );
    }
}

#[test]
fn residual_bound_of_nan_is_infinite() {
    for case in cases() {
        let bounds = case.replica().residual_bounds(&vec![f64::NAN; case.order()]);
        assert_eq!(bounds.norm, f64::INFINITY, "case {}", case.number);
    }
}
