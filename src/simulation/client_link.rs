//! The way between a node and all others. Carries what the clients ask and what they are told, in order
//! and once, as TCP does; when it breaks, nobody knows how much of what was under way has arrived.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};

use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::runtime::watched::Watched;

/// How much longer a message takes on a slow link.
const SLOW_LINK_DELAY: Duration = Duration::from_millis(20);

/// Clones are the same one.
#[derive(Clone)]
pub struct ClientLink(Rc<State>);

struct State {
    clock: Clock,
    /// Counts up when all connections break.
    cut_count: Watched<u64>,
    cut_until: Cell<Moment>,
    drop_replies_until: Cell<Moment>,
    slow_until: Cell<Moment>,
}

impl State {
    /// What ails the link already may last longer than what is new.
    fn extend(&self, until: &Cell<Moment>, duration: Duration) {
        until.set(until.get().max(self.clock.now().after(duration)));
    }
}

impl ClientLink {
    pub fn new(clock: Clock) -> Self {
        Self(Rc::new(State {
            clock,
            cut_count: Watched::default(),
            cut_until: Cell::default(),
            drop_replies_until: Cell::default(),
            slow_until: Cell::default(),
        }))
    }

    /// All connections break, and for so long none can be made.
    pub fn cut_for(&self, duration: Duration) {
        self.0.extend(&self.0.cut_until, duration);
        let cut_count = *self.0.cut_count.borrow();
        self.0.cut_count.replace(cut_count + 1);
    }

    /// What clients send arrives; what they are sent is lost, and their connections break when it is over.
    pub fn drop_replies_for(&self, duration: Duration) {
        self.0.extend(&self.0.drop_replies_until, duration);
    }

    pub fn slow_down_for(&self, duration: Duration) {
        self.0.extend(&self.0.slow_until, duration);
    }

    /// What a message takes now beyond what it usually does.
    pub fn delay(&self) -> Duration {
        match self.0.clock.now() < self.0.slow_until.get() {
            true => SLOW_LINK_DELAY,
            false => Duration::ZERO,
        }
    }

    /// What comes of an exchange with the node; none where the connection breaks before.
    pub async fn round_trip<T>(&self, exchange: impl Future<Output = T>) -> Option<T> {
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
