//! What a row of `A` and `b` should hold, as a sum of hashes that follows every accepted change: so
//! that a value that was altered behind the back of the changes, or a change that was told but not stored,
//! is seen from the row alone. Against accidents, not against forgers.

/// Takes the place of a column for an entry of `b`, which no column has.
const RHS_COLUMN: u32 = u32::MAX;

/// Of one row: an altered one goes unseen with a chance of 2⁻³².
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RowDigest(u32);

impl RowDigest {
    /// Of a row with these columns and values, as it is. O(its entries).
    pub fn new(entries: impl Iterator<Item = (u32, f64)>, rhs: f64) -> Self {
        let entries = entries.map(|(col, value)| hash(col, value));
        Self(entries.fold(hash(RHS_COLUMN, rhs), u32::wrapping_add))
    }

    /// The row's entry in column `col` was `old` and is `new`.
    pub fn update_entry(&mut self, col: usize, old: f64, new: f64) {
        self.update(col as u32, old, new);
    }

    /// Its entry of `b` was `old` and is `new`.
    pub fn update_rhs(&mut self, old: f64, new: f64) {
        self.update(RHS_COLUMN, old, new);
    }

    fn update(&mut self, col: u32, old: f64, new: f64) {
        self.0 = self.0.wrapping_add(hash(col, new)).wrapping_sub(hash(col, old));
    }
}

/// Of a value at its place; 0 for a zero, which may or may not be stored.
///
/// Source: D. Stafford 2011, a finalizer of 64 bits (mix 13).
fn hash(col: u32, value: f64) -> u32 {
    if value == 0.0 {
        return 0;
    }
    let mut bits = value.to_bits() ^ u64::from(col).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    ((bits ^ (bits >> 31)) >> 32) as u32
}
