//! Updates: their validation, their goal, and what they make out of date.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::attempt::{IterationCount, Requirements};
use super::estimate::Origin;
use super::ladder::{Engine, Rung};
use super::selection::Deviation;
use super::setup::ProofSchedule;
use super::{Driver, State};
use crate::accuracy::Goal;
use crate::analysis::SYMMETRY_ROUNDING;
use crate::sparse::csr::{LinearSystem, Rows};
use crate::sparse::{floating, kernel};
use crate::system::{Edits, MAX_ENTRIES, ResidualChange, ResidualVerdict, Scope};
use crate::types::options::Options;
use crate::types::update::{EditError, EntryIndex, Update, UpdateError, UpdateField};

/// A residual in working precision resolves a limit of this many rounding errors of its row.
const NOISE_MARGIN: f64 = 8.0;

/// The memory that a live system may need for each entry of `A`.
const BYTES_PER_ENTRY: u64 = 84;

/// Explicit zeros are counted once `A` has grown by `1 / GROWTH_DIVISOR`, and by [`MIN_GROWTH`] more
/// entries. They are freed if they exceed `1 / ZEROS_DIVISOR` of the entries.
const GROWTH_DIVISOR: usize = 4;
const MIN_GROWTH: usize = 64;
const ZEROS_DIVISOR: usize = 8;

/// Why a solver cannot start accepting updates to `A` and `b`: their values are too large or too
/// small, or `A` has too many entries.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum LiveStartError {
    /// The values are so large or so small that their squares could overflow or underflow.
    #[error("a live system requires magnitudes between 1e-100 and 1e100; rescale `A` and `b`")]
    Magnitude,
    /// `A` has more stored entries than a system that accepts updates can hold.
    #[error(transparent)]
    TooManyEntries(#[from] EditError),
}

/// The accounts of the current version, which includes the backlog.
#[derive(Debug, Clone)]
pub(super) struct Ledger {
    version: u64,
    b_norm: f64,
    /// The number of entries that updates may grow the matrix to.
    max_entries: usize,
    /// The number of stored entries when the explicit zeros among them were last counted.
    counted_entries: usize,
}

impl Ledger {
    pub(crate) fn new(system: &LinearSystem, options: &Options) -> Self {
        Self {
            version: 0,
            b_norm: kernel::norm2(system.b()),
            max_entries: entries_within(options.max_memory_bytes)
                .max(system.nonzeros())
                .min(MAX_ENTRIES),
            counted_entries: system.nonzeros(),
        }
    }

    /// Replaces the tracked `‖b‖₂` by a measured one.
    pub(crate) fn set_b_norm(&mut self, b_norm: f64) {
        self.b_norm = b_norm;
    }
}

/// Returns the number of entries that a live system can have in `bytes` of memory.
fn entries_within(bytes: u64) -> usize {
    usize::try_from(bytes / BYTES_PER_ENTRY).unwrap_or(MAX_ENTRIES).min(MAX_ENTRIES)
}

impl Driver {
    pub(crate) fn version(&self) -> u64 {
        self.ledger.version
    }

    pub(crate) fn b_norm(&self) -> f64 {
        self.ledger.b_norm
    }

    pub(crate) fn max_entries(&self) -> usize {
        self.ledger.max_entries
    }

    /// Raises the memory limit, and with it the limit on entries, unless they are higher.
    pub(crate) fn raise_memory_limit(&mut self, max_bytes: u64) {
        let limit = &mut self.settings.options.max_memory_bytes;
        *limit = max_bytes.max(*limit);
        self.ledger.max_entries = entries_within(max_bytes).max(self.ledger.max_entries);
        if let Some(surrogate) = &mut self.surrogate {
            surrogate.driver.raise_memory_limit(max_bytes);
        }
    }

    /// Numbers the versions and iterations from these values. Call it before the first step.
    pub(crate) fn start_at(&mut self, version: u64, iterations: u64) {
        self.ledger.version = version;
        self.attempt.version = version;
        self.attempt.iterations = IterationCount::after(iterations);
        if let Some(surrogate) = &mut self.surrogate {
            surrogate.driver.start_at(0, iterations);
        }
    }

    /// Checks whether the system can accept updates.
    pub(crate) fn check_live(&self) -> Result<(), LiveStartError> {
        if self.surrogate.as_ref().is_some_and(|surrogate| surrogate.is_scaled()) {
            return Err(LiveStartError::Magnitude);
        }
        if self.nonzeros() > MAX_ENTRIES {
            return Err(EditError::TooManyEntries { max_entries: MAX_ENTRIES }.into());
        }
        Ok(())
    }

    /// Starts to accept updates. O(1), or O(nnz) with verification.
    pub(crate) fn go_live(&mut self) -> Result<(), LiveStartError> {
        if !self.is_live() {
            self.check_live()?;
            self.hide_current();
            self.system.restore_redundancy();
            self.settings.is_live = true;
        }
        Ok(())
    }

    /// Builds the copies of `A`, and the estimates, that the first updates of a solved system would need. O(nnz).
    pub(crate) fn prepare_for_updates(&mut self) {
        if !self.is_settled() || self.surrogate.is_some() {
            return;
        }

        let is_single = self.selector.iterative().is_some_and(|candidate| candidate.is_single);
        if is_single || self.engine() == Engine::Direct {
            self.system.build_slices();
        }
        if self.can_push() {
            self.system.build_columns();
        }
        if self.options().update_tolerance > 0.0 {
            self.system.is_connected();
        }
        if self.engine() == Engine::Iterative {
            self.direct.estimate_front(&self.system);
        }
    }

    /// Applies an update atomically. Each edit costs the length of its row.
    ///
    /// # Errors
    /// Returns the errors of the invalid edits. Nothing is changed in that case.
    pub(crate) fn apply(&mut self, update: &Update) -> Result<(), Vec<UpdateError>> {
        if let Some(assignments) = update.as_assignments()
            && self.assign(assignments).is_some()
        {
            return Ok(());
        }

        let entry = |row, col| self.entry(row, col);
        let mut edits = Edits::plan(update, self.b(), entry, self.nonzeros(), self.max_entries())?;
        self.count_update(edits.b.len(), edits.entries.len());
        self.activity.updates.new_entries +=
            edits.entries.iter().filter(|edit| !edit.slot).count() as u64;
        edits.retain_changes();

        // Each edit changes `‖b‖₂²` by `new² − old²`.
        let squares =
            edits.b.iter().map(|edit| (edit.value - edit.current) * (edit.value + edit.current));
        self.ledger.b_norm = (self.b_norm().powi(2) + squares.sum::<f64>()).max(0.0).sqrt();
        if !edits.entries.is_empty() {
            self.analysis = OnceLock::new();
        }

        if self.is_busy() {
            self.hide_current();
            self.backlog.add(&edits, &self.system);
        } else if self.is_settled() && edits.is_empty() {
            self.knowledge.carry_settlement(self.version());
        } else {
            self.commit(&edits);
        }
        Ok(())
    }

    /// Pads the system with the identity to `order` unknowns, if `update` is valid for the result. The
    /// caller must apply it next. O(nnz + n).
    ///
    /// # Errors
    /// Same as [`apply`](Self::apply).
    pub(crate) fn grow_for(
        &mut self,
        update: &Update,
        order: usize,
    ) -> Result<(), Vec<UpdateError>> {
        let old_order = self.order();
        let nonzeros = self.nonzeros() + order - old_order;
        let max_entries = self.max_entries();
        if nonzeros > max_entries {
            let error = EditError::TooManyEntries { max_entries };
            return Err(vec![UpdateError { field: UpdateField::Entries, index: 0, error }]);
        }

        // A dry run on the padded system, so that an invalid update changes nothing.
        let mut b = self.b().to_vec();
        b.resize(order, 0.0);
        let entry = |row: usize, col| {
            if row.max(col) < old_order {
                self.entry(row, col)
            } else {
                (row == col).then_some(1.0)
            }
        };
        Edits::plan(update, &b, entry, nonzeros, max_entries)?;

        self.catch_up();
        let requirements = self.begin_version();
        self.rebuild(order);
        self.start_attempt(Requirements { is_first: true, ..requirements });
        Ok(())
    }

    /// Rebuilds the storage with `order` unknowns, and discards all that refers to the old one.
    fn rebuild(&mut self, order: usize) {
        self.system.rebuild(order);
        self.discard_engines();
        self.background.cancel();
        self.proofs = ProofSchedule::default();
        self.analysis = OnceLock::new();
        self.knowledge.x_moves();
        self.knowledge.matrix_changed();
        self.selector.degrade(Deviation::Exhausted);
        self.ledger.counted_entries = self.system.nonzeros();
    }

    /// Counts the explicit zeros if `A` has grown enough since the last count. Returns whether there are
    /// so many that they should be freed.
    fn check_deleted_entries(&mut self) -> bool {
        let counted = self.ledger.counted_entries;
        if self.system.nonzeros() <= counted + counted / GROWTH_DIVISOR + MIN_GROWTH {
            return false;
        }
        let values = self.system.rows().values();
        self.ledger.counted_entries = values.len();
        values.iter().filter(|value| **value == 0.0).count() > values.len() / ZEROS_DIVISOR
    }

    /// Returns whether an update has to wait in the backlog.
    pub(super) fn is_busy(&self) -> bool {
        self.is_solving() && self.attempt.is_started
    }

    pub(super) fn count_update(&mut self, costs: usize, entries: usize) {
        self.ledger.version += 1;
        self.activity.updates.updates += 1;
        self.activity.updates.costs += costs as u64;
        self.activity.updates.entries += entries as u64;
    }

    /// Makes the current version the one to solve, if it is later than that.
    pub(super) fn catch_up(&mut self) {
        self.hide_current();
        let backlog = std::mem::take(&mut self.backlog);
        if let Some(values) = backlog.values() {
            return self.write_bulk(Some(values), backlog.b());
        }

        let edits = backlog.to_edits(&self.system);
        if self.is_settled() && edits.is_empty() {
            self.knowledge.carry_settlement(self.version());
            return;
        }

        let is_later_version = self.attempt.version != self.version();
        let would_fail_again = self.failure().is_some() && edits.is_empty();
        if is_later_version && !would_fail_again {
            self.commit(&edits);
        }
    }

    /// Writes `edits` to the system, and starts to solve the result.
    fn commit(&mut self, edits: &Edits) {
        let mut requirements = self.begin_version();
        let x = self.system.x();
        let of_b = edits.b.iter().map(|edit| (edit.position.row, edit.value - edit.current));
        let of_entries = (edits.entries.iter())
            .map(|edit| (edit.position.row, (edit.value - edit.current) * x[edit.position.col]));
        self.limit_residual(&mut requirements.goal, &Vec::from_iter(of_b.chain(of_entries)));

        let indices = self.system.write(edits);
        self.push.enqueue(edits.rows(), self.system.order());
        if !edits.entries.is_empty() {
            requirements.edited_entries += edits.entries.len();
            self.iterative.record_edits(edits, &indices, self.system.nonzeros());
            self.direct.record_edits(edits, self.system.nonzeros());
            self.matrix_changed(edits.entries.len(), self.deviation_after(edits));
            self.system.compact();
            if self.check_deleted_entries() {
                self.rebuild(self.order());
                requirements.is_first = true;
            }
        }

        if self.is_still_solved(&requirements) {
            self.start_attempt_at(Rung::Push, requirements);
            self.attempt.end = Some(Ok(()));
        } else {
            self.start_attempt(requirements);
        }
    }

    /// Returns whether `x` meets the tolerance after edits of `b`, and nothing more is asked.
    fn is_still_solved(&mut self, requirements: &Requirements) -> bool {
        let limit = self.options().tolerance * self.b_norm();
        let is_small = |row: &u32| self.system.r()[*row as usize].abs() <= limit;
        self.options().update_tolerance == 0.0
            && self.knowledge.origin() >= Origin::Solved
            && requirements.edited_entries == 0
            && self.push.waiting().iter().all(is_small)
            && self.system.judge(&requirements.goal, Scope::Local) == ResidualVerdict::Solved
    }

    /// Returns the current system without an overlay, and solves that version from now on.
    pub(crate) fn merged(&mut self) -> &LinearSystem {
        self.catch_up();
        self.system.merged()
    }

    /// Returns the rows of `A`. They are those of the current version after
    /// [`merged`](Self::merged).
    pub(crate) fn compressed_rows(&self) -> Rows<'_> {
        self.system.storage().compressed().rows()
    }

    /// Closes the last attempt, and returns the requirements of the next one before its edits. It inherits
    /// those of an unfinished one.
    pub(super) fn begin_version(&mut self) -> Requirements {
        self.finish_run();
        self.knowledge.begin_version();
        self.background.trust();
        match (&mut self.surrogate, &self.state) {
            (Some(surrogate), _) => surrogate.has_old_b = true,
            (None, State::Failed(_)) => self.selector.degrade(Deviation::Exhausted),
            (None, State::Solving | State::Settled) => {}
        }
        if self.is_solving() {
            return self.attempt.requirements;
        }
        let used =
            self.settlement().map_or(1.0, |last| last.residual_norm / last.residual_threshold);
        Requirements::new(Goal { headroom: 1.0 - used, ..self.settings.goal() })
    }

    /// Lowers the limit of `goal` for an update that makes these `changes` of residuals, each a
    /// row and an amount. If they are in several connected components, which may be in different
    /// units, the smallest part sets the limit.
    pub(super) fn limit_residual(&mut self, goal: &mut Goal, changes: &[(usize, f64)]) {
        if self.options().update_tolerance == 0.0 {
            return;
        }

        let mut parts = BTreeMap::<u32, ResidualChange>::new();
        for group in changes.chunk_by(|(row, _), (next_row, _)| row == next_row) {
            let (row, _) = group[0];
            // Finding the components can take a pass over `A`, which a single row does not need.
            let is_only_row = group.len() == changes.len();
            let root = if is_only_row { 0 } else { self.system.component(row) };
            let part = parts.entry(root).or_default();
            for (_, amount) in group.iter().filter(|(_, amount)| *amount != 0.0) {
                part.sum += amount.abs();
                part.noise += self.system.noise(row);
                part.count += 1.0;
            }
        }
        for part in parts.into_values() {
            self.limit_part(goal, part);
        }
    }

    /// Lowers the limit of `goal` for the `change` in one component.
    pub(super) fn limit_part(&self, goal: &mut Goal, change: ResidualChange) {
        let tolerance = self.options().update_tolerance;
        if tolerance > 0.0 && change.count > 0.0 {
            goal.update_limit = goal.update_limit.min(tolerance * change.sum / change.count);
            goal.is_near_floor |= tolerance * change.sum < NOISE_MARGIN * change.noise;
        }
    }

    /// Returns how far the selection may be off after the edits of entries, which are written already.
    fn deviation_after(&self, edits: &Edits) -> Deviation {
        let storage = self.system.storage();
        let get = |row, col| storage.get(row, col).unwrap_or(0.0);
        // A component that has come loose contains one end of an edited entry.
        let may_be_loose = |row: usize| {
            let mut sum = 0.0;
            let mut magnitude = 0.0;
            let mut count = 0;
            for (_, value) in storage.row(row) {
                sum += value;
                magnitude += value.abs();
                count += 1;
            }
            get(row, row) == 0.0 || floating::is_zero_sum(sum, magnitude, count)
        };

        let mut deviation = Deviation::Changed;
        for edit in &edits.entries {
            let EntryIndex { row, col } = edit.position;
            let flips_diagonal = row == col && edit.value * edit.current <= 0.0;
            let breaks_symmetry = self.selector.class().is_symmetric()
                && (edit.value - get(col, row)).abs() > SYMMETRY_ROUNDING * edit.value.abs();
            if flips_diagonal || breaks_symmetry {
                return Deviation::Unsuitable;
            }
            if deviation == Deviation::Changed
                && !self.system.has_proof()
                && (may_be_loose(row) || may_be_loose(col))
            {
                deviation = Deviation::MayBeSingular;
            }
        }
        deviation
    }

    pub(super) fn matrix_changed(&mut self, count: usize, deviation: Deviation) {
        let had_surrogate = self.surrogate.take().is_some();
        self.selector.degrade(if had_surrogate { Deviation::Exhausted } else { deviation });
        self.proofs.matrix_changed(count);
        self.knowledge.matrix_changed();
    }
}
