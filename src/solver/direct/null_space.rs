//! What a matrix leaves open, where its factorisation says that it may be singular. How a pivot rounds decides nothing:
//! the factor shows what is nearly open, and a small matrix made with it in how many ways it is.

use faer::diag::Diag;
use faer::dyn_stack::{MemBuffer, MemStack};
use faer::linalg::svd::{ComputeSvdVectors, svd, svd_scratch};
use faer::{Mat, Par};

use crate::sparse::random::uniform_vector;
use crate::sparse::system::Rows;
use crate::sparse::{assembly, kernel};

/// A graded triangle, which is regular, has directions that `A` takes to nearly 0, and entries would have to be changed by
/// more than this part of themselves to make it 0.
const GRADED_THRESHOLD: f64 = 1e-2;

/// Changes of entries that rounding explains, in parts of themselves.
const ROUNDING_PERTURBATION: f64 = 64.0 * f64::EPSILON;

/// Passes that bring all rows and columns to one size. Source: Ruiz 2001.
const EQUILIBRATION_PASSES: usize = 4;

/// One way in which `A` is singular: `A z = 0` and `wᵀ A = 0`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NullVectorPair {
    /// An unknown that nothing determines, and a row that follows from the others: with an entry there `A` is
    /// singular in one way less.
    pub row: usize,
    pub col: usize,
    /// 1 at `col`, and 0 where others have theirs.
    pub z: Vec<f64>,
    /// 1 at `row`, and 0 where others have theirs.
    pub w: Vec<f64>,
}

/// The ways in which a matrix is singular or nearly so, by a factorisation of it, or of entries that were moved a
/// little so that it has one: `A` takes out of drawn vectors what it determines. At most [`MAX_BLOCK_SIZE`], and as many as
/// there is memory for. Some fifty solves.
pub(crate) fn find_null_vectors(
    rows: Rows,
    is_symmetric: bool,
    max_bytes: u64,
    solve: impl Fn(&mut [f64]),
    solve_transposed: impl Fn(&mut [f64]),
) -> Vec<NullVectorPair> {
    let n = rows.count();
    let (row_scales, col_scales) = equilibrate(rows);
    let mut z = null_space_basis(rows, (&row_scales, &col_scales), max_bytes, solve);
    let mut w = z.clone();
    if !is_symmetric && !z.is_empty() {
        let Rows { pointers, indices, values, .. } = rows;
        let transposed = assembly::transpose(n, pointers, indices, values).into_matrix(n, n);
        w = null_space_basis(
            Rows::from_matrix(&transposed),
            (&col_scales, &row_scales),
            max_bytes,
            solve_transposed,
        );
    }
    let count = z.len().min(w.len());
    z.truncate(count);
    w.truncate(count);
    pair_null_vectors(z, w, &col_scales)
}

/// What rounding leaves of a 0, and what it may leave beside large entries.
const ZERO_SINGULAR_VALUE: f64 = 1e-13;
const SMALL_SINGULAR_VALUE: f64 = 1e-3;

/// The next singular value is larger by this, or nobody can tell how many are 0.
const MIN_RANK_GAP: f64 = 1e3;

/// The ways in which a small square matrix is singular, each with a row and a column for itself. None where its singular
/// values fade to 0 without a gap.
///
/// The matrix stands for a system `A`. `change(z)` tells by which part of themselves entries of `A` have to be changed so
/// that `A z = 0`. `bilinear_backward_error(w, z)` tells the same for `wᵀ A z = 0`.
pub(crate) fn find_dense_pins(
    matrix: &Mat<f64>,
    is_symmetric: bool,
    backward_error: impl Fn(&[f64]) -> f64,
    bilinear_backward_error: impl Fn(&[f64], &[f64]) -> f64,
) -> Vec<(usize, usize)> {
    let n = matrix.nrows();
    let Some((u, v, values)) = full_svd(matrix) else { return vec![] };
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
    let rows = if is_symmetric { &v } else { &u };
    let found = pair_null_vectors(vectors(&v), vectors(rows), &vec![1.0; n]);
    let found = found
        .into_iter()
        .filter(|found| bilinear_backward_error(&found.w, &found.z) <= GRADED_THRESHOLD);
    found.map(|found| (found.row, found.col)).collect()
}

/// Vectors that are drawn: at first, and twice as many each time that something is left of all of them.
const INITIAL_BLOCK_SIZE: usize = 8;
const MAX_BLOCK_SIZE: usize = 64;

/// What the search takes at first, for a matrix of order n.
pub(crate) fn search_bytes(n: usize) -> u64 {
    workspace_bytes(n, INITIAL_BLOCK_SIZE)
}

/// Of rows and of columns, and what is worked on.
fn workspace_bytes(n: usize, block_size: usize) -> u64 {
    (3 * size_of::<f64>() * n * block_size) as u64
}

/// How often what `A` determines is taken out of them.
const PROJECTION_ROUNDS: usize = 3;

/// What is left of a vector that `A` determines is less than this part of it by then.
const DROP_TOLERANCE: f64 = 1e-3;

/// A basis of the `v` with `R M C v = 0`, or nearly so, where `r` and `c` are the diagonals of `R` and `C`.
fn null_space_basis(
    rows: Rows,
    (r, c): (&[f64], &[f64]),
    max_bytes: u64,
    solve: impl Fn(&mut [f64]),
) -> Vec<Vec<f64>> {
    let n = rows.count();
    let divide = |v: &mut [f64], d: &[f64]| v.iter_mut().zip(d).for_each(|(v, d)| *v /= d);
    let inverse = |v: &mut [f64]| {
        divide(v, r);
        solve(v);
        divide(v, c);
    };
    let product = |v: &[f64]| -> Vec<f64> {
        let term = |(col, a): (u32, f64)| a * c[col as usize] * v[col as usize];
        (0..n).map(|row| r[row] * rows.entries(row).map(term).sum::<f64>()).collect()
    };
    let basis_for = |block_size: usize| {
        let random = (0..block_size as u64).map(|seed| uniform_vector(n, seed));
        let mut random: Vec<Vec<f64>> = random.collect();
        random.iter_mut().for_each(|v| inverse(v));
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

/// An orthonormal basis of these vectors, largest first, without what is at most `least` or rounding of the first.
fn orthonormalize(mut vectors: Vec<Vec<f64>>, min_norm: f64) -> Vec<Vec<f64>> {
    const RELATIVE_DROP_TOLERANCE: f64 = 1e-10;
    let (mut basis, mut max_norm) = (vec![], 0.0_f64);
    if vectors.iter().flatten().any(|v| !v.is_finite()) {
        return basis;
    }
    while let Some((index, norm)) = vectors
        .iter()
        .map(|v| kernel::norm2(v))
        .enumerate()
        .max_by(|(_, unit), (_, other)| unit.total_cmp(other))
    {
        max_norm = max_norm.max(norm);
        // Before anything is taken out, what is next to nothing is as good a direction as any.
        if norm == 0.0
            || norm < min_norm
            || (min_norm > 0.0 && norm < RELATIVE_DROP_TOLERANCE * max_norm)
        {
            break;
        }
        let mut unit = vectors.swap_remove(index);
        unit.iter_mut().for_each(|v| *v /= norm);
        for other in &mut vectors {
            for _ in 0..2 {
                let coefficient = kernel::dot(other, &unit);
                kernel::add_scaled(other, -coefficient, &unit);
            }
        }
        basis.push(unit);
    }
    basis
}

/// `U`, `V` and the singular values, which descend.
fn full_svd(dense: &Mat<f64>) -> Option<(Mat<f64>, Mat<f64>, Vec<f64>)> {
    let n = dense.nrows();
    let (mut u, mut v, mut s) = (Mat::zeros(n, n), Mat::zeros(n, n), Diag::zeros(n));
    let (par, full) = (Par::Seq, ComputeSvdVectors::Full);
    let mut memory = MemBuffer::new(svd_scratch::<f64>(n, n, full, full, par, Default::default()));
    let stack = MemStack::new(&mut memory);
    let (left, right) = (Some(u.as_mut()), Some(v.as_mut()));
    svd(dense.as_ref(), s.as_mut(), left, right, par, stack, Default::default()).ok()?;
    let values = (0..n).map(|index| s[index]).collect();
    Some((u, v, values))
}

/// Directions, each with a place of its own, and rows of their own.
fn pair_null_vectors(
    mut z: Vec<Vec<f64>>,
    mut w: Vec<Vec<f64>>,
    col_scales: &[f64],
) -> Vec<NullVectorPair> {
    let (cols, rows) = (reduce_to_echelon(&mut z), reduce_to_echelon(&mut w));
    let mut free: Vec<usize> = (0..z.len()).collect();
    let pairs = cols.into_iter().zip(z).map(|(col, mut z)| {
        // What hangs together is paired, the first where several do.
        let overlap =
            |index: &usize| -> f64 { w[*index].iter().zip(&z).map(|(w, z)| (w * z).abs()).sum() };
        let overlaps: Vec<f64> = free.iter().map(overlap).collect();
        let max = kernel::max_abs(&overlaps);
        let best = overlaps.iter().position(|value| *value >= 0.99 * max).unwrap_or(0);
        let best = free.remove(best);
        let (row, w) = (rows[best], w[best].clone());
        z.iter_mut().zip(col_scales).for_each(|(z, scale)| *z *= scale);
        let pivot = z[col];
        z.iter_mut().for_each(|z| *z /= pivot);
        NullVectorPair { row, col, z, w }
    });
    let mut found: Vec<NullVectorPair> = pairs.collect();
    found.sort_by_key(|pair| pair.z.iter().position(|z| z.abs() > NOISE_FLOOR));
    found
}

/// Entries of a direction below this are rounding.
const NOISE_FLOOR: f64 = 1e-9;

/// The scales of rows and of columns by which the largest magnitude in each is about 1.
fn equilibrate(rows: Rows) -> (Vec<f64>, Vec<f64>) {
    let n = rows.count();
    let (mut row_scales, mut col_scales) = (vec![1.0; n], vec![1.0; n]);
    for _ in 0..EQUILIBRATION_PASSES {
        let (mut row_max, mut col_max) = (vec![0.0_f64; n], vec![0.0_f64; n]);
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

/// Of the unknowns that could be told apart by it, the first one is taken whose part is at least this much of the most.
const PIVOT_THRESHOLD: f64 = 0.3;

/// Mixes these vectors, which are orthonormal, so that each is 1 where all others are 0; returns where. Which places that
/// are depends on what they span alone.
fn reduce_to_echelon(vectors: &mut [Vec<f64>]) -> Vec<usize> {
    let mut rest = vectors.to_vec();
    let mut positions = vec![];
    for index in 0..vectors.len() {
        let norm_at =
            |position: usize| rest.iter().map(|v| v[position] * v[position]).sum::<f64>().sqrt();
        let norms: Vec<f64> = (0..rest[0].len()).map(norm_at).collect();
        let max = kernel::max_abs(&norms);
        let position =
            norms.iter().position(|norm_at| *norm_at >= PIVOT_THRESHOLD * max).unwrap_or(0);
        let coefficients: Vec<f64> = rest.iter().map(|v| v[position] / norms[position]).collect();
        let mut direction = vec![0.0; norms.len()];
        coefficients
            .iter()
            .zip(&rest)
            .for_each(|(coefficient, v)| kernel::add_scaled(&mut direction, *coefficient, v));
        coefficients
            .iter()
            .zip(&mut rest)
            .for_each(|(coefficient, v)| kernel::add_scaled(v, -coefficient, &direction));
        positions.push(position);
        let magnitude = |v: &Vec<f64>| v[position].abs();
        let largest = (index..vectors.len())
            .max_by(|&i, &j| magnitude(&vectors[i]).total_cmp(&magnitude(&vectors[j])));
        vectors.swap(index, largest.expect("there is one left"));
        let pivot = vectors[index][position];
        vectors[index].iter_mut().for_each(|v| *v /= pivot);
        let direction = vectors[index].clone();
        for other in vectors.iter_mut().enumerate().filter(|(i, _)| *i != index).map(|(_, v)| v) {
            let coefficient = other[position];
            kernel::add_scaled(other, -coefficient, &direction);
        }
    }
    positions
}
