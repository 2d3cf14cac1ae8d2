//! Counts the acknowledged updates and sessions that a run has lost, and checks each loss against
//! what its acknowledgement promised.
//!
//! Clients retry, so a run can end with the right solution although a crash has lost updates. Every
//! client therefore enters its acknowledgements in one [`LossLedger`], and the machines enter what
//! happens to the sessions. At the end of the run, the `lineage` of each session shows which of
//! them are in no surviving state.
//!
//! There are two rules. Unless a fault has destroyed data of a session, none of its durable updates is
//! lost. If one has, an owner that still runs serves nothing wrong, and reports the loss (`owners`).

mod lineage;
mod owners;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use weir_policy::durability::Persistence;
use weir_policy::ids::{NodeId, SessionId, SystemVersion};
use weir_policy::invariants::Invariant;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;

pub(crate) use self::lineage::FinalState;
use self::lineage::{Lineage, LostVersion};
pub(crate) use self::owners::{OwnerLoss, StoppedEpoch, check_reports};
use crate::checks::findings::{CheckFailure, Findings, LossCause, LossCount, LossReason};

/// What the store knows about a loss.
#[derive(Default)]
pub(crate) struct StoreReport {
    /// The injected fault that has destroyed data of the session, if any.
    pub cause: Option<LossCause>,
    /// The periods in which the node that accepted the update could not persist it in time.
    pub outages: Vec<RangeInclusive<Moment>>,
}

/// The acknowledgements of a run, and the lineages of its sessions. Clones share state.
#[derive(Clone, Default)]
pub(crate) struct LossLedger(Arc<Mutex<BTreeMap<SessionId, SessionLedger>>>);

#[derive(Default)]
struct SessionLedger {
    lineage: Lineage,
    /// When a client learned of the session, if it is a live one.
    created_at: Option<Moment>,
    /// In the order of their arrival. A retried update can occur more than once.
    receipts: Vec<Receipt>,
}

/// An acknowledgement that a client has received.
#[derive(Clone, Copy)]
struct Receipt {
    version: SystemVersion,
    at: Moment,
    promise: Option<Persistence>,
}

/// An acknowledgement whose version is in no surviving state.
struct Loss {
    receipt: Receipt,
    lost: LostVersion,
}

impl LossLedger {
    /// Records that the creation of a live session was acknowledged.
    pub(crate) fn record_creation(&self, session: SessionId, at: Moment) {
        self.sessions().entry(session).or_default().created_at.get_or_insert(at);
    }

    /// Records that an update was acknowledged as `version`.
    pub(crate) fn record_update(
        &self,
        session: SessionId,
        version: SystemVersion,
        promise: Option<Persistence>,
        at: Moment,
    ) {
        let mut sessions = self.sessions();
        let ledger = sessions.entry(session).or_default();
        ledger.lineage.note_version(version);
        ledger.receipts.push(Receipt { version, at, promise });
    }

    /// Records an event of a running process.
    pub(crate) fn observe(&self, record: &Record) {
        if let Some(session) = record.event.session() {
            self.sessions().entry(session).or_default().lineage.observe(record);
        }
    }

    /// Records that the process of `node` has crashed or exited.
    pub(crate) fn record_exit(&self, node: NodeId, at: Moment) {
        for session in self.sessions().values_mut() {
            session.lineage.record_exit(node, at);
        }
    }

    /// Returns the versions of `session` that were acknowledged as durable.
    fn durable_versions(&self, session: SessionId) -> Vec<SystemVersion> {
        let sessions = self.sessions();
        let receipts = sessions.get(&session).into_iter().flat_map(|ledger| &ledger.receipts);
        let durable = receipts.filter(|receipt| receipt.promise == Some(Persistence::Durable));
        durable.map(|receipt| receipt.version).collect()
    }

    /// Adds the losses of a run that ends `now` to `findings`, and a violation for each session that
    /// has lost more than it may. The two functions ask the store about a session.
    pub(crate) fn settle(
        &self,
        now: Moment,
        names: &BTreeMap<SessionId, String>,
        final_state: impl Fn(SessionId) -> FinalState,
        store_report: impl Fn(SessionId, NodeId) -> StoreReport,
        findings: &mut Findings,
    ) {
        let sessions = std::mem::take(&mut *self.sessions());
        for (session, mut ledger) in sessions {
            ledger.lineage.conclude(final_state(session), now);
            let explain = |loss: &Loss| loss.reason(&store_report(session, loss.lost.node));

            if let Some(loss) = ledger.lost_creation() {
                let count = LossCount { updates: 0, sessions: 1, max_age: loss.age() };
                findings.count_loss(explain(&loss), count);
            }

            let mut failure = None;
            for loss in ledger.lost_updates() {
                let reason = explain(&loss);
                let count = LossCount { updates: 1, sessions: 0, max_age: loss.age() };
                findings.count_loss(reason, count);
                if reason == LossReason::BrokenPromise {
                    failure.get_or_insert_with(|| loss.failure());
                }
            }

            let name = names.get(&session).cloned().unwrap_or_else(|| session.to_string());
            let has_window = ledger.receipts.iter().any(|receipt| receipt.window().is_some());
            let checked = has_window.then_some(Invariant::PendingUpdatesPersist);
            findings.record(now, checked.as_slice(), &format!("client/{name}"), failure);
        }
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<SessionId, SessionLedger>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SessionLedger {
    /// Returns the loss of the whole session, which is that of its first version.
    fn lost_creation(&self) -> Option<Loss> {
        let receipt = Receipt { version: SystemVersion(0), at: self.created_at?, promise: None };
        Some(Loss { receipt, lost: self.lineage.find_lost(receipt.version, receipt.at)? })
    }

    /// Returns each lost update once, with the time of its first acknowledgement and the strongest
    /// promise of any.
    fn lost_updates(&self) -> impl Iterator<Item = Loss> {
        let mut losses = BTreeMap::new();
        for &receipt in &self.receipts {
            let Some(lost) = self.lineage.find_lost(receipt.version, receipt.at) else { continue };
            let key = (lost.accepted_at, receipt.version);
            let loss = losses.entry(key).or_insert(Loss { receipt, lost });
            if receipt.promise == Some(Persistence::Durable) {
                loss.receipt.promise = receipt.promise;
            }
        }
        losses.into_values()
    }
}

impl Receipt {
    /// Returns the time within which a `pending` update must become durable.
    fn window(&self) -> Option<Duration> {
        let Some(Persistence::DurableWithin(window)) = self.promise else { return None };
        Some(window)
    }
}

impl Loss {
    /// Returns the time from the acknowledgement until the last node that had the version lost it.
    fn age(&self) -> Duration {
        self.lost.dropped_at.since(self.receipt.at)
    }

    fn reason(&self, store: &StoreReport) -> LossReason {
        if self.lost.has_session_failed {
            return LossReason::SessionFailed;
        }
        let window = self.receipt.window();
        if window.is_some_and(|window| self.age() <= window) {
            return LossReason::WithinWindow;
        }
        if let Some(cause) = store.cause {
            return LossReason::Store(cause);
        }

        match window {
            Some(window) if self.overlaps(&store.outages, window) => LossReason::StoreFailing,
            Some(_) => LossReason::BrokenPromise,
            None if self.receipt.promise == Some(Persistence::Durable) => LossReason::BrokenPromise,
            None => LossReason::OnlyInMemory,
        }
    }

    /// Returns whether one of `outages` falls between the update's acceptance and the end of its
    /// `window`.
    fn overlaps(&self, outages: &[RangeInclusive<Moment>], window: Duration) -> bool {
        let due_at = self.receipt.at.after(window);
        outages
            .iter()
            .any(|outage| *outage.start() <= due_at && self.lost.accepted_at <= *outage.end())
    }

    fn failure(&self) -> CheckFailure {
        let lost = format!(
            "version {} was lost {:.1?} after {} had acknowledged it",
            self.receipt.version.0,
            self.age(),
            self.lost.node
        );
        match self.receipt.window() {
            Some(window) => {
                (Invariant::PendingUpdatesPersist, format!("{lost} as durable within {window:?}"))
            }
            None => (Invariant::AcknowledgedUpdatesSurvive, format!("{lost} as durable")),
        }
    }
}
