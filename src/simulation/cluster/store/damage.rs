//! The injected corruption of stored records.

use std::sync::Arc;

use rand::RngExt;

use super::{Contents, SessionEntry, Store};

/// How an injected fault corrupts a record in the simulated store: by flipping a bit or by
/// truncating it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// One randomly chosen bit of a stored record is flipped.
    BitFlip,
    /// The end of the record is cut off.
    Truncation,
}

impl Store {
    /// Corrupts a random record of a random session that is not deleted. Returns whether it
    /// corrupted one.
    pub fn damage(&self, damage: Damage) -> bool {
        let mut contents = self.contents();
        let Contents { rng, sessions, .. } = &mut *contents;
        let mut candidates: Vec<&mut SessionEntry> =
            sessions.values_mut().filter(|entry| !entry.state.is_deleted).collect();
        if candidates.is_empty() {
            return false;
        }

        let index = rng.random_range(0..candidates.len());
        let entry = &mut candidates[index];
        let records = 1 + entry.updates.len();
        let record = match rng.random_range(0..records) {
            0 => &mut entry.checkpoint,
            number => &mut entry.updates[number - 1],
        };
        if record.is_empty() {
            return false;
        }

        match damage {
            Damage::BitFlip => {
                let bit = rng.random_range(0..8 * record.len());
                Arc::make_mut(record)[bit / 8] ^= 1 << (bit % 8);
            }
            Damage::Truncation => {
                let length = rng.random_range(1..record.len().max(2));
                Arc::make_mut(record).truncate(length);
            }
        }
        entry.is_damaged = true;
        true
    }
}
