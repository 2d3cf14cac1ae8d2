//! The registry of a node's sessions. It admits and looks up sessions, evicts idle ones when
//! capacity is needed, purges ended ones after the retention period, and stops all of them at
//! shutdown.
//!
//! This file handles lookups, ends and removals. `admission_queue` opens sessions, `capacity` and
//! `quotas` keep them within their limits, `demands` lets them grow, and `evicted` tracks those that
//! are only in the store.

mod admission_queue;
mod capacity;
mod demands;
mod entry;
mod evicted;
mod quotas;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context, Handler, MessageResult, Recipient, ResponseFuture};
use admission_queue::AdmissionQueue;
use capacity::Pool;
use demands::WaitingDemand;
use entry::{DepartedWork, Entry};
use evicted::EvictedEntry;
use futures_util::future::join_all;
use rand_chacha::ChaCha8Rng;
use weir_policy::admission::Capacity;
use weir_policy::ids::SessionId;
use weir_policy::session_memory::MemoryTotals;
use weir_policy::session_size::SizeLimits;
use weir_policy::stored_bytes::StoredTotals;
use weir_policy::tenant_quota::SharedQuotas;
use weir_protocol::status::NodeStatus;
use weir_protocol::stream::frame::EndReason;
use weir_runtime::config::NodeConfig;
use weir_runtime::environment::Environment;
use weir_runtime::event::{Event, RemovalReason};
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::handle::SessionHandle;
use weir_session::messages::{
    ClearResiduals, DeleteStored, SessionEnded, SessionMemoryChanged, SessionSeed, StopSession,
};
use weir_session::session_index::SessionIndex;
use weir_session::timer::run_later;

use crate::messages::{
    DeleteOutcome, DeleteSession, Drain, FindSession, GetNodeStatus, ListSessions, ReleaseAll,
    SessionLookup,
};
use crate::name_registry::Names;
use crate::store_health::StoreHealth;

/// Interval between scans for expired sessions.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// A factory that starts a session actor and returns its handle.
pub(crate) type StartSession = Box<dyn Fn(SessionSeed) -> SessionHandle + Send>;

/// What the directory needs of the node's store.
pub(crate) struct DirectoryStore {
    pub delete: Recipient<DeleteStored>,
    /// Releases this node's sessions to other nodes during a drain. Present if the store is shared.
    pub release_all: Option<Recipient<ReleaseAll>>,
    pub health: Arc<StoreHealth>,
}

/// The actor that tracks a node's sessions and enforces its session and memory limits.
pub(crate) struct SessionDirectory {
    environment: Environment,
    started_at: Moment,
    /// Present during a drain.
    drain_deadline: Option<Moment>,

    // Settings.
    capacity: Capacity,
    quotas: SharedQuotas,
    /// Time for which an ended session stays readable, unless its room is needed.
    retention: Duration,
    idle_timeout: Duration,

    // The rest of the node.
    start_session: StartSession,
    store: Option<DirectoryStore>,
    names: Arc<Names>,

    // The sessions in memory. The three fields after `sessions` are derived from it.
    sessions: BTreeMap<SessionId, Entry>,
    /// The handles of those that are neither deleted nor being evicted. Other threads can look them
    /// up without messaging the directory.
    index: SessionIndex,
    /// The number of those that have not ended.
    running_sessions: usize,
    /// The sum of their accounts, and of those of `departed_work`.
    memory: MemoryTotals,
    /// Oldest first.
    demands: Vec<WaitingDemand>,
    /// Sessions that have grown since their pool was last within its memory limit, most recent
    /// last.
    grown_by_pool: BTreeMap<Pool, Vec<SessionId>>,
    /// Oldest first. A session that is restored and evicted again can occur more than once.
    departed_work: Vec<DepartedWork>,

    // The sessions in the store.
    evicted: BTreeMap<SessionId, EvictedEntry>,
    /// Sessions in a shared store that this node has failed to restore and will not try again.
    unreadable: BTreeSet<SessionId>,
    stored_totals: StoredTotals,

    // Admission.
    admission_queue: AdmissionQueue,
    session_ids: ChaCha8Rng,
    /// Number of sessions opened or restored since the node started, which also provides each
    /// session's `open_order`.
    opened_total: u64,
    rejected_total: u64,
}

impl SessionDirectory {
    pub(crate) fn new(
        environment: Environment,
        config: &NodeConfig,
        start_session: StartSession,
        store: Option<DirectoryStore>,
        index: SessionIndex,
        names: Arc<Names>,
    ) -> Self {
        let limits = if environment.has_seeded_bug(SeededBug::IgnoresMemoryLimit) {
            SizeLimits::UNLIMITED
        } else {
            SizeLimits::new(config.max_memory_bytes, config.max_request_memory_bytes)
        };
        Self {
            capacity: Capacity {
                max_running_sessions: config.max_running_sessions,
                max_ended_sessions: config.max_ended_sessions,
                max_memory_bytes: config.max_memory_bytes,
            },
            quotas: config.quotas.clone(),
            stored_totals: StoredTotals::new(config.max_stored_bytes, config.quotas.clone()),
            retention: config.ended_session_retention,
            idle_timeout: config.session_idle_timeout,
            start_session,
            store,
            session_ids: environment.entropy.stream("session_id"),
            sessions: BTreeMap::new(),
            index,
            names,
            evicted: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            admission_queue: AdmissionQueue::default(),
            grown_by_pool: BTreeMap::new(),
            departed_work: Vec::new(),
            opened_total: 0,
            rejected_total: 0,
            running_sessions: 0,
            memory: MemoryTotals::new(limits, config.quotas.clone()),
            demands: Vec::new(),
            drain_deadline: None,
            started_at: environment.clock.now(),
            environment,
        }
    }

    fn shared_store(&self) -> Option<&Recipient<ReleaseAll>> {
        self.store.as_ref()?.release_all.as_ref()
    }

    fn is_draining(&self) -> bool {
        self.drain_deadline.is_some()
    }

    fn has_shared_store(&self) -> bool {
        self.shared_store().is_some()
    }

    /// Removes an ended session, frees its name and records the removal.
    fn remove(&mut self, session: SessionId, cause: RemovalReason) {
        let scope = self.sessions.get(&session).map(|entry| Arc::clone(&entry.handle.scope));
        if self.remove_entry(session) {
            self.names.release(session);
            self.environment
                .recorder
                .record_in(&scope.unwrap_or_default(), Event::SessionRemoved { session, cause });
        }
    }

    /// Updates the lookup table of session handles that other threads read: lists `session` if it
    /// is in memory and neither deleted nor being evicted, and removes it otherwise.
    fn update_index(&self, session: SessionId) {
        let is_reachable = |entry: &&Entry| !entry.is_deleted && entry.eviction_waiters.is_none();
        let entry = self.sessions.get(&session).filter(is_reachable);
        self.index.set(session, entry.map(|entry| Arc::clone(&entry.handle)));
    }

    /// Removes a session's entry and returns whether it existed. The actor stops when its last
    /// handle is dropped.
    fn remove_entry(&mut self, session: SessionId) -> bool {
        let Some(entry) = self.sessions.remove(&session) else { return false };
        self.index.set(session, None);
        entry.handle.clear_residuals.do_send(ClearResiduals(session));
        self.running_sessions -= usize::from(entry.ended_at.is_none());
        true
    }

    /// Removes a deleted session's entry once its memory has been released.
    fn remove_if_deleted(&mut self, session: SessionId) {
        let is_gone = |entry: &Entry| entry.is_deleted && entry.is_released;
        if self.sessions.get(&session).is_some_and(is_gone) {
            self.remove_entry(session);
        }
    }

    /// Releases the sessions to other nodes once all have ended during a drain, without waiting for
    /// slow subscribers.
    fn release_if_drained(&self) {
        if let Some(deadline) = self.drain_deadline.filter(|_| self.running_sessions == 0)
            && let Some(store) = self.shared_store()
        {
            store.do_send(ReleaseAll { deadline });
        }
    }

    /// Removes the sessions that have expired, and schedules the next sweep.
    fn sweep(&mut self, ctx: &mut Context<Self>) {
        let now = self.environment.clock.now();
        self.remove_expired_evicted(now);

        let is_stale = |entry: &Entry| {
            entry.is_purgeable()
                && entry.ended_at.is_some_and(|ended_at| now.since(ended_at) >= self.retention)
        };
        let stale: Vec<SessionId> = self
            .sessions
            .iter()
            .filter(|(_, entry)| is_stale(entry))
            .map(|(&session, _)| session)
            .collect();
        for session in stale {
            self.remove(session, RemovalReason::Expired);
        }
        run_later(ctx, &self.environment.clock, SWEEP_INTERVAL, Self::sweep);
    }
}

impl Actor for SessionDirectory {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        run_later(ctx, &self.environment.clock, SWEEP_INTERVAL, Self::sweep);
    }
}

impl Handler<FindSession> for SessionDirectory {
    type Result = MessageResult<FindSession>;

    fn handle(&mut self, message: FindSession, ctx: &mut Self::Context) -> Self::Result {
        let FindSession(session) = message;
        let entry = self.sessions.get_mut(&session).filter(|entry| !entry.is_deleted);
        MessageResult(match entry {
            Some(Entry { eviction_waiters: Some(waiters), .. }) => {
                SessionLookup::InTransit { done: waiters.add(), claim: None }
            }
            Some(entry) => SessionLookup::Local(Arc::clone(&entry.handle)),
            None => self.find_evicted(session, ctx),
        })
    }
}

impl Handler<ListSessions> for SessionDirectory {
    type Result = MessageResult<ListSessions>;

    fn handle(&mut self, _: ListSessions, _: &mut Self::Context) -> Self::Result {
        let entries = self.sessions.values().filter(|entry| !entry.is_deleted);
        let handles = entries.map(|entry| Arc::clone(&entry.handle)).collect();
        MessageResult((handles, self.evicted_statuses()))
    }
}

impl Handler<DeleteSession> for SessionDirectory {
    type Result = MessageResult<DeleteSession>;

    fn handle(&mut self, message: DeleteSession, _: &mut Self::Context) -> Self::Result {
        let DeleteSession(session) = message;
        // A failover can undo the deletion of a damaged session, which then has its name again. Unless the
        // next request reads the store, this node reports it as unknown, and can never free that name.
        self.unreadable.remove(&session);
        let Some(entry) = self.sessions.get_mut(&session).filter(|entry| !entry.is_deleted) else {
            return MessageResult(self.delete_evicted(session));
        };
        if let Some(waiters) = &mut entry.eviction_waiters {
            return MessageResult(DeleteOutcome::InTransit(waiters.add()));
        }

        entry.is_deleted = true;
        entry.stored = None;
        entry.handle.address.do_send(StopSession(EndReason::Deleted));
        let cause = RemovalReason::Deleted;
        self.environment
            .recorder
            .record_in(&entry.handle.scope, Event::SessionRemoved { session, cause });

        self.update_index(session);
        self.remove_if_deleted(session);
        MessageResult(DeleteOutcome::Deleted)
    }
}

impl Handler<SessionMemoryChanged> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, message: SessionMemoryChanged, _: &mut Self::Context) {
        let SessionMemoryChanged { session, memory_bytes } = message;
        let Some(entry) = self.sessions.get_mut(&session) else { return };
        // An ended session reports its memory only once, when its in-flight work has returned.
        if entry.ended_at.is_some() {
            entry.memory.set(memory_bytes);
            entry.is_released = true;
        }
        if std::mem::replace(&mut entry.reported_bytes, memory_bytes) < memory_bytes {
            self.record_growth(session);
        }

        self.remove_if_deleted(session);
        self.enforce_memory_limit();
        self.admit_queued();
    }
}

impl Handler<SessionEnded> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, ended: SessionEnded, _: &mut Self::Context) {
        let SessionEnded { session, memory_bytes, is_released, evicted, has_moved } = ended;
        let now = self.environment.clock.now();
        if let Some(entry) = self.sessions.get_mut(&session)
            && entry.ended_at.is_none()
        {
            // Otherwise the account also has what the work in flight has reserved.
            if is_released {
                entry.memory.set(memory_bytes);
            }
            entry.ended_at = Some(now);
            entry.is_released = is_released;
            // An evicted session stays in the store, so its tenant is still charged for it.
            if evicted.is_none() {
                entry.stored = None;
            }
            self.running_sessions -= 1;
        }

        if !is_released && (evicted.is_some() || has_moved) {
            self.charge_departed_work(session);
        }
        match evicted {
            Some(evicted) => self.on_evicted(session, *evicted),
            None if has_moved => self.on_moved(session),
            None => self.on_eviction_aborted(session),
        }

        self.remove_if_deleted(session);
        self.enforce_memory_limit();
        self.admit_queued();
        self.release_if_drained();
    }
}

impl Handler<GetNodeStatus> for SessionDirectory {
    type Result = MessageResult<GetNodeStatus>;

    fn handle(&mut self, _: GetNodeStatus, _: &mut Self::Context) -> Self::Result {
        let uptime = self.environment.clock.now().since(self.started_at);
        MessageResult(NodeStatus {
            draining: self.is_draining(),
            uptime_ms: uptime.as_millis() as u64,
            running_sessions: self.running_sessions,
            max_running_sessions: self.capacity.max_running_sessions,
            ended_sessions: self.sessions.len() - self.running_sessions,
            idle_sessions: self.load(&Pool::Node).idle_sessions,
            evicted_sessions: self.evicted.len(),
            memory_usage_mb: self.memory.bytes() as f64 / 1e6,
            memory_limit_mb: self.capacity.max_memory_bytes as f64 / 1e6,
            stored_mb: self.stored_totals.bytes() as f64 / 1e6,
            stored_limit_mb: self.stored_totals.limit_bytes() as f64 / 1e6,
            opened_sessions_total: self.opened_total,
            rejected_sessions_total: self.rejected_total,
            store: None,
            totals: None,
        })
    }
}

impl Handler<Drain> for SessionDirectory {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, Drain { deadline }: Drain, _: &mut Self::Context) -> Self::Result {
        self.drain_deadline = Some(deadline);
        self.admit_queued();
        self.environment.recorder.record(Event::DrainStarted { sessions: self.running_sessions });

        let stops: Vec<_> = self
            .sessions
            .values()
            .map(|entry| entry.handle.address.send(StopSession(EndReason::Draining)))
            .collect();
        let clock = &self.environment.clock;
        let timeout = clock.sleep(deadline.since(clock.now()));
        Box::pin(async move {
            // Subscribers that have not read their end frame by the timeout are disconnected when
            // the process exits.
            futures_util::future::select(Box::pin(join_all(stops)), Box::pin(timeout)).await;
        })
    }
}
