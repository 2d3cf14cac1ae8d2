//! Real and complex arithmetic on `K` right-hand sides at once. A number has `P` parts: 1 if it is
//! real, and 2 if it is complex.

use super::simd::array;

/// The parts of one unknown for `K` right-hand sides.
pub(crate) type Row<const P: usize, const K: usize> = [[f64; K]; P];

#[inline(always)]
pub(crate) fn scaled<const P: usize, const K: usize>(a: [f64; P], x: Row<P, K>) -> Row<P, K> {
    array!(part < P => array!(k < K => match (P, part) {
        (1, _) => a[0] * x[0][k],
        (_, 0) => a[0] * x[0][k] - a[1] * x[1][k],
        _ => a[0] * x[1][k] + a[1] * x[0][k],
    }))
}

#[inline(always)]
pub(crate) fn difference<const P: usize, const K: usize>(a: Row<P, K>, b: Row<P, K>) -> Row<P, K> {
    array!(part < P => array!(k < K => a[part][k] - b[part][k]))
}

#[inline(always)]
pub(crate) fn product<const P: usize>(a: [f64; P], b: [f64; P]) -> [f64; P] {
    let product = scaled(a, array!(part < P => [b[part]]));
    array!(part < P => product[part][0])
}

#[inline(always)]
pub(crate) fn conjugate<const P: usize>(a: [f64; P]) -> [f64; P] {
    array!(part < P => if part == 0 { a[part] } else { -a[part] })
}

/// Returns the sum of the absolute values of the parts, which LAPACK also uses for the modulus.
#[inline(always)]
pub(crate) fn magnitude<const P: usize>(a: [f64; P]) -> f64 {
    if P == 1 { a[0].abs() } else { a[0].abs() + a[1].abs() }
}

#[inline(always)]
pub(crate) fn magnitudes<const P: usize, const K: usize>(x: Row<P, K>) -> [f64; K] {
    array!(k < K => magnitude(array!(part < P => x[part][k])))
}

/// Returns `n` rows of `K` values in `scratch`, none of which straddles two cache lines. They hold
/// whatever `scratch` held. It allocates only if `scratch` is too short.
pub(crate) fn aligned_block<const K: usize>(scratch: &mut Vec<f64>, n: usize) -> &mut [[f64; K]] {
    if scratch.len() < (n + 1) * K {
        *scratch = vec![0.0; (n + 1) * K];
    }
    let offset = scratch.as_ptr().align_offset(size_of::<[f64; K]>()).min(K);
    &mut scratch[offset..].as_chunks_mut().0[..n]
}
