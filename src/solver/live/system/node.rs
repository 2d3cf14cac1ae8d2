//! The per-row data that relaxation needs, packed into half a cache line.

use crate::bounds::digest::RowDigest;
use crate::sparse::kernel::truncated;

/// The flag in `column_end` that marks a column with entries in the overlay.
const OVERLAID: u32 = 1 << 31;

/// One unknown with its residual and the range of its column. 32 bytes, aligned so that it never
/// crosses a cache line.
///
/// Only the upper 32 bits of the inverse diagonal are stored: the sign, the full exponent and 20
/// mantissa bits. A relaxation step with a relative error of 1e-6 merely leaves 1e-6 of the
/// residual behind, and `r = b − A x` holds for any step.
#[derive(Debug, Clone, Copy)]
#[repr(C, align(32))]
pub(crate) struct Node {
    pub r: f64,
    pub x: f64,
    /// The upper 32 bits of `1 / aᵢᵢ`, or 0 if the diagonal is zero.
    inverse: u32,
    /// The checksum of the row. Relaxation does not need it, but it fits in the padding.
    pub digest: RowDigest,
    column_start: u32,
    column_end: u32,
}

impl Node {
    /// Returns the data of a blank row: zero `x` and residual, no diagonal or column entries, and
    /// the checksum of an empty row.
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

    /// Returns the index range of this unknown's column of `A` in the compressed column storage.
    #[inline(always)]
    pub fn column(&self) -> std::ops::Range<usize> {
        self.column_start as usize..(self.column_end & !OVERLAID) as usize
    }

    #[inline(always)]
    pub fn has_diagonal(&self) -> bool {
        self.inverse != 0
    }

    /// Returns `1 / aᵢᵢ`, truncated to 20 mantissa bits.
    #[inline(always)]
    pub fn inverse_diagonal(&self) -> f64 {
        truncated::from_u32(self.inverse)
    }

    /// Returns an upper bound on `|aᵢᵢ|` that is within a few parts per million. Infinite if the
    /// diagonal is zero.
    pub fn diagonal_bound(&self) -> f64 {
        const SLACK: f64 = 1.000_001;
        SLACK / self.inverse_diagonal().abs()
    }

    /// Returns the upper 32 bits of `1 / aᵢᵢ`, or 0 if the diagonal is zero.
    pub fn packed_inverse(&self) -> u32 {
        self.inverse
    }

    /// Returns 1 if `|r|` is at or above the threshold, otherwise 0.
    #[inline(always)]
    pub fn is_active(&self, threshold: Threshold) -> u64 {
        u64::from(threshold.is_reached_by(self.r))
    }

    /// Returns the upper 32 bits of `|r|`, which have the same ordering as `|r|`.
    #[inline(always)]
    pub fn magnitude(&self) -> u32 {
        truncated::to_u32(self.r) & !(1 << 31)
    }
}

/// The residual magnitude at which a row becomes active, stored as the upper 32 bits of a float.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Threshold(u32);

impl Threshold {
    /// Converts a positive normal number, rounding it down by less than one part per million.
    pub fn new(value: f64) -> Self {
        Self(truncated::to_u32(value))
    }

    pub fn value(self) -> f64 {
        truncated::from_u32(self.0)
    }

    /// Returns whether `|r|` is at or above the threshold, or is NaN. Branch-free: without the
    /// sign, the bit patterns of floats are ordered like their values, with NaN above infinity.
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
