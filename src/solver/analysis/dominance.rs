//! Diagonal dominance by rows or by columns. A "line" is a row or a column, and its "gap" is
//! `|a_ii| − Σ_{j≠i} |a_ij|`.
//!
//! A gap of either sign that is within rounding error is treated as 0. The diagonal entries of a
//! network are themselves sums, and their last bit must not decide whether the network is grounded.
//! Proven error bounds do not use this rule; they take the stored values as exact.
//!
//! - Strict: every gap is positive.
//! - Irreducible: no gap is negative, at least one is positive, and the graph is strongly connected
//!   (Taussky).
//! - Weakly chained: no gap is negative, and every line has a path of nonzeros to a line with a
//!   positive gap (Shivakumar and Chew 1974; Azimzadeh, Math. Comp. 2019).
//!
//! Each of the three makes `A` a nonsingular H-matrix.

/// The kind of diagonal dominance, from strongest to weakest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum DominanceKind {
    /// Every row (or column) is strictly dominant: `|a_ii| > Σ_{j≠i} |a_ij|`.
    Strict,
    /// Every row (or column) is at least weakly dominant, at least one is strictly dominant, and
    /// the graph of `A` is strongly connected.
    Irreducible,
    /// Every row (or column) is at least weakly dominant, and has a path of nonzeros to a strictly
    /// dominant one.
    WeaklyChained,
    /// Every row (or column) is at least weakly dominant, `|a_ii| ≥ Σ_{j≠i} |a_ij|`, but no
    /// stronger kind was established. `A` may be singular.
    Weak,
    /// At least one row (or column) is not dominant.
    None,
}

/// Whether, and by what margin, the diagonal entries of `A` outweigh the other entries of their
/// rows, or of their columns. A line is a row or a column, respectively.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Dominance {
    /// The strongest kind of dominance that was established. `strict`, `irreducible` and
    /// `weakly_chained` each prove that `A` is nonsingular.
    pub kind: DominanceKind,
    /// Smallest gap `g_i = |a_ii| − Σ_{j≠i} |a_ij|`. If it is positive for rows, every `x`
    /// satisfies `‖x* − x‖∞ ≤ max |r_i| / g_i ≤ ‖r‖∞ / min_gap` up to rounding (Ahlberg and Nilson;
    /// Varah).
    pub min_gap: f64,
    /// Index of the row or column with the smallest dominance gap `|a_ii| − Σ_{j≠i} |a_ij|`.
    pub min_gap_line: usize,
    /// Smallest ratio of the gap `|a_ii| − Σ_{j≠i} |a_ij|` to `max(|a_ii|, Σ_{j≠i} |a_ij|)`,
    /// between −1 and 1. If it is positive for rows, each Jacobi iteration multiplies the error by
    /// at most `1 − min_relative_gap`.
    pub min_relative_gap: f64,
    /// Number of strictly dominant rows or columns: `|a_ii| > Σ_{j≠i} |a_ij|` by more than rounding
    /// error.
    pub strict_lines: usize,
    /// Number of rows or columns that are not dominant: `|a_ii| < Σ_{j≠i} |a_ij|` by more than
    /// rounding error.
    pub violated_lines: usize,
    /// Number of rows or columns whose gap `|a_ii| − Σ_{j≠i} |a_ij|` is nonzero but within rounding
    /// error, and is therefore treated as 0.
    pub rounding_lines: usize,
    /// The first row or column that is not dominant, if there is one.
    pub first_violation: Option<Violation>,
}

/// A row or column that is not diagonally dominant.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Violation {
    /// Zero-based index of the row or column.
    pub line: usize,
    /// Its diagonal entry `a_ii`, or 0 if that is not stored.
    pub diagonal: f64,
    /// Sum of the absolute values of its other entries, `Σ_{j≠i} |a_ij|`.
    pub off_diagonal_sum: f64,
}

/// The diagonal dominance of one row or column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LineDominance {
    Strict,
    /// `|a_ii|` equals `Σ_{j≠i} |a_ij|` up to rounding.
    Equal,
    Violated,
}

/// The diagonal entry of a row or column, and the sum of the absolute values of its off-diagonal
/// entries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LineSum {
    pub diagonal: f64,
    pub off_diagonal: f64,
    /// Largest difference between `|diagonal|` and `off_diagonal` that rounding can explain,
    /// including rounding in the code that produced the matrix.
    pub rounding: f64,
}

impl LineSum {
    #[inline(always)]
    pub(crate) fn new(line: u32, indices: &[u32], values: &[f64]) -> Self {
        let mut diagonal = 0.0;
        let mut sum = 0.0;
        for (&index, &value) in indices.iter().zip(values) {
            diagonal = if index == line { value } else { diagonal };
            add_off_diagonal(&mut sum, index == line, value);
        }
        Self::from_parts(diagonal, sum, indices.len())
    }

    /// Creates a `LineSum` from a precomputed off-diagonal sum of a line with `entries` stored
    /// entries.
    ///
    /// To first order, the error of a sum of k numbers in any order is at most `(k − 1) u Σ |a_ij|`
    /// (Higham 2002, §4.2), where `u` is half of [`f64::EPSILON`]. Four times that bound also
    /// covers our own summation, later scaling of the entries by the caller, and entries that were
    /// themselves sums.
    pub(crate) fn from_parts(diagonal: f64, sum: f64, entries: usize) -> Self {
        // Scale each term before adding, because their unscaled sum may overflow.
        let unit = (entries as f64 + 2.0) * f64::EPSILON;
        let rounding = unit * f64::abs(diagonal) + unit * sum;
        Self { diagonal, off_diagonal: sum, rounding }
    }

    /// Returns the rounded gap `|a_ii| − Σ_{j≠i} |a_ij|`. It is always finite, even if the sum
    /// overflowed.
    pub(crate) fn gap(&self) -> f64 {
        (self.diagonal.abs() - self.off_diagonal).max(-f64::MAX)
    }

    pub(crate) fn dominance(&self) -> LineDominance {
        if self.off_diagonal.is_infinite() {
            return LineDominance::Violated;
        }

        let gap = self.gap();
        if gap.abs() <= self.rounding {
            LineDominance::Equal
        } else if gap > 0.0 {
            LineDominance::Strict
        } else {
            LineDominance::Violated
        }
    }
}

/// Adds `|value|` to `sum` unless it is the diagonal entry. Branch-free, because the position of
/// the diagonal is unpredictable in most systems.
#[inline(always)]
pub(crate) fn add_off_diagonal(sum: &mut f64, is_diagonal: bool, value: f64) {
    let mask = u64::from(is_diagonal).wrapping_sub(1);
    *sum += f64::from_bits(value.abs().to_bits() & mask);
}

/// Dominance statistics for a block of consecutive rows or columns. Blocks must be merged in index
/// order.
#[derive(Debug, Clone)]
pub(crate) struct DominanceCounts {
    min_gap: f64,
    min_gap_line: usize,
    min_relative_gap: f64,
    lines: usize,
    strict: usize,
    violated: usize,
    rounded: usize,
    first_violation: Option<Violation>,
}

impl Default for DominanceCounts {
    fn default() -> Self {
        Self {
            min_gap: f64::INFINITY,
            min_gap_line: 0,
            min_relative_gap: f64::INFINITY,
            lines: 0,
            strict: 0,
            violated: 0,
            rounded: 0,
            first_violation: None,
        }
    }
}

impl DominanceCounts {
    pub(crate) fn record(&mut self, line: usize, sum: &LineSum, dominance: LineDominance) {
        let gap = match dominance {
            LineDominance::Strict | LineDominance::Violated => sum.gap(),
            LineDominance::Equal => 0.0,
        };

        self.lines += 1;
        if gap < self.min_gap {
            self.min_gap = gap;
            self.min_gap_line = line;
        }

        let scale = sum.diagonal.abs().max(sum.off_diagonal);
        let relative = if scale > 0.0 { (gap / scale).clamp(-1.0, 1.0) } else { 0.0 };
        self.min_relative_gap = self.min_relative_gap.min(relative);

        match dominance {
            LineDominance::Strict => self.strict += 1,
            LineDominance::Equal => self.rounded += usize::from(sum.gap() != 0.0),
            LineDominance::Violated => {
                self.violated += 1;
                self.first_violation.get_or_insert_with(|| Violation {
                    line,
                    diagonal: sum.diagonal,
                    off_diagonal_sum: sum.off_diagonal.min(f64::MAX),
                });
            }
        }
    }

    pub(crate) fn merge(&mut self, later: Self) {
        if later.min_gap < self.min_gap {
            self.min_gap = later.min_gap;
            self.min_gap_line = later.min_gap_line;
        }
        self.min_relative_gap = self.min_relative_gap.min(later.min_relative_gap);
        self.lines += later.lines;
        self.strict += later.strict;
        self.violated += later.violated;
        self.rounded += later.rounded;
        self.first_violation = self.first_violation.or(later.first_violation);
    }

    /// Turns the accumulated per-row (or per-column) counts into the [`Dominance`] of the whole
    /// matrix. Calls `connectivity` only if the gaps alone do not determine the kind of dominance.
    pub(crate) fn finish(&self, connectivity: impl FnOnce() -> Connectivity) -> Dominance {
        Dominance {
            kind: self.kind(connectivity),
            min_gap: self.min_gap,
            min_gap_line: self.min_gap_line,
            min_relative_gap: self.min_relative_gap,
            strict_lines: self.strict,
            violated_lines: self.violated,
            rounding_lines: self.rounded,
            first_violation: self.first_violation,
        }
    }

    fn kind(&self, connectivity: impl FnOnce() -> Connectivity) -> DominanceKind {
        if self.violated > 0 {
            return DominanceKind::None;
        }
        if self.strict == self.lines {
            return DominanceKind::Strict;
        }
        if self.strict == 0 {
            return DominanceKind::Weak;
        }
        match connectivity() {
            Connectivity::StronglyConnected => DominanceKind::Irreducible,
            Connectivity::AllReachStrict => DominanceKind::WeaklyChained,
            Connectivity::NotAllReachStrict => DominanceKind::Weak,
        }
    }
}

/// The connectivity of a weakly dominant matrix, which determines its [`DominanceKind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Connectivity {
    StronglyConnected,
    AllReachStrict,
    NotAllReachStrict,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(values: &[f64]) -> LineDominance {
        let indices: Vec<u32> = (0..values.len() as u32).collect();
        LineSum::new(0, &indices, values).dominance()
    }

    #[test]
    fn gap_within_rounding_is_zero() {
        // 0.1 + 0.2 + 0.3 is 0.6 or 0.6000000000000001, depending on the summation order.
        for diagonal in [0.6, 0.6000000000000001] {
            assert_eq!(classify(&[diagonal, -0.1, -0.2, -0.3]), LineDominance::Equal);
        }
        assert_eq!(classify(&[1.0, 1.0, 1e-300]), LineDominance::Equal);
        assert_eq!(classify(&[4.0, -1.0, -1.0, -1.0, -1.0]), LineDominance::Equal);
        assert_eq!(classify(&[1.0, 1.0, 1e-10]), LineDominance::Violated);
        assert_eq!(classify(&[1.0 + 1e-10, -1.0]), LineDominance::Strict);
    }

    #[test]
    fn classifies_subnormal_gaps() {
        let subnormal = f64::from_bits(1);
        assert_eq!(classify(&[subnormal, -subnormal]), LineDominance::Equal);
        assert_eq!(classify(&[2.0 * subnormal, -subnormal]), LineDominance::Strict);
    }

    #[test]
    fn detects_violation_near_overflow() {
        assert_eq!(classify(&[0.8e308, 1.2e308]), LineDominance::Violated);
        assert_eq!(classify(&[1.0, f64::MAX, f64::MAX]), LineDominance::Violated);
    }
}
