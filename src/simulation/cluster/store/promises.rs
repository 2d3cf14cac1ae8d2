//! What the ledger of losses asks the store: what it has of a session, and when a node could not
//! keep the promise to persist a `pending` update in time.

use std::ops::RangeInclusive;
use std::time::Duration;

use weir_policy::durability::Durability;
use weir_policy::ids::{NodeId, SessionId, SystemVersion};
use weir_runtime::moment::Moment;

use super::{ChangeKind, Contents, Store};
use crate::checks::losses::{StoreReport, StoredState};
use crate::scenario::faults::FaultKind;

/// Number of leases after a fault for which the writes of a node may wait for its quarantine.
const RECOVERY_LEASES: u32 = 3;

/// A period in which writes fail, or are too slow for the durability interval.
#[derive(Debug, Clone)]
pub(super) struct WriteOutage {
    /// `None` if it affects all nodes.
    node: Option<NodeId>,
    period: RangeInclusive<Moment>,
}

impl Store {
    /// Records a fault that was just injected into `node`, if it keeps writes from the store. Commits
    /// that are slow or find the store full are recorded when they are made.
    pub(crate) fn record_fault(&self, kind: FaultKind, node: NodeId, duration: Duration) {
        use FaultKind::*;
        let affected = match kind {
            Freeze | StoreDown | StoreHangs | LeaseDown => Some(node),
            StoreLosesAll | StoreFailsOver | PrimaryFails | ZoneCut => None,
            ReplicasStall if self.waits_for_replicas() => None,
            _ => return,
        };

        let mut contents = self.contents();
        let recovery = RECOVERY_LEASES * contents.lease.unwrap_or_default();
        let until = contents.clock.now().after(duration + recovery);
        contents.record_write_outage(affected, until);
    }

    pub(crate) fn stored_state(&self, session: SessionId) -> StoredState {
        let contents = self.contents();
        let evidence = &contents.evidence;
        let is_readable = !evidence.corrupted.contains(&session);
        let entry = contents.sessions.get(&session);
        let entry = entry.filter(|entry| is_readable && !entry.snapshot.is_empty());
        StoredState {
            version: entry.map(|entry| SystemVersion(entry.version)),
            was_deleted: evidence.authors.contains_key(&(session, ChangeKind::Deletion)),
        }
    }

    /// Returns what may explain the loss of a `version` that `node` has accepted.
    pub(crate) fn report(
        &self,
        session: SessionId,
        version: SystemVersion,
        node: NodeId,
    ) -> StoreReport {
        let cause = self.loss_cause(session, version);
        let contents = self.contents();
        let outages = contents.evidence.write_outages.iter();
        let outages = outages.filter(|outage| outage.node.is_none_or(|affected| affected == node));
        StoreReport { cause, outages: outages.map(|outage| outage.period.clone()).collect() }
    }
}

impl Contents {
    /// Returns whether a commit takes more than its share of the durability interval, which is half.
    pub(super) fn is_too_slow(&self, latency: Duration) -> bool {
        match self.plan.durability.into() {
            Durability::Sync => false,
            Durability::Interval(interval) => latency > interval / 2,
        }
    }

    /// Records an outage that begins now.
    pub(super) fn record_write_outage(&mut self, node: Option<NodeId>, until: Moment) {
        let period = self.clock.now()..=until;
        self.evidence.write_outages.push(WriteOutage { node, period });
    }
}
