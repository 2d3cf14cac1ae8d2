//! What agents have reported to one session, and whether a report counts. The owner's node says who has sent a report
//! (`node/agents.rs`), and `cost_merge` makes one value of several.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use weir_solver::advanced::VALUE_MAX;
use weir_solver::{Change, Update};

use crate::ids::{PublicKey, SystemVersion};
use crate::policy::cost_merge::{CostAggregation, Voice};
use crate::policy::roster::ROSTER_MAX;

/// Most agents that have values in one session.
pub const AGENTS_MAX: usize = 64;
/// The largest magnitude of a reported value. A system can hold the sum of all agents, so merging never fails.
pub const REPORTED_MAX: f64 = 1e28;
const _: () = assert!(AGENTS_MAX as f64 * REPORTED_MAX < VALUE_MAX);
/// Agents whose latest timestamp is remembered. No list has as many, so a listed agent is never forgotten.
const REMEMBERED_MAX: usize = 2 * ROSTER_MAX;
/// How far the clock of an agent may be ahead. A report from the future would make all that follow look old.
pub const AHEAD_MAX: Duration = Duration::from_secs(300);
/// Entries that a refusal names.
const NAMED_MAX: usize = 8;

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
    Stranger,
    /// Its signature is wrong, or is required and missing.
    Impostor,
    Agent(PublicKey),
    /// Its clock is ahead by so much, which is more than [`AHEAD_MAX`].
    Ahead(Duration),
}

/// Why a report does not count, or an update that meets reports. Nothing of it was applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReportRefusal {
    Unchecked,
    Stranger {
        agent: String,
    },
    Impostor {
        is_signed: bool,
    },
    /// These agents have all the places.
    Full {
        agents: Vec<String>,
    },
    /// The key has values in the session under another name.
    SecondVoice {
        other: String,
    },
    /// The agent's latest report is of this time, in microseconds.
    Outdated {
        latest: i64,
        found: i64,
    },
    Ahead(Duration),
    Confidence(f64),
    /// By position in the report.
    Costs(Vec<(usize, CostFault)>),
    /// An update edits these entries.
    Reported(Vec<ReportedEntry>),
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum CostFault {
    OutOfRange { row: u32, order: usize },
    Repeated { row: u32 },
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

/// The last value of each agent for each entry: at most [`AGENTS_MAX`] values for each unknown.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Reports {
    /// The values of a row are in the order of their arrival. No row is empty.
    rows: BTreeMap<usize, Vec<Held>>,
    /// The agents that have values, by name.
    places: BTreeMap<String, Place>,
    /// It outlasts a withdrawal, so that no old report can bring a value back.
    latest: BTreeMap<String, Latest>,
}

/// The number of an agent's place, its value and its confidence. Members have no names, to keep records short.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Held(u8, f64, f64);

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Place {
    number: u8,
    key: PublicKey,
    values: usize,
}

/// An agent's latest report that had a timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Latest {
    sent_at: i64,
    digest: [u8; 32],
    version: SystemVersion,
}

impl CostReport {
    /// All that it says, as signatures cover it. The guide documents the layout. O(costs).
    pub fn content(&self) -> Vec<u8> {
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
        blake3::hash(&self.content()).into()
    }

    fn check_numbers(&self, order: usize) -> Result<(), ReportRefusal> {
        if !(0.0..=1.0).contains(&self.confidence) {
            return Err(ReportRefusal::Confidence(self.confidence));
        }
        let mut seen = BTreeSet::new();
        let faults = self.costs.iter().enumerate().filter_map(|(at, &(row, value))| match () {
            () if row as usize >= order => Some((at, CostFault::OutOfRange { row, order })),
            () if !seen.insert(row) => Some((at, CostFault::Repeated { row })),
            () if value.abs() <= REPORTED_MAX => None,
            () => Some((at, CostFault::TooLarge { value })),
        });
        let faults: Vec<_> = faults.take(NAMED_MAX).collect();
        if faults.is_empty() { Ok(()) } else { Err(ReportRefusal::Costs(faults)) }
    }
}

impl Reports {
    /// Whether a report may count in a system of `order` unknowns. If it has counted already, tells since which version.
    /// O(costs log costs).
    ///
    /// # Errors
    /// See [`ReportRefusal`].
    pub fn check(
        &self,
        report: &CostReport,
        order: usize,
    ) -> Result<Option<SystemVersion>, ReportRefusal> {
        let CostReport { agent, withdraws, costs, signature, .. } = report;
        let key = match report.author {
            Author::Agent(key) => key,
            // Anybody may withdraw what a former agent has left behind.
            Author::Stranger
                if *withdraws && costs.is_empty() && self.places.contains_key(agent) =>
            {
                return Ok(None);
            }
            Author::Stranger => return Err(ReportRefusal::Stranger { agent: agent.clone() }),
            Author::Impostor => {
                return Err(ReportRefusal::Impostor { is_signed: signature.is_some() });
            }
            Author::Ahead(by) => return Err(ReportRefusal::Ahead(by)),
            Author::Unchecked => return Err(ReportRefusal::Unchecked),
        };
        report.check_numbers(order)?;
        if let Some((latest, found)) = self.latest.get(agent).zip(report.sent_at) {
            if found == latest.sent_at && report.digest() == latest.digest {
                return Ok(Some(latest.version));
            }
            // Of two signed reports with one timestamp, each could be replayed over the other.
            if found < latest.sent_at || found == latest.sent_at && signature.is_some() {
                return Err(ReportRefusal::Outdated { latest: latest.sent_at, found });
            }
        }
        if !costs.is_empty() {
            self.check_place(agent, key)?;
        }
        Ok(None)
    }

    fn check_place(&self, agent: &str, key: PublicKey) -> Result<(), ReportRefusal> {
        if let Some((other, _)) =
            self.places.iter().find(|(name, place)| place.key == key && *name != agent)
        {
            return Err(ReportRefusal::SecondVoice { other: other.clone() });
        }
        match self.places.len() < AGENTS_MAX || self.places.contains_key(agent) {
            true => Ok(()),
            false => Err(ReportRefusal::Full { agents: self.places.keys().cloned().collect() }),
        }
    }

    /// Whether an update leaves all reported entries alone. O(edits log rows); O(1) where nothing is reported.
    ///
    /// # Errors
    /// [`ReportRefusal::Reported`].
    pub fn check_update(&self, delta: &Update) -> Result<(), ReportRefusal> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let reported =
            delta.rhs().iter().map(|edit| edit.place.row).enumerate().filter_map(|(edit, row)| {
                let held = self.rows.get(&row)?;
                let agents = self
                    .places
                    .iter()
                    .filter(|(_, place)| held.iter().any(|it| it.0 == place.number));
                Some(ReportedEntry {
                    edit,
                    row,
                    agents: agents.map(|(name, _)| name.clone()).collect(),
                })
            });
        let reported: Vec<_> = reported.take(NAMED_MAX).collect();
        if reported.is_empty() { Ok(()) } else { Err(ReportRefusal::Reported(reported)) }
    }

    /// Takes in a report that has passed [`check`](Self::check) and makes this version. Returns the rows whose values
    /// have changed. O(costs · agents); a withdrawal looks at all values.
    pub fn record(&mut self, report: &CostReport, version: SystemVersion) -> BTreeSet<usize> {
        let mut changed =
            if report.withdraws { self.withdraw(&report.agent) } else { BTreeSet::new() };
        if let Author::Agent(key) = report.author {
            self.remember(report, version);
            if !report.costs.is_empty() {
                self.hold(report, key);
            }
        }
        changed.extend(report.costs.iter().map(|(row, _)| *row as usize));
        changed
    }

    /// Sets these rows of `b` to their merged values. A row that nobody reports any more stays as it is.
    /// O(rows · agents log agents).
    pub fn merged(&self, rows: BTreeSet<usize>, aggregation: CostAggregation) -> Update {
        let mut delta = Update::default();
        for row in rows {
            let held = self.rows.get(&row).into_iter().flatten();
            let voices = held.map(|&Held(_, value, confidence)| Voice { value, confidence });
            if let Some(value) = aggregation.merge(voices.collect()) {
                delta.edit_rhs(row, Change::Set(value), None);
            }
        }
        delta
    }

    /// About how many bytes are held. O(agents).
    pub fn memory_bytes(&self) -> u64 {
        const ROW_BYTES: usize = 80;
        const AGENT_BYTES: usize = 256;
        let values: usize = self.places.values().map(|place| place.values).sum();
        let agents = self.places.len() + self.latest.len();
        (size_of::<Held>() * values + ROW_BYTES * self.rows.len() + AGENT_BYTES * agents) as u64
    }

    fn withdraw(&mut self, agent: &str) -> BTreeSet<usize> {
        let mut changed = BTreeSet::new();
        let Some(place) = self.places.remove(agent) else { return changed };
        self.rows.retain(|row, held| {
            changed.extend(held.extract_if(.., |it| it.0 == place.number).map(|_| *row));
            held.shrink_to_fit();
            !held.is_empty()
        });
        changed
    }

    fn hold(&mut self, report: &CostReport, key: PublicKey) {
        let taken = self.places.values().fold(0_u64, |bits, place| bits | 1 << place.number);
        let free = Place { number: taken.trailing_ones() as u8, key, values: 0 };
        let place = self.places.entry(report.agent.clone()).or_insert(free);
        place.key = key;
        for &(row, value) in &report.costs {
            let held = self.rows.entry(row as usize).or_default();
            place.values += 1 - held.extract_if(.., |it| it.0 == place.number).count();
            held.reserve_exact(1);
            held.push(Held(place.number, value, report.confidence));
        }
    }

    fn remember(&mut self, report: &CostReport, version: SystemVersion) {
        let Some(sent_at) = report.sent_at else { return };
        self.latest
            .insert(report.agent.clone(), Latest { sent_at, digest: report.digest(), version });
        if self.latest.len() > REMEMBERED_MAX {
            let gone = self.latest.iter().filter(|(name, _)| !self.places.contains_key(*name));
            let oldest = gone.map(|(_, latest)| latest.version).min();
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
    fn agents_that_come_and_go_leave_what_a_plain_list_of_their_values_says() {
        let (mut draws, mut reports) = (ChaCha8Rng::seed_from_u64(1), Reports::default());
        let (mut list, mut refused) = (Vec::<(usize, u32, f64)>::new(), 0);
        for turn in 0..3_000 {
            let (agent, row, value) =
                (draws.random_range(0..90), draws.random_range(0..3), turn as f64);
            let costs = if draws.random_bool(0.7) { vec![(row, value)] } else { vec![] };
            let report = report(agent, costs.clone(), draws.random());
            let others: BTreeSet<_> =
                list.iter().map(|it| it.0).filter(|it| *it != agent).collect();
            let is_full = others.len() == AGENTS_MAX && !costs.is_empty();
            assert_eq!(reports.check(&report, 3).is_err(), is_full);
            if is_full {
                refused += 1;
                continue;
            }
            list.retain(|it| {
                it.0 != agent || !report.withdraws && (costs.is_empty() || it.1 != row)
            });
            list.extend(costs.iter().map(|_| (agent, row, value)));
            reports.record(&report, SystemVersion(turn));
            let values = list.iter().filter(|it| it.1 == row).map(|it| it.2);
            let merged =
                |way| reports.merged([row as usize].into(), way).rhs().first().map(|it| it.change);
            assert_eq!(
                merged(CostAggregation::Sum),
                values.clone().reduce(|a, b| a + b).map(Change::Set)
            );
            assert_eq!(merged(CostAggregation::Last), values.reduce(f64::max).map(Change::Set));
        }
        assert!(refused > 0);
        assert!(reports.memory_bytes() > 24 * list.len() as u64);
        (0..90)
            .for_each(|agent| drop(reports.record(&report(agent, vec![], true), SystemVersion(0))));
        assert_eq!(reports, Reports::default());
    }

    #[test]
    fn of_too_many_agents_those_are_forgotten_that_have_left_first() {
        let mut reports = Reports::default();
        let at = |sent_at, report| CostReport { sent_at: Some(sent_at), ..report };
        for agent in 0..=REMEMBERED_MAX {
            let costs = if agent == 0 { vec![(0, 1.0)] } else { vec![] };
            reports.record(&at(5, report(agent, costs, true)), SystemVersion(agent as u64));
        }
        let is_known = |agent| reports.check(&at(4, report(agent, vec![], true)), 1).is_err();
        assert_eq!([0, 1, 2].map(is_known), [true, false, true]);
    }
}
