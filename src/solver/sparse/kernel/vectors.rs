//! Dense vector kernels. Updates are fused with the reductions that follow them, to save passes
//! over memory.

use crate::sparse::kernel::{CHUNK, fold_chunks, is_parallel, sum_in_order};
use crate::sparse::parallel;

/// Below this sum of squares, some of the squares may have been lost to underflow.
const MIN_RELIABLE_SQUARE: f64 = 1e-280;

/// Sums `term(offset)` over `0..len` in eight interleaved lanes, so that the compiler can vectorize
/// the loop. The summation order depends only on `len`.
#[inline(always)]
pub(crate) fn chunk_sum(len: usize, term: impl Fn(usize) -> f64) -> f64 {
    let mut lanes = [0.0; 8];
    let body_len = len - len % 8;
    for start in (0..body_len).step_by(8) {
        for (lane, sum) in lanes.iter_mut().enumerate() {
            *sum += term(start + lane);
        }
    }
    let mut rest = 0.0;
    for offset in body_len..len {
        rest += term(offset);
    }
    let [a, b, c, d, e, f, g, h] = lanes;
    ((a + b) + (c + d)) + ((e + f) + (g + h)) + rest
}

/// Returns `x · y`.
pub(crate) fn dot(x: &[f64], y: &[f64]) -> f64 {
    assert!(x.len() == y.len());
    let part = |(a, b): (&[f64], &[f64])| {
        let b = &b[..a.len()];
        [chunk_sum(a.len(), |i| a[i] * b[i])]
    };
    let chunks = x.chunks(CHUNK).zip(y.chunks(CHUNK));
    let [sum] = if !is_parallel(x.len()) {
        sum_in_order(chunks.map(part))
    } else {
        sum_in_order(parallel::map(chunks, part).into_iter())
    };
    sum
}

/// Returns `‖x‖₂`. The result is finite for every finite `x` (it saturates at `f64::MAX`) and
/// nonzero for every `x ≠ 0`.
pub(crate) fn norm2(x: &[f64]) -> f64 {
    norm_from_square(dot(x, x), x)
}

/// Returns `‖x‖₂` given `square = x · x`. Makes a second, scaled pass if `square` overflowed or
/// underflowed. The result is NaN if `x` contains a NaN, and otherwise infinite if it contains an
/// infinity.
pub(crate) fn norm_from_square(square: f64, x: &[f64]) -> f64 {
    if (MIN_RELIABLE_SQUARE..=f64::MAX).contains(&square) {
        return square.sqrt();
    }
    let largest = max_abs(x);
    if largest == 0.0 || !largest.is_finite() {
        return largest;
    }
    let scaled: f64 = x.chunks(CHUNK).map(|part| scaled_square(part, largest)).sum();
    (largest * scaled.sqrt()).min(f64::MAX)
}

fn scaled_square(part: &[f64], scale: f64) -> f64 {
    part.iter().map(|value| (value / scale) * (value / scale)).sum()
}

/// Returns `maxᵢ |xᵢ|`, or NaN if any entry is NaN.
pub(crate) fn max_abs(x: &[f64]) -> f64 {
    // With the sign bit cleared, bit patterns are ordered like magnitudes, with NaN above infinity.
    let bits = |value: &f64| (value.to_bits() & !(1 << 63)) as i64;
    let largest = super::vectorized(
        #[inline(always)]
        || x.iter().map(bits).fold(0, i64::max),
    );
    f64::from_bits(largest as u64)
}

/// Computes `y += a x`.
pub(crate) fn add_scaled(y: &mut [f64], a: f64, x: &[f64]) {
    assert!(x.len() == y.len());
    let entries = y.len();
    fold_chunks(y, entries, |start, part| {
        let x = &x[start..start + part.len()];
        super::vectorized(
            #[inline(always)]
            move || part.iter_mut().zip(x).for_each(|(value, x)| *value += a * x),
        );
        []
    });
}

/// Computes `y += a x` and returns `y · y` for the updated `y`.
pub(crate) fn add_scaled_square(y: &mut [f64], a: f64, x: &[f64]) -> f64 {
    assert!(x.len() == y.len());
    let entries = y.len();
    let [square] = fold_chunks(y, entries, |start, part| {
        let x = &x[start..start + part.len()];
        for (value, x) in part.iter_mut().zip(x) {
            *value += a * x;
        }
        let part = &*part;
        [chunk_sum(part.len(), |i| part[i] * part[i])]
    });
    square
}

/// Returns the dot product of each of `vectors` with `w`, and `w · w`. Reads each vector once, and
/// `w` once per group of four vectors.
pub(crate) fn dots_and_square(vectors: &[Vec<f64>], w: &[f64]) -> (Vec<f64>, f64) {
    assert!(vectors.iter().all(|v| v.len() == w.len()));
    let chunk = |(index, w): (usize, &[f64])| {
        let start = index * CHUNK;
        let mut sums = Vec::with_capacity(vectors.len() + 1);
        for group in vectors.chunks(4) {
            match group {
                [a, b, c, d] => sums.extend(group_dots([a, b, c, d], start, w)),
                [a, b, c] => sums.extend(group_dots([a, b, c], start, w)),
                [a, b] => sums.extend(group_dots([a, b], start, w)),
                remainder => remainder.iter().for_each(|v| sums.extend(group_dots([v], start, w))),
            }
        }
        sums.push(chunk_sum(w.len(), |i| w[i] * w[i]));
        sums
    };

    let parts: Vec<Vec<f64>> = if !is_parallel(vectors.len() * w.len()) {
        w.chunks(CHUNK).enumerate().map(chunk).collect()
    } else {
        parallel::map(w.chunks(CHUNK).enumerate(), chunk)
    };

    let mut sums = vec![0.0; vectors.len() + 1];
    for part in parts {
        sums.iter_mut().zip(part).for_each(|(sum, part)| *sum += part);
    }
    let square = sums.pop().expect("the last sum is w · w");
    (sums, square)
}

/// Returns the dot products of `K` vectors with one chunk of `w`, each accumulated in four lanes.
#[inline(always)]
fn group_dots<const K: usize>(vectors: [&Vec<f64>; K], start: usize, w: &[f64]) -> [f64; K] {
    let parts = vectors.map(|v| &v[start..start + w.len()]);
    let mut lanes = [[0.0; 4]; K];
    let body_len = w.len() - w.len() % 4;
    for first in (0..body_len).step_by(4) {
        for (lanes, part) in lanes.iter_mut().zip(&parts) {
            for (lane, sum) in lanes.iter_mut().enumerate() {
                *sum += part[first + lane] * w[first + lane];
            }
        }
    }
    std::array::from_fn(|k| {
        let rest: f64 = (body_len..w.len()).map(|i| parts[k][i] * w[i]).sum();
        let [a, b, c, d] = lanes[k];
        ((a + b) + (c + d)) + rest
    })
}

/// Computes `w −= Σ factors[k] · vectors[k]` and returns `w · w` for the updated `w`. Reads each
/// vector once, and `w` once per group of four vectors.
pub(crate) fn subtract_combination(w: &mut [f64], vectors: &[Vec<f64>], factors: &[f64]) -> f64 {
    assert!(vectors.iter().all(|v| v.len() == w.len()) && factors.len() == vectors.len());
    let entries = vectors.len() * w.len();
    let [square] = fold_chunks(w, entries, |start, w| {
        for (group, factors) in vectors.chunks(4).zip(factors.chunks(4)) {
            match (group, factors) {
                ([a, b, c, d], [e, f, g, h]) => {
                    subtract_group(w, start, [a, b, c, d], [e, f, g, h]);
                }
                ([a, b, c], [e, f, g]) => subtract_group(w, start, [a, b, c], [e, f, g]),
                ([a, b], [e, f]) => subtract_group(w, start, [a, b], [e, f]),
                (remainder, factors) => remainder
                    .iter()
                    .zip(factors)
                    .for_each(|(v, factor)| subtract_group(w, start, [v], [factor])),
            }
        }
        let w = &*w;
        [chunk_sum(w.len(), |i| w[i] * w[i])]
    });
    square
}

#[inline(always)]
fn subtract_group<const K: usize>(
    w: &mut [f64],
    start: usize,
    vectors: [&Vec<f64>; K],
    factors: [&f64; K],
) {
    let parts = vectors.map(|v| &v[start..start + w.len()]);
    for (i, value) in w.iter_mut().enumerate() {
        for k in 0..K {
            *value -= factors[k] * parts[k][i];
        }
    }
}

/// Returns the maximum in one instruction, unlike `f64::max`. Ignores a `value` that is NaN.
#[inline(always)]
pub(crate) fn larger(max: f64, value: f64) -> f64 {
    if value > max { value } else { max }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_projections_match_sequential() {
        for (len, count) in [(1, 1), (7, 3), (4_099, 4), (9_001, 9), (30_000, 5), (5, 0)] {
            let vector = |k: usize| (0..len).map(|i| ((i * (k + 2)) as f64).sin()).collect();
            let vectors: Vec<Vec<f64>> = (0..count).map(vector).collect();
            let mut w: Vec<f64> = vector(count + 1);
            let (dots, square) = dots_and_square(&vectors, &w);
            let expected: Vec<f64> = vectors.iter().map(|v| dot(v, &w)).collect();
            let near = |a: f64, b: f64| (a - b).abs() <= 1e-11 * len as f64;
            assert!(dots.iter().zip(&expected).all(|(a, b)| near(*a, *b)), "{len}, {count}");
            assert_eq!(square, dot(&w, &w));
            let mut sequential = w.clone();
            vectors
                .iter()
                .zip(&dots)
                .for_each(|(v, factor)| add_scaled(&mut sequential, -factor, v));
            let remaining_square = subtract_combination(&mut w, &vectors, &dots);
            assert_eq!(w, sequential, "{len}, {count}");
            assert_eq!(remaining_square, dot(&w, &w));
        }
    }

    #[test]
    fn max_abs_propagates_nan() {
        assert_eq!(max_abs(&[]), 0.0);
        assert_eq!(max_abs(&[1.0, -7.0, 3.0, 0.0, -0.5]), 7.0);
        assert_eq!(max_abs(&[f64::NEG_INFINITY, 1.0]), f64::INFINITY);
        assert!(max_abs(&[1.0, 2.0, 3.0, 4.0, -f64::NAN, f64::INFINITY]).is_nan());
    }
}
