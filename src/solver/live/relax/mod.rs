//! Relaxation as an engine: foreseen from the rows that are to be relaxed, run on the relaxation proof that the
//! proof gives, measured where rounding leaves doubt.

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

/// Pushes grow with the residual over the threshold to this power: what a push leaves is shared out,
/// and much of it ends below the threshold (fitted to changes of random dominant systems).
const PUSH_EXPONENT: f64 = 0.9;

/// Rows that are looked at to foresee the work.
const MAX_SAMPLED_ROWS: usize = 256;

/// Sweeps that bring a residual down by half, where more are active than push is good for.
const SWEEPS_PER_HALVING: f64 = 1.5;

/// Sweeps aim at this part of the norm that is enough.
const TARGET_FRACTION: f64 = 0.3;

/// Passes over `A` that a call may make at least where most rows are to be relaxed: a measurement is one,
/// and worth some sweeps. It may make as many as a whole run is foreseen to take, and of a small `A` as
/// many as any run takes.
const MIN_PASSES: u64 = 8;
const PASSES_PER_RUN: u64 = 16;
const SMALL_RUN_ENTRIES: u64 = 1 << 20;

/// Measurements in one call after which rounding is taken for the reason that rows stay active.
const MAX_MEASUREMENTS: u32 = 3;

/// Foreseen for making every row fall below its threshold: the sum over active rows of
/// `(|rᵢ| / threshold)^0.9` times the entries of their columns, at most that of sweeps over all.
pub(crate) fn predicted_work(system: &LiveSystem, threshold: f64) -> Work {
    let (mut pushes, mut largest) = (0.0, 0.0_f64);
    system.sample_active(MAX_SAMPLED_ROWS, |node, weight| {
        let ratio = node.r.abs() / threshold;
        pushes += weight * approx_pow(ratio) * node.column().len().max(1) as f64;
        largest = largest.max(ratio);
    });
    let entries = system.matrix().nonzeros() as f64;
    let sweeps = entries * (3.0 + SWEEPS_PER_HALVING * largest.max(1.0).log2());
    // Beside a threshold of nearly 0 the sum knows no bound.
    let nonzeros = pushes.min(sweeps).ceil().min(1e18) as u64;
    Work { nonzeros, flops: 2 * nonzeros }
}

/// `over ^ PUSH_EXPONENT` for a positive `over`, within 7 parts in a hundred: on the bits of a number, which are nearly
/// its logarithm.
///
/// Source: J. N. Mitchell 1962.
fn approx_pow(ratio: f64) -> f64 {
    let one = 1.0_f64.to_bits() as i64;
    let bits = ((ratio.to_bits() as i64 - one) as f64 * PUSH_EXPONENT) as i64 + one;
    f64::from_bits(bits.max(0) as u64)
}

/// The least that a call may use up.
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

/// Relaxes until settled or until `max_entries` is used up; the longest column is always allowed, and some
/// sweeps where most rows are to be relaxed.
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
