//! The digest by which a repeated request to create a named session is recognized.

use std::num::NonZeroU64;

use weir_policy::cost_merge::CostAggregation;
use weir_policy::digest::{DigestInput, Digested};
use weir_policy::ids::SessionName;
use weir_policy::publish_interval::UpdateEvery;
use weir_solver::advanced::PartialXLimit;
use weir_solver::{Options, Solver};

use crate::alarms::{AlarmRules, CheckedVersions};
use crate::feeds::FeedCursor;
use crate::json::is_default;
use crate::solve::options::NO_MEMORY_LIMIT;
use crate::stream::options::StreamOptions;

// What a digest contains for options that a request omits. These stay if the defaults change.
const IMPLIED_AGGREGATION: CostAggregation = CostAggregation::WeightedAverage;
const IMPLIED_MEMORY_BYTES: u64 = 4 << 30;
const IMPLIED_VERIFICATION_INTERVAL: u64 = 100;

/// Returns a digest of the system and options with which a session is created. Options that concern
/// only the creator's own stream are left out, and so is the initial guess. O(nnz).
///
/// It must not change for an existing request; see [`weir_policy::digest`].
pub fn request_digest(solver: &Solver, stream: &StreamOptions) -> u128 {
    let matrix = solver.matrix();
    let options = solver.options();
    let mut input = DigestInput::default();
    input.add(matrix.indptr().into_raw_storage()).add(matrix.indices()).add(matrix.data());
    input.add(solver.b()).add(solver.network());
    add_solver_options(&mut input, options);
    add_stream_options(&mut input, stream);

    if let Some(time_to_live) = stream.agent_time_to_live {
        input.add_bytes(&time_to_live.as_millis().to_le_bytes());
    }
    if options.consecutive_iterations > 1 {
        input.add_bytes(&options.consecutive_iterations.to_le_bytes());
    }

    input.add_tagged("min_reporters", stream.min_reporters.map(u32::from));
    input.add_tagged("alarms", Some(stream.alarms).filter(|rules| !is_default(rules)));
    input.add_tagged("history", stream.history.map(|retention| retention.duration));
    input.add_tagged("history_bytes", stream.history.map(|retention| retention.max_bytes));

    let digest = blake3::hash(input.as_bytes());
    u128::from_le_bytes(std::array::from_fn(|byte| digest.as_bytes()[byte]))
}

fn add_solver_options(input: &mut DigestInput, options: &Options) {
    let &Options {
        method,
        preconditioner,
        tolerance,
        update_tolerance,
        max_iterations,
        consecutive_iterations: _,
        damping,
        sweep,
        restart,
        auto_correction,
        max_memory_bytes,
    } = options;
    let has_memory_limit = max_memory_bytes != NO_MEMORY_LIMIT;

    input.add(method.as_str()).add(preconditioner.map(|name| name.as_str()));
    input.add(tolerance).add(update_tolerance).add(max_iterations);
    input.add(damping).add(sweep.as_str()).add(restart).add(auto_correction);
    input.add(if has_memory_limit { max_memory_bytes } else { IMPLIED_MEMORY_BYTES });
}

fn add_stream_options(input: &mut DigestInput, stream: &StreamOptions) {
    /// Stands in for an option that is left out.
    const OMITTED: bool = false;

    let &StreamOptions {
        name,
        persistent,
        request_digest,
        follow: _,
        time_budget,
        max_x_partial_entries,
        update_every,
        include_solution: _,
        flush_interval: _,
        linger,
        live,
        ref feeds,
        cost_aggregation,
        agent_time_to_live: _,
        min_reporters: _,
        alarms: _,
        history: _,
        swarm_enabled,
        swarm_agreement,
        verification_enabled,
        verification_interval,
    } = stream;
    let max_x_partial_entries = match max_x_partial_entries {
        PartialXLimit::All => None,
        PartialXLimit::AtMost(entries) => Some(entries),
    };
    let update_every = match update_every {
        UpdateEvery::Auto => None,
        UpdateEvery::Every(iterations) => Some(iterations.get()),
    };
    let cost_aggregation: u32 = match cost_aggregation.unwrap_or(IMPLIED_AGGREGATION) {
        CostAggregation::WeightedAverage => 0,
        CostAggregation::Sum => 1,
        CostAggregation::Median => 2,
        CostAggregation::TrimmedMean => 3,
        CostAggregation::Last => 4,
    };

    input.add(name.as_ref().map(SessionName::as_str)).add(persistent).add(request_digest);
    input.add(OMITTED).add(time_budget).add(max_x_partial_entries).add(update_every);
    input.add(OMITTED).add(OMITTED).add(linger).add(live).add(feeds).add(cost_aggregation);
    input.add(swarm_enabled).add(swarm_agreement).add(verification_enabled);
    input.add(verification_interval.map_or(IMPLIED_VERIFICATION_INTERVAL, NonZeroU64::get));
}

impl Digested for AlarmRules {
    fn write(&self, input: &mut DigestInput) {
        let &Self { versions, dead_band, delay } = self;
        let versions: u32 = match versions {
            CheckedVersions::All => 0,
            CheckedVersions::Latest => 1,
        };
        input.add(versions).add(dead_band).add(delay);
    }
}

impl Digested for FeedCursor {
    fn write(&self, input: &mut DigestInput) {
        let Self { feed, position, rejected, gaps } = self;
        input.add(feed.as_str()).add(position.0).add(rejected).add(gaps);
    }
}
