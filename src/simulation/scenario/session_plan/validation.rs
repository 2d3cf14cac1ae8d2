//! The requirements on the settings of one session. Those on its script are in `script_validation`.

use std::time::Duration;

use weir_policy::ids::SessionName;

use super::{ClientPlan, CostsPlan, SessionPlan};
use crate::scenario::error::ScenarioError;
use crate::scenario::recorded_history::RecordedHistory;
use crate::scenario::system_plan::SystemPlan;

/// Maximum number of changes to `b` (`costs.costs`), and of changes to `A` (`costs.entries`), that
/// a scenario may put in one update.
const MAX_EDITS: u32 = 100_000;
const MAX_UPDATES: u64 = 1_000_000;

/// Maximum number of powers of ten over which a scenario may vary the size of its random changes
/// (`costs.decades`). A wider range could overflow.
const MAX_DECADES: f64 = 100.0;

/// What the clients of a network and of a reused name require of the scenario.
const SYNC_REQUIREMENT: &str = "`node.store.durability: sync`, and a scenario without `validators`";

impl SessionPlan {
    pub(crate) fn validate_client(&self) -> Result<(), ScenarioError> {
        let ClientPlan { subscriber_node, sender_node, load_balanced, reconnects_after, .. } =
            self.client;
        let changes_node = load_balanced || subscriber_node.is_some() || sender_node.is_some();
        let needs_final_check =
            self.costs.is_some_and(|costs| costs.unkeyed_every > 0 || costs.overwrites());
        if (changes_node || needs_final_check) && reconnects_after.is_none() {
            Err(ScenarioError::NeedsReconnect { session: self.name.clone() })
        } else {
            Ok(())
        }
    }

    pub(crate) fn validate_agents(&self) -> Result<(), ScenarioError> {
        let Some(agents) = &self.agents else { return Ok(()) };
        let requirement = if self.costs.is_some() {
            "a session without `costs`; remove one of them"
        } else if self.client.reconnects_after.is_none() {
            "a client that reconnects; set `client.reconnects_after`"
        } else if let Some(requirement) = agents.unmet_requirement() {
            requirement
        } else {
            return Ok(());
        };
        Err(ScenarioError::Agents { session: self.name.clone(), requirement })
    }

    pub(crate) fn validate_inputs(&self) -> Result<(), ScenarioError> {
        let Some(inputs) = &self.inputs else { return Ok(()) };
        let has_other_client = self.costs.is_some()
            || self.agents.is_some()
            || self.reuse.is_some()
            || !self.script.is_empty();

        let requirement = if !self.is_network() {
            "a `network` as the `system`"
        } else if has_other_client {
            "a session without `costs`, `agents`, `reuse` and `script`"
        } else if let Some(requirement) = inputs.unmet_requirement() {
            requirement
        } else {
            return Ok(());
        };
        Err(ScenarioError::Inputs { session: self.name.clone(), requirement })
    }

    /// Checks that a network's session has only the settings that its client follows.
    /// `is_supported` is whether the scenario has synchronous durability and no validators.
    pub(crate) fn validate_network(&self, is_supported: bool) -> Result<(), ScenarioError> {
        let SystemPlan::Network { buses } = self.system else { return Ok(()) };
        let plain_client = ClientPlan { opens_at: self.client.opens_at, ..ClientPlan::default() };

        let requirement = if !(6..=60).contains(&buses) {
            "6 to 60 `buses`"
        } else if self.inputs.is_none() && !self.costs.is_some_and(CostsPlan::is_plain) {
            "`inputs`, or `costs` with only `starts_at`, `every`, `updates`, `burst` and `magnitude`"
        } else if self.client != plain_client || !self.memory_faults.is_empty() {
            "a session without `client` and `memory_faults`"
        } else if !is_supported {
            SYNC_REQUIREMENT
        } else {
            return Ok(());
        };
        Err(ScenarioError::Network { session: self.name.clone(), requirement })
    }

    /// Checks that the last update of `history` becomes due within the run.
    pub(crate) fn validate_replay_time(
        &self,
        history: &RecordedHistory,
        time_limit: Duration,
    ) -> Result<(), ScenarioError> {
        let recorded = history.updates.last().map_or(Duration::ZERO, |(offset, _)| *offset);
        let needed = self.client.opens_at.0 + recorded.div_f64(self.system.replay_speed());
        (needed < time_limit)
            .ok_or_else(|| ScenarioError::LongReplay { session: self.name.clone(), needed })
    }

    /// Checks the option `history`, and a session that replays one. `is_supported` is as for a network.
    pub(crate) fn validate_history(
        &self,
        is_supported: bool,
        time_limit: Duration,
    ) -> Result<(), ScenarioError> {
        let unmet =
            |requirement| Err(ScenarioError::History { session: self.name.clone(), requirement });
        if let Some(period) = self.history {
            if !self.is_network() || self.costs.is_none() {
                return unmet("a `network` with `costs`");
            } else if period.0 < time_limit {
                return unmet("a period of at least the `time_limit`");
            }
        }

        let SystemPlan::History { speed, .. } = self.system else { return Ok(()) };
        let has_other_client = self.costs.is_some()
            || self.agents.is_some()
            || self.reuse.is_some()
            || !self.script.is_empty()
            || !self.memory_faults.is_empty()
            || self.client
                != ClientPlan { opens_at: self.client.opens_at, ..ClientPlan::default() };
        if !speed.is_none_or(|speed| (1e-3..=1e9).contains(&speed)) {
            unmet("a `speed` from 0.001 to 1e9")
        } else if has_other_client {
            unmet(
                "a session without `client`, `costs`, `agents`, `reuse`, `script` and `memory_faults`",
            )
        } else if !is_supported {
            unmet(SYNC_REQUIREMENT)
        } else {
            Ok(())
        }
    }

    /// Checks that a session with `reuse` has only the settings that its client follows.
    /// `is_supported` is as for a network.
    pub(crate) fn validate_reuse(&self, is_supported: bool) -> Result<(), ScenarioError> {
        if self.reuse.is_none() {
            return Ok(());
        }
        let has_other_client = self.costs.is_some()
            || self.agents.is_some()
            || !self.script.is_empty()
            || !self.memory_faults.is_empty()
            || self.client != ClientPlan::default();

        let requirement = if SessionName::new(&self.name).is_none() {
            SessionName::EXPECTED
        } else if has_other_client {
            "a session without `client`, `costs`, `agents`, `script` and `memory_faults`"
        } else if !is_supported {
            SYNC_REQUIREMENT
        } else {
            return Ok(());
        };
        Err(ScenarioError::Reuse { session: self.name.clone(), requirement })
    }

    pub(crate) fn validate_costs(&self) -> Result<(), ScenarioError> {
        let Some(costs) = self.costs else { return Ok(()) };
        let invalid = |field, expected, found: String| {
            Err(ScenarioError::Costs { session: self.name.clone(), field, expected, found })
        };

        if !(1..=MAX_UPDATES).contains(&costs.updates) {
            return invalid("updates", "1 to 1,000,000", costs.updates.to_string());
        }
        if costs.costs > MAX_EDITS {
            return invalid("costs", "at most 100,000", costs.costs.to_string());
        }
        if costs.entries > MAX_EDITS {
            return invalid("entries", "at most 100,000", costs.entries.to_string());
        }
        if !costs.magnitude.is_finite() {
            return invalid("magnitude", "a finite number", costs.magnitude.to_string());
        }
        if !(0.0..=MAX_DECADES).contains(&costs.decades) {
            return invalid("decades", "0 to 100", costs.decades.to_string());
        }

        if costs.overwrites() && (costs.unkeyed_every > 0 || !self.memory_faults.is_empty()) {
            let expected = "0 in a session with `unkeyed_every` or `memory_faults`";
            return match costs.replace_every {
                0 => invalid("assign_every", expected, costs.assign_every.to_string()),
                every => invalid("replace_every", expected, every.to_string()),
            };
        }
        if costs.burst == 0 {
            return invalid("burst", "at least 1", costs.burst.to_string());
        }
        Ok(())
    }
}

impl CostsPlan {
    /// Returns whether the plan sets nothing about the contents of its updates but their magnitude.
    fn is_plain(self) -> bool {
        let counts = [self.costs, self.entries, self.hot_rows];
        let periods = [self.stale_every, self.unkeyed_every, self.replace_every, self.assign_every];
        counts == [0; 3] && periods == [0; 4] && self.decades == 0.0 && !self.randomized
    }
}
