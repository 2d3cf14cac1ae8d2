//! Diagonal dominance of rows or columns ("lines"). A gap between diagonal and the rest that rounding of
//! the sender's sums explains counts as 0, whichever side of 0 it is on: a network's diagonals are sums, and
//! their last bit must not decide whether the network has a ground.
//! Proofs of error bounds do not round a gap to 0: they take the stored numbers as they are.
//!
//! Strict: every line has `|a_ii| > Σ_{j≠i} |a_ij|`. Irreducible: every line has `≥`, one has `>`, and
//! the graph is strongly connected (Taussky). Weakly chained: every line has `≥` and leads, along
//! nonzeros, to one with `>` (Shivakumar and Chew 1974; Azimzadeh, Math. Comp. 2019). Each of the three
//! makes `A` a nonsingular H-matrix.

/// How dominant the diagonal is, strongest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum DominanceKind {
    Strict,
    Irreducible,
    WeaklyChained,
    Weak,
    None,
}

/// Dominance over all rows, or over all columns.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Dominance {
    pub kind: DominanceKind,
    /// Smallest `g_i = |a_ii| − Σ_{j≠i} |a_ij|`. When positive and taken over rows, every `x` has
    /// `‖x* − x‖∞ ≤ max |r_i| / g_i ≤ ‖r‖∞ / min_gap` up to rounding (Ahlberg and Nilson; Varah).
    pub min_gap: f64,
    /// The line of `min_gap`.
    pub min_gap_line: usize,
    /// Smallest `g_i / max(|a_ii|, Σ)`, between −1 and 1. When positive and taken over rows, one Jacobi
    /// iteration shrinks the error by the factor `1 − min_relative_gap` or more.
    pub min_relative_gap: f64,
    /// Lines with `g_i > 0`.
    pub strict_lines: usize,
    /// Lines with `g_i < 0`.
    pub violated_lines: usize,
    /// Lines that rounding explains: their stored numbers leave a gap, above 0 or below, which counts as 0.
    pub rounding_lines: usize,
    pub first_violation: Option<Violation>,
}

/// A line whose diagonal is smaller than what else it holds.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Violation {
    pub line: usize,
    pub diagonal: f64,
    pub off_diagonal_sum: f64,
}

/// Dominance of one line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LineDominance {
    Strict,
    /// Up to rounding.
    Equal,
    Violated,
}

/// One line's diagonal and the sum of the absolute values beside it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LineSum {
    pub diagonal: f64,
    pub off_diagonal: f64,
    /// What rounding can make of a gap of 0, here and where the line was made.
    pub rounding: f64,
}

impl LineSum {
    pub fn new(line: u32, indices: &[u32], values: &[f64]) -> Self {
        let (mut diagonal, mut sum) = (0.0, 0.0);
        for (&index, &value) in indices.iter().zip(values) {
            diagonal = if index == line { value } else { diagonal };
            add_off_diagonal(&mut sum, index == line, value);
        }
        Self::from_parts(diagonal, sum, indices.len())
    }

    /// From a sum of `entries` stored ones that was taken elsewhere.
    ///
    /// A sum of k numbers in any order is off by at most `(k − 1) u Σ |a_ij|` to first order (Higham 2002,
    /// §4.2), with `u` half of [`f64::EPSILON`]. Four times that leaves room for our own sum, for a sender
    /// who scaled the entries afterwards, and for entries that were themselves sums.
    pub fn from_parts(diagonal: f64, sum: f64, entries: usize) -> Self {
        // Scaled before they are added: their sum may overflow where neither does.
        let unit = (entries as f64 + 2.0) * f64::EPSILON;
        let rounding = unit * f64::abs(diagonal) + unit * sum;
        Self { diagonal, off_diagonal: sum, rounding }
    }

    /// `|a_ii| − Σ`, rounded; never NaN, finite also where the sum overflows.
    pub fn gap(&self) -> f64 {
        (self.diagonal.abs() - self.off_diagonal).max(-f64::MAX)
    }

    pub fn dominance(&self) -> LineDominance {
        match self.gap() {
            _ if self.off_diagonal.is_infinite() => LineDominance::Violated,
            gap if gap.abs() <= self.rounding => LineDominance::Equal,
            gap if gap > 0.0 => LineDominance::Strict,
            _ => LineDominance::Violated,
        }
    }
}

/// Adds `|value|` to what stands beside a diagonal, unless it is the diagonal. Without a branch: in most
/// systems nobody can predict where the diagonal comes.
#[inline(always)]
pub(crate) fn add_off_diagonal(sum: &mut f64, is_diagonal: bool, value: f64) {
    let mask = u64::from(is_diagonal).wrapping_sub(1);
    *sum += f64::from_bits(value.abs().to_bits() & mask);
}

/// What a pass counts about lines; merged in order.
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
    pub fn record(&mut self, line: usize, sum: &LineSum, dominance: LineDominance) {
        let gap = match dominance {
            LineDominance::Strict | LineDominance::Violated => sum.gap(),
            LineDominance::Equal => 0.0,
        };
        self.lines += 1;
        if gap < self.min_gap {
            (self.min_gap, self.min_gap_line) = (gap, line);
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

    pub fn merge(&mut self, later: Self) {
        if later.min_gap < self.min_gap {
            (self.min_gap, self.min_gap_line) = (later.min_gap, later.min_gap_line);
        }
        self.min_relative_gap = self.min_relative_gap.min(later.min_relative_gap);
        self.lines += later.lines;
        self.strict += later.strict;
        self.violated += later.violated;
        self.rounded += later.rounded;
        self.first_violation = self.first_violation.or(later.first_violation);
    }

    /// `reach` is asked only where the sums do not decide.
    pub fn finish(&self, connectivity: impl FnOnce() -> Connectivity) -> Dominance {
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

/// Where the nonzeros of weakly dominant lines lead.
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
        // 0.1 + 0.2 + 0.3 is 0.6 or 0.6000000000000001, by the order in which they are added.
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
