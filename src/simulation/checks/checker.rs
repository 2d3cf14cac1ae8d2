//! Black-box invariant checks for one session.
//!
//! The checker keeps a reference model of the system, applies the client's updates to it, and
//! compares the session's output with the model. It shares nothing with the solver except the
//! submitted system.
//!
//! The invariants are listed in `policy::invariants`.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_policy::invariants::Invariant;
use weir_protocol::stream::frame::{EndReason, Frame, FrameBody};
use weir_protocol::values::keys::Hex;
use weir_protocol::verification::certificate::Digest;
use weir_session::query::SolutionState;
use weir_session::solve::{SourcedUpdate, UpdateContent};
use weir_solver::advanced::{Edit, LinearSystem};
use weir_solver::{BoundKind, Change, ErrorBound, Update};

use crate::checks::findings::CheckFailure;

/// Largest number of unknowns n for which error bounds are checked with a dense solve (n³ / 3
/// operations). Larger systems are checked by residual only.
const MAX_DENSE_ORDER: usize = 150;

/// Permitted difference between the reported and the recomputed residual norm, in addition to
/// rounding error. It is relative to the convergence threshold plus the recomputed norm.
const RELATIVE_SLACK: f64 = 1e-6;

/// The client's own copy of a session's system, used as an oracle.
#[derive(Debug, Clone)]
pub(crate) struct ReferenceModel {
    /// Entries of `A`, keyed by (row, column). Clones share them until one changes.
    entries: Arc<BTreeMap<(usize, usize), f64>>,
    b: Vec<f64>,
    tolerance: f64,
}

impl ReferenceModel {
    pub(crate) fn new(system: &LinearSystem, tolerance: f64) -> Self {
        let entries_of = |row| {
            let (cols, values) = system.rows().row(row);
            let positions = cols.iter().map(move |&col| (row, col as usize));
            positions.zip(values.iter().copied())
        };
        let entries = Arc::new((0..system.order()).flat_map(entries_of).collect());
        Self { entries, b: system.b().to_vec(), tolerance }
    }

    /// Returns the number of unknowns.
    pub(crate) fn order(&self) -> usize {
        self.b.len()
    }

    /// Returns the entry of `b` in `row`.
    pub(crate) fn cost(&self, row: usize) -> f64 {
        self.b[row]
    }

    /// Returns the diagonal entry of `A` in `row`.
    pub(crate) fn diagonal(&self, row: usize) -> f64 {
        self.entries.get(&(row, row)).copied().unwrap_or(0.0)
    }

    /// Iterates over the positions and values of the entries of `A`, in row-major order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = ((usize, usize), f64)> {
        self.entries.iter().map(|(&position, &value)| (position, value))
    }

    /// Applies an update or a replacement. Returns `false`, and changes nothing, if an index is out
    /// of range, as it can be after a replacement was lost.
    pub(crate) fn apply_sent(&mut self, sent: &SourcedUpdate) -> bool {
        let update = match &sent.content {
            UpdateContent::Edits(update) => update,
            // The merged values of a report are known only to the session.
            UpdateContent::Report(_) => &Update::default(),
            UpdateContent::Replacement(replacement) => {
                *self = Self::new(&replacement.system, self.tolerance);
                return true;
            }
        };

        let is_in_range = update.b().iter().all(|edit| edit.position.row < self.order())
            && update
                .entries()
                .iter()
                .all(|edit| edit.position.row.max(edit.position.col) < self.order());
        if is_in_range {
            self.apply(update);
        }
        is_in_range
    }

    /// Applies an accepted update's set and add operations to this reference copy of `A` and `b`.
    pub(crate) fn apply(&mut self, update: &Update) {
        let new_value = |change: Change, current: f64| match change {
            Change::Set(value) => value,
            Change::Add(added) => current + added,
        };
        for edit in update.b().iter() {
            let current = &mut self.b[edit.position.row];
            *current = new_value(edit.change, *current);
        }
        for edit in update.entries().iter() {
            let entries = Arc::make_mut(&mut self.entries);
            let current = entries.entry((edit.position.row, edit.position.col)).or_default();
            // The solver's rule decides whether a sum cancels to exactly 0.
            let edit = Edit { old_value: None, ..*edit };
            *current = edit.apply_to(*current).expect("the update was accepted");
        }
    }

    /// Returns the residual vector `b − A x`.
    pub(crate) fn residual_rows(&self, x: &[f64]) -> Vec<f64> {
        let mut residual = self.b.clone();
        for (&(row, col), value) in self.entries.iter() {
            residual[row] -= value * x[col];
        }
        residual
    }

    /// Returns `‖b − A x‖₂` and an allowance for its rounding error.
    fn residual(&self, x: &[f64]) -> (f64, f64) {
        let mut terms = self.b.clone();
        for (&(row, col), value) in self.entries.iter() {
            terms[row] = terms[row].abs() + (value * x[col]).abs();
        }
        (norm(&self.residual_rows(x)), 32.0 * f64::EPSILON * norm(&terms))
    }

    /// Returns lower bounds on `‖b − A x‖₂` and on its ratio to `‖b‖₂`.
    pub(crate) fn residual_lower_bounds(&self, x: &[f64]) -> [f64; 2] {
        let (found, rounding) = self.residual(x);
        let scale = norm(&self.b);
        [found - rounding, (found - rounding) / if scale == 0.0 { 1.0 } else { scale }]
    }

    /// Returns the digests of `A` and `b` as defined for certificates.
    pub(crate) fn digests(&self) -> [Digest; 2] {
        let mut hasher = blake3::Hasher::new();
        for (&(row, col), value) in self.entries.iter().filter(|(_, value)| **value != 0.0) {
            hasher
                .update(&(row as u32).to_le_bytes())
                .update(&(col as u32).to_le_bytes())
                .update(&value.to_le_bytes());
        }
        [Hex(hasher.finalize().into()), vector_digest(&self.b)]
    }

    /// Returns the invariants that [`check`](Self::check) tests for a session's solution `state`:
    /// no update is lost or applied twice, the reported residual is true, and the error bound holds
    /// if it is proven.
    pub(crate) fn checked_invariants(state: &SolutionState) -> &'static [Invariant] {
        const ALL: [Invariant; 4] = [
            Invariant::AcknowledgedUpdatesSurvive,
            Invariant::UpdatesApplyOnce,
            Invariant::ResidualsAreTrue,
            Invariant::SolutionsAreCorrect,
        ];
        if proven_bound(state).is_some() { &ALL } else { &ALL[..3] }
    }

    /// Checks the residual and the error bound of `state` against this system, and returns the
    /// first failure.
    pub(crate) fn check(&self, state: &SolutionState) -> Option<CheckFailure> {
        let (found, rounding) = self.residual(&state.x);
        let allowed = self.tolerance * norm(&self.b);
        let slack = RELATIVE_SLACK * allowed + rounding;
        if state.converged && found > allowed + slack {
            let detail = format!(
                "a converged state has residual {found:.3e}, expected at most {allowed:.3e}"
            );
            return Some((Invariant::AcknowledgedUpdatesSurvive, detail));
        }
        let is_false = if state.residual_is_bound {
            found > state.residual_norm + rounding
        } else {
            (found - state.residual_norm).abs() > slack + RELATIVE_SLACK * found
        };
        if is_false {
            let detail = format!(
                "the true residual is {found:.3e}, but {:.3e} was reported",
                state.residual_norm
            );
            return Some((Invariant::ResidualsAreTrue, detail));
        }
        self.check_error_bound(state)
    }

    /// Checks that the error of `x` is within its proven bound. Skips the check if the bound is not
    /// proven, or the system is singular or too large for a dense solve.
    fn check_error_bound(&self, state: &SolutionState) -> Option<CheckFailure> {
        let bound = proven_bound(state)?;
        let solution = (self.b.len() <= MAX_DENSE_ORDER).then(|| self.solve_dense())??;
        let errors = solution.iter().zip(state.x.iter()).map(|(exact, x)| (exact - x).abs());
        let error = errors.fold(0.0, f64::max);
        let size = solution.iter().fold(0.0_f64, |size, x| size.max(x.abs()));
        // Allow for rounding error in the reference solution.
        (error > bound.absolute + 1e-12 * size).then(|| {
            let detail = format!(
                "the error of x is {error:.3e}, which exceeds its proven bound {:.3e}",
                bound.absolute
            );
            (Invariant::SolutionsAreCorrect, detail)
        })
    }

    /// Returns the exact solution, or `None` if `A` is singular.
    fn solve_dense(&self) -> Option<Vec<f64>> {
        let n = self.b.len();
        let mut rows = vec![vec![0.0; n + 1]; n];
        for (&(row, col), &value) in self.entries.iter() {
            rows[row][col] = value;
        }
        for (row, &b) in rows.iter_mut().zip(&self.b) {
            row[n] = b;
        }
        solve_augmented(rows)
    }
}

/// Solves the dense system `[A | b]` by Gaussian elimination with partial pivoting. Returns `None` on
/// a zero pivot.
pub(crate) fn solve_augmented(mut rows: Vec<Vec<f64>>) -> Option<Vec<f64>> {
    let n = rows.len();
    for k in 0..n {
        let pivot = (k..n).max_by(|&i, &j| rows[i][k].abs().total_cmp(&rows[j][k].abs()))?;
        rows.swap(k, pivot);
        let (done, remaining) = rows.split_at_mut(k + 1);
        let pivot = &done[k];
        if pivot[k] == 0.0 {
            return None;
        }
        for row in remaining {
            let factor = row[k] / pivot[k];
            for (entry, p) in row[k..].iter_mut().zip(&pivot[k..]) {
                *entry -= factor * p;
            }
        }
    }
    let mut x = vec![0.0; n];
    for row in (0..n).rev() {
        let sum: f64 = (row + 1..n).map(|col| rows[row][col] * x[col]).sum();
        x[row] = (rows[row][n] - sum) / rows[row][row];
    }
    Some(x)
}

/// Describes the memory corruption that `frame` reports, if any. For an uncorrupted session, such a
/// frame is a false alarm.
pub(crate) fn corruption_claim(frame: &Frame) -> Option<String> {
    match &frame.body {
        FrameBody::VerificationResult(result) => {
            let row = result.faults.first_row?;
            Some(format!("row {row} was falsely reported as corrupted"))
        }
        FrameBody::End(end) if end.reason == EndReason::Corrupted => {
            Some("the session ended with a false report of memory corruption".to_owned())
        }
        _ => None,
    }
}

/// Returns whether `frame` tells the client that the session has found corrupted memory or has
/// corrected its solve.
pub(crate) fn is_warning(frame: &Frame) -> bool {
    corruption_claim(frame).is_some() || matches!(frame.body, FrameBody::Correction(_))
}

/// Returns the BLAKE3 hash of a vector's little-endian values, with −0 treated as 0, which is how
/// certificates identify `b` and `x`.
pub(crate) fn vector_digest(values: &[f64]) -> Digest {
    let bytes: Vec<_> = values.iter().map(|value| (value + 0.0).to_le_bytes()).collect();
    Hex(blake3::hash(bytes.as_flattened()).into())
}

fn norm(values: &[f64]) -> f64 {
    values.iter().map(|value| value * value).sum::<f64>().sqrt()
}

/// Checks the sequence numbers of one stream for duplicates, reordering and unreported gaps.
#[derive(Debug, Default)]
pub(crate) struct SequenceChecker {
    last: u64,
    missing: u64,
    conflated: u64,
    /// Whether the subscriber was notified that it may have missed frames.
    gap_reported: bool,
    restarts: usize,
}

impl SequenceChecker {
    /// Lets the numbers start over at `frame`, at most once for each of the session's `rollbacks`.
    pub(crate) fn allow_restart(&mut self, frame: &Frame, rollbacks: usize) {
        if frame.sequence.0 < self.last && self.restarts < rollbacks {
            *self = Self { restarts: self.restarts + 1, ..Self::default() };
        }
    }

    /// Checks that a received frame's sequence number is higher than the previous frame's, and
    /// counts any numbers that were skipped.
    pub(crate) fn check_frame(&mut self, frame: &Frame) -> Option<CheckFailure> {
        let number = frame.sequence.0;
        self.gap_reported |= matches!(
            frame.body,
            FrameBody::Snapshot(_) | FrameBody::Gap(_) | FrameBody::Restored(_)
        );

        // Snapshot and gap frames reuse the sequence number of the frame that they replace.
        if matches!(frame.body, FrameBody::Snapshot(_) | FrameBody::Gap(_)) {
            self.last = self.last.max(number);
            return None;
        }
        if let FrameBody::Outputs(_) | FrameBody::Estimates(_) = frame.body {
            let detail = || format!("an unnumbered frame has number {number} after {}", self.last);
            return (number != self.last).then(|| (Invariant::FramesAreNumbered, detail()));
        }
        // End frames generated by the subscriber's own node reuse the last sequence number.
        if let FrameBody::End(end) = &frame.body
            && matches!(end.reason, EndReason::Draining | EndReason::Lost | EndReason::MemoryBudget)
            && number == self.last
        {
            return None;
        }

        if number <= self.last {
            let detail = format!("frame {number} arrived after frame {}", self.last);
            return Some((Invariant::FramesAreNumbered, detail));
        }
        if self.last > 0 {
            self.missing += number - self.last - 1;
        }
        self.last = number;
        self.conflated += match &frame.body {
            FrameBody::IterationUpdate(update) => update.skipped,
            FrameBody::CostsAccepted(accepted) => accepted.skipped,
            FrameBody::ConvergenceSignal(signal) => signal.skipped,
            _ => 0,
        };
        None
    }

    /// Checks, at the end of a stream, that the number of missing frames equals the number reported
    /// as conflated. Always passes after a snapshot, gap or restored frame.
    pub(crate) fn check_complete(&self) -> Option<CheckFailure> {
        let Self { missing, conflated, gap_reported, .. } = self;
        (missing != conflated && !gap_reported).then(|| {
            let detail =
                format!("{missing} frames are missing, but {conflated} were reported as conflated");
            (Invariant::FramesAreNumbered, detail)
        })
    }

    /// Returns the sequence number that follows the last frame received.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.last + 1
    }
}

fn proven_bound(state: &SolutionState) -> Option<ErrorBound> {
    let bound = state.accuracy.as_ref()?.error_bound;
    (bound.kind == BoundKind::Proven).then_some(bound)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weir_policy::ids::{FrameSequence, SessionId, SystemVersion};
    use weir_protocol::stream::frame::CostsAccepted;
    use weir_protocol::values::timestamp::Timestamp;
    use weir_solver::{Accuracy, ErrorBound, gallery};

    use super::*;

    fn state(x: Vec<f64>, residual_norm: f64, absolute: f64) -> SolutionState {
        SolutionState {
            undetermined_labels: vec![],
            system_version: SystemVersion(1),
            iteration: 1,
            residual_norm,
            relative_residual: 0.0,
            residual_is_bound: false,
            converged: true,
            accuracy: Some(Accuracy::from_bound(ErrorBound {
                kind: BoundKind::Proven,
                absolute,
                relative: None,
            })),
            x: Arc::new(x),
        }
    }

    #[test]
    fn detects_lost_update_wrong_residual_and_wrong_bound() {
        let system = gallery::resistor_grid(5, 3).unwrap();
        let before = ReferenceModel::new(&system, 1e-8);
        let mut after = before.clone();
        let mut update = Update::default();
        update.edit_b(3, Change::Add(0.5), None);
        update.edit_entry(2, 2, Change::Add(0.25), None);
        after.apply(&update);
        let old = before.solve_dense().unwrap();
        let new = after.solve_dense().unwrap();

        assert_eq!(before.check(&state(old.clone(), 0.0, 1e-9)), None);
        assert_eq!(after.check(&state(new.clone(), 0.0, 1e-9)), None);

        let violated = |failure: Option<CheckFailure>| failure.unwrap().0;
        let lost = violated(after.check(&state(old, 0.0, 1e-9)));
        assert_eq!(lost, Invariant::AcknowledgedUpdatesSurvive);
        let wrong_residual = violated(after.check(&state(new.clone(), 1e-9, 1e-9)));
        assert_eq!(wrong_residual, Invariant::ResidualsAreTrue);

        // Within the tolerance, but with an error larger than the tight bound below.
        let near: Vec<f64> = new.iter().map(|x| x * (1.0 + 1e-10)).collect();
        let (residual, _) = after.residual(&near);
        assert_eq!(after.check(&state(near.clone(), residual, 1e-6)), None);
        let bounded =
            |bound| SolutionState { residual_is_bound: true, ..state(near.clone(), bound, 1e-6) };
        assert_eq!(after.check(&bounded(100.0 * residual)), None);
        assert_eq!(violated(after.check(&bounded(residual / 2.0))), Invariant::ResidualsAreTrue);
        let wrong_bound = violated(after.check(&state(near, residual, 1e-14)));
        assert_eq!(wrong_bound, Invariant::SolutionsAreCorrect);
    }

    fn accepted(number: u64, skipped: u64) -> Frame {
        Frame {
            name: None,
            session_id: SessionId::from_random_bits(1),
            sequence: FrameSequence(number),
            timestamp: Timestamp { unix_microseconds: 0 },
            system_version: SystemVersion(0),
            body: FrameBody::CostsAccepted(CostsAccepted { skipped, ..CostsAccepted::default() }),
        }
    }

    #[test]
    fn detects_duplicate_and_missing_frames() {
        let check = |frames: &[(u64, u64)], is_valid: bool| {
            let mut checker = SequenceChecker::default();
            let failures = frames
                .iter()
                .filter_map(|&(n, skipped)| checker.check_frame(&accepted(n, skipped)));
            assert_eq!(
                failures.count() == 0 && checker.check_complete().is_none(),
                is_valid,
                "{frames:?}"
            );
        };
        check(&[(1, 0), (2, 0), (5, 2)], true);
        check(&[(1, 0), (2, 0), (5, 1)], false);
        check(&[(1, 0), (2, 0), (2, 0)], false);
        check(&[(1, 0), (3, 0), (2, 0)], false);
    }
}
