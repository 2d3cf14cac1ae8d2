//! The check that marks agents as silent, or lets them expire.
//!
//! While it has an active agent, the session checks periodically whether agents get through to
//! it, and records the interruptions. A silence or an expiry is queued like any other update.

use std::time::Duration;

use tokio::sync::oneshot;
use weir_policy::cost_merge::CostAggregation;
use weir_policy::reports::membership::Interruptions;
use weir_protocol::status::{MembershipStatus, whole_milliseconds};
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::measurement::Measurement;
use weir_runtime::moment::Moment;

use crate::effect::{Effect, Reachability, Timer};
use crate::solve::{AgentRules, QuantumReport, Report, SourcedUpdate};
use crate::state::State;
use crate::state::lifecycle::Lifecycle;

/// Number of checks within the shortest time to live. An agent expires at most one period late.
const CHECKS_PER_TIME_TO_LIVE: u32 = 8;

/// The periodic check for silent agents.
#[derive(Debug)]
pub(crate) struct ExpiryCheck {
    period: Duration,
    due_at: Moment,
    interruptions: Interruptions,
    /// The time of the latest check, if the agents have not been examined since. That must wait
    /// while a worker holds the solve.
    pending: Option<Timestamp>,
}

impl State {
    pub(super) fn agent_rules(&self) -> AgentRules {
        AgentRules {
            voting: self.stream.voting_rules(),
            max_agents: self.limits.max_agents,
            now: self.wall_time(),
            node_time: self.clock.node_time(self.now),
        }
    }

    pub(super) fn membership_status(&self) -> Option<MembershipStatus> {
        let status = MembershipStatus {
            active: self.summary.active_agents,
            silent: self.summary.silent_agents,
            departed: self.summary.departed_agents,
            cost_aggregation: self.stream.aggregation(),
            agent_time_to_live_ms: self.stream.agent_time_to_live.map(whole_milliseconds),
        };
        (status.active + status.silent + status.departed > 0).then_some(status)
    }

    /// Returns whether an active agent has a time to live. O(agents).
    pub(super) fn can_agents_expire(&self) -> bool {
        let Lifecycle::Local(solve) = &self.lifecycle else { return self.expiry_check.is_some() };
        solve.members().shortest_time_to_live(self.stream.agent_time_to_live).is_some()
    }

    /// Counts the reports and the changes of membership in a quantum.
    pub(super) fn measure_agents(&mut self, quantum: &QuantumReport) {
        if quantum.agent_reports > 0 {
            self.measure(Measurement::AgentReports(quantum.agent_reports));
        }
        for report in &quantum.reports {
            if let Report::Agent(change) = report {
                self.measure(Measurement::AgentChanged(change.state));
            }
        }
    }

    /// Starts, stops or retimes the check after the agents have changed. O(agents).
    pub(super) fn schedule_expiry_check(&mut self) {
        let Lifecycle::Local(solve) = &self.lifecycle else { return };
        let shortest = solve.members().shortest_pause(self.stream.agent_time_to_live);
        let period = shortest.map(|shortest| shortest / CHECKS_PER_TIME_TO_LIVE);
        if period == self.expiry_check.as_ref().map(|check| check.period) {
            return;
        }
        let Some(period) = period else {
            self.expiry_check = None;
            return self.effects.push(Effect::CancelTimer(Timer::AgentExpiry));
        };

        let now = self.wall_time().unix_microseconds;
        let due_at = self.now.after(period);
        let check = self.expiry_check.get_or_insert_with(|| ExpiryCheck {
            period,
            due_at,
            interruptions: Interruptions::starting_at(now),
            pending: None,
        });
        check.period = period;
        // Agents that come and go must not postpone the check.
        check.due_at = check.due_at.min(due_at);
        self.effects.push(Effect::SetTimer(Timer::AgentExpiry, check.due_at.since(self.now)));
    }

    pub(super) fn on_expiry_check(&mut self, node: Reachability) {
        let now = self.wall_time();
        let is_running = self.is_running();
        let Some(check) = self.expiry_check.as_mut().filter(|_| is_running) else { return };

        let pause = self.now.since(check.due_at);
        let interruption = match node {
            // An agent that waits for an acknowledgement sends nothing meanwhile.
            Reachability::Reachable => pause.max(self.log.acknowledgement_delay(self.now)),
            Reachability::Unreachable => Duration::MAX,
        };
        check.interruptions.record(interruption, now.unix_microseconds);

        check.pending = Some(now);
        check.due_at = self.now.after(check.period);
        self.effects.push(Effect::SetTimer(Timer::AgentExpiry, check.period));

        if self.queue_expiries() {
            self.request_quantum();
        }
    }

    /// Queues the expiries of a pending check, if the session holds the solve. Returns whether
    /// there are any.
    pub(super) fn queue_expiries(&mut self) -> bool {
        let Lifecycle::Local(solve) = &self.lifecycle else { return false };
        let Some(check) = &mut self.expiry_check else { return false };
        let Some(checked_at) = check.pending.take() else { return false };

        let time_to_live = self.stream.agent_time_to_live;
        // A sum would lose the parts of agents that expire to make room.
        let is_sum = self.stream.aggregation() == CostAggregation::Sum;
        let crowded = if is_sum { usize::MAX } else { self.limits.max_agents * 3 / 4 };
        let expiries = solve.members().lapses(
            time_to_live,
            crowded,
            &check.interruptions,
            checked_at.unix_microseconds,
        );
        let updates = Vec::from_iter(expiries.map(SourcedUpdate::from_report));
        if updates.is_empty() {
            return false;
        }

        // The verdicts are not needed: if an expiry is rejected, the next check repeats it.
        let (reply_to, _) = oneshot::channel();
        self.log.enqueue(updates, reply_to, self.now, &mut self.effects)
    }
}
