//! Makes one value of those that several agents report for an entry of `b`. Who has reported what is kept in `reports`.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use weir_solver::UnknownName;

/// A session's `cost_aggregation` (plan 2.1).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CostAggregation {
    /// Weighted by confidence. If no agent has any, all weigh the same.
    #[default]
    WeightedAverage,
    Sum,
    /// The middle value, or the mean of the middle two. Fewer than half cannot move it beyond the others.
    Median,
    /// The mean without the `⌊n/3⌋` lowest and highest values. So many cannot move it beyond the others.
    TrimmedMean,
    /// The value that has arrived last.
    Last,
}

/// What one agent says of one entry.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Voice {
    pub value: f64,
    /// From 0 to 1.
    pub confidence: f64,
}

impl CostAggregation {
    pub const ALL: [Self; 5] =
        [Self::WeightedAverage, Self::Sum, Self::Median, Self::TrimmedMean, Self::Last];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::WeightedAverage => "weighted_average",
            Self::Sum => "sum",
            Self::Median => "median",
            Self::TrimmedMean => "trimmed_mean",
            Self::Last => "last",
        }
    }

    /// Merges finite voices, given in the order of their arrival; none if there are none. That order changes no bit of
    /// the result, except for [`Last`](Self::Last). O(n log n).
    pub fn merge(self, mut voices: Vec<Voice>) -> Option<f64> {
        let (last, count) = (voices.last()?.value, voices.len());
        voices.sort_by(|one, other| {
            one.value.total_cmp(&other.value).then(one.confidence.total_cmp(&other.confidence))
        });
        let trimmed = |cut: usize| mean(&voices[cut..count - cut], |_| 1.0);
        Some(match self {
            Self::WeightedAverage => {
                match voices.iter().map(|voice| voice.confidence).fold(0.0, f64::max) {
                    0.0 => trimmed(0),
                    // Products with tiny confidences would underflow.
                    most => mean(&voices, |voice| voice.confidence / most),
                }
            }
            Self::Sum => voices.iter().map(|voice| voice.value).sum(),
            Self::Median => trimmed((count - 1) / 2),
            Self::TrimmedMean => trimmed(count / 3),
            Self::Last => last,
        })
    }
}

/// Rounding does not take it beyond the values, so agents that agree get exactly their value.
fn mean(sorted: &[Voice], weight: impl Fn(&Voice) -> f64) -> f64 {
    let sum: f64 = sorted.iter().map(|voice| weight(voice) * voice.value).sum();
    let mean = sum / sorted.iter().map(weight).sum::<f64>();
    mean.clamp(sorted[0].value, sorted[sorted.len() - 1].value)
}

impl FromStr for CostAggregation {
    type Err = UnknownName;

    fn from_str(name: &str) -> Result<Self, UnknownName> {
        let unknown = || UnknownName {
            found: name.to_owned(),
            expected: Self::ALL.map(Self::as_str).to_vec(),
        };
        Self::ALL.into_iter().find(|known| known.as_str() == name).ok_or_else(unknown)
    }
}

#[cfg(test)]
mod tests {
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::CostAggregation::*;
    use super::*;

    fn check(voices: &[(f64, f64)], expected: [f64; 5]) {
        let voices: Vec<_> =
            voices.iter().map(|&(value, confidence)| Voice { value, confidence }).collect();
        assert_eq!(CostAggregation::ALL.map(|way| way.merge(voices.clone()).unwrap()), expected);
    }

    #[test]
    fn each_aggregation_gives_the_value_that_was_worked_out_by_hand() {
        check(&[(0.1, 0.3)], [0.1; 5]);
        check(&[(8.0, 0.25), (3.0, 1.0)], [4.0, 11.0, 5.5, 5.5, 3.0]);
        check(
            &[(90.0, 0.0), (1.0, 0.5), (9.0, 0.0), (2.0, 0.5), (-7.0, 0.0)],
            [1.5, 95.0, 2.0, 4.0, -7.0],
        );
        check(&[(1.0, 0.0), (2.0, 0.0)], [1.5, 3.0, 1.5, 1.5, 2.0]);
        check(&[(0.25, 5e-324), (0.5, 5e-324)], [0.375, 0.75, 0.375, 0.375, 0.5]);
        check(&[(0.1, 1.0); 3], [0.1, 0.1 + 0.1 + 0.1, 0.1, 0.1, 0.1]);
    }

    /// Voices around a centre of any magnitude. They may all agree.
    fn draw(count: usize, draws: &mut ChaCha8Rng) -> Vec<Voice> {
        let centre = draws.random_range(-1.0..1.0) * 10_f64.powi(draws.random_range(-30..27));
        let spread = centre * [0.0, 1e-15, 0.1, 10.0][draws.random_range(0..4)];
        let voice = |_| Voice {
            value: centre + spread * draws.random_range(-1.0..1.0),
            confidence: draws.random(),
        };
        (0..count).map(voice).collect()
    }

    /// In how many of 10,000 cases up to `liars_max` liars move the result beyond the honest values.
    fn cases_moved(way: CostAggregation, liars_max: usize, honest: fn(usize) -> usize) -> usize {
        let mut draws = ChaCha8Rng::seed_from_u64(36);
        let is_moved = |_: &u32| {
            let liars = draws.random_range(1..=liars_max);
            let honest = draw(honest(liars), &mut draws);
            let mut all = [draw(liars, &mut draws), honest.clone()].concat();
            all.shuffle(&mut draws);
            let merged = way.merge(all).unwrap();
            !(honest.iter().any(|it| it.value <= merged)
                && honest.iter().any(|it| it.value >= merged))
        };
        (0..10_000).filter(is_moved).count()
    }

    #[test]
    fn with_f_false_reports_of_2f_plus_1_the_median_lies_within_the_honest_ones() {
        assert_eq!(cases_moved(Median, 31, |liars| liars + 1), 0);
        assert!(
            cases_moved(Median, 31, |liars| liars) > 5_000,
            "one honest agent fewer is too few"
        );
    }

    #[test]
    fn a_third_of_liars_cannot_move_the_trimmed_mean_beyond_the_honest() {
        assert_eq!(cases_moved(TrimmedMean, 21, |liars| 2 * liars), 0);
    }

    #[test]
    fn the_order_of_arrival_changes_no_bit() {
        let mut draws = ChaCha8Rng::seed_from_u64(1);
        for count in 1..=64 {
            let mut voices = draw(count, &mut draws);
            for way in [WeightedAverage, Sum, Median, TrimmedMean] {
                let before = way.merge(voices.clone()).map(f64::to_bits);
                voices.shuffle(&mut draws);
                assert_eq!(way.merge(voices.clone()).map(f64::to_bits), before);
            }
        }
    }
}
