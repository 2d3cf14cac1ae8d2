//! A scalar type that makes faer's factorizations cancellable.
//!
//! A faer factorization is a single call that can take minutes and accepts no callback, but it is
//! generic over its scalar type. It requests the scalar's `1` before every dense block and at every
//! column of LU. [`CancellableF64`] checks for cancellation there, and unwinds if it was requested.
//! All arithmetic is delegated to `f64`, so results are bit-identical.
//!
//! The fill-reducing ordering uses only integers and cannot be cancelled. Instead, `separator`
//! rejects graphs whose factor cannot fit in the memory limit before they are ordered. With a limit
//! of tens of gigabytes, an ordering can still take half a minute.

use std::cell::RefCell;
use std::ops::{
    Add, AddAssign, Div, DivAssign, Mul, MulAssign, Neg, Rem, RemAssign, Sub, SubAssign,
};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use faer::traits::{ComplexField, RealField, SimdCapabilities};
use num_traits::{Num, One, Zero};
use pulp::Simd;

use crate::types::cancel::CancelToken;

thread_local! {
    /// The cancellation token of the factorization or solve running on this thread. It is
    /// thread-local because `one_impl`, which checks it, takes no arguments.
    static CANCEL_TOKEN: RefCell<Option<CancelToken>> = const { RefCell::new(None) };
}

/// The error and unwind payload of a cancelled computation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cancelled;

/// Runs `work`, a faer computation on [`CancellableF64`] scalars, until it completes or `cancel` is
/// triggered.
///
/// The token is checked once per dense block, thousands of times per second. Cancellation frees all
/// partial results.
pub(crate) fn run_cancellable<T>(
    cancel: &CancelToken,
    work: impl FnOnce() -> T,
) -> Result<T, Cancelled> {
    CANCEL_TOKEN.set(Some(cancel.clone()));
    let result = catch_unwind(AssertUnwindSafe(work));
    CANCEL_TOKEN.set(None);
    result.or_else(|payload| match payload.downcast::<Cancelled>() {
        Ok(cancelled) => Err(*cancelled),
        Err(panic) => resume_unwind(panic),
    })
}

/// Unwinds if the computation running on this thread has been cancelled. The panic hook does not
/// run, so nothing is printed.
pub(crate) fn check_cancelled() {
    let cancel = CANCEL_TOKEN
        .with_borrow(|token| token.as_ref().is_some_and(|cancel| cancel.is_cancelled()));
    if cancel {
        resume_unwind(Box::new(Cancelled));
    }
}

/// An `f64` that checks for cancellation. Its layout and arithmetic results are those of `f64`.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
#[repr(transparent)]
pub(crate) struct CancellableF64(f64);

impl CancellableF64 {
    /// Views a slice of `f64` as a slice of `CancellableF64`, without copying.
    pub fn from_slice(values: &[f64]) -> &[Self] {
        // SAFETY: `CancellableF64` is `repr(transparent)` over `f64`.
        unsafe { std::slice::from_raw_parts(values.as_ptr().cast(), values.len()) }
    }

    /// Views a mutable slice of `f64` as a mutable slice of `CancellableF64`, without copying.
    pub fn from_mut_slice(values: &mut [f64]) -> &mut [Self] {
        // SAFETY: `CancellableF64` is `repr(transparent)` over `f64`, and every bit pattern is
        // valid for both.
        unsafe { std::slice::from_raw_parts_mut(values.as_mut_ptr().cast(), values.len()) }
    }
}

macro_rules! operator {
    ($($operator:ident::$apply:ident, $assigning:ident::$assign:ident;)*) => {$(
        impl $operator for CancellableF64 {
            type Output = Self;

            #[inline(always)]
            fn $apply(self, other: Self) -> Self {
                Self(self.0.$apply(other.0))
            }
        }

        impl $operator<&Self> for CancellableF64 {
            type Output = Self;

            #[inline(always)]
            fn $apply(self, other: &Self) -> Self {
                Self(self.0.$apply(other.0))
            }
        }

        impl $operator for &CancellableF64 {
            type Output = CancellableF64;

            #[inline(always)]
            fn $apply(self, other: Self) -> CancellableF64 {
                CancellableF64(self.0.$apply(other.0))
            }
        }

        impl $operator<CancellableF64> for &CancellableF64 {
            type Output = CancellableF64;

            #[inline(always)]
            fn $apply(self, other: CancellableF64) -> CancellableF64 {
                CancellableF64(self.0.$apply(other.0))
            }
        }

        impl $assigning for CancellableF64 {
            #[inline(always)]
            fn $assign(&mut self, other: Self) {
                self.0.$assign(other.0);
            }
        }

        impl $assigning<&Self> for CancellableF64 {
            #[inline(always)]
            fn $assign(&mut self, other: &Self) {
                self.0.$assign(other.0);
            }
        }
    )*};
}
operator! {
    Add::add, AddAssign::add_assign;
    Sub::sub, SubAssign::sub_assign;
    Mul::mul, MulAssign::mul_assign;
    Div::div, DivAssign::div_assign;
    Rem::rem, RemAssign::rem_assign;
}

impl Neg for CancellableF64 {
    type Output = Self;

    #[inline(always)]
    fn neg(self) -> Self {
        Self(-self.0)
    }
}

impl Neg for &CancellableF64 {
    type Output = CancellableF64;

    #[inline(always)]
    fn neg(self) -> CancellableF64 {
        CancellableF64(-self.0)
    }
}

impl Zero for CancellableF64 {
    fn zero() -> Self {
        Self(0.0)
    }

    fn is_zero(&self) -> bool {
        self.0 == 0.0
    }
}

impl One for CancellableF64 {
    fn one() -> Self {
        Self(1.0)
    }
}

impl Num for CancellableF64 {
    type FromStrRadixErr = <f64 as Num>::FromStrRadixErr;

    fn from_str_radix(text: &str, radix: u32) -> Result<Self, Self::FromStrRadixErr> {
        f64::from_str_radix(text, radix).map(Self)
    }
}

impl RealField for CancellableF64 {
    fn epsilon_impl() -> Self {
        Self(f64::epsilon_impl())
    }

    fn nbits_impl() -> usize {
        f64::nbits_impl()
    }

    fn min_positive_impl() -> Self {
        Self(f64::min_positive_impl())
    }

    fn max_positive_impl() -> Self {
        Self(f64::max_positive_impl())
    }

    fn sqrt_min_positive_impl() -> Self {
        Self(f64::sqrt_min_positive_impl())
    }

    fn sqrt_max_positive_impl() -> Self {
        Self(f64::sqrt_max_positive_impl())
    }
}

type Vector<S> = <f64 as ComplexField>::SimdVec<S>;
type Mask<S> = <f64 as ComplexField>::SimdMask<S>;
type MemoryMask<S> = <f64 as ComplexField>::SimdMemMask<S>;
type Index<S> = <f64 as ComplexField>::SimdIndex<S>;
type Context<S> = <f64 as ComplexField>::SimdCtx<S>;

/// Implements scalar functions by delegating to `f64`.
macro_rules! delegate_scalar {
    ($($name:ident($($argument:ident),*);)*) => {$(
        #[inline(always)]
        fn $name($($argument: &Self),*) -> Self {
            Self(f64::$name($(&$argument.0),*))
        }
    )*};
}

/// Implements SIMD functions by delegating to `f64`.
macro_rules! delegate_simd {
    ($($name:ident($($argument:ident: $kind:ident),*) -> $result:ty;)*) => {$(
        #[inline(always)]
        fn $name<S: Simd>(context: &Context<S>, $($argument: $kind<S>),*) -> $result {
            f64::$name(context, $($argument),*)
        }
    )*};
}

impl ComplexField for CancellableF64 {
    const IS_REAL: bool = true;
    const IS_NATIVE_F64: bool = true;
    const SIMD_CAPABILITIES: SimdCapabilities = f64::SIMD_CAPABILITIES;

    type Arch = <f64 as ComplexField>::Arch;
    type Unit = f64;
    type SimdCtx<S: Simd> = Context<S>;
    type Index = <f64 as ComplexField>::Index;
    type Real = Self;
    type SimdMask<S: Simd> = Mask<S>;
    type SimdMemMask<S: Simd> = MemoryMask<S>;
    type SimdVec<S: Simd> = Vector<S>;
    type SimdIndex<S: Simd> = Index<S>;

    #[inline(always)]
    fn zero_impl() -> Self {
        Self(0.0)
    }

    /// Returns 1, or unwinds if the factorization was cancelled. faer calls this at every column of
    /// LU and before every dense block, which makes those cancellable.
    fn one_impl() -> Self {
        check_cancelled();
        Self(1.0)
    }

    #[inline(always)]
    fn nan_impl() -> Self {
        Self(f64::NAN)
    }

    #[inline(always)]
    fn infinity_impl() -> Self {
        Self(f64::INFINITY)
    }

    #[inline(always)]
    fn from_f64_impl(value: f64) -> Self {
        Self(value)
    }

    delegate_scalar! {
        from_real_impl(value);
        real_part_impl(value);
        imag_part_impl(value);
        copy_impl(value);
        conj_impl(value);
        recip_impl(value);
        sqrt_impl(value);
        abs_impl(value);
        abs1_impl(value);
        abs2_impl(value);
        mul_real_impl(left, right);
        mul_pow2_impl(left, right);
    }

    #[inline(always)]
    fn is_finite_impl(value: &Self) -> bool {
        value.0.is_finite()
    }

    #[inline(always)]
    fn is_nan_impl(value: &Self) -> bool {
        value.0.is_nan()
    }

    #[inline(always)]
    fn simd_ctx<S: Simd>(simd: S) -> Context<S> {
        f64::simd_ctx(simd)
    }

    #[inline(always)]
    fn ctx_from_simd<S: Simd>(context: &Context<S>) -> S {
        f64::ctx_from_simd(context)
    }

    #[inline(always)]
    fn simd_mask_between<S: Simd>(
        context: &Context<S>,
        start: Self::Index,
        end: Self::Index,
    ) -> Mask<S> {
        f64::simd_mask_between(context, start, end)
    }

    #[inline(always)]
    fn simd_mem_mask_between<S: Simd>(
        context: &Context<S>,
        start: Self::Index,
        end: Self::Index,
    ) -> MemoryMask<S> {
        f64::simd_mem_mask_between(context, start, end)
    }

    #[inline(always)]
    unsafe fn simd_mask_load_raw<S: Simd>(
        context: &Context<S>,
        mask: MemoryMask<S>,
        source: *const Vector<S>,
    ) -> Vector<S> {
        // SAFETY: the caller upholds the contract of the `f64` implementation.
        unsafe { f64::simd_mask_load_raw(context, mask, source) }
    }

    #[inline(always)]
    unsafe fn simd_mask_store_raw<S: Simd>(
        context: &Context<S>,
        mask: MemoryMask<S>,
        target: *mut Vector<S>,
        values: Vector<S>,
    ) {
        // SAFETY: the caller upholds the contract of the `f64` implementation.
        unsafe { f64::simd_mask_store_raw(context, mask, target, values) }
    }

    #[inline(always)]
    fn simd_splat<S: Simd>(context: &Context<S>, value: &Self) -> Vector<S> {
        f64::simd_splat(context, &value.0)
    }

    #[inline(always)]
    fn simd_splat_real<S: Simd>(context: &Context<S>, value: &Self) -> Vector<S> {
        f64::simd_splat_real(context, &value.0)
    }

    #[inline(always)]
    fn simd_reduce_sum<S: Simd>(context: &Context<S>, value: Vector<S>) -> Self {
        Self(f64::simd_reduce_sum(context, value))
    }

    #[inline(always)]
    fn simd_reduce_max<S: Simd>(context: &Context<S>, value: Vector<S>) -> Self {
        Self(f64::simd_reduce_max(context, value))
    }

    #[inline(always)]
    fn simd_index_splat<S: Simd>(context: &Context<S>, value: Self::Index) -> Index<S> {
        f64::simd_index_splat(context, value)
    }

    delegate_simd! {
        simd_add(left: Vector, right: Vector) -> Vector<S>;
        simd_sub(left: Vector, right: Vector) -> Vector<S>;
        simd_neg(value: Vector) -> Vector<S>;
        simd_conj(value: Vector) -> Vector<S>;
        simd_abs1(value: Vector) -> Vector<S>;
        simd_abs_max(value: Vector) -> Vector<S>;
        simd_mul_real(left: Vector, right: Vector) -> Vector<S>;
        simd_mul_pow2(left: Vector, right: Vector) -> Vector<S>;
        simd_mul(left: Vector, right: Vector) -> Vector<S>;
        simd_conj_mul(left: Vector, right: Vector) -> Vector<S>;
        simd_mul_add(left: Vector, right: Vector, sum: Vector) -> Vector<S>;
        simd_conj_mul_add(left: Vector, right: Vector, sum: Vector) -> Vector<S>;
        simd_abs2(value: Vector) -> Vector<S>;
        simd_abs2_add(value: Vector, sum: Vector) -> Vector<S>;
        simd_equal(left: Vector, right: Vector) -> Mask<S>;
        simd_less_than(left: Vector, right: Vector) -> Mask<S>;
        simd_less_than_or_equal(left: Vector, right: Vector) -> Mask<S>;
        simd_greater_than(left: Vector, right: Vector) -> Mask<S>;
        simd_greater_than_or_equal(left: Vector, right: Vector) -> Mask<S>;
        simd_select(mask: Mask, left: Vector, right: Vector) -> Vector<S>;
        simd_index_select(mask: Mask, left: Index, right: Index) -> Index<S>;
        simd_index_add(left: Index, right: Index) -> Index<S>;
        simd_index_less_than(left: Index, right: Index) -> Mask<S>;
        simd_and_mask(left: Mask, right: Mask) -> Mask<S>;
        simd_or_mask(left: Mask, right: Mask) -> Mask<S>;
        simd_not_mask(mask: Mask) -> Mask<S>;
        simd_first_true_mask(mask: Mask) -> usize;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use faer::linalg::matmul::matmul;
    use faer::{Accum, Mat, Par};

    fn sample_product<T: RealField>(wrap: impl Fn(f64) -> T) -> Mat<T> {
        let entry = |i: usize, j: usize| wrap(((7 * i + 3 * j) % 11) as f64 / 11.0);
        let (a, b) = (Mat::from_fn(60, 50, entry), Mat::from_fn(50, 70, entry));
        let mut product = Mat::zeros(60, 70);
        matmul(product.as_mut(), Accum::Replace, a.as_ref(), b.as_ref(), T::one_impl(), Par::Seq);
        product
    }

    #[test]
    fn results_are_bit_identical_to_f64() {
        let cancel = CancelToken::new();
        let found = run_cancellable(&cancel, || sample_product(CancellableF64)).unwrap();
        let expected = sample_product(|value| value);
        for (i, j) in (0..60).flat_map(|i| (0..70).map(move |j| (i, j))) {
            assert_eq!(found[(i, j)].0.to_bits(), expected[(i, j)].to_bits());
        }
    }

    #[test]
    fn cancellation_interrupts_running_work() {
        let cancel = CancelToken::new();
        let canceller = cancel.clone();
        // Only cancellation ends this loop.
        let result = run_cancellable(&cancel, || {
            for round in 0_u64.. {
                let product = sample_product(CancellableF64);
                assert!(round < 3 && product[(0, 0)].0.is_finite());
                if round == 2 {
                    canceller.cancel();
                }
            }
        });
        assert_eq!(result, Err(Cancelled));
        // The cancelled token has no effect outside `run_cancellable`.
        assert!(sample_product(CancellableF64)[(0, 0)].0.is_finite());
    }

    #[test]
    fn panic_is_propagated() {
        let cancel = CancelToken::new();
        let panicked = catch_unwind(|| run_cancellable(&cancel, || resume_unwind(Box::new(7))));
        assert_eq!(panicked.map(|_: Result<(), _>| ()).unwrap_err().downcast_ref(), Some(&7));
    }
}
