//! [`Votes`]: the values that agents report for one input, and the quorum that protects it.
//!
//! A median masks a minority of the values that it is given. After an outage, however, a faulty agent
//! may be the only one that reports. An entry therefore remembers the size of its *fleet*, and with a
//! median or a trimmed mean these rules hold:
//!
//! 1. The entry keeps its value unless half of the fleet is active.
//! 2. It moves only as far as more agents confirm than may be faulty. Of five agents, three may be
//!    active, and two of those faulty, so the median of the three is not enough.
//!
//! An explicit `min_reporters` replaces the first rule, for every aggregation, and limits the second.
//!
//! The fleet counts agents that were alive at the same time, and not names. An agent that restarts under
//! a new name would otherwise raise the quorum until the entry froze.

use std::time::Duration;

use super::InputId;
use crate::cost_merge::{AgentValue, CostAggregation};

/// How long a quorum must report without the rest of its fleet before the fleet shrinks to it.
const FLEET_MEMORY: Duration = Duration::from_secs(600);

/// An entry that differs by more than this fraction from the aggregate of its active agents is doubtful.
const MAX_UNCONFIRMED_DEVIATION: f64 = 0.05;

/// Two agents that differ by more than this fraction of the larger value contradict each other.
const MAX_PAIR_DEVIATION: f64 = 0.5;

/// One agent's value for one entry of `b`. Times are in microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct StoredValue {
    /// The index of the agent's slot.
    pub slot: u16,
    pub value: f64,
    pub confidence: f64,
    /// The agent's latest timestamp for this entry, or [`Self::NEVER`].
    pub sent_at: i64,
    /// By the server's clock, or [`Self::NEVER`] if that is unknown.
    pub received_at: i64,
    /// Whether the agent has reported this entry more than once.
    pub is_repeated: bool,
    pub is_silent: bool,
}

impl StoredValue {
    /// Precedes every time.
    pub const NEVER: i64 = i64::MIN;

    /// Creates a value without times.
    pub fn new(slot: u16, value: f64, confidence: f64) -> Self {
        Self {
            slot,
            value,
            confidence,
            sent_at: Self::NEVER,
            received_at: Self::NEVER,
            is_repeated: false,
            is_silent: false,
        }
    }

    fn agent_value(&self) -> AgentValue {
        AgentValue { value: self.value, confidence: self.confidence }
    }
}

/// What an entry remembers of its last vote.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Decision {
    /// The value of the input, unless it has never had a quorum.
    pub value: Option<f64>,
    /// The timestamp, or else the arrival, of the latest report that has had a quorum.
    pub time: Option<i64>,
    /// The number of agents that the entry last had.
    pub fleet: u16,
    /// Since when a quorum has been reporting without the rest of the fleet.
    pub reduced_since: Option<i64>,
    /// Whether the value is stale, or lacks a quorum.
    pub is_doubtful: bool,
}

impl Decision {
    /// That of an input that waits for its first quorum.
    pub(super) const AWAITED: Self =
        Self { value: None, time: None, fleet: 0, reduced_since: None, is_doubtful: true };
}

/// The state of a reported entry. It survives the expiry of all of its agents.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Votes {
    /// In arrival order.
    pub values: Vec<StoredValue>,
    /// `None` before the first vote, and in a session that was stored without one.
    pub decision: Option<Decision>,
}

impl Votes {
    pub(super) fn of(&self, slot: u16) -> Option<&StoredValue> {
        self.values.iter().find(|stored| stored.slot == slot)
    }

    pub(super) fn sorted_slots(&self) -> Vec<u16> {
        let mut slots = Vec::from_iter(self.values.iter().map(|stored| stored.slot));
        slots.sort_unstable();
        slots
    }

    pub(super) fn is_doubtful(&self) -> bool {
        self.decision.is_some_and(|decision| decision.is_doubtful)
    }

    /// Returns whether no agent has reported the input yet.
    pub(super) fn is_awaited(&self) -> bool {
        self.values.is_empty() && self.decision == Some(Decision::AWAITED)
    }

    /// Aggregates the values that count. Silence withdraws no part of a sum.
    pub(super) fn aggregate(&self, aggregation: CostAggregation) -> Option<f64> {
        let counts =
            |stored: &&StoredValue| !stored.is_silent || aggregation == CostAggregation::Sum;
        aggregation.merge(self.values.iter().filter(counts).map(StoredValue::agent_value).collect())
    }

    /// Returns the number of values that are at most [`FLEET_MEMORY`] older than the newest.
    fn recent_count(&self) -> usize {
        let times = self.values.iter().map(|stored| stored.received_at);
        let newest = times.clone().max().unwrap_or(StoredValue::NEVER);
        let earliest = newest.saturating_sub(FLEET_MEMORY.as_micros() as i64);
        times.filter(|time| *time >= earliest).count()
    }

    pub(super) fn active(&self) -> impl Iterator<Item = &StoredValue> {
        self.values.iter().filter(|stored| !stored.is_silent)
    }
}

/// A copy of one entry's votes, to which a report is being applied.
pub(super) struct Ballot {
    votes: Votes,
    decision: Decision,
    aggregation: CostAggregation,
    /// An explicit quorum.
    min_reporters: Option<usize>,
    /// Whether the input is more than an entry of `b`.
    is_declared: bool,
}

impl Ballot {
    pub(super) fn new(
        id: &InputId,
        votes: Votes,
        aggregation: CostAggregation,
        min_reporters: Option<u16>,
    ) -> Self {
        let decision = votes.decision.unwrap_or_else(|| Decision {
            value: votes.aggregate(aggregation),
            time: None,
            fleet: votes.recent_count() as u16,
            reduced_since: None,
            is_doubtful: false,
        });
        let is_declared = matches!(id, InputId::Named(_));
        Self {
            votes,
            decision,
            aggregation,
            min_reporters: min_reporters.map(usize::from),
            is_declared,
        }
    }

    /// Replaces an agent's value, and counts the agents that are evidently alive beside it: those that
    /// have reported since it last did, and those whose only report is at most `first_round` old.
    pub(super) fn put(&mut self, mut new: StoredValue, first_round: Duration) {
        let previous = self.take(new.slot);
        new.is_repeated = previous.is_some();
        if new.sent_at == StoredValue::NEVER {
            new.sent_at = previous.map_or(StoredValue::NEVER, |previous| previous.sent_at);
        }

        let last_report = previous.unwrap_or(new).received_at;
        let round_start = new.received_at.saturating_sub(first_round.as_micros() as i64);
        let is_alive = |other: &&StoredValue| {
            other.received_at >= last_report
                || (!other.is_repeated && !other.is_silent && other.received_at >= round_start)
        };
        let alive = 1 + self.votes.values.iter().filter(is_alive).count();
        self.decision.fleet = self.decision.fleet.max(alive as u16);

        self.votes.values.reserve_exact(1);
        self.votes.values.push(new);
    }

    /// Drops the value of an agent that remains part of the fleet, as after an expiry.
    pub(super) fn take(&mut self, slot: u16) -> Option<StoredValue> {
        let place = self.votes.values.iter().position(|stored| stored.slot == slot)?;
        Some(self.votes.values.remove(place))
    }

    /// Drops the value of an agent that has withdrawn it. Only a complete fleet shrinks, or a faulty
    /// agent could lower the quorum during an outage by leaving and joining.
    pub(super) fn withdraw(&mut self, slot: u16) {
        let fleet = usize::from(self.decision.fleet);
        let is_complete = self.votes.active().count() >= fleet;
        self.take(slot);
        if is_complete || self.tolerated().is_none() {
            self.decision.fleet = fleet.min(self.votes.values.len()) as u16;
        }
    }

    /// Drops the value of an agent that an administrator has removed.
    pub(super) fn dismiss(&mut self, slot: u16) {
        if self.votes.values.len() <= usize::from(self.decision.fleet) {
            self.decision.fleet -= 1;
        }
        self.take(slot);
    }

    pub(super) fn set_silent(&mut self, slot: u16, is_silent: bool) {
        for stored in self.votes.values.iter_mut().filter(|stored| stored.slot == slot) {
            stored.is_silent = is_silent;
        }
    }

    /// Returns how many agents of the fleet may be faulty, or `None` if the rule masks none.
    fn tolerated(&self) -> Option<usize> {
        let fleet = usize::from(self.decision.fleet);
        let faulty = match self.aggregation {
            CostAggregation::Median => fleet.saturating_sub(1) / 2,
            CostAggregation::TrimmedMean => fleet / 3,
            CostAggregation::WeightedAverage | CostAggregation::Sum | CostAggregation::Last => {
                return None;
            }
        };
        Some(self.min_reporters.map_or(faulty, |quorum| faulty.min(quorum.saturating_sub(1))))
    }

    fn has_quorum(&self) -> bool {
        let active = self.votes.active().count();
        match (self.min_reporters, self.aggregation) {
            // Silent parts count, and an empty sum is 0.
            (Some(quorum), CostAggregation::Sum) => !(1..quorum).contains(&self.votes.values.len()),
            (Some(quorum), _) => active >= quorum,
            (None, _) => {
                self.tolerated().is_none() || 2 * active >= usize::from(self.decision.fleet)
            }
        }
    }

    /// Votes at the time `now`, after a value with this `time`, if any. Returns the new value of the input,
    /// or `None` if it keeps its own.
    pub(super) fn vote(&mut self, now: i64, time: Option<i64>) -> Option<f64> {
        self.shrink_fleet(now);
        let aggregate = self.aggregate().filter(|_| self.has_quorum())?;
        let value = match self.tolerated() {
            Some(faulty) => self.confirmed(aggregate, faulty)?,
            None => aggregate,
        };
        self.decision.value = Some(value);
        self.decision.time = time.or(self.decision.time);
        Some(value)
    }

    /// Returns the aggregate of the values that count. Agents that report only 0 and 1 for a declared input
    /// report a state, such as that of a breaker. It is that of their majority, and a tie has none: a
    /// mean would be a breaker that is half open.
    fn aggregate(&self) -> Option<f64> {
        let aggregate = self.votes.aggregate(self.aggregation)?;
        let is_state = self.is_declared
            && self.aggregation != CostAggregation::Sum
            && self.votes.active().all(|stored| stored.value == 0.0 || stored.value == 1.0);
        if is_state { (aggregate != 0.5).then(|| aggregate.round()) } else { Some(aggregate) }
    }

    /// Returns the value that is closest to `aggregate` among those to which more than `faulty` agents
    /// move the input. A first value needs a majority of honest agents. There must be a quorum.
    fn confirmed(&self, aggregate: f64, faulty: usize) -> Option<f64> {
        let mut values = Vec::from_iter(self.votes.active().map(|stored| stored.value));
        let Some(current) = self.decision.value else {
            return (values.len() > 2 * faulty).then_some(aggregate);
        };
        values.sort_by(f64::total_cmp);
        let lowest = current.min(values[faulty]);
        let highest = current.max(values[values.len() - 1 - faulty]);
        Some(aggregate.clamp(lowest, highest))
    }

    fn shrink_fleet(&mut self, now: i64) {
        let active = self.votes.active().count() as u16;
        if active >= self.decision.fleet || !self.has_quorum() {
            self.decision.reduced_since = None;
            return;
        }
        let since = *self.decision.reduced_since.get_or_insert(now);
        if now.saturating_sub(since) >= FLEET_MEMORY.as_micros() as i64 {
            self.decision.fleet = active;
            self.decision.reduced_since = None;
        }
    }

    /// Returns the new votes, or `None` if all agents have left an input that needs no quorum anymore.
    pub(super) fn finish(mut self) -> Option<Votes> {
        let is_sum = self.aggregation == CostAggregation::Sum;
        if self.votes.values.is_empty() && (is_sum || self.decision.fleet == 0) {
            let is_awaited = self.is_declared && self.min_reporters.is_some() && !is_sum;
            return is_awaited
                .then_some(Votes { values: vec![], decision: Some(Decision::AWAITED) });
        }

        let active = self.votes.active().count();
        let is_stale = active == 0 || (is_sum && active < self.votes.values.len());
        self.decision.is_doubtful = is_stale
            || !self.has_quorum()
            || self.aggregate().is_none()
            || self.is_unconfirmed()
            || self.is_disputed();
        if active == 0 || !self.has_quorum() {
            self.decision.reduced_since = None;
        }
        self.votes.values.shrink_to_fit();
        Some(Votes { decision: Some(self.decision), ..self.votes })
    }

    /// Returns whether a fleet of two contradicts itself. Their mean is then the reading of neither.
    fn is_disputed(&self) -> bool {
        let [first, second] = &self.votes.values[..] else { return false };
        let scale = first.value.abs().max(second.value.abs());
        self.tolerated() == Some(0)
            && !(first.is_silent || second.is_silent)
            && (first.value - second.value).abs() > MAX_PAIR_DEVIATION * scale
    }

    /// Returns whether an incomplete fleet has an aggregate that too few of its agents confirm.
    fn is_unconfirmed(&self) -> bool {
        let is_reduced = self.votes.active().count() < usize::from(self.decision.fleet);
        if !is_reduced || self.tolerated().is_none() {
            return false;
        }
        let Some(value) = self.decision.value else { return true };
        self.aggregate().is_some_and(|aggregate| {
            (aggregate - value).abs() > MAX_UNCONFIRMED_DEVIATION * aggregate.abs().max(value.abs())
        })
    }
}
