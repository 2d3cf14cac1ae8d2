//! Probabilistic verification of a solution from a random sample of rows: whether it passes, and
//! how much corruption could have been missed.
//!
//! There are no false alarms, because each row is compared with a bound that a correct state cannot
//! exceed. The chance of missing a fault is reported as a probability. `schedule` decides when
//! automatic checks run.

mod schedule;

pub use schedule::{CheckBudget, DEFAULT_INTERVAL, JITTER_RANGE, Schedule, can_afford_full_check};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::advanced::{Claim, RowProbe};

/// Maximum number of rows per probe, which is one random sample of rows.
pub const PROBE_ROWS: usize = 100;

/// Default number of random row samples (probes) per verification of a solution. A client may
/// request up to [`MAX_PROBES`].
pub const DEFAULT_PROBES: usize = 10;
pub const MAX_PROBES: usize = 100;

/// Confidence level at which a verification by sampling bounds the number of faulty rows that it
/// may have missed.
pub const CONFIDENCE: f64 = 0.99;

/// The result of checking `x` against sampled rows of `A x = b`: whether it passed, the residuals
/// found, and the counts of faulty rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether the state is claimed to solve the system and the sample does not contradict that
    /// claim.
    pub verified: bool,
    /// Fraction of the sampled rows that are fault-free and within tolerance, or 1 if no row was
    /// sampled. It is computed even if the state is not claimed to solve the system.
    pub score: f64,
    /// Number of distinct rows sampled.
    pub rows: usize,
    /// The largest row residual `|bᵢ − aᵢ·x|` in each probe (sample of rows).
    pub components: Vec<f64>,
    /// `√Σ (bᵢ − aᵢ·x)²` over the sampled rows, a lower bound on `‖b − A x‖₂`.
    pub residual_norm_sampled: f64,
    /// Estimate of `‖b − A x‖₂` extrapolated from the sample. It is exact if all rows were sampled.
    pub residual_norm_estimated: f64,
    /// Rounding error that the check itself may have added to `residual_norm_estimated`.
    pub rounding_estimated: f64,
    pub faults: RowFaults,
    pub coverage: Coverage,
}

/// Number of faulty rows found, by type of fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RowFaults")]
pub struct RowFaults {
    /// Rows whose residual exceeds their own scaled tolerance or the threshold for the whole
    /// residual norm.
    pub over_tolerance: usize,
    /// Rows whose true residual differs from the residual that the solver maintains, because `x` or
    /// the maintained residual was corrupted.
    pub untracked: usize,
    /// Rows that differ from the submitted system and its accepted updates, because an entry was
    /// corrupted or an update was lost.
    pub corrupted: usize,
    /// Index of the first row of `A x = b` that the verification found faulty, if any.
    pub first_row: Option<usize>,
}

/// The size of a row sample relative to the system, which determines the probability of detecting
/// faults.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Coverage {
    /// Number of rows in the system.
    order: usize,
    rows: usize,
}

/// A row and the index of a probe that contains it, packed into one integer that sorts by row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Sample(u64);

impl Sample {
    #[inline]
    fn new(row: u32, probe: usize) -> Self {
        Self((u64::from(row) << 32) | probe as u64)
    }

    #[inline]
    fn row(self) -> usize {
        (self.0 >> 32) as usize
    }

    #[inline]
    fn probe(self) -> usize {
        self.0 as u32 as usize
    }
}

impl Verdict {
    /// Verifies a state from `probes`, each a list of row indices.
    ///
    /// Calls `probe_row` once per distinct row, in ascending order; a row that is in several probes
    /// is counted once. O(k log k) for k sampled rows, plus those calls.
    pub fn from_probes(
        claim: &Claim,
        probes: &[Vec<u32>],
        probe_row: impl Fn(usize) -> RowProbe,
    ) -> Self {
        let samples = probes
            .iter()
            .enumerate()
            .flat_map(|(probe, rows)| rows.iter().map(move |&row| Sample::new(row, probe)));
        let mut samples: Vec<Sample> = samples.collect();
        samples.sort_unstable();

        let mut components = vec![0.0; probes.len()];
        let rows = samples.chunk_by(|one, next| one.row() == next.row()).map(|row_samples| {
            let probed = probe_row(row_samples[0].row());
            for sample in row_samples {
                let component = &mut components[sample.probe()];
                *component = max_abs(*component, probed.residual);
            }
            probed
        });
        let verdict = Self::from_rows(claim, rows);
        Self { components, ..verdict }
    }

    /// Checks the solver's `claim` about `x` against the recomputed residuals of distinct `rows`,
    /// treated as one sample. Uses O(1) memory.
    pub fn from_rows(claim: &Claim, rows: impl IntoIterator<Item = RowProbe>) -> Self {
        let mut faults = RowFaults::default();
        let mut count = 0;
        let mut valid = 0;
        // Scale the sum of squares by the largest residual to avoid overflow and harmful underflow.
        let mut scaled_squares = 0.0;
        let mut max = 0.0_f64;
        let mut rounding_squares = 0.0;

        for probed in rows {
            count += 1;
            rounding_squares += probed.rounding_bound().powi(2);
            valid += usize::from(faults.check_row(claim, &probed));
            let previous_max = max;
            max = max_abs(max, probed.residual);
            if max > previous_max {
                scaled_squares *= (previous_max / max).powi(2);
            }
            if max > 0.0 {
                scaled_squares += (probed.residual / max).powi(2);
            }
        }

        let sampled_norm = scaled_squares.sqrt() * max;
        let is_within = claim.allows_norm(sampled_norm, rounding_squares.sqrt());
        let rows_per_sample = claim.order as f64 / count.max(1) as f64;
        Self {
            verified: claim.is_settled && is_within && valid == count,
            score: if count == 0 { 1.0 } else { valid as f64 / count as f64 },
            rows: count,
            components: vec![max],
            residual_norm_sampled: sampled_norm,
            residual_norm_estimated: sampled_norm * rows_per_sample.sqrt(),
            rounding_estimated: (rounding_squares * rows_per_sample).sqrt(),
            faults,
            coverage: Coverage::new(claim.order, count),
        }
    }

    /// Returns whether the sample warrants a full check: it contains a faulty row, or the state is
    /// claimed to solve the system but its estimated residual norm is more than `SUSPICION_FACTOR`
    /// times the threshold.
    pub fn is_suspicious(&self, claim: &Claim) -> bool {
        let is_faulty = self.faults != RowFaults::default();
        let is_plausible = self.residual_norm_estimated
            <= SUSPICION_FACTOR * (claim.residual_threshold + self.rounding_estimated);
        is_faulty || (claim.is_settled && !is_plausible)
    }
}

/// Factor by which the estimated residual norm may exceed the threshold without raising suspicion.
/// The estimate is accurate to a small factor unless a few rows dominate the residual.
const SUSPICION_FACTOR: f64 = 4.0;

impl RowFaults {
    /// Counts the faults of one row and returns whether it is fault-free and within tolerance.
    /// Exceeding the tolerance is a fault only if the state is claimed to be settled.
    fn check_row(&mut self, claim: &Claim, probed: &RowProbe) -> bool {
        let is_within = claim.allows_row(probed);
        let is_over = claim.is_settled && !is_within;
        self.over_tolerance += usize::from(is_over);
        self.untracked += usize::from(!probed.is_tracked);
        self.corrupted += usize::from(!probed.is_intact);
        let is_faulty = is_over || !probed.is_tracked || !probed.is_intact;
        if is_faulty && self.first_row.is_none() {
            self.first_row = Some(probed.row);
        }
        is_within && !is_faulty
    }
}

impl Coverage {
    pub fn new(order: usize, rows: usize) -> Self {
        Self { order, rows: rows.min(order) }
    }

    /// Returns the probability that a uniform sample of k out of n rows contains at least one of
    /// m = `faulty` faulty rows: `1 − C(n − m, k) / C(n, k)`. O(min(k, m)).
    pub fn detection_probability(self, faulty: usize) -> f64 {
        let n = self.order;
        let k = self.rows;
        let m = faulty.min(self.order);
        let smaller = k.min(m);
        let larger = k.max(m);
        if smaller + larger > n {
            return 1.0;
        }
        // C(n − m, k) / C(n, k) is symmetric in k and m.
        let log_miss: f64 = (0..smaller).map(|j| (-(larger as f64) / (n - j) as f64).ln_1p()).sum();
        -log_miss.exp_m1()
    }

    /// Returns the smallest number of faulty rows that the sample detects with probability
    /// [`CONFIDENCE`], or `None` if no row was sampled.
    ///
    /// If no fault was found, fewer rows than this are faulty, at that confidence level. O(k log n)
    /// for k sampled rows out of n.
    pub fn min_detectable(self) -> Option<usize> {
        if self.rows == 0 {
            return None;
        }
        let mut low = 0;
        let mut high = self.order;
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            if self.detection_probability(middle) >= CONFIDENCE {
                high = middle;
            } else {
                low = middle;
            }
        }
        Some(high)
    }
}

/// Returns the larger of `max` and `|residual|`, propagating NaN.
fn max_abs(max: f64, residual: f64) -> f64 {
    if residual.abs() <= max || max.is_nan() { max } else { residual.abs() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLAIM: Claim = Claim {
        order: 1_000,
        residual_threshold: 1e-6,
        tolerance: 1e-5,
        x_max: 1.0,
        is_settled: true,
    };

    fn row(row: usize, residual: f64) -> RowProbe {
        RowProbe {
            row,
            residual,
            magnitude: 1.0,
            b: 1.0,
            norm: 1.0,
            entries: 5,
            is_tracked: true,
            is_intact: true,
        }
    }

    /// Returns the verdict for probes with the given row results.
    fn verify(claim: &Claim, probes: &[Vec<RowProbe>]) -> Verdict {
        let samples =
            probes.iter().map(|probe| probe.iter().map(|probed| probed.row as u32).collect());
        let probe_row = |row| {
            *probes.iter().flatten().find(|probed| probed.row == row).expect("the row was sampled")
        };
        Verdict::from_probes(claim, &samples.collect::<Vec<_>>(), probe_row)
    }

    /// Computes `C(n − m, k) / C(n, k)` from exact integer binomial coefficients.
    fn miss_probability(n: u128, m: u128, k: u128) -> f64 {
        let choose = |n: u128, k: u128| (0..k).fold(1, |product, j| product * (n - j) / (j + 1));
        if m + k > n { 0.0 } else { choose(n - m, k) as f64 / choose(n, k) as f64 }
    }

    #[test]
    fn detection_probability_matches_the_hypergeometric_formula() {
        for n in [1, 2, 10, 60] {
            for k in 0..=n.min(20) {
                for m in 0..=n {
                    let expected = 1.0 - miss_probability(n as u128, m as u128, k as u128);
                    let found = Coverage::new(n, k).detection_probability(m);
                    assert!(
                        (found - expected).abs() < 1e-12,
                        "n={n} k={k} m={m}: expected {expected}, found {found}"
                    );
                }
            }
        }
        let large = Coverage::new(10_000_000, 1_000).detection_probability(100);
        assert!((large - 9.95e-3).abs() < 1e-4, "{large}");
    }

    #[test]
    fn min_detectable_is_tight() {
        for (n, k) in [(1, 1), (10, 3), (1_000, 100), (100_000, 1_000), (1_000_000, 10_000)] {
            let coverage = Coverage::new(n, k);
            let min = coverage.min_detectable().unwrap();
            assert!(coverage.detection_probability(min) >= CONFIDENCE || min == n, "n={n} k={k}");
            assert!(
                min == 1 || coverage.detection_probability(min - 1) < CONFIDENCE,
                "n={n} k={k}"
            );
        }
        assert_eq!(Coverage::new(50, 50).min_detectable(), Some(1));
        assert_eq!(Coverage::new(50, 0).min_detectable(), None);
    }

    #[test]
    fn correct_state_is_verified_for_any_residual_distribution() {
        let all_in_one = [vec![row(3, 1e-6), row(4, 0.0)], vec![row(3, 1e-6)], vec![row(4, 0.0)]];
        let verdict = verify(&CLAIM, &all_in_one);
        assert!(verdict.verified, "{verdict:?}");
        assert_eq!((verdict.score, verdict.rows), (1.0, 2));
        assert_eq!(verdict.components, [1e-6, 1e-6, 0.0]);
        assert!(
            (verdict.residual_norm_sampled - 1e-6).abs() < 1e-20,
            "a repeated row must be counted once"
        );
        let even: Vec<RowProbe> = (0..1_000).map(|i| row(i, 1e-6 / 1_000f64.sqrt())).collect();
        assert!(verify(&CLAIM, &[even]).verified);
    }

    #[test]
    fn each_fault_kind_is_reported_and_fails_verification() {
        let with = |probed: RowProbe| verify(&CLAIM, &[vec![row(1, 0.0), probed]]);

        let over = with(row(7, 1.1e-6));
        assert_eq!((over.verified, over.score), (false, 0.5));
        assert_eq!(
            over.faults,
            RowFaults { over_tolerance: 1, first_row: Some(7), ..RowFaults::default() }
        );

        let lost = with(RowProbe { is_tracked: false, ..row(8, 0.0) });
        assert_eq!(
            lost.faults,
            RowFaults { untracked: 1, first_row: Some(8), ..RowFaults::default() }
        );

        let corrupted = with(RowProbe { is_intact: false, ..row(9, 0.0) });
        assert_eq!(
            corrupted.faults,
            RowFaults { corrupted: 1, first_row: Some(9), ..RowFaults::default() }
        );

        // This residual is within the global threshold, but too large for the row's own scale.
        let small = with(RowProbe { norm: 1e-3, b: 0.0, ..row(6, 9e-7) });
        assert_eq!((small.verified, small.faults.over_tolerance), (false, 1));

        let nan = with(row(2, f64::NAN));
        assert!(nan.faults.over_tolerance == 1);
        assert!(nan.components[0].is_nan());

        for verdict in [over, lost, corrupted, nan] {
            assert!(!verdict.verified);
            assert!(verdict.is_suspicious(&CLAIM));
        }

        // Each row is within tolerance, but their norm is not.
        let accumulated: Vec<RowProbe> = (0..4).map(|i| row(i, 0.9e-6)).collect();
        let accumulated = verify(&CLAIM, &[accumulated]);
        assert!(!accumulated.verified);
        assert!(accumulated.score == 1.0);
        assert!(accumulated.is_suspicious(&CLAIM));
    }

    #[test]
    fn unsettled_state_is_neither_verified_nor_suspicious() {
        let claim = Claim { is_settled: false, ..CLAIM };
        let verdict = verify(&claim, &[vec![row(1, 5.0)]]);
        assert!(!verdict.verified);
        assert!(!verdict.is_suspicious(&claim));
        assert_eq!((verdict.score, verdict.faults), (0.0, RowFaults::default()));
        let corrupted = vec![RowProbe { is_intact: false, ..row(9, 0.0) }];
        assert!(verify(&claim, &[corrupted]).is_suspicious(&claim));
    }
}
