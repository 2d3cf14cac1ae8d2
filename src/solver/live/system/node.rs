//! What relaxing a row needs of its unknown, packed into half a cache line.

use crate::bounds::digest::RowDigest;
use crate::sparse::kernel::truncated;

/// The mark in a column's end: the overlay holds entries of the column, too.
const OVERLAID: u32 = 1 << 31;

/// One unknown with its residual and its column, 32 bytes that never cross a cache line.
///
/// The inverse of the diagonal keeps the upper half of its number only: sign, the full range of exponents
/// and 20 bits. A step of relaxation that is wrong by 1e-6 of itself leaves 1e-6 of the residual behind;
/// `r = b − A x` holds for every step, right or wrong.
#[derive(Debug, Clone, Copy)]
#[repr(C, align(32))]
pub(crate) struct Node {
    pub r: f64,
    pub x: f64,
    /// Upper half of `1 / aᵢᵢ`, 0 for a diagonal that is 0.
    inverse: u32,
    /// What the row should hold: nothing that relaxing it needs, but it has the room.
    pub digest: RowDigest,
    column_start: u32,
    column_end: u32,
}

impl Node {
    /// With the digest of an empty row.
    pub fn empty() -> Self {
        let digest = RowDigest::default();
        Self { r: 0.0, x: 0.0, inverse: 0, digest, column_start: 0, column_end: 0 }
    }

    pub fn set_diagonal(&mut self, diagonal: f64) {
        self.inverse = if diagonal == 0.0 { 0 } else { truncated::to_u32(1.0 / diagonal) };
    }

    pub fn set_column(&mut self, range: std::ops::Range<usize>) {
        self.column_start = range.start as u32;
        self.column_end = range.end as u32;
    }

    pub fn mark_overlaid(&mut self) {
        self.column_end |= OVERLAID;
    }

    #[inline(always)]
    pub fn is_overlaid(&self) -> bool {
        self.column_end & OVERLAID != 0
    }

    /// Stored entries of the column.
    #[inline(always)]
    pub fn column(&self) -> std::ops::Range<usize> {
        self.column_start as usize..(self.column_end & !OVERLAID) as usize
    }

    #[inline(always)]
    pub fn has_diagonal(&self) -> bool {
        self.inverse != 0
    }

    /// `1 / aᵢᵢ` to 20 bits.
    #[inline(always)]
    pub fn inverse_diagonal(&self) -> f64 {
        truncated::from_u32(self.inverse)
    }

    /// At least `|aᵢᵢ|`, by few parts in a million; infinite for a diagonal that is 0.
    pub fn diagonal_bound(&self) -> f64 {
        const SLACK: f64 = 1.000_001;
        SLACK / self.inverse_diagonal().abs()
    }

    /// The inverse of the diagonal as it is kept; 0 without one.
    pub fn packed_inverse(&self) -> u32 {
        self.inverse
    }

    /// 1 where `|r|` has reached the threshold, else 0.
    #[inline(always)]
    pub fn is_active(&self, threshold: Threshold) -> u64 {
        u64::from(threshold.is_reached_by(self.r))
    }

    /// The upper half of `|r|`, ordered as `|r|` is.
    #[inline(always)]
    pub fn magnitude(&self) -> u32 {
        truncated::to_u32(self.r) & !(1 << 31)
    }
}

/// How large a residual may be: below it a row is left alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Threshold(u32);

impl Threshold {
    /// Of a positive normal number, rounded down by less than one part in a million.
    pub fn new(value: f64) -> Self {
        Self(truncated::to_u32(value))
    }

    pub fn value(self) -> f64 {
        truncated::from_u32(self.0)
    }

    /// Whether `|r|` has reached it or is not a number. Without a jump: bit patterns without their sign are
    /// ordered as the numbers are, with NaN above infinity.
    #[inline(always)]
    pub fn is_reached_by(self, r: f64) -> bool {
        truncated::to_u32(r) & !(1 << 31) >= self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_is_active_at_threshold_for_any_scale() {
        for scale in [f64::MIN_POSITIVE, 1e-200, 0.3, 7.0, 1e300] {
            let (mut node, threshold) = (Node::empty(), Threshold::new(scale));
            assert!(threshold.value() <= scale && threshold.value() > scale * (1.0 - 1e-6));
            for (r, expected) in [
                (0.0, 0),
                (scale * (1.0 - 1e-5), 0),
                (scale, 1),
                (-scale, 1),
                (f64::INFINITY, 1),
                (f64::NAN, 1),
            ] {
                node.r = r;
                assert_eq!(node.is_active(threshold), expected, "{r:e} at {scale:e}");
            }
        }
    }

    #[test]
    fn only_zero_diagonal_has_no_inverse() {
        for diagonal in [f64::MAX, -3.0, 1e-300, f64::MIN_POSITIVE] {
            let mut node = Node::empty();
            node.set_diagonal(diagonal);
            assert!((node.inverse_diagonal() * diagonal - 1.0).abs() < 4e-6, "{diagonal:e}");
            assert!(node.has_diagonal());
        }
        let mut node = Node::empty();
        node.set_diagonal(-0.0);
        assert!(!node.has_diagonal());
    }

    #[test]
    fn overlay_flag_preserves_column_range() {
        let mut node = Node::empty();
        node.set_column(7..2_147_483_647);
        assert!(!node.is_overlaid());
        node.mark_overlaid();
        assert!(node.is_overlaid());
        assert_eq!(node.column(), 7..2_147_483_647);
        assert_eq!(size_of::<Node>(), 32);
    }
}
