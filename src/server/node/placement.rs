//! The threads on which a node's actors run.

use actix::{Actor, Addr, Arbiter, ArbiterHandle, Context};

/// Whether a node's actors run on dedicated threads, as in the server, or all on one thread, as in
/// a simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// Sessions and workers run on dedicated threads.
    Threads,
    /// All actors run on the thread that starts the node, as virtual time requires.
    OneThread,
}

impl Placement {
    pub(crate) fn executor(self) -> Executor {
        match self {
            Self::Threads => Executor::Thread(Arbiter::new().handle()),
            Self::OneThread => Executor::Current,
        }
    }
}

/// The thread on which an actor is started.
#[derive(Debug, Clone)]
pub(crate) enum Executor {
    Thread(ArbiterHandle),
    /// Starts the actor on the calling thread instead of a dedicated one.
    Current,
}

impl Executor {
    pub(crate) fn start<A: Actor<Context = Context<A>>>(
        &self,
        factory: impl FnOnce(&mut Context<A>) -> A + Send + 'static,
    ) -> Addr<A> {
        match self {
            Self::Thread(thread) => A::start_in_arbiter(thread, factory),
            Self::Current => A::create(factory),
        }
    }
}
