//! The stored form of a session's idempotency keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_policy::idempotency::{
    AppliedUpdate, AssignmentOrder, IdGeneration, IdempotencyTable, RecentIds, Watermark,
};
use weir_policy::ids::SystemVersion;

use super::RecordError;
use super::values::Array;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredKeys<'a> {
    #[serde(borrow)]
    sequences: StoredSequences<'a>,
    newer_ids: StoredIds<'a>,
    older_ids: StoredIds<'a>,
    watermarks: Vec<StoredWatermark<'a>>,
    /// This field and the next are the order of assignments.
    #[serde(default, skip_serializing_if = "StoredRanks::is_empty")]
    floors: StoredRanks,
    #[serde(default, skip_serializing_if = "StoredRanks::is_empty")]
    marks: StoredRanks,
}

/// A table of hashes, each with a sequence number or a timestamp in two's complement.
#[derive(Default, Serialize, Deserialize)]
struct StoredRanks {
    hashes: Array<'static, u64>,
    ranks: Array<'static, u128>,
}

/// A table of sequence numbers, oldest first.
#[derive(Serialize, Deserialize)]
struct StoredSequences<'a> {
    #[serde(borrow)]
    senders: Vec<&'a str>,
    sequences: Array<'a, u64>,
    updates: StoredAppliedUpdates,
}

#[derive(Serialize, Deserialize)]
struct StoredIds<'a> {
    /// This field and the next are a table of the digests of IDs, and their updates.
    ids: Array<'a, u128>,
    updates: StoredAppliedUpdates,
    /// Pairs of a sender and its latest timestamp.
    #[serde(borrow)]
    latest: Vec<(&'a str, i64)>,
}

#[derive(Serialize, Deserialize)]
struct StoredAppliedUpdates {
    versions: Array<'static, u64>,
    digests: Array<'static, u64>,
}

#[derive(Serialize, Deserialize)]
struct StoredWatermark<'a> {
    sender: &'a str,
    sequence: Option<u64>,
    sent_at: Option<i64>,
}

impl<'a> StoredKeys<'a> {
    pub(super) fn new(table: &'a IdempotencyTable) -> Self {
        let keys = Vec::from_iter(table.sequences());
        let sequences = StoredSequences {
            senders: keys.iter().map(|&(sender, _, _)| sender).collect(),
            sequences: keys.iter().map(|&(_, sequence, _)| sequence).collect(),
            updates: StoredAppliedUpdates::new(keys.iter().map(|(_, _, update)| update)),
        };
        let watermarks = table.watermarks().map(|(sender, Watermark { sequence, sent_at })| {
            StoredWatermark { sender, sequence, sent_at }
        });
        Self {
            sequences,
            newer_ids: StoredIds::new(&table.ids().newer),
            older_ids: StoredIds::new(&table.ids().older),
            watermarks: watermarks.collect(),
            floors: StoredRanks::new(&table.assignments.floors),
            marks: StoredRanks::new(&table.assignments.marks),
        }
    }

    pub(super) fn decode(self) -> Result<IdempotencyTable, RecordError> {
        let StoredSequences { senders, sequences, updates } = self.sequences;
        let sequences = sequences.into_column(senders.len())?;
        let updates = updates.decode(senders.len())?;
        let keys = (0..senders.len()).map(|key| (senders[key], sequences[key], updates[key]));

        let watermarks = self.watermarks.into_iter().map(|watermark| {
            let StoredWatermark { sender, sequence, sent_at } = watermark;
            (sender, Watermark { sequence, sent_at })
        });
        let ids = RecentIds { newer: self.newer_ids.decode()?, older: self.older_ids.decode()? };
        let mut table = IdempotencyTable::from_parts(keys, watermarks, ids);
        table.assignments =
            AssignmentOrder { floors: self.floors.decode()?, marks: self.marks.decode()? };
        Ok(table)
    }
}

impl StoredRanks {
    fn new(ranks: &BTreeMap<u64, i128>) -> Self {
        Self {
            hashes: ranks.keys().copied().collect(),
            ranks: ranks.values().map(|rank| rank.cast_unsigned()).collect(),
        }
    }

    fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    fn decode(self) -> Result<BTreeMap<u64, i128>, RecordError> {
        let ranks = self.ranks.into_column(self.hashes.len())?.into_iter().map(u128::cast_signed);
        Ok(self.hashes.into_vec().into_iter().zip(ranks).collect())
    }
}

impl<'a> StoredIds<'a> {
    fn new(IdGeneration { applied, latest }: &'a IdGeneration) -> Self {
        Self {
            ids: applied.keys().copied().collect(),
            updates: StoredAppliedUpdates::new(applied.values()),
            latest: latest.iter().map(|(sender, sent_at)| (&**sender, *sent_at)).collect(),
        }
    }

    fn decode(self) -> Result<IdGeneration, RecordError> {
        let updates = self.updates.decode(self.ids.len())?;
        let applied = self.ids.into_vec().into_iter().zip(updates);
        let latest = self.latest.into_iter().map(|(sender, sent_at)| (sender.into(), sent_at));
        Ok(IdGeneration { applied: applied.collect(), latest: latest.collect() })
    }
}

impl StoredAppliedUpdates {
    fn new<'a>(updates: impl Iterator<Item = &'a AppliedUpdate> + Clone) -> Self {
        Self {
            versions: updates.clone().map(|update| update.version.0).collect(),
            digests: updates.map(|update| update.content_digest).collect(),
        }
    }

    fn decode(self, count: usize) -> Result<Vec<AppliedUpdate>, RecordError> {
        let versions = self.versions.into_column(count)?.into_iter().map(SystemVersion);
        let updates = versions.zip(self.digests.into_column(count)?);
        Ok(updates
            .map(|(version, content_digest)| AppliedUpdate { version, content_digest })
            .collect())
    }
}
