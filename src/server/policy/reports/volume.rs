//! How much a session stores for its agents, and how much a report adds to that.

use weir_solver::advanced::InputEdits;

use super::{CostReport, InputId, Reports, StoredValue};

/// The memory of a value, with its entry in the index by agent.
const VALUE_BYTES: usize = size_of::<StoredValue>() + 48;
/// The memory of the votes on an input, or of its record.
const INPUT_BYTES: usize = 176;
/// The memory of each of an agent's records: its slot, its latest report and its membership.
const RECORD_BYTES: usize = 256;
const RECORDS_PER_AGENT: usize = 3;
/// What a byte of an input's name counts. A backup repeats the name with each value, and JSON can make
/// it six times as long, which the backup's share per byte of memory would not cover.
const NAME_WEIGHT: usize = 3;

/// An amount of reported values, with the approximate memory of those, their inputs and their agents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReportVolume {
    pub values: u64,
    pub bytes: u64,
}

#[derive(Default)]
struct Counts {
    values: usize,
    inputs: usize,
    records: usize,
    name_bytes: usize,
}

impl Counts {
    /// Counts one value for an input, the input itself, or both.
    fn add(&mut self, id: &InputId, values: usize, inputs: usize) {
        self.values += values;
        self.inputs += inputs;
        self.name_bytes += (values + inputs) * id.name_bytes();
    }

    fn volume(self) -> ReportVolume {
        let Self { values, inputs, records, name_bytes } = self;
        let bytes = VALUE_BYTES * values
            + INPUT_BYTES * inputs
            + RECORD_BYTES * records
            + NAME_WEIGHT * name_bytes;
        ReportVolume { values: values as u64, bytes: bytes as u64 }
    }
}

impl ReportVolume {
    /// Returns the most that `report` can add to any session. O(inputs).
    pub fn upper_bound(report: &CostReport) -> Self {
        if !report.may_grow() {
            return Self::default();
        }
        let count = report.value_count();
        let name_bytes = 2 * report.inputs.keys().map(String::len).sum::<usize>();
        Counts { values: count, inputs: count, records: RECORDS_PER_AGENT, name_bytes }.volume()
    }
}

impl Reports {
    /// Returns what is stored.
    pub fn volume(&self) -> ReportVolume {
        let mut counts = self.value_counts();
        counts.records += self.latest.len() + self.members.active() + self.members.departed();
        counts.volume()
    }

    /// Returns what [`clear_values`](Self::clear_values) frees.
    pub fn value_volume(&self) -> ReportVolume {
        self.value_counts().volume()
    }

    fn value_counts(&self) -> Counts {
        Counts {
            values: self.value_count(),
            inputs: self.votes.len() + self.records.len(),
            records: self.slots.len(),
            name_bytes: self.name_bytes,
        }
    }

    /// Returns the most that recording a client's `edits` adds. O(edits log inputs).
    pub fn growth_by_edits(&self, edits: &InputEdits) -> ReportVolume {
        let with_quorum = edits.add.iter().filter(|input| input.min_reporters.is_some());
        // Such an input has both a record and votes.
        let names = with_quorum.flat_map(|input| [&input.name; 2]);
        let names = names.chain(edits.set.iter().map(|(name, _)| name));

        let mut added = Counts::default();
        for name in names.filter(|name| !self.records.contains_key(name.as_str())) {
            added.inputs += 1;
            added.name_bytes += name.len();
        }
        added.volume()
    }

    /// Returns what recording `report` adds, less what it withdraws. A departure adds nothing.
    ///
    /// O(agents) for each value that it has or withdraws.
    pub fn growth(&self, report: &CostReport) -> ReportVolume {
        if !report.may_grow() {
            return ReportVolume::default();
        }
        let agent = &report.agent;
        let slot = self.slots.get(agent).map(|slot| slot.index);
        let records = usize::from(report.has_values() && slot.is_none())
            + usize::from(report.sent_at.is_some() && !self.latest.contains_key(agent))
            + usize::from(self.members.state(agent).is_none());

        // An input that has lost agents by expiry remains, to remember its quorum.
        let is_freed = |id: &InputId| {
            self.votes.get(id).is_some_and(|votes| {
                votes.decision.is_none_or(|decision| decision.fleet <= 1)
                    && matches!(votes.values[..], [only] if Some(only.slot) == slot)
            })
        };
        let mut freed = Counts::default();
        for id in
            slot.filter(|_| report.withdraws).into_iter().flat_map(|slot| self.inputs_of(slot))
        {
            freed.add(id, 1, usize::from(is_freed(id)));
        }

        let mut added = Counts { records, ..Counts::default() };
        for (id, _) in report.values() {
            let is_new_value =
                report.withdraws || !self.agents_of(&id).any(|own| Some(own) == slot);
            let is_new_input = !self.votes.contains_key(&id) || (report.withdraws && is_freed(&id));
            added.add(&id, usize::from(is_new_value), usize::from(is_new_input));
        }

        let [added, freed] = [added, freed].map(Counts::volume);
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
                inputs: Vec::from_iter(
                    ["a", "long name"].into_iter().filter(|_| rng.random_bool(0.2)),
                )
                .into_iter()
                .map(|name| (name.to_owned(), 1.0))
                .collect(),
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
