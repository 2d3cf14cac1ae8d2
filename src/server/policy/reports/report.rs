//! One report of an agent, and the bytes that its signature covers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use weir_solver::Id;
use weir_solver::advanced::MAX_VALUE;

use super::error::{CostError, MAX_LISTED_ERRORS, ReportError};
use super::inputs::InputId;
use super::membership::{AgentState, MAX_AGENTS};
use crate::ids::PublicKey;

/// Maximum magnitude of a reported value. The sum over all agents is still a valid entry of `b`, so
/// aggregation cannot fail.
pub const MAX_REPORTED_VALUE: f64 = 1e96;
const _: () = assert!(MAX_AGENTS as f64 * MAX_REPORTED_VALUE < MAX_VALUE);
/// Maximum magnitude of a value in a backup. Earlier versions accepted this much, from at most 64 agents.
pub(super) const MAX_SAVED_VALUE: f64 = 1e98;
/// Maximum time by which an agent's clock may be ahead. A report from the future would make all
/// later reports look outdated.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(300);

/// Stands for the row of an entry that was given by its label.
const LABELED_ROW: u32 = u32::MAX;

/// An agent's current values for some inputs, or a change of its membership.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CostReport {
    pub agent: String,
    pub action: Action,
    /// Send time by the agent's clock, in microseconds.
    pub sent_at: Option<i64>,
    /// Weight of this agent's values, from 0 to 1, when they are averaged with other agents' values
    /// for the same entries of `b`.
    pub confidence: f64,
    /// Whether all values that the agent reported earlier for entries of `b` are removed before
    /// this report is applied.
    pub withdraws: bool,
    /// The entries of `b` that the agent reports, as pairs of row index and value.
    pub costs: Vec<(u32, f64)>,
    /// The labels of the entries that were given by label, by their place in `costs`. The session
    /// fills in their rows.
    pub labels: BTreeMap<usize, String>,
    /// The declared inputs that the agent reports.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inputs: BTreeMap<String, f64>,
    /// The agent's own time to live from now on.
    pub time_to_live: Option<Duration>,
    /// The agent's measurement, in milliseconds. It is only displayed, and is not signed.
    pub network_latency: Option<f64>,
    pub signature: Option<ByteArray<64>>,
    /// Time at which the session applied the report, in microseconds since the Unix epoch. The
    /// session sets it.
    pub received_at: i64,
    /// Whether the report is the agent's newest although an earlier one has a later timestamp, from a
    /// clock that was fast. The session sets this too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub corrects_clock: bool,
    /// The result of authenticating the report. The session's owner always overwrites it, so a
    /// relaying node cannot forge it.
    pub author: Author,
}

/// What a [`CostReport`] does. Only `Report` has values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Sets or withdraws values. An agent that withdraws and sets none leaves the session.
    #[default]
    Report,
    Join,
    Remove,
    /// Withdraws the values of a silent agent, unless it has been heard since `last_heard`.
    Expire {
        last_heard: i64,
    },
    /// Marks an agent as silent, unless it has been heard since `last_heard`. Only the session queues
    /// this, so it never crosses a link.
    Silence {
        last_heard: i64,
    },
}

/// The result of authenticating an agent's report of entries of `b`: the agent's public key, or the
/// reason for failure.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Author {
    /// The report's agent could not be authenticated, because the roster of registered agents has
    /// not been read yet or is unavailable.
    #[default]
    Unchecked,
    /// The agent's name is not in the roster.
    UnknownAgent,
    /// The signature on an agent's report is invalid, or is required but missing.
    BadSignature,
    /// The report is signed with this key of a registered agent.
    Agent(PublicKey),
    /// The agent's clock is ahead by this much, which exceeds [`MAX_CLOCK_SKEW`].
    ClockSkew(Duration),
    /// The report has no signature and needs none, so its agent need not be registered.
    Unsigned,
    /// A join for an agent that has a key. It is not signed, so anyone may have sent it.
    Listed,
    /// A join or a removal by a caller with the `admin` permission.
    Administrator,
    /// A silence or an expiry, which only the session itself can queue.
    Session,
}

impl CostReport {
    /// Creates a message without values, which has yet to be authenticated.
    pub fn for_action(agent: String, action: Action) -> Self {
        let withdraws = matches!(action, Action::Remove | Action::Expire { .. });
        Self { agent, action, withdraws, confidence: 1.0, ..Self::default() }
    }

    pub fn has_values(&self) -> bool {
        self.value_count() > 0
    }

    pub fn value_count(&self) -> usize {
        self.costs.len() + self.inputs.len()
    }

    /// Iterates over the entries of `b` and the declared inputs, with their values.
    pub(super) fn values(&self) -> impl Iterator<Item = (InputId, f64)> {
        let entries = self.costs.iter().map(|&(row, value)| (InputId::Entry(row as usize), value));
        entries.chain(self.inputs.iter().map(|(name, value)| (InputId::named(name), *value)))
    }

    /// Returns the state of the agent after this report.
    pub fn next_state(&self) -> AgentState {
        match self.action {
            Action::Report if self.withdraws && !self.has_values() => AgentState::Left,
            Action::Report | Action::Join | Action::Silence { .. } => AgentState::Active,
            Action::Remove => AgentState::Removed,
            Action::Expire { .. } => AgentState::Expired,
        }
    }

    /// Returns whether this report can add to what the session stores.
    pub fn may_grow(&self) -> bool {
        self.next_state() == AgentState::Active && !matches!(self.action, Action::Silence { .. })
    }

    /// Keeps only the values of the inputs that pass `test`. Their rows must have been filled in.
    pub(super) fn retain_values(&mut self, test: impl Fn(InputId) -> bool) {
        self.inputs.retain(|name, _| test(InputId::named(name)));
        let count = self.costs.len();
        self.costs.retain(|&(row, _)| test(InputId::Entry(row as usize)));
        if self.costs.len() < count {
            self.labels.clear();
        }
    }

    /// Adds the value of one entry.
    pub fn push(&mut self, id: Id, value: f64) {
        if let Id::Index(row) = id {
            self.costs.push((row as u32, value));
        } else {
            self.labels.insert(self.costs.len(), id.to_string());
            self.costs.push((LABELED_ROW, value));
        }
    }

    /// Returns the bytes that the report's signature covers. The manual documents the layout.
    /// O(costs).
    pub fn signed_bytes(&self) -> Vec<u8> {
        const MAX_HEADER_BYTES: usize = 29;
        const COST_BYTES: usize = size_of::<u32>() + size_of::<f64>();

        let Self { agent, sent_at, confidence, withdraws, costs, labels, time_to_live, .. } = self;
        let mut bytes =
            Vec::with_capacity(MAX_HEADER_BYTES + COST_BYTES * costs.len() + agent.len());

        bytes.extend(sent_at.unwrap_or(i64::MIN).to_le_bytes());
        bytes.extend(confidence.to_le_bytes());
        let has_inputs = !self.inputs.is_empty();
        let flags = u8::from(*withdraws)
            | (u8::from(time_to_live.is_some()) << 1)
            | (u8::from(has_inputs) << 2);
        bytes.push(flags);
        if let Some(time_to_live) = time_to_live {
            bytes.extend((time_to_live.as_millis() as u64).to_le_bytes());
        }
        bytes.extend((costs.len() as u32).to_le_bytes());

        // The agent signs a label, and not the row that the session fills in for it.
        for (place, &(row, _)) in costs.iter().enumerate() {
            let signed_row = if labels.contains_key(&place) { LABELED_ROW } else { row };
            bytes.extend(signed_row.to_le_bytes());
        }
        bytes.extend(costs.iter().flat_map(|(_, value)| value.to_le_bytes()));
        for label in labels.values() {
            bytes.extend((label.len() as u32).to_le_bytes());
            bytes.extend(label.as_bytes());
        }

        if has_inputs {
            bytes.extend((self.inputs.len() as u32).to_le_bytes());
        }
        for (name, value) in &self.inputs {
            bytes.extend((name.len() as u32).to_le_bytes());
            bytes.extend(name.as_bytes());
            bytes.extend(value.to_le_bytes());
        }

        bytes.extend(agent.as_bytes());
        bytes
    }

    pub(super) fn digest(&self) -> [u8; 32] {
        blake3::hash(&self.signed_bytes()).into()
    }

    /// Checks the confidence and the costs, for a system with `order` unknowns.
    pub(super) fn check_values(&self, order: usize) -> Result<(), ReportError> {
        if !(0.0..=1.0).contains(&self.confidence) {
            return Err(ReportError::Confidence(self.confidence));
        }

        let mut seen_rows = BTreeSet::new();
        let mut errors = Vec::new();
        for (index, &(row, value)) in self.costs.iter().enumerate() {
            let is_small_enough = value.abs() <= MAX_REPORTED_VALUE;
            if row as usize >= order {
                errors.push((index, CostError::OutOfRange { row, order }));
            } else if !seen_rows.insert(row) {
                errors.push((index, CostError::Duplicate { row }));
            } else if !is_small_enough {
                errors.push((index, CostError::TooLarge { value }));
            }
            if errors.len() == MAX_LISTED_ERRORS {
                break;
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(ReportError::Costs(errors)) }
    }
}
