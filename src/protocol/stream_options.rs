//! What a listener may ask of its stream: how often, how much of `x`, how long. Owns the defaults and
//! the ranges; reading them from a request is `solve`'s and the query string's, acting on them is the
//! session's.

use std::num::NonZeroU64;
use std::time::Duration;

use weir_solver::advanced::PartialXLimit;

use crate::policy::cost_merge::CostAggregation;
use crate::policy::publish_interval::UpdateEvery;
use crate::policy::verification;
use crate::protocol::feeds::FeedCursor;

/// How a session is announced to one listener. Build with `..Default::default()`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamOptions {
    /// The solve ends with `time_budget` when it has run this long; `None` leaves it to
    /// `max_iterations`.
    pub time_budget: Option<Duration>,
    pub max_x_partial_entries: PartialXLimit,
    pub update_every: UpdateEvery,
    /// Whether the whole of `x` is sent before the end.
    pub include_solution: bool,
    /// Gathers frames this long before a write, trading latency for CPU; `None` writes at once.
    pub flush_interval: Option<Duration>,
    /// How long a session that was opened by its listener goes on when nobody listens any more; `None` ends
    /// it then.
    pub linger: Option<Duration>,
    /// Whether the session stays when its solve is done, to take changes of costs.
    pub live: bool,
    /// The feeds that a live session follows, and how far it has read each.
    pub feeds: Vec<FeedCursor>,
    /// How the reports of agents are merged.
    pub cost_aggregation: CostAggregation,
    /// Whether validators certify its solved states. Only a live session has it.
    pub swarm_enabled: bool,
    /// Whether the session checks its states unasked: the one that it calls solved in full, others by rows
    /// that are drawn.
    pub verification_enabled: bool,
    /// Iterations between such checks, to begin with.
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
            verification_enabled: true,
            verification_interval: verification::DEFAULT_INTERVAL,
        }
    }
}

/// Longest time budget a client may ask for: the longest session there is (plan 1.4).
pub const MAX_TIME_BUDGET: Duration = Duration::from_secs(3_600);
/// Longest time for which frames may be gathered.
pub const MAX_FLUSH_INTERVAL: Duration = Duration::from_secs(1);
