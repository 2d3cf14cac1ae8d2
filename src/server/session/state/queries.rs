//! Queueing of queries for entries, row probes and the system. A query waits until all earlier
//! updates have been dispatched, runs in the next quantum, and is answered when that completes.
//!
//! In a session with limits, the queue of updates can take minutes. A query overtakes it, and so includes
//! only the updates that have been applied. Among them are all acknowledged ones. Queries and updates
//! then get alternate quanta, so that a query finds a solved version.

use tokio::sync::oneshot;
use weir_policy::scheduling::Workload;
use weir_protocol::live_options::LiveOptions;
use weir_protocol::stream::frame::EndReason;

use crate::effect::Effect;
use crate::error::NodeError;
use crate::query::{Query, QueryReply, QueryResult};
use crate::solve::{QuantumInput, QuantumReport, Solve, WorkerFailure};
use crate::state::State;
use crate::state::lifecycle::{EndedSolve, Lifecycle};

/// Maximum number of pending queries per session.
pub const MAX_PENDING_QUERIES: usize = 64;

/// One session's requests for entries of `x`, row checks or the system that are waiting for a
/// worker or running on one.
#[derive(Default)]
pub(crate) struct PendingQueries {
    waiting: Vec<PendingQuery>,
    /// Reply channels of the queries that a worker is running now, in the order of their results.
    in_flight: Vec<oneshot::Sender<QueryReply>>,
    /// Whether the queries have had a quantum between the last check and the next updates.
    pub has_had_turn: bool,
}

struct PendingQuery {
    query: Query,
    /// Number of update batches received before this query. It runs only once they have all been
    /// dispatched, so that it sees their effect.
    after_batch: u64,
    reply_to: oneshot::Sender<QueryReply>,
}

/// Decides which queries can run.
#[derive(Clone, Copy)]
pub(crate) struct QueryOrder {
    /// The number of update batches that are applied before the queries.
    pub batches: u64,
    pub may_overtake: bool,
    /// Whether outputs wait until the current version is solved. A reader that tried again would always
    /// find the next version instead.
    pub defers_outputs: bool,
}

impl QueryOrder {
    /// Admits the queries that have arrived after at most so many `batches`.
    pub(crate) fn after(batches: u64) -> Self {
        Self { batches, may_overtake: false, defers_outputs: false }
    }

    fn admits(self, pending: &PendingQuery) -> bool {
        // Whether an update may have been applied must not be answered while it waits.
        let overtakes = self.may_overtake && !matches!(pending.query, Query::AnyApplied(_));
        let is_deferred = self.defers_outputs && matches!(pending.query, Query::Outputs(_));
        !is_deferred && (overtakes || pending.after_batch <= self.batches)
    }
}

impl PendingQueries {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns whether a query can run.
    pub(crate) fn has_ready(&self, order: QueryOrder) -> bool {
        self.waiting.iter().any(|waiting| order.admits(waiting))
    }

    /// Takes the queries that can run in the next quantum. Those with an index that is out of range
    /// are rejected only now, because an earlier replacement may have changed `unknowns`.
    pub(crate) fn take(
        &mut self,
        order: QueryOrder,
        unknowns: usize,
        effects: &mut Vec<Effect>,
    ) -> Vec<Query> {
        let mut taken = Vec::new();
        let ready = self.waiting.extract_if(.., |waiting| order.admits(waiting));
        for PendingQuery { query, reply_to, .. } in ready {
            if !query.is_in_range(unknowns) {
                effects
                    .push(Effect::ReplyToQuery(reply_to, Err(NodeError::OutOfRange { unknowns })));
                continue;
            }
            // Skip queries whose caller has disconnected.
            if !reply_to.is_closed() {
                taken.push(query);
                self.in_flight.push(reply_to);
            }
        }
        taken
    }

    /// Fails all pending and in-flight queries with `error`.
    pub(crate) fn reject_all(&mut self, error: &NodeError, effects: &mut Vec<Effect>) {
        let waiting = self.waiting.drain(..).map(|waiting| waiting.reply_to);
        let senders = self.in_flight.drain(..).chain(waiting);
        effects.extend(senders.map(|reply_to| Effect::ReplyToQuery(reply_to, Err(error.clone()))));
    }
}

impl State {
    /// Replies to the queries of a completed quantum. Faulty rows trigger a correction unless the
    /// session is ending.
    pub(super) fn complete_queries(&mut self, report: &mut QuantumReport, is_ending: bool) {
        let mut results = std::mem::take(&mut report.query_results).into_iter();
        for reply_to in std::mem::take(&mut self.queries.in_flight) {
            // A quantum that was cancelled before it started has no results.
            let result = results.next().unwrap_or(Err(NodeError::Ended));
            if let Ok(QueryResult::ChangeOptions(options)) = result {
                self.adopt_options(*options, reply_to);
                continue;
            }
            let result = result.map(|result| self.complete_query(result, is_ending));
            self.effects.push(Effect::ReplyToQuery(reply_to, result));
        }
    }

    /// Adds what only the session knows to a worker's `result`.
    fn complete_query(&mut self, result: QueryResult, is_ending: bool) -> QueryResult {
        match result {
            QueryResult::Checkpoint(checkpoint) => {
                QueryResult::Record(Box::new(self.to_record(*checkpoint)))
            }
            QueryResult::Probes(mut probe) => {
                self.count_check(&probe);
                probe.is_being_corrected = !is_ending && self.record_faults(&probe);
                QueryResult::Probes(probe)
            }
            QueryResult::Entries(mut entries) => {
                entries.missed_feed_updates = self.stream.has_missed_feed_updates();
                QueryResult::Entries(entries)
            }
            QueryResult::Outputs(mut outputs) => {
                outputs.alarm_version = self.alarms.highest_version();
                QueryResult::Outputs(outputs)
            }
            result => result,
        }
    }

    /// Returns whether an ended session still has the system needed to verify its solution.
    fn can_verify(&self) -> bool {
        match &self.lifecycle {
            Lifecycle::Ended { solve: EndedSolve::Retired(_), .. } => true,
            // Only a retained solve can be out on a worker for a query.
            Lifecycle::Ended { solve: EndedSolve::OnWorker, .. } => {
                !self.queries.in_flight.is_empty()
            }
            _ => false,
        }
    }

    /// Handles a quantum that completes after the session has ended. A retired solve returns query
    /// results; any other solve is dropped.
    pub(super) fn on_quantum_done_after_end(
        &mut self,
        result: Result<(Box<Solve>, QuantumReport), WorkerFailure>,
    ) {
        let error = self.update_rejection().unwrap_or(NodeError::Ended);
        self.log.reject_all(&error, &mut self.effects);
        match result {
            Ok((solve, mut report)) if solve.is_retired() => {
                if let Some(lane) = solve.unfinished_lane() {
                    return self.run_quantum(solve, QuantumInput::default(), lane, Workload::Other);
                }
                let is_ending = true;
                self.complete_queries(&mut report, is_ending);
                self.set_ended_solve(EndedSolve::Retired(solve));
                if !self.queries.is_empty() {
                    self.request_quantum();
                }
            }
            result => {
                if let Ok((mut solve, _)) = result
                    && matches!(self.lifecycle, Lifecycle::Ended { reason: EndReason::Lost, .. })
                {
                    self.persist_checkpoint(solve.checkpoint());
                }
                self.queries.reject_all(&error, &mut self.effects);
                self.set_ended_solve(EndedSolve::Dropped);
                self.report_freed_memory();
            }
        }
    }

    fn set_ended_solve(&mut self, solve: EndedSolve) {
        if let Lifecycle::Ended { solve: ended, .. } = &mut self.lifecycle {
            *ended = solve;
        }
    }

    pub(super) fn on_query(&mut self, query: Query, reply_to: oneshot::Sender<QueryReply>) {
        let reply = match query {
            Query::Status(_) => Ok(QueryResult::Status(Box::new(self.status()))),
            Query::Labels(ids) => {
                self.indices(&ids).map(|indices| QueryResult::Labels(indices.into()))
            }
            Query::Solution(request) => return self.on_read(request, reply_to),
            Query::Alarms(query) => return self.on_alarm_read(query, reply_to),
            Query::Options(_) => {
                let options = QueryResult::Options(Box::new(LiveOptions::of(&self.stream)));
                self.update_rejection().map_or(Ok(options), Err)
            }
            Query::StateChanges(_) if self.is_evicted() => Err(NodeError::Evicted),
            Query::StateChanges(query) => {
                Ok(QueryResult::StateChanges(Box::new(self.alarms.state_changes(query))))
            }
            query => return self.queue_query(query, reply_to),
        };
        self.effects.push(Effect::ReplyToQuery(reply_to, reply));
    }

    fn queue_query(&mut self, query: Query, reply_to: oneshot::Sender<QueryReply>) {
        self.queries.waiting.retain(|waiting| !waiting.reply_to.is_closed());
        if let Some(error) = self.query_rejection(&query) {
            return self.effects.push(Effect::ReplyToQuery(reply_to, Err(error)));
        }
        // Regular backups and status requests must not keep an abandoned session alive.
        let is_passive =
            matches!(query, Query::Record(_) | Query::Agents(_)) && !self.eviction.is_in_progress();
        if !self.verification.is_in_flight() && !is_passive {
            self.record_activity();
        }
        let after_batch = self.log.batches_received();
        self.queries.waiting.push(PendingQuery { query, after_batch, reply_to });
        self.request_quantum();
        self.expedite();
    }

    fn query_rejection(&self, query: &Query) -> Option<NodeError> {
        let error = match (query, &self.lifecycle) {
            (
                Query::Entries(_) | Query::Record(_) | Query::Agents(_) | Query::ChangeOptions(_),
                _,
            ) => self.update_rejection(),
            (
                Query::Probes(_) | Query::Outputs(_) | Query::Inputs(_),
                Lifecycle::Ended { reason, .. },
            ) if self.stream.live && reason.is_expiry() => Some(NodeError::Ended),
            (_, lifecycle) => match lifecycle {
                Lifecycle::Local(_) | Lifecycle::OnWorker(_) | Lifecycle::Lost => None,
                Lifecycle::Ended { .. } if self.can_verify() => None,
                Lifecycle::Ended {
                    reason: EndReason::Evicted | EndReason::Moved | EndReason::Lost,
                    ..
                } => Some(NodeError::Evicted),
                Lifecycle::Ending(_) | Lifecycle::Ended { .. } => Some(NodeError::Ended),
            },
        };
        let waiting = self.queries.waiting.len();
        error.or((waiting >= MAX_PENDING_QUERIES).then_some(NodeError::TooManyWaiting { waiting }))
    }
}
