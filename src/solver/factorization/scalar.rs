//! The types of the values and of the indices that a factorization accepts.

use std::borrow::Cow;
use std::fmt::{Debug, Display};

use num_complex::Complex64;

/// The type of the entries of a matrix: `f64` or [`Complex64`].
pub trait Scalar: sealed::Scalar + Copy + Debug + Default + PartialEq + Send + Sync {}

impl Scalar for f64 {}
impl Scalar for Complex64 {}

/// The type of an index array: `u32`, `i32`, `u64`, `i64` or `usize`.
pub trait SparseIndex: sealed::Index + TryInto<u32> + Copy + Display {}

impl SparseIndex for u32 {}
impl SparseIndex for i32 {}
impl SparseIndex for u64 {}
impl SparseIndex for i64 {}
impl SparseIndex for usize {}

#[expect(unnameable_types, reason = "only this crate implements these traits")]
pub(super) mod sealed {
    use std::ops::{Mul, Sub};

    use super::{Complex64, Cow};

    pub trait Scalar: bytemuck::Pod + Sub<Output = Self> + Mul<Output = Self> {
        const IS_COMPLEX: bool;

        /// Drops the imaginary part if this type has none.
        fn from_complex(value: Complex64) -> Self;

        /// Divides without squaring the modulus of `divisor`, which could overflow.
        fn divide(self, divisor: Self) -> Self;

        fn is_finite(self) -> bool;
    }

    impl Scalar for f64 {
        const IS_COMPLEX: bool = false;

        fn from_complex(value: Complex64) -> Self {
            value.re
        }

        fn divide(self, divisor: Self) -> Self {
            self / divisor
        }

        fn is_finite(self) -> bool {
            f64::is_finite(self)
        }
    }

    impl Scalar for Complex64 {
        const IS_COMPLEX: bool = true;

        fn from_complex(value: Complex64) -> Self {
            value
        }

        fn divide(self, divisor: Self) -> Self {
            let scale = divisor.re.abs().max(divisor.im.abs());
            (self / scale) / (divisor / scale)
        }

        fn is_finite(self) -> bool {
            Complex64::is_finite(self)
        }
    }

    pub trait Index: Sized {
        /// Returns `indices` without a copy, if they have the representation of `u32`.
        fn as_u32(_indices: &[Self]) -> Option<Cow<'_, [u32]>> {
            None
        }
    }

    impl Index for u32 {
        fn as_u32(indices: &[Self]) -> Option<Cow<'_, [u32]>> {
            Some(indices.into())
        }
    }

    impl Index for i32 {
        fn as_u32(indices: &[Self]) -> Option<Cow<'_, [u32]>> {
            let signs = indices.iter().fold(0, |signs, index| signs | index);
            (signs >= 0).then(|| bytemuck::cast_slice(indices).into())
        }
    }

    impl Index for u64 {}
    impl Index for i64 {}
    impl Index for usize {}
}
