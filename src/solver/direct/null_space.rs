//! Numerical null spaces of matrices that appear singular.
//!
//! The rank is not decided by how a single pivot happens to round. For a sparse matrix, its factor
//! is used to project random vectors onto the null space; for a small dense matrix, the singular
//! values give the nullity.

use faer::diag::Diag;
use faer::dyn_stack::{MemBuffer, MemStack};
use faer::linalg::svd::{ComputeSvdVectors, svd, svd_scratch};
use faer::{Mat, Par};

use crate::sparse::csr::Rows;
use crate::sparse::kernel;
use crate::sparse::random::uniform_vector;

/// A candidate null vector is rejected if making it exact needs a larger relative perturbation of
/// the matrix entries than this.
///
/// This excludes graded triangular matrices, which are nonsingular yet map some vectors to nearly
/// 0.
const GRADED_THRESHOLD: f64 = 1e-2;

/// Largest relative perturbation of the entries that is attributed to rounding.
const ROUNDING_PERTURBATION: f64 = 64.0 * f64::EPSILON;

/// Number of passes that scale the rows and columns of a matrix toward a largest magnitude of 1
/// before its null space is searched. Source: Ruiz 2001.
const EQUILIBRATION_PASSES: usize = 4;

/// A right and a left null vector: `A z = 0` and `wᵀ A = 0`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NullVectorPair {
    /// A linearly dependent row. `col` is an undetermined unknown, and adding an entry at (`row`,
    /// `col`) reduces the nullity by one.
    pub row: usize,
    pub col: usize,
    /// Right null vector: 1 at `col`, and 0 at the `col` of every other pair.
    pub z: Vec<f64>,
    /// Left null vector: 1 at `row`, and 0 at the `row` of every other pair. If `A` was
    /// equilibrated for the search, this vector belongs to the scaled matrix.
    pub w: Vec<f64>,
}

/// Finds null vectors and near-null vectors of `A` by projecting random vectors onto its null
/// space.
///
/// `solve` and `solve_transposed` apply a factorization of `A` or of a slightly perturbed `A`.
/// Returns at most [`MAX_BLOCK_SIZE`] pairs, or fewer if limited by `max_bytes`. Costs about fifty
/// solves.
pub(crate) fn find_null_vectors(
    rows: Rows,
    is_symmetric: bool,
    max_bytes: u64,
    solve: impl Fn(&mut [f64]),
    solve_transposed: impl Fn(&mut [f64]),
) -> Vec<NullVectorPair> {
    let (row_scales, col_scales) = equilibrate(rows);
    let mut z = null_space_basis(rows, &row_scales, &col_scales, max_bytes, solve);
    let mut w = z.clone();
    if !is_symmetric && !z.is_empty() {
        let transposed = rows.transposed();
        w = null_space_basis(
            Rows::from_matrix(&transposed),
            &col_scales,
            &row_scales,
            max_bytes,
            solve_transposed,
        );
    }
    let count = z.len().min(w.len());
    z.truncate(count);
    w.truncate(count);
    pair_null_vectors(z, w, &col_scales)
}

/// Singular values up to this threshold count as zero. Any larger one has a gap to an exact 0, so that
/// one nearly singular block cannot hide an exactly singular one.
const ZERO_SINGULAR_VALUE: f64 = MIN_RANK_GAP * f64::EPSILON;
/// Singular values up to this threshold count as zero if a rounding-level perturbation of the
/// entries makes their singular vector an exact null vector. This happens next to large entries.
const SMALL_SINGULAR_VALUE: f64 = 1e-3;

/// Minimum ratio of the smallest nonzero singular value to the largest zero one. Without this gap,
/// the rank is ambiguous.
const MIN_RANK_GAP: f64 = 1e3;

/// Returns one pin `(row, col)` per null vector of a small square matrix, each with a distinct row
/// and column. A pin is a position at which adding an entry reduces the nullity. Returns no pins if
/// the singular values decay to 0 without a gap.
///
/// `matrix` represents a system `A`. `backward_error(z)` returns the relative perturbation of the
/// entries of `A` that is needed for `A z = 0`, and `bilinear_backward_error(w, z)` the one needed
/// for `wᵀ A z = 0`.
pub(crate) fn find_dense_pins(
    matrix: &Mat<f64>,
    is_symmetric: bool,
    backward_error: impl Fn(&[f64]) -> f64,
    bilinear_backward_error: impl Fn(&[f64], &[f64]) -> f64,
) -> Vec<(usize, usize)> {
    let n = matrix.nrows();
    let Some(Svd { u, v, values }) = full_svd(matrix) else { return vec![] };
    let vector = |basis: &Mat<f64>, index: usize| -> Vec<f64> {
        (0..n).map(|row| basis[(row, index)]).collect()
    };

    let is_zero = |index: &usize| {
        values[*index] <= ZERO_SINGULAR_VALUE
            || (values[*index] <= SMALL_SINGULAR_VALUE
                && backward_error(&vector(&v, *index)) <= ROUNDING_PERTURBATION)
    };
    let nullity = (0..n).rev().take_while(is_zero).count();
    let has_gap = |largest_zero: f64| {
        nullity == n || values[n - nullity - 1] > MIN_RANK_GAP * largest_zero.max(f64::EPSILON)
    };
    if nullity == 0 || !has_gap(values[n - nullity]) {
        return vec![];
    }

    let vectors = |basis| (n - nullity..n).map(|index| vector(basis, index)).collect();
    let left_basis = if is_symmetric { &v } else { &u };
    let pairs = pair_null_vectors(vectors(&v), vectors(left_basis), &vec![1.0; n]);
    pairs
        .into_iter()
        .filter(|pair| bilinear_backward_error(&pair.w, &pair.z) <= GRADED_THRESHOLD)
        .map(|pair| (pair.row, pair.col))
        .collect()
}

/// Initial number of random vectors that are projected onto the null space. If all of them survive,
/// the number doubles, up to [`MAX_BLOCK_SIZE`] and the memory limit.
const INITIAL_BLOCK_SIZE: usize = 8;
const MAX_BLOCK_SIZE: usize = 64;

/// Returns the initial workspace size of the null space search for an n × n matrix.
pub(crate) fn search_bytes(n: usize) -> u64 {
    workspace_bytes(n, INITIAL_BLOCK_SIZE)
}

/// Returns the bytes that a null space search needs for three sets of `block_size` vectors of
/// length `n`: the left basis, the right basis and a working copy.
fn workspace_bytes(n: usize, block_size: usize) -> u64 {
    (3 * size_of::<f64>() * n * block_size) as u64
}

/// Number of times that the random vectors are projected onto the null space.
const PROJECTION_ROUNDS: usize = 3;

/// A unit vector whose norm falls below this threshold when projected is not a null vector and is
/// dropped.
const DROP_TOLERANCE: f64 = 1e-3;

/// Returns an orthonormal basis of the approximate null space of the scaled matrix `S = R A C`,
/// where `row_scales` and `col_scales` are the diagonals of `R` and `C`.
///
/// With `F` the factor that `solve` applies, scaled alike, each round replaces `v` by
/// `v − F⁻¹ S v`. That leaves a null vector unchanged, and shrinks the directions in which `F`
/// approximates `S`.
fn null_space_basis(
    rows: Rows,
    row_scales: &[f64],
    col_scales: &[f64],
    max_bytes: u64,
    solve: impl Fn(&mut [f64]),
) -> Vec<Vec<f64>> {
    let n = rows.count();
    let divide = |v: &mut [f64], scales: &[f64]| {
        v.iter_mut().zip(scales).for_each(|(entry, scale)| *entry /= scale)
    };
    let inverse = |v: &mut [f64]| {
        divide(v, row_scales);
        solve(v);
        divide(v, col_scales);
    };
    let product = |v: &[f64]| -> Vec<f64> {
        let term = |(col, a): (u32, f64)| a * col_scales[col as usize] * v[col as usize];
        (0..n).map(|row| row_scales[row] * rows.entries(row).map(term).sum::<f64>()).collect()
    };

    let basis_for = |block_size: usize| {
        let random = (0..block_size as u64).map(|seed| uniform_vector(n, seed));
        let mut random: Vec<Vec<f64>> = random.collect();
        for v in &mut random {
            inverse(v);
        }
        let mut basis = orthonormalize(random, 0.0);
        for _ in 0..PROJECTION_ROUNDS {
            for v in &mut basis {
                let mut projection = product(v);
                inverse(&mut projection);
                kernel::add_scaled(v, -1.0, &projection);
            }
            basis = orthonormalize(basis, DROP_TOLERANCE);
        }
        basis
    };

    let mut block_size = INITIAL_BLOCK_SIZE;
    let mut basis = basis_for(block_size);
    while basis.len() == block_size
        && block_size < MAX_BLOCK_SIZE
        && 2 * workspace_bytes(n, block_size) <= max_bytes
    {
        block_size *= 2;
        basis = basis_for(block_size);
    }
    basis
}

/// Orthonormalizes `vectors` by Gram-Schmidt, largest remaining norm first.
///
/// If `min_norm` is positive, drops vectors whose remaining norm is below it or is negligible
/// relative to the largest. Returns no vectors if any entry is not finite.
fn orthonormalize(mut vectors: Vec<Vec<f64>>, min_norm: f64) -> Vec<Vec<f64>> {
    const RELATIVE_DROP_TOLERANCE: f64 = 1e-10;
    let mut basis = vec![];
    let mut max_norm = 0.0_f64;
    if vectors.iter().flatten().any(|v| !v.is_finite()) {
        return basis;
    }

    while let Some((index, norm)) = vectors
        .iter()
        .map(|v| kernel::norm2(v))
        .enumerate()
        .max_by(|(_, norm), (_, other)| norm.total_cmp(other))
    {
        max_norm = max_norm.max(norm);
        // `min_norm` is 0 before the first projection, when even a tiny remainder is a useful
        // direction.
        if norm == 0.0
            || norm < min_norm
            || (min_norm > 0.0 && norm < RELATIVE_DROP_TOLERANCE * max_norm)
        {
            break;
        }

        let mut unit = vectors.swap_remove(index);
        for v in &mut unit {
            *v /= norm;
        }
        for other in &mut vectors {
            // The second pass removes what rounding has left of the first.
            for _ in 0..2 {
                let coefficient = kernel::dot(other, &unit);
                kernel::add_scaled(other, -coefficient, &unit);
            }
        }
        basis.push(unit);
    }
    basis
}

/// The singular value decomposition `U diag(values) Vᵀ`.
struct Svd {
    u: Mat<f64>,
    v: Mat<f64>,
    /// In descending order.
    values: Vec<f64>,
}

fn full_svd(dense: &Mat<f64>) -> Option<Svd> {
    let n = dense.nrows();
    let mut u = Mat::zeros(n, n);
    let mut v = Mat::zeros(n, n);
    let mut s = Diag::zeros(n);
    let par = Par::Seq;
    let full = ComputeSvdVectors::Full;
    let mut memory = MemBuffer::new(svd_scratch::<f64>(n, n, full, full, par, Default::default()));
    let stack = MemStack::new(&mut memory);
    let left = Some(u.as_mut());
    let right = Some(v.as_mut());
    svd(dense.as_ref(), s.as_mut(), left, right, par, stack, Default::default()).ok()?;
    let values = (0..n).map(|index| s[index]).collect();
    Some(Svd { u, v, values })
}

/// An overlap of at least this fraction of the largest one counts as a tie.
const NEAR_TIE: f64 = 0.99;

/// Pairs right null vectors `z` with left null vectors `w`, giving each pair a distinct row and
/// column, and undoes the column scaling of `z`.
fn pair_null_vectors(
    mut z: Vec<Vec<f64>>,
    mut w: Vec<Vec<f64>>,
    col_scales: &[f64],
) -> Vec<NullVectorPair> {
    let cols = reduce_to_echelon(&mut z);
    let rows = reduce_to_echelon(&mut w);
    let mut unpaired: Vec<usize> = (0..z.len()).collect();
    let mut pairs = vec![];
    for (col, mut z) in cols.into_iter().zip(z) {
        // Choose the left vector that overlaps `z` the most, or the first in a near tie.
        let overlap =
            |index: &usize| -> f64 { w[*index].iter().zip(&z).map(|(w, z)| (w * z).abs()).sum() };
        let overlaps: Vec<f64> = unpaired.iter().map(overlap).collect();
        let max = kernel::max_abs(&overlaps);
        let best = overlaps.iter().position(|value| *value >= NEAR_TIE * max).unwrap_or(0);
        let partner = unpaired.remove(best);

        z.iter_mut().zip(col_scales).for_each(|(z, scale)| *z *= scale);
        let pivot = z[col];
        for z in &mut z {
            *z /= pivot;
        }
        pairs.push(NullVectorPair { row: rows[partner], col, z, w: w[partner].clone() });
    }
    pairs.sort_by_key(|pair| pair.z.iter().position(|z| z.abs() > NOISE_FLOOR));
    pairs
}

/// Null vector entries below this magnitude are treated as rounding noise.
const NOISE_FLOOR: f64 = 1e-9;

/// Returns row and column scale factors that make the largest magnitude in each row and column
/// about 1.
fn equilibrate(rows: Rows) -> (Vec<f64>, Vec<f64>) {
    let n = rows.count();
    let mut row_scales = vec![1.0; n];
    let mut col_scales = vec![1.0; n];
    for _ in 0..EQUILIBRATION_PASSES {
        let mut row_max = vec![0.0_f64; n];
        let mut col_max = vec![0.0_f64; n];
        for row in 0..n {
            for (col, value) in rows.entries(row) {
                let magnitude = (value * row_scales[row] * col_scales[col as usize]).abs();
                row_max[row] = row_max[row].max(magnitude);
                col_max[col as usize] = col_max[col as usize].max(magnitude);
            }
        }
        let scale = |scales: &mut [f64], max: &[f64]| {
            let nonzero = scales.iter_mut().zip(max).filter(|(_, max)| **max > 0.0);
            nonzero.for_each(|(scale, max)| *scale /= max.sqrt());
        };
        scale(&mut row_scales, &row_max);
        scale(&mut col_scales, &col_max);
    }
    (row_scales, col_scales)
}

/// Threshold for choosing a pivot in [`pivot_positions`]: it uses the first position at which the
/// norm of the vectors' entries is at least this fraction of the largest such norm.
const PIVOT_THRESHOLD: f64 = 0.3;

/// Recombines orthonormal `vectors` so that each is 1 at a pivot position at which all others are
/// 0, and returns the positions. The positions depend only on the span of the vectors.
fn reduce_to_echelon(vectors: &mut [Vec<f64>]) -> Vec<usize> {
    let positions = pivot_positions(vectors);
    // Gauss-Jordan elimination with partial pivoting.
    for (index, &position) in positions.iter().enumerate() {
        let magnitude = |v: &Vec<f64>| v[position].abs();
        let largest = (index..vectors.len())
            .max_by(|&i, &j| magnitude(&vectors[i]).total_cmp(&magnitude(&vectors[j])));
        vectors.swap(index, largest.expect("`index` is in range, so a vector remains"));
        let pivot = vectors[index][position];
        vectors[index].iter_mut().for_each(|v| *v /= pivot);

        let pivot_vector = vectors[index].clone();
        for (other_index, other) in vectors.iter_mut().enumerate() {
            if other_index != index {
                let coefficient = other[position];
                kernel::add_scaled(other, -coefficient, &pivot_vector);
            }
        }
    }
    positions
}

/// Chooses one position for each of the orthonormal `vectors`.
fn pivot_positions(vectors: &[Vec<f64>]) -> Vec<usize> {
    // These span the vectors that are 0 at all positions so far.
    let mut rest = vectors.to_vec();
    let mut positions = vec![];
    for _ in 0..vectors.len() {
        let norm_at =
            |position: usize| rest.iter().map(|v| v[position] * v[position]).sum::<f64>().sqrt();
        let norms: Vec<f64> = (0..rest[0].len()).map(norm_at).collect();
        let max = kernel::max_abs(&norms);
        let position = norms.iter().position(|norm| *norm >= PIVOT_THRESHOLD * max).unwrap_or(0);
        positions.push(position);

        // Projects out the unit vector of their span that is largest at this position.
        let coefficients: Vec<f64> = rest.iter().map(|v| v[position] / norms[position]).collect();
        let mut direction = vec![0.0; norms.len()];
        for (&coefficient, v) in coefficients.iter().zip(&rest) {
            kernel::add_scaled(&mut direction, coefficient, v);
        }
        for (&coefficient, v) in coefficients.iter().zip(&mut rest) {
            kernel::add_scaled(v, -coefficient, &direction);
        }
    }
    positions
}
