//! What is proven of a live system: the witness that `A` is an H-matrix, followed under changes, the
//! proof for relaxation that it founds, and the error bound that follows from it and the residual.

mod held;
pub(crate) mod witness;

use crate::analysis::{Analysis, DominanceKind};
use crate::bounds::{SearchLimits, Witness, WitnessFault};
use crate::live::proof::witness::{
    MENDING_PASSES_ALL, SEARCH_PASSES, Searched, WitnessTask, carry_over, mend,
};
use crate::live::relax::relaxation_proof::{Ground, RelaxationProof};
use crate::live::system::since::Since;
use crate::live::system::{EntryChange, LiveSystem};
use crate::sparse::system::Rows;
use crate::types::accuracy::{BoundKind, StatedBound};
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, Work};

use held::{Held, UP};

/// A search that found nothing is not repeated before so many entries have changed; twice as many
/// after each further one.
const RETRY_MIN: u64 = 16;

/// Witnesses that may come home sunk, one after the other, and be mended at once.
const SUNK_FREE: u32 = 3;

/// The witness under change, or why there is none.
#[derive(Debug)]
pub(crate) struct Proof {
    held: Option<Held>,
    /// Why the last search found none.
    fault: Option<WitnessFault>,
    /// Entries changed since, and how many are to be waited for.
    changed: u64,
    retry_after: u64,
    limits: SearchLimits,
    /// The witness that has sunk could not be mended.
    is_beyond_mending: bool,
    /// Witnesses that came home sunk since the last that held.
    sunk_in_a_row: u32,
}

impl Proof {
    /// With `v = 1` at once where the rows are strictly dominant. O(nnz) then.
    pub fn of(analysis: &Analysis, rows: Rows, limits: SearchLimits) -> Self {
        let is_strict = analysis.row_dominance.kind == DominanceKind::Strict;
        let ones = is_strict.then(|| Witness::prove(rows, vec![1.0; rows.count()]).ok());
        Self {
            held: ones.flatten().map(Held::of),
            fault: None,
            changed: 0,
            retry_after: 0,
            limits,
            is_beyond_mending: false,
            sunk_in_a_row: 0,
        }
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        self.changed += 1;
        if let Some(held) = &mut self.held {
            held.entry_changed(change);
        }
    }

    /// Whether `A` is proven to be an H-matrix.
    pub fn holds(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.witness().holds())
    }

    /// Whether a search may find what is missing.
    pub fn is_worth_a_search(&self) -> bool {
        !self.holds() && self.changed >= self.retry_after
    }

    /// Whether another search may find what the last one did not.
    pub fn has_changed_since_search(&self) -> bool {
        self.changed > 0
    }

    /// Foreseen for a search: some sweeps.
    pub fn search_work(&self, rows: Rows) -> Work {
        let nonzeros = SEARCH_PASSES * rows.values.len() as u64;
        Work { nonzeros, flops: 2 * nonzeros }
    }

    /// Why nothing is proven.
    pub fn evidence(&self) -> String {
        match (&self.held, &self.fault) {
            (_, Some(fault)) => fault.to_string(),
            (Some(held), None) => {
                format!("{} rows have lost what their witness needs", held.witness().sunk_rows())
            }
            (None, None) => "no witness has been looked for".to_owned(),
        }
    }

    /// The most that a search on the spot can take.
    pub fn search_work_max(&self, nonzeros: u64) -> Work {
        let nonzeros = match self.can_be_mended() {
            true => MENDING_PASSES_ALL * nonzeros,
            false => self.limits.entries_max,
        };
        Work { nonzeros, flops: 2 * nonzeros }
    }

    fn can_be_mended(&self) -> bool {
        !self.is_beyond_mending && self.held.as_ref().is_some_and(|held| !held.witness().holds())
    }

    /// Searches a witness on the spot: mends the one that has sunk; where that fails, the next call looks
    /// for another.
    pub fn search(&mut self, live: &mut LiveSystem, unwanted: &CancelToken) -> Preparation {
        live.merge();
        let rows = live.matrix().stored_rows();
        if self.can_be_mended()
            && let Some(held) = &self.held
        {
            let (mended, work) = mend(held.witness(), rows);
            let (found, description) = match mended {
                Some((witness, description)) => (Some(witness), description),
                None => (None, "the witness could not be mended".to_owned()),
            };
            self.is_beyond_mending = found.is_none();
            found.into_iter().for_each(|witness| self.hold(witness));
            return Preparation { description, work };
        }
        let searched = WitnessTask { sunk: None, limits: self.limits }.run(rows, unwanted);
        self.take_over(searched, &Since::default(), live)
    }

    /// Whether a search on a snapshot fits into the memory beside it.
    pub fn can_detach(&self, live: &LiveSystem, snapshot_bytes: u64) -> bool {
        let (order, nonzeros) = (live.order() as u64, live.matrix().nonzeros() as u64);
        let search_bytes = WitnessTask::peak_bytes(order, nonzeros);
        search_bytes.saturating_add(snapshot_bytes) <= self.limits.max_memory_bytes
    }

    /// A search to be made on a snapshot.
    pub fn detach(&self) -> WitnessTask {
        let held = self.held.as_ref().filter(|_| self.can_be_mended());
        WitnessTask { sunk: held.map(|held| held.witness().clone()), limits: self.limits }
    }

    /// A witness came home with rows that had sunk. Once or twice it is mended at once; then ever more
    /// changes are waited for, at most as many as `A` has entries: a storm that outruns every search pays
    /// for it no more than some dozens of entries a change.
    fn came_home_sunk(&mut self, nonzeros: usize) {
        self.sunk_in_a_row = (self.sunk_in_a_row + 1).min(40);
        if let Some(doublings) = self.sunk_in_a_row.checked_sub(SUNK_FREE) {
            self.changed = 0;
            self.retry_after = (RETRY_MIN << doublings).min(nonzeros as u64);
        }
    }

    /// Another search has to wait for more changes than the last one.
    pub fn put_off(&mut self) {
        let changed = std::mem::take(&mut self.changed);
        self.retry_after = self.retry_after.max(changed).saturating_mul(2).max(RETRY_MIN);
    }

    fn hold(&mut self, witness: Witness) {
        let holds = witness.holds();
        self.held = Some(Held::of(witness));
        self.is_beyond_mending = false;
        self.fault = None;
        if holds {
            (self.changed, self.retry_after) = (0, 0);
            self.sunk_in_a_row = 0;
        }
    }

    /// Takes over what a search has found: what has changed since is worked into it.
    pub fn take_over(
        &mut self,
        searched: Searched,
        since: &Since,
        live: &mut LiveSystem,
    ) -> Preparation {
        let Searched { found, mut description, mut work } = searched;
        match found.and_then(|witness| carry_over(witness, since, live)) {
            Ok((witness, carrying)) => {
                work += carrying;
                let sunk = witness.sunk_rows();
                self.hold(witness);
                if sunk > 0 {
                    self.came_home_sunk(live.matrix().nonzeros());
                    description += &format!("; {sunk} rows have sunk meanwhile");
                }
            }
            Err(fault) => {
                self.put_off();
                description = format!("no witness: {fault}");
                // A witness that has sunk stays: its rows may rise again.
                self.fault = Some(fault);
            }
        }
        Preparation { description, work }
    }

    /// Allows relaxation of `A` as it is now. O(1), O(n) after a row sank and rose again.
    pub fn relaxation_proof(&mut self, version: u64) -> Option<RelaxationProof> {
        let held = self.held.as_mut().filter(|held| held.witness().holds())?;
        RelaxationProof::new(Ground::HMatrix { margin: held.margin() }, version).ok()
    }

    /// Bounds `‖x* − x‖∞`. O(n), and a product the first time after `x` has moved; one more where rounding may
    /// make up much of the bound. `row_max` is at least every `|rᵢ|` as kept; large systems are bounded by it
    /// alone.
    pub fn overall(&mut self, live: &mut LiveSystem, row_max: f64) -> StatedBound {
        match (self.quotient(live, row_max), self.witness()) {
            (Some(quotient), Some(witness)) => {
                Self::stated(quotient * witness.v_max() * UP, live.x_max())
            }
            _ => StatedBound::NONE,
        }
    }

    /// Bounds `|x* − x|` of one row.
    pub fn of_row(&mut self, live: &mut LiveSystem, row: usize, row_max: f64) -> StatedBound {
        match self.quotient(live, row_max) {
            Some(quotient) => Self::stated(self.error_of(quotient, row), live.x(row)),
            None => StatedBound::NONE,
        }
    }

    /// Bounds `|x* − x|` of one row by the [quotient](Self::quotient) that bounds them all.
    pub fn error_of(&self, quotient: f64, row: usize) -> f64 {
        quotient * self.witness().map_or(f64::INFINITY, |witness| witness.v()[row]) * UP
    }

    fn stated(absolute: f64, size: f64) -> StatedBound {
        match absolute.is_finite() {
            true => StatedBound::stated(BoundKind::Proven, absolute, size),
            false => StatedBound::NONE,
        }
    }

    /// At least `maxᵢ |b − A x|ᵢ / wᵢ`; none without a witness that holds, or where it is not finite.
    pub fn quotient(&mut self, live: &mut LiveSystem, row_max: f64) -> Option<f64> {
        let held = self.held.as_mut().filter(|held| held.witness().holds())?;
        Some(held.quotient(live, row_max)).filter(|quotient| quotient.is_finite())
    }

    /// The witness, where it holds.
    pub fn witness(&self) -> Option<&Witness> {
        self.held.as_ref().map(|held| held.witness()).filter(|witness| witness.holds())
    }

    pub fn memory_bytes(&self) -> u64 {
        self.held.as_ref().map_or(0, |held| held.witness().memory_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::types::update::{Change, Update};

    #[test]
    fn a_row_that_sinks_is_mended_and_the_licence_comes_back() {
        let system = gallery::diagonally_dominant(2_000, 10_000, 3).unwrap();
        let analysis = Analysis::of(&system);
        let mut proof = Proof::of(&analysis, system.rows(), SearchLimits::default());
        let threshold = 1e-8;
        let mut live = LiveSystem::new(system, &[0.0; 2_000], threshold, 20_000).unwrap();
        assert!(proof.relaxation_proof(live.matrix().version()).is_some());
        let row = (0..2_000).find(|&row| live.matrix().row(row).count() > 3).unwrap();
        let beside: f64 = live.matrix().row(row).map(|(_, value)| value.abs()).sum::<f64>()
            - live.matrix().value(row, row).abs();
        let mut delta = Update::default();
        delta.edit_entry(row, row, Change::Set(0.9 * beside), None);
        let applied = live.apply(&delta).unwrap();
        proof.entry_changed(&applied.entries[0]);
        assert!(
            proof.relaxation_proof(live.matrix().version()).is_none() && proof.is_worth_a_search()
        );
        let done = proof.search(&mut live, &CancelToken::new());
        assert!(done.description.contains("mended"), "{}", done.description);
        let relaxation_proof =
            proof.relaxation_proof(live.matrix().version()).expect("still an H-matrix");
        let Ground::HMatrix { margin } = relaxation_proof.ground() else { panic!("no witness") };
        assert!(margin > 0.0);
        let stated = proof.overall(&mut live, f64::INFINITY);
        assert!(stated.absolute.is_finite() && stated.absolute > 0.0);
    }
}
