//! Helpers for asynchronous tasks that run alongside a node's actors.

use std::pin::pin;

use actix::{Actor, Addr, Context, Handler, Message};
use futures_util::future::select;

/// Returns the output of whichever future completes first, and drops the other. `preferred` wins if
/// both are ready.
pub async fn race<T>(preferred: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    select(pin!(preferred), pin!(other)).await.factor_first().0
}

/// A handle for spawning tasks on the thread of a [`TaskHost`]. It can be used from any thread.
#[derive(Debug, Clone)]
pub struct Spawner(pub Addr<TaskHost>);

impl Spawner {
    /// Returns a handle for the calling thread, which must run an actix system.
    pub fn on_current_thread() -> Self {
        Self(TaskHost.start())
    }

    /// Spawns the future that `task` creates. The caller must bound the number of tasks.
    pub fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        task: impl FnOnce() -> F + Send + 'static,
    ) {
        self.0.do_send(Spawn(Box::new(move || drop(actix_rt::spawn(task())))));
    }
}

/// The actor on whose thread spawned tasks run. In a simulation, the tasks freeze when their node
/// does.
#[derive(Debug)]
pub struct TaskHost;

#[derive(Message)]
#[rtype(result = "()")]
struct Spawn(Box<dyn FnOnce() + Send>);

impl Actor for TaskHost {
    type Context = Context<Self>;
}

impl Handler<Spawn> for TaskHost {
    type Result = ();

    fn handle(&mut self, Spawn(spawn): Spawn, _: &mut Self::Context) {
        spawn();
    }
}
