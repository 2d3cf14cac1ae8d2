//! Checks what the owner of a session does after the store has lost durable versions of it.
//!
//! The store says what it has dropped. The trace and the clients' acknowledgements show what the owner did:
//! it must stop the session, report the loss, and save its copy.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_policy::durability::{epoch_of, epoch_start};
use weir_policy::ids::{NodeId, SessionId, SystemVersion};
use weir_policy::invariants::Invariant::{LossReportsAreTrue, LossesAreReported, LostSessionsStop};
use weir_protocol::stream::frame::EndReason;
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;

use super::LossLedger;
use crate::checks::findings::Findings;

/// The store has lost durable versions of a session that a process on `node` owned.
#[derive(Debug)]
pub(crate) struct OwnerLoss {
    pub session: SessionId,
    pub node: NodeId,
    pub at: Moment,
    /// The owner's epoch.
    pub epoch: u64,
    /// The last durable version.
    pub version: SystemVersion,
    /// Whether no other owner has been given `epoch`.
    pub is_epoch_unique: bool,
    /// Whether a node has tried to delete the session, which ends it without a report.
    pub was_deleted: bool,

    // The owner's process.
    pub started_at: Moment,
    pub exited_at: Option<Moment>,
    pub lease: Duration,
    /// The times at which it has renewed its lease, and could reach the data too.
    pub renewals: Vec<Moment>,
    /// The version of the copy that it has saved.
    pub copy: Option<SystemVersion>,
}

/// An epoch in which a node has acquired records that their last owner has marked as behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoppedEpoch {
    pub session: SessionId,
    pub node: NodeId,
    pub epoch: u64,
}

/// Checks that a loss is reported only of a session that `is_rolled_back`, and that no node restores a
/// session in an epoch after the time at which that is `stopped`.
pub(crate) fn check_reports(
    records: &[&Record],
    is_rolled_back: impl Fn(SessionId) -> bool,
    stopped: &BTreeMap<StoppedEpoch, Moment>,
    findings: &mut Findings,
) {
    for &&Record { at, node, ref event } in records {
        let (invariant, detail) = match *event {
            Event::SessionLost { session } => {
                let detail = "a session was reported as lost, but the store has lost nothing of it";
                (LossReportsAreTrue, (!is_rolled_back(session)).then_some(detail))
            }
            Event::SessionRestored { session, epoch, .. }
                if stopped
                    .get(&StoppedEpoch { session, node, epoch })
                    .is_some_and(|since| *since <= at) =>
            {
                (LostSessionsStop, Some("a lost session was restored from its older records"))
            }
            _ => continue,
        };
        let failure = detail.map(|detail| (invariant, detail.to_owned()));
        findings.record(at, &[invariant], &node.to_string(), failure);
    }
}

impl OwnerLoss {
    /// Checks the owner's reaction, given the `records` of the whole run.
    pub(crate) fn check(&self, records: &[&Record], ledger: &LossLedger, findings: &mut Findings) {
        let own = Vec::from_iter(records.iter().copied().filter(|record| self.is_own(record)));
        let report = own.iter().position(|record| {
            record.at >= self.at && matches!(record.event, Event::SessionLost { .. })
        });
        let (before, after) = own.split_at(report.unwrap_or(own.len()));

        let continuation = self.find_acknowledgement(ledger).or_else(|| self.find_restore(before));
        let omission = match after.first() {
            Some(report) => self.find_missing_copy(before, report.at, after),
            None => (!self.was_deleted && self.has_run_on(self.at))
                .then(|| "its owner did not report that".to_owned()),
        };

        for (invariant, detail) in [(LostSessionsStop, continuation), (LossesAreReported, omission)]
        {
            let version = self.version.0;
            let describe = |detail| format!("the store lost version {version}, and {detail}");
            let failure = detail.map(|detail| (invariant, describe(detail)));
            findings.record(self.at, &[invariant], &self.node.to_string(), failure);
        }
    }

    /// Returns whether the owner's process has recorded this for the session. The next process can start at
    /// the very time of its exit.
    fn is_own(&self, record: &Record) -> bool {
        record.node == self.node
            && record.event.session() == Some(self.session)
            && record.at >= self.started_at
            && self.exited_at.is_none_or(|exited_at| record.at < exited_at)
    }

    /// Returns whether the owner has reached the store for half a lease after `start`. That includes one of
    /// its periodic renewals, after which it compares its sessions with a store that has changed.
    fn has_run_on(&self, start: Moment) -> bool {
        let later = &self.renewals[self.renewals.partition_point(|at| *at <= start)..];
        later
            .first()
            .zip(later.last())
            .is_some_and(|(first, last)| last.since(*first) >= self.lease / 2)
    }

    /// Describes a later version that the owner has acknowledged as durable.
    fn find_acknowledgement(&self, ledger: &LossLedger) -> Option<String> {
        let last_stored = self.version.0.max(epoch_start(self.epoch));
        let mut durable = ledger.durable_versions(self.session).into_iter();
        let later =
            durable.find(|version| epoch_of(version.0) == self.epoch && version.0 > last_stored);
        let later = later.filter(|_| self.is_epoch_unique)?;
        Some(format!("its owner went on to acknowledge version {} as durable", later.0))
    }

    /// Describes a restore of the older records by the owner, among its events `before` any report.
    fn find_restore(&self, before: &[&Record]) -> Option<String> {
        before.iter().find_map(|record| match record.event {
            Event::SessionRestored { durable_version, .. }
                if record.at > self.at && durable_version < self.version =>
            {
                Some(format!("its owner continued from version {}", durable_version.0))
            }
            _ => None,
        })
    }

    /// Describes what is wrong with the owner's copy, given its events `before` and `after` its report.
    fn find_missing_copy(
        &self,
        before: &[&Record],
        reported_at: Moment,
        after: &[&Record],
    ) -> Option<String> {
        if let Some(copy) = self.copy {
            return (copy < self.version).then(|| format!("its copy ends at version {}", copy.0));
        }

        let was_in_memory = before.iter().rev().find_map(|record| match record.event {
            Event::SessionOpened { .. } => Some(true),
            Event::SessionEnded { .. } => Some(false),
            _ => None,
        });
        // A worker that panics takes the only copy with it. The session does not wait for its worker, so
        // that can happen after its end.
        let has_panicked = after
            .iter()
            .take_while(|record| !matches!(record.event, Event::SessionOpened { .. }))
            .any(|record| matches!(record.event, Event::QuantumFailed { .. }));
        // A session that ends for good needs no copy.
        let is_resumable = after.iter().find_map(|record| match record.event {
            Event::SessionEnded { reason, .. } => {
                use EndReason::{Draining, Evicted, Lost, Moved};
                Some(matches!(reason, Draining | Evicted | Lost | Moved))
            }
            _ => None,
        });
        let is_due = was_in_memory == Some(true) && !has_panicked && is_resumable != Some(false);
        (is_due && self.has_run_on(reported_at)).then(|| "its owner saved no copy".to_owned())
    }
}
