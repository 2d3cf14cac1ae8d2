//! What a session knows about its inputs apart from their values: when clients have set them, their
//! quorums, and their quality.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::advanced::InputEdits;
use weir_solver::{Change, Network, Update};

use super::{Decision, Reports, StoredValue, Votes, VotingRules};
use crate::cost_merge::CostAggregation;
use crate::lateness::is_late;

/// What agents can report. An entry of `b` is an input that needs no declaration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum InputId {
    Entry(usize),
    Named(Arc<str>),
}

impl InputId {
    pub fn named(name: &str) -> Self {
        Self::Named(name.into())
    }

    pub(super) fn assign(&self, value: f64, update: &mut Update) {
        match self {
            Self::Entry(row) => update.edit_b(*row, Change::Set(value), None),
            Self::Named(name) => update.set_input(&**name, value),
        };
    }

    pub(super) fn name_bytes(&self) -> usize {
        match self {
            Self::Entry(_) => 0,
            Self::Named(name) => name.len(),
        }
    }
}

/// The state of a declared input that has a quorum of its own, or that a client has set. Times are in
/// microseconds since the Unix epoch, or [`StoredValue::NEVER`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct InputRecord {
    pub min_reporters: Option<u16>,
    /// The latest timestamp with which a client has set the input.
    pub sent_at: i64,
    /// The timestamp of the value that a client has set last, or else its time of arrival.
    pub time: i64,
}

impl InputRecord {
    const EMPTY: Self =
        Self { min_reporters: None, sent_at: StoredValue::NEVER, time: StoredValue::NEVER };
}

/// Whether the value of an input can be relied on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum InputQuality {
    /// A client has set the input, or enough active agents report it.
    Good,
    /// None of its agents is active, or a part of its sum is silent.
    Stale,
    /// Too few active agents report the input or confirm its change, so it has kept its value.
    NoQuorum,
    /// The input differs from its `expected` value, for which the rest of the system was computed.
    Unexpected,
}

impl Reports {
    /// Returns the state of a session that begins with `network`. O(inputs).
    pub fn for_network(network: Option<&Network>) -> Self {
        let mut reports = Self::default();
        for (name, min_reporters) in network.into_iter().flat_map(Network::input_quorums) {
            reports.declare(name, Some(min_reporters));
        }
        reports
    }

    /// An input with a quorum of its own is doubtful until it gets a value.
    fn declare(&mut self, name: &str, min_reporters: Option<u16>) {
        let record = self.records.get(name).copied().unwrap_or(InputRecord::EMPTY);
        self.replace_record(name, InputRecord { min_reporters, ..record });

        let id = InputId::named(name);
        let is_set = record.time != StoredValue::NEVER;
        if !is_set && self.votes.get(&id).is_none_or(Votes::is_awaited) {
            let awaited = Votes { values: vec![], decision: Some(Decision::AWAITED) };
            self.replace_votes(id.clone(), min_reporters.map(|_| awaited));
        }

        // A higher quorum holds at once. A lower one does from the next report on, which may change the value.
        let lacks_quorum = |votes: &&Votes| {
            min_reporters.is_some_and(|quorum| votes.active().count() < quorum.into())
        };
        if let Some(mut votes) = self.votes.get(&id).filter(lacks_quorum).cloned() {
            votes.decision =
                votes.decision.map(|decision| Decision { is_doubtful: true, ..decision });
            self.replace_votes(id, Some(votes));
        }
    }

    fn replace_record(&mut self, name: &str, new: InputRecord) {
        match (self.records.get_mut(name), new == InputRecord::EMPTY) {
            (Some(record), false) => *record = new,
            (None, true) => {}
            (Some(_), true) => {
                self.records.remove(name);
                self.name_bytes -= name.len();
            }
            (None, false) => {
                self.records.insert(name.into(), new);
                self.name_bytes += name.len();
            }
        }
    }

    /// Returns whether a client has set the input `name` with a later timestamp than `time`. `now` is by
    /// the server's clock.
    pub fn has_newer_value(&self, name: &str, time: i64, now: i64) -> bool {
        self.records.get(name).is_some_and(|record| is_late(time, record.sent_at, now))
    }

    /// Records the `edits` of a client, which were applied at the time `now`. No agent has a value for an
    /// input that they remove or set. O(edits log inputs).
    pub fn record_edits(&mut self, edits: &InputEdits, now: i64) {
        for name in &edits.remove {
            self.replace_record(name, InputRecord::EMPTY);
            self.release([InputId::named(name)]);
        }
        for input in &edits.add {
            self.declare(&input.name, input.min_reporters);
        }
        for (name, _) in &edits.set {
            let stamp = |record: InputRecord| InputRecord {
                sent_at: edits.time.unwrap_or(record.sent_at),
                time: edits.time.unwrap_or(now),
                ..record
            };
            match self.records.get_mut(name.as_str()) {
                Some(record) => *record = stamp(*record),
                None => self.replace_record(name, stamp(InputRecord::EMPTY)),
            }
            if !self.votes.is_empty() {
                self.release([InputId::named(name)]);
            }
        }
    }

    fn record_of(&self, id: &InputId) -> Option<&InputRecord> {
        match id {
            InputId::Entry(_) => None,
            InputId::Named(name) => self.records.get(name),
        }
    }

    /// Returns the explicit quorum of an input: its own, or else that of the session.
    pub fn quorum_of(&self, id: &InputId, rules: VotingRules) -> Option<u16> {
        self.record_of(id).and_then(|record| record.min_reporters).or(rules.min_reporters)
    }

    /// Returns when the value of an input was measured or, without a timestamp, when it arrived.
    pub fn time_of(&self, id: &InputId) -> Option<i64> {
        let voted = self.votes.get(id).and_then(|votes| votes.decision?.time);
        let set = self.record_of(id).map(|record| record.time);
        voted.or(set).filter(|time| *time != StoredValue::NEVER)
    }

    /// Returns the number of inputs that are not good. O(1), unless some are stale or lack a quorum, and
    /// others differ from their expected values in `network`: then O(those others · log inputs).
    pub fn doubtful_count(&self, network: Option<&Network>) -> usize {
        let Some(unexpected) = network.map(Network::unexpected_inputs) else {
            return self.doubtful_count;
        };
        if self.doubtful_count == 0 {
            return unexpected.len();
        }
        let ids = unexpected.iter().cloned().map(InputId::Named);
        self.doubtful_count + ids.filter(|id| self.doubtful_votes(id).is_none()).count()
    }

    fn doubtful_votes(&self, id: &InputId) -> Option<&Votes> {
        self.votes.get(id).filter(|votes| votes.is_doubtful())
    }

    pub fn quality_of(
        &self,
        id: &InputId,
        network: Option<&Network>,
        aggregation: CostAggregation,
    ) -> InputQuality {
        if let (InputId::Named(name), Some(network)) = (id, network)
            && network.unexpected_inputs().contains(name)
        {
            return InputQuality::Unexpected;
        }
        let Some(votes) = self.doubtful_votes(id) else { return InputQuality::Good };

        let has_had_value = votes.decision.is_some_and(|decision| decision.value.is_some());
        let is_silent = |stored: &StoredValue| stored.is_silent;
        let is_stale = match aggregation {
            CostAggregation::Sum => votes.values.iter().any(is_silent),
            _ => has_had_value && votes.values.iter().all(is_silent),
        };
        if is_stale { InputQuality::Stale } else { InputQuality::NoQuorum }
    }
}
