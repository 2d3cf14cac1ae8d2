//! Runs the SDK's requests on the thread that holds the caller's [`Access`].
//!
//! The SDK requires futures that are `Send`, which those of the HTTP layer are not.

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use weir_http::access::Access;
use weir_runtime::tasks::race;

type Job = Box<dyn FnOnce(Access) -> LocalBoxFuture<'static, ()> + Send>;

#[derive(Debug, Clone)]
pub(crate) struct Executor(mpsc::UnboundedSender<Job>);

/// Cancels all jobs of an [`Executor`] when it is dropped.
pub(crate) struct ExecutorGuard {
    _task: JoinSet<()>,
}

impl Executor {
    /// Starts an executor on the current actix thread.
    pub(crate) fn start(access: Access) -> (Self, ExecutorGuard) {
        let (sender, mut receiver) = mpsc::unbounded_channel::<Job>();
        let mut task = JoinSet::new();
        task.spawn_local(async move {
            let mut jobs = JoinSet::new();
            while let Some(job) = receiver.recv().await {
                while jobs.try_join_next().is_some() {}
                jobs.spawn_local(job(access.clone()));
            }
        });
        (Self(sender), ExecutorGuard { _task: task })
    }

    /// Runs `job`, and cancels it if this future is dropped. Returns `None` if it panics or the
    /// executor has stopped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl AsyncFnOnce(Access) -> T + Send + 'static,
    ) -> Option<T> {
        let (mut reply, result) = oneshot::channel();
        let run = move |access| async move {
            let cancelled = reply.closed().map(|()| None);
            if let Some(output) = race(cancelled, job(access).map(Some)).await {
                drop(reply.send(output));
            }
        };
        self.0.send(Box::new(|access| run(access).boxed_local())).ok()?;
        result.await.ok()
    }
}
