//! The node's lease in a shared store. It is renewed on a thread and a connection of its own, so
//! that a slow write cannot make it expire. `policy::ownership` decides what the lease permits.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix::{Actor, Context, Handler, WeakRecipient};
use weir_policy::ids::PublicKey;
use weir_policy::ownership::renewal_interval;
use weir_runtime::environment::Environment;
use weir_runtime::measurement::{Measurement, StoreOperation};
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::{Label, Role};
use weir_session::timer::run_later;
use weir_store::{Contact, LeaseStore};

use crate::messages::{CheckStore, RefreshPeers, RevokeLease};
use crate::store_health::StoreHealth;

/// Number of revoked leases to remember, more than the number of nodes in any cluster.
const MAX_REVOKED: usize = 1_000;

/// Longest time between a failed renewal and the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Access to the lease. The store actor shares it with the [`LeaseRenewer`], because a takeover
/// needs a renewal of its own. The lock is held only for calls to the [`LeaseStore`].
#[derive(Clone)]
pub(crate) struct Lease {
    duration: Duration,
    environment: Environment,
    health: Arc<StoreHealth>,
    connection: Arc<Mutex<Connection>>,
}

struct Connection {
    /// `None` once the lease has been released.
    store: Option<Box<dyn LeaseStore>>,
    /// Start time of the last renewal, or its end time if it failed.
    last_attempt: Moment,
}

impl Lease {
    /// Attempts the first renewal, so that the node knows its peers from the start.
    pub(crate) fn acquire(
        store: Box<dyn LeaseStore>,
        duration: Duration,
        environment: Environment,
        health: Arc<StoreHealth>,
    ) -> Self {
        let connection = Connection { store: Some(store), last_attempt: Moment::default() };
        let lease =
            Self { duration, environment, health, connection: Arc::new(Mutex::new(connection)) };
        if !lease.renew() {
            lease.health.start_without_lease(lease.environment.clock.now());
        }
        lease
    }

    /// Renews the lease and rereads the peers. Returns whether that succeeded.
    pub(crate) fn renew(&self) -> bool {
        let Environment { clock, recorder, .. } = &self.environment;
        let connection = &mut *self.connection();
        let Some(store) = &mut connection.store else { return false };
        let sent = clock.now();
        let renewal = store.renew();

        let received = clock.now();
        let has_failed = renewal.is_err();
        let operation = StoreOperation::RenewLease;
        let elapsed = received.since(sent);
        recorder.measure(Measurement::StoreCall { operation, elapsed, has_failed });

        connection.last_attempt = if has_failed { received } else { sent };
        self.health.update(recorder, |failures| failures.renewal = renewal.as_ref().err().cloned());
        if let Ok(renewal) = renewal {
            self.health.record_renewal(recorder, renewal, self.duration, sent..received);
        }
        !has_failed
    }

    /// Ends the lease for good, so that other nodes can take over without waiting for its expiry.
    pub(crate) fn release(&self) {
        let contact = self.health.membership().map(|membership| membership.own.contact());
        if let Some((mut store, Contact { address, key })) =
            self.connection().store.take().zip(contact)
        {
            let release = || Some((Role::Node, Role::Store, Label::new("ReleaseLease")));
            self.environment.recorder.trace(None, release);
            // If this fails, the lease expires.
            let _ = store.end(address.socket, key);
        }
    }

    fn is_released(&self) -> bool {
        self.connection().store.is_none()
    }

    fn connection(&self) -> MutexGuard<'_, Connection> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The actor that renews the lease three times per lease period, and soon after a failure.
pub(crate) struct LeaseRenewer {
    lease: Lease,
    store: WeakRecipient<CheckStore>,
    /// Peers whose leases this node has recently revoked. None is revoked twice: a peer that
    /// regains its lease is alive, even though its port refuses connections.
    revoked: VecDeque<PublicKey>,
}

impl LeaseRenewer {
    pub(crate) fn new(lease: Lease, store: WeakRecipient<CheckStore>) -> Self {
        Self { lease, store, revoked: VecDeque::new() }
    }

    /// Renews the lease, and returns the time until the next renewal is due.
    fn renew(&self) -> Duration {
        let Some(store) = self.store.upgrade() else { return self.interval() };
        if self.lease.renew() {
            store.do_send(CheckStore);
            self.interval()
        } else {
            RETRY_DELAY.min(self.lease.duration / 10)
        }
    }

    fn interval(&self) -> Duration {
        renewal_interval(self.lease.duration)
    }

    fn schedule_renewal(&self, delay: Duration, ctx: &mut Context<Self>) {
        run_later(ctx, &self.lease.environment.clock, delay, |renewer: &mut Self, ctx| {
            if !renewer.lease.is_released() {
                let delay = renewer.renew();
                renewer.schedule_renewal(delay, ctx);
            }
        });
    }
}

impl Actor for LeaseRenewer {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.schedule_renewal(self.interval(), ctx);
    }
}

impl Handler<RefreshPeers> for LeaseRenewer {
    type Result = ();

    fn handle(&mut self, message: RefreshPeers, _: &mut Self::Context) {
        if self.lease.connection().last_attempt <= message.since {
            self.renew();
        }
    }
}

impl Handler<RevokeLease> for LeaseRenewer {
    type Result = ();

    fn handle(
        &mut self,
        RevokeLease(Contact { address, key }): RevokeLease,
        _: &mut Self::Context,
    ) {
        if !self.revoked.contains(&key) {
            self.revoked.push_front(key);
            self.revoked.truncate(MAX_REVOKED);
            let revoke = || Some((Role::Node, Role::Store, Label::new("RevokeLease")));
            self.lease.environment.recorder.trace(None, revoke);
            if let Some(store) = &mut self.lease.connection().store {
                // If revocation fails, the lease still expires on its own.
                let _ = store.end(address.socket, key);
            }
        }
    }
}
