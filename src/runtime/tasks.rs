//! Work that goes on beside the actors of a node.

use std::pin::pin;

use actix::{Actor, Addr, Context, Handler, Message};
use futures_util::future::select;

/// What the first of two futures gives; `preferred` if both are ready. The other one is dropped.
pub async fn race<T>(preferred: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    select(pin!(preferred), pin!(other)).await.factor_first().0
}

/// Starts tasks beside one [`TaskHost`], from any thread.
#[derive(Debug, Clone)]
pub struct Spawner(pub Addr<TaskHost>);

impl Spawner {
    /// The caller bounds how many tasks there are.
    pub fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        task: impl FnOnce() -> F + Send + 'static,
    ) {
        self.0.do_send(Spawn(Box::new(move || drop(actix_rt::spawn(task())))));
    }
}

/// The actor on whose thread tasks run. In a simulated world they stand still with its node.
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
