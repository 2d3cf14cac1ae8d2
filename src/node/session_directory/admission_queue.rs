//! Admission control. A new session is admitted, rejected, or queued briefly while idle sessions
//! are evicted.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::{Context, Handler};
use rand::RngExt;
use tokio::sync::oneshot;
use weir_solver::MethodName;
use weir_solver::advanced::SolverExt;

use crate::ids::SessionId;
use crate::node::messages::{OpenFailure, OpenSession};
use crate::node::session_directory::{Entry, SessionDirectory};
use crate::policy::admission::{self, Admission, Overload, SESSION_VECTORS};
use crate::runtime::cancellable::Cancellable;
use crate::runtime::event::Event;

use crate::runtime::seeded_bug::SeededBug;
use crate::session::messages::{OpenError, SessionSeed};
use crate::session::timer::run_later;

/// Maximum number of sessions waiting for capacity. Each one already occupies memory.
const MAX_QUEUED: usize = 16;
/// Maximum time for which a new session waits for idle sessions to be evicted before it is
/// rejected. An eviction takes one write of the session, limited by the speed of the storage.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

type OpenResult = Result<SessionId, OpenFailure>;

/// A FIFO queue of sessions waiting for capacity.
#[derive(Default)]
pub struct AdmissionQueue {
    waiting: VecDeque<QueuedOpen>,
    last_ticket: u64,
}

struct QueuedOpen {
    ticket: u64,
    open: Box<OpenSession>,
    reply: oneshot::Sender<OpenResult>,
}

/// Whether a new session starts now, waits for evictions to free capacity, or is rejected.
enum AdmissionDecision {
    Admit,
    /// The new session is queued, because evictions in progress will free enough capacity for it,
    /// unless a session declines to be evicted.
    Wait,
    Reject(OpenError),
}

impl SessionDirectory {
    fn decide_admission(&mut self, needed_bytes: u64) -> AdmissionDecision {
        if self.is_draining {
            return AdmissionDecision::Reject(OpenError::Draining);
        }
        if self.environment.has_seeded_bug(SeededBug::IgnoresMemoryLimit) {
            return AdmissionDecision::Admit;
        }
        loop {
            match admission::admit(self.load(), self.capacity, needed_bytes) {
                Admission::Admit => return AdmissionDecision::Admit,
                Admission::PurgeOldestEnded => self.purge_oldest_ended(),
                Admission::EvictLargestIdle => self.evict_largest_idle(),
                Admission::AwaitEviction => return AdmissionDecision::Wait,
                Admission::Reject(overload) => return AdmissionDecision::Reject(overload.into()),
            }
        }
    }

    fn reject(&mut self, error: OpenError, open: Box<OpenSession>) -> OpenResult {
        self.rejected_total += 1;
        self.environment.recorder.record(Event::SessionRejected { reason: error.as_str() });
        Err(OpenFailure { error, request: Some(open) })
    }

    fn open(&mut self, open: OpenSession) -> SessionId {
        let OpenSession {
            tenant,
            origin,
            solver,
            stream,
            warnings,
            subscriber,
            restored,
            checkpoint,
        } = open;
        let memory_bytes = solver.memory_bytes();
        let vector_bytes = SESSION_VECTORS * 8 * solver.order() as u64;
        // `hybrid` adapts to the free memory. An explicit method cannot, but a persisted session
        // can wait for capacity.
        let can_wait = checkpoint.is_some() && solver.options().method != MethodName::Hybrid;
        let other_sessions_bytes = if can_wait { 0 } else { self.unreclaimable_bytes() };
        let used_bytes = other_sessions_bytes.saturating_add(memory_bytes + vector_bytes);
        let session = match &restored {
            Some(restored) => restored.session,
            None => SessionId::from_random_bits(self.session_ids.random()),
        };
        self.names.adopt(session, &tenant, &stream);
        let seed = SessionSeed {
            session,
            tenant,
            origin,
            solver,
            stream,
            warnings,
            subscriber,
            restored,
            checkpoint,
            max_solver_bytes: self.capacity.max_memory_bytes.saturating_sub(used_bytes),
        };
        let handle = Arc::new((self.start_session)(seed));
        self.opened_total += 1;
        let entry = Entry {
            handle,
            open_order: self.opened_total,
            memory_bytes,
            ended: None,
            is_released: false,
            stopped_at_bytes: None,
            is_deleted: false,
            is_idle: false,
            eviction_waiters: None,
        };
        self.sessions.insert(session, entry);
        self.update_index(session);
        self.running += 1;
        self.memory_bytes += memory_bytes;
        // Dropping the entry wakes the restore waiters, whose next lookup finds the session.
        self.evicted.remove(&session);
        session
    }

    /// Admits queued sessions in order, as far as capacity allows.
    pub(super) fn admit_queued(&mut self) {
        for _ in 0..self.admission_queue.waiting.len() {
            let Some(waiting) = self.admission_queue.waiting.pop_front() else { return };
            if waiting.reply.is_closed() {
                continue;
            }
            let result = match self.decide_admission(waiting.open.solver.memory_bytes()) {
                AdmissionDecision::Admit => Ok(self.open(*waiting.open)),
                AdmissionDecision::Wait => {
                    self.admission_queue.waiting.push_front(waiting);
                    return;
                }
                AdmissionDecision::Reject(error) => self.reject(error, waiting.open),
            };
            // If the caller has disconnected, the session ends for lack of subscribers or at its
            // maximum duration.
            let _ = waiting.reply.send(result);
        }
    }

    fn enqueue(
        &mut self,
        open: OpenSession,
        ctx: &mut Context<Self>,
    ) -> oneshot::Receiver<OpenResult> {
        let (reply, response) = oneshot::channel();
        let queue = &mut self.admission_queue;
        queue.last_ticket += 1;
        let ticket = queue.last_ticket;
        queue.waiting.push_back(QueuedOpen { ticket, open: Box::new(open), reply });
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
        let error = self.overload_error(waiting.open.solver.memory_bytes());
        let _ = waiting.reply.send(self.reject(error, waiting.open));
        self.admit_queued();
    }

    fn overload_error(&self, needed_bytes: u64) -> OpenError {
        let limit_bytes = self.capacity.max_memory_bytes;
        let free_bytes = limit_bytes.saturating_sub(self.memory_bytes);
        OpenError::Overloaded(match needed_bytes <= free_bytes {
            true => Overload::Sessions { limit: self.capacity.max_running_sessions },
            false => Overload::Memory { needed_bytes, free_bytes, limit_bytes },
        })
    }
}

impl Handler<OpenSession> for SessionDirectory {
    type Result = Cancellable<OpenResult>;

    fn handle(&mut self, open: OpenSession, ctx: &mut Self::Context) -> Self::Result {
        self.admission_queue.waiting.retain(|waiting| !waiting.reply.is_closed());
        let needed_bytes = open.solver.memory_bytes();
        let result = match self.decide_admission(needed_bytes) {
            AdmissionDecision::Admit => Ok(self.open(open)),
            AdmissionDecision::Wait if self.admission_queue.waiting.len() < MAX_QUEUED => {
                let response = self.enqueue(open, ctx);
                let stopped = OpenFailure { error: OpenError::Draining, request: None };
                return Cancellable::new(async move { response.await.unwrap_or(Err(stopped)) });
            }
            AdmissionDecision::Wait => {
                let error = self.overload_error(needed_bytes);
                self.reject(error, Box::new(open))
            }
            AdmissionDecision::Reject(error) => self.reject(error, Box::new(open)),
        };
        Cancellable::new(std::future::ready(result))
    }
}
