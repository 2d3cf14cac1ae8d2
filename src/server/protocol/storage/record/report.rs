//! The stored form of one report of an agent.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use weir_policy::ids::PublicKey;
use weir_policy::reports::{Action, Author, CostReport};

use super::RecordError;
use super::values::{IndexedValues, Nanoseconds};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredReport<'a> {
    agent: &'a str,
    action: StoredAction,
    author: StoredAuthor,
    received_at: i64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    corrects_clock: bool,
    confidence: f64,
    withdraws: bool,
    costs: IndexedValues,
    /// Each with its place in `costs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    labels: Vec<(usize, &'a str)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    inputs: Vec<(&'a str, f64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sent_at: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time_to_live: Option<Nanoseconds>,
    #[serde(skip_serializing_if = "Option::is_none")]
    network_latency: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signature: Option<ByteArray<64>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredAction {
    Report,
    Join,
    Remove,
    Expire { last_heard: i64 },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredAuthor {
    Unchecked,
    UnknownAgent,
    BadSignature,
    Agent(ByteArray<32>),
    ClockSkew(Nanoseconds),
    Unsigned,
    Listed,
    Administrator,
    Session,
}

/// The silence of an agent. It is not a [`StoredReport`], so that an earlier version can ignore it.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredSilence<'a> {
    agent: &'a str,
    last_heard: i64,
    received_at: i64,
}

impl<'a> StoredSilence<'a> {
    /// Returns `None` unless `report` is a silence.
    pub(super) fn new(report: &'a CostReport) -> Option<Self> {
        let Action::Silence { last_heard } = report.action else { return None };
        Some(Self { agent: &report.agent, last_heard, received_at: report.received_at })
    }

    pub(super) fn decode(self) -> CostReport {
        let Self { agent, last_heard, received_at } = self;
        let report = CostReport::for_action(agent.to_owned(), Action::Silence { last_heard });
        CostReport { received_at, author: Author::Session, ..report }
    }
}

impl<'a> StoredReport<'a> {
    pub(super) fn new(report: &'a CostReport) -> Self {
        let &CostReport {
            ref agent,
            action,
            sent_at,
            confidence,
            withdraws,
            ref costs,
            ref labels,
            ref inputs,
            time_to_live,
            network_latency,
            signature,
            received_at,
            corrects_clock,
            author,
        } = report;
        Self {
            agent,
            action: StoredAction::new(action),
            author: StoredAuthor::new(author),
            received_at,
            corrects_clock,
            confidence,
            withdraws,
            costs: costs.iter().copied().collect(),
            labels: labels.iter().map(|(place, label)| (*place, label.as_str())).collect(),
            inputs: inputs.iter().map(|(name, value)| (name.as_str(), *value)).collect(),
            sent_at,
            time_to_live: time_to_live.map(Into::into),
            network_latency,
            signature,
        }
    }

    pub(super) fn decode(self) -> Result<CostReport, RecordError> {
        let labels = self.labels.into_iter().map(|(place, label)| (place, label.to_owned()));
        Ok(CostReport {
            agent: self.agent.to_owned(),
            action: self.action.decode(),
            sent_at: self.sent_at,
            confidence: self.confidence,
            withdraws: self.withdraws,
            costs: self.costs.into_pairs()?,
            labels: labels.collect(),
            inputs: self.inputs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            time_to_live: self.time_to_live.map(Into::into),
            network_latency: self.network_latency,
            signature: self.signature,
            received_at: self.received_at,
            corrects_clock: self.corrects_clock,
            author: self.author.decode(),
        })
    }
}

impl StoredAction {
    fn new(action: Action) -> Self {
        match action {
            Action::Report => Self::Report,
            Action::Join => Self::Join,
            Action::Remove => Self::Remove,
            Action::Expire { last_heard } => Self::Expire { last_heard },
            Action::Silence { .. } => unreachable!("a silence has a stored form of its own"),
        }
    }

    fn decode(self) -> Action {
        match self {
            Self::Report => Action::Report,
            Self::Join => Action::Join,
            Self::Remove => Action::Remove,
            Self::Expire { last_heard } => Action::Expire { last_heard },
        }
    }
}

impl StoredAuthor {
    fn new(author: Author) -> Self {
        match author {
            Author::Unchecked => Self::Unchecked,
            Author::UnknownAgent => Self::UnknownAgent,
            Author::BadSignature => Self::BadSignature,
            Author::Agent(PublicKey(key)) => Self::Agent(key.into()),
            Author::ClockSkew(skew) => Self::ClockSkew(skew.into()),
            Author::Unsigned => Self::Unsigned,
            Author::Listed => Self::Listed,
            Author::Administrator => Self::Administrator,
            Author::Session => Self::Session,
        }
    }

    fn decode(self) -> Author {
        match self {
            Self::Unchecked => Author::Unchecked,
            Self::UnknownAgent => Author::UnknownAgent,
            Self::BadSignature => Author::BadSignature,
            Self::Agent(key) => Author::Agent(PublicKey(key.into_array())),
            Self::ClockSkew(skew) => Author::ClockSkew(skew.into()),
            Self::Unsigned => Author::Unsigned,
            Self::Listed => Author::Listed,
            Self::Administrator => Author::Administrator,
            Self::Session => Author::Session,
        }
    }
}
