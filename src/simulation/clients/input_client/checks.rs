//! The checks of a session with inputs. The constants repeat the manual, and not the server's code.

use std::time::Duration;

use weir_policy::invariants::Invariant;
use weir_policy::reports::membership::AgentState;
use weir_protocol::status::SessionStatus;
use weir_runtime::moment::Moment;

use super::requests::{SessionLost, SessionView};
use super::sender::Sender;
use super::{InputClient, InputSession};
use crate::checks::input_model::{Channel, INPUTS, InputValues, with_inputs};
use crate::clients::network_client::checks::{Expectation, check_outputs};

/// An agent is silent after this many of its longest pauses, but not before [`MIN_SILENCE`].
const PAUSES_PER_SILENCE: u32 = 3;
const MIN_SILENCE: Duration = Duration::from_secs(10);
/// The factor by which a silence or an expiry may seem early or late. The session ignores short outages,
/// checks periodically, and starts to count again at a takeover that follows a fault.
const TIMING_MARGIN: u32 = 2;

/// How many of the agents vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turnout {
    /// All are active, and have a value for each input.
    Full,
    Partial,
    /// Fewer than half are active.
    NoQuorum,
}

impl InputSession<'_> {
    /// Compares the session with the model. No readings may be in flight.
    pub(super) async fn check(&mut self) -> Result<(), SessionLost> {
        let view = self.view().await?;
        let Some(values) = input_values(&view) else {
            let detail = "the system lacks a declared input".to_owned();
            self.client.record(Invariant::InputsHaveNewestValues, Some(detail));
            return Ok(());
        };

        self.check_lapses(&view.status);
        let turnout = self.turnout(&view.status);
        self.check_newest(Channel::Bridges, &values);
        if turnout == Turnout::Full {
            self.check_newest(Channel::Agents, &values);
            self.model.record_full_vote();
        }
        if self.model.has_had_full_vote() {
            self.check_masking(&values);
            self.check_doubts(&view, turnout);
        }

        let table = with_inputs(&self.client.table, &values);
        let expected = Expectation { is_solved: view.outputs.converged, dead_band: 0.0 };
        let comparison = check_outputs(&table, &view.outputs.values, expected);
        self.client.record(Invariant::OutputsAreCorrect, comparison.err());
        Ok(())
    }

    fn turnout(&self, status: &SessionStatus) -> Turnout {
        let agents = usize::from(self.client.plan.agents());
        let active = status.agents.iter().filter(|agent| agent.state == AgentState::Active);
        let complete =
            active.clone().filter(|agent| agent.entries == Channel::Agents.inputs().count());

        if complete.count() == agents {
            Turnout::Full
        } else if 2 * active.count() >= agents {
            Turnout::Partial
        } else {
            Turnout::NoQuorum
        }
    }

    /// Checks that each input of `channel` is the aggregate of the newest values.
    fn check_newest(&self, channel: Channel, values: &InputValues) {
        let failure = channel.inputs().find_map(|input| {
            let name = input.name;
            let found = values[name];
            let expected = self.model.expected(input);
            (found != expected).then(|| {
                format!("`{name}` is {found:.4}, but its newest values give {expected:.4}")
            })
        });
        self.client.record(Invariant::InputsHaveNewestValues, failure);
    }

    fn check_masking(&self, values: &InputValues) {
        let failure = Channel::Agents.inputs().find_map(|input| {
            let name = input.name;
            let found = values[name];
            let (min, max) = self.model.honest_range(input)?;
            (!(min..=max).contains(&found)).then(|| {
                format!(
                    "`{name}` is {found:.4}, but the true reports range from {min:.4} to {max:.4}"
                )
            })
        });
        self.client.record(Invariant::FalseReportsAreMasked, failure);
    }

    /// Checks `doubtful_inputs`. With a partial turnout, it depends on how far the agents disagree.
    fn check_doubts(&self, view: &SessionView, turnout: Turnout) {
        let (expected, voters) = match turnout {
            Turnout::Full => (0, "all"),
            Turnout::Partial => return,
            Turnout::NoQuorum => (Channel::Agents.inputs().count(), "fewer than half of the"),
        };
        let counts = [view.status.doubtful_inputs, view.outputs.doubtful_inputs];
        let failure = counts.into_iter().find(|found| *found != expected).map(|found| {
            format!("{voters} agents are active, but {found} inputs are doubtful, not {expected}")
        });
        self.client.record(Invariant::DoubtfulInputsAreCounted, failure);
    }

    /// Checks that each agent is active unless it has paused for long while the server was up.
    fn check_lapses(&mut self, status: &SessionStatus) {
        let now = self.now();
        let shortest = self.client.plan.time_to_live().unwrap_or(MIN_SILENCE) / TIMING_MARGIN;
        for sender in &mut self.senders {
            let (Channel::Agents, Some(heard)) = (sender.origin.channel(), sender.heard_after)
            else {
                continue;
            };
            let listed = status.agents.iter().find(|agent| agent.node_id == sender.name);
            let state = listed.map(|agent| agent.state);
            sender.has_lapsed = state == Some(self.client.lapsed_state());

            let pause = now.since(heard);
            let is_plausible =
                state == Some(AgentState::Active) || (sender.has_lapsed && pause >= shortest);
            let failure = (!is_plausible).then(|| {
                let state = state.map_or("not listed", AgentState::as_str);
                format!("{} is {state} after a pause of {pause:.1?} without outages", sender.name)
            });
            self.client.record(self.client.lapse_invariant(), failure);
        }
    }

    /// Checks that the agents that have stopped at `failed_at` lapse in time. Returns `false` while
    /// that is undecided.
    pub(super) fn check_failures_noticed(&self, failed_at: Moment) -> bool {
        let client = self.client;
        let waited = client.machines.healthy_time_since(failed_at);
        let unnoticed =
            self.senders.iter().filter(|sender| !sender.is_running && !sender.has_lapsed);
        let Some(last) = unnoticed.max_by_key(|sender| sender.longest_pause) else {
            client.record(client.lapse_invariant(), None);
            return true;
        };
        if waited <= TIMING_MARGIN * client.pause_limit(last) {
            return false;
        }

        // If the clocks of two owners differ, an agent's longest pause includes the difference.
        if client.plan.time_to_live.is_some() || !client.has_clock_faults {
            let detail = format!("{} is still active {waited:.1?} after it has failed", last.name);
            client.record(client.lapse_invariant(), Some(detail));
        }
        true
    }
}

impl InputClient {
    /// Returns an upper bound on the pause after which `agent` lapses.
    fn pause_limit(&self, agent: &Sender) -> Duration {
        let by_rhythm = (PAUSES_PER_SILENCE * agent.longest_pause).max(MIN_SILENCE);
        self.plan.time_to_live().unwrap_or(by_rhythm)
    }

    /// Returns the state of an agent that has paused for too long.
    fn lapsed_state(&self) -> AgentState {
        self.plan.time_to_live.map_or(AgentState::Silent, |_| AgentState::Expired)
    }

    fn lapse_invariant(&self) -> Invariant {
        match self.plan.time_to_live {
            Some(_) => Invariant::OnlySilentAgentsExpire,
            None => Invariant::OnlyDeadAgentsFallSilent,
        }
    }
}

/// Returns the values of all inputs, or `None` if the session lacks one.
fn input_values(view: &SessionView) -> Option<InputValues> {
    let network = view.system.network.as_ref()?;
    INPUTS.iter().map(|input| Some((input.name, network.input(input.name).ok()?))).collect()
}
