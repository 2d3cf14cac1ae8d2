//! The proof that a live matrix is an H-matrix: a scaling vector that is maintained under updates.
//! It guarantees that relaxation converges, and turns the residual into a proven error bound.
//!
//! The scaling vector is a `v > 0` with `w = ⟨A⟩ v > 0`, where the comparison matrix `⟨A⟩` has
//! `|aᵢᵢ|` on the diagonal and `−|aᵢⱼ|` elsewhere. Row `i` is *violated* if updates have made
//! `wᵢ ≤ 0`.

pub(crate) mod scaling_search;
mod tracked_scaling;

use crate::analysis::{Analysis, DominanceKind};
use crate::bounds::{ScalingVector, ScalingVectorError, SearchLimits};
use crate::live::proof::scaling_search::{
    SEARCH_PASSES, ScalingResult, ScalingTask, TOTAL_REPAIR_PASSES, repair, replay_changes,
};
use crate::live::relax::relaxation_proof::{ProofBasis, RelaxationProof};
use crate::live::system::change_log::ChangeLog;
use crate::live::system::{EntryChange, LiveSystem};
use crate::sparse::system::Rows;
use crate::types::accuracy::{BoundKind, ErrorBound};
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, Work};

use tracked_scaling::{ROUND_UP, TrackedScaling};

/// The minimum number of entries of `A` that must change before a failed search for an H-matrix
/// proof is repeated. The wait doubles with each further failure.
const MIN_RETRY_CHANGES: u64 = 16;

/// Backoff starts when this many consecutive searches have returned a scaling vector that later
/// updates had already violated.
const FREE_REPAIRS: u32 = 3;

/// Tracks the proof that a changing `A` is an H-matrix: the scaling vector that makes it diagonally
/// dominant, or why there is none and when to search again.
#[derive(Debug)]
pub(crate) struct ProofState {
    tracked: Option<TrackedScaling>,
    /// Why the last search for a scaling vector, which would prove `A` an H-matrix, failed.
    error: Option<ScalingVectorError>,
    /// Entries of `A` changed since the last search for an H-matrix proof, and how many must change
    /// before the next one.
    changed_entries: u64,
    retry_after: u64,
    limits: SearchLimits,
    /// Whether an attempt to repair the violated scaling vector has failed.
    is_unrepairable: bool,
    /// How many searches in a row have found a scaling vector that updates to `A` had already
    /// invalidated when it was installed.
    consecutive_violations: u32,
}

impl ProofState {
    /// Starts tracking whether `A` is a proven H-matrix. If the rows are strictly diagonally
    /// dominant, verifies the all-ones scaling vector immediately, in O(nnz).
    pub fn new(analysis: &Analysis, rows: Rows, limits: SearchLimits) -> Self {
        let is_strict = analysis.row_dominance.kind == DominanceKind::Strict;
        let ones = is_strict.then(|| ScalingVector::verify(rows, vec![1.0; rows.count()]).ok());
        Self {
            tracked: ones.flatten().map(TrackedScaling::new),
            error: None,
            changed_entries: 0,
            retry_after: 0,
            limits,
            is_unrepairable: false,
            consecutive_violations: 0,
        }
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        self.changed_entries += 1;
        if let Some(tracked) = &mut self.tracked {
            tracked.entry_changed(change);
        }
    }

    /// Records that `count` entries were overwritten, and verifies the scaling vector for the new
    /// `rows`. O(nnz) if there is one.
    pub fn values_replaced(&mut self, rows: Rows, count: u64) {
        self.changed_entries += count;
        let verify =
            |it: TrackedScaling| ScalingVector::verify(rows, it.scaling().v().to_vec()).ok();
        self.tracked = self.tracked.take().and_then(verify).map(TrackedScaling::new);
    }

    /// Returns whether `A` is proven to be an H-matrix.
    pub fn holds(&self) -> bool {
        self.tracked.as_ref().is_some_and(|tracked| tracked.scaling().is_valid())
    }

    /// Returns whether `A` is not proven to be an H-matrix and enough entries have changed to
    /// justify another search for a proof.
    pub fn should_search(&self) -> bool {
        !self.holds() && self.changed_entries >= self.retry_after
    }

    /// Returns whether `A` has changed since the last search for an H-matrix proof, so that another
    /// one might succeed.
    pub fn has_changed_since_search(&self) -> bool {
        self.changed_entries > 0
    }

    /// Returns the predicted work of searching for a scaling vector that proves `A` an H-matrix.
    pub fn search_work(&self, rows: Rows) -> Work {
        let nonzeros = SEARCH_PASSES * rows.values.len() as u64;
        Work { nonzeros, flops: 2 * nonzeros }
    }

    /// Describes why `A` is not proven to be an H-matrix.
    pub fn failure_reason(&self) -> String {
        match (&self.tracked, &self.error) {
            (_, Some(error)) => error.to_string(),
            (Some(tracked), None) => {
                format!(
                    "updates have invalidated the H-matrix proof (violated rows: {})",
                    tracked.scaling().violated_rows()
                )
            }
            (None, None) => "no search for an H-matrix proof has run".to_owned(),
        }
    }

    /// Returns the worst-case work of repairing the H-matrix scaling vector in the foreground, or
    /// of searching for a new one if it cannot be repaired.
    pub fn max_search_work(&self, nonzeros: u64) -> Work {
        let nonzeros = match self.is_repairable() {
            true => TOTAL_REPAIR_PASSES * nonzeros,
            false => self.limits.max_entries,
        };
        Work { nonzeros, flops: 2 * nonzeros }
    }

    fn is_repairable(&self) -> bool {
        !self.is_unrepairable
            && self.tracked.as_ref().is_some_and(|tracked| !tracked.scaling().is_valid())
    }

    /// Searches for a scaling vector in the foreground. A violated vector is repaired instead; if
    /// the repair fails, the next call searches from scratch.
    pub fn search(&mut self, system: &mut LiveSystem, cancel: &CancelToken) -> Preparation {
        system.merge();
        let rows = system.matrix().stored_rows();
        if self.is_repairable()
            && let Some(tracked) = &self.tracked
        {
            let (repaired, work) = repair(tracked.scaling(), rows);
            let (found, description) = match repaired {
                Some((scaling, description)) => (Some(scaling), description),
                None => (None, "the H-matrix proof could not be repaired".to_owned()),
            };
            self.is_unrepairable = found.is_none();
            found.into_iter().for_each(|scaling| self.set_scaling(scaling));
            return Preparation { description, work };
        }
        let search = ScalingTask { violated: None, limits: self.limits }.run(rows, cancel);
        self.install(search, &ChangeLog::default(), system)
    }

    /// Returns whether the search for an H-matrix proof can run in the background: it must fit in
    /// the memory limit together with a copy of the system.
    pub fn can_detach(&self, system: &LiveSystem, snapshot_bytes: u64) -> bool {
        let (order, nonzeros) = (system.order() as u64, system.matrix().nonzeros() as u64);
        let search_bytes = ScalingTask::peak_bytes(order, nonzeros);
        search_bytes.saturating_add(snapshot_bytes) <= self.limits.max_memory_bytes
    }

    /// Returns a task that repairs or searches for the H-matrix scaling vector, to run in the
    /// background on a copy of `A`.
    pub fn detach(&self) -> ScalingTask {
        let tracked = self.tracked.as_ref().filter(|_| self.is_repairable());
        ScalingTask {
            violated: tracked.map(|tracked| tracked.scaling().clone()),
            limits: self.limits,
        }
    }

    /// Records that a search returned a scaling vector that later updates had already violated. The
    /// first two are repaired immediately. After that, the number of changed entries to wait for
    /// doubles, up to `nonzeros`, so an update storm that outpaces every search pays only a few
    /// dozen entries per change.
    fn record_violation(&mut self, nonzeros: usize) {
        self.consecutive_violations = (self.consecutive_violations + 1).min(40);
        if let Some(doublings) = self.consecutive_violations.checked_sub(FREE_REPAIRS) {
            self.changed_entries = 0;
            self.retry_after = (MIN_RETRY_CHANGES << doublings).min(nonzeros as u64);
        }
    }

    /// At least doubles the number of entries of `A` that must change before the next search for an
    /// H-matrix proof.
    pub fn back_off(&mut self) {
        let changed_entries = std::mem::take(&mut self.changed_entries);
        self.retry_after =
            self.retry_after.max(changed_entries).saturating_mul(2).max(MIN_RETRY_CHANGES);
    }

    fn set_scaling(&mut self, scaling: ScalingVector) {
        let holds = scaling.is_valid();
        self.tracked = Some(TrackedScaling::new(scaling));
        self.is_unrepairable = false;
        self.error = None;
        if holds {
            (self.changed_entries, self.retry_after) = (0, 0);
            self.consecutive_violations = 0;
        }
    }

    /// Adopts the scaling vector that a search for an H-matrix proof found, and replays on it the
    /// changes of `A` made meanwhile. Backs off if the search failed.
    pub fn install(
        &mut self,
        search: ScalingResult,
        change_log: &ChangeLog,
        system: &mut LiveSystem,
    ) -> Preparation {
        let ScalingResult { found, mut description, mut work } = search;
        match found.and_then(|scaling| replay_changes(scaling, change_log, system)) {
            Ok((scaling, replay_work)) => {
                work += replay_work;
                let violated_rows = scaling.violated_rows();
                self.set_scaling(scaling);
                if violated_rows > 0 {
                    self.record_violation(system.matrix().nonzeros());
                    description += &format!("; rows violated by later updates: {violated_rows}");
                }
            }
            Err(error) => {
                self.back_off();
                description =
                    format!("continuing automatically, without an H-matrix proof: {error}");
                // Keep a violated scaling vector: later updates may make it valid again.
                self.error = Some(error);
            }
        }
        Preparation { description, work }
    }

    /// Returns the proof that relaxation converges on the current `A`, if there is one. O(1), or
    /// O(n) after a violated row became valid again.
    pub fn relaxation_proof(&mut self, version: u64) -> Option<RelaxationProof> {
        let tracked = self.tracked.as_mut().filter(|tracked| tracked.scaling().is_valid())?;
        RelaxationProof::new(ProofBasis::HMatrix { margin: tracked.margin() }, version).ok()
    }

    /// Bounds the error `‖x* − x‖∞`, where `x*` is the exact solution, or returns
    /// `ErrorBound::NONE` without a valid scaling vector. `max_residual` is an upper bound on every
    /// tracked `|rᵢ|`; large systems use it instead of scanning the residual.
    ///
    /// Costs O(n), plus one matrix-vector product on the first call after `x` has changed, and
    /// another if rounding may be a large part of the bound.
    pub fn error_bound(&mut self, system: &mut LiveSystem, max_residual: f64) -> ErrorBound {
        match (self.quotient(system, max_residual), self.scaling()) {
            (Some(quotient), Some(scaling)) => {
                Self::proven_bound(quotient * scaling.v_max() * ROUND_UP, system.x_max())
            }
            _ => ErrorBound::NONE,
        }
    }

    /// Bounds the absolute error of `x[row]`, or returns `ErrorBound::NONE` without a valid scaling
    /// vector. `max_residual` is an upper bound on every tracked `|rᵢ|`.
    pub fn row_error_bound(
        &mut self,
        system: &mut LiveSystem,
        row: usize,
        max_residual: f64,
    ) -> ErrorBound {
        match self.quotient(system, max_residual) {
            Some(quotient) => Self::proven_bound(self.row_error(quotient, row), system.x(row)),
            None => ErrorBound::NONE,
        }
    }

    /// Bounds the absolute error of `x[row]`, given the [quotient](Self::quotient), which is common
    /// to all rows. Infinite without a valid scaling vector.
    pub fn row_error(&self, quotient: f64, row: usize) -> f64 {
        quotient * self.scaling().map_or(f64::INFINITY, |scaling| scaling.v()[row]) * ROUND_UP
    }

    fn proven_bound(absolute: f64, size: f64) -> ErrorBound {
        match absolute.is_finite() {
            true => ErrorBound::new(BoundKind::Proven, absolute, size),
            false => ErrorBound::NONE,
        }
    }

    /// Returns an upper bound on `maxᵢ |b − A x|ᵢ / wᵢ`, where `w = ⟨A⟩ v` for the scaling vector
    /// `v`. Multiplied by `vᵢ`, it bounds the error of `xᵢ`. `None` if there is no valid scaling
    /// vector or the bound is not finite.
    pub fn quotient(&mut self, system: &mut LiveSystem, max_residual: f64) -> Option<f64> {
        let tracked = self.tracked.as_mut().filter(|tracked| tracked.scaling().is_valid())?;
        Some(tracked.quotient(system, max_residual)).filter(|quotient| quotient.is_finite())
    }

    /// Returns the scaling vector that proves `A` an H-matrix, or `None` if there is none or
    /// updates have invalidated it.
    pub fn scaling(&self) -> Option<&ScalingVector> {
        self.tracked.as_ref().map(|tracked| tracked.scaling()).filter(|scaling| scaling.is_valid())
    }

    pub fn memory_bytes(&self) -> u64 {
        self.tracked.as_ref().map_or(0, |tracked| tracked.scaling().memory_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::types::update::{Change, Update};

    #[test]
    fn repairing_violated_row_restores_proof() {
        let system = gallery::diagonally_dominant(2_000, 10_000, 3).unwrap();
        let analysis = Analysis::new(&system);
        let mut proof = ProofState::new(&analysis, system.rows(), SearchLimits::default());
        let threshold = 1e-8;
        let mut live = LiveSystem::new(system, &[0.0; 2_000], threshold, 20_000).unwrap();
        assert!(proof.relaxation_proof(live.matrix().version()).is_some());
        let row = (0..2_000).find(|&row| live.matrix().row(row).count() > 3).unwrap();
        let off_diagonal: f64 = live.matrix().row(row).map(|(_, value)| value.abs()).sum::<f64>()
            - live.matrix().value(row, row).abs();
        let mut update = Update::default();
        update.edit_entry(row, row, Change::Set(0.9 * off_diagonal), None);
        let applied = live.apply(&update).unwrap();
        proof.entry_changed(&applied.entries[0]);
        assert!(proof.relaxation_proof(live.matrix().version()).is_none() && proof.should_search());
        let result = proof.search(&mut live, &CancelToken::new());
        assert!(result.description.contains("proof repaired"), "{}", result.description);
        let relaxation_proof = proof
            .relaxation_proof(live.matrix().version())
            .expect("the matrix is still an H-matrix");
        let ProofBasis::HMatrix { margin } = relaxation_proof.basis() else {
            panic!("expected an H-matrix proof")
        };
        assert!(margin > 0.0);
        let proven_bound = proof.error_bound(&mut live, f64::INFINITY);
        assert!(proven_bound.absolute.is_finite() && proven_bound.absolute > 0.0);
    }
}
