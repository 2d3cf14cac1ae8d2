//! Solver and stream options, from the JSON field `options`, a multipart part, or the query string.

use std::num::NonZeroU64;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::cost_merge::CostAggregation;
use weir_policy::history::{DEFAULT_HISTORY_BYTES, MAX_HISTORY_BYTES, MIN_HISTORY_BYTES};
use weir_policy::ids::{FeedName, FeedPosition, SessionName};
use weir_policy::publish_interval::UpdateEvery;
use weir_policy::reports::membership::MAX_AGENTS;
use weir_solver::advanced::PartialXLimit;
use weir_solver::{MethodName, PreconditionerName, Sweep};

use crate::agents::TimeToLive;
use crate::alarms::{CheckedVersions, MAX_ALARM_DELAY};
use crate::feeds::{FeedCursor, MAX_FEEDS_PER_SESSION};
use crate::live_options::{LiveOptions, OptionChanges};
use crate::parse::{Findings, Json, Query};
use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemKind};
use crate::retention::HistoryPeriod;
use crate::stream::follow::{Follow, FollowField};
use crate::stream::options::{MAX_FLUSH_INTERVAL, MAX_TIME_BUDGET, StreamOptions};

/// How to solve a system and what to stream.
#[derive(Debug, Default, Deserialize, JsonSchema)]
pub struct Options {
    /// A name for the session, unique within the tenant: a UUID, or up to 64 letters, digits, `_`,
    /// `-` or `.`. Repeating the request returns the existing session. A live session with a name
    /// is persistent, unless it has `linger_ms`. By default, the server assigns an ID.
    pub session_id: Option<SessionName>,
    /// Whether the session lasts until it is deleted, even if it has no name. Implies `live`.
    #[schemars(extend("default" = defaults().stream.persistent))]
    pub persistent: Option<bool>,
    /// Which entries of `x` the stream contains. `all` sends every entry, and a list of indices sends
    /// those entries; either is exact once `x` is settled. `largest` sends only the largest changes,
    /// and `progress` sends no entries. The default is `all`. It becomes `largest` if
    /// `max_x_partial_entries` is a number, or if `include_solution` is false.
    pub follow: Option<FollowField>,
    pub method: Option<MethodName>,
    /// The preconditioner, chosen automatically by default. `ilu` is ILU(0), or IC(0) with `cg`.
    /// `amg` is algebraic multigrid, for heat, network and diffusion problems.
    pub preconditioner: Option<PreconditionerName>,
    pub sweep: Option<Sweep>,
    /// Relative residual tolerance. The solve has converged when `‖b − A x‖₂ ≤ tolerance · ‖b‖₂`
    /// and each row's residual is also small relative to that row's own scale, or when rounding
    /// errors prevent a smaller residual.
    #[schemars(extend("exclusiveMinimum" = 0, "exclusiveMaximum" = 1))]
    #[schemars(extend("default" = defaults().solve.tolerance))]
    pub tolerance: Option<f64>,
    /// A second tolerance for live sessions, so that small updates are not lost below `tolerance`.
    /// Each row that an update reaches is solved until its residual is at most this fraction of the
    /// update's mean size, or as small as rounding errors allow. 0 disables this criterion: updates
    /// are then cheaper, but those below `tolerance` do not change `x`.
    #[schemars(range(min = 0), extend("exclusiveMaximum" = 1))]
    #[schemars(extend("default" = defaults().solve.update_tolerance))]
    pub update_tolerance: Option<f64>,
    /// Maximum total number of iterations, over all methods used.
    #[schemars(range(min = 1), extend("default" = defaults().solve.max_iterations))]
    pub max_iterations: Option<u64>,
    /// Number of consecutive iterations for which an iterative method must meet `tolerance`, at
    /// most `max_iterations`. It does not apply to a direct solve, which `hybrid` may choose, or to
    /// a local relaxation. A solve ends earlier if its residual is exactly zero.
    #[schemars(range(min = 1), extend("default" = defaults().solve.consecutive_iterations))]
    pub consecutive_iterations: Option<u64>,
    /// The damping factor of `jacobi` or `gauss_seidel`.
    #[schemars(extend("exclusiveMinimum" = 0, "exclusiveMaximum" = 2))]
    #[schemars(extend("default" = defaults().solve.damping))]
    pub damping: Option<f64>,
    /// The restart length of `gmres`.
    #[schemars(range(min = 1, max = 1_000), extend("default" = defaults().solve.restart))]
    pub restart: Option<u32>,
    /// Whether a solve that drifts, stagnates or diverges may be corrected, with another method if
    /// necessary.
    #[schemars(extend("default" = defaults().solve.auto_correction))]
    pub auto_correction: Option<bool>,
    /// Memory limit for a method's factors, basis and vectors, in bytes. A method that would need
    /// more is rejected. By default, only the server's own limit applies.
    #[schemars(range(min = 1))]
    pub max_memory_bytes: Option<u64>,
    /// Time limit for the whole session, including a live one, in milliseconds. It is checked
    /// between solver steps.
    #[schemars(range(min = 1, max = MAX_TIME_BUDGET.as_millis() as u64))]
    pub time_budget_ms: Option<u64>,
    /// Maximum number of entries of `x` in a truncated `iteration_update` frame; 16 by default.
    /// Frames are truncated during a solve from scratch, and for subscribers that follow the
    /// `largest` changes. With `all`, none is.
    pub max_x_partial_entries: Option<EntryLimit>,
    /// Number of iterations between `iteration_update` frames. `auto` sends them as often as the
    /// residual can be computed at little extra cost.
    pub update_every: Option<UpdateInterval>,
    /// Whether a subscriber that follows the `largest` changes also receives the `solution` and
    /// `snapshot` frames, which hold all of `x`.
    #[schemars(extend("default" = defaults().stream.include_solution))]
    pub include_solution: Option<bool>,
    pub flush_interval_ms: Option<FlushInterval>,
    /// Names of the feeds (logs of updates that several sessions share) whose updates the session
    /// applies. Implies `live`.
    #[schemars(length(max = MAX_FEEDS_PER_SESSION))]
    pub feeds: Option<Vec<FeedName>>,
    /// Time for which a session that was opened by a streaming request waits for its subscriber to
    /// reconnect, in milliseconds. With it, a named session ends like an unnamed one.
    #[schemars(range(min = 1, max = MAX_TIME_BUDGET.as_millis() as u64))]
    pub linger_ms: Option<u64>,
    /// How a live session merges the values that agents report for an entry of `b`.
    #[schemars(extend("default" = defaults().stream.aggregation().as_str()))]
    pub cost_aggregation: Option<CostAggregation>,
    /// Time of silence after which an agent expires and its values are withdrawn, in milliseconds.
    /// An agent can set its own. By default, agents do not expire, but are marked as `silent`.
    pub agent_time_to_live_ms: Option<TimeToLive>,
    /// How many active agents must report an input or an entry of `b` before it follows them. An input
    /// can set its own. By default, a median or a trimmed mean needs half of the agents that it last had.
    #[schemars(range(min = 1, max = MAX_AGENTS))]
    pub min_reporters: Option<u32>,
    /// Which versions a live session with limits checks for alarms.
    #[schemars(extend("default" = defaults().stream.alarms.versions))]
    pub alarm_versions: Option<CheckedVersions>,
    /// How far a violated output must be inside its limits before an alarm reports it as within them,
    /// in its own units.
    #[schemars(range(min = 0), extend("default" = 0))]
    pub alarm_dead_band: Option<f64>,
    /// How long the new state of an output must last before it becomes an alarm, in milliseconds.
    #[schemars(range(max = MAX_ALARM_DELAY.as_millis() as u64), extend("default" = 0))]
    pub alarm_delay_ms: Option<u64>,
    /// How long the session retains its log, for reads of past states. Implies `live`, and needs a store.
    pub history: Option<HistoryPeriod>,
    /// The limit on the size of the history. The whole of it counts toward the limits on stored bytes.
    #[schemars(range(min = MIN_HISTORY_BYTES, max = MAX_HISTORY_BYTES))]
    #[schemars(extend("default" = DEFAULT_HISTORY_BYTES))]
    pub history_bytes: Option<u64>,
    /// Whether the session stays open after it is solved, and accepts updates.
    #[schemars(extend("default" = defaults().stream.live))]
    pub live: Option<bool>,
    /// Whether validators certify the session's solutions. Implies `live`.
    #[schemars(extend("default" = defaults().stream.swarm_enabled))]
    pub swarm_enabled: Option<bool>,
    /// Fraction of validators that must confirm a solution for its `convergence_signal` to report
    /// `converged`; by default, the quorum. A certificate always requires exactly the quorum.
    #[schemars(range(max = 1), extend("exclusiveMinimum" = 0))]
    pub swarm_agreement: Option<f64>,
    /// Whether the session automatically checks its `x` by recomputing rows of the residual
    /// `b − A x`.
    #[schemars(extend("default" = defaults().stream.verification_enabled))]
    pub verification_enabled: Option<bool>,
    /// Initial number of iterations between automatic verifications. The interval shrinks to half
    /// while checks fail or `x` has not converged, and grows to twice while they pass. In a live
    /// session, each published state counts as an iteration. By default, the interval is about 100,
    /// and checks are postponed so that they take at most 2% of the session's work. An explicit
    /// interval has no such limit.
    #[schemars(range(min = 1))]
    pub verification_interval: Option<u64>,
}

/// Time for which frames are buffered before they are written, in milliseconds. Larger values mean
/// fewer writes but higher latency.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct FlushInterval(
    #[schemars(range(min = 1, max = MAX_FLUSH_INTERVAL.as_millis() as u64))] u64,
);

impl From<FlushInterval> for Duration {
    fn from(FlushInterval(milliseconds): FlushInterval) -> Self {
        Self::from_millis(milliseconds)
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum EntryLimit {
    AtMost(u32),
    All(#[schemars(extend("const" = "all"))] String),
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum UpdateInterval {
    Every(#[schemars(range(min = 1))] u64),
    Auto(#[schemars(extend("const" = "auto"))] String),
}

/// The memory limit of a request that has none of its own. The node lowers it to what it has free.
pub(crate) const NO_MEMORY_LIMIT: u64 = 1 << 50;

fn defaults() -> RequestOptions {
    RequestOptions::default()
}

impl Options {
    /// Sets the options that are present in `target`. `pointer` locates their object.
    pub fn apply(self, pointer: &str, target: &mut RequestOptions, findings: &mut Findings) {
        let RequestOptions { solve, stream, .. } = target;
        set(&mut solve.method, self.method);
        set(&mut solve.preconditioner, self.preconditioner.map(Some));
        set(&mut solve.sweep, self.sweep);
        set(&mut solve.tolerance, self.tolerance);
        set(&mut solve.update_tolerance, self.update_tolerance);
        set(&mut solve.max_iterations, self.max_iterations);
        set(&mut solve.consecutive_iterations, self.consecutive_iterations);
        set(&mut solve.damping, self.damping);
        set(&mut solve.restart, self.restart.map(|restart| restart as usize));
        set(&mut solve.auto_correction, self.auto_correction);
        set(&mut solve.max_memory_bytes, self.max_memory_bytes);

        if let Some(id) = self.session_id.and_then(|name| name.as_internal_id()) {
            let expected =
                "a name, or a UUID of any version but 8, which is reserved for internal IDs";
            findings.reject(&format!("{pointer}/session_id"), expected, id.to_string());
        }
        set(&mut stream.name, self.session_id.map(Some));
        set(&mut stream.persistent, self.persistent);
        set(&mut stream.time_budget, self.time_budget_ms.map(Duration::from_millis).map(Some));
        set(&mut stream.linger, self.linger_ms.map(Duration::from_millis).map(Some));
        set(&mut stream.flush_interval, self.flush_interval_ms.map(Duration::from).map(Some));
        set(&mut stream.include_solution, self.include_solution);
        set(&mut stream.update_every, self.update_every.map(UpdateEvery::from));
        set(&mut stream.feeds, self.feeds.map(initial_cursors));

        set(&mut stream.cost_aggregation, self.cost_aggregation.map(Some));
        set(&mut stream.min_reporters, self.min_reporters.map(|count| Some(count as u16)));
        let changes = OptionChanges {
            alarm_versions: self.alarm_versions,
            alarm_dead_band: self.alarm_dead_band,
            alarm_delay: self.alarm_delay_ms.map(Duration::from_millis),
            history: self.history.and_then(|period| period.validate(pointer, findings)),
            history_bytes: self.history_bytes,
            agent_time_to_live: self.agent_time_to_live_ms.map(Duration::from),
        };
        LiveOptions::of(stream).with(changes).write_to(stream);
        set(&mut stream.swarm_enabled, self.swarm_enabled);
        set(&mut stream.swarm_agreement, self.swarm_agreement.map(Some));
        set(&mut stream.verification_enabled, self.verification_enabled);
        set(&mut stream.verification_interval, self.verification_interval.map(NonZeroU64::new));

        if let Some(follow) = self.follow {
            stream.follow = follow.validate(&format!("{pointer}/follow"), findings);
        }
        match self.max_x_partial_entries {
            Some(EntryLimit::All(_)) => stream.max_x_partial_entries = PartialXLimit::All,
            Some(EntryLimit::AtMost(limit)) => {
                stream.max_x_partial_entries = PartialXLimit::AtMost(limit);
                stream.follow.get_or_insert(Follow::Largest { include_solution: true });
            }
            None => {}
        }

        let needs_live = stream.persistent || stream.swarm_enabled || !stream.feeds.is_empty();
        stream.live |= needs_live || stream.has_history() || self.live == Some(true);
    }
}

fn set<T>(option: &mut T, given: Option<T>) {
    if let Some(value) = given {
        *option = value;
    }
}

impl From<UpdateInterval> for UpdateEvery {
    fn from(interval: UpdateInterval) -> Self {
        match interval {
            UpdateInterval::Every(count) => NonZeroU64::new(count).map_or(Self::Auto, Self::Every),
            UpdateInterval::Auto(_) => Self::Auto,
        }
    }
}

/// Returns a cursor for each distinct feed. The node sets the positions later.
fn initial_cursors(feeds: Vec<FeedName>) -> Vec<FeedCursor> {
    let mut cursors: Vec<FeedCursor> = vec![];
    for feed in feeds {
        if cursors.iter().all(|cursor| cursor.feed != feed) {
            cursors.push(FeedCursor { feed, position: FeedPosition(0), rejected: 0, gaps: 0 });
        }
    }
    cursors
}

/// The solver and stream options of a request, and the warnings from parsing them.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestOptions {
    pub solve: weir_solver::Options,
    pub stream: StreamOptions,
    pub missing_b: MissingB,
    pub warnings: Vec<Warning>,
}

/// What happens to a matrix file that comes without a right-hand side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingB {
    /// `b` is all ones, with a warning.
    Ones,
    /// The request is rejected, because a default would overwrite the `b` of a session.
    Rejected,
}

impl Default for RequestOptions {
    /// Returns the solver's defaults with `auto_correction` enabled, because API clients want a
    /// solution even if that requires another method.
    fn default() -> Self {
        Self {
            solve: weir_solver::Options {
                auto_correction: true,
                max_memory_bytes: NO_MEMORY_LIMIT,
                ..weir_solver::Options::default()
            },
            stream: StreamOptions::default(),
            missing_b: MissingB::Ones,
            warnings: vec![],
        }
    }
}

impl RequestOptions {
    /// Returns these options, overridden by query parameters of the same names as in JSON.
    ///
    /// # Errors
    /// Returns a problem that lists the unknown parameters and invalid values.
    pub fn with_query(self, query: &Query) -> Result<Self, Problem> {
        query.read(|options, findings| self.with(options, findings)).map_err(|problem| {
            // An invalid name has the same status wherever it is given.
            if problem.errors.iter().all(|error| error.pointer == "?session_id") {
                Problem { kind: ProblemKind::InvalidRequest, ..problem }
            } else {
                problem
            }
        })
    }

    /// Returns these options, overridden by those in the JSON object `text`. `part` names that
    /// object in error pointers.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid options.
    pub fn with_json(self, text: &[u8], part: &str) -> Result<Self, Problem> {
        Json::new(text).at(part).read(|options, findings| self.with(options, findings))
    }

    fn with(mut self, options: Options, findings: &mut Findings) -> Option<Self> {
        options.apply("", &mut self, findings);
        self.warnings.extend(findings.take_warnings());
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_query<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<RequestOptions, Problem> {
        let pairs = pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        RequestOptions::default().with_query(&Query(pairs.collect()))
    }

    #[test]
    fn query_values_parse_as_unquoted_json() {
        let pairs = [("method", "cg"), ("tolerance", "1e-6"), ("max_x_partial_entries", "all")];
        let options = from_query(pairs).unwrap();
        assert_eq!(options.solve.method, MethodName::Cg);
        assert_eq!(options.solve.tolerance, 1e-6);
        assert_eq!(options.stream.max_x_partial_entries, PartialXLimit::All);
    }

    #[test]
    fn live_or_swarm_enabled_makes_session_live() {
        let live = |pairs: &[(&'static str, &'static str)]| {
            from_query(pairs.iter().copied()).unwrap().stream.live
        };
        assert!(live(&[("live", "true")]));
        assert!(live(&[("swarm_enabled", "true")]));
        assert!(live(&[("live", "true"), ("swarm_enabled", "false")]));
        assert!(live(&[("swarm_enabled", "true"), ("live", "false")]));
        assert!(!live(&[("live", "false")]));
        assert!(!live(&[]));
        let problem = from_query([("live", "2")]).unwrap_err();
        assert_eq!(problem.errors[0].pointer, "?live");
    }

    #[test]
    fn swarm_agreement_is_a_positive_fraction() {
        let parse = |value| from_query([("swarm_agreement", value)]);
        assert_eq!(parse("1").unwrap().stream.swarm_agreement, Some(1.0));
        for invalid in ["0", "-0.5", "95", "most"] {
            assert_eq!(parse(invalid).unwrap_err().errors[0].pointer, "?swarm_agreement");
        }
    }

    #[test]
    fn reports_all_invalid_parameters() {
        let pairs = [("method", "cq"), ("tolerance", "2"), ("colour", "red"), ("restart", "[")];
        let problem = from_query(pairs).unwrap_err();
        let pointers: Vec<_> = problem.errors.iter().map(|entry| entry.pointer.as_str()).collect();
        assert_eq!(pointers, ["?colour", "?method", "?tolerance", "?restart"]);
    }
}
