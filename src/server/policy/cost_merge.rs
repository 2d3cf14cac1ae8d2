//! Aggregates the values that several agents report for one entry of `b`. The values themselves are
//! stored in `reports`.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::ParseNameError;

/// How the values that several agents report for one entry of `b` are combined into one. Set by a
/// session's `cost_aggregation` option.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CostAggregation {
    /// The mean of the agents' values for an entry of `b`, weighted by confidence, or unweighted if
    /// all confidences are zero.
    WeightedAverage,
    Sum,
    /// The middle value, or the mean of the middle two. A minority of agents cannot move it outside
    /// the range of the other values.
    #[default]
    Median,
    /// The mean after dropping the `⌊n/3⌋` lowest and `⌊n/3⌋` highest values. Up to `⌊n/3⌋` agents
    /// cannot move it outside the range of the other values.
    TrimmedMean,
    /// Of the values that agents report for an entry of `b`, use the most recently received.
    Last,
}

/// One agent's reported value for one entry of `b`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AgentValue {
    pub value: f64,
    /// Weight of an agent's value, from 0 to 1, in the weighted average of all agents' values for
    /// the same entry of `b`.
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

    /// Aggregates finite `values`, given in arrival order. Without any, a sum is 0, and the other
    /// rules return `None`. O(n log n).
    ///
    /// Except for [`Last`](Self::Last), the result is bitwise independent of the order.
    pub fn merge(self, mut values: Vec<AgentValue>) -> Option<f64> {
        let Some(&AgentValue { value: last, .. }) = values.last() else {
            return (self == Self::Sum).then_some(0.0);
        };
        let count = values.len();
        values.sort_by(|one, other| {
            one.value.total_cmp(&other.value).then(one.confidence.total_cmp(&other.confidence))
        });

        let trimmed = |cut: usize| mean(&values[cut..count - cut], |_| 1.0);
        Some(match self {
            Self::WeightedAverage => weighted_average(&values),
            Self::Sum => values.iter().map(|reported| reported.value).sum(),
            Self::Median => trimmed((count - 1) / 2),
            Self::TrimmedMean => trimmed(count / 3),
            Self::Last => last,
        })
    }
}

fn weighted_average(sorted: &[AgentValue]) -> f64 {
    let max_confidence = sorted.iter().map(|reported| reported.confidence).fold(0.0, f64::max);
    if max_confidence == 0.0 {
        return mean(sorted, |_| 1.0);
    }
    // Normalize the weights, because products with tiny confidences would underflow.
    mean(sorted, |reported| reported.confidence / max_confidence)
}

/// Returns the weighted mean, clamped to the range of the values so that agents that agree get
/// exactly their value despite rounding.
fn mean(sorted: &[AgentValue], weight: impl Fn(&AgentValue) -> f64) -> f64 {
    let sum: f64 = sorted.iter().map(|reported| weight(reported) * reported.value).sum();
    let mean = sum / sorted.iter().map(weight).sum::<f64>();
    mean.clamp(sorted[0].value, sorted[sorted.len() - 1].value)
}

impl FromStr for CostAggregation {
    type Err = ParseNameError;

    fn from_str(name: &str) -> Result<Self, ParseNameError> {
        let unknown = || ParseNameError {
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

    fn check(values: &[(f64, f64)], expected: [f64; 5]) {
        let values: Vec<_> =
            values.iter().map(|&(value, confidence)| AgentValue { value, confidence }).collect();
        assert_eq!(
            CostAggregation::ALL.map(|aggregation| aggregation.merge(values.clone()).unwrap()),
            expected
        );
    }

    #[test]
    fn aggregations_match_hand_computed_values() {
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

    /// Returns random values around a center of arbitrary magnitude. They may all be equal.
    fn random_values(count: usize, rng: &mut ChaCha8Rng) -> Vec<AgentValue> {
        let center = rng.random_range(-1.0..1.0) * 10_f64.powi(rng.random_range(-30..27));
        let spread = center * [0.0, 1e-15, 0.1, 10.0][rng.random_range(0..4)];
        let reported = |_| AgentValue {
            value: center + spread * rng.random_range(-1.0..1.0),
            confidence: rng.random(),
        };
        (0..count).map(reported).collect()
    }

    /// Counts the trials, out of 10,000, in which up to `max_byzantine` Byzantine agents move the
    /// result outside the range of the honest values.
    fn count_outside_honest_range(
        aggregation: CostAggregation,
        max_byzantine: usize,
        honest: fn(usize) -> usize,
    ) -> usize {
        let mut rng = ChaCha8Rng::seed_from_u64(36);
        let is_outside = |_: &u32| {
            let byzantine = rng.random_range(1..=max_byzantine);
            let honest = random_values(honest(byzantine), &mut rng);
            let mut all = [random_values(byzantine, &mut rng), honest.clone()].concat();
            all.shuffle(&mut rng);
            let merged = aggregation.merge(all).unwrap();
            !(honest.iter().any(|reported| reported.value <= merged)
                && honest.iter().any(|reported| reported.value >= merged))
        };
        (0..10_000).filter(is_outside).count()
    }

    #[test]
    fn median_tolerates_f_byzantine_agents_of_2f_plus_1() {
        assert_eq!(count_outside_honest_range(Median, 31, |byzantine| byzantine + 1), 0);
        assert!(
            count_outside_honest_range(Median, 31, |byzantine| byzantine) > 5_000,
            "f honest agents should not be enough to mask f Byzantine agents"
        );
    }

    #[test]
    fn trimmed_mean_tolerates_one_third_byzantine_agents() {
        assert_eq!(count_outside_honest_range(TrimmedMean, 21, |byzantine| 2 * byzantine), 0);
    }

    #[test]
    fn result_is_bitwise_independent_of_arrival_order() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for count in 1..=64 {
            let mut values = random_values(count, &mut rng);
            for aggregation in [WeightedAverage, Sum, Median, TrimmedMean] {
                let before = aggregation.merge(values.clone()).map(f64::to_bits);
                values.shuffle(&mut rng);
                assert_eq!(aggregation.merge(values.clone()).map(f64::to_bits), before);
            }
        }
    }
}
