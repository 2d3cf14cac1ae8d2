//! Wakes the tasks of sockets, which live on other threads, for several frames at a time. To wake a thread that
//! sleeps takes a call of the kernel on this side and two on the other: with a thousand sessions that change by
//! turns that was a tenth of the work of telling them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::task::Waker;

use crate::ids::NodeId;

thread_local! {
    /// Who is to be woken when a node has done on this thread what is ready now. In a simulated world nodes share
    /// their thread, and one of them may stand still.
    static PENDING_WAKERS: RefCell<BTreeMap<NodeId, Vec<Waker>>> = const { RefCell::new(BTreeMap::new()) };
}

/// Wakes whoever is waiting, also when the thread ends before that.
struct WakeGuard(NodeId);

impl Drop for WakeGuard {
    fn drop(&mut self) {
        // A thread lets go of its tasks before its variables, so nobody is forgotten among these.
        let take = |wakers: &RefCell<BTreeMap<_, Vec<_>>>| {
            wakers.borrow_mut().get_mut(&self.0).map(std::mem::take)
        };
        let wakers = PENDING_WAKERS.try_with(take).ok().flatten();
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

/// Wakes a task as soon as the thread of this actor has nothing else to do, or has polled some dozens of its tasks.
pub fn wake_soon(node: NodeId, waker: Waker) {
    let is_first = PENDING_WAKERS.with_borrow_mut(|wakers| {
        let wakers = wakers.entry(node).or_default();
        wakers.push(waker);
        wakers.len() == 1
    });
    if is_first {
        let guard = WakeGuard(node);
        actix_rt::spawn(async move {
            // Comes back when the thread has looked for events.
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
                    assert_eq!(count(&counter), 0, "{before} others were ready");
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
