//! A minimal SIMD abstraction over `f64`. Each lane is rounded exactly like a scalar, so results do
//! not depend on the vector width.

/// A vector of `LANES` values of type `f64`.
pub(super) trait SimdVector: Copy {
    const LANES: usize;

    fn splat(value: f64) -> Self;

    /// Loads `LANES` consecutive `f64` values from `ptr` into a SIMD vector.
    ///
    /// # Safety
    /// `ptr` must be valid for reading `LANES` values, and the CPU must support the implementing
    /// type.
    unsafe fn load(ptr: *const f64) -> Self;

    /// Writes the lanes of this SIMD vector to `LANES` consecutive `f64` values at `ptr`.
    ///
    /// # Safety
    /// `ptr` must be valid for writing `LANES` values, and the CPU must support the implementing
    /// type.
    unsafe fn store(self, ptr: *mut f64);

    /// Loads `values[rows[i]]` into lane `i`.
    ///
    /// # Safety
    /// `rows` must be valid for reading `LANES` indices, and `values` for reading at each of them.
    unsafe fn gather(values: *const f64, rows: *const u32) -> Self;

    /// Stores lane `i` in `values[rows[i]]`.
    ///
    /// # Safety
    /// `rows` must be valid for reading `LANES` indices, and `values` for writing at each of them.
    unsafe fn scatter(self, values: *mut f64, rows: *const u32);

    fn add(self, other: Self) -> Self;

    fn sub(self, other: Self) -> Self;

    fn mul(self, other: Self) -> Self;

    /// Returns `max(self, |other|)` in each lane. May not propagate NaN.
    fn max_abs(self, other: Self) -> Self;

    fn reduce_max(self) -> f64;
}

/// Treats a plain `f64` as a SIMD vector with one lane, for leftover rows and for CPUs other than
/// x86-64.
impl SimdVector for f64 {
    const LANES: usize = 1;

    #[inline(always)]
    fn splat(value: f64) -> Self {
        value
    }

    #[inline(always)]
    unsafe fn load(ptr: *const f64) -> Self {
        // SAFETY: guaranteed by the caller.
        unsafe { *ptr }
    }

    #[inline(always)]
    unsafe fn store(self, ptr: *mut f64) {
        // SAFETY: guaranteed by the caller.
        unsafe { *ptr = self }
    }

    #[inline(always)]
    unsafe fn gather(values: *const f64, rows: *const u32) -> Self {
        // SAFETY: guaranteed by the caller.
        unsafe { *values.add(*rows as usize) }
    }

    #[inline(always)]
    unsafe fn scatter(self, values: *mut f64, rows: *const u32) {
        // SAFETY: guaranteed by the caller.
        unsafe { *values.add(*rows as usize) = self }
    }

    #[inline(always)]
    fn add(self, other: Self) -> Self {
        self + other
    }

    #[inline(always)]
    fn sub(self, other: Self) -> Self {
        self - other
    }

    #[inline(always)]
    fn mul(self, other: Self) -> Self {
        self * other
    }

    #[inline(always)]
    fn max_abs(self, other: Self) -> Self {
        self.max(other.abs())
    }

    #[inline(always)]
    fn reduce_max(self) -> f64 {
        self
    }
}

#[cfg(target_arch = "x86_64")]
pub(super) use x86::{F64x2, F64x4};

#[cfg(target_arch = "x86_64")]
mod x86 {
    use std::arch::x86_64::*;

    use super::SimdVector;

    /// A SIMD vector of two `f64` values, using SSE2, which every x86-64 CPU supports.
    #[derive(Clone, Copy)]
    pub struct F64x2(__m128d);

    /// A SIMD vector of four `f64` values, using AVX. Must be used only after AVX support has been
    /// detected.
    #[derive(Clone, Copy)]
    pub struct F64x4(__m256d);

    impl SimdVector for F64x2 {
        const LANES: usize = 2;

        #[inline(always)]
        fn splat(value: f64) -> Self {
            // SAFETY: SSE2 is always available on x86-64.
            Self(unsafe { _mm_set1_pd(value) })
        }

        #[inline(always)]
        unsafe fn load(ptr: *const f64) -> Self {
            // SAFETY: guaranteed by the caller.
            Self(unsafe { _mm_loadu_pd(ptr) })
        }

        #[inline(always)]
        unsafe fn store(self, ptr: *mut f64) {
            // SAFETY: guaranteed by the caller.
            unsafe { _mm_storeu_pd(ptr, self.0) }
        }

        #[inline(always)]
        unsafe fn gather(values: *const f64, rows: *const u32) -> Self {
            // SAFETY: guaranteed by the caller.
            unsafe {
                let [first, second] = *rows.cast::<[u32; 2]>();
                Self(_mm_set_pd(*values.add(second as usize), *values.add(first as usize)))
            }
        }

        #[inline(always)]
        unsafe fn scatter(self, values: *mut f64, rows: *const u32) {
            // SAFETY: guaranteed by the caller.
            unsafe {
                let [first, second] = *rows.cast::<[u32; 2]>();
                _mm_storel_pd(values.add(first as usize), self.0);
                _mm_storeh_pd(values.add(second as usize), self.0);
            }
        }

        #[inline(always)]
        fn add(self, other: Self) -> Self {
            // SAFETY: SSE2 is always available on x86-64.
            Self(unsafe { _mm_add_pd(self.0, other.0) })
        }

        #[inline(always)]
        fn sub(self, other: Self) -> Self {
            // SAFETY: SSE2 is always available on x86-64.
            Self(unsafe { _mm_sub_pd(self.0, other.0) })
        }

        #[inline(always)]
        fn mul(self, other: Self) -> Self {
            // SAFETY: SSE2 is always available on x86-64.
            Self(unsafe { _mm_mul_pd(self.0, other.0) })
        }

        #[inline(always)]
        fn max_abs(self, other: Self) -> Self {
            // SAFETY: SSE2 is always available on x86-64.
            Self(unsafe { _mm_max_pd(self.0, _mm_andnot_pd(_mm_set1_pd(-0.0), other.0)) })
        }

        #[inline(always)]
        fn reduce_max(self) -> f64 {
            // SAFETY: SSE2 is always available on x86-64.
            unsafe { _mm_cvtsd_f64(self.0).max(_mm_cvtsd_f64(_mm_unpackhi_pd(self.0, self.0))) }
        }
    }

    impl F64x4 {
        #[inline(always)]
        fn halves(self) -> [F64x2; 2] {
            // SAFETY: values of this type exist only if AVX is available.
            unsafe {
                [F64x2(_mm256_castpd256_pd128(self.0)), F64x2(_mm256_extractf128_pd::<1>(self.0))]
            }
        }
    }

    impl SimdVector for F64x4 {
        const LANES: usize = 4;

        #[inline(always)]
        fn splat(value: f64) -> Self {
            // SAFETY: this type is used only after AVX has been detected.
            Self(unsafe { _mm256_set1_pd(value) })
        }

        #[inline(always)]
        unsafe fn load(ptr: *const f64) -> Self {
            // SAFETY: guaranteed by the caller.
            Self(unsafe { _mm256_loadu_pd(ptr) })
        }

        #[inline(always)]
        unsafe fn store(self, ptr: *mut f64) {
            // SAFETY: guaranteed by the caller.
            unsafe { _mm256_storeu_pd(ptr, self.0) }
        }

        #[inline(always)]
        unsafe fn gather(values: *const f64, rows: *const u32) -> Self {
            // SAFETY: guaranteed by the caller.
            unsafe {
                let (low, high) = (F64x2::gather(values, rows), F64x2::gather(values, rows.add(2)));
                Self(_mm256_set_m128d(high.0, low.0))
            }
        }

        #[inline(always)]
        unsafe fn scatter(self, values: *mut f64, rows: *const u32) {
            let [low, high] = self.halves();
            // SAFETY: guaranteed by the caller.
            unsafe {
                low.scatter(values, rows);
                high.scatter(values, rows.add(2));
            }
        }

        #[inline(always)]
        fn add(self, other: Self) -> Self {
            // SAFETY: values of this type exist only if AVX is available.
            Self(unsafe { _mm256_add_pd(self.0, other.0) })
        }

        #[inline(always)]
        fn sub(self, other: Self) -> Self {
            // SAFETY: values of this type exist only if AVX is available.
            Self(unsafe { _mm256_sub_pd(self.0, other.0) })
        }

        #[inline(always)]
        fn mul(self, other: Self) -> Self {
            // SAFETY: values of this type exist only if AVX is available.
            Self(unsafe { _mm256_mul_pd(self.0, other.0) })
        }

        #[inline(always)]
        fn max_abs(self, other: Self) -> Self {
            // SAFETY: values of this type exist only if AVX is available.
            Self(unsafe { _mm256_max_pd(self.0, _mm256_andnot_pd(_mm256_set1_pd(-0.0), other.0)) })
        }

        #[inline(always)]
        fn reduce_max(self) -> f64 {
            let [low, high] = self.halves();
            low.reduce_max().max(high.reduce_max())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares every operation of `L` with its scalar equivalent.
    fn check<L: SimdVector>() {
        let values: Vec<f64> = (0..16).map(|i| (i as f64 * 0.7).sin() * 3.0).collect();
        let rows: Vec<u32> = vec![3, 11, 4, 15, 9, 2, 6, 5];
        let mut target = values.clone();
        // SAFETY: `rows` has 8 indices, all below 16, the length of `values` and `target`.
        unsafe {
            let gathered = L::gather(values.as_ptr(), rows.as_ptr());
            let loaded = L::load(values.as_ptr());
            let result = gathered.sub(loaded.mul(L::splat(0.3))).add(gathered);
            result.scatter(target.as_mut_ptr(), rows.as_ptr());
            let mut stored = [0.0; 4];
            result.store(stored.as_mut_ptr());
            let mut expected = values.clone();
            let mut max = 0.0_f64;
            for i in 0..L::LANES {
                let original = values[rows[i] as usize];
                let value = original - values[i] * 0.3 + original;
                expected[rows[i] as usize] = value;
                assert_eq!(stored[i], value);
                max = max.max(value.abs());
            }
            assert_eq!(target, expected);
            assert_eq!(L::splat(0.0).max_abs(result).reduce_max(), max);
        }
    }

    #[test]
    fn simd_matches_scalar_at_every_width() {
        check::<f64>();
        #[cfg(target_arch = "x86_64")]
        {
            check::<F64x2>();
            if is_x86_feature_detected!("avx") {
                check::<F64x4>();
            }
        }
    }
}
