//! The admission of updates, agent reports and replacements: idempotency, merging, and the record
//! for the log.

use std::borrow::Cow;
use std::sync::Arc;

use weir_policy::admission::Overload;
use weir_policy::history::Retention;
use weir_policy::idempotency::{Content, KeyStatus};
use weir_policy::ids::UpdateSource;
use weir_policy::reports::CostReport;
use weir_policy::reports::membership::AgentState;
use weir_policy::scheduling::QuantumBudget;
use weir_protocol::history::Provenance;
use weir_protocol::storage::record::UpdateRecord;
use weir_protocol::stream::frame::AgentChanged;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::moment::Moment;
use weir_runtime::stopwatch::Stopwatch;
use weir_solver::advanced::{
    Applied, Diagnosis, LimitChange, NoSuggestions, SolverExt, UpdateStats, Work,
};
use weir_solver::{NetworkEdits, Update};

use crate::solve::growth::rejection;
use crate::solve::memory::Shortage;
use crate::solve::monitor::NewVersion;
use crate::solve::replacement::ANALYSIS_PASSES;
use crate::solve::sourced_update::sender_name;
use crate::solve::{
    AgentRules, Lanes, QuantumInput, Report, Solve, SourcedUpdate, UpdateContent, UpdateVerdict,
};

/// The progress of a quantum's updates. If they take longer than its time slice, the solve returns to
/// the queue of the workers with them. To the session, all slices are one quantum, so that a batch
/// is still acknowledged and persisted as a whole.
pub(super) struct UpdateBatch {
    remaining: std::vec::IntoIter<SourcedUpdate>,
    pub input: QuantumInput,
    pub lanes: Lanes,
    pub reports: Vec<Report>,
    pub verdicts: Vec<UpdateVerdict>,
    pub postponed: Vec<SourcedUpdate>,
    /// The accepted updates, if requested. A replacement is persisted as a checkpoint instead.
    pub records: Vec<UpdateRecord>,
    pub accepted: UpdateStats,
    pub agent_reports: u64,
    pub is_replaced: bool,
    pub replaced_by: Option<Provenance>,
    /// The positions that have gained or lost their node.
    pub nodes: Vec<u32>,
    pub has_grown: bool,
    /// Whether an update had an unknown name. The errors of later ones suggest no similar names.
    has_suggested: bool,
    /// Why an update from a feed must be sent again later. So must the feed's updates after it.
    feed_deferral: Option<Overload>,
}

/// When a client's edits have reached the session.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    pub now: Moment,
    pub wall_time: Timestamp,
}

/// An update that has been applied.
pub(crate) struct Committed {
    record: UpdateRecord,
    /// The positions whose nodes it has changed.
    nodes: Vec<u32>,
    limits: Vec<LimitChange>,
    /// The number of its values that were skipped, because there are newer ones.
    superseded: usize,
}

impl UpdateBatch {
    pub(super) fn new(mut input: QuantumInput, lanes: Lanes) -> Self {
        let remaining = std::mem::take(&mut input.updates).into_iter();
        Self {
            remaining,
            input,
            lanes,
            reports: vec![],
            verdicts: vec![],
            postponed: vec![],
            records: vec![],
            accepted: UpdateStats::default(),
            agent_reports: 0,
            is_replaced: false,
            replaced_by: None,
            nodes: vec![],
            has_grown: false,
            has_suggested: false,
            feed_deferral: None,
        }
    }

    /// Returns the verdict on an `update` that does not fit.
    fn refuse(&mut self, update: &SourcedUpdate, overload: Overload) -> UpdateVerdict {
        if update.is_from_feed && !overload.is_permanent() {
            self.feed_deferral = Some(overload);
        }
        rejection(update, overload)
    }
}

impl Solve {
    /// Applies updates in order, or postpones those that must wait for a check. Returns `false` if
    /// `budget` ends before they do, or if the next one must wait for memory.
    pub(super) fn apply_updates(
        &mut self,
        batch: &mut UpdateBatch,
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
    ) -> bool {
        while let Some(next) = batch.remaining.as_mut_slice().first_mut() {
            let _guard = batch.has_suggested.then(NoSuggestions::begin);
            let admitted = match batch.feed_deferral.filter(|_| next.is_from_feed) {
                Some(overload) => Err(Shortage::Refused(overload)),
                None => self.admit_update(next, batch.input.agents),
            };
            let refusal = match admitted {
                Ok(()) => None,
                Err(Shortage::Refused(overload)) => Some(overload),
                Err(Shortage::Undecided) => return false,
            };

            let update = batch.remaining.next().expect("the loop has just seen it");
            let edits = update.edits() as u64;
            let mut work = Work { nonzeros: edits, flops: 2 * edits };
            let result = match refusal {
                None => self.apply_update(update, batch, &mut work),
                Some(overload) => Err(batch.refuse(&update, overload)),
            };

            batch.has_suggested |=
                matches!(&result, Err(UpdateVerdict::Network(error)) if error.is_unknown_name);
            let (Ok(verdict) | Err(verdict)) = result;
            batch.verdicts.push(verdict);

            stopwatch.lap(work);
            if batch.remaining.len() == 0 {
                break;
            }

            if self.awaits_check() {
                let may_continue = !batch.is_replaced
                    && self.check_between_updates(
                        batch.lanes,
                        budget,
                        stopwatch,
                        &mut batch.reports,
                    );
                if !may_continue {
                    batch.postponed.extend(&mut batch.remaining);
                }
            } else if budget.is_exhausted(stopwatch.elapsed(), false) {
                return false;
            }
        }

        if !batch.verdicts.is_empty() {
            self.record_stored_size();
            self.measure_size();
            batch.accepted = std::mem::take(&mut self.solver.activity().updates);
            self.has_unpublished_state |= batch.accepted.updates > 0;
        }
        true
    }

    /// Applies one update of `batch`, and returns its verdict. Adds the cost of building a new
    /// solver to `work`. A duplicate or a rejection is an error.
    fn apply_update(
        &mut self,
        update: SourcedUpdate,
        batch: &mut UpdateBatch,
        work: &mut Work,
    ) -> Result<UpdateVerdict, UpdateVerdict> {
        let QuantumInput { now, agents, recording, .. } = batch.input;
        let arrival = Arrival { now, wall_time: agents.node_time };
        let order = self.solver.order();

        // Most sessions need no name, and so are spared its copy.
        let has_history = self.options.history.is_some_and(Retention::is_on);
        let sets_limits = update
            .content
            .as_edits()
            .and_then(Update::network_edits)
            .is_some_and(NetworkEdits::sets_limits);
        let needs_name = has_history || sets_limits || self.has_checks() || update.is_replacement();
        let sender = update.sender_name().filter(|_| needs_name).map(Arc::<str>::from);
        let SourcedUpdate { content, source, key_name, .. } = update;
        let provenance = has_history.then(|| Provenance {
            time: arrival.wall_time,
            source: sender.clone(),
            key_name,
        });

        let Committed { mut record, nodes, limits, superseded } = match content {
            UpdateContent::Edits(update) => self.apply_edits(update, source, arrival)?,
            UpdateContent::Report(report) => {
                let previous_state = self.members().state(&report.agent);
                let has_values = report.has_values();
                let committed = self.apply_report(report, source, agents)?;
                batch.agent_reports += u64::from(has_values);
                if let Some(report) = &committed.record.report {
                    batch.reports.extend(self.agent_change(&report.agent, previous_state));
                }
                committed
            }
            UpdateContent::Replacement(replacement) => {
                *work += replacement.work();
                let system_version =
                    self.replace(*replacement, source, sender.as_deref(), arrival)?;
                batch.is_replaced = true;
                batch.replaced_by = provenance;
                return Ok(UpdateVerdict::Accepted { system_version, superseded: 0 });
            }
        };

        if self.solver.order() > order {
            self.changes.resize(self.solver.order());
            *work += self.rebuild_work();
            batch.has_grown = true;
            self.raise_solver_limit();
        }
        self.changes.relabel(&nodes);
        batch.nodes.extend(nodes);

        self.monitor_record(&record, limits, sender.as_deref(), arrival);
        record.provenance = provenance.map(Box::new);

        let system_version = record.version;
        self.observe(&record);
        if recording.updates {
            batch.records.push(record);
        }
        Ok(UpdateVerdict::Accepted { system_version, superseded })
    }

    fn monitor_record(
        &mut self,
        record: &UpdateRecord,
        limits: Vec<LimitChange>,
        sender: Option<&str>,
        arrival: Arrival,
    ) {
        self.monitor_version(NewVersion {
            arrival,
            sender,
            limits,
            sets_limits: record.delta.network_edits().is_some_and(NetworkEdits::sets_limits),
        });
    }

    /// Applies the edits of a feed outside a quantum. As in a running session, a rejected update is skipped.
    pub(crate) fn apply_from_backlog(
        &mut self,
        edits: Arc<Update>,
        source: Option<UpdateSource>,
        arrival: Arrival,
    ) {
        if let Ok(Committed { record, limits, .. }) = self.apply_edits(edits, source, arrival) {
            self.monitor_record(
                &record,
                limits,
                record.source.as_ref().and_then(sender_name),
                arrival,
            );
        }
    }

    /// Shows an applied update to the simulation, if there is one.
    fn observe(&self, record: &UpdateRecord) {
        let Some((session, observer)) = &self.observer else { return };
        if let Some(source) = &record.source {
            observer.observe_update(*session, record.version, source);
        }
        if record.report.is_some() {
            observer.observe_report(*session, record.version, &record.delta);
        }
    }

    /// Returns the event for subscribers if the state of `agent` is no longer `previous`.
    fn agent_change(&self, agent: &str, previous: Option<AgentState>) -> Option<Report> {
        let state = self.members().state(agent).filter(|state| Some(*state) != previous)?;
        Some(Report::Agent(AgentChanged { node_id: agent.to_owned(), state }))
    }

    /// Predicts the work of making room for the nodes that `updates` add, if there is too little.
    pub(crate) fn growth_work(&self, updates: &[SourcedUpdate]) -> Option<Work> {
        let edits =
            updates.iter().filter_map(|sourced| sourced.content.as_edits()?.network_edits());
        let growth =
            self.solver.network()?.growth(edits.map(|edits| edits.added_nodes().len()).sum());
        (growth > 0).then(|| self.rebuild_work())
    }

    fn rebuild_work(&self) -> Work {
        Work { nonzeros: ANALYSIS_PASSES * self.copy_work(), flops: 0 }
    }

    /// Checks and applies a client's edits, except for the values that newer ones have superseded.
    pub(crate) fn apply_edits(
        &mut self,
        sent: Arc<Update>,
        source: Option<UpdateSource>,
        arrival: Arrival,
    ) -> Result<Committed, UpdateVerdict> {
        self.go_live();
        self.check_key(&*sent, source.as_ref(), arrival.now)?;

        let time = arrival.wall_time.unix_microseconds;
        let mut update =
            self.with_redefined_values_set(&sent).map_or_else(|| Arc::clone(&sent), Arc::new);
        let edits = update.len();

        if let Some(source) = &source {
            let remaining = self.accepted.without_superseded(&update, source, time);
            update = remaining.map_err(UpdateVerdict::TooOld)?.map_or(update, Arc::new);
        }
        update = self.without_late_inputs(&update, time)?.map_or(update, Arc::new);

        let superseded = edits - update.len();
        let sent_digest = (source.is_some() && !Arc::ptr_eq(&update, &sent)).then(|| sent.digest());

        self.check_unreported(&update)?;
        self.reserve_for_update(&update)?;
        let mut committed = self.commit(update, source, sent_digest)?;
        self.release_entries(&committed.record.delta, &committed.nodes);
        if let Some(edits) = committed.record.delta.input_edits() {
            self.reports.record_edits(edits, time);
            committed.record.inputs_edited_at = Some(time);
        }
        Ok(Committed { superseded, ..committed })
    }

    /// Merges an agent's report into its inputs.
    fn apply_report(
        &mut self,
        mut report: Box<CostReport>,
        source: Option<UpdateSource>,
        agents: AgentRules,
    ) -> Result<Committed, UpdateVerdict> {
        self.go_live();
        let sent_values = report.value_count();
        self.check_report(&mut report, agents)?;
        // A departure frees space, so it must succeed over the quota too.
        if report.may_grow() {
            self.reserve_for_history()?;
        }

        // A merged report is valid by itself, but the offsets of edges can take it out of range.
        let (update, votes) = self.reports.merge(&report, agents.voting);
        let mut committed = self.commit(Arc::new(update), source, None)?;
        self.reports.record(&report, votes, committed.record.version);
        committed.superseded = sent_values - report.value_count();
        committed.record.report = Some(report);
        Ok(committed)
    }

    /// Applies `update` to the solver, and remembers its idempotency key.
    fn commit(
        &mut self,
        update: Arc<Update>,
        source: Option<UpdateSource>,
        sent_digest: Option<u64>,
    ) -> Result<Committed, UpdateVerdict> {
        let Applied { edits, nodes, limits } = match self.solver.apply_and_translate(&update) {
            Ok(applied) => applied,
            Err(error) => {
                return Err(match error.diagnosis() {
                    Diagnosis::Update(errors) => UpdateVerdict::Rejected(errors.clone()),
                    Diagnosis::Network(error) => UpdateVerdict::Network(Box::new(error.clone())),
                    _ => unreachable!("a live solver rejects only invalid updates: {error}"),
                });
            }
        };

        let translated = match edits {
            Cow::Owned(plain) => Some(plain),
            Cow::Borrowed(_) => None,
        };
        let version = self.system_version();
        let record = UpdateRecord {
            delta: update,
            translated,
            report: None,
            source,
            sent_digest,
            inputs_edited_at: None,
            provenance: None,
            version,
        };
        if let Some(source) = record.source.clone() {
            self.accepted.insert_update(source, record.applied(), &record.delta);
        }
        Ok(Committed { record, nodes, limits, superseded: 0 })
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
                let newer_ids = self.accepted.ids().newer.applied.len();
                let generation_ids = self.memory.limits.ids_per_generation();
                if !self.accepted.try_reserve(source, generation_ids, now) {
                    return Err(UpdateVerdict::TooManyIds);
                }
                self.outdates_log |= self.accepted.ids().newer.applied.len() < newer_ids;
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

    /// Checks that a report is valid and new, fills in its rows and its time, and drops its outdated values.
    pub(super) fn check_report(
        &self,
        report: &mut CostReport,
        rules: AgentRules,
    ) -> Result<(), UpdateVerdict> {
        report.received_at = rules.now.unix_microseconds;
        let located = self.locate_report(report).and_then(|()| self.check_reported_inputs(report));
        located.map_err(|error| UpdateVerdict::Network(error.into()))?;
        let applied_version = self
            .reports
            .check(report, self.solver.order(), rules.max_agents, rules.node_time.unix_microseconds)
            .map_err(UpdateVerdict::Report)?;
        applied_version
            .map_or(Ok(()), |system_version| Err(UpdateVerdict::Duplicate { system_version }))
    }
}
