//! Decides before an update is applied whether its session has the memory for it.
//!
//! An upper bound on what the update adds is known in O(1), and while memory is plentiful it is simply
//! reserved. Otherwise the growth is counted, so that an update that adds nothing always passes. A
//! replay does not repeat the check.

use std::collections::BTreeSet;

use weir_policy::admission::Overload;
use weir_policy::idempotency::{KeyStatus, key_bytes};
use weir_policy::ids::{UpdateKey, UpdateSource};
use weir_policy::reports::ReportVolume;
use weir_policy::session_size::{Claim, SessionSize};
use weir_solver::advanced::{ByteSize, OutputEdit, RoundingErrors, SolverExt};
use weir_solver::{Change, NetworkEdits, NetworkError, NetworkField, Update};

use crate::solve::memory::{Shortage, UNCONDITIONAL_BYTES};
use crate::solve::{AgentRules, Solve, SourcedUpdate, UpdateContent, UpdateVerdict};

impl Solve {
    /// Reserves the memory for what `update` adds to the session.
    pub(super) fn admit_update(
        &mut self,
        update: &mut SourcedUpdate,
        agents: AgentRules,
    ) -> Result<(), Shortage> {
        let denial = self.memory.take_denial();
        let key = SessionSize::of_keys(update.source.as_ref().map_or(0, key_bytes));
        let upper_bound = self.max_growth(&update.content);
        let claim = if upper_bound.is_zero() { Claim::Key } else { Claim::UpperBound };
        let total = upper_bound + key;
        if total.is_zero() || self.memory.try_grow(total, claim) || self.is_void(update, agents) {
            return Ok(());
        }

        let growth = self.growth(&update.content);
        if !growth.is_zero() {
            return self.reserve_growth(growth + key, Claim::Data, denial);
        }
        let source = update.source.as_ref().filter(|_| !self.shrinks(&update.content));
        source.map_or(Ok(()), |source| self.admit_key(source, denial))
    }

    /// Makes room for the key of an update that adds nothing else.
    fn admit_key(
        &mut self,
        source: &UpdateSource,
        denial: Option<Overload>,
    ) -> Result<(), Shortage> {
        let table_bytes = self.accepted.memory_bytes();
        if table_bytes < UNCONDITIONAL_BYTES {
            return Ok(());
        }
        let key = SessionSize::of_keys(key_bytes(source));
        let result = self.reserve_growth(key, Claim::Key, denial);

        // A retry of a forgotten sequence number is rejected, but one of a forgotten ID could be
        // applied twice.
        if let (Err(Shortage::Refused(_)), UpdateKey::Sequence(_)) = (&result, &source.key) {
            self.outdates_log |= self.accepted.forget_older_sequences();
            if self.accepted.memory_bytes() < table_bytes {
                return Ok(());
            }
        }
        result
    }

    /// Returns whether `update` is a duplicate or has a key or report that is invalid. Its sender
    /// must learn that: a retry of an applied update must not be reported as rejected.
    fn is_void(&self, update: &mut SourcedUpdate, agents: AgentRules) -> bool {
        let status = match (&mut update.content, &update.source) {
            (UpdateContent::Report(report), _) => {
                return self.check_report(&mut report.clone(), agents).is_err();
            }
            (UpdateContent::Edits(edits), Some(source)) => self.accepted.lookup(source, &**edits),
            (UpdateContent::Replacement(replacement), Some(source)) => {
                self.accepted.lookup(source, &replacement.content())
            }
            (UpdateContent::Edits(_) | UpdateContent::Replacement(_), None) => KeyStatus::New,
        };
        status != KeyStatus::New
    }

    /// Returns the most that `content` can add, without looking at the system.
    fn max_growth(&self, content: &UpdateContent) -> SessionSize {
        match content {
            UpdateContent::Edits(update) => {
                let entries = if update.edits_matrix() { update.len() } else { 0 };
                SessionSize::of_matrix(0, entries)
                    + rounding_errors(entries)
                    + self.network_additions(update)
            }
            UpdateContent::Report(report) => {
                SessionSize::of_reports(ReportVolume::upper_bound(report))
            }
            UpdateContent::Replacement(replacement) => replacement.size(),
        }
    }

    /// Returns what `content` adds, less what it replaces.
    fn growth(&self, content: &UpdateContent) -> SessionSize {
        match content {
            UpdateContent::Edits(update) => {
                let entries = SessionSize::of_matrix(0, self.count_new_entries(update));
                let errors = rounding_errors(self.solver.count_new_rounding_errors(update));
                let added = entries + errors + self.network_additions(update);
                added.saturating_sub(self.replaced_outputs(update))
            }
            UpdateContent::Report(report) => SessionSize::of_reports(self.reports.growth(report)),
            UpdateContent::Replacement(replacement) => {
                replacement.size().saturating_sub(self.replaceable_size())
            }
        }
    }

    /// Returns whether `content`, which adds nothing, removes something.
    fn shrinks(&self, content: &UpdateContent) -> bool {
        match content {
            UpdateContent::Edits(update) => update.network_edits().is_some_and(|edits| {
                !edits.removed_nodes().is_empty()
                    || !edits.structure.remove_edges.is_empty()
                    || !edits.inputs.remove.is_empty()
            }),
            UpdateContent::Report(report) => report.withdraws,
            UpdateContent::Replacement(replacement) => {
                replacement.size() != self.replaceable_size()
            }
        }
    }

    /// Returns the size of what a replacement discards: the system, and the values reported for it.
    fn replaceable_size(&self) -> SessionSize {
        self.system_size() + SessionSize::of_reports(self.reports.value_volume())
    }

    /// Returns the size of the nodes, edges, inputs and outputs that `update` adds.
    fn network_additions(&self, update: &Update) -> SessionSize {
        update.network_edits().map_or_else(SessionSize::default, |edits| {
            SessionSize::of_network_edits(edits, self.new_positions(edits))
                + SessionSize::of_reports(self.reports.growth_by_edits(&edits.inputs))
        })
    }

    /// Returns the number of unknowns that the system gains by `edits`.
    pub(super) fn new_positions(&self, edits: &NetworkEdits) -> usize {
        self.solver.network().map_or(0, |network| network.growth(edits.added_nodes().len()))
    }

    /// Returns the size of the outputs that `update` replaces. O(network) if there are any.
    fn replaced_outputs(&self, update: &Update) -> SessionSize {
        let mut edits = update.network_edits().into_iter().flat_map(|edits| &edits.outputs);
        let replaces = edits.any(|edit| matches!(edit, OutputEdit::Replace(_)));
        let Some(network) = self.solver.network().filter(|_| replaces) else {
            return SessionSize::default();
        };
        let outputs = vec![OutputEdit::Replace(network.definition().outputs)];
        SessionSize::of_network_edits(&NetworkEdits { outputs, ..NetworkEdits::default() }, 0)
    }

    /// Counts the entries of `A` that are 0, and that the edits of `update` change.
    pub(super) fn count_new_entries(&self, update: &Update) -> usize {
        if !update.edits_matrix() {
            return 0;
        }
        let order = self.solver.order();
        let adds_nodes =
            update.network_edits().is_some_and(|edits| !edits.added_nodes().is_empty());
        let indexed = self.solver.network().map(|network| network.index_edits(update));

        let mut added = BTreeSet::new();
        let mut at_new_nodes = 0;
        for edit in indexed.as_deref().unwrap_or(update).entries().iter() {
            let row = edit.position.row;
            let col = edit.position.col;
            match edit.change {
                Change::Set(0.0) | Change::Add(0.0) => {}
                _ if row.max(col) >= order => at_new_nodes += usize::from(adds_nodes),
                _ => {
                    added.extend((self.solver.matrix_entry(row, col) == 0.0).then_some((row, col)))
                }
            }
        }
        added.len() + at_new_nodes
    }
}

/// Returns the size of the rounding errors of `count` entries of `A`.
fn rounding_errors(count: usize) -> SessionSize {
    SessionSize::of_rounding_errors(RoundingErrors::ENTRY_BYTES * count as u64)
}

/// Returns the verdict on an `update` that does not fit. A client's additions to a network are
/// invalid if no retry could succeed.
pub(super) fn rejection(update: &SourcedUpdate, overload: Overload) -> UpdateVerdict {
    let network_edits = update.content.as_edits().and_then(Update::network_edits);
    let additions = network_edits.filter(|edits| edits.added_bytes() > 0 && !update.is_from_feed);
    match (overload, additions) {
        (Overload::Quota(error), _) => UpdateVerdict::OverQuota(error),
        (
            Overload::Memory { needed_bytes, limit_bytes, .. }
            | Overload::Backup { needed_bytes, limit_bytes },
            Some(edits),
        ) if overload.is_permanent() => {
            let adds_nodes = !edits.added_nodes().is_empty();
            let field = if adds_nodes { NetworkField::AddNodes } else { NetworkField::Edges };
            let expected = format!("a system within the memory limit of {}", ByteSize(limit_bytes));
            let found = format!("one that needs {}", ByteSize(needed_bytes));
            UpdateVerdict::Network(NetworkError::new(expected, found).at(field, 0).into())
        }
        _ => UpdateVerdict::OutOfMemory(overload),
    }
}
