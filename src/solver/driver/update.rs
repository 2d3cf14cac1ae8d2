//! Updates: their validation, their goal, and what they make out of date.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::{Attempt, Driver, Engine, Origin, SetupKind, State, Validity};
use crate::accuracy::Goal;
use crate::analysis::SYMMETRY_ROUNDING;
use crate::iterative::EntryEdit;
use crate::sparse::csr::{LinearSystem, Rows};
use crate::sparse::{floating, kernel};
use crate::system::{Edits, MAX_ENTRIES, Scope, Verdict};
use crate::types::options::Options;
use crate::types::update::{EditError, EntryIndex, Update, UpdateError, UpdateField};

/// A residual in working precision resolves a limit of this many rounding errors of its row.
const NOISE_MARGIN: f64 = 8.0;

/// Why a solver cannot start accepting updates to `A` and `b`: their values are too large or too
/// small, or `A` has too many entries.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum LiveStartError {
    /// The values are so large or so small that their squares could overflow or underflow.
    #[error("a live system requires magnitudes between 1e-100 and 1e100; rescale `A` and `b`")]
    Magnitude,
    #[error(transparent)]
    TooManyEntries(#[from] EditError),
}

/// Returns the number of entries that updates may grow the matrix to, at 84 bytes each.
pub(super) fn growth_limit(nonzeros: usize, options: &Options) -> usize {
    let by_memory = usize::try_from(options.max_memory_bytes / 84).unwrap_or(MAX_ENTRIES);
    by_memory.max(nonzeros).min(MAX_ENTRIES)
}

impl Driver {
    /// Checks whether the system can accept updates.
    pub fn check_live(&self) -> Result<(), LiveStartError> {
        match () {
            () if self.surrogate.as_ref().is_some_and(|it| it.is_scaled()) => {
                Err(LiveStartError::Magnitude)
            }
            () if self.nonzeros() > MAX_ENTRIES => {
                Err(EditError::TooManyEntries { max_entries: MAX_ENTRIES }.into())
            }
            () => Ok(()),
        }
    }

    /// Starts to accept updates. O(1), or O(nnz) with verification.
    pub fn go_live(&mut self) -> Result<(), LiveStartError> {
        if !self.is_live {
            self.check_live()?;
            self.hide_current();
            self.system.restore_redundancy();
            self.is_live = true;
        }
        Ok(())
    }

    pub fn max_entries(&self) -> usize {
        self.max_entries
    }

    /// Applies an update atomically. Each edit costs the length of its row.
    ///
    /// # Errors
    /// Returns the errors of the invalid edits. Nothing is changed in that case.
    pub fn apply(&mut self, update: &Update) -> Result<(), Vec<UpdateError>> {
        let capacity = (self.nonzeros(), self.max_entries);
        let mut edits = Edits::plan(update, self.b(), |row, col| self.entry(row, col), capacity)?;
        self.count_update(edits.b.len(), edits.entries.len());
        self.activity.updates.new_entries +=
            edits.entries.iter().filter(|it| !it.slot).count() as u64;
        edits.retain_changes();
        let squares = edits.b.iter().map(|it| (it.value - it.current) * (it.value + it.current));
        self.b_norm = (self.b_norm.powi(2) + squares.sum::<f64>()).max(0.0).sqrt();
        if !edits.entries.is_empty() {
            self.analysis = OnceLock::new();
        }
        match self.state {
            State::Solving(_) if self.attempt.is_started => {
                self.hide_current();
                self.backlog.add(&edits, &self.system);
            }
            State::Settled if edits.is_empty() => self.carry_settlement(),
            State::Solving(_) | State::Settled | State::Failed(_) => self.commit(&edits),
        }
        Ok(())
    }

    /// Pads the system with the identity to `order` unknowns, if `update` is valid for the result. The
    /// caller must apply it next. O(nnz + n).
    ///
    /// # Errors
    /// Same as [`apply`](Self::apply).
    pub fn grow_for(&mut self, update: &Update, order: usize) -> Result<(), Vec<UpdateError>> {
        let (old, mut b) = (self.order(), self.b().to_vec());
        let (nonzeros, max_entries) = (self.nonzeros() + order - old, self.max_entries);
        if nonzeros > max_entries {
            let error = EditError::TooManyEntries { max_entries };
            return Err(vec![UpdateError { field: UpdateField::Entries, index: 0, error }]);
        }
        b.resize(order, 0.0);
        let entry = |row: usize, col| match row.max(col) < old {
            true => self.entry(row, col),
            false => (row == col).then_some(1.0),
        };
        Edits::plan(update, &b, entry, (nonzeros, max_entries))?;
        self.catch_up();
        self.begin();
        self.rebuild(order);
        self.plan();
        Ok(())
    }

    /// Rebuilds the storage with `order` unknowns, and discards all that refers to the old one.
    fn rebuild(&mut self, order: usize) {
        self.system.rebuild(order);
        (self.method, self.factor, self.factor_log, self.surrogate) = (None, None, None, None);
        (self.push, self.costs, self.analysis, self.settlement) = Default::default();
        (self.origin, self.validity) = (Origin::Unsolved, Validity::Exhausted);
        self.job = self.job.map(|_| SetupKind::Obsolete);
        (self.counted_entries, self.attempt.is_first) = (self.system.nonzeros(), true);
    }

    /// Frees deleted entries once they are many. They are counted whenever `A` has grown by a quarter.
    fn free_deleted_entries(&mut self) {
        if self.system.nonzeros() > self.counted_entries + self.counted_entries / 4 + 64 {
            let values = self.system.rows().values();
            self.counted_entries = values.len();
            if values.iter().filter(|value| **value == 0.0).count() > values.len() / 8 {
                self.rebuild(self.order());
            }
        }
    }

    fn count_update(&mut self, costs: usize, entries: usize) {
        self.version += 1;
        self.activity.updates.updates += 1;
        self.activity.updates.costs += costs as u64;
        self.activity.updates.entries += entries as u64;
    }

    /// Extends the settlement to the current version, which has the same system.
    fn carry_settlement(&mut self) {
        self.settlement.iter_mut().for_each(|settlement| settlement.version = self.version);
    }

    /// Makes the current version the one to solve, if it is later than that.
    pub(super) fn catch_up(&mut self) {
        self.hide_current();
        let edits = std::mem::take(&mut self.backlog).to_edits(&self.system);
        match self.state {
            State::Settled if edits.is_empty() => self.carry_settlement(),
            _ if self.attempt.version == self.version => {}
            State::Failed(_) if edits.is_empty() => {}
            State::Solving(_) | State::Settled | State::Failed(_) => self.commit(&edits),
        }
    }

    /// Writes `edits` to the system, and prepares the solve of the result.
    fn commit(&mut self, edits: &Edits) {
        self.begin();
        let x = self.system.x();
        let b = edits.b.iter().map(|it| (it.position.row, it.value - it.current));
        let entries = edits.entries.iter();
        let entries =
            entries.map(|it| (it.position.row, (it.value - it.current) * x[it.position.col]));
        self.limit_residual(&Vec::from_iter(b.chain(entries)));
        let indices = self.system.write(edits);
        self.update_method(edits, indices);
        edits.rows().for_each(|row| self.push.enqueue(row, self.system.order()));
        self.attempt.is_bulk |= 2 * edits.b.len() > self.system.order();
        if !edits.entries.is_empty() {
            self.record_entries(edits);
            self.system.compact();
            self.free_deleted_entries();
        }
        self.plan();
        self.skip_negligible_edits();
    }

    /// Ends the version without moving `x` if that still meets the tolerance, and nothing more is
    /// asked.
    fn skip_negligible_edits(&mut self) {
        let limit = self.options.tolerance * self.b_norm;
        let is_small = |row: &u32| self.system.r()[*row as usize].abs() <= limit;
        if self.options.update_tolerance == 0.0
            && self.origin >= Origin::Solved
            && self.attempt.edited_entries == 0
            && self.push.waiting().iter().all(is_small)
            && self.system.judge(&self.attempt.goal, Scope::Local) == Verdict::Solved
        {
            self.enter(Engine::Push);
            self.attempt.end = Some(Ok(()));
        }
    }

    /// Replaces the values of `A` on the pattern of [`merged`](Self::merged), `b`, or both. They
    /// must be valid for a live system. O(nnz + n), or O(n) for `b` alone.
    pub fn overwrite(&mut self, values: Option<&[f64]>, b: Option<&[f64]>) {
        self.catch_up();
        self.count_update(b.map_or(0, <[f64]>::len), values.map_or(0, <[f64]>::len));
        self.begin();
        let changes = self.system.residual_changes(values, b);
        match self.system.is_connected() {
            true => self.limit_part(self.system.total_change(&changes)),
            false => self.limit_residual(&Vec::from_iter(changes.into_iter().enumerate())),
        }
        self.system.overwrite(values, b);
        self.b_norm = kernel::norm2(self.system.storage().b());
        (self.origin, self.attempt.is_bulk) = (Origin::Unsolved, true);
        if let Some(values) = values {
            self.system.restore_redundancy();
            self.matrix_changed(values.len(), Validity::Unsuitable);
            (self.analysis, self.factor_log) = (OnceLock::new(), None);
            self.method.take_if(|it| it.as_single().is_some());
        }
        self.plan();
    }

    /// Returns the current system without an overlay, and solves that version from now on.
    pub fn merged(&mut self) -> &LinearSystem {
        self.catch_up();
        self.system.merged()
    }

    /// Returns the rows of `A`. They are those of the current version after
    /// [`merged`](Self::merged).
    pub fn compressed_rows(&self) -> Rows<'_> {
        self.system.storage().compressed().rows()
    }

    /// Starts the attempt for the current version. It inherits the goal of an unfinished one.
    pub(super) fn begin(&mut self) {
        self.finish_run();
        let mut goal = Goal::new(self.options.tolerance, self.role.aim().unwrap_or(1.0));
        goal.headroom =
            self.settlement.map_or(0.0, |it| 1.0 - it.residual_norm / it.residual_threshold);
        let fresh = Attempt::new(self.version, goal, self.iterations);
        self.attempt = match self.state {
            State::Solving(_) => {
                let Attempt { goal, is_first, edited_entries, is_bulk, .. } = self.attempt;
                Attempt { goal, is_first, edited_entries, is_bulk, ..fresh }
            }
            State::Settled => fresh,
            State::Failed(_) => {
                self.validity =
                    if self.surrogate.is_some() { self.validity } else { Validity::Exhausted };
                fresh
            }
        };
        (self.accuracy, self.singularity, self.has_lost_job) = Default::default();
        self.surrogate.iter_mut().for_each(|surrogate| surrogate.has_old_b = true);
    }

    /// Lowers the limit of the goal for an update that makes these `changes` of residuals, each a
    /// row and an amount. If they are in several connected components, which may be in different
    /// units, the smallest part sets the limit.
    fn limit_residual(&mut self, changes: &[(usize, f64)]) {
        if self.options.update_tolerance == 0.0 {
            return;
        }
        let mut parts = BTreeMap::<u32, [f64; 3]>::new();
        for group in changes.chunk_by(|a, b| a.0 == b.0) {
            let (row, amounts) = (group[0].0, group.iter().map(|it| it.1.abs()));
            let root = if group.len() == changes.len() { 0 } else { self.system.component(row) };
            let (part, noise) = (parts.entry(root).or_default(), self.system.noise(row));
            let add = |it: [f64; 3], amount| [it[0] + amount, it[1] + noise, it[2] + 1.0];
            *part = amounts.filter(|it| *it != 0.0).fold(*part, add);
        }
        parts.into_values().for_each(|part| self.limit_part(part));
    }

    /// Lowers the limit for `count` changes in one component, with this sum and these rounding errors.
    fn limit_part(&mut self, [sum, noise, count]: [f64; 3]) {
        let (goal, tolerance) = (&mut self.attempt.goal, self.options.update_tolerance);
        if tolerance > 0.0 && count > 0.0 {
            goal.update_limit = goal.update_limit.min(tolerance * sum / count);
            goal.is_near_floor |= tolerance * sum < NOISE_MARGIN * noise;
        }
    }

    /// Applies `edits` to the method's copy of `A` if it has one, or discards the method.
    fn update_method(&mut self, edits: &Edits, indices: Vec<usize>) {
        let edits = edits.entries.iter().zip(&indices).map(|(it, &index)| {
            let EntryIndex { row, col } = it.position;
            EntryEdit { row, col, index, old: it.current, value: it.value }
        });
        self.method.take_if(|it| it.as_single().is_some_and(|it| !it.apply(edits)));
    }

    /// Records what the edits of entries, which are written already, have made out of date.
    fn record_entries(&mut self, edits: &Edits) {
        let (storage, mut validity) = (self.system.storage(), Validity::Changed);
        let (has_proof, get) =
            (self.system.has_proof(), |row, col| storage.get(row, col).unwrap_or(0.0));
        // A component that has come loose contains one end of an edited entry.
        let may_be_loose = |row: usize| {
            let add = |(sum, size, count), (_, a): (u32, f64)| (sum + a, size + a.abs(), count + 1);
            let (sum, size, count) = storage.row(row).fold((0.0, 0.0, 0), add);
            get(row, row) == 0.0 || floating::is_zero_sum(sum, size, count)
        };
        for edit in &edits.entries {
            let (EntryIndex { row, col }, value) = (edit.position, edit.value);
            let is_asymmetric = || (value - get(col, row)).abs() > SYMMETRY_ROUNDING * value.abs();
            if row == col && value * edit.current <= 0.0
                || self.choice.is_symmetric() && is_asymmetric()
            {
                validity = Validity::Unsuitable;
            } else if validity == Validity::Changed
                && !has_proof
                && (may_be_loose(row) || may_be_loose(col))
            {
                validity = Validity::MayBeSingular;
            }
            if let Some(log) = &mut self.factor_log {
                log.entry((row as u32, col as u32)).or_insert(edit.current);
            }
        }
        self.factor_log.take_if(|log| log.len() > 64 + self.system.nonzeros() / 8);
        self.matrix_changed(edits.entries.len(), validity);
    }

    fn matrix_changed(&mut self, count: usize, validity: Validity) {
        let has_surrogate = self.surrogate.take().is_some();
        self.validity =
            self.validity.max(if has_surrogate { Validity::Exhausted } else { validity });
        self.attempt.edited_entries += count;
        self.costs.entries_changed(count as u64, self.system.nonzeros() as u64);
    }
}
