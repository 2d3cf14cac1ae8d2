//! Validation and storage of the cost reports that agents send to a session.
//!
//! The session's owner authenticates each report (`node/api/agents.rs`), `membership` follows the agents,
//! `order` drops late values, and `votes` decides each input.

mod error;
mod inputs;
pub mod membership;
mod merge;
mod order;
mod report;
pub mod rhythm;
mod volume;
mod votes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use error::MAX_LISTED_ERRORS;
pub use error::{CostError, ReportError, ReportedEntry};
pub use inputs::{InputId, InputQuality, InputRecord};
pub use merge::{NewVotes, VotingRules};
pub use order::LatestReport;
use report::MAX_SAVED_VALUE;
pub use report::{Action, Author, CostReport, MAX_CLOCK_SKEW, MAX_REPORTED_VALUE};
pub use volume::ReportVolume;
pub use votes::{Decision, StoredValue, Votes};
use weir_solver::advanced::MAX_VALUE;
use weir_solver::{Network, Update};

use crate::cost_merge::CostAggregation;
use crate::ids::{PublicKey, SystemVersion};
use crate::reports::membership::{AgentState, MAX_AGENTS, MAX_TRACKED_AGENTS, Member, Membership};

/// Each agent's latest value for each input. An input has at most [`MAX_AGENTS`] values.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Reports {
    votes: BTreeMap<InputId, Votes>,
    /// The slot and the input of each value in `votes`.
    by_slot: BTreeSet<(u16, InputId)>,
    doubtful_count: usize,
    records: BTreeMap<Arc<str>, InputRecord>,
    /// The length of the names in `votes`, `by_slot` and `records`.
    name_bytes: usize,
    /// For each agent with reported values, by name: its public key, its number of values, and the
    /// small index that tags them.
    pub slots: BTreeMap<String, AgentSlot>,
    /// Each agent's latest timestamped report. It survives a withdrawal, so that a replayed report
    /// cannot restore a value.
    pub latest: BTreeMap<String, LatestReport>,
    /// Every agent in `slots` is an active member.
    pub members: Membership,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AgentSlot {
    pub index: u16,
    /// The key that signed the agent's latest values, if they were signed.
    pub key: Option<PublicKey>,
    pub values: usize,
}

/// How far the values of one agent are from the aggregates of their entries.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Deviation {
    /// The largest absolute difference.
    pub largest: f64,
    /// The largest magnitude of those aggregates.
    pub scale: f64,
}

impl Reports {
    /// Rebuilds the state from its stored parts. `members` says which values are silent. O(values).
    pub fn from_parts(
        votes: BTreeMap<InputId, Votes>,
        records: BTreeMap<Arc<str>, InputRecord>,
        slots: BTreeMap<String, AgentSlot>,
        latest: BTreeMap<String, LatestReport>,
        members: Membership,
    ) -> Self {
        let silent = slots.iter().filter(|(name, _)| members.is_silent(name));
        let silent = BTreeSet::from_iter(silent.map(|(_, slot)| slot.index));
        let last_heard = |(name, member): (&String, &Member)| {
            slots.get(name).map(|slot| (slot.index, member.last_heard))
        };
        let last_heard = BTreeMap::from_iter(members.iter().filter_map(last_heard));

        let name_bytes = records.keys().map(|name| name.len()).sum();
        let mut reports = Self { records, name_bytes, slots, latest, members, ..Self::default() };
        for (id, mut votes) in votes {
            for stored in &mut votes.values {
                stored.is_silent = silent.contains(&stored.slot);
                // Earlier formats have no times of values, without which dead agents would join the fleet.
                if votes.decision.is_none()
                    && let Some(&time) = last_heard.get(&stored.slot)
                {
                    stored.received_at = time;
                }
            }
            reports.replace_votes(id, Some(votes));
        }
        reports
    }

    /// Returns the votes on each input that agents report, did until they expired, or are expected to.
    pub fn votes(&self) -> &BTreeMap<InputId, Votes> {
        &self.votes
    }

    pub fn records(&self) -> &BTreeMap<Arc<str>, InputRecord> {
        &self.records
    }

    /// Validates `report` for a system with `order` unknowns and at most `max_agents` active agents.
    /// If it is a duplicate, returns the version at which it was applied. Otherwise, removes its
    /// outdated values. `now` is by the node's clock. O(costs log costs).
    ///
    /// # Errors
    /// See [`ReportError`].
    pub fn check(
        &self,
        report: &mut CostReport,
        order: usize,
        max_agents: usize,
        now: i64,
    ) -> Result<Option<SystemVersion>, ReportError> {
        let CostReport { agent, signature, .. } = &*report;
        let key = match report.author {
            Author::Agent(key) => Some(key),
            Author::Unsigned | Author::Listed | Author::Administrator | Author::Session => None,
            // Any caller may withdraw the values of an agent that has left the roster.
            Author::UnknownAgent
                if report.next_state() == AgentState::Left
                    && self.members.state(agent) == Some(AgentState::Active) =>
            {
                return Ok(None);
            }
            Author::UnknownAgent => return Err(ReportError::UnknownAgent { agent: agent.clone() }),
            Author::BadSignature => {
                return Err(ReportError::BadSignature { is_signed: signature.is_some() });
            }
            Author::ClockSkew(skew) => return Err(ReportError::ClockSkew(skew)),
            Author::Unchecked => return Err(ReportError::Unchecked),
        };

        report.check_values(order)?;
        if let Some(version) = self.find_duplicate(report) {
            return Ok(Some(version));
        }
        self.drop_outdated(report, now)?;

        self.members.check(report, max_agents)?;
        if let Some(key) = key
            && report.has_values()
        {
            self.check_key(&report.agent, key)?;
        }
        Ok(None)
    }

    /// Checks that `key` has no values under another name than `agent`.
    fn check_key(&self, agent: &str, key: PublicKey) -> Result<(), ReportError> {
        if self.slots.get(agent).is_some_and(|slot| slot.key == Some(key)) {
            return Ok(());
        }
        let other = self.slots.iter().find(|(name, slot)| slot.key == Some(key) && *name != agent);
        other.map_or(Ok(()), |(other, _)| Err(ReportError::KeyInUse { other: other.clone() }))
    }

    /// Returns whether any agent reports any entry.
    pub fn has_values(&self) -> bool {
        !self.by_slot.is_empty()
    }

    pub fn is_reported(&self, id: &InputId) -> bool {
        self.agents_of(id).next().is_some()
    }

    /// Checks that `update` edits no entry that agents report. O(edits log rows), or O(1) if
    /// nothing is reported.
    ///
    /// # Errors
    /// Returns [`ReportError::Reported`] with the conflicting edits.
    pub fn check_update(&self, update: &Update) -> Result<(), ReportError> {
        if !self.has_values() {
            return Ok(());
        }

        let mut reported = Vec::new();
        for (index, edit) in update.b().iter().enumerate() {
            let row = edit.position.row;
            let id = InputId::Entry(row);
            if self.is_reported(&id) {
                reported.push(ReportedEntry { edit: index, row, agents: self.listed_agents(&id) });
                if reported.len() == MAX_LISTED_ERRORS {
                    break;
                }
            }
        }
        if reported.is_empty() { Ok(()) } else { Err(ReportError::Reported(reported)) }
    }

    /// Returns the names of the first few agents that have a value for an input, for an error.
    pub fn listed_agents(&self, id: &InputId) -> Vec<String> {
        let has_value = |slot: &AgentSlot| self.agents_of(id).any(|index| index == slot.index);
        let agents = self.slots.iter().filter(|(_, slot)| has_value(slot));
        agents.take(MAX_LISTED_ERRORS).map(|(name, _)| name.clone()).collect()
    }

    /// Stores a report that has passed [`check`](Self::check) and is applied as `version`, with the
    /// `votes` that [`merge`](Self::merge) has returned for it. O(costs · agents).
    pub fn record(&mut self, report: &CostReport, votes: NewVotes, version: SystemVersion) {
        let index = self.slot_index(&report.agent);
        let mut values = self.slots.get(&report.agent).map_or(0, |slot| slot.values);
        for (id, new) in votes.0 {
            let has_value =
                |votes: &Option<Votes>| votes.iter().filter_map(|votes| votes.of(index)).count();
            values += has_value(&new);
            values -= has_value(&self.replace_votes(id, new));
        }

        if report.has_values() {
            let key = if let Author::Agent(key) = report.author { Some(key) } else { None };
            self.slots.insert(report.agent.clone(), AgentSlot { index, key, values });
        } else if report.withdraws {
            self.slots.remove(&report.agent);
        }

        // An unknown agent's withdrawal is not authenticated, so its timestamp is not recorded.
        if report.author != Author::UnknownAgent {
            self.record_latest(report, version);
        }
        if let Some(latest) = self.latest.get_mut(&report.agent).filter(|_| report.withdraws) {
            latest.floor = latest.sent_at;
        }
        self.members.record(report);
    }

    /// Sets the votes on an input, and returns the earlier ones.
    fn replace_votes(&mut self, id: InputId, new: Option<Votes>) -> Option<Votes> {
        let old = self.votes.get(&id);
        let old_slots = old.map(Votes::sorted_slots).unwrap_or_default();
        let new_slots = new.as_ref().map(Votes::sorted_slots).unwrap_or_default();
        for &slot in old_slots.iter().filter(|slot| new_slots.binary_search(slot).is_err()) {
            self.by_slot.remove(&(slot, id.clone()));
        }
        for &slot in new_slots.iter().filter(|slot| old_slots.binary_search(slot).is_err()) {
            self.by_slot.insert((slot, id.clone()));
        }

        self.name_bytes += id.name_bytes() * (new_slots.len() + usize::from(new.is_some()));
        self.name_bytes -= id.name_bytes() * (old_slots.len() + usize::from(old.is_some()));
        self.doubtful_count += usize::from(new.as_ref().is_some_and(Votes::is_doubtful));
        self.doubtful_count -= usize::from(old.is_some_and(Votes::is_doubtful));
        match new {
            Some(new) => self.votes.insert(id, new),
            None => self.votes.remove(&id),
        }
    }

    /// Forgets that agents have reported `inputs`, which have no values left and which a client has taken
    /// over. Returns whether any of them had been reported.
    pub fn release(&mut self, inputs: impl IntoIterator<Item = InputId>) -> bool {
        inputs.into_iter().filter_map(|id| self.replace_votes(id, None)).count() > 0
    }

    /// Iterates over the slot index of each agent that has a value for an input.
    fn agents_of(&self, id: &InputId) -> impl Iterator<Item = u16> + use<'_> {
        self.votes.get(id).into_iter().flat_map(|votes| &votes.values).map(|stored| stored.slot)
    }

    /// Iterates over the inputs for which the agent with this `slot` has a value.
    fn inputs_of(&self, slot: u16) -> impl Iterator<Item = &InputId> {
        let from_slot = self.by_slot.range((slot, InputId::Entry(0))..);
        from_slot.take_while(move |(owner, _)| *owner == slot).map(|(_, id)| id)
    }

    /// Returns whether valid reports for a system with `order` unknowns and this `network` can produce
    /// this state. O(values log values).
    pub fn is_valid(&self, order: usize, network: Option<&Network>, max_name_bytes: usize) -> bool {
        let is_declared = |name: &str| network.is_some_and(|network| network.input(name).is_ok());
        let exists = |id: &InputId| match id {
            InputId::Entry(row) => *row < order,
            InputId::Named(name) => is_declared(name),
        };
        if !self.votes.keys().all(exists) || !self.records.keys().all(|name| is_declared(name)) {
            return false;
        }
        let Some(mut counts) = self.count_valid_values() else { return false };

        // Each slot states its number of values, and each value belongs to a slot.
        let are_slots_consistent =
            self.slots.values().all(|slot| counts.remove(&slot.index) == Some(slot.values))
                && counts.is_empty();
        are_slots_consistent
            && self.slots.keys().all(|name| self.members.state(name) == Some(AgentState::Active))
            && self.members.is_valid(max_name_bytes)
            && self.latest.len() <= MAX_TRACKED_AGENTS
            && self.slots.keys().chain(self.latest.keys()).all(|name| name.len() <= max_name_bytes)
    }

    /// Returns the number of values for each slot index, or `None` if a value is invalid.
    fn count_valid_values(&self) -> Option<BTreeMap<u16, usize>> {
        let mut counts = BTreeMap::new();
        for Votes { values, decision } in self.votes.values() {
            let total: f64 = values.iter().map(|stored| stored.value.abs()).sum();
            let is_decided = decision.map_or(!values.is_empty(), |decision| {
                decision.value.is_none_or(|value| value.abs() <= MAX_VALUE)
                    && usize::from(decision.fleet) <= MAX_AGENTS
            });
            if !is_decided || total > MAX_VALUE {
                return None;
            }

            let mut agents = BTreeSet::new();
            for &StoredValue { slot: agent, value, confidence, .. } in values {
                let is_in_range = usize::from(agent) < MAX_AGENTS
                    && value.abs() <= MAX_SAVED_VALUE
                    && (0.0..=1.0).contains(&confidence);
                if !is_in_range || !agents.insert(agent) {
                    return None;
                }
                *counts.entry(agent).or_insert(0) += 1;
            }
        }
        Some(counts)
    }

    /// Discards all values, for a new system with this `network`. The agents remain members. Each agent's latest timestamp is
    /// retained, so that a replayed report cannot restore its values.
    pub fn clear_values(&mut self, network: Option<&Network>) {
        let Self { latest, members, .. } = std::mem::take(self);
        *self = Self { latest, members, ..Self::for_network(network) };
        for latest in self.latest.values_mut() {
            latest.floor = latest.sent_at;
        }
    }

    /// Starts again the time after which a reduced fleet shrinks, for a restored session. O(inputs).
    ///
    /// Downtime, or a new owner whose clock is ahead, would otherwise shrink it at the first report. The
    /// agents that remain may be mostly faulty, and would then decide the input.
    pub fn restart_fleet_memory(&mut self) {
        for decision in self.votes.values_mut().filter_map(|votes| votes.decision.as_mut()) {
            decision.reduced_since = None;
        }
    }

    /// Returns the deviation of each agent that has values, by the index of its slot. The parts of
    /// a sum have none. O(values · log agents).
    pub fn deviations(&self, aggregation: CostAggregation) -> BTreeMap<u16, Deviation> {
        let mut deviations = BTreeMap::<u16, Deviation>::new();
        if aggregation == CostAggregation::Sum {
            return deviations;
        }

        for votes in self.votes.values() {
            let decided = votes.decision.and_then(|decision| decision.value);
            let aggregate = decided.or_else(|| votes.aggregate(aggregation)).unwrap_or_default();
            for &StoredValue { slot, value, .. } in &votes.values {
                let deviation = deviations.entry(slot).or_default();
                deviation.largest = deviation.largest.max((value - aggregate).abs());
                deviation.scale = deviation.scale.max(aggregate.abs());
            }
        }
        deviations
    }

    /// Returns the number of values of all agents.
    pub fn value_count(&self) -> usize {
        self.by_slot.len()
    }

    /// Returns the approximate memory used by the values that agents have reported, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.volume().bytes
    }

    /// Returns the index of the slot of `agent`, or else the lowest that no slot has, in O(agents).
    fn slot_index(&self, agent: &str) -> u16 {
        if let Some(slot) = self.slots.get(agent) {
            return slot.index;
        }
        let mut is_used = [false; MAX_AGENTS];
        for slot in self.slots.values() {
            is_used[usize::from(slot.index)] = true;
        }
        is_used.iter().take_while(|is_used| **is_used).count() as u16
    }
}

#[cfg(test)]
mod fleet_tests;
#[cfg(test)]
mod tests;
