//! Validation and storage of the cost reports that agents send to a session.
//!
//! The session's owner authenticates each report (`node/api/agents.rs`), `membership` follows the agents,
//! and `cost_merge` aggregates the values for each entry.

mod error;
pub mod membership;
mod merge;
mod report;
mod volume;

use std::collections::{BTreeMap, BTreeSet};

use error::MAX_LISTED_ERRORS;
pub use error::{CostError, ReportError, ReportedEntry};
use report::MAX_SAVED_VALUE;
pub use report::{Action, Author, CostReport, MAX_CLOCK_SKEW, MAX_REPORTED_VALUE};
pub use volume::ReportVolume;
use weir_solver::Update;
use weir_solver::advanced::MAX_VALUE;

use crate::cost_merge::{AgentValue, CostAggregation};
use crate::ids::{PublicKey, SystemVersion};
use crate::reports::membership::{AgentState, MAX_AGENTS, MAX_TRACKED_AGENTS, Membership};

/// Each agent's latest value for each entry of `b`. An entry has at most [`MAX_AGENTS`] values.
#[derive(Debug, Clone, Default, PartialEq)]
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
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct StoredValue(pub u16, pub f64, pub f64);

impl StoredValue {
    fn agent_value(&self) -> AgentValue {
        let &Self(_, value, confidence) = self;
        AgentValue { value, confidence }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AgentSlot {
    pub index: u16,
    /// The key that signed the agent's latest values, if they were signed.
    pub key: Option<PublicKey>,
    pub values: usize,
}

/// The timestamp, digest and resulting version of an agent's most recent timestamped report, for
/// detecting duplicate and outdated reports.
#[derive(Debug, Clone, Copy, PartialEq)]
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
        if let Some((latest, sent_at)) = self.latest.get(agent).zip(report.sent_at) {
            let is_simultaneous = sent_at == latest.sent_at;
            if is_simultaneous && report.digest() == latest.digest {
                return Ok(Some(latest.version));
            }
            // Two signed reports with the same timestamp could be replayed to overwrite each other.
            if sent_at < latest.sent_at || (is_simultaneous && signature.is_some()) {
                return Err(ReportError::Outdated { latest: latest.sent_at, found: sent_at });
            }
        }

        self.members.check(report, max_agents)?;
        if let Some(key) = key
            && report.has_values()
        {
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

    /// Stores a report that has passed [`check`](Self::check) and is applied as `version`.
    ///
    /// O(costs · agents); a withdrawal scans all values.
    pub fn record(&mut self, report: &CostReport, version: SystemVersion) {
        if report.withdraws {
            self.withdraw(&report.agent);
        }
        // An unknown agent's withdrawal is not authenticated, so its timestamp is not recorded.
        if report.author != Author::UnknownAgent {
            self.record_latest(report, version);
        }
        if report.has_values() {
            self.store_values(report);
        }
        self.members.record(report);
    }

    /// Returns the slot index of each agent that has a value for `row`.
    fn agents_of(&self, row: usize) -> impl Iterator<Item = u16> {
        self.rows.get(&row).into_iter().flatten().map(|&StoredValue(index, ..)| index)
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
        for (&row, stored) in &self.rows {
            if row >= order || stored.is_empty() {
                return None;
            }
            let total: f64 = stored.iter().map(|&StoredValue(_, value, _)| value.abs()).sum();
            if total > MAX_VALUE {
                return None;
            }

            let mut agents = BTreeSet::new();
            for &StoredValue(agent, value, confidence) in stored {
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
    }

    /// Returns the deviation of each agent that has values, by the index of its slot. The parts of
    /// a sum have none. O(values · log agents).
    pub fn deviations(&self, aggregation: CostAggregation) -> BTreeMap<u16, Deviation> {
        let mut deviations = BTreeMap::<u16, Deviation>::new();
        if aggregation == CostAggregation::Sum {
            return deviations;
        }

        for stored in self.rows.values() {
            let values = stored.iter().map(StoredValue::agent_value).collect();
            let aggregate = aggregation.merge(values).expect("no list is empty");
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
        self.volume().bytes
    }

    /// Removes all values of `agent`.
    fn withdraw(&mut self, agent: &str) {
        let Some(slot) = self.slots.remove(agent) else { return };
        self.rows.retain(|_, stored| {
            remove_value(stored, slot.index);
            stored.shrink_to_fit();
            !stored.is_empty()
        });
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
            let replaced = remove_value(stored, slot.index);
            slot.values += 1 - replaced;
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

/// Removes the value of the slot `index` from those of one row. Returns the number removed, 0 or 1.
#[inline]
fn remove_value(stored: &mut Vec<StoredValue>, index: u16) -> usize {
    stored.extract_if(.., |StoredValue(owner, ..)| *owner == index).count()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::time::Duration;

    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;
    use weir_solver::Change;

    use super::*;
    use crate::reports::membership::Interruptions;

    const LIMIT: usize = 64;

    #[test]
    fn saved_values_are_valid_up_to_the_limit_of_earlier_versions() {
        for (agents, value, is_valid) in [(64, 1e98, true), (1, 2e98, false), (101, 1e98, false)] {
            let mut reports = Reports::default();
            for agent in 0..agents {
                reports.record(&report(agent, vec![(0, value)]), SystemVersion(1));
            }
            assert_eq!(reports.is_valid(1, 64), is_valid, "{agents} values of {value}");
        }
    }

    fn report(agent: usize, costs: Vec<(u32, f64)>) -> CostReport {
        let author = Author::Agent(PublicKey(blake3::hash(&agent.to_le_bytes()).into()));
        CostReport { agent: agent.to_string(), costs, author, ..CostReport::default() }
    }

    fn withdrawal(agent: usize) -> CostReport {
        CostReport { withdraws: true, ..report(agent, vec![]) }
    }

    /// Returns the rows and values that `report` sets. The time to live is 10 s.
    fn edits(
        reports: &Reports,
        report: &CostReport,
        aggregation: CostAggregation,
    ) -> Vec<(usize, f64)> {
        let update = reports.merge(report, aggregation, Some(Duration::from_secs(10)));
        let b = update.b();
        let edits = b.iter().map(|edit| {
            let Change::Set(value) = edit.change else { unreachable!() };
            (edit.position.row, value)
        });
        edits.collect()
    }

    #[test]
    fn random_reports_and_withdrawals_match_a_reference_model() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut reports = Reports::default();
        // The agent, the row and the value of each value that should be stored.
        let mut model = Vec::<(usize, u32, f64)>::new();
        let mut rejected = 0;
        let mut sums = [0.0; 3];
        let mut last_values = [None; 3];
        for step in 0..3_000 {
            let agent = rng.random_range(0..90);
            let row = rng.random_range(0..3);
            let value = step as f64;
            let costs = if rng.random_bool(0.7) { vec![(row, value)] } else { vec![] };
            let withdraws = costs.is_empty() || rng.random();
            let report = CostReport { withdraws, ..report(agent, costs.clone()) };

            let others: BTreeSet<_> = model
                .iter()
                .map(|(author, ..)| *author)
                .filter(|author| *author != agent)
                .collect();
            let is_full = others.len() == LIMIT && !costs.is_empty();
            assert_eq!(reports.check(&report, 3, LIMIT).is_err(), is_full);
            if is_full {
                rejected += 1;
                continue;
            }

            model.retain(|&(author, listed_row, _)| {
                author != agent || !report.withdraws && (costs.is_empty() || listed_row != row)
            });
            model.extend(costs.iter().map(|_| (agent, row, value)));
            for (row, sum) in edits(&reports, &report, CostAggregation::Sum) {
                sums[row] = sum;
            }
            for (row, value) in edits(&reports, &report, CostAggregation::Last) {
                last_values[row] = Some(value);
            }
            reports.record(&report, SystemVersion(step));

            for row in 0..3 {
                let listed = model.iter().filter(|(_, listed_row, _)| *listed_row as usize == row);
                let values = listed.map(|&(.., value)| value);
                assert_eq!(sums[row], values.clone().sum::<f64>());
                assert_eq!(last_values[row], values.reduce(f64::max).or(last_values[row]));
            }
        }

        assert!(rejected > 0);
        assert!(reports.memory_bytes() > 24 * model.len() as u64);

        for agent in 0..90 {
            for (row, sum) in edits(&reports, &withdrawal(agent), CostAggregation::Sum) {
                sums[row] = sum;
            }
            reports.record(&withdrawal(agent), SystemVersion(0));
        }
        assert_eq!(sums.map(f64::to_bits), [0; 3]);
        assert_eq!(reports.members.active(), 0);
        assert_eq!(Reports { members: Membership::default(), ..reports }, Reports::default());
    }

    /// Sends the value of each agent for row 0 at its time, and checks for
    /// expiries every second. The time to live is 10 s. Returns the last aggregate that was set.
    fn aggregate_after(
        reports: &mut Reports,
        aggregation: CostAggregation,
        values: &[(usize, f64, i64)],
        seconds: Range<i64>,
    ) -> Option<f64> {
        let time_to_live = Some(Duration::from_secs(10));
        let mut aggregate = None;
        for second in seconds {
            let now = second * 1_000_000;
            let due = values.iter().filter(|(_, _, sent_at)| *sent_at == second);
            let mut log =
                Vec::from_iter(due.map(|&(agent, value, _)| report(agent, vec![(0, value)])));
            log.extend(reports.members.expiries(time_to_live, &Interruptions::starting_at(0), now));

            for entry in log {
                let entry = CostReport { received_at: now, ..entry };
                for (_, value) in edits(reports, &entry, aggregation) {
                    aggregate = Some(value);
                }
                reports.record(&entry, SystemVersion(0));
            }
        }
        aggregate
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

            let median =
                aggregate_after(&mut reports, CostAggregation::Median, &last_reports, 0..20);
            assert_eq!(median, Some(4.3));
            assert!(!reports.has_values());
        }
    }

    #[test]
    fn overdue_agent_that_returns_drops_the_expired_values_from_its_entries() {
        let mut reports = Reports::default();
        let median = CostAggregation::Median;
        assert_eq!(
            aggregate_after(&mut reports, median, &[(0, 2.0, 0), (1, 4.0, 3)], 0..12),
            Some(3.0)
        );

        let other_entry = CostReport { received_at: 12_000_000, ..report(1, vec![(1, 7.0)]) };

        assert_eq!(edits(&reports, &other_entry, median), [(0, 4.0), (1, 7.0)]);
    }

    #[test]
    fn sum_is_zero_once_its_agents_have_expired_together() {
        let values = [(0, 11.0, 0), (1, 150.0, 0)];
        let sum = |seconds| {
            aggregate_after(&mut Reports::default(), CostAggregation::Sum, &values, 0..seconds)
        };
        assert_eq!([sum(10), sum(11)], [Some(161.0), Some(0.0)]);
    }

    #[test]
    fn oldest_departed_agent_is_dropped_at_the_limit() {
        let mut reports = Reports::default();
        let with_time = |sent_at, report| CostReport { sent_at: Some(sent_at), ..report };
        for agent in 0..=MAX_TRACKED_AGENTS {
            let costs = if agent == 0 { vec![(0, 1.0)] } else { vec![] };
            let report = CostReport { costs, ..withdrawal(agent) };
            reports.record(&with_time(5, report), SystemVersion(agent as u64));
        }
        let is_known = |agent| reports.check(&with_time(4, withdrawal(agent)), 1, LIMIT).is_err();
        assert_eq!([0, 1, 2].map(is_known), [true, false, true]);
    }
}
