//! How much a session stores for its agents, and how much a report adds to that.

use super::{CostReport, Reports, StoredValue};

const VALUE_BYTES: usize = size_of::<StoredValue>();
const ROW_BYTES: usize = 144;
/// The memory of each of an agent's records: its slot, its latest report and its membership.
const RECORD_BYTES: usize = 256;
const RECORDS_PER_AGENT: usize = 3;

/// An amount of reported values, with the approximate memory of those and of their agents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReportVolume {
    pub values: u64,
    pub bytes: u64,
}

impl ReportVolume {
    fn new(values: usize, rows: usize, records: usize) -> Self {
        let bytes = VALUE_BYTES * values + ROW_BYTES * rows + RECORD_BYTES * records;
        Self { values: values as u64, bytes: bytes as u64 }
    }

    /// Returns the most that `report` can add to any session. O(1).
    pub fn upper_bound(report: &CostReport) -> Self {
        if !report.may_grow() {
            return Self::default();
        }
        Self::new(report.costs.len(), report.costs.len(), RECORDS_PER_AGENT)
    }
}

impl Reports {
    /// Returns what is stored.
    pub fn volume(&self) -> ReportVolume {
        let members = self.members.active() + self.members.departed();
        let records = self.slots.len() + self.latest.len() + members;
        ReportVolume::new(self.value_count(), self.rows.len(), records)
    }

    /// Returns what [`clear_values`](Self::clear_values) frees.
    pub fn value_volume(&self) -> ReportVolume {
        ReportVolume::new(self.value_count(), self.rows.len(), self.slots.len())
    }

    /// Returns what recording `report` adds, less what it withdraws. A departure adds nothing.
    ///
    /// O(costs · agents); a withdrawal scans all rows.
    pub fn growth(&self, report: &CostReport) -> ReportVolume {
        if !report.may_grow() {
            return ReportVolume::default();
        }
        let agent = &report.agent;
        let slot = self.slots.get(agent);
        let records = usize::from(report.has_values() && slot.is_none())
            + usize::from(report.sent_at.is_some() && !self.latest.contains_key(agent))
            + usize::from(self.members.state(agent).is_none());

        let is_own = |index: u16| slot.is_some_and(|slot| slot.index == index);
        let rows = || report.costs.iter().map(|(row, _)| *row as usize);
        if !report.withdraws {
            let values = rows().filter(|row| !self.agents_of(*row).any(is_own)).count();
            let new_rows = rows().filter(|row| !self.rows.contains_key(row)).count();
            return ReportVolume::new(values, new_rows, records);
        }

        // A row that has lost agents by expiry remains, to remember its quorum.
        let is_only_own = |row: &usize| {
            self.rows.get(row).is_none_or(|votes| {
                votes.decision.is_none_or(|decision| decision.fleet <= 1)
                    && matches!(votes.values[..], [only] if is_own(only.slot))
            })
        };
        let freed_rows = self.rows.keys().copied().filter(is_only_own).count();
        let freed = ReportVolume::new(slot.map_or(0, |slot| slot.values), freed_rows, 0);
        let new_rows = rows().filter(is_only_own).count();
        let added = ReportVolume::new(report.costs.len(), new_rows, records);
        ReportVolume {
            values: added.values.saturating_sub(freed.values),
            bytes: added.bytes.saturating_sub(freed.bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::ids::SystemVersion;
    use crate::reports::{Author, VotingRules};

    #[test]
    fn predicted_growth_equals_the_growth_of_recording_a_report() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut reports = Reports::default();
        for version in 0..2_000 {
            let rows = (0..12).filter(|_| rng.random_bool(0.2));
            let costs = Vec::from_iter(rows.map(|row| (row, 1.0)));
            let report = CostReport {
                agent: format!("agent-{}", rng.random_range(0..4)),
                author: Author::Unsigned,
                withdraws: rng.random_bool(0.5),
                sent_at: (!costs.is_empty() && rng.random_bool(0.1)).then_some(version),
                costs,
                ..CostReport::default()
            };

            let before = reports.volume();
            let predicted = reports.growth(&report);
            let (_, votes) = reports.merge(&report, VotingRules::default());
            reports.record(&report, votes, SystemVersion(version as u64));
            let after = reports.volume();
            let values = after.values.saturating_sub(before.values);
            let bytes = after.bytes.saturating_sub(before.bytes);
            assert_eq!(predicted, ReportVolume { values, bytes }, "{report:?}");
            assert!(bytes <= ReportVolume::upper_bound(&report).bytes);
        }
    }
}
