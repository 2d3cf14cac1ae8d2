//! Arithmetic on several values at once. There is no fused multiply-add, so the instruction set changes
//! no bit.

pub(crate) type Quad = [f64; 4];
pub(crate) type Lanes = [f32; 8];

/// The instruction set. It is a constant in all code that is inlined into [`Simd::run`].
#[derive(Clone, Copy)]
pub(crate) enum Simd {
    Portable,
    #[cfg(target_arch = "x86_64")]
    Avx2(pulp::x86::V3),
}

macro_rules! operation {
    ($name:ident, $type:ty, $avx2:ident, $scalar:expr) => {
        #[inline(always)]
        pub(crate) fn $name(self, a: $type, b: $type) -> $type {
            match self {
                Self::Portable => std::array::from_fn(|i| $scalar(a[i], b[i])),
                #[cfg(target_arch = "x86_64")]
                Self::Avx2(token) => pulp::cast!(token.$avx2(pulp::cast!(a), pulp::cast!(b))),
            }
        }
    };
}

impl Simd {
    /// Runs `kernel` with the best instruction set. The closure needs `#[inline(always)]`.
    pub(crate) fn run<R>(kernel: impl FnOnce(Self) -> R) -> R {
        #[cfg(target_arch = "x86_64")]
        if let Some(avx2) = pulp::x86::V3::try_new() {
            #[target_feature(enable = "avx2,bmi1,bmi2")]
            fn with_avx2<R>(avx2: pulp::x86::V3, kernel: impl FnOnce(Simd) -> R) -> R {
                kernel(Simd::Avx2(avx2))
            }
            // SAFETY: `V3` proves that the processor has these features.
            return unsafe { with_avx2(avx2, kernel) };
        }
        kernel(Self::Portable)
    }

    operation!(add, Quad, add_f64x4, |a, b| a + b);
    operation!(sub, Quad, sub_f64x4, |a, b| a - b);
    operation!(mul, Quad, mul_f64x4, |a, b| a * b);
    operation!(div, Quad, div_f64x4, |a, b| a / b);
    operation!(max, Quad, max_f64x4, |a, b| if a > b { a } else { b });
    operation!(add8, Lanes, add_f32x8, |a, b| a + b);
    operation!(sub8, Lanes, sub_f32x8, |a, b| a - b);
    operation!(mul8, Lanes, mul_f32x8, |a, b| a * b);
    operation!(div8, Lanes, div_f32x8, |a, b| a / b);
    operation!(max8, Lanes, max_f32x8, |a, b| if a > b { a } else { b });

    /// Returns `sum + a b`.
    #[inline(always)]
    pub(crate) fn add_product8(self, sum: Lanes, a: Lanes, b: Lanes) -> Lanes {
        self.add8(sum, self.mul8(a, b))
    }

    #[inline(always)]
    pub(crate) fn abs(self, a: Quad) -> Quad {
        match self {
            Self::Portable => a.map(f64::abs),
            #[cfg(target_arch = "x86_64")]
            Self::Avx2(token) => pulp::cast!(token.abs_f64x4(pulp::cast!(a))),
        }
    }

    /// Returns `sum − a b`.
    #[inline(always)]
    pub(crate) fn sub_product(self, sum: Quad, a: Quad, b: Quad) -> Quad {
        self.sub(sum, self.mul(a, b))
    }

    /// Multiplies real numbers (`P = 1`), or complex numbers given by their two parts.
    #[inline(always)]
    pub(crate) fn product<const P: usize>(self, a: [Quad; P], b: [Quad; P]) -> [Quad; P] {
        let mut product = [self.mul(a[0], b[0]); P];
        if P == 2 {
            product[0] = self.sub_product(product[0], a[1], b[1]);
            product[1] = self.add(self.mul(a[0], b[1]), self.mul(a[1], b[0]));
        }
        product
    }
}

/// Returns `indices[lane]`, with one load for each pair of lanes. `N` is even. A product with a sparse
/// matrix is limited by its loads, and takes a tenth less time in this way.
#[inline(always)]
pub(crate) fn paired<const N: usize>(indices: &[u32; N], lane: usize) -> usize {
    let pair: u64 = bytemuck::cast(indices.as_chunks::<2>().0[lane / 2]);
    let is_high = (lane % 2 == 1) == cfg!(target_endian = "little");
    (if is_high { pair >> 32 } else { pair & u64::from(u32::MAX) }) as usize
}

/// Builds an array like `std::array::from_fn`, but without a closure, which would not be compiled
/// for the instruction set of its caller unless it is inlined.
macro_rules! array {
    ($index:ident < $len:expr => $value:expr) => {{
        let mut array = [$crate::sparse::kernel::simd::Zero::ZERO; $len];
        for $index in 0..$len {
            array[$index] = $value;
        }
        array
    }};
}
pub(crate) use array;

/// The initial value of an element of [`array!`].
pub(crate) trait Zero: Copy {
    const ZERO: Self;
}

impl Zero for f64 {
    const ZERO: Self = 0.0;
}

impl Zero for f32 {
    const ZERO: Self = 0.0;
}

impl Zero for usize {
    const ZERO: Self = 0;
}

impl<T: Zero, const N: usize> Zero for [T; N] {
    const ZERO: Self = [T::ZERO; N];
}
