//! The edits of `b` that follow from a report. They are computed before the report is stored, so
//! nothing needs to be undone if the solver rejects them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weir_solver::{Change, Update};

use super::{Action, CostReport, Reports, StoredValue};
use crate::cost_merge::{AgentValue, CostAggregation};

impl Reports {
    /// Returns the update that sets the entries that `report` affects to their new aggregates. An
    /// entry without values keeps its last one, unless it is a sum. `time_to_live` is that of the
    /// session.
    ///
    /// O(costs · agents log agents). A withdrawal, and the return of an overdue agent, scan all
    /// values.
    pub fn merge(
        &self,
        report: &CostReport,
        aggregation: CostAggregation,
        time_to_live: Option<Duration>,
    ) -> Update {
        let own_index = self.slots.get(&report.agent).map(|slot| slot.index);
        let reported = report.costs.iter().map(|&(row, value)| (row as usize, value));
        let reported = BTreeMap::from_iter(reported);
        let mut rows = self.other_affected_rows(report, aggregation, time_to_live);
        rows.extend(reported.keys());

        let mut update = Update::default();
        for row in rows {
            let new_value = reported.get(&row).copied();
            let is_replaced = report.withdraws || new_value.is_some();
            let stored = self.rows.get(&row).into_iter().flatten();
            let kept = stored.filter(|stored| !(is_replaced && Some(stored.0) == own_index));

            let mut values = Vec::from_iter(kept.map(StoredValue::agent_value));
            values
                .extend(new_value.map(|value| AgentValue { value, confidence: report.confidence }));
            if let Some(aggregate) = aggregation.merge(values) {
                update.edit_b(row, Change::Set(aggregate), None);
            }
        }
        update
    }

    /// Returns the rows for which the agent has stored values, if they are to be aggregated again.
    ///
    /// Agents that fail together expire one by one, and the last would decide their entries alone.
    /// An expiry therefore leaves an entry as it is if all of its other agents are overdue. Each of
    /// them either expires too, or returns, which aggregates all of its entries. In a sum, no agent
    /// decides for the others.
    fn other_affected_rows(
        &self,
        report: &CostReport,
        aggregation: CostAggregation,
        time_to_live: Option<Duration>,
    ) -> BTreeSet<usize> {
        let is_overdue =
            |agent: &str| self.members.is_overdue(agent, time_to_live, report.received_at);
        let is_affected = report.withdraws || is_overdue(&report.agent);
        let Some(own) = self.slots.get(&report.agent).filter(|_| is_affected) else {
            return BTreeSet::new();
        };

        let has_value = |row: &usize| self.agents_of(*row).any(|index| index == own.index);
        let mut rows = BTreeSet::from_iter(self.rows.keys().copied().filter(has_value));
        if matches!(report.action, Action::Expire { .. }) && aggregation != CostAggregation::Sum {
            let others = self.slots.iter().filter(|(name, _)| **name != report.agent);
            let punctual = others.filter(|(name, _)| !is_overdue(name));
            let punctual = BTreeSet::from_iter(punctual.map(|(_, slot)| slot.index));
            rows.retain(|row| self.agents_of(*row).any(|index| punctual.contains(&index)));
        }
        rows
    }
}
