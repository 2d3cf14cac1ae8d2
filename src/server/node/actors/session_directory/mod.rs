//! The registry of a node's sessions. It admits and looks up sessions, evicts idle ones when
//! capacity is needed, purges ended ones after the retention period, and stops all of them at
//! shutdown.
//!
//! Under memory pressure, the directory first waits for ended sessions to release the memory held
//! by their in-flight work. It then purges ended sessions, oldest first, and evicts idle ones,
//! largest first. As a last resort it stops the session that grew most recently: a persisted
//! session waits in the store for a node with capacity, and any other ends with the reason
//! `memory_budget`. While waiting, the node may exceed its limit by the amount that is about to be
//! released. The same rules keep each tenant within its quotas.

mod admission_queue;
mod evicted;
mod quotas;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context, Handler, MessageResult, Recipient, ResponseFuture};
use admission_queue::AdmissionQueue;
use evicted::{EvictedEntry, Waiters};
use futures_util::future::join_all;
use rand_chacha::ChaCha8Rng;
use weir_policy::access::Tenant;
use weir_policy::admission::{
    self, Capacity, FreeCapacity, GrowthDecision, Load, MemoryAllowance, Overload,
};
use weir_policy::ids::SessionId;
use weir_policy::stored_bytes::{StoredBytes, StoredTotals};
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
    ClearResiduals, DeleteStored, OverQuota, SessionEnded, SessionMemoryChanged, SessionSeed,
    StopSession,
};
use weir_session::session_index::SessionIndex;
use weir_session::timer::run_later;

use crate::messages::{
    DeleteOutcome, DeleteSession, Drain, FindSession, GetCapacity, GetMemoryAllowance,
    GetNodeStatus, ListSessions, ReleaseAll, SessionLookup,
};
use crate::name_registry::Names;

/// A factory that starts a session actor and returns its handle.
pub(crate) type StartSession = Box<dyn Fn(SessionSeed) -> SessionHandle + Send>;

/// The actor that tracks a node's sessions and enforces its session and memory limits.
pub(crate) struct SessionDirectory {
    environment: Environment,
    capacity: Capacity,
    quotas: SharedQuotas,
    stored_totals: StoredTotals,
    retention: Duration,
    drain_timeout: Duration,
    start_session: StartSession,
    /// Deletes a session's records from the store. Present if the node has a store.
    delete_stored: Option<Recipient<DeleteStored>>,
    /// Releases this node's sessions to other nodes during a drain. Present if the store is shared.
    release_all: Option<Recipient<ReleaseAll>>,
    session_ids: ChaCha8Rng,
    sessions: BTreeMap<SessionId, Entry>,
    /// The handles of this node's in-memory sessions that are neither deleted nor being evicted, by
    /// session ID. Other threads can look them up without messaging the session directory.
    index: SessionIndex,
    names: Arc<Names>,
    evicted: BTreeMap<SessionId, EvictedEntry>,
    /// Sessions in a shared store that this node has failed to restore and will not try again.
    unreadable: BTreeSet<SessionId>,
    admission_queue: AdmissionQueue,
    /// Sessions that have grown since their pool was last within its memory limit, most recent
    /// last.
    over_limit: BTreeMap<Pool, Vec<SessionId>>,
    /// Number of sessions opened or restored since the node started, which also provides each
    /// session's `open_order`.
    opened_total: u64,
    rejected_total: u64,
    running: usize,
    memory_bytes: u64,
    is_draining: bool,
    started: Moment,
}

/// A set of sessions that share a [`Capacity`]. Tenants sort first, so that a tenant's own sessions
/// make room before those of others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Pool {
    Tenant(Tenant),
    Node,
}

struct Entry {
    handle: Arc<SessionHandle>,
    open_order: u64,
    memory_bytes: u64,
    /// The session's part of its tenant's stored bytes, while it is persisted.
    stored: Option<Arc<StoredBytes>>,
    ended: Option<Moment>,
    /// Whether the session has ended and no worker holds any of its memory.
    is_released: bool,
    /// The session's memory usage when it was stopped for exceeding the limit.
    stopped_at_bytes: Option<u64>,
    /// Whether the session has been deleted. Its entry is hidden but remains until its memory is
    /// released.
    is_deleted: bool,
    /// Whether the session is idle and can be evicted.
    is_idle: bool,
    /// Present while an eviction is in progress: the requests waiting for its outcome.
    eviction_waiters: Option<Waiters>,
}

impl Entry {
    /// Returns whether the session is terminating and will free its memory once its in-flight work
    /// returns.
    fn is_releasing(&self) -> bool {
        self.is_terminating() && !self.is_released
    }

    fn is_terminating(&self) -> bool {
        self.ended.is_some() || self.is_deleted || self.stopped_at_bytes.is_some()
    }

    fn is_purgeable(&self) -> bool {
        self.ended.is_some() && self.is_released && !self.is_deleted
    }

    fn is_evictable(&self) -> bool {
        self.is_idle && self.eviction_waiters.is_none() && !self.is_terminating()
    }
}

/// Interval between scans for expired sessions.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

impl SessionDirectory {
    pub(crate) fn new(
        environment: Environment,
        config: &NodeConfig,
        start_session: StartSession,
        delete_stored: Option<Recipient<DeleteStored>>,
        release_all: Option<Recipient<ReleaseAll>>,
        index: SessionIndex,
        names: Arc<Names>,
    ) -> Self {
        Self {
            capacity: Capacity {
                max_running_sessions: config.max_running_sessions,
                max_ended_sessions: config.max_ended_sessions,
                max_memory_bytes: config.max_memory_bytes,
            },
            quotas: config.quotas.clone(),
            stored_totals: StoredTotals::new(config.quotas.clone()),
            retention: config.ended_session_retention,
            drain_timeout: config.drain_timeout,
            start_session,
            delete_stored,
            release_all,
            session_ids: environment.entropy.stream("session_id"),
            sessions: BTreeMap::new(),
            index,
            names,
            evicted: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            admission_queue: AdmissionQueue::default(),
            over_limit: BTreeMap::new(),
            opened_total: 0,
            rejected_total: 0,
            running: 0,
            memory_bytes: 0,
            is_draining: false,
            started: environment.clock.now(),
            environment,
        }
    }

    fn entries_in(&self, pool: &Pool) -> impl Iterator<Item = &Entry> {
        self.sessions.values().filter(|entry| pool.contains(entry))
    }

    /// Returns the sessions and memory of `pool`. O(sessions).
    fn load(&self, pool: &Pool) -> Load {
        let mut load = Load::default();
        for entry in self.entries_in(pool) {
            // A tenant can reuse the slot of a session as soon as it has deleted it.
            let is_vacated = *pool != Pool::Node && entry.is_deleted;
            load.running_sessions += usize::from(entry.ended.is_none() && !is_vacated);
            load.memory_bytes += entry.memory_bytes;
            if entry.is_purgeable() {
                load.ended_sessions += 1;
                load.purgeable_bytes += entry.memory_bytes;
            } else if entry.is_releasing() {
                load.releasing_bytes += entry.memory_bytes;
            } else if entry.eviction_waiters.is_some() {
                load.evicting_sessions += 1;
                load.evicting_bytes += entry.memory_bytes;
            } else if entry.is_evictable() {
                load.idle_sessions += 1;
                load.idle_bytes += entry.memory_bytes;
            }
        }
        load
    }

    fn free_capacity(&self) -> FreeCapacity {
        let load = self.load(&Pool::Node);
        let active = self.running.saturating_sub(load.idle_sessions + load.evicting_sessions);
        let used_bytes = load.unreclaimable_bytes();
        FreeCapacity {
            sessions: self.capacity.max_running_sessions.saturating_sub(active) as u64,
            bytes: self.capacity.max_memory_bytes.saturating_sub(used_bytes),
        }
    }

    /// Returns the limit of `pool` that keeps out a session of `needed_bytes`.
    fn overload(&self, pool: &Pool, needed_bytes: u64) -> Overload {
        let capacity = self.capacity_of(pool);
        let limit_bytes = capacity.max_memory_bytes;
        let free_bytes = limit_bytes.saturating_sub(self.load(pool).memory_bytes);
        pool.error(if needed_bytes <= free_bytes {
            Overload::Sessions { limit: capacity.max_running_sessions }
        } else {
            Overload::Memory { needed_bytes, free_bytes, limit_bytes }
        })
    }

    /// Makes `session` the first to be stopped if its node or its tenant is over the memory limit.
    fn record_growth(&mut self, session: SessionId) {
        let tenant =
            self.sessions.get(&session).and_then(|entry| self.tenant_pool(&entry.handle.tenant));
        for pool in tenant.into_iter().chain([Pool::Node]) {
            let grown = self.over_limit.entry(pool).or_default();
            grown.retain(|&other| other != session);
            grown.push(session);
        }
    }

    /// Enforces the memory limit of each pool in which a session has grown.
    fn enforce_memory_limit(&mut self) {
        for (pool, mut grown) in std::mem::take(&mut self.over_limit) {
            self.reduce_memory(&pool, &mut grown);
            if !grown.is_empty() {
                self.over_limit.insert(pool, grown);
            }
        }
    }

    /// Reduces the memory usage of `pool` toward its limit by purging ended sessions, evicting idle
    /// ones and, as a last resort, stopping the last of the `grown` sessions. Returns early while
    /// memory is about to be released, and is called again once it has been.
    fn reduce_memory(&mut self, pool: &Pool, grown: &mut Vec<SessionId>) {
        let capacity = self.capacity_of(pool);
        while let Some(&session) = grown.last() {
            if self.memory_bytes <= capacity.max_memory_bytes
                || self.environment.has_seeded_bug(SeededBug::IgnoresMemoryLimit)
            {
                // Fast path for the common case, because `load` scans all sessions.
                return grown.clear();
            }
            match admission::decide_after_growth(self.load(pool), capacity) {
                GrowthDecision::Fits => grown.clear(),
                GrowthDecision::AwaitRelease => return,
                GrowthDecision::PurgeOldestEnded => self.purge_oldest_ended(pool),
                GrowthDecision::EvictLargestIdle => self.evict_largest_idle(pool),
                GrowthDecision::EndSession => {
                    grown.pop();
                    self.stop_for_memory(session, pool);
                }
            }
        }
    }

    fn stop_for_memory(&mut self, session: SessionId, pool: &Pool) {
        let limit_bytes = self.capacity_of(pool).max_memory_bytes;
        let Some(entry) = self.sessions.get_mut(&session) else { return };
        let needed_bytes = entry.memory_bytes;
        let is_first_stop = entry.stopped_at_bytes.replace(needed_bytes).is_none();
        let overload = pool.error(Overload::Memory { needed_bytes, free_bytes: 0, limit_bytes });
        let handle = Arc::clone(&entry.handle);
        if let (Overload::Quota(error), true) = (overload, is_first_stop) {
            handle.address.do_send(OverQuota(error));
            self.count_exceeded_quota(overload);
        }
        handle.address.do_send(StopSession(EndReason::MemoryBudget));
    }

    /// Purges the oldest ended session of the tenant that has the most, so that one tenant's solves
    /// do not displace another's results.
    fn purge_oldest_ended(&mut self, pool: &Pool) {
        let purgeable = || self.entries_in(pool).filter(|entry| entry.is_purgeable());
        let mut counts: BTreeMap<&Tenant, usize> = BTreeMap::new();
        for entry in purgeable() {
            *counts.entry(&entry.handle.tenant).or_default() += 1;
        }
        let rank = |entry: &Entry| {
            let count = Reverse(counts[&entry.handle.tenant]);
            (count, entry.ended, entry.open_order, entry.handle.session)
        };
        let oldest = purgeable().map(rank).min();
        if let Some((.., session)) = oldest {
            self.remove(session, RemovalReason::Purged);
        }
    }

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
        self.memory_bytes -= entry.memory_bytes;
        self.running -= usize::from(entry.ended.is_none());
        true
    }

    fn set_memory_bytes(&mut self, session: SessionId, memory_bytes: u64) -> Option<&mut Entry> {
        let entry = self.sessions.get_mut(&session)?;
        self.memory_bytes = self.memory_bytes - entry.memory_bytes + memory_bytes;
        entry.memory_bytes = memory_bytes;
        Some(entry)
    }

    fn sweep(&mut self, ctx: &mut Context<Self>) {
        let now = self.environment.clock.now();
        self.remove_expired_evicted(now);
        let is_stale = |entry: &Entry| {
            entry.is_purgeable()
                && entry.ended.is_some_and(|ended| now.since(ended) >= self.retention)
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
        let entry = self.sessions.get_mut(&message.0).filter(|entry| !entry.is_deleted);
        MessageResult(match entry {
            Some(Entry { eviction_waiters: Some(waiters), .. }) => {
                SessionLookup::InTransit { done: waiters.add(), claim: None }
            }
            Some(entry) => SessionLookup::Local(Arc::clone(&entry.handle)),
            None => self.find_evicted(message.0, ctx),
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
        let session = message.0;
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

impl SessionDirectory {
    /// Removes a deleted session's entry once its memory has been released.
    fn remove_if_deleted(&mut self, session: SessionId) {
        let is_gone = |entry: &Entry| entry.is_deleted && entry.is_released;
        if self.sessions.get(&session).is_some_and(is_gone) {
            self.remove_entry(session);
        }
    }
}

impl Handler<SessionMemoryChanged> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, message: SessionMemoryChanged, _: &mut Self::Context) {
        let SessionMemoryChanged { session, memory_bytes } = message;
        let before = self.memory_bytes;
        if let Some(entry) = self.set_memory_bytes(session, memory_bytes) {
            // An ended session reports its memory only once, when its in-flight work has returned.
            entry.is_released |= entry.ended.is_some();
        }
        if self.memory_bytes > before {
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
        if let Some(entry) = self.set_memory_bytes(session, memory_bytes)
            && entry.ended.is_none()
        {
            entry.ended = Some(now);
            entry.is_released = is_released;
            entry.stored.take_if(|_| evicted.is_none());
            self.running -= 1;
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

impl SessionDirectory {
    /// Releases the sessions to other nodes once all have ended during a drain, without waiting for
    /// slow subscribers.
    fn release_if_drained(&self) {
        if let Some(store) =
            self.release_all.as_ref().filter(|_| self.is_draining && self.running == 0)
        {
            store.do_send(ReleaseAll);
        }
    }
}

impl Handler<GetNodeStatus> for SessionDirectory {
    type Result = MessageResult<GetNodeStatus>;

    fn handle(&mut self, _: GetNodeStatus, _: &mut Self::Context) -> Self::Result {
        let uptime = self.environment.clock.now().since(self.started);
        MessageResult(NodeStatus {
            draining: self.is_draining,
            uptime_ms: uptime.as_millis() as u64,
            running_sessions: self.running,
            max_running_sessions: self.capacity.max_running_sessions,
            ended_sessions: self.sessions.len() - self.running,
            idle_sessions: self.load(&Pool::Node).idle_sessions,
            evicted_sessions: self.evicted.len(),
            memory_usage_mb: self.memory_bytes as f64 / 1e6,
            memory_limit_mb: self.capacity.max_memory_bytes as f64 / 1e6,
            opened_sessions_total: self.opened_total,
            rejected_sessions_total: self.rejected_total,
            store: None,
            totals: None,
        })
    }
}

impl Handler<GetCapacity> for SessionDirectory {
    type Result = MessageResult<GetCapacity>;

    fn handle(&mut self, _: GetCapacity, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.free_capacity())
    }
}

impl Handler<GetMemoryAllowance> for SessionDirectory {
    type Result = MessageResult<GetMemoryAllowance>;

    fn handle(&mut self, message: GetMemoryAllowance, _: &mut Self::Context) -> Self::Result {
        // The memory of an idle or ending session already counts as reclaimable.
        let is_active = |entry: &&Entry| {
            !entry.is_idle && !entry.is_terminating() && entry.eviction_waiters.is_none()
        };
        let entry = self.sessions.get(&message.0);
        let own = entry.filter(is_active).map_or(0, |entry| entry.memory_bytes);
        let allowance_in = |pool: Pool| {
            let others = self.load(&pool).unreclaimable_bytes().saturating_sub(own);
            let limit_bytes = self.capacity_of(&pool).max_memory_bytes;
            let free_bytes = limit_bytes.saturating_sub(others);
            MemoryAllowance { free_bytes, limit_bytes, is_quota: pool != Pool::Node }
        };
        let node = allowance_in(Pool::Node);
        let tenant =
            entry.and_then(|entry| self.tenant_pool(&entry.handle.tenant)).map(allowance_in);
        MessageResult(
            tenant.filter(|allowance| allowance.free_bytes < node.free_bytes).unwrap_or(node),
        )
    }
}

impl Handler<Drain> for SessionDirectory {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: Drain, _: &mut Self::Context) -> Self::Result {
        self.is_draining = true;
        self.admit_queued();
        self.environment.recorder.record(Event::DrainStarted { sessions: self.running });
        let stops: Vec<_> = self
            .sessions
            .values()
            .map(|entry| entry.handle.address.send(StopSession(EndReason::Draining)))
            .collect();
        let timeout = self.environment.clock.sleep(self.drain_timeout);
        Box::pin(async move {
            // Subscribers that have not read their end frame by the timeout are disconnected when
            // the process exits.
            futures_util::future::select(Box::pin(join_all(stops)), Box::pin(timeout)).await;
        })
    }
}
