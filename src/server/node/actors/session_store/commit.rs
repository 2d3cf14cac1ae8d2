//! Group commits: when they run, what they write, and how their results reach the sessions.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::{AsyncContext, Context, Handler, Message, WrapFuture};
use weir_policy::durability::{self, Durability};
use weir_policy::ids::SessionId;
use weir_runtime::measurement::StoreOperation;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::messages::WritesQueued;
use weir_session::timer::run_later;
use weir_store::{StorageError, StorageWrite, WriteFailures};

use super::SessionStore;
use super::pending::{Ack, discard_updates_after_gap};
use crate::messages::FlushStore;

/// SessionStore → SessionStore: commits the pending writes, after the messages that are already
/// queued.
#[derive(Message)]
#[rtype(result = "()")]
struct Commit;

impl SessionStore {
    /// Schedules a commit as the durability setting requires, unless one is scheduled.
    pub(super) fn commit_soon(&mut self, ctx: &mut Context<Self>) {
        if self.timers.is_commit_set || self.is_collecting_checkpoints() {
            return;
        }
        self.timers.is_commit_set = true;

        let delay = match self.durability {
            Durability::Sync => Duration::ZERO,
            Durability::Interval(within)
                if self.environment.has_seeded_bug(SeededBug::PersistsTooLate) =>
            {
                2 * within
            }
            // Leave half of the interval for the commit itself.
            Durability::Interval(within) => within / 2,
        };
        if delay.is_zero() {
            ctx.notify(Commit);
        } else {
            run_later(ctx, &self.environment.clock, delay, |_, ctx| ctx.notify(Commit));
        }
    }

    /// Commits the pending writes and acknowledges them. That needs no lease, because the store rejects
    /// the writes of a former owner. Returns the sessions whose writes or deletions have failed.
    pub(super) fn commit(&mut self, ctx: &mut Context<Self>) -> WriteFailures {
        self.stage_queued_writes();
        self.timers.is_commit_set = false;

        let held = self.sessions_without_name();
        let mut batch = self.pending.take_batch(&held);
        discard_updates_after_gap(&mut batch, &self.sticky_errors);
        let failures = self.write_batch(batch);

        let acks = self.pending.take_acks(&held, &self.sticky_errors);
        self.give_up_failed();
        self.forget_errors_of_deleted();
        self.update_health(&failures);

        self.acknowledge(acks, ctx);
        let simulated_hang = self.environment.store_hang();
        if !simulated_hang.is_zero() {
            ctx.wait(self.environment.clock.sleep(simulated_hang).into_actor(self));
        }
        failures
    }

    /// Returns the new sessions that must not be written to a shared store yet.
    fn sessions_without_name(&self) -> BTreeSet<SessionId> {
        if self.environment.has_seeded_bug(SeededBug::StoresBeforeBinding) {
            return BTreeSet::new();
        }
        let mut unbound = self.names.upgrade().map(|names| names.unbound()).unwrap_or_default();
        // A deletion supersedes the other writes.
        unbound.retain(|&session| !self.deleted.contains(session));
        unbound
    }

    /// Writes `batch` to the storage, and returns the sessions for which that failed. Their
    /// errors become sticky, except for those of deletions.
    fn write_batch(&mut self, batch: Vec<StorageWrite>) -> WriteFailures {
        if batch.is_empty() {
            return WriteFailures::new();
        }
        let failures = self.call_storage(&batch);

        let (deletions, records): (Vec<_>, Vec<_>) =
            batch.into_iter().partition(StorageWrite::is_deletion);
        if self.lease.is_none() && !records.is_empty() {
            self.local_failure = failures.values().next().cloned();
        }
        self.track_checkpoints(records, &failures);

        let mut record_failures = failures.clone();
        for deletion in deletions {
            let error = record_failures.remove(&deletion.session());
            self.finish_deletion(deletion.session(), error);
        }
        self.sticky_errors.extend(record_failures);
        failures
    }

    /// Makes and measures the storage call for `batch`, and returns its classified failures.
    fn call_storage(&mut self, batch: &[StorageWrite]) -> WriteFailures {
        let started = self.now();
        self.store_activity.begin(started);
        let mut failures = self.storage.commit(batch).err().unwrap_or_default();
        self.store_activity.end();
        let has_failed = failures.values().any(|error| *error != StorageError::Fenced);
        self.measure(StoreOperation::Commit, started, has_failed);

        failures.retain(|_, error| !self.is_ignored_by_seeded_bug(error));
        failures.into_iter().map(|(session, error)| (session, self.classify_error(error))).collect()
    }

    /// Retains those checkpoints among `records` that a shared store has failed to write.
    fn track_checkpoints(&mut self, records: Vec<StorageWrite>, failures: &WriteFailures) {
        for record in records {
            if !matches!(record, StorageWrite::Checkpoint { .. }) {
                continue;
            }
            let session = record.session();
            let has_failed =
                failures.contains_key(&session) || self.sticky_errors.contains_key(&session);
            if self.lease.is_some() && has_failed {
                self.unwritten.retain(record);
            } else {
                self.unwritten.forget(session);
            }
        }
    }

    /// Updates the store's health after a commit that ended with `failures`.
    pub(super) fn update_health(&self, failures: &WriteFailures) {
        let is_failing = !self.sticky_errors.is_empty() || self.pending.has_deletions();
        // A retried deletion has its error in `failures` only.
        let first_error = self.sticky_errors.values().chain(failures.values()).next();
        let error = first_error.filter(|_| is_failing).or(self.local_failure.as_ref()).cloned();
        self.store_activity.set_failing(error.is_some());
        // This comes first, so that updates are accepted once the health says that they are.
        self.health.failed_writes().clone_from(&self.sticky_errors);
        let failure = error.map(|error| {
            let description = self.storage.describe_failure(&error);
            (error, description)
        });
        self.health.update(&self.environment.recorder, |reasons| reasons.commit = failure);
    }

    /// Sends `acks` after the latency of a commit, which is zero unless the store is simulated.
    fn acknowledge(&self, acks: Vec<Ack>, ctx: &mut Context<Self>) {
        let send_acks = move || {
            for ack in acks {
                ack.send();
            }
        };
        let latency = self.storage.commit_latency();
        if latency.is_zero() {
            send_acks();
        } else {
            run_later(ctx, &self.environment.clock, latency, |_, _| send_acks());
        }
    }

    /// Writes the rejected checkpoints of sessions that have left memory.
    pub(super) fn retry_unwritten(&mut self, ctx: &mut Context<Self>) {
        self.stage_queued_writes();
        let retries = self.unwritten.take_retries();
        if retries.is_empty() {
            return;
        }
        for write in &retries {
            self.sticky_errors.remove(&write.session());
        }
        self.pending.writes.extend(retries);
        self.commit(ctx);
    }
}

impl Handler<WritesQueued> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: WritesQueued, ctx: &mut Self::Context) {
        // A write that arrives during a commit sends this before the store decides to wait for more.
        if !self.queue.is_awaiting() {
            self.commit_soon(ctx);
        }
    }
}

impl Handler<Commit> for SessionStore {
    type Result = ();

    fn handle(&mut self, _: Commit, ctx: &mut Self::Context) {
        self.commit_group(ctx);
        if self.pending.writes.is_empty() || self.timers.is_retry_set {
            return;
        }

        self.timers.is_retry_set = true;
        // The delay does not grow: it is always that after a first failure.
        let delay = durability::retry_backoff(1);
        run_later(ctx, &self.environment.clock, delay, |store, ctx| {
            store.timers.is_retry_set = false;
            ctx.notify(Commit);
        });
    }
}

impl Handler<FlushStore> for SessionStore {
    type Result = Result<(), StorageError>;

    fn handle(&mut self, message: FlushStore, ctx: &mut Self::Context) -> Self::Result {
        let FlushStore { session, is_deletion } = message;
        if is_deletion {
            self.delete(session, ctx);
        }
        let mut failures = self.commit(ctx);
        failures.remove(&session).map_or(Ok(()), Err)
    }
}
