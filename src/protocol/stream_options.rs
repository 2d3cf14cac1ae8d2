//! Session and stream options, with their defaults and limits. `options` parses them, and the
//! session applies them.

use std::num::NonZeroU64;
use std::time::Duration;

use weir_solver::advanced::PartialXLimit;

use crate::policy::cost_merge::CostAggregation;
use crate::policy::publish_interval::UpdateEvery;
use crate::policy::verification;
use crate::protocol::feeds::FeedCursor;

/// Options that control a session's lifetime and the frames that it publishes. Build with
/// `..Default::default()`.
#[derive(Debug, Clone, PartialEq)]
pub struct StreamOptions {
    /// Time after opening at which the session, including a live one, ends with reason
    /// `time_budget`. The server's maximum session duration applies in any case.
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
    pub cost_aggregation: CostAggregation,
    /// Whether validators certify the session's solutions. Implies `live`.
    pub swarm_enabled: bool,
    /// Fraction of validators that must confirm a solution for it to be signaled as converged, in
    /// `(0, 1]`. `None` requires a quorum.
    pub swarm_agreement: Option<f64>,
    /// Whether the session verifies itself automatically: all rows of a state that it reports as
    /// solved, and a random sample of rows otherwise.
    pub verification_enabled: bool,
    /// Initial number of iterations between automatic verifications.
    pub verification_interval: NonZeroU64,
}

impl Default for StreamOptions {
    fn default() -> Self {
        Self {
            time_budget: None,
            max_x_partial_entries: PartialXLimit::AtMost(16),
            update_every: UpdateEvery::Auto,
            include_solution: true,
            flush_interval: None,
            linger: None,
            live: false,
            feeds: vec![],
            cost_aggregation: CostAggregation::default(),
            swarm_enabled: false,
            swarm_agreement: None,
            verification_enabled: true,
            verification_interval: verification::DEFAULT_INTERVAL,
        }
    }
}

/// Maximum time budget that a client may request.
pub const MAX_TIME_BUDGET: Duration = Duration::from_secs(3_600);
/// Longest time for which a client may ask the server to buffer frames before writing them
/// (`flush_interval`).
pub const MAX_FLUSH_INTERVAL: Duration = Duration::from_secs(1);
