//! Admission control. A new session is admitted, rejected, or queued briefly while other sessions
//! end or are evicted.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::{Context, Handler};
use rand::RngExt;
use tokio::sync::oneshot;
use weir_policy::admission::{self, Admission, Overload, SESSION_VECTORS};
use weir_policy::ids::SessionId;
use weir_policy::session_memory::{Claim, MemoryAccount};
use weir_policy::stored_bytes::StoredBytes;
use weir_runtime::cancellable::Cancellable;
use weir_runtime::event::Event;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_session::messages::SessionSeed;
use weir_session::timer::run_later;
use weir_solver::MethodName;

use crate::actors::session_directory::{Entry, Pool, SessionDirectory};
use crate::messages::{Demand, OpenFailure, OpenSession};
use crate::name_registry::NameState;

/// Maximum number of sessions waiting for capacity. Each one already occupies memory.
const MAX_QUEUED: usize = 16;
/// The waiting sessions may occupy the node's memory limit divided by this, in addition to that limit.
const QUEUED_BYTES_DIVISOR: u64 = 4;
/// Maximum time for which a new session waits for idle sessions to be evicted before it is
/// rejected. An eviction takes one write of the session, limited by the speed of the storage.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

type OpenResult = Result<SessionId, OpenFailure>;

/// A FIFO queue of sessions waiting for capacity.
#[derive(Default)]
pub(crate) struct AdmissionQueue {
    waiting: VecDeque<QueuedOpen>,
    last_ticket: u64,
}

impl AdmissionQueue {
    /// Returns whether `open` may wait on a node with this memory limit. The first session always may.
    fn has_room_for(&self, open: &OpenSession, max_memory_bytes: u64) -> bool {
        let queued_bytes: u64 = self.waiting.iter().map(|queued| queued.open.memory_bytes()).sum();
        let fits = queued_bytes + open.memory_bytes() <= max_memory_bytes / QUEUED_BYTES_DIVISOR;
        self.waiting.is_empty() || (fits && self.waiting.len() < MAX_QUEUED)
    }
}

struct QueuedOpen {
    ticket: u64,
    /// The pool that lacks capacity.
    pool: Pool,
    open: Box<OpenSession>,
    reply: oneshot::Sender<OpenResult>,
}

/// What an admitted session counts toward the limits.
struct Charges {
    memory: Arc<MemoryAccount>,
    /// Present if the session is persisted.
    stored: Option<Arc<StoredBytes>>,
}

/// Whether a new session starts now, waits for capacity, or is rejected.
enum AdmissionDecision {
    Admit(Charges),
    /// The new session is queued, because sessions that are ending or being evicted will free
    /// enough capacity in this pool, unless one declines to be evicted.
    Wait(Pool),
    Reject(NodeError),
}

impl SessionDirectory {
    fn decide_admission(&mut self, open: &OpenSession) -> AdmissionDecision {
        if self.is_draining() {
            return AdmissionDecision::Reject(NodeError::Draining);
        }
        self.try_admit(open).unwrap_or_else(|overload| AdmissionDecision::Reject(overload.into()))
    }

    /// Makes room for a session within its tenant's quotas, and then within the node's limits.
    fn try_admit(&mut self, open: &OpenSession) -> Result<AdmissionDecision, Overload> {
        self.check_size(open)?;
        let stored = self.charge_stored_bytes(open)?;
        let memory = Arc::new(self.memory.open(&open.tenant));
        let needed_bytes = open.memory_bytes();
        if self.environment.has_seeded_bug(SeededBug::IgnoresMemoryLimit) {
            memory.set(needed_bytes);
            return Ok(AdmissionDecision::Admit(Charges { memory, stored }));
        }
        for pool in self.tenant_pool(&open.tenant).into_iter().chain([Pool::Node]) {
            loop {
                match admission::admit(self.load(&pool), self.capacity_of(&pool), needed_bytes) {
                    Admission::Admit => break,
                    Admission::PurgeOldestEnded => self.purge_oldest_ended(&pool),
                    Admission::EvictLargestIdle | Admission::AwaitRelease
                        if open.demand == Demand::Startup =>
                    {
                        return Err(self.overload(&pool, needed_bytes));
                    }
                    Admission::EvictLargestIdle => self.evict_largest_idle(&pool),
                    Admission::AwaitRelease => return Ok(AdmissionDecision::Wait(pool)),
                    Admission::Reject(overload) => return Err(pool.error(overload)),
                }
            }
        }
        // A running session may have just reserved the memory. It will notify the directory.
        if !memory.try_add(needed_bytes, Claim::Essential) {
            return Ok(AdmissionDecision::Wait(Pool::Node));
        }
        Ok(AdmissionDecision::Admit(Charges { memory, stored }))
    }

    /// Checks that this node could run a new live session by itself, and back it up. An imported one
    /// needs no margin, because it may have grown into that.
    fn check_size(&self, open: &OpenSession) -> Result<(), Overload> {
        if !open.stream.live || open.restored.is_some() {
            return Ok(());
        }
        let claim = if open.imported.is_some() { Claim::Essential } else { Claim::Data };
        self.memory.limits().check(open.size(), claim)
    }

    /// Charges the tenant and the node for a session that is to be persisted. Their limits do not
    /// apply to a restored session, which is already in the store.
    fn charge_stored_bytes(
        &mut self,
        open: &OpenSession,
    ) -> Result<Option<Arc<StoredBytes>>, Overload> {
        if open.checkpoint.is_none() {
            return Ok(None);
        }
        let stored = match open.restored {
            Some(_) => self.stored_totals.charge(&open.tenant, open.stored_bytes()),
            None => self.stored_totals.admit(&open.tenant, open.stored_bytes())?,
        };
        Ok(Some(Arc::new(stored)))
    }

    fn reject(&mut self, error: NodeError, open: Box<OpenSession>) -> OpenResult {
        self.rejected_total += 1;
        if let NodeError::Overloaded(overload) = error {
            self.count_exceeded_quota(overload);
        }
        if let Some(reason) = error.rejection_reason() {
            self.environment.recorder.record(Event::SessionRejected { reason });
        }
        Err(OpenFailure { error, request: Some(open) })
    }

    fn open(&mut self, open: OpenSession, charges: Charges) -> SessionId {
        let Charges { memory, stored } = charges;
        let memory_bytes = memory.bytes();
        let max_solver_bytes = self.max_solver_bytes(&open, memory_bytes);
        let OpenSession {
            tenant,
            origin,
            solver,
            stream,
            warnings,
            subscriber,
            restored,
            imported,
            checkpoint,
            demand: _,
        } = open;

        let session = match &restored {
            Some(restored) => restored.session,
            None => SessionId::from_random_bits(self.session_ids.random()),
        };
        let name_state =
            if restored.is_some() { NameState::Unconfirmed } else { NameState::Unbound };
        self.names.adopt(session, &tenant, &stream, name_state);
        let seed = SessionSeed {
            session,
            tenant,
            origin,
            solver,
            stream,
            warnings,
            subscriber,
            restored,
            imported,
            checkpoint,
            max_solver_bytes,
            memory: Arc::downgrade(&memory),
            stored: stored.as_ref().map(Arc::downgrade).unwrap_or_default(),
        };
        let handle = Arc::new((self.start_session)(seed));

        self.opened_total += 1;
        let entry = Entry {
            handle,
            open_order: self.opened_total,
            memory,
            reported_bytes: memory_bytes,
            stored,
            ended_at: None,
            is_released: false,
            stopped_at_bytes: None,
            is_deleted: false,
            is_idle: false,
            eviction_waiters: None,
        };
        self.sessions.insert(session, entry);
        self.update_index(session);
        self.running_sessions += 1;
        // Dropping the entry wakes the restore waiters, whose next lookup finds the session.
        self.evicted.remove(&session);
        session
    }

    /// Returns the memory limit for the solver of a session that is admitted with `memory_bytes`.
    fn max_solver_bytes(&self, open: &OpenSession, memory_bytes: u64) -> u64 {
        let vector_bytes = SESSION_VECTORS * size_of::<f64>() as u64 * open.solver.order() as u64;
        // `hybrid` adapts to the free memory. An explicit method cannot, but a persisted session
        // can wait for capacity.
        let can_adapt = open.solver.options().method == MethodName::Hybrid;
        let can_wait = open.checkpoint.is_some() && !can_adapt;
        let free_bytes_in = |pool: &Pool| {
            let other_sessions_bytes =
                if can_wait { 0 } else { self.load(pool).unreclaimable_bytes() };
            let used_bytes = other_sessions_bytes.saturating_add(memory_bytes + vector_bytes);
            self.capacity_of(pool).max_memory_bytes.saturating_sub(used_bytes)
        };

        // An explicit method is stopped when it outgrows a quota, so that the error can name it.
        let quota = self.tenant_pool(&open.tenant).filter(|_| can_adapt);
        // With less room than this, `hybrid` would settle for a method that may never converge, and
        // keep it. It is better to stop the session if the memory is still in use when it grows.
        let alone_bytes =
            self.capacity.max_memory_bytes.saturating_sub(memory_bytes + vector_bytes);
        let node_bytes = free_bytes_in(&Pool::Node).max(alone_bytes.min(2 * memory_bytes));
        node_bytes.min(quota.as_ref().map_or(u64::MAX, free_bytes_in))
    }

    /// Admits queued sessions in order, as far as capacity allows.
    pub(super) fn admit_queued(&mut self) {
        for _ in 0..self.admission_queue.waiting.len() {
            let Some(waiting) = self.admission_queue.waiting.pop_front() else { return };
            if waiting.reply.is_closed() {
                continue;
            }
            let result = match self.decide_admission(&waiting.open) {
                AdmissionDecision::Admit(charges) => Ok(self.open(*waiting.open, charges)),
                AdmissionDecision::Wait(pool) => {
                    self.admission_queue.waiting.push_front(QueuedOpen { pool, ..waiting });
                    return;
                }
                AdmissionDecision::Reject(error) => self.reject(error, waiting.open),
            };
            // If the caller has disconnected, the session ends for lack of subscribers or at its
            // timeout.
            let _ = waiting.reply.send(result);
        }
    }

    fn enqueue(
        &mut self,
        open: OpenSession,
        pool: Pool,
        ctx: &mut Context<Self>,
    ) -> oneshot::Receiver<OpenResult> {
        let (reply, response) = oneshot::channel();
        let queue = &mut self.admission_queue;
        queue.last_ticket += 1;
        let ticket = queue.last_ticket;
        queue.waiting.push_back(QueuedOpen { ticket, pool, open: Box::new(open), reply });
        run_later(ctx, &self.environment.clock, QUEUE_TIMEOUT, move |directory, _| {
            directory.expire_queued(ticket);
        });
        response
    }

    /// Rejects a queued session whose wait has timed out.
    fn expire_queued(&mut self, ticket: u64) {
        let waiting = &mut self.admission_queue.waiting;
        let Some(index) = waiting.iter().position(|waiting| waiting.ticket == ticket) else {
            return;
        };
        let Some(waiting) = waiting.remove(index) else { return };
        let error = self.overload(&waiting.pool, waiting.open.memory_bytes()).into();
        let _ = waiting.reply.send(self.reject(error, waiting.open));
        self.admit_queued();
    }
}

impl Handler<OpenSession> for SessionDirectory {
    type Result = Cancellable<OpenResult>;

    fn handle(&mut self, open: OpenSession, ctx: &mut Self::Context) -> Self::Result {
        self.admission_queue.waiting.retain(|waiting| !waiting.reply.is_closed());
        let max_bytes = self.capacity.max_memory_bytes;
        let result = match self.decide_admission(&open) {
            AdmissionDecision::Admit(charges) => Ok(self.open(open, charges)),
            AdmissionDecision::Wait(pool)
                if self.admission_queue.has_room_for(&open, max_bytes) =>
            {
                let response = self.enqueue(open, pool, ctx);
                let stopped = OpenFailure { error: NodeError::Draining, request: None };
                return Cancellable::new(async move { response.await.unwrap_or(Err(stopped)) });
            }
            AdmissionDecision::Wait(pool) => {
                let error = self.overload(&pool, open.memory_bytes()).into();
                self.reject(error, Box::new(open))
            }
            AdmissionDecision::Reject(error) => self.reject(error, Box::new(open)),
        };
        Cancellable::new(std::future::ready(result))
    }
}
