//! Functions for serde's field attributes.

use serde::{Serialize, Serializer};

/// For `skip_serializing_if`: returns `true` if `value` is its type's default, such as 0 or
/// `false`.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// For `serialize_with` on a float that can overflow, such as a norm. In JSON, a non-finite value
/// is clamped instead of written as `null`. Binary formats get the value unchanged.
pub fn finite<S: Serializer>(value: &impl Floats, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        value.clamped().serialize(serializer)
    } else {
        value.serialize(serializer)
    }
}

/// An `f64`, or an `Option` or `Vec` of them, whose non-finite values can be clamped for JSON,
/// which has no infinity or NaN.
pub trait Floats: Serialize {
    /// Replaces infinities with the nearest finite number, and NaN with `f64::MAX`.
    fn clamped(&self) -> Self;
}

impl Floats for f64 {
    fn clamped(&self) -> Self {
        if self.is_nan() { f64::MAX } else { self.clamp(f64::MIN, f64::MAX) }
    }
}

impl Floats for Option<f64> {
    fn clamped(&self) -> Self {
        self.as_ref().map(f64::clamped)
    }
}

impl Floats for Vec<f64> {
    fn clamped(&self) -> Self {
        self.iter().map(f64::clamped).collect()
    }
}
