//! The `inputs` section of a scenario's session. The `input_client` module runs it.

use std::ops::RangeInclusive;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::reports::membership::is_valid_time_to_live;

use crate::scenario::duration::ScenarioDuration;
use crate::scenario::serde_defaults::is_default;

/// The maximum number of agents, and that of bridges.
const MAX_SENDERS: u8 = 32;
/// The session knows the rhythm of an agent from its fourth report on.
const ROUNDS: RangeInclusive<u16> = 4..=10_000;
/// Agents must be able to fall silent and return well within the ten minutes for which an input
/// remembers them.
const EVERY: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(3);
const ROUNDS_PER_TIME_TO_LIVE: u32 = 4;

/// Scenario settings for the senders of a network's inputs. Agents report one load and one breaker, which
/// the session aggregates by its default rule. Bridges set another load and another breaker. In each
/// round, every sender splits its timestamped readings by input, delays some by up to three rounds,
/// repeats some, and sends those that are due in random order.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InputsPlan {
    /// Number of agents that report values close to the true ones.
    pub honest: u8,
    /// Number of agents that collude on false values. They must be fewer than the honest ones, and the
    /// total must be odd.
    #[serde(default, skip_serializing_if = "is_default")]
    pub byzantine: u8,
    /// Number of redundant bridges, which all send the same readings as updates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bridges: u8,
    /// Number of rounds in which all agents report; at least 4.
    pub rounds: u16,
    /// Time from the end of one round until the next; 50 ms to 3 s.
    pub every: ScenarioDuration,
    /// Whether some or all of the honest agents fail after those rounds. The others go on. Once the
    /// failed ones are silent or have expired, they return one per round, with their backlog.
    #[serde(default, skip_serializing_if = "is_default")]
    pub agents_fail: bool,
    /// The session's `agent_time_to_live_ms`; at least four times `every`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_to_live: Option<ScenarioDuration>,
    /// Whether the session is opened without inputs, and gets them from its first update.
    #[serde(default, skip_serializing_if = "is_default")]
    pub declared_later: bool,
}

impl InputsPlan {
    /// Describes, for an error message, the first requirement that the section does not meet.
    pub(crate) fn unmet_requirement(&self) -> Option<&'static str> {
        let exceeds_rounds = |time: Duration| {
            is_valid_time_to_live(time) && time / ROUNDS_PER_TIME_TO_LIVE >= self.every.0
        };
        if self.byzantine >= self.honest {
            Some("more `honest` than `byzantine` agents")
        } else if self.agents() > MAX_SENDERS || self.bridges > MAX_SENDERS {
            Some("at most 32 agents and 32 `bridges`")
        } else if self.agents().is_multiple_of(2) {
            Some("an odd number of agents, so that the vote on a breaker has no tie")
        } else if !ROUNDS.contains(&self.rounds) {
            Some("4 to 10,000 `rounds`")
        } else if !EVERY.contains(&self.every.0) {
            Some("`every` to be between 50 ms and 3 s")
        } else if !self.time_to_live().is_none_or(exceeds_rounds) {
            Some("`time_to_live` to be between four times `every` and one day")
        } else {
            None
        }
    }

    /// Returns the number of agents.
    pub(crate) fn agents(&self) -> u8 {
        self.honest.saturating_add(self.byzantine)
    }

    pub(crate) fn time_to_live(&self) -> Option<Duration> {
        self.time_to_live.map(|time_to_live| time_to_live.0)
    }
}
