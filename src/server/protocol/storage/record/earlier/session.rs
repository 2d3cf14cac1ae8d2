//! The record of a session in formats 12 and 16.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use serde::Deserialize;
use weir_policy::access::Tenant;
use weir_policy::cost_merge::CostAggregation;
use weir_policy::epochs::EpochHistory;
use weir_policy::idempotency::{
    AppliedUpdate, IdGeneration, IdempotencyTable, RecentIds, Watermark,
};
use weir_policy::ids::{SessionId, SessionName, SystemVersion};
use weir_policy::publish_interval::UpdateEvery;
use weir_policy::reports::Reports;
use weir_solver::advanced::PartialXLimit;
use weir_solver::advanced::RoundingErrors;
use weir_solver::{Network, Options};

use super::agents::{OldReports, OldValues};
use super::network::OldNetwork;
use super::{OldCursor, check_session, decode, decode_cursors, is_format_12};
use crate::alarms::{AlarmLog, AlarmRules};
use crate::storage::record::envelope::KIND_SESSION;
use crate::storage::record::session::{parse_session_name, square_matrix};
use crate::storage::record::values::parse_name;
use crate::storage::record::{Checkpoint, RecordError, SessionRecord};
use crate::stream::follow::Follow;
use crate::stream::options::StreamOptions;
use crate::values::timestamp::Timestamp;

/// The verification interval of a session of format 12 that has not chosen one.
const DEFAULT_INTERVAL_OF_FORMAT_12: u64 = 100;

/// In format 16, [`OldAdditionalOptions`] follow this.
#[derive(Deserialize)]
struct OldSession<Agents> {
    head: OldHead,
    stream: OldStreamOptions,
    checkpoint: OldCheckpoint,
    agents: Agents,
    epochs: OldEpochs,
}

#[derive(Deserialize)]
struct OldHead {
    session: u128,
    tenant: String,
    opened_at: i64,
    last_activity: i64,
    is_attached: bool,
    options: OldOptions,
    name: Option<String>,
}

#[derive(Deserialize)]
struct OldOptions {
    method: String,
    preconditioner: Option<String>,
    tolerance: f64,
    update_tolerance: f64,
    max_iterations: u64,
    damping: f64,
    sweep: String,
    restart: usize,
    auto_correction: bool,
    max_memory_bytes: u64,
}

#[derive(Deserialize)]
struct OldStreamOptions {
    persistent: bool,
    request_digest: u128,
    follow: Option<OldFollow>,
    time_budget: Option<Duration>,
    max_x_partial_entries: Option<u32>,
    update_every: Option<NonZeroU64>,
    include_solution: bool,
    flush_interval: Option<Duration>,
    linger: Option<Duration>,
    live: bool,
    feeds: Vec<OldCursor>,
    cost_aggregation: OldAggregation,
    swarm_enabled: bool,
    swarm_agreement: Option<f64>,
    verification_enabled: bool,
    verification_interval: NonZeroU64,
}

#[derive(Deserialize)]
struct OldAdditionalOptions {
    agent_time_to_live: Option<Duration>,
    consecutive_iterations: u64,
    has_explicit_verification_interval: bool,
}

#[derive(Deserialize)]
enum OldFollow {
    All,
    Entries(Vec<u32>),
    Largest { include_solution: bool },
    Progress,
    Labeled { indices: Vec<u32>, labels: Vec<String> },
}

#[derive(Deserialize)]
enum OldAggregation {
    WeightedAverage,
    Sum,
    Median,
    TrimmedMean,
    Last,
}

#[derive(Deserialize)]
struct OldCheckpoint {
    version: u64,
    pointers: Vec<u32>,
    indices: Vec<u32>,
    values: Vec<f64>,
    b: Vec<f64>,
    network: Option<OldNetwork>,
    x: Vec<f64>,
    keys: OldKeys,
}

#[derive(Deserialize)]
struct OldKeys {
    sequences: Vec<(String, u64, OldAppliedUpdate)>,
    /// For each sender, a sequence number and a time.
    watermarks: Vec<(String, Option<u64>, Option<i64>)>,
    newer_ids: OldIds,
    older_ids: OldIds,
}

#[derive(Deserialize)]
struct OldIds {
    applied: BTreeMap<u128, OldAppliedUpdate>,
    latest: BTreeMap<Box<str>, i64>,
}

#[derive(Clone, Copy, Deserialize)]
struct OldAppliedUpdate {
    version: u64,
    content_digest: u64,
}

#[derive(Deserialize)]
struct OldEpochs {
    survivors: Vec<u64>,
    oldest: u64,
    current: u64,
}

pub(crate) fn decode_session(
    session: SessionId,
    bytes: &[u8],
) -> Result<SessionRecord, RecordError> {
    if !is_format_12(bytes) {
        let (old, additional): (OldSession<OldReports>, _) = decode(KIND_SESSION, bytes)?;
        return old.decode(session, &additional, RoundingErrors::untracked(), Reports::from);
    }

    let old: OldSession<OldValues> = decode(KIND_SESSION, bytes)?;
    let interval = old.stream.verification_interval.get();
    let additional = OldAdditionalOptions {
        agent_time_to_live: None,
        consecutive_iterations: 1,
        has_explicit_verification_interval: interval != DEFAULT_INTERVAL_OF_FORMAT_12,
    };
    let last_activity = old.head.last_activity;
    let convert_agents = |values: OldValues| values.with_implied_members(last_activity);
    // Format 12 set no entry to 0 by a threshold, so its log must not be replayed with that of format 16.
    old.decode(session, &additional, RoundingErrors::default(), convert_agents)
}

impl<Agents> OldSession<Agents> {
    fn decode(
        self,
        session: SessionId,
        additional: &OldAdditionalOptions,
        rounding: RoundingErrors,
        convert_agents: impl FnOnce(Agents) -> Reports,
    ) -> Result<SessionRecord, RecordError> {
        let Self { head, stream, checkpoint, agents, epochs } = self;
        check_session(session, head.session)?;
        let name = head.name.as_deref().map(parse_session_name).transpose()?;
        let OldEpochs { survivors, oldest, current } = epochs;
        let survivors = survivors.into_iter().map(SystemVersion).collect();

        Ok(SessionRecord {
            session,
            tenant: Tenant::new(&head.tenant),
            opened_at: Timestamp { unix_microseconds: head.opened_at },
            last_activity: Timestamp { unix_microseconds: head.last_activity },
            is_attached: head.is_attached,
            options: head.options.decode(additional)?,
            stream: stream.decode(name, additional)?,
            epochs: EpochHistory { survivors, oldest, current },
            checkpoint: checkpoint.decode(rounding, convert_agents(agents))?,
            alarms: AlarmLog::default(),
            history: None,
        })
    }
}

impl OldOptions {
    fn decode(self, additional: &OldAdditionalOptions) -> Result<Options, RecordError> {
        Ok(Options {
            method: parse_name(&self.method)?,
            preconditioner: self.preconditioner.as_deref().map(parse_name).transpose()?,
            tolerance: self.tolerance,
            update_tolerance: self.update_tolerance,
            max_iterations: self.max_iterations,
            consecutive_iterations: additional.consecutive_iterations,
            damping: self.damping,
            sweep: parse_name(&self.sweep)?,
            restart: self.restart,
            auto_correction: self.auto_correction,
            max_memory_bytes: self.max_memory_bytes,
        })
    }
}

impl OldStreamOptions {
    fn decode(
        self,
        name: Option<SessionName>,
        additional: &OldAdditionalOptions,
    ) -> Result<StreamOptions, RecordError> {
        Ok(StreamOptions {
            name,
            persistent: self.persistent,
            request_digest: self.request_digest,
            follow: self.follow.map(Follow::from),
            time_budget: self.time_budget,
            max_x_partial_entries: self
                .max_x_partial_entries
                .map_or(PartialXLimit::All, PartialXLimit::AtMost),
            update_every: self.update_every.map_or(UpdateEvery::Auto, UpdateEvery::Every),
            include_solution: self.include_solution,
            flush_interval: self.flush_interval,
            linger: self.linger,
            live: self.live,
            feeds: decode_cursors(self.feeds)?,
            cost_aggregation: Some(self.cost_aggregation.into()),
            agent_time_to_live: additional.agent_time_to_live,
            min_reporters: None,
            alarms: AlarmRules::default(),
            history: None,
            swarm_enabled: self.swarm_enabled,
            swarm_agreement: self.swarm_agreement,
            verification_enabled: self.verification_enabled,
            verification_interval: additional
                .has_explicit_verification_interval
                .then_some(self.verification_interval),
        })
    }
}

impl OldCheckpoint {
    fn decode(self, rounding: RoundingErrors, reports: Reports) -> Result<Checkpoint, RecordError> {
        let order = self.b.len();
        if self.x.len() != order {
            return Err(RecordError::malformed("`x` and `b` differ in length"));
        }
        let network = self.network.map(|network| Network::restore(network.into()));
        Ok(Checkpoint {
            matrix: square_matrix(order, self.pointers, self.indices, self.values)?,
            b: self.b,
            network: network.transpose().map_err(RecordError::malformed)?,
            rounding,
            x: self.x,
            version: SystemVersion(self.version),
            accepted: self.keys.into(),
            reports,
        })
    }
}

impl From<OldFollow> for Follow {
    fn from(old: OldFollow) -> Self {
        match old {
            OldFollow::All => Self::All,
            OldFollow::Entries(indices) => Self::Entries(indices.into()),
            OldFollow::Largest { include_solution } => Self::Largest { include_solution },
            OldFollow::Progress => Self::Progress,
            OldFollow::Labeled { indices, labels } => {
                Self::Labeled { indices: indices.into(), labels: labels.into() }
            }
        }
    }
}

impl From<OldAggregation> for CostAggregation {
    fn from(old: OldAggregation) -> Self {
        match old {
            OldAggregation::WeightedAverage => Self::WeightedAverage,
            OldAggregation::Sum => Self::Sum,
            OldAggregation::Median => Self::Median,
            OldAggregation::TrimmedMean => Self::TrimmedMean,
            OldAggregation::Last => Self::Last,
        }
    }
}

impl From<OldKeys> for IdempotencyTable {
    fn from(old: OldKeys) -> Self {
        let sequences = old.sequences.iter();
        let sequences = sequences
            .map(|&(ref sender, sequence, update)| (sender.as_str(), sequence, update.into()));
        let watermarks = old.watermarks.iter().map(|&(ref sender, sequence, sent_at)| {
            (sender.as_str(), Watermark { sequence, sent_at })
        });
        let ids = RecentIds { newer: old.newer_ids.into(), older: old.older_ids.into() };
        Self::from_parts(sequences, watermarks, ids)
    }
}

impl From<OldIds> for IdGeneration {
    fn from(OldIds { applied, latest }: OldIds) -> Self {
        let applied = applied.into_iter().map(|(id, update)| (id, update.into()));
        Self { applied: applied.collect(), latest }
    }
}

impl From<OldAppliedUpdate> for AppliedUpdate {
    fn from(OldAppliedUpdate { version, content_digest }: OldAppliedUpdate) -> Self {
        Self { version: SystemVersion(version), content_digest }
    }
}
