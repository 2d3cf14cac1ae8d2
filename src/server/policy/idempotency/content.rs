//! Digests of updates and systems, which distinguish a retry from another use of the same key.

use weir_solver::advanced::{Edit, LinearSystem, UpdateParts};
use weir_solver::{Change, Network, Update};

use crate::digest::DigestInput;

/// Number of array items that are converted to bytes and hashed at a time.
const CHUNK_ITEMS: usize = 1_024;

/// What an idempotency key stands for: an update, or the system in a replacement.
pub trait Content {
    /// Returns a platform-independent digest of the content. Backups contain it, so it must not
    /// change for existing content.
    fn digest(&self) -> u64;
}

impl Content for Update {
    fn digest(&self) -> u64 {
        let UpdateParts { b, entries, network, assignments } = self.parts();
        let assignments = assignments.unwrap_or_default();
        let mut hasher = EditHasher::default();

        for &Edit { position, change, old_value } in b.iter() {
            hasher.add(b'b', &[position.row], change, old_value);
        }
        for &(row, value) in assignments.b() {
            hasher.add(b'b', &[row as usize], Change::Set(value), None);
        }
        for &Edit { position, change, old_value } in entries.iter() {
            hasher.add(b'A', &[position.row, position.col], change, old_value);
        }
        hasher.add_entries(assignments.entries());

        let EditHasher { mut hasher, buffer } = hasher;
        hasher.update(&buffer);
        if let Some(edits) = network {
            hasher.update(b"N").update(DigestInput::default().add(&*edits).as_bytes());
        }
        short_digest(&hasher)
    }
}

impl Content for (&LinearSystem, Option<&Network>) {
    fn digest(&self) -> u64 {
        let &(system, network) = self;
        let mut input = DigestInput::default();
        input.add(system.digest()).add(network);
        short_digest(blake3::Hasher::new().update(input.as_bytes()))
    }
}

impl Content for LinearSystem {
    fn digest(&self) -> u64 {
        let mut hasher = blake3::Hasher::new();
        let rows = self.rows();
        hasher.update(b"S").update(&(self.order() as u64).to_le_bytes());
        for indices in rows.pointers().chunks(CHUNK_ITEMS).chain(rows.indices().chunks(CHUNK_ITEMS))
        {
            hasher.update(
                Vec::from_iter(indices.iter().map(|index| index.to_le_bytes())).as_flattened(),
            );
        }
        for values in rows.values().chunks(CHUNK_ITEMS).chain(self.b().chunks(CHUNK_ITEMS)) {
            hasher.update(
                Vec::from_iter(values.iter().map(|value| value.to_le_bytes())).as_flattened(),
            );
        }
        short_digest(&hasher)
    }
}

fn short_digest(hasher: &blake3::Hasher) -> u64 {
    let mut digest = [0; 8];
    hasher.finalize_xof().fill(&mut digest);
    u64::from_le_bytes(digest)
}

/// Hashes edits in blocks, because BLAKE3 uses SIMD instructions only for long inputs.
///
/// An edit is hashed as the following bytes, with all numbers in little-endian order:
///
/// 1. its target, `b` or `A`;
/// 2. its row and, for `A`, its column, as `u64`;
/// 3. `=` for an assignment or `+` for an addition, and the value as `f64`;
/// 4. if it has an old value, `?` and that value.
#[derive(Default)]
struct EditHasher {
    hasher: blake3::Hasher,
    buffer: Vec<u8>,
}

impl EditHasher {
    const BLOCK_BYTES: usize = 16 << 10;
    /// Length of an assignment to `A` without an old value.
    const ENTRY_BYTES: usize = 26;

    #[inline]
    fn add(&mut self, target: u8, position: &[usize], change: Change, old_value: Option<f64>) {
        let buffer = &mut self.buffer;
        buffer.reserve(64);
        buffer.push(target);
        for &index in position {
            buffer.extend((index as u64).to_le_bytes());
        }
        let (operator, operand) = match change {
            Change::Set(value) => (b'=', value),
            Change::Add(value) => (b'+', value),
        };
        buffer.push(operator);
        buffer.extend(operand.to_le_bytes());
        if let Some(old_value) = old_value {
            buffer.push(b'?');
            buffer.extend(old_value.to_le_bytes());
        }
        self.hash_full_block();
    }

    /// Works like [`add`](Self::add) for each assignment to `A`, whose records have one length.
    fn add_entries(&mut self, entries: &[(u32, u32, f64)]) {
        let record = |&(row, col, value): &(u32, u32, f64)| {
            // The upper four bytes of the row and of the column remain 0.
            let mut bytes = [0; Self::ENTRY_BYTES];
            bytes[0] = b'A';
            bytes[1..5].copy_from_slice(&row.to_le_bytes());
            bytes[9..13].copy_from_slice(&col.to_le_bytes());
            bytes[17] = b'=';
            bytes[18..].copy_from_slice(&value.to_le_bytes());
            bytes
        };
        for chunk in entries.chunks(Self::BLOCK_BYTES / Self::ENTRY_BYTES) {
            self.buffer.extend_from_slice(Vec::from_iter(chunk.iter().map(record)).as_flattened());
            self.hash_full_block();
        }
    }

    #[inline]
    fn hash_full_block(&mut self) {
        if self.buffer.len() >= Self::BLOCK_BYTES {
            self.hasher.update(&self.buffer[..Self::BLOCK_BYTES]);
            self.buffer.drain(..Self::BLOCK_BYTES);
        }
    }
}
