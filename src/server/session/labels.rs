//! The labels of a session's messages in protocol traces. Timers and the accounting of memory are
//! not part of the protocol, and have none.

use std::fmt::Debug;

use weir_policy::durability::Persistence;
use weir_protocol::status::SessionStatus;
use weir_protocol::stream::frame::FrameBody;
use weir_protocol::verification::certification::Certification;
use weir_runtime::traced_message::{Label, Role, variant_name};

use crate::effect::{Effect, Input};
use crate::messages::{FromCoordinator, StoreWrite, ToCoordinator, UpdateVerdicts, Verification};
use crate::query::{Query, QueryResult, ReadResult, SolutionState};
use crate::solve::UpdateVerdict;

/// A response that a protocol trace can show.
pub trait Labeled {
    fn label(&self) -> Label;
}

impl<T: Labeled, E: Debug> Labeled for Result<T, E> {
    fn label(&self) -> Label {
        self.as_ref().map_or_else(Label::error, T::label)
    }
}

impl Labeled for UpdateVerdicts {
    fn label(&self) -> Label {
        let verdicts = self.verdicts.iter().map(UpdateVerdict::describe);
        let persistence = self.persistence.map(|persistence| match persistence {
            Persistence::Durable => "durable".to_owned(),
            Persistence::DurableWithin(_) => "not yet durable".to_owned(),
        });
        Label::new("Verdicts").detail(Vec::from_iter(verdicts.chain(persistence)).join(", "))
    }
}

impl Labeled for Verification {
    fn label(&self) -> Label {
        let outcome = self.probe.outcome().as_str();
        let version = self.probe.system_version.0;
        Label::new("Verification").detail(format!("{outcome} at version {version}"))
    }
}

impl Labeled for QueryResult {
    fn label(&self) -> Label {
        match self {
            Self::Status(status) => status.label(),
            Self::Solution(read) => read.label(),
            Self::Probes(probes) => Label::new("ProbeResult").detail(probes.outcome().as_str()),
            _ => Label::variant(self),
        }
    }
}

impl Labeled for SessionStatus {
    fn label(&self) -> Label {
        Label::new("Status").detail(format!("version {}", self.system_version.0))
    }
}

impl Labeled for Certification {
    fn label(&self) -> Label {
        let Some(certificate) = &self.certificate else {
            let detail = format!("no quorum, {} of {} signatures", self.signed, self.quorum);
            return Label::new("Certification").detail(detail).values(self.describe_unconfirmed());
        };
        let signers = Vec::from_iter(
            certificate.signatures.iter().map(|signature| signature.validator.as_str()),
        );
        let version = certificate.statement.system_version.0;
        let signers = signers.join(", ");
        Label::new("Certification").detail(format!("version {version}, signed by {signers}"))
    }
}

impl Labeled for ReadResult {
    fn label(&self) -> Label {
        self.state
            .as_ref()
            .map_or_else(|| Label::new("Solution").detail("no state"), Labeled::label)
    }
}

impl Labeled for SolutionState {
    fn label(&self) -> Label {
        let converged = if self.converged { "converged" } else { "not converged" };
        Label::new("Solution")
            .detail(format!("version {}, {converged}", self.system_version.0))
            .values(format!("residual {:.2e}", self.residual_norm))
    }
}

impl UpdateVerdict {
    pub fn describe(&self) -> String {
        match self {
            Self::OutcomeUnknown => "outcome unknown".to_owned(),
            Self::OwnedElsewhere(_, owner) => format!("redirected to {owner}"),
            Self::Accepted { system_version, .. } => {
                format!("applied at version {}", system_version.0)
            }
            Self::Duplicate { system_version } => {
                format!("duplicate of version {}", system_version.0)
            }
            Self::Rejected(errors) => match errors.first() {
                Some(error) => format!("rejected: {error}"),
                None => "rejected".to_owned(),
            },
            Self::Network(error) => format!("rejected: {error}"),
            Self::KeyConflict { system_version } => {
                format!("rejected: idempotency key already used by version {}", system_version.0)
            }
            Self::TooOld(_) => "rejected: too old to deduplicate".to_owned(),
            Self::Report(rejection) => format!("rejected: {rejection:?}"),
            Self::Replacement(rejection) => format!("rejected: {rejection:?}"),
            Self::OutOfMemory(overload) => format!("rejected: {overload}"),
            Self::OverQuota(error) => format!("rejected: {error}"),
            Self::TooManyIds => "rejected: too many recent update IDs".to_owned(),
        }
    }
}

/// Formats a number of updates.
pub fn updates(count: usize) -> String {
    if count == 1 { "1 update".to_owned() } else { format!("{count} updates") }
}

/// Lists the types of frames, with one name for a run of the same type.
pub fn frame_types<'f>(bodies: impl IntoIterator<Item = &'f FrameBody>) -> String {
    let mut names = Vec::from_iter(bodies.into_iter().map(FrameBody::type_name));
    names.dedup();
    names.join(", ")
}

/// Returns the sender, the receiver and the label of the message behind an input.
pub(crate) fn of_input(input: &Input) -> Option<(Role, Role, Label)> {
    let new = Label::new;
    let (from, label) = match input {
        Input::Started => (Role::Directory, new("Start")),
        Input::WaitingUpdates(requests) => {
            let count = requests.iter().map(|request| request.updates.len()).sum();
            (Role::Node, new("ApplyUpdates").detail(updates(count)))
        }
        Input::Updates { updates: list, .. } => {
            (Role::Node, new("ApplyUpdates").detail(updates(list.len())))
        }
        Input::Query { query: Query::Status(_) | Query::Labels(_), .. } => return None,
        Input::Query { query: Query::Probes(rows), .. } => {
            (Role::Verifier, new("Ask").detail(format!("probes, {}", variant_name(rows))))
        }
        Input::Query { query, .. } => (Role::Node, new("Ask").detail(query.name())),
        Input::Feed(feed) => (Role::Node, new("ApplyFeed").detail(updates(feed.steps.len()))),
        Input::QuantumDone(Ok(_)) => (Role::Worker, new("QuantumDone")),
        Input::QuantumDone(Err(_)) => (Role::Worker, new("QuantumDone").detail("panicked")),
        Input::SetupDone(_) => (Role::Worker, new("SetupDone")),
        Input::PersistDone { ticket, result } => {
            let outcome = result.as_ref().map_or_else(variant_name, |()| "committed".to_owned());
            (Role::Store, new("PersistDone").detail(format!("write {ticket}, {outcome}")))
        }
        Input::Verified(result) => {
            (Role::Verifier, result.as_ref().map_or_else(|| new("Error"), Labeled::label))
        }
        Input::DriftDetected(drift) => {
            let label = new("DriftDetected").detail(drift.kind.as_str());
            (Role::DriftDetector, label.values(format!("severity {:.3}", drift.severity)))
        }
        Input::Certificate(_) => (Role::Node, new("RequestCertificate")),
        Input::Coordinator(FromCoordinator::Certified(version)) => {
            (Role::Coordinator, new("Certified").detail(format!("version {}", version.0)))
        }
        Input::Coordinator(message) => (Role::Coordinator, Label::variant(message)),
        Input::Subscribe(_) => (Role::Node, new("Subscribe")),
        Input::SubscriberGone(_, cause) => {
            (Role::Node, new("SubscriberGone").detail(variant_name(cause)))
        }
        Input::OverQuota(_) => (Role::Directory, new("OverQuota")),
        Input::RoomMade(Ok(())) => (Role::Directory, new("RoomMade")),
        Input::RoomMade(Err(_)) => (Role::Directory, new("RoomMade").detail("denied")),
        Input::Stop { reason, .. } => (Role::Directory, new("StopSession").detail(reason.as_str())),
        Input::Evict => (Role::Directory, new("Evict")),
        Input::Outdated(_)
        | Input::ExpiryCheck(_)
        | Input::QuantumPublished { .. }
        | Input::TimerFired(_) => return None,
    };
    Some((from, Role::Session, label))
}

/// Returns the sender, the receiver and the label of the message that an effect sends.
pub(crate) fn of_effect(effect: &Effect) -> Option<(Role, Role, Label)> {
    let new = Label::new;
    let (to, label) = match effect {
        Effect::Publish { frames, .. } => {
            let types = frame_types(frames.iter().map(|frame| &frame.body));
            (Role::Node, new("Publish").detail(types))
        }
        Effect::RunQuantum(quantum) => {
            let input = &quantum.input;
            let work = [
                (!input.updates.is_empty()).then(|| updates(input.updates.len())),
                (!input.queries.is_empty()).then(|| "query".to_owned()),
                input.correction.map(|correction| format!("correction {}", correction.as_str())),
            ];
            let work = Vec::from_iter(work.into_iter().flatten());
            (Role::Worker, new("RunQuantum").detail(work.join(", ")))
        }
        Effect::Expedite => return None,
        Effect::RunSetup(..) => (Role::Worker, new("RunSetup")),
        Effect::Persist { ticket, record } => {
            let contents = match record {
                StoreWrite::Checkpoint(_) => "checkpoint".to_owned(),
                StoreWrite::Updates(logged) => updates(logged.updates.len()),
                StoreWrite::Close(_) => "close marker".to_owned(),
            };
            (Role::Store, new("Persist").detail(format!("write {ticket}, {contents}")))
        }
        Effect::DeleteStored => (Role::Store, new("DeleteStored")),
        Effect::Verify(challenge) => {
            (Role::Verifier, new("Verify").detail(variant_name(challenge)))
        }
        Effect::Observe(_) => (Role::DriftDetector, new("Observe")),
        Effect::Certify(message) => (Role::Coordinator, to_coordinator(message)),
        Effect::MakeRoom(_) => (Role::Directory, new("MakeRoom")),
        Effect::RequestEviction => (Role::Directory, new("EvictionRequested")),
        Effect::Ended(ended) => {
            let detail = match (&ended.evicted, ended.has_moved) {
                (_, true) => "moved",
                (Some(_), false) => "evicted",
                (None, false) => "",
            };
            (Role::Directory, new("SessionEnded").detail(detail))
        }
        Effect::ReplyToUpdates(_, reply) => (Role::Node, reply.label()),
        Effect::ReplyToQuery(_, Ok(QueryResult::Status(_) | QueryResult::Labels(_))) => {
            return None;
        }
        Effect::ReplyToQuery(_, reply @ Ok(QueryResult::Probes(_))) => {
            (Role::Verifier, reply.label())
        }
        Effect::ReplyToQuery(_, reply) => (Role::Node, reply.label()),
        Effect::Subscribe { .. }
        | Effect::Unsubscribe(_)
        | Effect::MemoryChanged(_)
        | Effect::DeferFeed(..)
        | Effect::DepartedWorkDone
        | Effect::IdleChanged { .. }
        | Effect::MarkDeparted
        | Effect::Record(_)
        | Effect::SetTimer(..)
        | Effect::CancelTimer(_)
        | Effect::CancelAllTimers
        | Effect::ReplyToStop(_)
        | Effect::Enqueue(_) => return None,
    };
    Some((Role::Session, to, label))
}

fn to_coordinator(message: &ToCoordinator) -> Label {
    match message {
        ToCoordinator::Opened(..) => Label::new("Opened"),
        ToCoordinator::Accepted(list) => Label::new("Accepted").detail(updates(list.len())),
        ToCoordinator::Replaced(..) => Label::new("Replaced"),
        ToCoordinator::Settled(..) => Label::new("Settled"),
        ToCoordinator::Request(..) => Label::new("RequestCertificate"),
        ToCoordinator::Ended(_) => Label::new("Ended"),
    }
}
