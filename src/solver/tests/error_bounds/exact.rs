//! The oracle for proven bounds: solves f64 systems exactly, with arbitrary-precision integers. It
//! shares no code with the solver.

use num_bigint::{BigInt, Sign};

/// The exact number `mantissa · 2^exponent`.
#[derive(Debug, Clone, PartialEq)]
struct Dyadic {
    mantissa: BigInt,
    exponent: i64,
}

impl Dyadic {
    /// Converts `value` exactly. Panics if it is not finite.
    fn from_f64(value: f64) -> Self {
        assert!(value.is_finite(), "{value} is not finite");
        let bits = value.to_bits();
        let biased_exponent = (bits >> 52 & 0x7ff) as i64;
        let fraction = bits & ((1 << 52) - 1);
        // Subnormal numbers have no implicit leading 1, and share the exponent of the smallest
        // normal number.
        let (mantissa, biased_exponent) = if biased_exponent == 0 {
            (fraction, 1)
        } else {
            (fraction | 1 << 52, biased_exponent)
        };
        // Strip trailing zeros to keep the integers short.
        let zeros = if mantissa == 0 { 0 } else { mantissa.trailing_zeros() };
        let magnitude = BigInt::from(mantissa >> zeros);
        let mantissa = if value < 0.0 { -magnitude } else { magnitude };
        Self { mantissa, exponent: biased_exponent - 1_075 + i64::from(zeros) }
    }

    /// Returns `self · 2^-exponent`, which must be an integer.
    fn in_units_of(self, exponent: i64) -> BigInt {
        if self.mantissa.sign() == Sign::NoSign {
            return self.mantissa;
        }
        let shift =
            u64::try_from(self.exponent - exponent).expect("the value is a multiple of 2^exponent");
        self.mantissa << shift
    }
}

/// Returns the exponent of the largest power of two that divides all `values`, or 0 if they are all
/// zero.
fn common_exponent(values: impl Iterator<Item = f64>) -> i64 {
    let dyadics = values.filter(|value| *value != 0.0).map(Dyadic::from_f64);
    dyadics.map(|dyadic| dyadic.exponent).min().unwrap_or(0)
}

/// The exact rational number `numerator / denominator · 2^exponent`. The denominator is positive.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Exact {
    numerator: BigInt,
    denominator: BigInt,
    exponent: i64,
}

impl Exact {
    pub(crate) fn from_f64(value: f64) -> Self {
        let Dyadic { mantissa, exponent } = Dyadic::from_f64(value);
        Self { numerator: mantissa, denominator: BigInt::from(1), exponent }
    }

    /// Returns `self − other`.
    pub(crate) fn minus(&self, other: &Self) -> Self {
        let exponent = self.exponent.min(other.exponent);
        let cross = |a: &Self, b: &Self| -> BigInt {
            (&a.numerator * &b.denominator) << (a.exponent - exponent) as u64
        };
        Self {
            numerator: cross(self, other) - cross(other, self),
            denominator: &self.denominator * &other.denominator,
            exponent,
        }
    }

    pub(crate) fn times(&self, other: &Self) -> Self {
        Self {
            numerator: &self.numerator * &other.numerator,
            denominator: &self.denominator * &other.denominator,
            exponent: self.exponent + other.exponent,
        }
    }

    pub(crate) fn abs(self) -> Self {
        let (sign, digits) = self.numerator.into_parts();
        let sign = if sign == Sign::Minus { Sign::Plus } else { sign };
        Self { numerator: BigInt::from_biguint(sign, digits), ..self }
    }

    pub(crate) fn exceeds(&self, other: &Self) -> bool {
        self.minus(other).numerator.sign() == Sign::Plus
    }

    pub(crate) fn max(self, other: Self) -> Self {
        if other.exceeds(&self) { other } else { self }
    }

    /// Converts to f64, accurate to about 15 digits. Overflows to infinity and underflows to 0.
    pub(crate) fn to_f64(&self) -> f64 {
        let excess = self.numerator.bits() as i64 - self.denominator.bits() as i64;
        // Scale so that the integer quotient has 62 or 63 bits.
        let shift = 62 - excess;
        let quotient = if shift >= 0 {
            (&self.numerator << shift as u64) / &self.denominator
        } else {
            &self.numerator / (&self.denominator << shift.unsigned_abs())
        };
        let quotient = i64::try_from(quotient).expect("the quotient has at most 63 bits") as f64;
        let mut exponent = self.exponent - shift;
        let mut value = quotient;
        while exponent != 0 && value != 0.0 && value.is_finite() {
            let step = exponent.clamp(-500, 500);
            value *= 2f64.powi(step as i32);
            exponent -= step;
        }
        value
    }
}

/// Solves `A x = b` exactly, or returns `None` if `A` is singular. `matrix` is dense and row-major,
/// and all values are finite.
///
/// Each row is scaled by a power of two that makes it integer, and the right-hand side by a further
/// one. Fraction-free elimination then keeps every intermediate value an integer, namely a minor of
/// the matrix.
///
/// Source: Bareiss, *Sylvester's identity and multistep integer-preserving Gaussian elimination*,
/// Mathematics of Computation 22 (1968).
pub(crate) fn solution(matrix: &[f64], b: &[f64]) -> Option<Vec<Exact>> {
    let n = b.len();
    let exponents: Vec<i64> =
        matrix.chunks(n).map(|row| common_exponent(row.iter().copied())).collect();
    let scaled = |i: usize| Dyadic::from_f64(b[i]).exponent - exponents[i];
    let b_exponent = (0..n).filter(|i| b[*i] != 0.0).map(scaled).min().unwrap_or(0);
    let mut rows: Vec<Vec<BigInt>> = (0..n)
        .map(|i| {
            let to_integer = |value: &f64| Dyadic::from_f64(*value).in_units_of(exponents[i]);
            let right = Dyadic::from_f64(b[i]).in_units_of(exponents[i] + b_exponent);
            matrix[i * n..(i + 1) * n].iter().map(to_integer).chain([right]).collect()
        })
        .collect();
    let determinant = eliminate(&mut rows)?;
    let numerators = substitute(&rows, &determinant);
    let (sign, digits) = determinant.into_parts();
    let denominator = BigInt::from_biguint(Sign::Plus, digits);
    let signed = |numerator: BigInt| if sign == Sign::Minus { -numerator } else { numerator };
    let exact = |numerator| Exact {
        numerator: signed(numerator),
        denominator: denominator.clone(),
        exponent: b_exponent,
    };
    Some(numerators.into_iter().map(exact).collect())
}

/// Reduces the augmented matrix to upper triangular form. Returns the determinant of the
/// row-permuted matrix, or `None` if it is zero.
fn eliminate(rows: &mut [Vec<BigInt>]) -> Option<BigInt> {
    let n = rows.len();
    let zero = BigInt::ZERO;
    let mut previous_pivot = BigInt::from(1);
    for k in 0..n {
        let pivot_row = (k..n).find(|&i| rows[i][k] != zero)?;
        rows.swap(k, pivot_row);
        let (above, below) = rows.split_at_mut(k + 1);
        let pivots = &above[k];
        for row in below {
            for j in k + 1..=n {
                row[j] = (&pivots[k] * &row[j] - &row[k] * &pivots[j]) / &previous_pivot;
            }
            row[k] = BigInt::ZERO;
        }
        previous_pivot = pivots[k].clone();
    }
    Some(previous_pivot)
}

/// Returns `determinant · x` by back substitution. Its entries are integers by Cramer's rule.
fn substitute(rows: &[Vec<BigInt>], determinant: &BigInt) -> Vec<BigInt> {
    let n = rows.len();
    let mut numerators = vec![BigInt::ZERO; n];
    for k in (0..n).rev() {
        let sum: BigInt = (k + 1..n).map(|j| &rows[k][j] * &numerators[j]).sum();
        numerators[k] = (determinant * &rows[k][n] - sum) / &rows[k][k];
    }
    numerators
}

/// Returns the absolute error `|exact − x|`.
pub(crate) fn error(exact: &Exact, x: f64) -> Exact {
    exact.minus(&Exact::from_f64(x)).abs()
}

/// Asserts `error ≤ bound`, without rounding.
#[track_caller]
pub(crate) fn assert_within(error: &Exact, bound: f64, context: impl std::fmt::Debug) {
    let is_within = bound == f64::INFINITY || !error.exceeds(&Exact::from_f64(bound));
    assert!(is_within, "error {:e} exceeds bound {bound:e}: {context:?}", error.to_f64());
}

#[test]
fn solves_hilbert_system_exactly() {
    // The Hilbert matrix of order 12 (condition number 1.7e16), scaled to integers, with x = (1,
    // −1, 1, …).
    let n = 12;
    let scale = 5_354_228_880.0;
    let matrix: Vec<f64> = (0..n * n).map(|k| scale / (k / n + k % n + 1) as f64).collect();
    assert!(matrix.iter().all(|value| value.fract() == 0.0));
    let alternating = |row: &[f64]| row.iter().enumerate().map(|(j, a)| [*a, -a][j % 2]).sum();
    let b: Vec<f64> = matrix.chunks(n).map(alternating).collect();
    let x = solution(&matrix, &b).unwrap();
    for (k, x) in x.iter().enumerate() {
        let expected = [1.0, -1.0][k % 2];
        assert_eq!(
            (error(x, expected), x.to_f64()),
            (Exact { numerator: BigInt::ZERO, ..error(x, expected) }, expected)
        );
    }
    assert_eq!(solution(&[1.0, 2.0, 2.0, 4.0], &[1.0; 2]), None);
}

#[test]
fn distinguishes_values_at_limits_of_f64_range() {
    // The solution is x = (1e-300 / 1e300, 5e-324), and elimination needs a row exchange.
    let tiny = f64::from_bits(1);
    let x = solution(&[0.0, 1.0, 1e300, 0.0], &[tiny, 1e-300]).unwrap();
    assert!(error(&x[1], tiny).numerator == BigInt::ZERO && x[1].to_f64() == tiny);
    assert!(x[0].exceeds(&Exact::from_f64(0.0)) && Exact::from_f64(tiny).exceeds(&x[0]));
    assert_eq!(
        x[0].times(&Exact::from_f64(1e300)).times(&Exact::from_f64(1e300)).to_f64(),
        1e300 * 1e-300
    );
    assert_eq!(Exact::from_f64(-0.1).abs().to_f64(), 0.1);
    assert_within(&error(&Exact::from_f64(0.3), 0.1 + 0.2), 5.6e-17, "one ulp");
    assert!(error(&Exact::from_f64(0.3), 0.1 + 0.2).exceeds(&Exact::from_f64(5.5e-17)));
}
