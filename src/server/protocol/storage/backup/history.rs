//! The idempotency keys and agent reports of a session in a backup. A restored session attributes
//! all of them to its version 0.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_policy::idempotency::{
    AppliedUpdate, IdGeneration, IdempotencyTable, RecentIds, Watermark,
};
use weir_policy::ids::{PublicKey, SystemVersion};
use weir_policy::reports::membership::MAX_AGENTS;
use weir_policy::reports::{AgentSlot, LatestReport, Reports, StoredValue};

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
    /// An index into `agents`.
    agent: u16,
    value: f64,
    confidence: f64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupLatestReport {
    name: String,
    sent_at: i64,
    digest: Hex<32>,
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
        }
    }

    pub(crate) fn decode(self) -> IdempotencyTable {
        let sequences = self.sequences.iter();
        let sequences = sequences.map(|key| (&*key.sender, key.sequence, to_applied(key.digest)));
        let watermarks = self.watermarks.iter().map(|mark| {
            (&*mark.sender, Watermark { sequence: mark.sequence, sent_at: mark.sent_at })
        });
        let ids = RecentIds { newer: self.newer_ids.decode(), older: self.older_ids.decode() };
        IdempotencyTable::from_parts(sequences, watermarks, ids)
    }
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
    pub(crate) fn new(Reports { rows, slots, latest, members: _ }: &Reports) -> Self {
        // The indices of the slots may have gaps, so a value refers to its agent's place in `agents`.
        let places: BTreeMap<u16, u16> = slots.values().map(|slot| slot.index).zip(0..).collect();
        let mut values = vec![];
        for (&row, stored) in rows {
            values.extend(stored.iter().map(|&StoredValue(slot, value, confidence)| BackupValue {
                row,
                agent: places[&slot],
                value,
                confidence,
            }));
        }

        let agents = slots.iter().map(|(name, slot)| BackupAgent {
            name: name.clone(),
            public_key: slot.key.map(|key| Hex(key.0)),
        });
        let latest = latest.iter().map(|(name, report)| BackupLatestReport {
            name: name.clone(),
            sent_at: report.sent_at,
            digest: Hex(report.digest),
        });
        Self { agents: agents.collect(), values, latest: latest.collect() }
    }

    /// Returns reports without members, which have yet to pass [`Reports::is_valid`].
    pub(crate) fn decode(self) -> Result<Reports, BackupError> {
        if self.agents.len() > MAX_AGENTS {
            return Err(BackupError::invalid(format!("more than {MAX_AGENTS} agents")));
        }

        let mut reports = Reports::default();
        let mut counts = vec![0_usize; self.agents.len()];
        for BackupValue { row, agent, value, confidence } in self.values {
            let Some(count) = counts.get_mut(usize::from(agent)) else {
                return Err(BackupError::invalid("`reports` is out of range"));
            };
            *count += 1;
            let stored = reports.rows.entry(row).or_insert_with(|| Vec::with_capacity(1));
            stored.push(StoredValue(agent, value, confidence));
        }

        for (BackupAgent { name, public_key }, index) in self.agents.into_iter().zip(0..) {
            let key = public_key.map(|Hex(key)| PublicKey(key));
            reports.slots.insert(name, AgentSlot { index, key, values: counts[index as usize] });
        }
        for BackupLatestReport { name, sent_at, digest: Hex(digest) } in self.latest {
            reports
                .latest
                .insert(name, LatestReport { sent_at, digest, version: SystemVersion(0) });
        }
        Ok(reports)
    }
}
