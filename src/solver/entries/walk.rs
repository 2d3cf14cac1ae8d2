//! Absorbing random walks, and sample statistics with confidence bounds. A walk moves from row `k`
//! to row `j` with probability `|a_kj| v_j / (|a_kk| v_k)`, where `v` is the scaling vector, and
//! terminates with the remaining probability. The caller chooses the starting rows.

use rand_chacha::ChaCha8Rng;

use crate::accuracy::rounding::sum_slack;
use crate::entries::{EntryQuery, EntrySource};
use crate::sparse::random::uniform;

/// One random walk's Monte Carlo estimate of a scaled solution entry `x*_k / v_k`, with a bound on
/// its rounding error.
#[derive(Debug, Clone, Copy)]
pub(super) struct WalkSample {
    /// The sampled value. For walks from row `k`, its expectation is `x*_k / v_k`, where `x*` is
    /// the solution and `v` is the scaling vector. Its magnitude is at most the query's `quotient`,
    /// up to `slack`.
    pub value: f64,
    /// Bound on the rounding error of `value`.
    pub slack: f64,
}

/// Runs one random walk from `row` until it terminates. Deducts the entries read from `remaining`,
/// and returns `None` if that budget runs out.
pub(super) fn walk<S: EntrySource>(
    query: &EntryQuery<S>,
    mut row: usize,
    rng: &mut ChaCha8Rng,
    remaining: &mut u64,
) -> Option<WalkSample> {
    let source = query.source;
    let v = query.scaling.v();
    let mut sign = 1.0;

    loop {
        *remaining = remaining.checked_sub(source.row_len(row) as u64)?;
        let diagonal = source.diagonal(row)?;
        let total = diagonal.abs() * v[row];
        let draw = uniform(rng) * total;

        let mut off_diagonal = 0.0;
        let mut next = None;
        for (col, value) in source.row(row) {
            let is_off_diagonal = col as usize != row;
            off_diagonal += if is_off_diagonal { value.abs() * v[col as usize] } else { 0.0 };
            if is_off_diagonal && draw < off_diagonal {
                next = Some((col as usize, value));
                break;
            }
        }

        let Some((col, value)) = next else {
            return Some(terminal_sample(
                query,
                row,
                sign * diagonal.signum(),
                total,
                off_diagonal,
            ));
        };
        sign *= -(value.signum() * diagonal.signum());
        row = col;
    }
}

/// Returns the sample of a walk that terminates in `row`: `± b_row / (⟨A⟩ v)_row`.
fn terminal_sample<S: EntrySource>(
    query: &EntryQuery<S>,
    row: usize,
    sign: f64,
    total: f64,
    off_diagonal: f64,
) -> WalkSample {
    let b = query.source.b(row);
    let min_gap = query.scaling.w()[row];
    let gap = (total - off_diagonal).max(min_gap);
    let gap_slack = sum_slack(query.source.row_len(row), total + off_diagonal);
    let value = b.value / gap;
    let rounding = 4.0 * f64::EPSILON * value.abs() + f64::MIN_POSITIVE;
    let slack = value.abs() * (gap_slack / min_gap) + b.slack / min_gap + rounding;
    WalkSample { value: sign * value, slack: slack * (1.0 + 8.0 * f64::EPSILON) }
}

/// Running mean and variance of walk samples.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct WalkStats {
    pub walks: u64,
    mean: f64,
    /// `Σ (value − mean)²` (Welford 1962).
    squares: f64,
    slack: f64,
    slack_squares: f64,
}

impl WalkStats {
    pub(crate) fn add(&mut self, sample: WalkSample) {
        self.walks += 1;
        let delta = sample.value - self.mean;
        self.mean += delta / self.walks as f64;
        self.squares += delta * (sample.value - self.mean);
        self.slack += sample.slack;
        self.slack_squares += sample.slack * sample.slack;
    }

    pub(crate) fn mean(&self) -> f64 {
        self.mean
    }

    /// Returns a bound on the rounding error of the mean, for samples within `±range`.
    pub(crate) fn slack(&self, range: f64) -> f64 {
        let walks = self.walks.max(1) as f64;
        2.0 * self.slack / walks + 4.0 * f64::EPSILON * range * (walks + 8.0)
    }

    pub(crate) fn standard_error(&self) -> f64 {
        let walks = self.walks as f64;
        if self.walks < 2 { 0.0 } else { (self.squares / (walks - 1.0) / walks).max(0.0).sqrt() }
    }

    /// Returns a bound on `|mean − expectation|` that fails with at most `failure_probability`, for
    /// samples within `±range`.
    ///
    /// It is the smaller of Hoeffding's bound and the empirical Bernstein bound (Maurer and Pontil
    /// 2009, Theorem 4), each of which gets half of the failure probability.
    pub(crate) fn half_width(&self, range: f64, failure_probability: f64) -> f64 {
        if self.walks < 2 {
            return 2.0 * range;
        }
        let walks = self.walks as f64;
        let hoeffding = range * (2.0 * (4.0 / failure_probability).ln() / walks).sqrt();
        let log_term = (8.0 / failure_probability).ln();
        // The standard deviation of the exact samples may be larger by that of their rounding
        // errors.
        let rounding = (self.slack_squares / (walks - 1.0) / walks).sqrt();
        let spread = (self.standard_error() + rounding) * (2.0 * log_term).sqrt();
        let bernstein = spread + 14.0 * range * log_term / (3.0 * (walks - 1.0));
        hoeffding.min(bernstein).min(2.0 * range)
    }
}
