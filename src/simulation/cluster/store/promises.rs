//! What the ledger of losses asks the store: what it has of a session, and when a node could not
//! keep the promise to persist a `pending` update in time.

use std::ops::RangeInclusive;
use std::time::Duration;

use weir_policy::durability::Durability;
use weir_policy::ids::{NodeId, SessionId};
use weir_runtime::moment::Moment;

use super::{Contents, Store};
use crate::checks::findings::LossCause;
use crate::checks::losses::{FinalState, StoreReport};
use crate::scenario::faults::FaultKind;

/// A period in which writes fail, or are too slow for the durability interval.
#[derive(Debug, Clone)]
pub(super) struct WriteOutage {
    /// `None` if it affects all nodes.
    node: Option<NodeId>,
    period: RangeInclusive<Moment>,
}

impl Store {
    /// Records a fault that was just injected into `node`, if it keeps writes from the store. Commits
    /// that are slow or fail are recorded when they are made.
    pub(crate) fn record_fault(&self, kind: FaultKind, node: NodeId, duration: Duration) {
        use FaultKind::*;
        let affected = match kind {
            Freeze | StoreDown | StoreHangs | StoreFailsOver => Some(node),
            ZoneCut => None,
            ReplicasStall if self.waits_for_replicas() => None,
            _ => return,
        };
        self.contents().record_write_outage(affected, duration);
    }

    pub(crate) fn final_state(&self, session: SessionId) -> FinalState {
        let contents = self.contents();
        let notes = contents.evidence.notes();
        let is_corrupted = notes
            .sessions
            .get(&session)
            .is_some_and(|causes| causes.contains(&LossCause::Corrupted));
        let entry = contents.sessions.get(&session);
        let entry =
            entry.filter(|entry| !is_corrupted && !entry.is_behind && !entry.state.is_deleted);
        FinalState {
            version: entry.map(|entry| entry.version),
            was_deleted: notes.deleted.contains(&session),
        }
    }

    /// Returns what may explain the loss of an update that `node` has accepted.
    pub(crate) fn report(&self, session: SessionId, node: NodeId) -> StoreReport {
        let cause = self.loss_cause(session);
        let contents = self.contents();
        let notes = contents.evidence.notes();
        let outages = notes.write_outages.iter();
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
    pub(super) fn record_write_outage(&self, node: Option<NodeId>, duration: Duration) {
        let now = self.clock.now();
        let period = now..=now.after(duration);
        self.evidence.notes().write_outages.push(WriteOutage { node, period });
    }
}
