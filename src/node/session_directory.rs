//! Knows which sessions this node has: admits new ones, finds them, has idle ones moved to the store where
//! room is needed, forgets those that ended long ago, and ends them all when the node shuts down.
//!
//! When memory is short, the directory first waits for what ended sessions still have out. Then it forgets ended
//! sessions, oldest first, and moves idle ones to the store, largest first. If that is not enough, it stops the
//! session that grew last. One that is kept waits in the store for a node with room; any other ends with the reason
//! `memory_budget`. While the directory waits, the node may hold more than its limit by as much as it waits for.

mod openings;
mod parked;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context, Handler, MessageResult, Recipient, ResponseFuture};
use futures_util::future::join_all;
use rand_chacha::ChaCha8Rng;

use crate::ids::SessionId;
use crate::node::messages::{
    DeleteSession, Deletion, Drain, FindSession, Found, GetNodeStatus, GetRoom, LetGo, ListSessions,
};
use crate::policy::admission::{self, Capacity, Growth, Load, Room};
use crate::protocol::frame::EndReason;
use crate::protocol::status::NodeStatus;
use crate::runtime::config::NodeConfig;
use crate::runtime::environment::Environment;
use crate::runtime::event::{Event, SessionRemoved};
use crate::runtime::mistake::Mistake;
use crate::runtime::moment::Moment;
use crate::session::messages::{
    ForgetKept, ForgetResiduals, SessionEnded, SessionGrew, SessionHandle, SessionSeed, StopSession,
};
use crate::session::session_index::SessionIndex;
use crate::session::timer::run_later;
use openings::Openings;
use parked::{Parked, Travellers};

/// Starts the actor of a new session and tells how to reach it.
pub type StartSession = Box<dyn Fn(SessionSeed) -> SessionHandle + Send>;

/// The actor that finds sessions.
pub struct SessionDirectory {
    environment: Environment,
    capacity: Capacity,
    retention: Duration,
    drain_timeout: Duration,
    start_session: StartSession,
    /// To the store, where there is one.
    forget_kept: Option<Recipient<ForgetKept>>,
    /// To a store that other nodes share.
    let_go: Option<Recipient<LetGo>>,
    session_ids: ChaCha8Rng,
    sessions: BTreeMap<SessionId, Entry>,
    /// Those of them that can be reached, for everybody.
    index: SessionIndex,
    parked: BTreeMap<SessionId, Parked>,
    /// Sessions in a shared store that cannot be gone on with here.
    unreadable: BTreeSet<SessionId>,
    openings_waiting: Openings,
    /// Grew beyond the limit while memory was about to come back; who grew last is last.
    waiting: Vec<SessionId>,
    /// Counts openings, so that sessions can be listed and evicted in order.
    openings: u64,
    refusals: u64,
    running: usize,
    memory_bytes: u64,
    is_draining: bool,
    started: Moment,
}

struct Entry {
    handle: Arc<SessionHandle>,
    opening: u64,
    memory_bytes: u64,
    ended: Option<Moment>,
    /// Nothing of it is out at a worker any more.
    is_released: bool,
    /// It was told to stop, because it grew to so many bytes.
    stopped_at_bytes: Option<u64>,
    /// No longer to be found; kept until its memory is free.
    is_deleted: bool,
    /// It could be parked.
    is_idle: bool,
    /// It was told to, and who asked for it since waits for what comes of that.
    parking: Option<Travellers>,
}

impl Entry {
    /// It has ended or was told to, and gives its memory back as soon as nothing of it is out.
    fn is_returning(&self) -> bool {
        self.is_over() && !self.is_released
    }

    fn is_over(&self) -> bool {
        self.ended.is_some() || self.is_deleted || self.stopped_at_bytes.is_some()
    }

    fn is_evictable(&self) -> bool {
        self.ended.is_some() && self.is_released && !self.is_deleted
    }

    fn is_parkable(&self) -> bool {
        self.is_idle && self.parking.is_none() && !self.is_over()
    }
}

/// How often ended sessions are looked through.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

impl SessionDirectory {
    pub fn new(
        environment: Environment,
        config: &NodeConfig,
        start_session: StartSession,
        forget_kept: Option<Recipient<ForgetKept>>,
        let_go: Option<Recipient<LetGo>>,
        index: SessionIndex,
    ) -> Self {
        Self {
            capacity: Capacity {
                max_running_sessions: config.max_running_sessions,
                ended_sessions_max: config.ended_sessions_max,
                max_memory_bytes: config.max_memory_bytes,
            },
            retention: config.ended_session_retention,
            drain_timeout: config.drain_timeout,
            start_session,
            forget_kept,
            let_go,
            session_ids: environment.entropy.stream("session_id"),
            sessions: BTreeMap::new(),
            index,
            parked: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            openings_waiting: Openings::default(),
            waiting: Vec::new(),
            openings: 0,
            refusals: 0,
            running: 0,
            memory_bytes: 0,
            is_draining: false,
            started: environment.clock.now(),
            environment,
        }
    }

    fn load(&self) -> Load {
        let mut load = Load {
            running_sessions: self.running,
            memory_bytes: self.memory_bytes,
            ..Load::default()
        };
        for entry in self.sessions.values() {
            if entry.is_evictable() {
                load.ended_sessions += 1;
                load.evictable_bytes += entry.memory_bytes;
            } else if entry.is_returning() {
                load.returning_bytes += entry.memory_bytes;
            } else if entry.parking.is_some() {
                load.leaving_sessions += 1;
                load.leaving_bytes += entry.memory_bytes;
            } else if entry.is_parkable() {
                load.idle_sessions += 1;
                load.idle_bytes += entry.memory_bytes;
            }
        }
        load
    }

    /// What does not give way when memory is short.
    fn lasting_bytes(&self) -> u64 {
        let Load { evictable_bytes, idle_bytes, leaving_bytes, .. } = self.load();
        self.memory_bytes - evictable_bytes - idle_bytes - leaving_bytes
    }

    /// Makes room for those that grew, lets them wait for what is about to come back, or stops who grew
    /// last; the others are judged again when its memory is free.
    fn settle_growth(&mut self) {
        while let Some(&session) = self.waiting.last() {
            if self.memory_bytes <= self.capacity.max_memory_bytes
                || self.environment.makes(Mistake::IgnoresMemoryLimit)
            {
                // As nearly always; the load is a look at all sessions.
                self.waiting.clear();
                return;
            }
            match admission::after_growth(self.load(), self.capacity) {
                Growth::Fits => self.waiting.clear(),
                Growth::AwaitReturn => return,
                Growth::EvictOldestEnded => self.evict_oldest_ended(),
                Growth::ParkLargestIdle => self.park_largest_idle(),
                Growth::EndSession => {
                    self.waiting.pop();
                    if let Some(entry) = self.sessions.get_mut(&session) {
                        entry.stopped_at_bytes = Some(entry.memory_bytes);
                        entry.handle.stop.do_send(StopSession(EndReason::MemoryBudget));
                    }
                }
            }
        }
    }

    fn evict_oldest_ended(&mut self) {
        let oldest = self
            .sessions
            .iter()
            .filter(|(_, entry)| entry.is_evictable())
            .map(|(&session, entry)| (entry.ended, entry.opening, session))
            .min();
        if let Some((.., session)) = oldest {
            self.remove(session, SessionRemoved::Purged);
        }
    }

    fn remove(&mut self, session: SessionId, cause: SessionRemoved) {
        if self.forget(session) {
            self.environment.recorder.record(Event::SessionRemoved { session, cause });
        }
    }

    /// Has others reach a session, or not, as it stands in the books.
    fn update_index(&self, session: SessionId) {
        let can_be_reached = |entry: &&Entry| !entry.is_deleted && entry.parking.is_none();
        let entry = self.sessions.get(&session).filter(can_be_reached);
        self.index.set(session, entry.map(|entry| Arc::clone(&entry.handle)));
    }

    /// Drops our handle; the actor stops when its last handle is gone.
    fn forget(&mut self, session: SessionId) -> bool {
        let Some(entry) = self.sessions.remove(&session) else { return false };
        self.index.set(session, None);
        entry.handle.forget_residuals.do_send(ForgetResiduals(session));
        self.memory_bytes -= entry.memory_bytes;
        self.running -= usize::from(entry.ended.is_none());
        true
    }

    fn account(&mut self, session: SessionId, memory_bytes: u64) -> Option<&mut Entry> {
        let entry = self.sessions.get_mut(&session)?;
        self.memory_bytes = self.memory_bytes - entry.memory_bytes + memory_bytes;
        entry.memory_bytes = memory_bytes;
        Some(entry)
    }

    fn sweep(&mut self, ctx: &mut Context<Self>) {
        let now = self.environment.clock.now();
        self.forget_expired_parked(now);
        let is_stale = |entry: &Entry| {
            entry.is_evictable()
                && entry.ended.is_some_and(|ended| now.since(ended) >= self.retention)
        };
        let stale: Vec<SessionId> = self
            .sessions
            .iter()
            .filter(|(_, entry)| is_stale(entry))
            .map(|(&session, _)| session)
            .collect();
        for session in stale {
            self.remove(session, SessionRemoved::Expired);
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

    fn handle(&mut self, find: FindSession, ctx: &mut Self::Context) -> Self::Result {
        let entry = self.sessions.get_mut(&find.0).filter(|entry| !entry.is_deleted);
        MessageResult(match entry {
            Some(Entry { parking: Some(travellers), .. }) => {
                Found::OnItsWay { arrival: travellers.join(), duty: None }
            }
            Some(entry) => Found::Here(Arc::clone(&entry.handle)),
            None => self.find_parked(find.0, ctx),
        })
    }
}

impl Handler<ListSessions> for SessionDirectory {
    type Result = MessageResult<ListSessions>;

    fn handle(&mut self, _: ListSessions, _: &mut Self::Context) -> Self::Result {
        let mut entries: Vec<&Entry> =
            self.sessions.values().filter(|entry| !entry.is_deleted).collect();
        entries.sort_by_key(|entry| entry.opening);
        let handles = entries.into_iter().map(|entry| Arc::clone(&entry.handle)).collect();
        MessageResult((handles, self.parked_statuses()))
    }
}

impl Handler<DeleteSession> for SessionDirectory {
    type Result = MessageResult<DeleteSession>;

    fn handle(&mut self, delete: DeleteSession, _: &mut Self::Context) -> Self::Result {
        let session = delete.0;
        let Some(entry) = self.sessions.get_mut(&session).filter(|entry| !entry.is_deleted) else {
            return MessageResult(self.delete_parked(session));
        };
        if let Some(travellers) = &mut entry.parking {
            return MessageResult(Deletion::OnItsWay(travellers.join()));
        }
        entry.is_deleted = true;
        entry.handle.stop.do_send(StopSession(EndReason::Deleted));
        let cause = SessionRemoved::Deleted;
        self.environment.recorder.record(Event::SessionRemoved { session, cause });
        self.update_index(session);
        self.forget_if_deleted(session);
        MessageResult(Deletion::Done)
    }
}

impl SessionDirectory {
    /// A deleted session leaves the books when nothing of it is out any more.
    fn forget_if_deleted(&mut self, session: SessionId) {
        let is_gone = |entry: &Entry| entry.is_deleted && entry.is_released;
        if self.sessions.get(&session).is_some_and(is_gone) {
            self.forget(session);
        }
    }
}

impl Handler<SessionGrew> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, grew: SessionGrew, _: &mut Self::Context) {
        let SessionGrew { session, memory_bytes } = grew;
        let before = self.memory_bytes;
        if let Some(entry) = self.account(session, memory_bytes) {
            // What an ended session still reports is the return of what was out.
            entry.is_released |= entry.ended.is_some();
        }
        if self.memory_bytes > before {
            self.waiting.retain(|&other| other != session);
            self.waiting.push(session);
        }
        self.forget_if_deleted(session);
        self.settle_growth();
        self.settle_openings();
    }
}

impl Handler<SessionEnded> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, ended: SessionEnded, _: &mut Self::Context) {
        let SessionEnded { session, memory_bytes, is_released, parked, has_moved } = ended;
        let now = self.environment.clock.now();
        if let Some(entry) = self.account(session, memory_bytes)
            && entry.ended.is_none()
        {
            entry.ended = Some(now);
            entry.is_released = is_released;
            self.running -= 1;
        }
        match parked {
            Some(parked) => self.note_parked(session, *parked),
            None if has_moved => self.note_moved(session),
            None => self.note_not_parked(session),
        }
        self.forget_if_deleted(session);
        self.settle_growth();
        self.settle_openings();
        self.let_go_if_drained();
    }
}

impl SessionDirectory {
    /// Who listens still may take his time: others need not wait for that.
    fn let_go_if_drained(&self) {
        if let Some(store) = self.let_go.as_ref().filter(|_| self.is_draining && self.running == 0)
        {
            store.do_send(LetGo);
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
            idle_sessions: self.load().idle_sessions,
            evicted_sessions: self.parked.len(),
            memory_usage_mb: self.memory_bytes as f64 / 1e6,
            memory_limit_mb: self.capacity.max_memory_bytes as f64 / 1e6,
            opened_sessions_total: self.openings,
            rejected_sessions_total: self.refusals,
            store: None,
            totals: None,
        })
    }
}

impl Handler<GetRoom> for SessionDirectory {
    type Result = MessageResult<GetRoom>;

    fn handle(&mut self, _: GetRoom, _: &mut Self::Context) -> Self::Result {
        let Load { idle_sessions, leaving_sessions, .. } = self.load();
        let staying = self.running.saturating_sub(idle_sessions + leaving_sessions);
        MessageResult(Room {
            sessions: self.capacity.max_running_sessions.saturating_sub(staying) as u64,
            bytes: self.capacity.max_memory_bytes.saturating_sub(self.lasting_bytes()),
        })
    }
}

impl Handler<Drain> for SessionDirectory {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: Drain, _: &mut Self::Context) -> Self::Result {
        self.is_draining = true;
        self.settle_openings();
        self.environment.recorder.record(Event::DrainStarted { sessions: self.running });
        let stops: Vec<_> = self
            .sessions
            .values()
            .map(|entry| entry.handle.stop.send(StopSession(EndReason::Draining)))
            .collect();
        let limit = self.environment.clock.sleep(self.drain_timeout);
        Box::pin(async move {
            // Whoever has not taken its end frame by the limit is cut off with the process.
            futures_util::future::select(Box::pin(join_all(stops)), Box::pin(limit)).await;
        })
    }
}
