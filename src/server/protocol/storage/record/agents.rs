//! The stored form of a session's agents and the values that they have reported.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use weir_policy::ids::{PublicKey, SystemVersion};
use weir_policy::reports::membership::{AgentState, Member};
use weir_policy::reports::rhythm::Rhythm;
use weir_policy::reports::{AgentSlot, InputId, InputRecord, LatestReport, Reports};

use super::RecordError;
use super::values::Nanoseconds;
use super::votes::{NamedVotes, ReportedValues, StoredDecisions};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredAgents<'a> {
    #[serde(borrow)]
    members: Vec<StoredMember<'a>>,
    slots: Vec<StoredSlot<'a>>,
    latest: Vec<StoredLatestReport<'a>>,
    values: ReportedValues,
    #[serde(default, skip_serializing_if = "StoredDecisions::is_empty")]
    decisions: StoredDecisions,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    named: Option<NamedVotes<'a>>,
    /// The name, `min_reporters`, `sent_at` and `time` of each record of an input.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    inputs: Vec<(&'a str, Option<u16>, i64, i64)>,
}

#[derive(Serialize, Deserialize)]
struct StoredMember<'a> {
    name: &'a str,
    state: StoredState,
    since: i64,
    last_heard: i64,
    reports: u64,
    confidence: f64,
    network_latency: Option<f64>,
    time_to_live: Option<Nanoseconds>,
    /// The interval, and the number of pauses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rhythm: Option<(Nanoseconds, u8)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    silent_since: Option<i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredState {
    Active,
    Left,
    Expired,
    Removed,
}

#[derive(Serialize, Deserialize)]
struct StoredSlot<'a> {
    name: &'a str,
    index: u16,
    public_key: Option<ByteArray<32>>,
    values: usize,
}

#[derive(Serialize, Deserialize)]
struct StoredLatestReport<'a> {
    name: &'a str,
    sent_at: i64,
    digest: ByteArray<32>,
    version: u64,
    /// `sent_at` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    floor: Option<i64>,
}

impl<'a> StoredAgents<'a> {
    pub(super) fn new(reports: &'a Reports) -> Self {
        let slots = reports.slots.iter().map(|(name, &AgentSlot { index, key, values })| {
            StoredSlot { name, index, public_key: key.map(|key| key.0.into()), values }
        });
        let latest = reports.latest.iter().map(|(name, latest)| {
            let &LatestReport { sent_at, digest, version, floor } = latest;
            let floor = (floor != sent_at).then_some(floor);
            StoredLatestReport { name, sent_at, digest: digest.into(), version: version.0, floor }
        });
        let members = reports.members.iter().map(|(name, member)| StoredMember::new(name, member));
        let rows = reports.votes().iter().filter_map(|(id, votes)| match id {
            InputId::Entry(row) => Some((*row as u32, votes)),
            InputId::Named(_) => None,
        });
        let rows = Vec::from_iter(rows);
        let inputs = reports
            .records()
            .iter()
            .map(|(name, record)| (&**name, record.min_reporters, record.sent_at, record.time));
        Self {
            members: members.collect(),
            slots: slots.collect(),
            latest: latest.collect(),
            values: ReportedValues::new(&rows),
            decisions: StoredDecisions::new(&rows),
            named: NamedVotes::new(reports),
            inputs: inputs.collect(),
        }
    }

    pub(super) fn decode(self) -> Result<Reports, RecordError> {
        let slots = self.slots.into_iter().map(|StoredSlot { name, index, public_key, values }| {
            let key = public_key.map(|key| PublicKey(key.into_array()));
            (name.to_owned(), AgentSlot { index, key, values })
        });
        let latest = self.latest.into_iter().map(|latest| {
            let StoredLatestReport { name, sent_at, digest, version, floor } = latest;
            let version = SystemVersion(version);
            let floor = floor.unwrap_or(sent_at);
            (name.to_owned(), LatestReport { sent_at, digest: digest.into_array(), version, floor })
        });

        let members = self.members.into_iter().map(StoredMember::decode).collect();

        let mut rows = BTreeMap::new();
        self.values.add_to(&mut rows)?;
        self.decisions.add_to(&mut rows)?;
        let mut votes = self.named.map(NamedVotes::decode).transpose()?.unwrap_or_default();
        votes.extend(rows.into_iter().map(|(row, votes)| (InputId::Entry(row), votes)));

        let records = self.inputs.into_iter().map(|(name, min_reporters, sent_at, time)| {
            (name.into(), InputRecord { min_reporters, sent_at, time })
        });
        Ok(Reports::from_parts(
            votes,
            records.collect(),
            slots.collect(),
            latest.collect(),
            members,
        ))
    }
}

impl<'a> StoredMember<'a> {
    fn new(name: &'a str, member: &Member) -> Self {
        let &Member {
            state,
            since,
            last_heard,
            reports,
            confidence,
            network_latency,
            time_to_live,
            rhythm,
            silent_since,
        } = member;
        let state = match state {
            AgentState::Active | AgentState::Silent => StoredState::Active,
            AgentState::Left => StoredState::Left,
            AgentState::Expired => StoredState::Expired,
            AgentState::Removed => StoredState::Removed,
        };
        let time_to_live = time_to_live.map(Into::into);
        let rhythm = (rhythm != Rhythm::default()).then(|| (rhythm.interval.into(), rhythm.pauses));
        Self {
            name,
            state,
            since,
            last_heard,
            reports,
            confidence,
            network_latency,
            time_to_live,
            rhythm,
            silent_since,
        }
    }

    fn decode(self) -> (String, Member) {
        let member = Member {
            state: match self.state {
                StoredState::Active => AgentState::Active,
                StoredState::Left => AgentState::Left,
                StoredState::Expired => AgentState::Expired,
                StoredState::Removed => AgentState::Removed,
            },
            since: self.since,
            last_heard: self.last_heard,
            reports: self.reports,
            confidence: self.confidence,
            network_latency: self.network_latency,
            time_to_live: self.time_to_live.map(Into::into),
            rhythm: self.rhythm.map_or_else(Rhythm::default, |(interval, pauses)| Rhythm {
                interval: interval.into(),
                pauses,
            }),
            silent_since: self.silent_since,
        };
        (self.name.to_owned(), member)
    }
}
