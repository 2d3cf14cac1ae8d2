//! A watchdog for one subscriber: notifies the session when the subscriber leaves, and disconnects
//! it if it stalls.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use futures_util::future::{Either, select};
use weir_policy::ids::{SessionId, SubscriptionId};
use weir_runtime::environment::Environment;
use weir_runtime::event::{Event, LeaveReason};
use weir_runtime::measurement::Measurement;
use weir_runtime::tasks::race;
use weir_runtime::watched::Watched;
use weir_stream::frame_channel::SubscriberMonitor;

use crate::messages::SubscriberGone;

/// The stall timeout while the node shuts down. It is short, because the next process waits for this
/// one's port and store, and a subscriber of a live session can resume there.
const DRAIN_STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Watches one subscriber's stream, disconnects it if it stalls, and notifies the session when the
/// subscriber is gone.
pub(crate) struct SubscriberWatchdog {
    pub session: SessionId,
    pub subscription: SubscriptionId,
    pub monitor: SubscriberMonitor,
    pub gone: Recipient<SubscriberGone>,
    pub is_draining: Arc<Watched<bool>>,
}

impl SubscriberWatchdog {
    /// Runs until the subscriber leaves or stalls, then notifies the session.
    pub(crate) async fn run(self, environment: Environment, stall_timeout: Duration) {
        let Self { session, subscription, monitor, gone, is_draining } = self;
        let recorder = &environment.recorder;
        recorder.record(Event::SubscriberJoined { session, subscription });

        let mut conflated = 0;
        let mut was_slow = false;
        let mut count_conflated = || {
            let count = monitor.conflated() - conflated;
            conflated += count;
            if count > 0 {
                recorder.record(Event::FramesConflated { session, subscription, count });
            }
            count
        };
        let on_check = |is_blocked| {
            let is_slow = count_conflated() > 0 || is_blocked;
            if std::mem::replace(&mut was_slow, is_slow) != is_slow {
                recorder.measure(Measurement::SubscriberLag { is_slow });
            }
        };
        let drain = is_draining.wait_for(|is_draining| is_draining.then_some(()));
        let cause =
            wait_for_disconnect(&monitor, &environment, stall_timeout, drain, on_check).await;

        count_conflated();
        if was_slow {
            recorder.measure(Measurement::SubscriberLag { is_slow: false });
        }
        recorder.record(Event::SubscriberLeft { session, subscription, cause });
        gone.do_send(SubscriberGone { subscription, cause });
    }
}

/// Resolves when a subscriber leaves, or aborts it once it has made no progress for
/// `stall_timeout`, which is shortened when `drain` resolves. Each regular check calls `on_check` with
/// whether the subscriber has been blocked since the last one.
pub async fn wait_for_disconnect(
    monitor: &SubscriberMonitor,
    environment: &Environment,
    stall_timeout: Duration,
    drain: impl Future<Output = ()>,
    on_check: impl FnMut(bool),
) -> LeaveReason {
    let during_drain = async {
        drain.await;
        watch_progress(monitor, environment, DRAIN_STALL_TIMEOUT, |_| {}).await
    };
    race(watch_progress(monitor, environment, stall_timeout, on_check), during_drain).await
}

async fn watch_progress(
    monitor: &SubscriberMonitor,
    environment: &Environment,
    stall_timeout: Duration,
    mut on_check: impl FnMut(bool),
) -> LeaveReason {
    let clock = &environment.clock;
    let mut last_writes = 0;
    let mut last_progress = clock.now();
    let mut closed = pin!(monitor.closed());
    loop {
        // Check four times per timeout, so that a stall is detected at most 25% late.
        let next_check = pin!(clock.sleep(stall_timeout / 4));
        match select(closed.as_mut(), next_check).await {
            Either::Left((true, _)) => return LeaveReason::Completed,
            Either::Left((false, _)) if monitor.is_interrupted() => return LeaveReason::Aborted,
            // Its queue overflowed, or another subscription on the same socket stalled.
            Either::Left((false, _)) if monitor.is_aborted() => return LeaveReason::Stalled,
            Either::Left((false, _)) => return LeaveReason::Disconnected,
            Either::Right(((), _)) => {}
        }

        let now = clock.now();
        let writes = monitor.write_count();
        let has_progressed = monitor.is_idle() || writes != last_writes;
        on_check(!has_progressed);
        if has_progressed {
            last_writes = writes;
            last_progress = now;
        } else if now.since(last_progress) >= stall_timeout {
            monitor.abort();
            return LeaveReason::Stalled;
        }
    }
}
