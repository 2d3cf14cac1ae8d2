//! What is proven of a live system: the witness that `A` is an H-matrix, followed under changes, the
//! proof for relaxation that it founds, and the error bound that follows from it and the residual.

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

/// A search that found nothing is not repeated before so many entries have changed; twice as many
/// after each further one.
const MIN_RETRY_CHANGES: u64 = 16;

/// Witnesses that may come home sunk, one after the other, and be mended at once.
const FREE_REPAIRS: u32 = 3;

/// The witness under change, or why there is none.
#[derive(Debug)]
pub(crate) struct ProofState {
    tracked: Option<TrackedScaling>,
    /// Why the last search found none.
    error: Option<ScalingVectorError>,
    /// Entries changed since, and how many are to be waited for.
    changed_entries: u64,
    retry_after: u64,
    limits: SearchLimits,
    /// The witness that has sunk could not be mended.
    is_unrepairable: bool,
    /// Witnesses that came home sunk since the last that held.
    consecutive_violations: u32,
}

impl ProofState {
    /// With `v = 1` at once where the rows are strictly dominant. O(nnz) then.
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

    /// Whether `A` is proven to be an H-matrix.
    pub fn holds(&self) -> bool {
        self.tracked.as_ref().is_some_and(|tracked| tracked.scaling().is_valid())
    }

    /// Whether a search may find what is missing.
    pub fn should_search(&self) -> bool {
        !self.holds() && self.changed_entries >= self.retry_after
    }

    /// Whether another search may find what the last one did not.
    pub fn has_changed_since_search(&self) -> bool {
        self.changed_entries > 0
    }

    /// Foreseen for a search: some sweeps.
    pub fn search_work(&self, rows: Rows) -> Work {
        let nonzeros = SEARCH_PASSES * rows.values.len() as u64;
        Work { nonzeros, flops: 2 * nonzeros }
    }

    /// Why nothing is proven.
    pub fn failure_reason(&self) -> String {
        match (&self.tracked, &self.error) {
            (_, Some(error)) => error.to_string(),
            (Some(tracked), None) => {
                format!(
                    "{} rows have lost what their witness needs",
                    tracked.scaling().violated_rows()
                )
            }
            (None, None) => "no witness has been looked for".to_owned(),
        }
    }

    /// The most that a search on the spot can take.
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

    /// Searches a witness on the spot: mends the one that has sunk; where that fails, the next call looks
    /// for another.
    pub fn search(&mut self, system: &mut LiveSystem, cancel: &CancelToken) -> Preparation {
        system.merge();
        let rows = system.matrix().stored_rows();
        if self.is_repairable()
            && let Some(tracked) = &self.tracked
        {
            let (repaired, work) = repair(tracked.scaling(), rows);
            let (found, description) = match repaired {
                Some((scaling, description)) => (Some(scaling), description),
                None => (None, "the witness could not be mended".to_owned()),
            };
            self.is_unrepairable = found.is_none();
            found.into_iter().for_each(|scaling| self.set_scaling(scaling));
            return Preparation { description, work };
        }
        let search = ScalingTask { violated: None, limits: self.limits }.run(rows, cancel);
        self.install(search, &ChangeLog::default(), system)
    }

    /// Whether a search on a snapshot fits into the memory beside it.
    pub fn can_detach(&self, system: &LiveSystem, snapshot_bytes: u64) -> bool {
        let (order, nonzeros) = (system.order() as u64, system.matrix().nonzeros() as u64);
        let search_bytes = ScalingTask::peak_bytes(order, nonzeros);
        search_bytes.saturating_add(snapshot_bytes) <= self.limits.max_memory_bytes
    }

    /// A search to be made on a snapshot.
    pub fn detach(&self) -> ScalingTask {
        let tracked = self.tracked.as_ref().filter(|_| self.is_repairable());
        ScalingTask {
            violated: tracked.map(|tracked| tracked.scaling().clone()),
            limits: self.limits,
        }
    }

    /// A witness came home with rows that had sunk. Once or twice it is mended at once; then ever more
    /// changes are waited for, at most as many as `A` has entries: a storm that outruns every search pays
    /// for it no more than some dozens of entries a change.
    fn record_violation(&mut self, nonzeros: usize) {
        self.consecutive_violations = (self.consecutive_violations + 1).min(40);
        if let Some(doublings) = self.consecutive_violations.checked_sub(FREE_REPAIRS) {
            self.changed_entries = 0;
            self.retry_after = (MIN_RETRY_CHANGES << doublings).min(nonzeros as u64);
        }
    }

    /// Another search has to wait for more changes than the last one.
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

    /// Takes over what a search has found: what has changed since is worked into it.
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
                    description += &format!("; {violated_rows} rows have sunk meanwhile");
                }
            }
            Err(error) => {
                self.back_off();
                description = format!("no witness: {error}");
                // A witness that has sunk stays: its rows may rise again.
                self.error = Some(error);
            }
        }
        Preparation { description, work }
    }

    /// Allows relaxation of `A` as it is now. O(1), O(n) after a row sank and rose again.
    pub fn relaxation_proof(&mut self, version: u64) -> Option<RelaxationProof> {
        let tracked = self.tracked.as_mut().filter(|tracked| tracked.scaling().is_valid())?;
        RelaxationProof::new(ProofBasis::HMatrix { margin: tracked.margin() }, version).ok()
    }

    /// Bounds `‖x* − x‖∞`. O(n), and a product the first time after `x` has moved; one more where rounding may
    /// make up much of the bound. `max_residual` is at least every `|rᵢ|` as kept; large systems are bounded by it
    /// alone.
    pub fn error_bound(&mut self, system: &mut LiveSystem, max_residual: f64) -> ErrorBound {
        match (self.quotient(system, max_residual), self.scaling()) {
            (Some(quotient), Some(scaling)) => {
                Self::proven_bound(quotient * scaling.v_max() * ROUND_UP, system.x_max())
            }
            _ => ErrorBound::NONE,
        }
    }

    /// Bounds `|x* − x|` of one row.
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

    /// Bounds `|x* − x|` of one row by the [quotient](Self::quotient) that bounds them all.
    pub fn row_error(&self, quotient: f64, row: usize) -> f64 {
        quotient * self.scaling().map_or(f64::INFINITY, |scaling| scaling.v()[row]) * ROUND_UP
    }

    fn proven_bound(absolute: f64, size: f64) -> ErrorBound {
        match absolute.is_finite() {
            true => ErrorBound::new(BoundKind::Proven, absolute, size),
            false => ErrorBound::NONE,
        }
    }

    /// At least `maxᵢ |b − A x|ᵢ / wᵢ`; none without a witness that holds, or where it is not finite.
    pub fn quotient(&mut self, system: &mut LiveSystem, max_residual: f64) -> Option<f64> {
        let tracked = self.tracked.as_mut().filter(|tracked| tracked.scaling().is_valid())?;
        Some(tracked.quotient(system, max_residual)).filter(|quotient| quotient.is_finite())
    }

    /// The witness, where it holds.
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
        assert!(result.description.contains("mended"), "{}", result.description);
        let relaxation_proof =
            proof.relaxation_proof(live.matrix().version()).expect("still an H-matrix");
        let ProofBasis::HMatrix { margin } = relaxation_proof.basis() else { panic!("no witness") };
        assert!(margin > 0.0);
        let proven_bound = proof.error_bound(&mut live, f64::INFINITY);
        assert!(proven_bound.absolute.is_finite() && proven_bound.absolute > 0.0);
    }
}
