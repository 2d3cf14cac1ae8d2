//! Truncation of `f64` to 32 or 16 bits, rounding toward 0. Retains the sign, the full exponent
//! range and 20 or 4 mantissa bits. Saves memory for thresholds and scale factors, which need not
//! be exact.

#[inline(always)]
pub(crate) fn to_u32(value: f64) -> u32 {
    (value.to_bits() >> 32) as u32
}

/// Rebuilds an `f64` from its upper 32 bits. For a normal number, the relative error is less than
/// 10⁻⁶.
#[inline(always)]
pub(crate) fn from_u32(bits: u32) -> f64 {
    f64::from_bits(u64::from(bits) << 32)
}

#[inline(always)]
pub(crate) fn to_u16(value: f64) -> u16 {
    (value.to_bits() >> 48) as u16
}

/// Rebuilds an `f64` from its upper 16 bits. For a normal number, the relative error is less than
/// 1/16.
#[inline(always)]
pub(crate) fn from_u16(bits: u16) -> f64 {
    f64::from_bits(u64::from(bits) << 48)
}
