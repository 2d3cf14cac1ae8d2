//! Session and stream options, with their defaults and limits. `options` parses them, and the
//! session applies them.

use std::num::NonZeroU64;
use std::time::Duration;

use weir_policy::cost_merge::CostAggregation;
use weir_policy::formats::Feature;
use weir_policy::history::Retention;
use weir_policy::ids::SessionName;
use weir_policy::publish_interval::UpdateEvery;
use weir_policy::reports::VotingRules;
use weir_solver::advanced::PartialXLimit;

use crate::alarms::AlarmRules;
use crate::feeds::FeedCursor;
use crate::json::{FieldError, FieldErrors};
use crate::problem::{Problem, ProblemKind};
use crate::stream::follow::Follow;

/// Options that control a session's lifetime and the frames that it publishes. Build with
/// `..Default::default()`.
#[derive(Debug, Clone, PartialEq)]
pub struct StreamOptions {
    /// The `session_id` that the client chose.
    pub name: Option<SessionName>,
    /// The option `persistent`, as the client sent it. Implies `live`. A name has the same effect,
    /// so use [`is_persistent`](Self::is_persistent).
    pub persistent: bool,
    /// Digest of the request that created a named session, by which a retry is recognized. The node
    /// sets it.
    pub request_digest: u128,
    /// The part of `x` that the subscriber that opens the session receives, if the client chose.
    pub follow: Option<Follow>,
    /// Time after opening at which the session, including a live one, ends with reason
    /// `time_budget`. A one-time solve also has the server's maximum session duration.
    pub time_budget: Option<Duration>,
    pub max_x_partial_entries: PartialXLimit,
    pub update_every: UpdateEvery,
    /// Whether to send the complete `x` before the stream ends.
    pub include_solution: bool,
    /// Time for which frames are buffered before a write, trading latency for CPU time. `None`
    /// writes immediately.
    pub flush_interval: Option<Duration>,
    /// Time for which a session that was opened by a streaming request keeps running after its last
    /// subscriber disconnects. `None` ends it immediately.
    pub linger: Option<Duration>,
    /// Whether the session stays open after the initial solve to accept updates.
    pub live: bool,
    /// The feeds that a live session follows, with its position in each.
    pub feeds: Vec<FeedCursor>,
    /// How a session merges the values that several agents report for the same entry of `b`.
    /// `None` selects the default. A stored session has the rule that it was created with.
    pub cost_aggregation: Option<CostAggregation>,
    /// Time of silence after which an agent expires, unless it has its own. `None` means never.
    pub agent_time_to_live: Option<Duration>,
    /// The quorum of the inputs that have none of their own.
    pub min_reporters: Option<u16>,
    pub alarms: AlarmRules,
    /// `None` if the session has never had a history.
    pub history: Option<Retention>,
    /// Whether validators certify the session's solutions. Implies `live`.
    pub swarm_enabled: bool,
    /// Fraction of validators that must confirm a solution for it to be signaled as converged, in
    /// `(0, 1]`. `None` requires a quorum.
    pub swarm_agreement: Option<f64>,
    /// Whether the session verifies itself automatically: all rows of a state that it reports as
    /// solved, and a random sample of rows otherwise.
    pub verification_enabled: bool,
    /// Initial number of iterations between automatic verifications. `None` selects the default,
    /// which yields to a time budget.
    pub verification_interval: Option<NonZeroU64>,
}

impl Default for StreamOptions {
    fn default() -> Self {
        Self {
            name: None,
            persistent: false,
            request_digest: 0,
            follow: None,
            time_budget: None,
            max_x_partial_entries: PartialXLimit::AtMost(16),
            update_every: UpdateEvery::Auto,
            include_solution: true,
            flush_interval: None,
            linger: None,
            live: false,
            feeds: vec![],
            cost_aggregation: None,
            agent_time_to_live: None,
            min_reporters: None,
            alarms: AlarmRules::default(),
            history: None,
            swarm_enabled: false,
            swarm_agreement: None,
            verification_enabled: true,
            verification_interval: None,
        }
    }
}

impl StreamOptions {
    pub fn aggregation(&self) -> CostAggregation {
        self.cost_aggregation.unwrap_or_default()
    }

    pub fn voting_rules(&self) -> VotingRules {
        VotingRules {
            aggregation: self.aggregation(),
            time_to_live: self.agent_time_to_live,
            min_reporters: self.min_reporters,
        }
    }

    /// Returns the newest feature that these options need, if any.
    pub fn feature(&self) -> Option<Feature> {
        let of_alarms = (self.alarms != AlarmRules::default()).then_some(Feature::Alarms);
        self.history
            .map(|_| Feature::History)
            .or(of_alarms)
            .or(self.min_reporters.map(|_| Feature::Inputs))
    }

    pub fn has_history(&self) -> bool {
        self.history.is_some_and(Retention::is_on)
    }

    /// Returns the part of `x` that the subscriber that sent these options receives.
    pub fn follow(&self) -> Follow {
        Follow::from_options(self.follow.clone(), self.include_solution)
    }

    /// Returns whether the session lasts until it is deleted, or has used up its `time_budget`. It
    /// then ends neither when it is idle, nor with the stream that opened it.
    ///
    /// That holds for a live session with a name, unless its creator has asked for an end with
    /// `linger`. It is derived instead of stored, because the request's digest covers the options.
    pub fn is_persistent(&self) -> bool {
        self.persistent || (self.live && self.name.is_some() && self.linger.is_none())
    }

    /// Returns whether a feed has had a gap since the system was created or last replaced.
    pub fn has_missed_feed_updates(&self) -> bool {
        self.feeds.iter().any(|cursor| cursor.gaps > 0)
    }

    /// Checks the options against each other, and against the number of `unknowns`.
    ///
    /// # Errors
    /// Returns a problem that lists the conflicting options.
    pub fn check(&self, unknowns: usize) -> Result<(), Problem> {
        let mut errors = FieldErrors::default();
        let mut push = |option: &str, expected: String, found: String| {
            errors.push(FieldError { pointer: format!("/options/{option}"), expected, found });
        };
        for (option, limit) in [("time_budget_ms", self.time_budget), ("linger_ms", self.linger)] {
            if let Some(limit) = limit.filter(|_| self.persistent) {
                let expected =
                    "no value, because a persistent session ends only when it is deleted";
                push(option, expected.to_owned(), limit.as_millis().to_string());
            }
        }
        if let Some(index) = self.follow().last_index().filter(|index| *index >= unknowns) {
            let expected = format!("indices below {unknowns}, the number of unknowns");
            push("follow", expected, index.to_string());
        }
        if errors.is_empty() {
            Ok(())
        } else {
            Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &errors))
        }
    }
}

/// Maximum time budget that a client may request.
pub(crate) const MAX_TIME_BUDGET: Duration = Duration::from_secs(3_600);
/// Longest time for which a client may ask the server to buffer frames before writing them
/// (`flush_interval`).
pub(crate) const MAX_FLUSH_INTERVAL: Duration = Duration::from_secs(1);
