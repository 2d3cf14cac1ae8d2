//! The simulated link between a node and its clients.
//!
//! Like TCP, it delivers requests and responses in order and at most once. When it breaks, neither
//! side knows which messages in flight were delivered.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::watched::Watched;

/// Extra latency of each message on a slow link.
const SLOW_LINK_DELAY: Duration = Duration::from_millis(20);

/// The simulated network path between one node and all of its clients, which faults can cut, slow
/// down or make drop responses. Clones share state.
#[derive(Clone)]
pub(crate) struct ClientLink(Rc<State>);

struct State {
    clock: Clock,
    /// Number of times that a simulated partition has broken all of a node's client connections.
    /// Requests in flight fail when it increases.
    cut_count: Watched<u64>,
    cut_until: Cell<Moment>,
    drop_replies_until: Cell<Moment>,
    slow_until: Cell<Moment>,
}

impl State {
    /// Extends a fault to at least `duration` from now, without shortening one that is already
    /// active.
    fn extend(&self, until: &Cell<Moment>, duration: Duration) {
        until.set(until.get().max(self.clock.now().after(duration)));
    }
}

impl ClientLink {
    pub(crate) fn new(clock: Clock) -> Self {
        Self(Rc::new(State {
            clock,
            cut_count: Watched::default(),
            cut_until: Cell::default(),
            drop_replies_until: Cell::default(),
            slow_until: Cell::default(),
        }))
    }

    /// Breaks all connections and refuses new ones for `duration`.
    pub(crate) fn cut_for(&self, duration: Duration) {
        self.0.extend(&self.0.cut_until, duration);
        let cut_count = *self.0.cut_count.borrow();
        self.0.cut_count.replace(cut_count + 1);
    }

    /// Delivers requests but drops responses for `duration`, and then breaks the affected
    /// connections.
    pub(crate) fn drop_replies_for(&self, duration: Duration) {
        self.0.extend(&self.0.drop_replies_until, duration);
    }

    pub(crate) fn slow_down_for(&self, duration: Duration) {
        self.0.extend(&self.0.slow_until, duration);
    }

    /// Returns the extra latency of a message between a simulated node and a client: 20 ms during a
    /// slow-link fault, and zero otherwise.
    pub(crate) fn delay(&self) -> Duration {
        if self.0.clock.now() < self.0.slow_until.get() { SLOW_LINK_DELAY } else { Duration::ZERO }
    }

    /// Awaits the response to a simulated client's request, subject to the network faults between
    /// client and node. Returns `None` if the connection breaks before the response arrives.
    pub(crate) async fn round_trip<T>(&self, exchange: impl Future<Output = T>) -> Option<T> {
        let State { clock, cut_count, cut_until, drop_replies_until, .. } = &*self.0;
        if clock.now() < cut_until.get() {
            return None;
        }
        let cuts_at_start = *cut_count.borrow();
        let cut = cut_count.wait_for(|&cut_count| (cut_count > cuts_at_start).then_some(()));
        let reply = match select(pin!(cut), pin!(exchange)).await {
            Either::Left(_) => return None,
            Either::Right((reply, _)) => reply,
        };
        let remaining = drop_replies_until.get().since(clock.now());
        if remaining.is_zero() {
            return Some(reply);
        }
        clock.sleep(remaining).await;
        None
    }
}
