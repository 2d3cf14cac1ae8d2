//! New sessions: admitted at once, refused at once, or held for a moment while idle ones make room.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::{Context, Handler};
use rand::RngExt;
use tokio::sync::oneshot;
use weir_solver::MethodName;
use weir_solver::advanced::SolverExt;

use crate::ids::SessionId;
use crate::node::messages::{NotOpened, OpenSession};
use crate::node::session_directory::{Entry, SessionDirectory};
use crate::policy::admission::{self, Admission, Overload};
use crate::runtime::cancellable::Cancellable;
use crate::runtime::event::Event;
use crate::runtime::mistake::Mistake;
use crate::session::messages::{OpenRefused, SessionSeed};
use crate::session::timer::run_later;

/// Sessions that may wait for room. Each is in memory already.
const WAITING_MAX: usize = 16;
/// How long one waits. What is parked writes itself down once, at the speed of the storage.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Vectors of length n that a session may keep beside system, `x` and `r`: what its listeners know, what
/// is announced, the best state, a change of `x` under way.
const SESSION_VECTORS: u64 = 4;

type Opened = Result<SessionId, NotOpened>;

/// Those that wait, in the order in which they came.
#[derive(Default)]
pub struct Openings {
    waiting: VecDeque<WaitingOpening>,
    arrivals: u64,
}

struct WaitingOpening {
    arrival: u64,
    open: Box<OpenSession>,
    asker: oneshot::Sender<Opened>,
}

/// Whether a newcomer gets in.
enum Entrance {
    Open,
    /// There will be room, unless somebody changes his mind.
    Soon,
    Refused(OpenRefused),
}

impl SessionDirectory {
    fn entrance(&mut self, needed_bytes: u64) -> Entrance {
        if self.is_draining {
            return Entrance::Refused(OpenRefused::Draining);
        }
        if self.environment.makes(Mistake::IgnoresMemoryLimit) {
            return Entrance::Open;
        }
        loop {
            match admission::admit(self.load(), self.capacity, needed_bytes) {
                Admission::Admit => return Entrance::Open,
                Admission::EvictOldestEnded => self.evict_oldest_ended(),
                Admission::ParkLargestIdle => self.park_largest_idle(),
                Admission::AwaitParking => return Entrance::Soon,
                Admission::Refuse(overload) => return Entrance::Refused(overload.into()),
            }
        }
    }

    fn refuse(&mut self, refused: OpenRefused, open: Box<OpenSession>) -> Opened {
        self.refusals += 1;
        let reason = match refused {
            OpenRefused::Overloaded(_) => "overloaded",
            OpenRefused::Draining => "draining",
        };
        self.environment.recorder.record(Event::SessionRejected { reason });
        Err(NotOpened { refused, open: Some(open) })
    }

    fn open(&mut self, open: OpenSession) -> SessionId {
        let OpenSession { tenant, solver, stream, warnings, listener, restored, checkpoint } = open;
        let memory_bytes = solver.memory_bytes();
        let kept_bytes = SESSION_VECTORS * 8 * solver.order() as u64;
        // `hybrid` makes do with what is free. A named method cannot, but a kept session can wait for room.
        let can_wait = checkpoint.is_some() && solver.options().method != MethodName::Hybrid;
        let bytes_of_others = if can_wait { 0 } else { self.lasting_bytes() };
        let taken_bytes = bytes_of_others.saturating_add(memory_bytes + kept_bytes);
        let session = match &restored {
            Some(restored) => restored.session,
            None => SessionId::from_random_bits(self.session_ids.random()),
        };
        let seed = SessionSeed {
            session,
            tenant,
            solver,
            stream,
            warnings,
            listener,
            restored,
            checkpoint,
            solver_bytes_max: self.capacity.max_memory_bytes.saturating_sub(taken_bytes),
        };
        let handle = Arc::new((self.start_session)(seed));
        self.openings += 1;
        let entry = Entry {
            handle,
            opening: self.openings,
            memory_bytes,
            ended: None,
            is_released: false,
            stopped_at_bytes: None,
            is_deleted: false,
            is_idle: false,
            parking: None,
        };
        self.sessions.insert(session, entry);
        self.update_index(session);
        self.running += 1;
        self.memory_bytes += memory_bytes;
        // Who waits for it finds it here now.
        self.parked.remove(&session);
        session
    }

    /// Lets in who waits, as far as there is room by now.
    pub(super) fn settle_openings(&mut self) {
        for _ in 0..self.openings_waiting.waiting.len() {
            let Some(waiting) = self.openings_waiting.waiting.pop_front() else { return };
            if waiting.asker.is_closed() {
                continue;
            }
            let opened = match self.entrance(waiting.open.solver.memory_bytes()) {
                Entrance::Open => Ok(self.open(*waiting.open)),
                Entrance::Soon => {
                    self.openings_waiting.waiting.push_front(waiting);
                    return;
                }
                Entrance::Refused(refused) => self.refuse(refused, waiting.open),
            };
            // Who has gone by now has a session that ends when nobody listens, or its longest time is over.
            let _ = waiting.asker.send(opened);
        }
    }

    fn hold_back(
        &mut self,
        open: OpenSession,
        ctx: &mut Context<Self>,
    ) -> oneshot::Receiver<Opened> {
        let (asker, answer) = oneshot::channel();
        let openings = &mut self.openings_waiting;
        openings.arrivals += 1;
        let arrival = openings.arrivals;
        openings.waiting.push_back(WaitingOpening { arrival, open: Box::new(open), asker });
        run_later(ctx, &self.environment.clock, WAIT_MAX, move |directory, _| {
            directory.give_up_waiting(arrival);
        });
        answer
    }

    /// Refuses who has waited for too long.
    fn give_up_waiting(&mut self, arrival: u64) {
        let waiting = &mut self.openings_waiting.waiting;
        let Some(at) = waiting.iter().position(|waiting| waiting.arrival == arrival) else {
            return;
        };
        let Some(waiting) = waiting.remove(at) else { return };
        let refused = self.out_of_room(waiting.open.solver.memory_bytes());
        let _ = waiting.asker.send(self.refuse(refused, waiting.open));
        self.settle_openings();
    }

    fn out_of_room(&self, needed_bytes: u64) -> OpenRefused {
        let limit_bytes = self.capacity.max_memory_bytes;
        let free_bytes = limit_bytes.saturating_sub(self.memory_bytes);
        OpenRefused::Overloaded(match needed_bytes <= free_bytes {
            true => Overload::Sessions { limit: self.capacity.max_running_sessions },
            false => Overload::Memory { needed_bytes, free_bytes, limit_bytes },
        })
    }
}

impl Handler<OpenSession> for SessionDirectory {
    type Result = Cancellable<Opened>;

    fn handle(&mut self, open: OpenSession, ctx: &mut Self::Context) -> Self::Result {
        self.openings_waiting.waiting.retain(|waiting| !waiting.asker.is_closed());
        let needed_bytes = open.solver.memory_bytes();
        let opened = match self.entrance(needed_bytes) {
            Entrance::Open => Ok(self.open(open)),
            Entrance::Soon if self.openings_waiting.waiting.len() < WAITING_MAX => {
                let answer = self.hold_back(open, ctx);
                let stopped = NotOpened { refused: OpenRefused::Draining, open: None };
                return Cancellable::new(async move { answer.await.unwrap_or(Err(stopped)) });
            }
            Entrance::Soon => {
                let refused = self.out_of_room(needed_bytes);
                self.refuse(refused, Box::new(open))
            }
            Entrance::Refused(refused) => self.refuse(refused, Box::new(open)),
        };
        Cancellable::new(std::future::ready(opened))
    }
}
