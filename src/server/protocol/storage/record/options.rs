//! The layout of a session's options, in its record and in the digest of its request.

use std::borrow::Cow;
use std::num::NonZeroU64;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_policy::cost_merge::CostAggregation;
use weir_policy::ids::SessionName;
use weir_policy::publish_interval::UpdateEvery;
use weir_policy::verification::DEFAULT_INTERVAL;
use weir_solver::Options;
use weir_solver::advanced::PartialXLimit;

use super::RecordError;
use crate::feeds::FeedCursor;
use crate::stream::follow::Follow;
use crate::stream::options::StreamOptions;

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedOptions<'a> {
    method: Cow<'a, str>,
    preconditioner: Option<Cow<'a, str>>,
    tolerance: f64,
    update_tolerance: f64,
    max_iterations: u64,
    damping: f64,
    sweep: Cow<'a, str>,
    restart: u64,
    auto_correction: bool,
    max_memory_bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedStreamOptions {
    /// Must stay first, because `SessionRecord::peek_name` reads a record only up to this field.
    name: Option<SessionName>,
    persistent: bool,
    request_digest: u128,
    follow: Option<Follow>,
    time_budget: Option<Duration>,
    /// Maximum number of entries of `x` per iteration update; `None` means all.
    max_x_partial_entries: Option<u32>,
    update_every: Option<NonZeroU64>,
    include_solution: bool,
    flush_interval: Option<Duration>,
    linger: Option<Duration>,
    live: bool,
    feeds: Vec<FeedCursor>,
    cost_aggregation: CostAggregation,
    swarm_enabled: bool,
    swarm_agreement: Option<f64>,
    verification_enabled: bool,
    verification_interval: NonZeroU64,
}

/// The options that are in neither [`EncodedOptions`] nor [`EncodedStreamOptions`], whose layouts are
/// part of [`request_digest`](super::request_digest).
#[derive(Serialize, Deserialize)]
pub(super) struct AdditionalOptions {
    agent_time_to_live: Option<Duration>,
    consecutive_iterations: u64,
    has_explicit_verification_interval: bool,
}

impl EncodedOptions<'_> {
    pub(super) fn encode(options: &Options) -> Self {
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
        Self {
            method: method.as_str().into(),
            preconditioner: preconditioner.map(|name| name.as_str().into()),
            tolerance,
            update_tolerance,
            max_iterations,
            damping,
            sweep: sweep.as_str().into(),
            restart: restart as u64,
            auto_correction,
            max_memory_bytes,
        }
    }

    pub(super) fn decode(self, additional: &AdditionalOptions) -> Result<Options, RecordError> {
        fn parse_name<T: std::str::FromStr<Err: ToString>>(name: &str) -> Result<T, RecordError> {
            name.parse().map_err(|error: T::Err| RecordError::Malformed(error.to_string()))
        }
        let preconditioner = self.preconditioner.as_deref().map(parse_name).transpose()?;
        Ok(Options {
            method: parse_name(&self.method)?,
            preconditioner,
            tolerance: self.tolerance,
            update_tolerance: self.update_tolerance,
            max_iterations: self.max_iterations,
            consecutive_iterations: additional.consecutive_iterations,
            damping: self.damping,
            sweep: parse_name(&self.sweep)?,
            restart: usize::try_from(self.restart).unwrap_or(usize::MAX),
            auto_correction: self.auto_correction,
            max_memory_bytes: self.max_memory_bytes,
        })
    }
}

impl EncodedStreamOptions {
    pub(super) fn encode(stream: &StreamOptions) -> Self {
        let &StreamOptions {
            name,
            persistent,
            request_digest,
            ref follow,
            time_budget,
            max_x_partial_entries,
            update_every,
            include_solution,
            flush_interval,
            linger,
            live,
            ref feeds,
            cost_aggregation,
            agent_time_to_live: _,
            swarm_enabled,
            swarm_agreement,
            verification_enabled,
            verification_interval,
        } = stream;

        Self {
            name,
            persistent,
            request_digest,
            follow: follow.clone(),
            time_budget,
            max_x_partial_entries: match max_x_partial_entries {
                PartialXLimit::All => None,
                PartialXLimit::AtMost(entries) => Some(entries),
            },
            update_every: match update_every {
                UpdateEvery::Auto => None,
                UpdateEvery::Every(iterations) => Some(iterations),
            },
            include_solution,
            flush_interval,
            linger,
            live,
            feeds: feeds.clone(),
            cost_aggregation,
            swarm_enabled,
            swarm_agreement,
            verification_enabled,
            verification_interval: verification_interval.unwrap_or(DEFAULT_INTERVAL),
        }
    }

    pub(super) fn decode(self, additional: &AdditionalOptions) -> StreamOptions {
        StreamOptions {
            name: self.name,
            persistent: self.persistent,
            request_digest: self.request_digest,
            follow: self.follow,
            time_budget: self.time_budget,
            max_x_partial_entries: self
                .max_x_partial_entries
                .map_or(PartialXLimit::All, PartialXLimit::AtMost),
            update_every: self.update_every.map_or(UpdateEvery::Auto, UpdateEvery::Every),
            include_solution: self.include_solution,
            flush_interval: self.flush_interval,
            linger: self.linger,
            live: self.live,
            feeds: self.feeds,
            cost_aggregation: self.cost_aggregation,
            agent_time_to_live: additional.agent_time_to_live,
            swarm_enabled: self.swarm_enabled,
            swarm_agreement: self.swarm_agreement,
            verification_enabled: self.verification_enabled,
            verification_interval: additional
                .has_explicit_verification_interval
                .then_some(self.verification_interval),
        }
    }
}

impl AdditionalOptions {
    pub(super) fn encode(options: &Options, stream: &StreamOptions) -> Self {
        Self {
            agent_time_to_live: stream.agent_time_to_live,
            consecutive_iterations: options.consecutive_iterations,
            has_explicit_verification_interval: stream.verification_interval.is_some(),
        }
    }
}
