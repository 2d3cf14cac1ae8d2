//! Validation and storage of the cost reports that agents send to a session.
//!
//! The session's owner authenticates each report (`node/api/agents.rs`), `membership` follows the agents,
//! `order` drops late values, and `votes` decides each entry.

mod error;
pub mod membership;
mod merge;
mod order;
mod report;
pub mod rhythm;
mod volume;
mod votes;

use std::collections::{BTreeMap, BTreeSet};

use error::MAX_LISTED_ERRORS;
pub use error::{CostError, ReportError, ReportedEntry};
pub use merge::{NewVotes, VotingRules};
pub use order::LatestReport;
use report::MAX_SAVED_VALUE;
pub use report::{Action, Author, CostReport, MAX_CLOCK_SKEW, MAX_REPORTED_VALUE};
pub use volume::ReportVolume;
pub use votes::{Decision, StoredValue, Votes};
use weir_solver::Update;
use weir_solver::advanced::MAX_VALUE;

use crate::cost_merge::CostAggregation;
use crate::ids::{PublicKey, SystemVersion};
use crate::reports::membership::{AgentState, MAX_AGENTS, MAX_TRACKED_AGENTS, Membership};

/// Each agent's latest value for each entry of `b`. An entry has at most [`MAX_AGENTS`] values.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Reports {
    rows: BTreeMap<usize, Votes>,
    /// The number of values in `rows`, and that of the doubtful rows.
    value_count: usize,
    doubtful_count: usize,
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
        mut rows: BTreeMap<usize, Votes>,
        slots: BTreeMap<String, AgentSlot>,
        latest: BTreeMap<String, LatestReport>,
        members: Membership,
    ) -> Self {
        let silent = slots.iter().filter(|(name, _)| members.is_silent(name));
        let silent = BTreeSet::from_iter(silent.map(|(_, slot)| slot.index));
        for stored in rows.values_mut().flat_map(|votes| &mut votes.values) {
            stored.is_silent = silent.contains(&stored.slot);
        }
        let value_count = rows.values().map(|votes| votes.values.len()).sum();
        let doubtful_count = rows.values().filter(|votes| votes.is_doubtful()).count();
        Self { rows, value_count, doubtful_count, slots, latest, members }
    }

    /// Returns the votes of each row of `b` that agents report, or did until they expired.
    pub fn rows(&self) -> &BTreeMap<usize, Votes> {
        &self.rows
    }

    /// Returns the number of entries that are stale or lack a quorum.
    pub fn doubtful_count(&self) -> usize {
        self.doubtful_count
    }

    /// Validates `report` for a system with `order` unknowns and at most `max_agents` active agents.
    /// If it is a duplicate, returns the version at which it was applied. Otherwise, removes its
    /// outdated values. O(costs log costs).
    ///
    /// # Errors
    /// See [`ReportError`].
    pub fn check(
        &self,
        report: &mut CostReport,
        order: usize,
        max_agents: usize,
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
        self.drop_outdated(report)?;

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
        self.value_count > 0
    }

    pub fn is_reported(&self, row: usize) -> bool {
        self.agents_of(row).next().is_some()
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
            if self.is_reported(row) {
                reported.push(ReportedEntry { edit: index, row, agents: self.listed_agents(row) });
                if reported.len() == MAX_LISTED_ERRORS {
                    break;
                }
            }
        }
        if reported.is_empty() { Ok(()) } else { Err(ReportError::Reported(reported)) }
    }

    /// Returns the names of the first few agents that have a value for `row`, for an error.
    fn listed_agents(&self, row: usize) -> Vec<String> {
        let has_value = |slot: &AgentSlot| self.agents_of(row).any(|index| index == slot.index);
        let agents = self.slots.iter().filter(|(_, slot)| has_value(slot));
        agents.take(MAX_LISTED_ERRORS).map(|(name, _)| name.clone()).collect()
    }

    /// Stores a report that has passed [`check`](Self::check) and is applied as `version`, with the
    /// `votes` that [`merge`](Self::merge) has returned for it. O(costs · agents).
    pub fn record(&mut self, report: &CostReport, votes: NewVotes, version: SystemVersion) {
        let index = self.slot_index(&report.agent);
        let mut values = self.slots.get(&report.agent).map_or(0, |slot| slot.values);
        for (row, new) in votes.0 {
            let has_value =
                |votes: &Option<Votes>| votes.iter().filter_map(|votes| votes.of(index)).count();
            values += has_value(&new);
            values -= has_value(&self.replace_votes(row, new));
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

    /// Sets the votes of `row`, and returns the earlier ones.
    fn replace_votes(&mut self, row: usize, new: Option<Votes>) -> Option<Votes> {
        let old = match new {
            Some(new) => {
                self.value_count += new.values.len();
                self.doubtful_count += usize::from(new.is_doubtful());
                self.rows.insert(row, new)
            }
            None => self.rows.remove(&row),
        }?;
        self.value_count -= old.values.len();
        self.doubtful_count -= usize::from(old.is_doubtful());
        Some(old)
    }

    /// Forgets that agents have reported `rows`, which have no values left and which a client has taken
    /// over. Returns whether any of them had been reported.
    pub fn release(&mut self, rows: impl IntoIterator<Item = usize>) -> bool {
        rows.into_iter().filter_map(|row| self.replace_votes(row, None)).count() > 0
    }

    /// Returns the slot index of each agent that has a value for `row`.
    fn agents_of(&self, row: usize) -> impl Iterator<Item = u16> {
        self.rows.get(&row).into_iter().flat_map(|votes| &votes.values).map(|stored| stored.slot)
    }

    /// Returns whether valid reports for a system with `order` unknowns can produce this state.
    /// O(values).
    pub fn is_valid(&self, order: usize, max_name_bytes: usize) -> bool {
        let Some(mut counts) = self.count_valid_values(order) else { return false };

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

    /// Returns the number of values for each slot index, or `None` if a row or a value is invalid.
    fn count_valid_values(&self, order: usize) -> Option<BTreeMap<u16, usize>> {
        let mut counts = BTreeMap::new();
        for (&row, Votes { values, decision }) in &self.rows {
            let total: f64 = values.iter().map(|stored| stored.value.abs()).sum();
            let is_decided = decision.map_or(!values.is_empty(), |decision| {
                decision.value.abs() <= MAX_VALUE && usize::from(decision.fleet) <= MAX_AGENTS
            });
            if row >= order || !is_decided || total > MAX_VALUE {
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

    /// Discards all reported values. The agents remain members. Each agent's latest timestamp is
    /// retained, so that a replayed report cannot restore its values.
    pub fn clear_values(&mut self) {
        self.rows.clear();
        self.slots.clear();
        self.value_count = 0;
        self.doubtful_count = 0;
        for latest in self.latest.values_mut() {
            latest.floor = latest.sent_at;
        }
    }

    /// Returns the deviation of each agent that has values, by the index of its slot. The parts of
    /// a sum have none. O(values · log agents).
    pub fn deviations(&self, aggregation: CostAggregation) -> BTreeMap<u16, Deviation> {
        let mut deviations = BTreeMap::<u16, Deviation>::new();
        if aggregation == CostAggregation::Sum {
            return deviations;
        }

        for votes in self.rows.values() {
            let decided = votes.decision.map(|decision| decision.value);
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
        self.value_count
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
