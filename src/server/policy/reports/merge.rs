//! What a report changes: the votes on some inputs, and their values. That is computed before the report
//! is stored, so nothing needs to be undone if the solver rejects the edits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weir_solver::Update;

use super::votes::{Ballot, StoredValue, Votes};
use super::{Action, Author, CostReport, InputId, Reports};
use crate::cost_merge::CostAggregation;

/// The longest time between the first reports of agents that count as one fleet right away.
const MAX_FIRST_ROUND: Duration = Duration::from_secs(30);

/// The options of a session that decide its votes.
#[derive(Debug, Clone, Copy, Default)]
pub struct VotingRules {
    pub aggregation: CostAggregation,
    /// That of the agents that have none of their own.
    pub time_to_live: Option<Duration>,
    /// That of the inputs that have none of their own.
    pub min_reporters: Option<u16>,
}

/// The new votes on each input that a report affects. An input without any is no longer reported.
#[derive(Debug)]
pub struct NewVotes(pub(super) Vec<(InputId, Option<Votes>)>);

impl Reports {
    /// Returns the update that sets the inputs that `report` affects, and their new votes.
    ///
    /// O(agents log agents) for each of those inputs. A withdrawal, a lapse, and the return of an overdue
    /// agent affect all inputs of that agent.
    pub fn merge(&self, report: &CostReport, rules: VotingRules) -> (Update, NewVotes) {
        let slot = self.slot_index(&report.agent);
        let now = report.received_at;
        let first_round = rules.time_to_live.map_or(MAX_FIRST_ROUND, |time| time / 2);

        let mut inputs = BTreeMap::from_iter(report.values().map(|(id, value)| (id, Some(value))));
        for id in self.other_inputs(report, rules) {
            inputs.entry(id.clone()).or_insert(None);
        }
        let punctual_slots = self.punctual_slots(report, rules);

        let mut update = Update::default();
        let mut new_votes = Vec::with_capacity(inputs.len());
        for (id, value) in inputs {
            let mut ballot = self.ballot(&id, rules);
            match (value, report.action) {
                (Some(value), _) => {
                    let sent_at = report.sent_at.unwrap_or(StoredValue::NEVER);
                    let plain = StoredValue::new(slot, value, report.confidence);
                    let new = StoredValue { sent_at, received_at: now, ..plain };
                    ballot.put(new, first_round.min(MAX_FIRST_ROUND));
                }
                (None, Action::Remove) => ballot.dismiss(slot),
                (None, Action::Expire { .. }) => _ = ballot.take(slot),
                (None, Action::Silence { .. }) => ballot.set_silent(slot, true),
                (None, Action::Report) if report.withdraws => ballot.withdraw(slot),
                (None, Action::Report | Action::Join) => ballot.set_silent(slot, false),
            }

            let may_vote = punctual_slots
                .as_ref()
                .is_none_or(|punctual| self.agents_of(&id).any(|slot| punctual.contains(&slot)));
            let time = value.map(|_| report.sent_at.unwrap_or(now));
            if may_vote && let Some(value) = ballot.vote(now, time) {
                id.assign(value, &mut update);
            }
            new_votes.push((id, ballot.finish()));
        }
        (update, NewVotes(new_votes))
    }

    fn ballot(&self, id: &InputId, rules: VotingRules) -> Ballot {
        let votes = self.votes.get(id).cloned().unwrap_or_default();
        Ballot::new(id, votes, rules.aggregation, self.quorum_of(id, rules))
    }

    /// Iterates over the inputs for which the agent has values, if `report` affects all of them.
    fn other_inputs(
        &self,
        report: &CostReport,
        rules: VotingRules,
    ) -> impl Iterator<Item = &InputId> {
        let is_affected = match report.action {
            Action::Join if report.author == Author::Listed => false,
            Action::Report | Action::Join if !report.withdraws => {
                self.members.is_overdue(&report.agent, rules.time_to_live, report.received_at)
            }
            Action::Report | Action::Join | Action::Remove => true,
            Action::Expire { .. } | Action::Silence { .. } => true,
        };
        let own = self.slots.get(&report.agent).filter(|_| is_affected);
        own.map(|own| self.inputs_of(own.index)).into_iter().flatten()
    }

    /// For a silence or an expiry, returns the slots of which an input needs one in order to change.
    ///
    /// Agents that fail together lapse one by one, and the last would decide their inputs alone. An
    /// input therefore stays as it is if all of its other agents are overdue. Each of them either lapses
    /// too, or returns, which aggregates all of its inputs. In a sum, no agent decides for the others.
    fn punctual_slots(&self, report: &CostReport, rules: VotingRules) -> Option<BTreeSet<u16>> {
        let is_lapse = matches!(report.action, Action::Expire { .. } | Action::Silence { .. });
        if !is_lapse || rules.aggregation == CostAggregation::Sum {
            return None;
        }
        let is_punctual = |name: &str| {
            name != report.agent
                && !self.members.is_overdue(name, rules.time_to_live, report.received_at)
        };
        let punctual = self.slots.iter().filter(|(name, _)| is_punctual(name));
        Some(punctual.map(|(_, slot)| slot.index).collect())
    }
}
