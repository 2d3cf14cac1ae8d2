//! Virtual time for simulations. It stands still while any task is runnable, and jumps to the next
//! timer deadline when all are idle.
//!
//! Tokio's paused clock is not a substitute. Its resolution is 1 ms, so time would have to be
//! scaled, and it approaches a distant deadline in several steps, each as expensive as a message.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::moment::Moment;

/// The virtual clock of one simulation, shared by its clones. It advances only on its own
/// [`runtime`](Self::runtime).
#[derive(Debug, Clone, Default)]
pub struct Timeline(Arc<State>);

#[derive(Debug, Default)]
struct State {
    /// Nanoseconds since the simulation started.
    now: AtomicU64,
    /// The pending timers. The lock is never contended, because a simulation is single-threaded.
    sleepers: Mutex<Sleepers>,
}

#[derive(Debug, Default)]
struct Sleepers {
    /// The wakers of tasks that are sleeping in virtual time, ordered by deadline, then by
    /// registration order.
    waiting: BTreeMap<(Moment, u64), Waker>,
    last_id: u64,
    /// Waker of a dummy task that keeps the runtime from parking after time advances. The other
    /// woken tasks may not get scheduled, for example on a frozen node.
    driver_waker: Option<Waker>,
}

impl Timeline {
    /// Builds a single-threaded runtime that advances this timeline whenever it is idle.
    ///
    /// # Errors
    /// Fails if the operating system is out of resources.
    pub fn runtime(&self) -> io::Result<Runtime> {
        // Use a weak reference to avoid a cycle: the stored wakers keep the runtime alive.
        let state = Arc::downgrade(&self.0);
        let timeline = self.clone();
        let advance = move || {
            if let Some(state) = state.upgrade() {
                Self(state).advance();
            }
        };
        let runtime = Builder::new_current_thread().on_thread_park(advance).build()?;
        runtime.spawn(poll_fn(move |context| {
            timeline.sleepers().driver_waker = Some(context.waker().clone());
            Poll::<()>::Pending
        }));
        Ok(runtime)
    }

    pub fn now(&self) -> Moment {
        Moment::from_nanoseconds(self.0.now.load(Ordering::Relaxed))
    }

    /// Returns a future that resolves after `delay` of virtual time, with nanosecond resolution.
    pub fn sleep(&self, delay: Duration) -> VirtualSleep {
        VirtualSleep { timeline: self.clone(), until: self.now().after(delay), waiting: None }
    }

    /// Jumps to the earliest deadline and wakes the tasks that wait for it. Called when the runtime
    /// is idle.
    fn advance(&self) {
        let Some(&(next, _)) = self.sleepers().waiting.keys().next() else { return };
        self.0.now.store(next.nanoseconds(), Ordering::Relaxed);
        while let Some(waker) = self.take_due(next) {
            waker.wake();
        }
        let driver_waker = self.sleepers().driver_waker.take();
        if let Some(driver_waker) = driver_waker {
            driver_waker.wake();
        }
    }

    /// Removes one waker that is due. The lock is released before the caller wakes it, because
    /// waking may drop other timers.
    fn take_due(&self, now: Moment) -> Option<Waker> {
        let mut sleepers = self.sleepers();
        let first = sleepers.waiting.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    fn sleepers(&self) -> MutexGuard<'_, Sleepers> {
        // Ignoring poison is safe, because no panic can leave the timers partially updated.
        self.0.sleepers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A future that resolves at a deadline on a [`Timeline`].
#[derive(Debug)]
pub struct VirtualSleep {
    timeline: Timeline,
    until: Moment,
    /// The ID under which this sleep is registered with the virtual clock, and the waker to call at
    /// its deadline; `None` until it is first polled.
    waiting: Option<(u64, Waker)>,
}

impl Future for VirtualSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.timeline.now() >= self.until {
            return Poll::Ready(());
        }
        let waker = context.waker();
        if self.waiting.as_ref().is_some_and(|(_, known)| known.will_wake(waker)) {
            return Poll::Pending;
        }
        let mut sleepers = self.timeline.sleepers();
        let id = match &self.waiting {
            Some((id, _)) => *id,
            None => {
                sleepers.last_id += 1;
                sleepers.last_id
            }
        };
        let previous = sleepers.waiting.insert((self.until, id), waker.clone());
        drop(sleepers);
        drop(previous);
        self.waiting = Some((id, waker.clone()));
        Poll::Pending
    }
}

impl Drop for VirtualSleep {
    fn drop(&mut self) {
        if let Some((id, _)) = self.waiting {
            let waker = self.timeline.sleepers().waiting.remove(&(self.until, id));
            drop(waker);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures_util::future::{join_all, select};

    use super::*;

    #[test]
    fn sleepers_wake_in_deadline_order_without_real_delay() {
        let timeline = Timeline::default();
        let woken = RefCell::new(vec![]);
        let year = Duration::from_secs(365 * 24 * 3_600);
        let delays = [year, Duration::from_nanos(3), Duration::ZERO, Duration::from_nanos(3)];
        let sleepers = (0..).zip(delays).map(|(id, delay)| {
            let timeline = &timeline;
            let woken = &woken;
            async move {
                timeline.sleep(delay).await;
                woken.borrow_mut().push((id, timeline.now().since(Moment::default())));
            }
        });
        timeline.runtime().expect("failed to build the runtime").block_on(join_all(sleepers));
        let [last, soon, immediate, _] = delays;
        assert_eq!(woken.take(), [(2, immediate), (1, soon), (3, soon), (0, last)]);
    }

    #[test]
    fn time_advances_when_woken_tasks_do_nothing() {
        let timeline = Timeline::default();
        let second = Duration::from_secs(1);
        let mut unpolled = Box::pin(timeline.sleep(second));
        assert!(unpolled.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        timeline
            .runtime()
            .expect("failed to build the runtime")
            .block_on(timeline.sleep(2 * second));
        assert_eq!(timeline.now().since(Moment::default()), 2 * second);
    }

    #[test]
    fn dropped_sleep_is_deregistered() {
        let timeline = Timeline::default();
        timeline.runtime().expect("failed to build the runtime").block_on(async {
            let long = timeline.sleep(Duration::from_secs(9));
            let short = timeline.sleep(Duration::from_secs(1));
            drop(select(long, short).await);
            timeline.sleep(Duration::from_secs(60)).await;
        });
        assert_eq!(timeline.now().since(Moment::default()), Duration::from_secs(61));
        assert!(timeline.sleepers().waiting.is_empty());
    }
}
