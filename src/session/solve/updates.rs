//! The admission of updates, agent reports and replacements: idempotency, merging, and the record
//! for the log.

use std::borrow::Cow;

use weir_solver::advanced::{Diagnosis, SolverExt, UpdateStats, Work};
use weir_solver::{NetworkEdits, Update};

use crate::ids::{SystemVersion, UpdateSource};
use crate::policy::cost_merge::CostAggregation;
use crate::policy::idempotency::{AppliedUpdate, Content, KeyStatus};
use crate::policy::reports::CostReport;
use crate::protocol::record::UpdateRecord;
use crate::runtime::moment::Moment;
use crate::runtime::stopwatch::Stopwatch;
use crate::session::solve::{Solve, SourcedUpdate, UpdateVerdict};

/// The outcome of the updates in one quantum.
#[derive(Default)]
pub(super) struct AppliedBatch {
    pub verdicts: Vec<UpdateVerdict>,
    pub accepted: UpdateStats,
    pub is_replaced: bool,
}

impl Solve {
    /// Applies a batch of updates in order, and appends those that were accepted to `records`. A
    /// replacement has no record; it is persisted as a checkpoint.
    pub(super) fn apply_updates(
        &mut self,
        updates: Vec<SourcedUpdate>,
        aggregation: CostAggregation,
        mut records: Option<&mut Vec<UpdateRecord>>,
        now: Moment,
        stopwatch: &mut Stopwatch,
    ) -> AppliedBatch {
        if updates.is_empty() {
            return AppliedBatch::default();
        }
        let edits: usize = updates.iter().map(SourcedUpdate::edits).sum();
        let mut work = Work { nonzeros: edits as u64, flops: 2 * edits as u64 };
        let mut is_replaced = false;
        let apply_one = |mut update: SourcedUpdate| {
            let result = match update.replacement.take() {
                Some(replacement) => {
                    work += replacement.work();
                    self.replace(*replacement, update.source, now).inspect(|_| is_replaced = true)
                }
                None => self.apply_update(update, aggregation, now).map(|record| {
                    let version = record.version;
                    if let Some(records) = &mut records {
                        records.push(record);
                    }
                    version
                }),
            };
            result.map_or_else(
                |verdict| verdict,
                |system_version| UpdateVerdict::Accepted { system_version },
            )
        };
        let verdicts = updates.into_iter().map(apply_one).collect();
        self.record_stored_size();
        let accepted = std::mem::take(&mut self.solver.activity().updates);
        self.has_unpublished_state |= accepted.updates > 0;
        stopwatch.lap(work);
        AppliedBatch { verdicts, accepted, is_replaced }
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
