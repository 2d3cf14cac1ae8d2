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
const SLOW_MESSAGE: Duration = Duration::from_millis(20);

/// Clones are the same one.
#[derive(Clone)]
pub struct Link(Rc<State>);

struct State {
    clock: Clock,
    /// Counts up when all connections break.
    cuts: Watched<u64>,
    is_cut_until: Cell<Moment>,
    is_mute_until: Cell<Moment>,
    is_slow_until: Cell<Moment>,
}

impl State {
    /// What ails the link already may last longer than what is new.
    fn prolong(&self, until: &Cell<Moment>, lasts: Duration) {
        until.set(until.get().max(self.clock.now().after(lasts)));
    }
}

impl Link {
    pub fn new(clock: Clock) -> Self {
        Self(Rc::new(State {
            clock,
            cuts: Watched::default(),
            is_cut_until: Cell::default(),
            is_mute_until: Cell::default(),
            is_slow_until: Cell::default(),
        }))
    }

    /// All connections break, and for so long none can be made.
    pub fn cut_for(&self, lasts: Duration) {
        self.0.prolong(&self.0.is_cut_until, lasts);
        let cuts = *self.0.cuts.borrow();
        self.0.cuts.replace(cuts + 1);
    }

    /// What clients send arrives; what they are sent is lost, and their connections break when it is over.
    pub fn lose_answers_for(&self, lasts: Duration) {
        self.0.prolong(&self.0.is_mute_until, lasts);
    }

    pub fn slow_down_for(&self, lasts: Duration) {
        self.0.prolong(&self.0.is_slow_until, lasts);
    }

    /// What a message takes now beyond what it usually does.
    pub fn delay(&self) -> Duration {
        match self.0.clock.now() < self.0.is_slow_until.get() {
            true => SLOW_MESSAGE,
            false => Duration::ZERO,
        }
    }

    /// What comes of an exchange with the node; none where the connection breaks before.
    pub async fn carry<T>(&self, exchange: impl Future<Output = T>) -> Option<T> {
        let State { clock, cuts, is_cut_until, is_mute_until, .. } = &*self.0;
        if clock.now() < is_cut_until.get() {
            return None;
        }
        let begun = *cuts.borrow();
        let cut = cuts.find(|&cuts| (cuts > begun).then_some(()));
        let answer = match select(pin!(cut), pin!(exchange)).await {
            Either::Left(_) => return None,
            Either::Right((answer, _)) => answer,
        };
        let left = is_mute_until.get().since(clock.now());
        if left.is_zero() {
            return Some(answer);
        }
        clock.sleep(left).await;
        None
    }
}
