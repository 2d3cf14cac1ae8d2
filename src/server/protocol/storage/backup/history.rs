//! The idempotency keys and agent reports of a session in a backup. A restored session attributes
//! all of them to its version 0.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_policy::idempotency::{
    AppliedUpdate, AssignmentOrder, IdGeneration, IdempotencyTable, RecentIds, Watermark,
};
use weir_policy::ids::{PublicKey, SystemVersion};
use weir_policy::reports::membership::{MAX_AGENTS, Membership};
use weir_policy::reports::{
    AgentSlot, Decision, InputId, InputRecord, LatestReport, Reports, StoredValue, Votes,
};

use super::error::BackupError;
use crate::values::keys::Hex;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupKeys {
    /// Oldest first.
    sequences: Vec<BackupSequence>,
    newer_ids: BackupIds,
    older_ids: BackupIds,
    watermarks: Vec<BackupWatermark>,
    /// This field and the next are the order of assignments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    floors: Vec<(Hex<8>, Hex<16>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    marks: Vec<(Hex<8>, Hex<16>)>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupSequence {
    sender: String,
    sequence: u64,
    digest: Hex<8>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupIds {
    /// Pairs of the digests of a key and of its update.
    digests: Vec<(Hex<16>, Hex<8>)>,
    /// Pairs of a sender and its latest timestamp.
    latest: Vec<(String, i64)>,
}

/// Its fields may be null but not missing, so that it has enough values to pay for its memory.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupWatermark {
    sender: String,
    #[serde(deserialize_with = "Option::deserialize")]
    sequence: Option<u64>,
    #[serde(deserialize_with = "Option::deserialize")]
    sent_at: Option<i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupReports {
    agents: Vec<BackupAgent>,
    /// Those of one row are in arrival order.
    values: Vec<BackupValue>,
    latest: Vec<BackupLatestReport>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    decisions: Vec<BackupDecision>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    inputs: Vec<BackupInputRecord>,
}

/// Its fields may be null but not missing, so that it has enough values to pay for its memory.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupInputRecord {
    name: String,
    #[serde(deserialize_with = "Option::deserialize")]
    min_reporters: Option<u16>,
    #[serde(deserialize_with = "Option::deserialize")]
    sent_at: Option<i64>,
    #[serde(deserialize_with = "Option::deserialize")]
    time: Option<i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupDecision {
    row: usize,
    /// The name of a declared input. `row` is then 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    input: Option<String>,
    value: f64,
    /// Whether the input has never had a quorum. `value` is then 0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    undecided: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<i64>,
    fleet: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    reduced_since: Option<i64>,
    doubtful: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupAgent {
    name: String,
    public_key: Option<Hex<32>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupValue {
    row: usize,
    /// The name of a declared input. `row` is then 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    input: Option<String>,
    /// An index into `agents`.
    agent: u16,
    value: f64,
    confidence: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    sent_at: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    received_at: Option<i64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    repeated: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupLatestReport {
    name: String,
    sent_at: i64,
    digest: Hex<32>,
    /// Whether the agent has lost no values, so that there is no `floor`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    complete: bool,
    /// `sent_at` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    floor: Option<i64>,
}

impl BackupKeys {
    pub(crate) fn new(table: &IdempotencyTable) -> Self {
        let sequences = table.sequences().map(|(sender, sequence, applied)| BackupSequence {
            sender: sender.to_owned(),
            sequence,
            digest: to_digest(applied),
        });
        let watermarks = table.watermarks().map(|(sender, Watermark { sequence, sent_at })| {
            BackupWatermark { sender: sender.to_owned(), sequence, sent_at }
        });
        Self {
            sequences: sequences.collect(),
            newer_ids: BackupIds::new(&table.ids().newer),
            older_ids: BackupIds::new(&table.ids().older),
            watermarks: watermarks.collect(),
            floors: encode_ranks(&table.assignments.floors),
            marks: encode_ranks(&table.assignments.marks),
        }
    }

    pub(crate) fn decode(self) -> IdempotencyTable {
        let sequences = self.sequences.iter();
        let sequences = sequences.map(|key| (&*key.sender, key.sequence, to_applied(key.digest)));
        let watermarks = self.watermarks.iter().map(|mark| {
            (&*mark.sender, Watermark { sequence: mark.sequence, sent_at: mark.sent_at })
        });
        let ids = RecentIds { newer: self.newer_ids.decode(), older: self.older_ids.decode() };
        let mut table = IdempotencyTable::from_parts(sequences, watermarks, ids);
        table.assignments =
            AssignmentOrder { floors: decode_ranks(self.floors), marks: decode_ranks(self.marks) };
        table
    }
}

fn encode_ranks(ranks: &BTreeMap<u64, i128>) -> Vec<(Hex<8>, Hex<16>)> {
    ranks.iter().map(|(hash, rank)| (Hex(hash.to_le_bytes()), Hex(rank.to_le_bytes()))).collect()
}

fn decode_ranks(ranks: Vec<(Hex<8>, Hex<16>)>) -> BTreeMap<u64, i128> {
    let decode = |(Hex(hash), Hex(rank))| (u64::from_le_bytes(hash), i128::from_le_bytes(rank));
    ranks.into_iter().map(decode).collect()
}

impl BackupIds {
    fn new(IdGeneration { applied, latest }: &IdGeneration) -> Self {
        let digests =
            applied.iter().map(|(id, update)| (Hex(id.to_le_bytes()), to_digest(*update)));
        let latest = latest.iter().map(|(sender, sent_at)| (sender.to_string(), *sent_at));
        Self { digests: digests.collect(), latest: latest.collect() }
    }

    fn decode(self) -> IdGeneration {
        let digests = self.digests.into_iter();
        let applied =
            digests.map(|(Hex(id), digest)| (u128::from_le_bytes(id), to_applied(digest)));
        let latest = self.latest.into_iter().map(|(sender, sent_at)| (sender.into(), sent_at));
        IdGeneration { applied: applied.collect(), latest: latest.collect() }
    }
}

fn to_digest(update: AppliedUpdate) -> Hex<8> {
    Hex(update.content_digest.to_le_bytes())
}

fn to_applied(Hex(digest): Hex<8>) -> AppliedUpdate {
    AppliedUpdate { version: SystemVersion(0), content_digest: u64::from_le_bytes(digest) }
}

impl BackupReports {
    pub(crate) fn new(reports: &Reports) -> Self {
        // The indices of the slots may have gaps, so a value refers to its agent's place in `agents`.
        let indices = reports.slots.values().map(|slot| slot.index);
        let places: BTreeMap<u16, u16> = indices.zip(0..).collect();
        let known = |time: i64| (time != StoredValue::NEVER).then_some(time);

        let mut values = vec![];
        let mut decisions = vec![];
        for (id, votes) in reports.votes() {
            let (row, input) = match id {
                InputId::Entry(row) => (*row, None),
                InputId::Named(name) => (0, Some(name.to_string())),
            };
            values.extend(votes.values.iter().map(|stored| BackupValue {
                row,
                input: input.clone(),
                agent: places[&stored.slot],
                value: stored.value,
                confidence: stored.confidence,
                sent_at: known(stored.sent_at),
                received_at: known(stored.received_at),
                repeated: stored.is_repeated,
            }));
            decisions.extend(votes.decision.map(|decision| BackupDecision {
                row,
                input,
                value: decision.value.unwrap_or_default(),
                undecided: decision.value.is_none(),
                time: decision.time,
                fleet: decision.fleet,
                reduced_since: decision.reduced_since,
                doubtful: decision.is_doubtful,
            }));
        }

        let agents = reports.slots.iter().map(|(name, slot)| BackupAgent {
            name: name.clone(),
            public_key: slot.key.map(|key| Hex(key.0)),
        });
        let latest = reports.latest.iter().map(|(name, report)| BackupLatestReport {
            name: name.clone(),
            sent_at: report.sent_at,
            digest: Hex(report.digest),
            complete: report.floor == StoredValue::NEVER,
            floor: known(report.floor).filter(|floor| *floor != report.sent_at),
        });
        let inputs = reports.records().iter().map(|(name, record)| BackupInputRecord {
            name: name.to_string(),
            min_reporters: record.min_reporters,
            sent_at: known(record.sent_at),
            time: known(record.time),
        });
        Self {
            agents: agents.collect(),
            values,
            latest: latest.collect(),
            decisions,
            inputs: inputs.collect(),
        }
    }

    /// Iterates over the names of the agents that have values.
    pub(crate) fn agents(&self) -> impl Iterator<Item = &String> {
        self.agents.iter().map(|agent| &agent.name)
    }

    /// Returns reports that have yet to pass [`Reports::is_valid`].
    pub(crate) fn decode(self, members: Membership) -> Result<Reports, BackupError> {
        if self.agents.len() > MAX_AGENTS {
            return Err(BackupError::invalid(format!("more than {MAX_AGENTS} agents")));
        }

        let id = |row, input: Option<String>| {
            input.map_or(InputId::Entry(row), |name| InputId::named(&name))
        };
        let mut rows = BTreeMap::<InputId, Votes>::new();
        let mut counts = vec![0_usize; self.agents.len()];
        for listed in self.values {
            let Some(count) = counts.get_mut(usize::from(listed.agent)) else {
                return Err(BackupError::invalid("`reports` is out of range"));
            };
            *count += 1;
            let empty = || Votes { values: Vec::with_capacity(1), decision: None };
            rows.entry(id(listed.row, listed.input)).or_insert_with(empty).values.push(
                StoredValue {
                    sent_at: listed.sent_at.unwrap_or(StoredValue::NEVER),
                    received_at: listed.received_at.unwrap_or(StoredValue::NEVER),
                    is_repeated: listed.repeated,
                    ..StoredValue::new(listed.agent, listed.value, listed.confidence)
                },
            );
        }
        for listed in self.decisions {
            rows.entry(id(listed.row, listed.input)).or_default().decision = Some(Decision {
                value: (!listed.undecided).then_some(listed.value),
                time: listed.time,
                fleet: listed.fleet,
                reduced_since: listed.reduced_since,
                is_doubtful: listed.doubtful,
            });
        }

        let slots =
            self.agents.into_iter().zip(0..).map(|(BackupAgent { name, public_key }, index)| {
                let key = public_key.map(|Hex(key)| PublicKey(key));
                (name, AgentSlot { index, key, values: counts[index as usize] })
            });
        let latest = self.latest.into_iter().map(|latest| {
            let BackupLatestReport { name, sent_at, digest: Hex(digest), complete, floor } = latest;
            let floor = if complete { StoredValue::NEVER } else { floor.unwrap_or(sent_at) };
            (name, LatestReport { sent_at, digest, version: SystemVersion(0), floor })
        });
        let records = self.inputs.into_iter().map(|record| {
            let [sent_at, time] =
                [record.sent_at, record.time].map(|time| time.unwrap_or(StoredValue::NEVER));
            (record.name.into(), InputRecord { min_reporters: record.min_reporters, sent_at, time })
        });
        Ok(Reports::from_parts(rows, records.collect(), slots.collect(), latest.collect(), members))
    }
}
