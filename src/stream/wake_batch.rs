//! Batched wakeups of socket tasks, which run on other threads.
//!
//! Waking a sleeping thread costs one system call on the waking side and two on the other. With a
//! thousand sessions updated in turn, that was a tenth of the cost of publishing.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::task::Waker;

use crate::ids::NodeId;

thread_local! {
    /// Wakers to fire once this thread has run a node's ready tasks. They are keyed by node because
    /// simulated nodes share a thread, and one of them may be paused.
    static PENDING_WAKERS: RefCell<BTreeMap<NodeId, Vec<Waker>>> = const { RefCell::new(BTreeMap::new()) };
}

/// Fires a node's pending wakers on drop, so that they fire even if the thread exits first.
struct WakeGuard(NodeId);

impl Drop for WakeGuard {
    fn drop(&mut self) {
        // A thread drops its tasks before its thread-locals, so no waker is lost here.
        let take = |wakers: &RefCell<BTreeMap<_, Vec<_>>>| {
            wakers.borrow_mut().get_mut(&self.0).map(std::mem::take)
        };
        let wakers = PENDING_WAKERS.try_with(take).ok().flatten();
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

/// Wakes a task once the current thread is idle or has polled a few dozen tasks, in one batch with
/// the other wakeups of `node`.
pub fn wake_soon(node: NodeId, waker: Waker) {
    let is_first = PENDING_WAKERS.with_borrow_mut(|wakers| {
        let wakers = wakers.entry(node).or_default();
        wakers.push(waker);
        wakers.len() == 1
    });
    if is_first {
        let guard = WakeGuard(node);
        actix_rt::spawn(async move {
            // Resumes after the runtime has polled for events.
            tokio::task::yield_now().await;
            drop(guard);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use tokio::task::LocalSet;

    use super::*;

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn count(counter: &WakeCounter) -> usize {
        counter.0.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn wakeups_are_batched_after_ready_tasks() {
        let counter = Arc::new(WakeCounter::default());
        let tasks = LocalSet::new();
        for before in 0..5 {
            let counter = Arc::clone(&counter);
            tasks.spawn_local(async move {
                wake_soon(NodeId(0), Waker::from(Arc::clone(&counter)));
                tokio::task::spawn_local(async move {
                    assert_eq!(count(&counter), 0, "woken too early, after {before} other tasks");
                });
            });
        }
        tasks.await;
        assert_eq!(count(&counter), 5);
    }

    #[tokio::test]
    async fn pending_wakers_fire_on_thread_exit() {
        let counter = Arc::new(WakeCounter::default());
        let tasks = LocalSet::new();
        tasks.run_until(async { wake_soon(NodeId(0), Waker::from(Arc::clone(&counter))) }).await;
        assert_eq!(count(&counter), 0);
        drop(tasks);
        assert_eq!(count(&counter), 1);
    }
}
