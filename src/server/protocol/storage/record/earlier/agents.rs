//! Agents and their reports in formats 12 and 16.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_bytes::ByteArray;
use weir_policy::ids::{PublicKey, SystemVersion};
use weir_policy::reports::membership::{AgentState, Member, Membership};
use weir_policy::reports::rhythm::Rhythm;
use weir_policy::reports::{
    Action, AgentSlot, Author, CostReport, InputId, LatestReport, Reports, StoredValue, Votes,
};

/// All that format 12 has of the agents.
#[derive(Deserialize)]
pub(super) struct OldValues {
    /// For each row, the slot, the value and the confidence of each agent. Format 12 has a slot as one
    /// byte. It is below 64, so that is also its encoding as a `u16`.
    rows: BTreeMap<usize, Vec<(u16, f64, f64)>>,
    slots: BTreeMap<String, OldSlot>,
    latest: BTreeMap<String, OldLatestReport>,
}

#[derive(Deserialize)]
pub(super) struct OldReports {
    values: OldValues,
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
pub(super) struct ReportOfFormat12 {
    agent: String,
    sent_at: Option<i64>,
    confidence: f64,
    withdraws: bool,
    costs: Vec<(u32, f64)>,
    labels: BTreeMap<usize, String>,
    signature: Option<ByteArray<64>>,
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

impl OldValues {
    /// Converts the values of format 12. Each agent that has any becomes an active member, last heard at
    /// `last_activity`.
    pub(super) fn with_implied_members(self, last_activity: i64) -> Reports {
        let member = Member::new(AgentState::Active, last_activity);
        let members = self.slots.keys().map(|name| (name.clone(), member)).collect();
        self.with_members(members)
    }

    fn with_members(self, members: Membership) -> Reports {
        let value = |(slot, value, confidence)| StoredValue::new(slot, value, confidence);
        let rows = self.rows.into_iter();
        let rows = rows.map(|(row, values)| {
            (
                InputId::Entry(row),
                Votes { values: values.into_iter().map(value).collect(), decision: None },
            )
        });
        let slots = self.slots.into_iter().map(|(name, OldSlot { index, key, values })| {
            (name, AgentSlot { index, key: key.map(PublicKey), values })
        });
        let latest = self.latest.into_iter().map(|(name, latest)| {
            let OldLatestReport { sent_at, digest, version } = latest;
            (
                name,
                LatestReport { sent_at, digest, version: SystemVersion(version), floor: sent_at },
            )
        });
        Reports::from_parts(
            rows.collect(),
            BTreeMap::new(),
            slots.collect(),
            latest.collect(),
            members,
        )
    }
}

impl From<OldReports> for Reports {
    fn from(old: OldReports) -> Self {
        let members = old.members.into_iter().map(|(name, member)| (name, member.into()));
        old.values.with_members(members.collect())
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
            rhythm: Rhythm::default(),
            silent_since: None,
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
            inputs: BTreeMap::new(),
            time_to_live: old.time_to_live,
            network_latency: old.network_latency,
            signature: old.signature,
            received_at: old.received_at,
            corrects_clock: false,
            author: old.author.into(),
        }
    }
}

impl From<ReportOfFormat12> for CostReport {
    fn from(old: ReportOfFormat12) -> Self {
        Self {
            agent: old.agent,
            action: Action::Report,
            sent_at: old.sent_at,
            confidence: old.confidence,
            withdraws: old.withdraws,
            costs: old.costs,
            labels: old.labels,
            inputs: BTreeMap::new(),
            time_to_live: None,
            network_latency: None,
            signature: old.signature,
            // This is not stored. It decides nothing, because no agent of format 12 has a time to live.
            received_at: old.sent_at.unwrap_or_default(),
            corrects_clock: false,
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
