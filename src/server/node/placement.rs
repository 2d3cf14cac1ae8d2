//! The threads on which a node's actors run.

use std::sync::{Arc, LazyLock};

use actix::{Actor, Addr, Arbiter, ArbiterHandle, Context};
use rayon::{ThreadPool, ThreadPoolBuilder};
use weir_policy::scheduling::Priority;
use weir_solver::advanced::with_thread_pool;

/// The amount by which the nice value of a thread with a low priority is raised. The scheduler then
/// gives it a tenth of a core that it shares with a busy event loop.
#[cfg(target_os = "linux")]
const NICE_INCREMENT: i32 = 10;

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

    pub(crate) fn worker_executor(self, priority: Priority) -> Executor {
        let executor = self.executor();
        if let (Executor::Thread(thread), Priority::Low) = (&executor, priority) {
            thread.spawn_fn(lower_thread_priority);
        }
        executor
    }
}

/// Lets the event loops preempt the calling thread. Has an effect only on Linux, where each thread has
/// its own nice value.
pub fn lower_thread_priority() {
    // A sandbox may forbid the call, which affects only the latency in an overload.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::nice(NICE_INCREMENT);
}

/// Runs a background `setup`, and its parallel parts on a pool of their own. One task of a factorization can
/// occupy a thread for minutes, so in the global pool it would stall the iterations of all large sessions.
pub(crate) fn with_setup_threads<T>(setup: impl FnOnce() -> T) -> T {
    static POOL: LazyLock<Option<Arc<ThreadPool>>> = LazyLock::new(|| {
        let builder = ThreadPoolBuilder::new().start_handler(|_| lower_thread_priority());
        builder.build().ok().map(Arc::new)
    });
    with_thread_pool(|| POOL.clone(), setup)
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

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use weir_solver::{Factorization, gallery};

    use super::*;

    #[test]
    fn setup_needs_no_thread_of_the_global_pool() {
        let (matrix, _) = gallery::poisson_3d(24, 1).unwrap().into_parts();

        let barrier = Arc::new(Barrier::new(rayon::current_num_threads() + 1));
        let blocked = Arc::clone(&barrier);
        rayon::spawn_broadcast(move |_| {
            blocked.wait();
            blocked.wait();
        });

        barrier.wait();
        let factorization = with_setup_threads(|| Factorization::new(&matrix));
        barrier.wait();
        assert!(factorization.is_ok());
    }
}
