//! The admission of updates, agent reports and replacements: idempotency, merging, and the record
//! for the log.

use std::borrow::Cow;

use weir_solver::advanced::{Diagnosis, NoSuggestions, SolverExt, UpdateStats, Work};
use weir_solver::{NetworkEdits, Update};

use crate::ids::{SystemVersion, UpdateSource};
use crate::policy::cost_merge::CostAggregation;
use crate::policy::idempotency::{AppliedUpdate, Content, KeyStatus};
use crate::policy::reports::CostReport;
use crate::policy::scheduling::{Lane, QuantumBudget};
use crate::protocol::record::UpdateRecord;
use crate::runtime::moment::Moment;
use crate::runtime::stopwatch::Stopwatch;
use crate::session::solve::{QuantumInput, Report, Solve, SourcedUpdate, UpdateVerdict};

/// The progress of a quantum's updates. If they take longer than its time slice, the solve returns to
/// the queue of the workers with them. To the session, all slices are one quantum, so that a batch
/// is still acknowledged and persisted as a whole.
pub(super) struct UpdateBatch {
    remaining: std::vec::IntoIter<SourcedUpdate>,
    pub input: QuantumInput,
    /// The lane of the solve before the updates, and that of the worker.
    pub lanes: (Lane, Lane),
    pub reports: Vec<Report>,
    pub verdicts: Vec<UpdateVerdict>,
    /// The accepted updates, if requested. A replacement is persisted as a checkpoint instead.
    pub records: Vec<UpdateRecord>,
    pub accepted: UpdateStats,
    pub is_replaced: bool,
    has_suggested: bool,
}

impl UpdateBatch {
    pub fn new(mut input: QuantumInput, lanes: (Lane, Lane)) -> Self {
        let remaining = std::mem::take(&mut input.updates).into_iter();
        let (reports, verdicts, records, accepted, is_replaced, has_suggested) = Default::default();
        Self {
            remaining,
            input,
            lanes,
            reports,
            verdicts,
            records,
            accepted,
            is_replaced,
            has_suggested,
        }
    }
}

impl Solve {
    /// Applies updates in order, at least one, and returns `false` if `budget` ends before they do.
    pub(super) fn apply_updates(
        &mut self,
        batch: &mut UpdateBatch,
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
    ) -> bool {
        let QuantumInput { now, aggregation, recording, .. } = batch.input;
        while let Some(mut update) = batch.remaining.next() {
            let _guard = batch.has_suggested.then(NoSuggestions::begin);
            let edits = update.edits() as u64;
            let mut work = Work { nonzeros: edits, flops: 2 * edits };
            let result = match update.replacement.take() {
                Some(replacement) => {
                    work += replacement.work();
                    self.replace(*replacement, update.source, now)
                        .inspect(|_| batch.is_replaced = true)
                }
                None => self.apply_update(update, aggregation, now).map(|record| {
                    let version = record.version;
                    batch.records.extend(recording.updates.then_some(record));
                    version
                }),
            };
            batch.has_suggested |=
                matches!(&result, Err(UpdateVerdict::Network(it)) if it.is_unknown_name);
            batch.verdicts.push(result.map_or_else(
                |verdict| verdict,
                |system_version| UpdateVerdict::Accepted { system_version },
            ));
            stopwatch.lap(work);
            if batch.remaining.len() > 0 && budget.is_exhausted(stopwatch.elapsed(), false) {
                return false;
            }
        }
        if !batch.verdicts.is_empty() {
            self.record_stored_size();
            batch.accepted = std::mem::take(&mut self.solver.activity().updates);
            self.has_unpublished_state |= batch.accepted.updates > 0;
        }
        true
    }

    /// Applies one update or agent report and returns its record for the log. If it is a duplicate
    /// or is rejected, the error is its verdict.
    fn apply_update(
        &mut self,
        sourced: SourcedUpdate,
        aggregation: CostAggregation,
        now: Moment,
    ) -> Result<UpdateRecord, UpdateVerdict> {
        self.go_live();
        let SourcedUpdate { update, report, source, .. } = sourced;
        // A merged report is valid by itself, but the offsets of edges can take it out of range.
        let has_edges = self.solver.network().is_some_and(|network| network.has_edges());
        let earlier_reports = (report.is_some() && has_edges).then(|| self.reports.clone());
        let update = match &report {
            Some(report) => self.merge_report(report, aggregation)?,
            None => {
                self.check_key(&update, source.as_ref(), now)?;
                let indexed = match self.solver.network() {
                    Some(network) => network.resolve_labels(&update),
                    None => Ok(Cow::Borrowed(&update)),
                };
                let indexed = indexed.map_err(|error| UpdateVerdict::Network(Box::new(error)))?;
                self.reports.check_update(&indexed).map_err(UpdateVerdict::Report)?;
                let output_bytes = update.network_edits().map_or(0, NetworkEdits::output_bytes);
                self.reserve_for_update(&indexed, output_bytes)?;
                update
            }
        };
        let (version, translated) = match self.solver.apply_and_translate(&update) {
            Ok((version, Cow::Owned(plain))) => (SystemVersion(version), Some(plain)),
            Ok((version, Cow::Borrowed(_))) => (SystemVersion(version), None),
            Err(error) => {
                if let Some(reports) = earlier_reports {
                    self.reports = reports;
                }
                return Err(match error.diagnosis() {
                    Diagnosis::Update(errors) => UpdateVerdict::Rejected(errors.clone()),
                    Diagnosis::Network(error) => UpdateVerdict::Network(Box::new(error.clone())),
                    _ => unreachable!("a live solver rejects only invalid updates: {error}"),
                });
            }
        };
        if let Some(source) = source.clone() {
            self.accepted.insert(source, AppliedUpdate::new(&update, version));
        }
        Ok(UpdateRecord { delta: update, translated, report, source, version })
    }

    /// Checks that an update has not been applied before, and reserves capacity for its idempotency
    /// key.
    pub(super) fn check_key(
        &mut self,
        update: &impl Content,
        source: Option<&UpdateSource>,
        now: Moment,
    ) -> Result<(), UpdateVerdict> {
        let now = now.since(Moment::default());
        match source.map_or(KeyStatus::New, |source| self.accepted.lookup(source, update)) {
            KeyStatus::New => {
                let Some(source) = source else { return Ok(()) };
                self.reserve_for_history()?;
                if !self.accepted.try_reserve(source, now) {
                    return Err(UpdateVerdict::TooManyIds);
                }
                Ok(())
            }
            KeyStatus::Duplicate(system_version) => {
                Err(UpdateVerdict::Duplicate { system_version })
            }
            KeyStatus::Conflict(system_version) => {
                Err(UpdateVerdict::KeyConflict { system_version })
            }
            KeyStatus::TooOld(watermark) => Err(UpdateVerdict::TooOld(watermark)),
        }
    }

    /// Records an agent's report, and returns the update that merges it into `b`.
    fn merge_report(
        &mut self,
        report: &CostReport,
        aggregation: CostAggregation,
    ) -> Result<Update, UpdateVerdict> {
        let applied_version =
            self.reports.check(report, self.solver.order()).map_err(UpdateVerdict::Report)?;
        if let Some(system_version) = applied_version {
            return Err(UpdateVerdict::Duplicate { system_version });
        }
        self.reserve_for_history()?;
        let rows = self.reports.record(report, SystemVersion(self.solver.version() + 1));
        Ok(self.reports.merged(rows, aggregation))
    }
}
