//! The stored form of a session's options.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use weir_policy::ids::SessionName;
use weir_policy::publish_interval::UpdateEvery;
use weir_solver::Options;
use weir_solver::advanced::PartialXLimit;

use super::RecordError;
use super::alarms::StoredAlarmRules;
use super::feeds::StoredCursor;
use super::history::StoredRetention;
use super::values::{Array, Nanoseconds, parse_name};
use crate::stream::follow::Follow;
use crate::stream::options::StreamOptions;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredOptions<'a> {
    method: &'a str,
    preconditioner: Option<&'a str>,
    tolerance: f64,
    update_tolerance: f64,
    max_iterations: u64,
    consecutive_iterations: u64,
    damping: f64,
    sweep: &'a str,
    restart: usize,
    auto_correction: bool,
    max_memory_bytes: u64,
}

/// The session's name is in the header of the record.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredStreamOptions<'a> {
    persistent: bool,
    request_digest: u128,
    follow: Option<StoredFollow<'a>>,
    time_budget: Option<Nanoseconds>,
    /// `None` means all.
    max_x_partial_entries: Option<u32>,
    /// `None` means automatic.
    update_every: Option<NonZeroU64>,
    include_solution: bool,
    flush_interval: Option<Nanoseconds>,
    linger: Option<Nanoseconds>,
    live: bool,
    feeds: Vec<StoredCursor<'a>>,
    cost_aggregation: &'a str,
    agent_time_to_live: Option<Nanoseconds>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    min_reporters: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alarms: Option<StoredAlarmRules>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<StoredRetention>,
    swarm_enabled: bool,
    swarm_agreement: Option<f64>,
    verification_enabled: bool,
    verification_interval: Option<NonZeroU64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredFollow<'a> {
    All,
    Entries {
        indices: Array<'a, u32>,
    },
    Largest {
        include_solution: bool,
    },
    Progress,
    Labeled {
        indices: Array<'a, u32>,
        #[serde(borrow)]
        labels: Vec<&'a str>,
    },
}

impl StoredOptions<'_> {
    pub(super) fn new(options: &Options) -> Self {
        let &Options {
            method,
            preconditioner,
            tolerance,
            update_tolerance,
            max_iterations,
            consecutive_iterations,
            damping,
            sweep,
            restart,
            auto_correction,
            max_memory_bytes,
        } = options;
        Self {
            method: method.as_str(),
            preconditioner: preconditioner.map(|name| name.as_str()),
            tolerance,
            update_tolerance,
            max_iterations,
            consecutive_iterations,
            damping,
            sweep: sweep.as_str(),
            restart,
            auto_correction,
            max_memory_bytes,
        }
    }

    pub(super) fn decode(self) -> Result<Options, RecordError> {
        Ok(Options {
            method: parse_name(self.method)?,
            preconditioner: self.preconditioner.map(parse_name).transpose()?,
            tolerance: self.tolerance,
            update_tolerance: self.update_tolerance,
            max_iterations: self.max_iterations,
            consecutive_iterations: self.consecutive_iterations,
            damping: self.damping,
            sweep: parse_name(self.sweep)?,
            restart: self.restart,
            auto_correction: self.auto_correction,
            max_memory_bytes: self.max_memory_bytes,
        })
    }
}

impl<'a> StoredStreamOptions<'a> {
    pub(super) fn new(stream: &'a StreamOptions) -> Self {
        let &StreamOptions {
            name: _,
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
            agent_time_to_live,
            min_reporters,
            alarms,
            history,
            swarm_enabled,
            swarm_agreement,
            verification_enabled,
            verification_interval,
        } = stream;

        Self {
            persistent,
            request_digest,
            follow: follow.as_ref().map(StoredFollow::new),
            time_budget: time_budget.map(Into::into),
            max_x_partial_entries: match max_x_partial_entries {
                PartialXLimit::All => None,
                PartialXLimit::AtMost(entries) => Some(entries),
            },
            update_every: match update_every {
                UpdateEvery::Auto => None,
                UpdateEvery::Every(iterations) => Some(iterations),
            },
            include_solution,
            flush_interval: flush_interval.map(Into::into),
            linger: linger.map(Into::into),
            live,
            feeds: feeds.iter().map(StoredCursor::new).collect(),
            cost_aggregation: cost_aggregation.unwrap_or_default().as_str(),
            agent_time_to_live: agent_time_to_live.map(Into::into),
            min_reporters,
            alarms: StoredAlarmRules::new(alarms),
            history: history.map(StoredRetention::new),
            swarm_enabled,
            swarm_agreement,
            verification_enabled,
            verification_interval,
        }
    }

    pub(super) fn decode(self, name: Option<SessionName>) -> Result<StreamOptions, RecordError> {
        Ok(StreamOptions {
            name,
            persistent: self.persistent,
            request_digest: self.request_digest,
            follow: self.follow.map(StoredFollow::decode),
            time_budget: self.time_budget.map(Into::into),
            max_x_partial_entries: self
                .max_x_partial_entries
                .map_or(PartialXLimit::All, PartialXLimit::AtMost),
            update_every: self.update_every.map_or(UpdateEvery::Auto, UpdateEvery::Every),
            include_solution: self.include_solution,
            flush_interval: self.flush_interval.map(Into::into),
            linger: self.linger.map(Into::into),
            live: self.live,
            feeds: self.feeds.into_iter().map(StoredCursor::decode).collect::<Result<_, _>>()?,
            cost_aggregation: Some(parse_name(self.cost_aggregation)?),
            agent_time_to_live: self.agent_time_to_live.map(Into::into),
            min_reporters: self.min_reporters,
            alarms: self.alarms.map(StoredAlarmRules::decode).unwrap_or_default(),
            history: self.history.map(StoredRetention::decode),
            swarm_enabled: self.swarm_enabled,
            swarm_agreement: self.swarm_agreement,
            verification_enabled: self.verification_enabled,
            verification_interval: self.verification_interval,
        })
    }
}

impl<'a> StoredFollow<'a> {
    fn new(follow: &'a Follow) -> Self {
        match follow {
            Follow::All => Self::All,
            Follow::Entries(indices) => Self::Entries { indices: Array::borrowed(indices) },
            &Follow::Largest { include_solution } => Self::Largest { include_solution },
            Follow::Progress => Self::Progress,
            Follow::Labeled { indices, labels } => Self::Labeled {
                indices: Array::borrowed(indices),
                labels: labels.iter().map(String::as_str).collect(),
            },
        }
    }

    fn decode(self) -> Follow {
        match self {
            Self::All => Follow::All,
            Self::Entries { indices } => Follow::Entries(indices.into_vec().into()),
            Self::Largest { include_solution } => Follow::Largest { include_solution },
            Self::Progress => Follow::Progress,
            Self::Labeled { indices, labels } => Follow::Labeled {
                indices: indices.into_vec().into(),
                labels: labels.into_iter().map(String::from).collect(),
            },
        }
    }
}
