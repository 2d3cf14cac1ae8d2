//! The admission of updates and agent reports: idempotency, merging, and the record for the log.

use weir_solver::Update;
use weir_solver::advanced::{Diagnosis, SolverExt, UpdateStats, Work};

use crate::ids::{SystemVersion, UpdateSource};
use crate::policy::cost_merge::CostAggregation;
use crate::policy::idempotency::{AppliedUpdate, KeyStatus};
use crate::policy::reports::CostReport;
use crate::protocol::record::UpdateRecord;
use crate::runtime::moment::Moment;
use crate::runtime::stopwatch::Stopwatch;
use crate::session::solve::{Solve, SourcedUpdate, UpdateVerdict};

impl Solve {
    /// Applies a batch of updates in order, and appends those that were accepted to `records`.
    pub(super) fn apply_updates(
        &mut self,
        updates: Vec<SourcedUpdate>,
        aggregation: CostAggregation,
        mut records: Option<&mut Vec<UpdateRecord>>,
        now: Moment,
        stopwatch: &mut Stopwatch,
    ) -> (Vec<UpdateVerdict>, UpdateStats) {
        if updates.is_empty() {
            return Default::default();
        }
        self.go_live();
        let edits: usize = updates.iter().map(SourcedUpdate::edits).sum();
        let apply_one = |update| match self.apply_update(update, aggregation, now) {
            Ok(record) => {
                let system_version = record.version;
                if let Some(records) = &mut records {
                    records.push(record);
                }
                UpdateVerdict::Accepted { system_version }
            }
            Err(verdict) => verdict,
        };
        let verdicts = updates.into_iter().map(apply_one).collect();
        let accepted = self.solver.take_update_stats();
        self.solver.replan();
        self.has_unpublished_state |= accepted.updates > 0;
        stopwatch.lap(Work { nonzeros: edits as u64, flops: 2 * edits as u64 });
        (verdicts, accepted)
    }

    /// Applies one update or agent report and returns its record for the log. If it is a duplicate
    /// or is rejected, the error is its verdict.
    fn apply_update(
        &mut self,
        sourced: SourcedUpdate,
        aggregation: CostAggregation,
        now: Moment,
    ) -> Result<UpdateRecord, UpdateVerdict> {
        let SourcedUpdate { update, report, source, propagation: _ } = sourced;
        let update = match &report {
            Some(report) => self.merge_report(report, aggregation)?,
            None => self.admit(&update, source.as_ref(), now).map(|()| update)?,
        };
        let version = self.solver.apply(&update).map_err(|error| match error.diagnosis() {
            Diagnosis::Update(errors) if report.is_none() => {
                UpdateVerdict::Rejected(errors.clone())
            }
            _ => unreachable!("a live solver accepts every merged report: {error}"),
        })?;
        let version = SystemVersion(version);
        if let Some(source) = source.clone() {
            self.accepted.insert(source, AppliedUpdate::new(&update, version));
        }
        Ok(UpdateRecord { delta: update, report, source, version })
    }

    /// Checks that an update has not been applied before and edits no entry of `b` that agents
    /// report. Also reserves capacity for its idempotency key.
    fn admit(
        &mut self,
        update: &Update,
        source: Option<&UpdateSource>,
        now: Moment,
    ) -> Result<(), UpdateVerdict> {
        let now = now.since(Moment::default());
        match source.map_or(KeyStatus::New, |source| self.accepted.lookup(source, update)) {
            KeyStatus::New => {
                if source.is_some_and(|source| !self.accepted.try_reserve(source, now)) {
                    return Err(UpdateVerdict::TooManyIds);
                }
                self.reports.check_update(update).map_err(UpdateVerdict::Report)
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
        let rows = self.reports.record(report, SystemVersion(self.solver.version() + 1));
        Ok(self.reports.merged(rows, aggregation))
    }
}
