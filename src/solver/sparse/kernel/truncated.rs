//! Numbers in half or a quarter of their room: sign, the full range of exponents and 20 or 4 bits, rounded
//! towards 0. For what is compared or scaled with, and need not be exact.

#[inline(always)]
pub(crate) fn to_u32(value: f64) -> u32 {
    (value.to_bits() >> 32) as u32
}

/// What is left of the number: less than one part in a million below it, for a normal one.
#[inline(always)]
pub(crate) fn from_u32(bits: u32) -> f64 {
    f64::from_bits(u64::from(bits) << 32)
}

#[inline(always)]
pub(crate) fn to_u16(value: f64) -> u16 {
    (value.to_bits() >> 48) as u16
}

/// What is left of the number: less than one part in sixteen below it, for a normal one.
#[inline(always)]
pub(crate) fn from_u16(bits: u16) -> f64 {
    f64::from_bits(u64::from(bits) << 48)
}
