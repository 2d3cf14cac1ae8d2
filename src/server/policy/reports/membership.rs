//! The agents of one session, and the rules by which one falls silent or expires.
//!
//! Every change is a [`CostReport`] in the session's log, so a replay reproduces the membership.
//!
//! ```text
//!   join or report                 withdrawal            report or join
//!   ──────────────> active ──────> left ───────────────> active
//!                          ──────> expired (silence) ──> active
//!                          ──────> removed ────────────> active, only if an administrator joins it
//! ```
//!
//! An agent without a time to live is marked as *silent* instead. It stays a member and keeps its values,
//! but they count only in a sum.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::reports::rhythm::{self, Rhythm};
use crate::reports::{Action, Author, CostReport, ReportError};
use crate::roster::MAX_ROSTER_SIZE;

/// The highest limit on the active agents of a session that a server can set.
pub const MAX_AGENTS: usize = 4_096;
pub const DEFAULT_MAX_AGENTS: usize = 1_024;
/// Maximum number of agents that a session remembers. Every agent of a roster fits beside the
/// active ones, so a server that requires signatures forgets none.
pub(crate) const MAX_TRACKED_AGENTS: usize = MAX_AGENTS + MAX_ROSTER_SIZE;
pub const MIN_TIME_TO_LIVE: Duration = Duration::from_millis(100);
pub const MAX_TIME_TO_LIVE: Duration = Duration::from_secs(86_400);

/// Whether an agent is a member of a session, or why it no longer is. Only an active agent has
/// values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AgentState {
    Active,
    /// The agent has withdrawn its values.
    Left,
    /// The agent was silent for its time to live.
    Expired,
    /// An administrator has removed the agent. Its reports are rejected.
    Removed,
    /// The agent has not been heard for longer than usual. Its values count only in a sum.
    // Only responses have this state. Nodes store and send `Active`, with a time beside it, because that
    // is all that an earlier version can read.
    Silent,
}

impl AgentState {
    /// The states that a member can have.
    pub const ALL: [Self; 4] = [Self::Active, Self::Left, Self::Expired, Self::Removed];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Left => "left",
            Self::Expired => "expired",
            Self::Removed => "removed",
            Self::Silent => "silent",
        }
    }
}

/// What a session knows about one agent. Times are in microseconds since the Unix epoch, by the
/// clock of the session's owner.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Member {
    pub state: AgentState,
    /// When the agent entered `state`.
    pub since: i64,
    pub last_heard: i64,
    /// Number of accepted reports.
    pub reports: u64,
    /// That of the latest report with values.
    pub confidence: f64,
    /// The latest that the agent has reported, in milliseconds.
    pub network_latency: Option<f64>,
    /// The agent's own, which overrides that of the session.
    pub time_to_live: Option<Duration>,
    pub rhythm: Rhythm,
    /// When the agent was marked as silent, if it is.
    pub silent_since: Option<i64>,
}

impl Member {
    /// Creates an agent that has entered `state` at the time `now`, and has not reported.
    pub fn new(state: AgentState, now: i64) -> Self {
        Self {
            state,
            since: now,
            last_heard: now,
            reports: 0,
            confidence: 1.0,
            network_latency: None,
            time_to_live: None,
            rhythm: Rhythm::default(),
            silent_since: None,
        }
    }

    /// Returns the pause after which the agent expires or falls silent, given the session's time to
    /// live. An agent that has departed or is silent has none.
    fn longest_pause(&self, default: Option<Duration>) -> Option<Duration> {
        let is_heard = self.state == AgentState::Active && self.silent_since.is_none();
        let limit = self.time_to_live.or(default).unwrap_or_else(|| self.rhythm.silence_limit());
        is_heard.then_some(limit)
    }

    /// Returns the time to live that applies, given the session's. A departed agent has none.
    fn running_time_to_live(&self, default: Option<Duration>) -> Option<Duration> {
        self.time_to_live.or(default).filter(|_| self.state == AgentState::Active)
    }

    fn is_valid(&self) -> bool {
        self.state != AgentState::Silent
            && (self.silent_since.is_none() || self.state == AgentState::Active)
            && (0.0..=1.0).contains(&self.confidence)
            && self.network_latency.is_none_or(|latency| latency >= 0.0)
            && self.time_to_live.is_none_or(is_valid_time_to_live)
    }
}

pub fn is_valid_time_to_live(time_to_live: Duration) -> bool {
    (MIN_TIME_TO_LIVE..=MAX_TIME_TO_LIVE).contains(&time_to_live)
}

/// The times at which agents could not get through to a session, in microseconds since the Unix
/// epoch. An interruption gives an agent its whole time to live again if it is long for that agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interruptions {
    /// When an interruption of each length last ended. The key is the binary logarithm of the
    /// length in microseconds.
    ends: BTreeMap<u32, i64>,
}

impl Interruptions {
    /// Starts the record at the time `now`, as if a long outage had just ended.
    pub fn starting_at(now: i64) -> Self {
        Self { ends: BTreeMap::from([(u32::MAX, now)]) }
    }

    /// Records that agents have been kept waiting for `length` until `now`.
    pub fn record(&mut self, length: Duration, now: i64) {
        if let Some(magnitude) = length.as_micros().checked_ilog2() {
            self.ends.insert(magnitude, now);
        }
    }

    /// Returns the end of the latest interruption that counts for `time_to_live`. One of a quarter
    /// of it always does, and one of less than an eighth never.
    fn reachable_since(&self, time_to_live: Duration) -> i64 {
        let shortest = (time_to_live / 4).as_micros().ilog2();
        let ends = self.ends.range(shortest..).map(|(_, end)| *end);
        ends.max().expect("the start of the record counts for every agent")
    }
}

/// The active and the departed agents of a session, by name.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Membership {
    members: BTreeMap<String, Member>,
    /// The number of active members, and that of the silent ones among them.
    active: usize,
    silent: usize,
}

impl FromIterator<(String, Member)> for Membership {
    fn from_iter<T: IntoIterator<Item = (String, Member)>>(members: T) -> Self {
        let members = BTreeMap::from_iter(members);
        let active = members.values().filter(|member| member.state == AgentState::Active).count();
        let silent = members.values().filter(|member| member.silent_since.is_some()).count();
        Self { members, active, silent }
    }
}

impl Membership {
    /// Returns the agents, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &Member)> {
        self.members.iter()
    }

    pub fn state(&self, agent: &str) -> Option<AgentState> {
        self.members.get(agent).map(|member| member.state)
    }

    pub fn is_silent(&self, agent: &str) -> bool {
        self.members.get(agent).is_some_and(|member| member.silent_since.is_some())
    }

    /// Returns the number of members that have not departed, including the silent ones.
    pub fn active(&self) -> usize {
        self.active
    }

    pub fn silent(&self) -> usize {
        self.silent
    }

    pub fn departed(&self) -> usize {
        self.members.len() - self.active
    }

    /// Checks that the state of its agent permits an authenticated `report`. O(log agents).
    ///
    /// # Errors
    /// [`ReportError::NotMember`], [`ReportError::Removed`] or [`ReportError::TooManyAgents`].
    pub fn check(&self, report: &CostReport, max_agents: usize) -> Result<(), ReportError> {
        let member = self.members.get(&report.agent);
        let state = member.map(|member| member.state);
        let agent = || report.agent.clone();

        match report.action {
            // A report that was queued before the expiry has made it void.
            Action::Expire { last_heard } | Action::Silence { last_heard } => {
                let is_silent = member.is_some_and(|member| member.last_heard == last_heard);
                if !is_silent || state != Some(AgentState::Active) {
                    return Err(ReportError::NotMember { agent: agent() });
                }
            }
            Action::Remove if member.is_none() => {
                return Err(ReportError::NotMember { agent: agent() });
            }
            Action::Remove => {}
            Action::Join if report.author == Author::Administrator => {}
            Action::Join | Action::Report if state == Some(AgentState::Removed) => {
                return Err(ReportError::Removed { agent: agent() });
            }
            Action::Join | Action::Report => {}
        }

        let joins = report.next_state() == AgentState::Active && state != Some(AgentState::Active);
        if joins && self.active >= max_agents {
            return Err(ReportError::TooManyAgents { limit: max_agents });
        }
        Ok(())
    }

    /// Applies a report that has passed [`check`](Self::check). O(log agents), or O(agents) if a
    /// departed agent must be forgotten.
    pub fn record(&mut self, report: &CostReport) {
        let now = report.received_at;
        let previous = self.state(&report.agent);
        let next = report.next_state();

        // Anyone can read a public key, so presenting one must not keep a silent agent alive.
        let is_unproven = report.author == Author::Listed && previous == Some(AgentState::Active);
        let departs_without_joining = previous.is_none() && next != AgentState::Active;
        if is_unproven || departs_without_joining {
            return;
        }

        self.active += usize::from(next == AgentState::Active);
        self.active -= usize::from(previous == Some(AgentState::Active));
        let member = self.members.entry(report.agent.clone()).or_insert(Member::new(next, now));
        if member.state != next {
            member.state = next;
            member.since = now;
        }

        let falls_silent = matches!(report.action, Action::Silence { .. });
        self.silent += usize::from(falls_silent);
        self.silent -= usize::from(member.silent_since.is_some());
        member.silent_since = falls_silent.then_some(now);

        match report.action {
            Action::Report | Action::Join => {
                if previous == Some(AgentState::Active) {
                    let pause = u64::try_from(now.saturating_sub(member.last_heard)).unwrap_or(0);
                    member.rhythm = member.rhythm.after(Duration::from_micros(pause));
                }
                member.last_heard = now;
                member.reports = member.reports.saturating_add(u64::from(report.has_values()));
                member.network_latency = report.network_latency.or(member.network_latency);
                // An agent that joins again expects the time to live that the join returns.
                let is_proven_join =
                    report.action == Action::Join && report.author != Author::Listed;
                if is_proven_join || report.time_to_live.is_some() {
                    member.time_to_live = report.time_to_live;
                }
                if report.has_values() {
                    member.confidence = report.confidence;
                }
            }
            Action::Remove | Action::Expire { .. } | Action::Silence { .. } => {}
        }

        if self.members.len() > MAX_TRACKED_AGENTS {
            self.forget_one();
        }
    }

    /// Forgets the agent that departed first. Removed agents go last, because that readmits them.
    fn forget_one(&mut self) {
        let departed = self.iter().filter(|(_, member)| member.state != AgentState::Active);
        let oldest =
            departed.min_by_key(|(_, member)| (member.state == AgentState::Removed, member.since));
        if let Some(name) = oldest.map(|(name, _)| name.clone()) {
            self.members.remove(&name);
        }
    }

    /// Returns the shortest time to live of an active agent, given the session's. O(agents).
    pub fn shortest_time_to_live(&self, default: Option<Duration>) -> Option<Duration> {
        self.members.values().filter_map(|member| member.running_time_to_live(default)).min()
    }

    /// Returns a lower bound on the pause after which an agent lapses, or `None` if none can. `default`
    /// is the time to live of the session. O(agents).
    pub fn shortest_pause(&self, default: Option<Duration>) -> Option<Duration> {
        let bound = |member: &Member| {
            member.longest_pause(default)?;
            Some(member.running_time_to_live(default).unwrap_or(rhythm::MIN_LIMIT))
        };
        self.members.values().filter_map(bound).min()
    }

    /// Returns whether `agent` is silent, or more than halfway to a lapse at the time `now`. `default`
    /// is the time to live of the session.
    pub fn is_overdue(&self, agent: &str, default: Option<Duration>, now: i64) -> bool {
        let Some(member) = self.members.get(agent) else { return false };
        let pause = i128::from(now) - i128::from(member.last_heard);
        let is_long = |limit: Duration| pause > limit.as_micros() as i128 / 2;
        member.silent_since.is_some() || member.longest_pause(default).is_some_and(is_long)
    }

    /// Returns the expiry or the silence of each agent that has paused for too long at the time `now`,
    /// without an interruption. `default` is the time to live of the session. O(agents).
    ///
    /// With more than `crowded` members, silent ones expire as well. Agents that change their names
    /// would otherwise fill the session.
    pub fn lapses(
        &self,
        default: Option<Duration>,
        crowded: usize,
        interruptions: &Interruptions,
        now: i64,
    ) -> impl Iterator<Item = CostReport> {
        let is_crowded = self.active > crowded;
        self.iter().filter_map(move |(agent, member)| {
            let has_lapsed = member.longest_pause(default).is_some_and(|limit| {
                // A time in the future is from the faster clock of an earlier owner.
                let heard = if member.last_heard <= now { member.last_heard } else { i64::MIN };
                let pause = now - heard.max(interruptions.reachable_since(limit));
                i128::from(pause) >= limit.as_micros() as i128
            });
            if !has_lapsed && !(is_crowded && member.silent_since.is_some()) {
                return None;
            }

            let last_heard = member.last_heard;
            let action = if is_crowded || member.running_time_to_live(default).is_some() {
                Action::Expire { last_heard }
            } else {
                Action::Silence { last_heard }
            };
            Some(CostReport {
                author: Author::Session,
                ..CostReport::for_action(agent.clone(), action)
            })
        })
    }

    /// Returns whether valid reports can produce this membership. O(agents).
    pub fn is_valid(&self, max_name_bytes: usize) -> bool {
        self.active <= MAX_AGENTS
            && self.members.len() <= MAX_TRACKED_AGENTS
            && self.iter().all(|(name, member)| {
                (1..=max_name_bytes).contains(&name.len()) && member.is_valid()
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;
    const TIME_TO_LIVE: Option<Duration> = Some(Duration::from_secs(10));

    fn message(agent: &str, action: Action, author: Author, seconds: i64) -> CostReport {
        let received_at = seconds * SECOND;
        CostReport { author, received_at, ..CostReport::for_action(agent.to_owned(), action) }
    }

    fn apply(membership: &mut Membership, report: &CostReport) -> Result<(), ReportError> {
        membership.check(report, MAX_AGENTS)?;
        membership.record(report);
        Ok(())
    }

    fn expiries(membership: &Membership, start: i64, end: i64) -> Vec<CostReport> {
        let interruptions = Interruptions::starting_at(start * SECOND);
        membership.lapses(TIME_TO_LIVE, MAX_AGENTS, &interruptions, end * SECOND).collect()
    }

    #[test]
    fn silence_counts_only_while_the_session_is_reachable() {
        let mut membership = Membership::default();
        membership.record(&message("a", Action::Join, Author::Unsigned, 5));

        assert_eq!(expiries(&membership, 0, 14).len(), 0);
        assert_eq!(expiries(&membership, 0, 15).len(), 1);
        assert_eq!(expiries(&membership, 100, 109).len(), 0);
        assert_eq!(expiries(&membership, 100, 110).len(), 1);
    }

    #[test]
    fn interruption_counts_only_for_the_agents_for_which_it_is_long() {
        let mut membership = Membership::default();
        let join = |agent| message(agent, Action::Join, Author::Unsigned, 0);
        membership.record(&join("patient"));
        membership
            .record(&CostReport { time_to_live: Some(Duration::from_secs(1)), ..join("hasty") });
        let mut interruptions = Interruptions::starting_at(0);

        interruptions.record(Duration::from_millis(250), 10 * SECOND);

        let expiries = membership.lapses(TIME_TO_LIVE, MAX_AGENTS, &interruptions, 10 * SECOND);
        assert_eq!(Vec::from_iter(expiries.map(|expiry| expiry.agent)), ["patient"]);
    }

    #[test]
    fn agent_expires_although_an_earlier_owner_had_a_faster_clock() {
        let mut membership = Membership::default();
        membership.record(&message("a", Action::Join, Author::Unsigned, 3_600));

        assert_eq!(expiries(&membership, 0, 10).len(), 1);
    }

    #[test]
    fn report_that_precedes_an_expiry_makes_it_void() {
        let mut membership = Membership::default();
        membership.record(&message("a", Action::Join, Author::Unsigned, 0));
        let expiry = expiries(&membership, 0, 10).remove(0);

        membership.record(&message("a", Action::Report, Author::Unsigned, 10));

        assert!(apply(&mut membership, &expiry).is_err());
        assert_eq!(membership.state("a"), Some(AgentState::Active));
    }

    #[test]
    fn public_key_alone_does_not_keep_an_agent_alive() {
        let mut membership = Membership::default();
        for seconds in [0, 9] {
            apply(&mut membership, &message("a", Action::Join, Author::Listed, seconds)).unwrap();
        }

        assert_eq!(expiries(&membership, 0, 10).len(), 1);
    }

    #[test]
    fn flood_of_names_is_bounded_and_readmits_no_removed_agent() {
        let mut membership = Membership::default();
        membership.record(&message("faulty", Action::Join, Author::Unsigned, 0));
        membership.record(&message("faulty", Action::Remove, Author::Administrator, 0));

        for number in 0..MAX_TRACKED_AGENTS + 10 {
            let join = message(&number.to_string(), Action::Join, Author::Unsigned, 1);
            let leave = CostReport { action: Action::Report, withdraws: true, ..join.clone() };
            apply(&mut membership, &join).unwrap();
            apply(&mut membership, &leave).unwrap();
        }

        assert_eq!((membership.active(), membership.departed()), (0, MAX_TRACKED_AGENTS));
        assert_eq!(membership.state("faulty"), Some(AgentState::Removed));
    }
}
