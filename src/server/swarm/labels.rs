//! The labels of the messages between nodes in protocol traces.

use weir_policy::ids::FrameSequence;
use weir_runtime::traced_message::{Label, variant_name};
use weir_session::labels::{Labeled, frame_types, updates};

use crate::message::{Operation, Response, SessionRequest};
use crate::validator_message::{ValidatorReply, ValidatorRequest};

/// Labels a request for a stream that starts at the frame `from`.
pub fn subscribe(from: Option<FrameSequence>) -> Label {
    let label = Label::new("Subscribe");
    match from {
        Some(from) => label.detail("resume").values(format!("from #{}", from.0)),
        None => label,
    }
}

impl Labeled for Operation {
    fn label(&self) -> Label {
        match self {
            Self::Session(_, SessionRequest::Update(list)) => {
                Label::new("Update").detail(updates(list.len()))
            }
            Self::Session(_, SessionRequest::Query(query)) => {
                Label::new("Query").detail(query.name())
            }
            Self::Session(_, request) => Label::variant(request),
            Self::Subscribe(subscription) => subscribe(subscription.from),
            Self::Open { .. } => Label::new("Open"),
            Self::Validator(_, request) => request.label(),
            Self::TakeOver(_)
            | Self::Find(_)
            | Self::List { .. }
            | Self::GetCapacity
            | Self::Report
            | Self::Identify => Label::variant(self),
        }
    }
}

impl Labeled for Response {
    fn label(&self) -> Label {
        match self {
            Self::Query(result) => result.label(),
            Self::Verdicts(verdicts) => verdicts.label(),
            Self::Verification(verification) => verification.label(),
            Self::Certification(certification) => certification.label(),
            Self::Validator(reply) => reply.label(),
            Self::Session(_) => Label::new("Session"),
            Self::Frames(frames) => {
                let numbers =
                    Vec::from_iter(frames.iter().map(|frame| format!("#{}", frame.sequence.0)));
                let types = frame_types(frames.iter().map(|frame| &frame.body));
                Label::new("Frames").detail(types).values(numbers.join(" "))
            }
            Self::Residuals(_)
            | Self::Picture(_)
            | Self::Export(_)
            | Self::Deleted
            | Self::Cursor(_)
            | Self::Binding(_)
            | Self::Joined(_)
            | Self::Sessions(_)
            | Self::FreeCapacity(_)
            | Self::Report(_)
            | Self::Identity(_) => Label::variant(self),
        }
    }
}

impl Labeled for ValidatorRequest {
    fn label(&self) -> Label {
        let (kind, version) = match self {
            Self::InstallReplica(version, _) => ("InstallReplica", version),
            Self::Validate(proposal) => ("Validate", &proposal.statement.system_version),
            Self::DropReplica(version) => ("DropReplica", version),
            Self::ApplyUpdates(batches) => {
                let count = batches.iter().map(|batch| batch.updates.len()).sum();
                return Label::new("ApplyUpdates").detail(updates(count));
            }
        };
        let label = Label::new(kind).detail(format!("version {}", version.0));
        let Self::Validate(proposal) = self else { return label };
        let short = |digest: &dyn ToString| digest.to_string()[..6].to_owned();
        let statement = &proposal.statement;
        let [a, b, x] =
            [statement.matrix_digest, statement.vector_digest, statement.solution_digest]
                .map(|digest| short(&digest));
        label.values(format!("A {a}, b {b}, x {x}"))
    }
}

impl Labeled for ValidatorReply {
    fn label(&self) -> Label {
        match self {
            Self::Done => Label::new("Done"),
            Self::Declined(reason) => Label::new("Declined").detail(variant_name(reason)),
            Self::Voted(vote) => {
                let stance = vote.stance;
                let version = vote.statement.system_version.0;
                let label = Label::new("Voted").detail(format!("{stance:?} version {version}"));
                label.values(format!("signed as {}", vote.signed.validator))
            }
        }
    }
}
