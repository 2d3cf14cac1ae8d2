//! The relaxation strategy: predicts its cost from the active rows, relaxes them under a
//! [`RelaxationProof`], and measures the residual when rounding makes the result uncertain.

pub(crate) mod push;
pub(crate) mod refinement;
pub(crate) mod relaxation_proof;
pub(crate) mod sweep;

use crate::live::relax::relaxation_proof::RelaxationProof;
use crate::live::relax::sweep::NormGoal;
use crate::live::report::{RelaxationEnd, RelaxationFailure, StrategyError, WorkEnd, WorkReport};
use crate::live::system::LiveSystem;
use crate::live::tolerance::Tolerance;
use crate::types::outcome::Work;

/// The number of pushes grows with this power of residual / threshold. A push spreads its residual
/// over the neighbors, and much of it ends up below the threshold. Fitted to updates of random
/// diagonally dominant systems.
const PUSH_EXPONENT: f64 = 0.9;

/// Maximum number of rows with a residual above the threshold that are sampled to predict the cost
/// of relaxation.
const MAX_SAMPLED_ROWS: usize = 256;

/// Sweeps needed to halve the residual when too many rows are active for push.
const SWEEPS_PER_HALVING: f64 = 1.5;

/// Sweeps aim for this fraction of the residual norm threshold.
const TARGET_FRACTION: f64 = 0.3;

/// The passes over `A` that a call is always allowed when most rows are active. A residual
/// measurement costs one pass, so it should be amortized over several sweeps. A call gets the
/// predicted passes of the whole run, between `MIN_PASSES` and `PASSES_PER_RUN`. On a small `A` it
/// gets the maximum, up to `SMALL_RUN_ENTRIES` entries.
const MIN_PASSES: u64 = 8;
const PASSES_PER_RUN: u64 = 16;
const SMALL_RUN_ENTRIES: u64 = 1 << 20;

/// Relaxation fails if the residual norm is still too large after recomputing `b − A x` this many
/// times in one call, because rounding is then the likely cause.
const MAX_MEASUREMENTS: u32 = 3;

/// Predicts the work to bring every row below its threshold: the sum over active rows of
/// `(|rᵢ| / threshold)^0.9` times the length of column `i`, capped by the cost of full sweeps.
pub(crate) fn predicted_work(system: &LiveSystem, threshold: f64) -> Work {
    let (mut pushes, mut largest) = (0.0, 0.0_f64);
    system.sample_active(MAX_SAMPLED_ROWS, |node, weight| {
        let ratio = node.r.abs() / threshold;
        pushes += weight * approx_pow(ratio) * node.column().len().max(1) as f64;
        largest = largest.max(ratio);
    });
    let entries = system.matrix().nonzeros() as f64;
    let sweeps = entries * (3.0 + SWEEPS_PER_HALVING * largest.max(1.0).log2());
    // The sum is unbounded when the threshold is close to 0.
    let nonzeros = pushes.min(sweeps).ceil().min(1e18) as u64;
    Work { nonzeros, flops: 2 * nonzeros }
}

/// Approximates `ratio ^ PUSH_EXPONENT` within 7% for a positive `ratio`, using the fact that the
/// bits of a float approximate its logarithm.
///
/// Source: J. N. Mitchell 1962.
fn approx_pow(ratio: f64) -> f64 {
    let one = 1.0_f64.to_bits() as i64;
    let bits = ((ratio.to_bits() as i64 - one) as f64 * PUSH_EXPONENT) as i64 + one;
    f64::from_bits(bits.max(0) as u64)
}

/// Returns the work that one call of relaxation may always do, whatever its limit: a few columns of
/// `A`, or several sweeps if most rows need relaxing.
pub(crate) fn step_work(system: &LiveSystem, tolerance: &Tolerance) -> Work {
    let nonzeros = min_entries(system, norm_goal(tolerance));
    Work { nonzeros, flops: 2 * nonzeros }
}

fn norm_goal(tolerance: &Tolerance) -> NormGoal {
    let threshold = tolerance.safe_threshold();
    NormGoal { threshold, target: TARGET_FRACTION * threshold }
}

fn min_entries(system: &LiveSystem, goal: NormGoal) -> u64 {
    if !system.is_dense() {
        return 4 * system.max_column_entries as u64;
    }
    let product = system.matrix().nonzeros() as u64;
    let passes = system.predicted_passes(goal).clamp(MIN_PASSES, PASSES_PER_RUN);
    (PASSES_PER_RUN * product).min(SMALL_RUN_ENTRIES).max(passes * product)
}

/// Relaxes until the system is settled, relaxation fails, or `max_entries` entries have been
/// touched. The limit is raised to fit the longest column, or several sweeps if most rows are
/// active. Also returns the residual norm if it was measured at the end.
pub(crate) fn work(
    system: &mut LiveSystem,
    proof: &RelaxationProof,
    tolerance: &Tolerance,
    max_entries: u64,
) -> (WorkReport, Option<f64>) {
    let product = system.matrix().nonzeros() as u64;
    let goal = norm_goal(tolerance);
    let threshold = goal.threshold;
    let max_entries = max_entries.max(min_entries(system, goal));
    let mut entries = 0;
    let mut measurements = 0;
    let (end, norm) = loop {
        let report = match system.relax_to(proof, max_entries.saturating_sub(entries), Some(goal)) {
            Ok(report) => report,
            Err(error) => {
                let reason = error.to_string();
                break (WorkEnd::Failed(StrategyError::NoRelaxationProof { reason }), None);
            }
        };
        entries += report.entries;
        let is_certain = tolerance.is_met_by_rows(system.drift());
        match report.end {
            RelaxationEnd::Settled if is_certain => break (WorkEnd::Settled, None),
            RelaxationEnd::NormReached { norm } => break (WorkEnd::Settled, Some(norm)),
            RelaxationEnd::OverBudget => break (WorkEnd::Paused, None),
            RelaxationEnd::Settled
            | RelaxationEnd::NeedsMeasurement
            | RelaxationEnd::RoundingLimit { .. } => {
                system.measure();
                entries += product;
                measurements += 1;
                let norm = system.residual_norm();
                if norm <= threshold {
                    break (WorkEnd::Settled, Some(norm));
                }
                let is_stuck = matches!(report.end, RelaxationEnd::RoundingLimit { .. });
                if is_stuck || measurements >= MAX_MEASUREMENTS {
                    let failure = RelaxationFailure(report.end);
                    break (WorkEnd::Failed(StrategyError::Relaxation(failure)), Some(norm));
                }
            }
            end @ (RelaxationEnd::ZeroDiagonal { .. }
            | RelaxationEnd::NotFinite { .. }
            | RelaxationEnd::Diverging { .. }) => {
                let failure = RelaxationFailure(end);
                break (WorkEnd::Failed(StrategyError::Relaxation(failure)), None);
            }
        }
    };
    (WorkReport { work: Work { nonzeros: entries, flops: 2 * entries }, end }, norm)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn approx_pow_is_within_seven_percent() {
        for step in 0..10_000 {
            let ratio = 1.003_f64.powi(step);
            let quotient = approx_pow(ratio) / ratio.powf(PUSH_EXPONENT);
            assert!((0.93..=1.07).contains(&quotient), "{ratio}: {quotient}");
        }
    }
}
