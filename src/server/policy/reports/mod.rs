//! Validation and storage of the cost reports that agents send to a session.
//!
//! The session's owner authenticates each report (`node/api/agents.rs`), `membership` follows the agents,
//! and `cost_merge` aggregates the values for each entry.

pub mod membership;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use weir_solver::advanced::MAX_VALUE;
use weir_solver::{Change, Id, Update};

use crate::cost_merge::{AgentValue, CostAggregation};
use crate::ids::{PublicKey, SystemVersion};
use crate::reports::membership::{AgentState, MAX_AGENTS, MAX_TRACKED_AGENTS, Membership};

/// Maximum magnitude of a reported value. The sum over all agents is still a valid entry of `b`, so
/// aggregation cannot fail.
pub const MAX_REPORTED_VALUE: f64 = 1e96;
const _: () = assert!(MAX_AGENTS as f64 * MAX_REPORTED_VALUE < MAX_VALUE);
/// Maximum time by which an agent's clock may be ahead. A report from the future would make all
/// later reports look outdated.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(300);
/// Maximum number of entries listed in one [`ReportError`], and of agents for each.
const MAX_LISTED_ERRORS: usize = 8;

/// An agent's current values for some entries of `b`, or a change of its membership.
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
    /// The agent's own time to live from now on.
    pub time_to_live: Option<Duration>,
    /// The agent's measurement, in milliseconds. It is only displayed, and is not signed.
    pub network_latency: Option<f64>,
    pub signature: Option<ByteArray<64>>,
    /// Time at which the session applied the report, in microseconds since the Unix epoch. The
    /// session sets it.
    pub received_at: i64,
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
    /// A join for an agent of the static roster. It is not signed, so anyone may have sent it.
    Listed,
    /// A join or a removal by a caller with the `admin` permission.
    Administrator,
    /// An expiry, which only the session itself can queue.
    Session,
}

/// Why an agent's report of entries of `b`, or an update that edits such entries, was rejected. No
/// part of it was applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReportError {
    Unchecked,
    UnknownAgent {
        agent: String,
    },
    BadSignature {
        is_signed: bool,
    },
    /// The session already has `limit` active agents.
    TooManyAgents {
        limit: usize,
    },
    /// The agent that is to be removed has never joined the session.
    NotMember {
        agent: String,
    },
    /// An administrator has removed the agent from the session.
    Removed {
        agent: String,
    },
    /// The agent's public key already has values in the session under another name.
    KeyInUse {
        other: String,
    },
    /// The report is not newer than the agent's latest one. Both timestamps are in microseconds.
    Outdated {
        latest: i64,
        found: i64,
    },
    ClockSkew(Duration),
    Confidence(f64),
    /// The agent's report has entries of `b` that are out of range, repeated or too large. Each is
    /// listed with its index in the report.
    Costs(Vec<(usize, CostError)>),
    /// An ordinary update was rejected because it edits these entries of `b`, whose values come
    /// from agents' reports.
    Reported(Vec<ReportedEntry>),
}

/// Why one value for `b` in an agent's report is invalid: its row is out of range or repeated, or
/// it is too large.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum CostError {
    OutOfRange { row: u32, order: usize },
    Duplicate { row: u32 },
    TooLarge { value: f64 },
}

/// An edit that targets an entry of `b` which agents report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedEntry {
    /// Index of the conflicting edit among the rejected update's edits of `b`.
    pub edit: usize,
    pub row: usize,
    pub agents: Vec<String>,
}

/// Each agent's latest value for each entry of `b`. An entry has at most [`MAX_AGENTS`] values.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Reports {
    /// The values that agents have reported for each row of `b`, in arrival order. No list is
    /// empty.
    pub rows: BTreeMap<usize, Vec<StoredValue>>,
    /// For each agent with reported values, by name: its public key, its number of values, and the
    /// small index that tags them.
    pub slots: BTreeMap<String, AgentSlot>,
    /// Each agent's latest timestamped report. It survives a withdrawal, so that a replayed report
    /// cannot restore a value.
    pub latest: BTreeMap<String, LatestReport>,
    /// Every agent in `slots` is an active member.
    pub members: Membership,
}

/// One agent's value for one entry of `b`, as the agent's index, the value and its confidence. The
/// fields are unnamed to keep stored records small.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct StoredValue(pub u16, pub f64, pub f64);

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct AgentSlot {
    pub index: u16,
    /// The key that signed the agent's latest values, if they were signed.
    pub key: Option<PublicKey>,
    pub values: usize,
}

/// The timestamp, digest and resulting version of an agent's most recent timestamped report, for
/// detecting duplicate and outdated reports.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct LatestReport {
    pub sent_at: i64,
    pub digest: [u8; 32],
    pub version: SystemVersion,
}

/// How far the values of one agent are from the aggregates of their entries.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Deviation {
    /// The largest absolute difference.
    pub largest: f64,
    /// The largest magnitude of those aggregates.
    pub scale: f64,
}

impl CostReport {
    /// Creates a message without values, which has yet to be authenticated.
    pub fn for_action(agent: String, action: Action) -> Self {
        let withdraws = matches!(action, Action::Remove | Action::Expire { .. });
        Self { agent, action, withdraws, confidence: 1.0, ..Self::default() }
    }

    pub fn has_values(&self) -> bool {
        !self.costs.is_empty()
    }

    /// Returns the state of the agent after this report.
    pub fn next_state(&self) -> AgentState {
        match self.action {
            Action::Report if self.withdraws && !self.has_values() => AgentState::Left,
            Action::Report | Action::Join => AgentState::Active,
            Action::Remove => AgentState::Removed,
            Action::Expire { .. } => AgentState::Expired,
        }
    }

    /// Adds the value of one entry.
    pub fn push(&mut self, id: Id, value: f64) {
        if let Id::Index(row) = id {
            return self.costs.push((row as u32, value));
        }
        self.labels.insert(self.costs.len(), id.to_string());
        self.costs.push((u32::MAX, value));
    }

    /// Returns the bytes that the report's signature covers. The manual documents the layout.
    /// O(costs).
    pub fn signed_bytes(&self) -> Vec<u8> {
        let Self { agent, sent_at, confidence, withdraws, costs, labels, time_to_live, .. } = self;
        let mut bytes = Vec::with_capacity(29 + 12 * costs.len() + agent.len());
        bytes.extend(sent_at.unwrap_or(i64::MIN).to_le_bytes());
        bytes.extend(confidence.to_le_bytes());
        bytes.push(u8::from(*withdraws) | u8::from(time_to_live.is_some()) << 1);
        if let Some(time_to_live) = time_to_live {
            bytes.extend((time_to_live.as_millis() as u64).to_le_bytes());
        }
        bytes.extend((costs.len() as u32).to_le_bytes());
        let row = |place| if labels.contains_key(&place) { u32::MAX } else { costs[place].0 };
        bytes.extend((0..costs.len()).flat_map(|place| row(place).to_le_bytes()));
        bytes.extend(costs.iter().flat_map(|(_, value)| value.to_le_bytes()));
        for label in labels.values() {
            bytes.extend((label.len() as u32).to_le_bytes().into_iter().chain(label.bytes()));
        }
        bytes.extend(agent.as_bytes());
        bytes
    }

    fn digest(&self) -> [u8; 32] {
        blake3::hash(&self.signed_bytes()).into()
    }

    fn check_values(&self, order: usize) -> Result<(), ReportError> {
        if !(0.0..=1.0).contains(&self.confidence) {
            return Err(ReportError::Confidence(self.confidence));
        }
        let mut seen = BTreeSet::new();
        let errors = self.costs.iter().enumerate().filter_map(|(index, &(row, value))| match () {
            () if row as usize >= order => Some((index, CostError::OutOfRange { row, order })),
            () if !seen.insert(row) => Some((index, CostError::Duplicate { row })),
            () if value.abs() <= MAX_REPORTED_VALUE => None,
            () => Some((index, CostError::TooLarge { value })),
        });
        let errors: Vec<_> = errors.take(MAX_LISTED_ERRORS).collect();
        if errors.is_empty() { Ok(()) } else { Err(ReportError::Costs(errors)) }
    }
}

impl Reports {
    /// Validates `report` for a system with `order` unknowns and at most `max_agents` active agents.
    /// If it is a duplicate, returns the version at which it was applied. O(costs log costs).
    ///
    /// # Errors
    /// See [`ReportError`].
    pub fn check(
        &self,
        report: &CostReport,
        order: usize,
        max_agents: usize,
    ) -> Result<Option<SystemVersion>, ReportError> {
        let CostReport { agent, signature, .. } = report;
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
        if let Some((latest, found)) = self.latest.get(agent).zip(report.sent_at) {
            if found == latest.sent_at && report.digest() == latest.digest {
                return Ok(Some(latest.version));
            }
            // Two signed reports with the same timestamp could be replayed to overwrite each other.
            if found < latest.sent_at || found == latest.sent_at && signature.is_some() {
                return Err(ReportError::Outdated { latest: latest.sent_at, found });
            }
        }

        self.members.check(report, max_agents)?;
        if let Some(key) = key.filter(|_| report.has_values()) {
            self.check_key(agent, key)?;
        }
        Ok(None)
    }

    /// Checks that `key` has no values under another name than `agent`.
    fn check_key(&self, agent: &str, key: PublicKey) -> Result<(), ReportError> {
        let other = self.slots.iter().find(|(name, slot)| slot.key == Some(key) && *name != agent);
        other.map_or(Ok(()), |(other, _)| Err(ReportError::KeyInUse { other: other.clone() }))
    }

    /// Returns whether any agent reports any entry.
    pub fn has_values(&self) -> bool {
        !self.rows.is_empty()
    }

    pub fn is_reported(&self, row: usize) -> bool {
        self.rows.contains_key(&row)
    }

    /// Checks that `update` edits no entry that agents report. O(edits log rows), or O(1) if
    /// nothing is reported.
    ///
    /// # Errors
    /// Returns [`ReportError::Reported`] with the conflicting edits.
    pub fn check_update(&self, update: &Update) -> Result<(), ReportError> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let edits = update.b();
        let reported =
            edits.iter().map(|edit| edit.position.row).enumerate().filter_map(|(edit, row)| {
                let stored = self.rows.get(&row)?;
                let agents = self.slots.iter().filter(|(_, slot)| {
                    stored.iter().any(|StoredValue(index, ..)| *index == slot.index)
                });
                Some(ReportedEntry {
                    edit,
                    row,
                    agents: agents.take(MAX_LISTED_ERRORS).map(|(name, _)| name.clone()).collect(),
                })
            });
        let reported: Vec<_> = reported.take(MAX_LISTED_ERRORS).collect();
        if reported.is_empty() { Ok(()) } else { Err(ReportError::Reported(reported)) }
    }

    /// Stores a report that has passed [`check`](Self::check) and is applied as `version`. Returns
    /// the rows of `b` for which a value was set or withdrawn.
    ///
    /// O(costs · agents); a withdrawal scans all values.
    pub fn record(&mut self, report: &CostReport, version: SystemVersion) -> BTreeSet<usize> {
        let mut changed =
            if report.withdraws { self.withdraw(&report.agent) } else { BTreeSet::new() };
        // An unknown agent's withdrawal is not authenticated, so its timestamp is not recorded.
        if report.author != Author::UnknownAgent {
            self.record_latest(report, version);
        }
        if report.has_values() {
            self.store_values(report);
        }
        self.members.record(report);
        changed.extend(report.costs.iter().map(|(row, _)| *row as usize));
        changed
    }

    /// Works like [`record`](Self::record), and returns the rows to aggregate again.
    /// `time_to_live` is that of the session.
    ///
    /// Agents that fail together expire one by one, and the last would decide their entries alone.
    /// An expiry therefore leaves an entry as it is if all of its other agents are overdue. Each of
    /// them either expires too, or returns, which aggregates all of its entries.
    pub fn apply(
        &mut self,
        report: &CostReport,
        version: SystemVersion,
        time_to_live: Option<Duration>,
    ) -> BTreeSet<usize> {
        let now = report.received_at;
        let was_overdue = self.members.is_overdue(&report.agent, time_to_live, now);
        let mut rows = self.record(report, version);

        if let Action::Expire { .. } = report.action {
            let slots = self.slots.iter();
            let punctual =
                slots.filter(|(name, _)| !self.members.is_overdue(name, time_to_live, now));
            let punctual = BTreeSet::from_iter(punctual.map(|(_, slot)| slot.index));
            rows.retain(|row| self.agents_of(*row).any(|index| punctual.contains(&index)));
        } else if let Some(slot) = self.slots.get(&report.agent).filter(|_| was_overdue) {
            let is_own = |row: &usize| self.agents_of(*row).any(|index| index == slot.index);
            rows.extend(self.rows.keys().copied().filter(is_own));
        }
        rows
    }

    /// Returns the slot index of each agent that has a value for `row`.
    fn agents_of(&self, row: usize) -> impl Iterator<Item = u16> {
        self.rows.get(&row).into_iter().flatten().map(|&StoredValue(index, ..)| index)
    }

    /// Returns whether valid reports for a system with `order` unknowns can produce this state.
    /// O(values).
    pub fn is_valid(&self, order: usize, max_name_bytes: usize) -> bool {
        let mut counts = BTreeMap::new();
        let are_rows_valid = self.rows.iter().all(|(row, stored)| {
            let mut agents = BTreeSet::new();
            let is_valid = |&StoredValue(agent, value, confidence): &StoredValue| {
                *counts.entry(agent).or_insert(0) += 1;
                usize::from(agent) < MAX_AGENTS
                    && agents.insert(agent)
                    && value.abs() <= MAX_REPORTED_VALUE
                    && (0.0..=1.0).contains(&confidence)
            };
            *row < order && !stored.is_empty() && stored.iter().all(is_valid)
        });
        are_rows_valid
            && self.slots.values().all(|slot| counts.remove(&slot.index) == Some(slot.values))
            && counts.is_empty()
            && self.slots.keys().all(|name| self.members.state(name) == Some(AgentState::Active))
            && self.members.is_valid(max_name_bytes)
            && self.latest.len() <= MAX_TRACKED_AGENTS
            && self.slots.keys().chain(self.latest.keys()).all(|name| name.len() <= max_name_bytes)
    }

    /// Discards all reported values. The agents remain members. Each agent's latest timestamp is retained, so that a replayed
    /// report cannot restore its values.
    pub fn clear_values(&mut self) {
        self.rows.clear();
        self.slots.clear();
    }

    /// Returns an update that sets `rows` of `b` to their aggregated values. Rows with no remaining
    /// reports are left unchanged. O(rows · agents log agents).
    pub fn merged(&self, rows: BTreeSet<usize>, aggregation: CostAggregation) -> Update {
        let mut update = Update::default();
        for row in rows {
            if let Some(value) =
                self.rows.get(&row).and_then(|stored| aggregate(stored, aggregation))
            {
                update.edit_b(row, Change::Set(value), None);
            }
        }
        update
    }

    /// Returns the deviation of each agent that has values, by the index of its slot. The parts of
    /// a sum have none. O(values · log agents).
    pub fn deviations(&self, aggregation: CostAggregation) -> BTreeMap<u16, Deviation> {
        let mut deviations = BTreeMap::<u16, Deviation>::new();
        if aggregation == CostAggregation::Sum {
            return deviations;
        }

        for stored in self.rows.values() {
            let aggregate = aggregate(stored, aggregation).expect("no list is empty");
            for &StoredValue(index, value, _) in stored {
                let deviation = deviations.entry(index).or_default();
                deviation.largest = deviation.largest.max((value - aggregate).abs());
                deviation.scale = deviation.scale.max(aggregate.abs());
            }
        }
        deviations
    }

    /// Returns the number of values of all agents. O(agents).
    pub fn value_count(&self) -> usize {
        self.slots.values().map(|slot| slot.values).sum()
    }

    /// Returns the approximate memory used by the values that agents have reported, in bytes.
    /// O(agents).
    pub fn memory_bytes(&self) -> u64 {
        const ROW_BYTES: usize = 80;
        const AGENT_BYTES: usize = 256;
        let values = self.value_count();
        let members = self.members.active() + self.members.departed();
        let agents = self.slots.len() + self.latest.len() + members;
        (size_of::<StoredValue>() * values + ROW_BYTES * self.rows.len() + AGENT_BYTES * agents)
            as u64
    }

    fn withdraw(&mut self, agent: &str) -> BTreeSet<usize> {
        let mut changed = BTreeSet::new();
        let Some(slot) = self.slots.remove(agent) else { return changed };
        self.rows.retain(|row, stored| {
            changed.extend(
                stored.extract_if(.., |StoredValue(index, ..)| *index == slot.index).map(|_| *row),
            );
            stored.shrink_to_fit();
            !stored.is_empty()
        });
        changed
    }

    fn store_values(&mut self, report: &CostReport) {
        let key = if let Author::Agent(key) = report.author { Some(key) } else { None };
        let index =
            self.slots.get(&report.agent).map_or_else(|| self.free_index(), |slot| slot.index);
        let empty = AgentSlot { index, key, values: 0 };
        let slot = self.slots.entry(report.agent.clone()).or_insert(empty);
        slot.key = key;
        for &(row, value) in &report.costs {
            let stored = self.rows.entry(row as usize).or_default();
            slot.values +=
                1 - stored.extract_if(.., |StoredValue(index, ..)| *index == slot.index).count();
            stored.reserve_exact(1);
            stored.push(StoredValue(slot.index, value, report.confidence));
        }
    }

    /// Returns the lowest index that no slot has. O(agents).
    fn free_index(&self) -> u16 {
        let mut is_used = [false; MAX_AGENTS];
        for slot in self.slots.values() {
            is_used[usize::from(slot.index)] = true;
        }
        let index = is_used.iter().position(|is_used| !is_used);
        index.expect("only active agents have slots, and their number was checked") as u16
    }

    fn record_latest(&mut self, report: &CostReport, version: SystemVersion) {
        let Some(sent_at) = report.sent_at else { return };
        self.latest.insert(
            report.agent.clone(),
            LatestReport { sent_at, digest: report.digest(), version },
        );
        if self.latest.len() > MAX_TRACKED_AGENTS {
            let departed = self.latest.iter().filter(|(name, _)| !self.slots.contains_key(*name));
            let oldest =
                departed.min_by_key(|(_, latest)| latest.version).map(|(name, _)| name.clone());
            self.latest.retain(|name, _| Some(name) != oldest.as_ref());
        }
    }
}

fn aggregate(stored: &[StoredValue], aggregation: CostAggregation) -> Option<f64> {
    let values =
        stored.iter().map(|&StoredValue(_, value, confidence)| AgentValue { value, confidence });
    aggregation.merge(values.collect())
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::reports::membership::Interruptions;

    const LIMIT: usize = 64;

    fn report(agent: usize, costs: Vec<(u32, f64)>, withdraws: bool) -> CostReport {
        let author = Author::Agent(PublicKey(blake3::hash(&agent.to_le_bytes()).into()));
        CostReport { agent: agent.to_string(), costs, withdraws, author, ..CostReport::default() }
    }

    #[test]
    fn random_reports_and_withdrawals_match_a_reference_model() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut reports = Reports::default();
        let mut list = Vec::<(usize, u32, f64)>::new();
        let mut rejected = 0;
        for step in 0..3_000 {
            let agent = rng.random_range(0..90);
            let row = rng.random_range(0..3);
            let value = step as f64;
            let costs = if rng.random_bool(0.7) { vec![(row, value)] } else { vec![] };
            let report = report(agent, costs.clone(), costs.is_empty() || rng.random());

            let others: BTreeSet<_> =
                list.iter().map(|(author, ..)| *author).filter(|author| *author != agent).collect();
            let is_full = others.len() == LIMIT && !costs.is_empty();
            assert_eq!(reports.check(&report, 3, LIMIT).is_err(), is_full);
            if is_full {
                rejected += 1;
                continue;
            }

            list.retain(|&(author, listed_row, _)| {
                author != agent || !report.withdraws && (costs.is_empty() || listed_row != row)
            });
            list.extend(costs.iter().map(|_| (agent, row, value)));
            reports.record(&report, SystemVersion(step));

            let values = list
                .iter()
                .filter(|(_, listed_row, _)| *listed_row == row)
                .map(|&(.., value)| value);
            let merged = |aggregation| {
                reports
                    .merged([row as usize].into(), aggregation)
                    .b()
                    .first()
                    .map(|edit| edit.change)
            };
            assert_eq!(
                merged(CostAggregation::Sum),
                values.clone().reduce(|a, b| a + b).map(Change::Set)
            );
            assert_eq!(merged(CostAggregation::Last), values.reduce(f64::max).map(Change::Set));
        }

        assert!(rejected > 0);
        assert!(reports.memory_bytes() > 24 * list.len() as u64);

        for agent in 0..90 {
            drop(reports.record(&report(agent, vec![], true), SystemVersion(0)));
        }
        assert_eq!(reports.members.active(), 0);
        assert_eq!(Reports { members: Membership::default(), ..reports }, Reports::default());
    }

    /// Sends the value of each agent for row 0 at its time, and checks for
    /// expiries every second. The time to live is 10 s. Returns the last median that was set.
    fn median_after(
        reports: &mut Reports,
        values: &[(usize, f64, i64)],
        seconds: Range<i64>,
    ) -> Option<f64> {
        let time_to_live = Some(Duration::from_secs(10));
        let mut median = None;
        for second in seconds {
            let now = second * 1_000_000;
            let due = values.iter().filter(|(_, _, at)| *at == second);
            let mut log = Vec::from_iter(
                due.map(|&(agent, value, _)| report(agent, vec![(0, value)], false)),
            );
            log.extend(reports.members.expiries(time_to_live, &Interruptions::starting_at(0), now));

            for entry in log {
                let entry = CostReport { received_at: now, ..entry };
                let rows = reports.apply(&entry, SystemVersion(0), time_to_live);
                if let Some(edit) = reports.merged(rows, CostAggregation::Median).b().first() {
                    let Change::Set(value) = edit.change else { unreachable!() };
                    median = Some(value);
                }
            }
        }
        median
    }

    #[test]
    fn agents_that_fail_together_leave_their_aggregate() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..200 {
            let mut values = [4.2, 4.3, 1_000.0];
            values.rotate_left(rng.random_range(0..3));
            let last_reports =
                [0, 1, 2].map(|agent| (agent, values[agent], rng.random_range(0..=4)));
            let mut reports = Reports::default();

            assert_eq!(median_after(&mut reports, &last_reports, 0..20), Some(4.3));
            assert!(!reports.has_values());
        }
    }

    #[test]
    fn overdue_agent_that_returns_drops_the_expired_values_from_its_entries() {
        let mut reports = Reports::default();
        assert_eq!(median_after(&mut reports, &[(0, 2.0, 0), (1, 4.0, 3)], 0..12), Some(3.0));

        let other_entry =
            CostReport { received_at: 12_000_000, ..report(1, vec![(1, 7.0)], false) };
        let rows = reports.apply(&other_entry, SystemVersion(0), Some(Duration::from_secs(10)));

        assert_eq!(rows, [0, 1].into());
    }

    #[test]
    fn oldest_departed_agent_is_dropped_at_the_limit() {
        let mut reports = Reports::default();
        let at = |sent_at, report| CostReport { sent_at: Some(sent_at), ..report };
        for agent in 0..=MAX_TRACKED_AGENTS {
            let costs = if agent == 0 { vec![(0, 1.0)] } else { vec![] };
            reports.record(&at(5, report(agent, costs, true)), SystemVersion(agent as u64));
        }
        let is_known =
            |agent| reports.check(&at(4, report(agent, vec![], true)), 1, LIMIT).is_err();
        assert_eq!([0, 1, 2].map(is_known), [true, false, true]);
    }
}
