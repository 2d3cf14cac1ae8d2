//! Judges one session from outside: keeps a system of its own, makes the changes that the client sent, and
//! compares what the session says with it. Shares nothing with the engine but the system as it was sent.
//!
//! What must hold is listed by name in `policy::invariants`.

use std::collections::BTreeMap;

use weir_solver::advanced::LinearSystem;
use weir_solver::{BoundKind, Change, StatedBound, Update};

use crate::policy::invariants::Invariant;
use crate::protocol::certificate::Digest;
use crate::protocol::frame::{EndReason, Frame, FrameBody};
use crate::protocol::keys::Hex;
use crate::session::messages::SolutionState;
use crate::simulation::findings::Fault;

/// Larger systems are judged by their residual alone: a solve takes n³ / 3.
const SOLVED_MAX: usize = 150;

/// By how much of what is allowed two residuals of one state may differ, beside the rounding of their terms.
const SLACK: f64 = 1e-6;

/// The system as a client knows it.
#[derive(Debug, Clone)]
pub struct KnownSystem {
    /// By row and column.
    entries: BTreeMap<(usize, usize), f64>,
    rhs: Vec<f64>,
    tolerance: f64,
}

impl KnownSystem {
    pub fn new(system: &LinearSystem, tolerance: f64) -> Self {
        let mut entries = BTreeMap::new();
        for row in 0..system.order() {
            let (cols, values) = system.rows().row(row);
            let places = cols.iter().map(|&col| (row, col as usize));
            entries.extend(places.zip(values.iter().copied()));
        }
        Self { entries, rhs: system.rhs().to_vec(), tolerance }
    }

    /// Makes a change that the session has accepted.
    pub fn change(&mut self, delta: &Update) {
        let outcome = |change: Change, held: f64| match change {
            Change::Set(value) => value,
            Change::Add(added) => held + added,
        };
        for edit in delta.rhs() {
            let held = &mut self.rhs[edit.place.row];
            *held = outcome(edit.change, *held);
        }
        for edit in delta.entries() {
            let held = self.entries.entry((edit.place.row, edit.place.col)).or_default();
            *held = outcome(edit.change, *held);
        }
    }

    /// `b − A x`.
    pub fn residual_rows(&self, x: &[f64]) -> Vec<f64> {
        let mut residual = self.rhs.clone();
        self.entries.iter().for_each(|(&(row, col), value)| residual[row] -= value * x[col]);
        residual
    }

    /// `‖b − A x‖₂`, and by how much rounding may have it wrong.
    fn residual(&self, x: &[f64]) -> (f64, f64) {
        let mut terms = self.rhs.clone();
        for (&(row, col), value) in &self.entries {
            terms[row] = terms[row].abs() + (value * x[col]).abs();
        }
        (norm(&self.residual_rows(x)), 32.0 * f64::EPSILON * norm(&terms))
    }

    /// Lower bounds of `‖b − A x‖₂` and of its ratio to `‖b‖₂`.
    pub fn least_residuals(&self, x: &[f64]) -> [f64; 2] {
        let ((found, rounding), scale) = (self.residual(x), norm(&self.rhs));
        [found - rounding, (found - rounding) / if scale == 0.0 { 1.0 } else { scale }]
    }

    /// Of `A` and `b`, as certificates name them.
    pub fn digests(&self) -> [Digest; 2] {
        let mut hasher = blake3::Hasher::new();
        for (&(row, col), value) in self.entries.iter().filter(|(_, value)| **value != 0.0) {
            hasher
                .update(&(row as u32).to_le_bytes())
                .update(&(col as u32).to_le_bytes())
                .update(&value.to_le_bytes());
        }
        [Hex(hasher.finalize().into()), digest_of(&self.rhs)]
    }

    /// What [`judge`](Self::judge) looks at.
    pub fn looks_at(state: &SolutionState) -> &'static [Invariant] {
        const ALL: [Invariant; 4] = [
            Invariant::AcknowledgedUpdatesCount,
            Invariant::UpdatesCountOnce,
            Invariant::ResidualsAreTrue,
            Invariant::SolutionsAreRight,
        ];
        if proven_bound(state).is_some() { &ALL } else { &ALL[..3] }
    }

    /// What is wrong with a state that is said to be of this system.
    pub fn judge(&self, state: &SolutionState) -> Option<Fault> {
        let (found, rounding) = self.residual(&state.x);
        let allowed = self.tolerance * norm(&self.rhs);
        let slack = SLACK * allowed + rounding;
        if state.converged && found > allowed + slack {
            let detail =
                format!("{found:e} is left of a solved system, at most {allowed:e} may be");
            return Some((Invariant::AcknowledgedUpdatesCount, detail));
        }
        if (found - state.residual_norm).abs() > slack + SLACK * found {
            let detail = format!("{found:e} is left, {:e} is said to be", state.residual_norm);
            return Some((Invariant::ResidualsAreTrue, detail));
        }
        self.judge_error(state)
    }

    /// Whether `x` is as near to the solution as its bound says.
    fn judge_error(&self, state: &SolutionState) -> Option<Fault> {
        let bound = proven_bound(state)?;
        let solution = (self.rhs.len() <= SOLVED_MAX).then(|| self.solution())??;
        let errors = solution.iter().zip(state.x.iter()).map(|(right, x)| (right - x).abs());
        let error = errors.fold(0.0, f64::max);
        let size = solution.iter().fold(0.0_f64, |size, x| size.max(x.abs()));
        // The judge rounds, too.
        (error > bound.absolute + 1e-12 * size).then(|| {
            let detail = format!("x is off by {error:e}, proven is at most {:e}", bound.absolute);
            (Invariant::SolutionsAreRight, detail)
        })
    }

    /// By elimination with row pivoting; none where a pivot vanishes.
    fn solution(&self) -> Option<Vec<f64>> {
        let n = self.rhs.len();
        let mut rows = vec![vec![0.0; n + 1]; n];
        for (&(row, col), &value) in &self.entries {
            rows[row][col] = value;
        }
        rows.iter_mut().zip(&self.rhs).for_each(|(row, &b)| row[n] = b);
        for at in 0..n {
            let pivot = (at..n).max_by(|&i, &j| rows[i][at].abs().total_cmp(&rows[j][at].abs()))?;
            rows.swap(at, pivot);
            let (done, left) = rows.split_at_mut(at + 1);
            let pivot = &done[at];
            if pivot[at] == 0.0 {
                return None;
            }
            for row in left {
                let factor = row[at] / pivot[at];
                row[at..].iter_mut().zip(&pivot[at..]).for_each(|(entry, p)| *entry -= factor * p);
            }
        }
        let mut x = vec![0.0; n];
        for row in (0..n).rev() {
            let known: f64 = (row + 1..n).map(|col| rows[row][col] * x[col]).sum();
            x[row] = (rows[row][n] - known) / rows[row][row];
        }
        Some(x)
    }
}

/// What a frame says about a session's memory that may not be said of one in which all is as it was written.
pub fn accusation(frame: &Frame) -> Option<String> {
    match &frame.body {
        FrameBody::VerificationResult(result) => {
            let row = result.faults.first_row?;
            Some(format!("row {row} is said not to be what it was"))
        }
        FrameBody::End(end) if end.reason == EndReason::Corrupted => {
            Some("it is said to have ended because its memory was altered".to_owned())
        }
        _ => None,
    }
}

/// Whether a frame says that something is wrong with a session, whatever it is taken for.
pub fn is_warned(frame: &Frame) -> bool {
    accusation(frame).is_some() || matches!(frame.body, FrameBody::Correction(_))
}

/// Of a vector, as certificates name it.
pub fn digest_of(values: &[f64]) -> Digest {
    let bytes: Vec<_> = values.iter().map(|value| (value + 0.0).to_le_bytes()).collect();
    Hex(blake3::hash(bytes.as_flattened()).into())
}

fn norm(values: &[f64]) -> f64 {
    values.iter().map(|value| value * value).sum::<f64>().sqrt()
}

/// Counts the frames of one stream.
#[derive(Debug, Default)]
pub struct FrameCount {
    last: u64,
    missing: u64,
    replaced: u64,
    /// The listener knows that it has not had everything.
    is_told: bool,
}

impl FrameCount {
    /// What is wrong with the next frame.
    pub fn count(&mut self, frame: &Frame) -> Option<Fault> {
        let number = frame.sequence.0;
        self.is_told |= matches!(
            frame.body,
            FrameBody::Snapshot(_) | FrameBody::Gap(_) | FrameBody::Restored(_)
        );
        // These repeat the number of the frame that they stand for.
        if matches!(frame.body, FrameBody::Snapshot(_) | FrameBody::Gap(_)) {
            self.last = self.last.max(number);
            return None;
        }
        // So do the ends that the listener's own node makes.
        if let FrameBody::End(end) = &frame.body
            && matches!(end.reason, EndReason::Draining | EndReason::Lost | EndReason::MemoryBudget)
            && number == self.last
        {
            return None;
        }
        if number <= self.last {
            let detail = format!("frame {number} comes after frame {}", self.last);
            return Some((Invariant::FramesAreNumbered, detail));
        }
        if self.last > 0 {
            self.missing += number - self.last - 1;
        }
        self.last = number;
        self.replaced += match &frame.body {
            FrameBody::IterationUpdate(update) => update.skipped,
            FrameBody::CostsAccepted(accepted) => accepted.skipped,
            FrameBody::ConvergenceSignal(signal) => signal.skipped,
            _ => 0,
        };
        None
    }

    /// What is wrong with a stream that has come to its end.
    pub fn judge(&self) -> Option<Fault> {
        let Self { missing, replaced, is_told, .. } = self;
        (missing != replaced && !is_told).then(|| {
            let detail =
                format!("{missing} frames are missing, {replaced} were said to be replaced");
            (Invariant::FramesAreNumbered, detail)
        })
    }

    /// The first frame that was not had.
    pub fn next(&self) -> u64 {
        self.last + 1
    }
}

fn proven_bound(state: &SolutionState) -> Option<StatedBound> {
    let bound = state.accuracy.as_ref()?.error_bound;
    (bound.kind == BoundKind::Proven).then_some(bound)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weir_solver::{Accuracy, StatedBound, gallery};

    use super::*;
    use crate::ids::{FrameSequence, SessionId, SystemVersion};
    use crate::protocol::frame::CostsAccepted;
    use crate::protocol::timestamp::Timestamp;

    fn state(x: Vec<f64>, residual_norm: f64, absolute: f64) -> SolutionState {
        SolutionState {
            system_version: SystemVersion(1),
            iteration: 1,
            residual_norm,
            relative_residual: 0.0,
            converged: true,
            accuracy: Some(Accuracy::of_bound(StatedBound {
                kind: BoundKind::Proven,
                absolute,
                relative: None,
            })),
            x: Arc::new(x),
        }
    }

    #[test]
    fn a_judge_that_sent_a_change_misses_it_in_a_state_without() {
        let system = gallery::resistor_grid(5, 3).unwrap();
        let before = KnownSystem::new(&system, 1e-8);
        let mut after = before.clone();
        let mut delta = Update::default();
        delta.edit_rhs(3, Change::Add(0.5), None);
        delta.edit_entry(2, 2, Change::Add(0.25), None);
        after.change(&delta);
        let (old, new) = (before.solution().unwrap(), after.solution().unwrap());
        assert_eq!(before.judge(&state(old.clone(), 0.0, 1e-9)), None);
        assert_eq!(after.judge(&state(new.clone(), 0.0, 1e-9)), None);
        let found = |fault: Option<Fault>| fault.unwrap().0;
        let lost = found(after.judge(&state(old, 0.0, 1e-9)));
        assert_eq!(lost, Invariant::AcknowledgedUpdatesCount);
        let untrue = found(after.judge(&state(new.clone(), 1e-9, 1e-9)));
        assert_eq!(untrue, Invariant::ResidualsAreTrue);
        // Near enough to be called solved, and further off than a bound may say.
        let near: Vec<f64> = new.iter().map(|x| x * (1.0 + 1e-10)).collect();
        let (residual, _) = after.residual(&near);
        assert_eq!(after.judge(&state(near.clone(), residual, 1e-6)), None);
        let unproven = found(after.judge(&state(near, residual, 1e-14)));
        assert_eq!(unproven, Invariant::SolutionsAreRight);
    }

    fn accepted(number: u64, skipped: u64) -> Frame {
        Frame {
            session_id: SessionId::from_random_bits(1),
            sequence: FrameSequence(number),
            timestamp: Timestamp { unix_microseconds: 0 },
            system_version: SystemVersion(0),
            body: FrameBody::CostsAccepted(CostsAccepted { skipped, ..CostsAccepted::default() }),
        }
    }

    #[test]
    fn frames_that_come_twice_or_vanish_are_missed() {
        let check = |frames: &[(u64, u64)], is_sound: bool| {
            let mut count = FrameCount::default();
            let faults =
                frames.iter().filter_map(|&(n, skipped)| count.count(&accepted(n, skipped)));
            assert_eq!(faults.count() == 0 && count.judge().is_none(), is_sound, "{frames:?}");
        };
        check(&[(1, 0), (2, 0), (5, 2)], true);
        check(&[(1, 0), (2, 0), (5, 1)], false);
        check(&[(1, 0), (2, 0), (2, 0)], false);
        check(&[(1, 0), (3, 0), (2, 0)], false);
    }
}
