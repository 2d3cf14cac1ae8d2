//! The options of a session in a backup.

use std::fmt::Display;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_policy::history::Retention;
use weir_policy::publish_interval::UpdateEvery;
use weir_solver::Options;
use weir_solver::advanced::PartialXLimit;

use super::error::BackupError;
use crate::alarms::{AlarmRules, CheckedVersions};
use crate::json::is_default;
use crate::status::whole_milliseconds;
use crate::stream::options::StreamOptions;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupOptions {
    method: String,
    preconditioner: Option<String>,
    tolerance: f64,
    update_tolerance: f64,
    max_iterations: u64,
    /// `None` means 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    consecutive_iterations: Option<u64>,
    damping: f64,
    sweep: String,
    restart: usize,
    auto_correction: bool,
    max_memory_bytes: u64,
    time_budget_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    linger_ms: Option<u64>,
    /// `None` means all.
    max_x_partial_entries: Option<u32>,
    /// `None` means automatic.
    update_every: Option<NonZeroU64>,
    include_solution: bool,
    cost_aggregation: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    agent_time_to_live_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    min_reporters: Option<u16>,
    #[serde(default, skip_serializing_if = "is_default")]
    alarm_versions: CheckedVersions,
    #[serde(default, skip_serializing_if = "is_default")]
    alarm_dead_band: f64,
    #[serde(default, skip_serializing_if = "is_default")]
    alarm_delay_ms: u64,
    /// A backup has only the option, and not the history itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<BackupRetention>,
    swarm_enabled: bool,
    swarm_agreement: Option<f64>,
    verification_enabled: bool,
    /// `None` means the default.
    verification_interval: Option<NonZeroU64>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupRetention {
    duration_ms: u64,
    max_bytes: u64,
}

impl BackupRetention {
    fn new(Retention { duration, max_bytes }: Retention) -> Self {
        Self { duration_ms: whole_milliseconds(duration), max_bytes }
    }

    fn decode(self) -> Result<Retention, BackupError> {
        let retention = Retention {
            duration: Duration::from_millis(self.duration_ms),
            max_bytes: self.max_bytes,
        };
        retention.is_valid().ok_or_else(|| BackupError::invalid("`history` is out of range"))?;
        Ok(retention)
    }
}

impl BackupOptions {
    pub(crate) fn new(solver: &Options, stream: &StreamOptions) -> Self {
        Self {
            method: solver.method.as_str().to_owned(),
            preconditioner: solver.preconditioner.map(|name| name.as_str().to_owned()),
            tolerance: solver.tolerance,
            update_tolerance: solver.update_tolerance,
            max_iterations: solver.max_iterations,
            consecutive_iterations: Some(solver.consecutive_iterations).filter(|count| *count > 1),
            damping: solver.damping,
            sweep: solver.sweep.as_str().to_owned(),
            restart: solver.restart,
            auto_correction: solver.auto_correction,
            max_memory_bytes: solver.max_memory_bytes,
            time_budget_ms: stream.time_budget.map(|budget| budget.as_millis() as u64),
            linger_ms: stream.linger.map(whole_milliseconds),
            max_x_partial_entries: match stream.max_x_partial_entries {
                PartialXLimit::All => None,
                PartialXLimit::AtMost(entries) => Some(entries),
            },
            update_every: match stream.update_every {
                UpdateEvery::Auto => None,
                UpdateEvery::Every(iterations) => Some(iterations),
            },
            include_solution: stream.include_solution,
            cost_aggregation: stream.aggregation().as_str().to_owned(),
            agent_time_to_live_ms: stream.agent_time_to_live.map(whole_milliseconds),
            min_reporters: stream.min_reporters,
            alarm_versions: stream.alarms.versions,
            alarm_dead_band: stream.alarms.dead_band,
            alarm_delay_ms: whole_milliseconds(stream.alarms.delay),
            history: stream.history.filter(|retention| retention.is_on()).map(BackupRetention::new),
            swarm_enabled: stream.swarm_enabled,
            swarm_agreement: stream.swarm_agreement,
            verification_enabled: stream.verification_enabled,
            verification_interval: stream.verification_interval,
        }
    }

    pub(crate) fn solver_options(&self) -> Result<Options, BackupError> {
        Ok(Options {
            method: parse_name(&self.method)?,
            preconditioner: self.preconditioner.as_deref().map(parse_name).transpose()?,
            tolerance: self.tolerance,
            update_tolerance: self.update_tolerance,
            max_iterations: self.max_iterations,
            consecutive_iterations: self.consecutive_iterations.unwrap_or(1),
            damping: self.damping,
            sweep: parse_name(&self.sweep)?,
            restart: self.restart,
            auto_correction: self.auto_correction,
            max_memory_bytes: self.max_memory_bytes,
        })
    }

    /// Returns the options of a live session without a name or feeds.
    pub(crate) fn stream_options(&self) -> Result<StreamOptions, BackupError> {
        Ok(StreamOptions {
            name: None,
            persistent: false,
            request_digest: 0,
            feeds: vec![],
            live: true,
            // These two concern only the stream of the session's creator.
            follow: None,
            flush_interval: None,
            linger: self.linger_ms.map(Duration::from_millis),
            time_budget: self.time_budget_ms.map(Duration::from_millis),
            max_x_partial_entries: self
                .max_x_partial_entries
                .map_or(PartialXLimit::All, PartialXLimit::AtMost),
            update_every: self.update_every.map_or(UpdateEvery::Auto, UpdateEvery::Every),
            include_solution: self.include_solution,
            cost_aggregation: Some(parse_name(&self.cost_aggregation)?),
            agent_time_to_live: self.agent_time_to_live_ms.map(Duration::from_millis),
            min_reporters: self.min_reporters,
            alarms: AlarmRules {
                versions: self.alarm_versions,
                dead_band: self.alarm_dead_band,
                delay: Duration::from_millis(self.alarm_delay_ms),
            },
            history: self.history.map(BackupRetention::decode).transpose()?,
            swarm_enabled: self.swarm_enabled,
            swarm_agreement: self.swarm_agreement,
            verification_enabled: self.verification_enabled,
            verification_interval: self.verification_interval,
        })
    }
}

fn parse_name<T: FromStr<Err: Display>>(name: &str) -> Result<T, BackupError> {
    name.parse().map_err(BackupError::invalid)
}
