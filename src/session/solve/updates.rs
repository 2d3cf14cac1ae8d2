//! The admission of updates and agent reports: idempotency, merging, and the record for the log.

use weir_solver::Update;
use weir_solver::advanced::{Accepted, Diagnosis, SolverExt, Work};

use crate::ids::{SystemVersion, UpdateSource};
use crate::policy::cost_merge::CostAggregation;
use crate::policy::idempotence::{Acquaintance, Counted};
use crate::policy::reports::CostReport;
use crate::protocol::record::UpdateRecord;
use crate::runtime::moment::Moment;
use crate::runtime::stopwatch::Stopwatch;
use crate::session::solve::{CostVerdict, Solve, SourcedDelta};

impl Solve {
    /// Applies a batch of updates in order, and appends those that were accepted to `records`.
    pub(super) fn accept(
        &mut self,
        changes: Vec<SourcedDelta>,
        aggregation: CostAggregation,
        mut records: Option<&mut Vec<UpdateRecord>>,
        now: Moment,
        stopwatch: &mut Stopwatch,
    ) -> (Vec<CostVerdict>, Accepted) {
        if changes.is_empty() {
            return Default::default();
        }
        self.become_live();
        let edits: usize = changes.iter().map(SourcedDelta::edits).sum();
        let accept = |change| match self.accept_one(change, aggregation, now) {
            Ok(record) => {
                let system_version = record.version;
                if let Some(records) = &mut records {
                    records.push(record);
                }
                CostVerdict::Accepted { system_version }
            }
            Err(verdict) => verdict,
        };
        let verdicts = changes.into_iter().map(accept).collect();
        let accepted = self.solver.take_accepted();
        self.solver.replan();
        self.is_owed |= accepted.updates > 0;
        stopwatch.lap(Work { nonzeros: edits as u64, flops: 2 * edits as u64 });
        (verdicts, accepted)
    }

    /// Applies one update, unless it is a duplicate or invalid. In that case the error is its verdict.
    fn accept_one(
        &mut self,
        update: SourcedDelta,
        aggregation: CostAggregation,
        now: Moment,
    ) -> Result<UpdateRecord, CostVerdict> {
        let SourcedDelta { delta, report, source, reach: _ } = update;
        let delta = match &report {
            Some(report) => self.merge(report, aggregation)?,
            None => self.admit(&delta, source.as_ref(), now).map(|()| delta)?,
        };
        let version = self.solver.apply(&delta).map_err(|error| match error.diagnosis() {
            Diagnosis::Update(faults) if report.is_none() => CostVerdict::Refused(faults.clone()),
            _ => unreachable!("a live solver accepts every merged report: {error}"),
        })?;
        let version = SystemVersion(version);
        if let Some(source) = source.clone() {
            self.accepted.remember(source, Counted::of(&delta, version));
        }
        Ok(UpdateRecord { delta, report, source, version })
    }

    /// Checks that an update is new and edits no entry that agents report.
    fn admit(
        &mut self,
        delta: &Update,
        source: Option<&UpdateSource>,
        now: Moment,
    ) -> Result<(), CostVerdict> {
        let now = now.since(Moment::default());
        match source.map_or(Acquaintance::New, |source| self.accepted.recall(source, delta)) {
            Acquaintance::New => {
                if source.is_some_and(|source| !self.accepted.make_room(source, now)) {
                    return Err(CostVerdict::TooManyIds);
                }
                self.reports.check_update(delta).map_err(CostVerdict::Report)
            }
            Acquaintance::Accepted(system_version) => {
                Err(CostVerdict::Duplicate { system_version })
            }
            Acquaintance::NameTaken(system_version) => {
                Err(CostVerdict::NameTaken { system_version })
            }
            Acquaintance::TooOld(forgotten) => Err(CostVerdict::TooOld(forgotten)),
        }
    }

    /// Records an agent's report, and returns the update that merges it into `b`.
    fn merge(
        &mut self,
        report: &CostReport,
        aggregation: CostAggregation,
    ) -> Result<Update, CostVerdict> {
        let counted =
            self.reports.check(report, self.solver.order()).map_err(CostVerdict::Report)?;
        if let Some(system_version) = counted {
            return Err(CostVerdict::Duplicate { system_version });
        }
        let rows = self.reports.record(report, SystemVersion(self.solver.version() + 1));
        Ok(self.reports.merged(rows, aggregation))
    }
}
