//! Agents and their reports in format 16.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_bytes::ByteArray;
use weir_policy::ids::{PublicKey, SystemVersion};
use weir_policy::reports::membership::{AgentState, Member};
use weir_policy::reports::{
    Action, AgentSlot, Author, CostReport, LatestReport, Reports, StoredValue,
};

#[derive(Deserialize)]
pub(super) struct OldReports {
    /// For each row, the slot, the value and the confidence of each agent.
    rows: BTreeMap<usize, Vec<(u16, f64, f64)>>,
    slots: BTreeMap<String, OldSlot>,
    latest: BTreeMap<String, OldLatestReport>,
    members: BTreeMap<String, OldMember>,
    _active_members: usize,
}

#[derive(Deserialize)]
struct OldSlot {
    index: u16,
    key: Option<[u8; 32]>,
    values: usize,
}

#[derive(Deserialize)]
struct OldLatestReport {
    sent_at: i64,
    digest: [u8; 32],
    version: u64,
}

#[derive(Deserialize)]
struct OldMember {
    state: OldState,
    since: i64,
    last_heard: i64,
    reports: u64,
    confidence: f64,
    network_latency: Option<f64>,
    time_to_live: Option<Duration>,
}

#[derive(Deserialize)]
enum OldState {
    Active,
    Left,
    Expired,
    Removed,
}

#[derive(Deserialize)]
pub(super) struct OldReport {
    agent: String,
    action: OldAction,
    sent_at: Option<i64>,
    confidence: f64,
    withdraws: bool,
    costs: Vec<(u32, f64)>,
    labels: BTreeMap<usize, String>,
    time_to_live: Option<Duration>,
    network_latency: Option<f64>,
    signature: Option<ByteArray<64>>,
    received_at: i64,
    author: OldAuthor,
}

#[derive(Deserialize)]
enum OldAction {
    Report,
    Join,
    Remove,
    Expire { last_heard: i64 },
}

#[derive(Deserialize)]
enum OldAuthor {
    Unchecked,
    UnknownAgent,
    BadSignature,
    Agent([u8; 32]),
    ClockSkew(Duration),
    Unsigned,
    Listed,
    Administrator,
    Session,
}

impl From<OldReports> for Reports {
    fn from(old: OldReports) -> Self {
        let value = |(slot, value, confidence)| StoredValue(slot, value, confidence);
        let rows = old.rows.into_iter();
        let rows = rows.map(|(row, values)| (row, values.into_iter().map(value).collect()));
        let slots = old.slots.into_iter().map(|(name, OldSlot { index, key, values })| {
            (name, AgentSlot { index, key: key.map(PublicKey), values })
        });
        let latest = old.latest.into_iter().map(|(name, latest)| {
            let OldLatestReport { sent_at, digest, version } = latest;
            (name, LatestReport { sent_at, digest, version: SystemVersion(version) })
        });
        Self {
            rows: rows.collect(),
            slots: slots.collect(),
            latest: latest.collect(),
            members: old.members.into_iter().map(|(name, member)| (name, member.into())).collect(),
        }
    }
}

impl From<OldMember> for Member {
    fn from(old: OldMember) -> Self {
        Self {
            state: match old.state {
                OldState::Active => AgentState::Active,
                OldState::Left => AgentState::Left,
                OldState::Expired => AgentState::Expired,
                OldState::Removed => AgentState::Removed,
            },
            since: old.since,
            last_heard: old.last_heard,
            reports: old.reports,
            confidence: old.confidence,
            network_latency: old.network_latency,
            time_to_live: old.time_to_live,
        }
    }
}

impl From<OldReport> for CostReport {
    fn from(old: OldReport) -> Self {
        Self {
            agent: old.agent,
            action: match old.action {
                OldAction::Report => Action::Report,
                OldAction::Join => Action::Join,
                OldAction::Remove => Action::Remove,
                OldAction::Expire { last_heard } => Action::Expire { last_heard },
            },
            sent_at: old.sent_at,
            confidence: old.confidence,
            withdraws: old.withdraws,
            costs: old.costs,
            labels: old.labels,
            time_to_live: old.time_to_live,
            network_latency: old.network_latency,
            signature: old.signature,
            received_at: old.received_at,
            author: old.author.into(),
        }
    }
}

impl From<OldAuthor> for Author {
    fn from(old: OldAuthor) -> Self {
        match old {
            OldAuthor::Unchecked => Self::Unchecked,
            OldAuthor::UnknownAgent => Self::UnknownAgent,
            OldAuthor::BadSignature => Self::BadSignature,
            OldAuthor::Agent(key) => Self::Agent(PublicKey(key)),
            OldAuthor::ClockSkew(skew) => Self::ClockSkew(skew),
            OldAuthor::Unsigned => Self::Unsigned,
            OldAuthor::Listed => Self::Listed,
            OldAuthor::Administrator => Self::Administrator,
            OldAuthor::Session => Self::Session,
        }
    }
}
