//! Incremental checksums of the rows of `A` and `b`. Each is a sum of hashes that is adjusted with
//! every accepted update, so a corrupted value or a lost update can be detected from the row alone.
//! The hash is not cryptographic: it detects accidents, not tampering.

/// The column index under which an entry of `b` is hashed. No real column has this index.
const B_COLUMN: u32 = u32::MAX;

/// The checksum of one row of `A` and its entry of `b`. It misses a corruption with probability
/// 2⁻³².
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RowDigest(u32);

impl RowDigest {
    /// Computes the checksum of a row from its `(column, value)` pairs and its right-hand side.
    pub(crate) fn new(entries: impl Iterator<Item = (u32, f64)>, b: f64) -> Self {
        let entries = entries.map(|(col, value)| hash(col, value));
        Self(entries.fold(hash(B_COLUMN, b), u32::wrapping_add))
    }

    /// Updates the checksum after the entry in column `col` has changed from `old` to `new`.
    pub(crate) fn update_entry(&mut self, col: usize, old: f64, new: f64) {
        self.update(col as u32, old, new);
    }

    /// Updates the checksum after the row's entry of `b` has changed from `old` to `new`.
    pub(crate) fn update_b(&mut self, old: f64, new: f64) {
        self.update(B_COLUMN, old, new);
    }

    fn update(&mut self, col: u32, old: f64, new: f64) {
        self.0 = self.0.wrapping_add(hash(col, new)).wrapping_sub(hash(col, old));
    }
}

/// Hashes a value together with its column. Zero hashes to 0, so it does not matter whether it is
/// stored.
///
/// Source: D. Stafford 2011, 64-bit finalizer Mix13.
fn hash(col: u32, value: f64) -> u32 {
    if value == 0.0 {
        return 0;
    }
    let mut bits = value.to_bits() ^ u64::from(col).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    ((bits ^ (bits >> 31)) >> 32) as u32
}
