//! The stored form of a session's agents and the values that they have reported.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use weir_policy::ids::{PublicKey, SystemVersion};
use weir_policy::reports::membership::{AgentState, Member};
use weir_policy::reports::{AgentSlot, LatestReport, Reports, StoredValue};

use super::RecordError;
use super::values::{Array, Nanoseconds};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredAgents<'a> {
    #[serde(borrow)]
    members: Vec<StoredMember<'a>>,
    slots: Vec<StoredSlot<'a>>,
    latest: Vec<StoredLatestReport<'a>>,
    values: ReportedValues,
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
}

/// A table of values. Those of one row of `b` are in arrival order.
#[derive(Serialize, Deserialize)]
struct ReportedValues {
    rows: Array<'static, u32>,
    /// The `index` of a slot.
    slots: Array<'static, u16>,
    values: Array<'static, f64>,
    confidences: Array<'static, f64>,
}

impl<'a> StoredAgents<'a> {
    pub(super) fn new(reports: &'a Reports) -> Self {
        let slots = reports.slots.iter().map(|(name, &AgentSlot { index, key, values })| {
            StoredSlot { name, index, public_key: key.map(|key| key.0.into()), values }
        });
        let latest = reports.latest.iter().map(|(name, latest)| {
            let &LatestReport { sent_at, digest, version } = latest;
            StoredLatestReport { name, sent_at, digest: digest.into(), version: version.0 }
        });
        let members = reports.members.iter().map(|(name, member)| StoredMember::new(name, member));
        Self {
            members: members.collect(),
            slots: slots.collect(),
            latest: latest.collect(),
            values: ReportedValues::new(reports),
        }
    }

    pub(super) fn decode(self) -> Result<Reports, RecordError> {
        let slots = self.slots.into_iter().map(|StoredSlot { name, index, public_key, values }| {
            let key = public_key.map(|key| PublicKey(key.into_array()));
            (name.to_owned(), AgentSlot { index, key, values })
        });
        let latest = self.latest.into_iter().map(|latest| {
            let StoredLatestReport { name, sent_at, digest, version } = latest;
            let version = SystemVersion(version);
            (name.to_owned(), LatestReport { sent_at, digest: digest.into_array(), version })
        });

        let mut reports = Reports {
            rows: Default::default(),
            slots: slots.collect(),
            latest: latest.collect(),
            members: self.members.into_iter().map(StoredMember::decode).collect(),
        };
        self.values.add_to(&mut reports)?;
        Ok(reports)
    }
}

impl ReportedValues {
    fn new(reports: &Reports) -> Self {
        let rows = reports.rows.iter().flat_map(|(&row, values)| values.iter().map(move |_| row));
        let values = || reports.rows.values().flatten();
        Self {
            rows: rows.map(|row| row as u32).collect(),
            slots: values().map(|&StoredValue(slot, _, _)| slot).collect(),
            values: values().map(|&StoredValue(_, value, _)| value).collect(),
            confidences: values().map(|&StoredValue(_, _, confidence)| confidence).collect(),
        }
    }

    fn add_to(self, reports: &mut Reports) -> Result<(), RecordError> {
        let rows = self.rows.into_vec();
        let slots = self.slots.into_column(rows.len())?;
        let values = self.values.into_column(rows.len())?;
        let confidences = self.confidences.into_column(rows.len())?;

        let mut start = 0;
        for same_row in rows.chunk_by(PartialEq::eq) {
            let places = start..start + same_row.len();
            start = places.end;
            let stored =
                places.map(|place| StoredValue(slots[place], values[place], confidences[place]));
            reports.rows.insert(same_row[0] as usize, stored.collect());
        }
        Ok(())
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
        } = member;
        let state = match state {
            AgentState::Active => StoredState::Active,
            AgentState::Left => StoredState::Left,
            AgentState::Expired => StoredState::Expired,
            AgentState::Removed => StoredState::Removed,
        };
        let time_to_live = time_to_live.map(Into::into);
        Self { name, state, since, last_heard, reports, confidence, network_latency, time_to_live }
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
        };
        (self.name.to_owned(), member)
    }
}
