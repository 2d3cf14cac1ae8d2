//! Faults of a node's two connections to the store: one for data, and one for its lease.

use std::time::Duration;

use weir_policy::ids::NodeId;
use weir_runtime::moment::Moment;
use weir_store::StorageError;

use super::replication::Route;
use super::{Contents, Store, Writer};

#[derive(Debug, Clone, Copy)]
pub(super) enum Connection {
    Data,
    Lease,
}

/// The outages and the slowdown that affect one node.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Outage {
    /// Start and end of the latest outage of both connections.
    down_since: Moment,
    down_until: Moment,
    data_down_until: Moment,
    lease_down_until: Moment,
    /// Time until which a failed call on the data connection also blocks its caller.
    hangs_until: Moment,
    slow_until: Moment,
    slow_latency: Duration,
}

impl Outage {
    pub(crate) fn extra_latency(&self, now: Moment) -> Duration {
        if now < self.slow_until { self.slow_latency } else { Duration::ZERO }
    }

    fn affects(&self, connection: Connection, now: Moment) -> bool {
        let own_until = match connection {
            Connection::Data => self.data_down_until.max(self.hangs_until),
            Connection::Lease => self.lease_down_until,
        };
        now < own_until.max(self.down_until)
    }
}

impl Store {
    /// Makes the store unreachable from `node` for `duration`.
    pub(crate) fn fail_for(&self, node: NodeId, duration: Duration) {
        let now = self.contents().clock.now();
        self.extend_outage(node, duration, |outage| {
            if outage.down_until <= now {
                outage.down_since = now;
            }
            &mut outage.down_until
        });
    }

    /// Makes calls on `node`'s data connection fail at once for `duration`.
    pub(crate) fn disconnect_for(&self, node: NodeId, duration: Duration) {
        self.extend_outage(node, duration, |outage| &mut outage.data_down_until);
    }

    /// Makes calls on `node`'s data connection block for `duration`, and then fail.
    pub(crate) fn hang_for(&self, node: NodeId, duration: Duration) {
        self.extend_outage(node, duration, |outage| &mut outage.hangs_until);
    }

    /// Makes calls on `node`'s lease connection fail for `duration`.
    pub(crate) fn fail_leases_for(&self, node: NodeId, duration: Duration) {
        self.extend_outage(node, duration, |outage| &mut outage.lease_down_until);
    }

    /// Adds `latency` to each of `node`'s commits for `duration`.
    pub(crate) fn slow_down_for(&self, node: NodeId, duration: Duration, latency: Duration) {
        self.extend_outage(node, duration, |outage| {
            outage.slow_latency = latency;
            &mut outage.slow_until
        });
    }

    pub(crate) fn hang_remaining(&self, node: NodeId) -> Duration {
        let contents = self.contents();
        contents.outage(node).hangs_until.since(contents.clock.now())
    }

    /// Returns the time since which `node` has had no connection to the store, or to the replicas that
    /// its writes need, if that is so now.
    pub(crate) fn unreachable_since(&self, node: NodeId) -> Option<Moment> {
        let contents = self.contents();
        let outage = contents.outage(node);
        let down_since = (contents.clock.now() < outage.down_until).then_some(outage.down_since);
        down_since.or(contents.in_minority_since(node))
    }

    /// Moves the end time that `select` returns to at least `duration` from now.
    fn extend_outage(
        &self,
        node: NodeId,
        duration: Duration,
        select: impl FnOnce(&mut Outage) -> &mut Moment,
    ) {
        let mut contents = self.contents();
        let end = contents.clock.now().after(duration);
        let until = select(contents.outages.entry(node).or_default());
        *until = end.max(*until);
    }
}

impl Contents {
    pub(super) fn outage(&self, node: NodeId) -> Outage {
        self.outages.get(&node).copied().unwrap_or_default()
    }

    pub(super) fn is_running(&self, writer: Writer) -> bool {
        self.processes.get(&writer.node) == Some(&writer.process)
    }

    /// Returns the primary that `writer` reaches, if it is alive and its `connection` works.
    pub(super) fn connect(
        &mut self,
        writer: Writer,
        connection: Connection,
    ) -> Result<&mut Self, StorageError> {
        if !self.is_running(writer) {
            return Err(StorageError::new("the process has crashed"));
        }
        let now = self.clock.now();
        if self.outage(writer.node).affects(connection, now)
            || self.route(writer.node) == Route::None
        {
            return Err(StorageError::new("the store is unreachable"));
        }
        Ok(self.primary_of(writer.node))
    }
}
