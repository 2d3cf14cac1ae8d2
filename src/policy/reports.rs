//! What agents have reported to one session, and whether a report counts. The owner's node says who has sent a report
//! (`node/agents.rs`), and `cost_merge` makes one value of several.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use weir_solver::advanced::MAX_VALUE;
use weir_solver::{Change, Update};

use crate::ids::{PublicKey, SystemVersion};
use crate::policy::cost_merge::{AgentValue, CostAggregation};
use crate::policy::roster::MAX_ROSTER_SIZE;

/// Most agents that have values in one session.
pub const MAX_AGENTS: usize = 64;
/// The largest magnitude of a reported value. A system can hold the sum of all agents, so merging never fails.
pub const MAX_REPORTED_VALUE: f64 = 1e28;
const _: () = assert!(MAX_AGENTS as f64 * MAX_REPORTED_VALUE < MAX_VALUE);
/// Agents whose latest timestamp is remembered. No list has as many, so a listed agent is never forgotten.
const MAX_TRACKED_AGENTS: usize = 2 * MAX_ROSTER_SIZE;
/// How far the clock of an agent may be ahead. A report from the future would make all that follow look old.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(300);
/// Entries that a refusal names.
const MAX_LISTED_ERRORS: usize = 8;

/// An agent's present values for some entries of `b` (plan 3.1).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CostReport {
    pub agent: String,
    /// By the agent's own clock, in microseconds.
    pub sent_at: Option<i64>,
    /// From 0 to 1.
    pub confidence: f64,
    /// Whether all earlier values of the agent are taken back first.
    pub withdraws: bool,
    /// Rows and values.
    pub costs: Vec<(u32, f64)>,
    pub signature: Option<ByteArray<64>>,
    /// The session's owner sets it, whatever another node has put here.
    pub author: Author,
}

/// Who has sent a report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Author {
    /// The roster has not been read, or cannot be.
    #[default]
    Unchecked,
    /// No agent has its name.
    UnknownAgent,
    /// Its signature is wrong, or is required and missing.
    BadSignature,
    Agent(PublicKey),
    /// Its clock is ahead by so much, which is more than [`MAX_CLOCK_SKEW`].
    ClockSkew(Duration),
}

/// Why a report does not count, or an update that meets reports. Nothing of it was applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReportError {
    Unchecked,
    UnknownAgent {
        agent: String,
    },
    BadSignature {
        is_signed: bool,
    },
    /// These agents have all the places.
    TooManyAgents {
        agents: Vec<String>,
    },
    /// The key has values in the session under another name.
    KeyInUse {
        other: String,
    },
    /// The agent's latest report is of this time, in microseconds.
    Outdated {
        latest: i64,
        found: i64,
    },
    ClockSkew(Duration),
    Confidence(f64),
    /// By position in the report.
    Costs(Vec<(usize, CostError)>),
    /// An update edits these entries.
    Reported(Vec<ReportedEntry>),
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum CostError {
    OutOfRange { row: u32, order: usize },
    Duplicate { row: u32 },
    TooLarge { value: f64 },
}

/// An edit of an entry of `b` that agents report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedEntry {
    /// Its position among the update's edits of `b`.
    pub edit: usize,
    pub row: usize,
    pub agents: Vec<String>,
}

/// The last value of each agent for each entry: at most [`MAX_AGENTS`] values for each unknown.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Reports {
    /// The values of a row are in the order of their arrival. No row is empty.
    rows: BTreeMap<usize, Vec<StoredValue>>,
    /// The agents that have values, by name.
    slots: BTreeMap<String, AgentSlot>,
    /// It outlasts a withdrawal, so that no old report can bring a value back.
    latest: BTreeMap<String, LatestReport>,
}

/// The number of an agent's place, its value and its confidence. Members have no names, to keep records short.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct StoredValue(u8, f64, f64);

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct AgentSlot {
    index: u8,
    key: PublicKey,
    values: usize,
}

/// An agent's latest report that had a timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct LatestReport {
    sent_at: i64,
    digest: [u8; 32],
    version: SystemVersion,
}

impl CostReport {
    /// All that it says, as signatures cover it. The guide documents the layout. O(costs).
    pub fn signed_bytes(&self) -> Vec<u8> {
        let Self { agent, sent_at, confidence, withdraws, costs, signature: _, author: _ } = self;
        let mut bytes = Vec::with_capacity(21 + 12 * costs.len() + agent.len());
        bytes.extend(sent_at.unwrap_or(i64::MIN).to_le_bytes());
        bytes.extend(confidence.to_le_bytes());
        bytes.push(u8::from(*withdraws));
        bytes.extend((costs.len() as u32).to_le_bytes());
        bytes.extend(costs.iter().flat_map(|(row, _)| row.to_le_bytes()));
        bytes.extend(costs.iter().flat_map(|(_, value)| value.to_le_bytes()));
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
    /// Whether a report may count in a system of `order` unknowns. If it has counted already, tells since which version.
    /// O(costs log costs).
    ///
    /// # Errors
    /// See [`ReportError`].
    pub fn check(
        &self,
        report: &CostReport,
        order: usize,
    ) -> Result<Option<SystemVersion>, ReportError> {
        let CostReport { agent, withdraws, costs, signature, .. } = report;
        let key = match report.author {
            Author::Agent(key) => key,
            // Anybody may withdraw what a former agent has left behind.
            Author::UnknownAgent
                if *withdraws && costs.is_empty() && self.slots.contains_key(agent) =>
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
            // Of two signed reports with one timestamp, each could be replayed over the other.
            if found < latest.sent_at || found == latest.sent_at && signature.is_some() {
                return Err(ReportError::Outdated { latest: latest.sent_at, found });
            }
        }
        if !costs.is_empty() {
            self.check_slot(agent, key)?;
        }
        Ok(None)
    }

    fn check_slot(&self, agent: &str, key: PublicKey) -> Result<(), ReportError> {
        if let Some((other, _)) =
            self.slots.iter().find(|(name, slot)| slot.key == key && *name != agent)
        {
            return Err(ReportError::KeyInUse { other: other.clone() });
        }
        match self.slots.len() < MAX_AGENTS || self.slots.contains_key(agent) {
            true => Ok(()),
            false => {
                Err(ReportError::TooManyAgents { agents: self.slots.keys().cloned().collect() })
            }
        }
    }

    /// Whether an update leaves all reported entries alone. O(edits log rows); O(1) where nothing is reported.
    ///
    /// # Errors
    /// [`ReportError::Reported`].
    pub fn check_update(&self, update: &Update) -> Result<(), ReportError> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let reported = update.rhs().iter().map(|edit| edit.position.row).enumerate().filter_map(
            |(edit, row)| {
                let stored = self.rows.get(&row)?;
                let agents = self
                    .slots
                    .iter()
                    .filter(|(_, slot)| stored.iter().any(|it| it.0 == slot.index));
                Some(ReportedEntry {
                    edit,
                    row,
                    agents: agents.map(|(name, _)| name.clone()).collect(),
                })
            },
        );
        let reported: Vec<_> = reported.take(MAX_LISTED_ERRORS).collect();
        if reported.is_empty() { Ok(()) } else { Err(ReportError::Reported(reported)) }
    }

    /// Takes in a report that has passed [`check`](Self::check) and makes this version. Returns the rows whose values
    /// have changed. O(costs · agents); a withdrawal looks at all values.
    pub fn record(&mut self, report: &CostReport, version: SystemVersion) -> BTreeSet<usize> {
        let mut changed =
            if report.withdraws { self.withdraw(&report.agent) } else { BTreeSet::new() };
        if let Author::Agent(key) = report.author {
            self.record_latest(report, version);
            if !report.costs.is_empty() {
                self.store_values(report, key);
            }
        }
        changed.extend(report.costs.iter().map(|(row, _)| *row as usize));
        changed
    }

    /// Sets these rows of `b` to their merged values. A row that nobody reports any more stays as it is.
    /// O(rows · agents log agents).
    pub fn merged(&self, rows: BTreeSet<usize>, aggregation: CostAggregation) -> Update {
        let mut update = Update::default();
        for row in rows {
            let stored = self.rows.get(&row).into_iter().flatten();
            let values =
                stored.map(|&StoredValue(_, value, confidence)| AgentValue { value, confidence });
            if let Some(value) = aggregation.merge(values.collect()) {
                update.edit_rhs(row, Change::Set(value), None);
            }
        }
        update
    }

    /// About how many bytes are held. O(agents).
    pub fn memory_bytes(&self) -> u64 {
        const ROW_BYTES: usize = 80;
        const AGENT_BYTES: usize = 256;
        let values: usize = self.slots.values().map(|slot| slot.values).sum();
        let agents = self.slots.len() + self.latest.len();
        (size_of::<StoredValue>() * values + ROW_BYTES * self.rows.len() + AGENT_BYTES * agents)
            as u64
    }

    fn withdraw(&mut self, agent: &str) -> BTreeSet<usize> {
        let mut changed = BTreeSet::new();
        let Some(slot) = self.slots.remove(agent) else { return changed };
        self.rows.retain(|row, stored| {
            changed.extend(stored.extract_if(.., |it| it.0 == slot.index).map(|_| *row));
            stored.shrink_to_fit();
            !stored.is_empty()
        });
        changed
    }

    fn store_values(&mut self, report: &CostReport, key: PublicKey) {
        let used = self.slots.values().fold(0_u64, |bits, slot| bits | 1 << slot.index);
        let free = AgentSlot { index: used.trailing_ones() as u8, key, values: 0 };
        let slot = self.slots.entry(report.agent.clone()).or_insert(free);
        slot.key = key;
        for &(row, value) in &report.costs {
            let stored = self.rows.entry(row as usize).or_default();
            slot.values += 1 - stored.extract_if(.., |it| it.0 == slot.index).count();
            stored.reserve_exact(1);
            stored.push(StoredValue(slot.index, value, report.confidence));
        }
    }

    fn record_latest(&mut self, report: &CostReport, version: SystemVersion) {
        let Some(sent_at) = report.sent_at else { return };
        self.latest.insert(
            report.agent.clone(),
            LatestReport { sent_at, digest: report.digest(), version },
        );
        if self.latest.len() > MAX_TRACKED_AGENTS {
            let departed = self.latest.iter().filter(|(name, _)| !self.slots.contains_key(*name));
            let oldest = departed.map(|(_, latest)| latest.version).min();
            self.latest.retain(|_, latest| Some(latest.version) != oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn report(agent: usize, costs: Vec<(u32, f64)>, withdraws: bool) -> CostReport {
        let author = Author::Agent(PublicKey(blake3::hash(&agent.to_le_bytes()).into()));
        CostReport { agent: agent.to_string(), costs, withdraws, author, ..CostReport::default() }
    }

    #[test]
    fn random_reports_and_withdrawals_match_a_reference_model() {
        let (mut rng, mut reports) = (ChaCha8Rng::seed_from_u64(1), Reports::default());
        let (mut list, mut rejected) = (Vec::<(usize, u32, f64)>::new(), 0);
        for step in 0..3_000 {
            let (agent, row, value) =
                (rng.random_range(0..90), rng.random_range(0..3), step as f64);
            let costs = if rng.random_bool(0.7) { vec![(row, value)] } else { vec![] };
            let report = report(agent, costs.clone(), rng.random());
            let others: BTreeSet<_> =
                list.iter().map(|it| it.0).filter(|it| *it != agent).collect();
            let is_full = others.len() == MAX_AGENTS && !costs.is_empty();
            assert_eq!(reports.check(&report, 3).is_err(), is_full);
            if is_full {
                rejected += 1;
                continue;
            }
            list.retain(|it| {
                it.0 != agent || !report.withdraws && (costs.is_empty() || it.1 != row)
            });
            list.extend(costs.iter().map(|_| (agent, row, value)));
            reports.record(&report, SystemVersion(step));
            let values = list.iter().filter(|it| it.1 == row).map(|it| it.2);
            let merged = |aggregation| {
                reports.merged([row as usize].into(), aggregation).rhs().first().map(|it| it.change)
            };
            assert_eq!(
                merged(CostAggregation::Sum),
                values.clone().reduce(|a, b| a + b).map(Change::Set)
            );
            assert_eq!(merged(CostAggregation::Last), values.reduce(f64::max).map(Change::Set));
        }
        assert!(rejected > 0);
        assert!(reports.memory_bytes() > 24 * list.len() as u64);
        (0..90)
            .for_each(|agent| drop(reports.record(&report(agent, vec![], true), SystemVersion(0))));
        assert_eq!(reports, Reports::default());
    }

    #[test]
    fn oldest_departed_agent_is_dropped_at_the_limit() {
        let mut reports = Reports::default();
        let at = |sent_at, report| CostReport { sent_at: Some(sent_at), ..report };
        for agent in 0..=MAX_TRACKED_AGENTS {
            let costs = if agent == 0 { vec![(0, 1.0)] } else { vec![] };
            reports.record(&at(5, report(agent, costs, true)), SystemVersion(agent as u64));
        }
        let is_known = |agent| reports.check(&at(4, report(agent, vec![], true)), 1).is_err();
        assert_eq!([0, 1, 2].map(is_known), [true, false, true]);
    }
}
