//! The invariants that are checked once, at the end of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use weir_policy::invariants::Invariant;
use weir_runtime::event::Event;
use weir_runtime::recorder::Record;

use super::Simulation;
use crate::checks::findings::{CheckFailure, Findings, SharedFindings};
use crate::checks::losses::check_reports;
use crate::clients::storm::StormTarget;
use crate::cluster::audit::Auditor;
use crate::cluster::injector::{AppliedContent, AppliedUpdate};
use crate::cluster::machine::{FaultStats, Machine};
use crate::cluster::store::Store;
use crate::scenario::faults::{FaultKind, FaultPlan};
use crate::scenario::session_plan::SessionPlan;
use crate::trace::{TraceEntry, TraceLog};

impl Simulation {
    pub(super) fn check_certificates(
        &self,
        log: &TraceLog,
        machines: &[Machine],
        storm_targets: &[Rc<StormTarget>],
        findings: &SharedFindings,
    ) {
        let Some(validators) = &self.validators else { return };
        let store = machines[0].store().expect("validators require a store");
        record_observed_updates(&validators.auditor, machines, storm_targets);
        validators.auditor.check(log, store, &mut findings.borrow_mut());
    }

    /// Checks what the nodes have written to the store, and how they have reacted to its losses.
    pub(super) fn check_store(&self, log: &TraceLog, store: &Store, findings: &mut Findings) {
        let records = Vec::from_iter(log.entries().iter().filter_map(|entry| match entry {
            TraceEntry::Event(record) => Some(record),
            TraceEntry::Frame { .. } | TraceEntry::Note { .. } => None,
        }));

        store.check_names(findings);
        store.check_features(findings);
        let is_rolled_back = |session| store.is_rolled_back(session);
        check_reports(&records, is_rolled_back, &store.stopped_epochs(), findings);
        for loss in store.owner_losses() {
            loss.check(&records, &self.ledger, findings);
        }
    }

    /// Returns the faults that have not happened in a run that has ended after `elapsed`, and has `counted`
    /// those that have.
    pub(super) fn skipped_faults(
        &self,
        machines: &[Machine],
        counted: &BTreeMap<FaultKind, FaultStats>,
        elapsed: Duration,
    ) -> Vec<FaultPlan> {
        let mut injected = Vec::from_iter(machines.iter().flat_map(Machine::injected_faults));
        let is_skipped = |fault: &&FaultPlan| {
            // A lie needs a message to change.
            if fault.kind.is_byzantine() || fault.kind.is_of_clients() {
                return fault.at.0 > elapsed || !counted.contains_key(&fault.kind);
            }
            let position = injected.iter().position(|other| other == *fault);
            position.map(|position| injected.remove(position)).is_none()
        };
        self.scenario.faults.iter().filter(is_skipped).cloned().collect()
    }

    /// Counts the acknowledged data that is lost, and checks that it was not promised to survive.
    pub(super) fn count_losses(
        &self,
        log: &TraceLog,
        machines: &[Machine],
        findings: &SharedFindings,
    ) {
        let store = machines[0].store();
        self.ledger.settle(
            self.clock().now(),
            log.session_names(),
            |session| store.map(|store| store.final_state(session)).unwrap_or_default(),
            |session, node| store.map(|store| store.report(session, node)).unwrap_or_default(),
            &mut findings.borrow_mut(),
        );
    }

    pub(super) fn check_clients_finished(
        &self,
        labels: &[String],
        completed: &BTreeSet<String>,
        findings: &SharedFindings,
    ) {
        let invariant = Invariant::ClientsAreServed;
        for (label, session) in labels.iter().zip(&self.scenario.sessions) {
            let is_unfinished = !completed.contains(label);
            let failure = is_unfinished.then(|| (invariant, describe_unfinished(session)));
            findings.record(&[invariant], label, failure);
        }
    }

    pub(super) fn check_expectations(&self, log: &TraceLog, findings: &SharedFindings) {
        let invariant = Invariant::ExpectationsAreMet;
        for expected in &self.scenario.expect {
            let failure = log.check_expectation(expected).map(|detail| (invariant, detail));
            findings.record(&[invariant], &expected.source, failure);
        }
    }
}

/// Checks that no request was relayed more than once.
pub(super) fn check_hops(log: &TraceLog, findings: &mut Findings) {
    for entry in log.entries() {
        if let TraceEntry::Event(Record { at, node, event: Event::Relayed { hops, .. } }) = entry {
            let failure = (*hops > 1).then(|| format!("a request arrived after {hops} hops"));
            let failure = failure.map(|detail| (Invariant::RequestsTakeOneHop, detail));
            findings.record(*at, &[Invariant::RequestsTakeOneHop], &node.to_string(), failure);
        }
    }
}

/// Describes the first line in which the traces of two runs differ, if any.
pub(super) fn first_difference(trace: &str, rerun: &str) -> Option<CheckFailure> {
    if trace == rerun {
        return None;
    }
    let mut lines = trace.lines().zip(rerun.lines()).enumerate();
    let differing = lines.find(|(_, (one, other))| one != other);
    let detail = match differing {
        Some((index, (one, other))) => {
            format!(
                "line {} is `{}` in the first run and `{}` in the second",
                index + 1,
                one.trim(),
                other.trim()
            )
        }
        None => "one trace is longer than the other".to_owned(),
    };
    Some((Invariant::RunsAreDeterministic, detail))
}

fn describe_unfinished(session: &SessionPlan) -> String {
    let gives_up = session.client.reconnects_after.is_none()
        && session.script.is_empty()
        && session.reuse.is_none()
        && !session.has_own_client();
    let hint =
        if gives_up { "; it retries nothing unless `client.reconnects_after` is set" } else { "" };
    format!("the client did not finish{hint}")
}

/// Adds the reports and the updates of storms to the histories against which certificates are checked.
fn record_observed_updates(auditor: &Auditor, machines: &[Machine], targets: &[Rc<StormTarget>]) {
    let applied = machines.iter().flat_map(|machine| machine.injector().take_updates());
    // A session that was lost before its client had subscribed has no history.
    let audited = applied.filter(|update| auditor.is_registered(update.session));
    for AppliedUpdate { session, version, content } in audited {
        let update = match content {
            AppliedContent::Id(id) => targets.iter().find_map(|target| target.find(session, &id)),
            AppliedContent::Edits(edits) => Some(edits),
        };
        if let Some(update) = update {
            auditor.with_history(session, |history| history.record_observed(version, update));
        }
    }
}
