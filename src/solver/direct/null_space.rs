//! What a matrix leaves open, where its factorisation says that it may be singular. How a pivot rounds decides nothing:
//! the factor shows what is nearly open, and a small matrix made with it in how many ways it is.

use faer::diag::Diag;
use faer::dyn_stack::{MemBuffer, MemStack};
use faer::linalg::svd::{ComputeSvdVectors, svd, svd_scratch};
use faer::{Mat, Par};

use crate::sparse::draws::uniform_vector;
use crate::sparse::system::Rows;
use crate::sparse::{assembly, kernel};

/// A graded triangle, which is regular, has directions that `A` takes to nearly 0, and entries would have to be changed by
/// more than this part of themselves to make it 0.
const GRADED: f64 = 1e-2;

/// Changes of entries that rounding explains, in parts of themselves.
const OF_ENTRIES: f64 = 64.0 * f64::EPSILON;

/// Passes that bring all rows and columns to one size. Source: Ruiz 2001.
const BALANCING: usize = 4;

/// One way in which `A` is singular: `A z = 0` and `wᵀ A = 0`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Dependence {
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
/// little so that it has one: `A` takes out of drawn vectors what it determines. At most [`WIDTH_MAX`], and as many as
/// there is memory for. Some fifty solves.
pub(crate) fn dependences_by_factor(
    rows: Rows,
    is_symmetric: bool,
    bytes_max: u64,
    solve: impl Fn(&mut [f64]),
    solve_transposed: impl Fn(&mut [f64]),
) -> Vec<Dependence> {
    let n = rows.count();
    let (of_rows, of_cols) = balance(rows);
    let mut z = left_over(rows, (&of_rows, &of_cols), bytes_max, solve);
    let mut w = z.clone();
    if !is_symmetric && !z.is_empty() {
        let Rows { pointers, indices, values, .. } = rows;
        let transposed = assembly::transposed(n, pointers, indices, values).into_matrix(n, n);
        w = left_over(Rows::of(&transposed), (&of_cols, &of_rows), bytes_max, solve_transposed);
    }
    let count = z.len().min(w.len());
    z.truncate(count);
    w.truncate(count);
    paired(z, w, &of_cols)
}

/// What rounding leaves of a 0, and what it may leave beside large entries.
const LEFT_OF_ZERO: f64 = 1e-13;
const SMALL: f64 = 1e-3;

/// The next singular value is larger by this, or nobody can tell how many are 0.
const GAP: f64 = 1e3;

/// The ways in which a small square matrix is singular, each with a row and a column for itself. None where its singular
/// values fade to 0 without a gap.
///
/// The matrix stands for a system `A`. `change(z)` tells by which part of themselves entries of `A` have to be changed so
/// that `A z = 0`. `change_between(w, z)` tells the same for `wᵀ A z = 0`.
pub(crate) fn dependences_left(
    matrix: &Mat<f64>,
    is_symmetric: bool,
    change: impl Fn(&[f64]) -> f64,
    change_between: impl Fn(&[f64], &[f64]) -> f64,
) -> Vec<(usize, usize)> {
    let n = matrix.nrows();
    let Some((u, v, values)) = singular_values(matrix) else { return vec![] };
    let vector =
        |of: &Mat<f64>, at: usize| -> Vec<f64> { (0..n).map(|row| of[(row, at)]).collect() };
    let is_zero = |at: &usize| {
        values[*at] <= LEFT_OF_ZERO
            || (values[*at] <= SMALL && change(&vector(&v, *at)) <= OF_ENTRIES)
    };
    let count = (0..n).rev().take_while(is_zero).count();
    let is_clear = |zeros: f64| count == n || values[n - count - 1] > GAP * zeros.max(f64::EPSILON);
    if count == 0 || !is_clear(values[n - count]) {
        return vec![];
    }
    let vectors = |of| (n - count..n).map(|at| vector(of, at)).collect();
    let rows = if is_symmetric { &v } else { &u };
    let found = paired(vectors(&v), vectors(rows), &vec![1.0; n]);
    let found = found.into_iter().filter(|found| change_between(&found.w, &found.z) <= GRADED);
    found.map(|found| (found.row, found.col)).collect()
}

/// Vectors that are drawn: at first, and twice as many each time that something is left of all of them.
const WIDTH: usize = 8;
const WIDTH_MAX: usize = 64;

/// What the search takes at first, for a matrix of order n.
pub(crate) fn search_bytes(n: usize) -> u64 {
    bytes(n, WIDTH)
}

/// Of rows and of columns, and what is worked on.
fn bytes(n: usize, width: usize) -> u64 {
    (3 * size_of::<f64>() * n * width) as u64
}

/// How often what `A` determines is taken out of them.
const ROUNDS: usize = 3;

/// What is left of a vector that `A` determines is less than this part of it by then.
const LEFT: f64 = 1e-3;

/// A basis of the `v` with `R M C v = 0`, or nearly so, where `r` and `c` are the diagonals of `R` and `C`.
fn left_over(
    rows: Rows,
    (r, c): (&[f64], &[f64]),
    bytes_max: u64,
    solve: impl Fn(&mut [f64]),
) -> Vec<Vec<f64>> {
    let n = rows.count();
    let by = |v: &mut [f64], d: &[f64]| v.iter_mut().zip(d).for_each(|(v, d)| *v /= d);
    let inverse = |v: &mut [f64]| {
        by(v, r);
        solve(v);
        by(v, c);
    };
    let product = |v: &[f64]| -> Vec<f64> {
        let term = |(col, a): (u32, f64)| a * c[col as usize] * v[col as usize];
        (0..n).map(|row| r[row] * rows.entries(row).map(term).sum::<f64>()).collect()
    };
    let left_of = |width: usize| {
        let drawn = (0..width as u64).map(|seed| uniform_vector(n, seed));
        let mut drawn: Vec<Vec<f64>> = drawn.collect();
        drawn.iter_mut().for_each(|v| inverse(v));
        let mut basis = orthonormal(drawn, 0.0);
        for _ in 0..ROUNDS {
            for v in &mut basis {
                let mut determined = product(v);
                inverse(&mut determined);
                kernel::add_scaled(v, -1.0, &determined);
            }
            basis = orthonormal(basis, LEFT);
        }
        basis
    };
    let mut width = WIDTH;
    let mut basis = left_of(width);
    while basis.len() == width && width < WIDTH_MAX && 2 * bytes(n, width) <= bytes_max {
        width *= 2;
        basis = left_of(width);
    }
    basis
}

/// An orthonormal basis of these vectors, largest first, without what is at most `least` or rounding of the first.
fn orthonormal(mut vectors: Vec<Vec<f64>>, least: f64) -> Vec<Vec<f64>> {
    const ROUNDED_OFF: f64 = 1e-10;
    let (mut basis, mut first) = (vec![], 0.0_f64);
    if vectors.iter().flatten().any(|v| !v.is_finite()) {
        return basis;
    }
    while let Some((at, norm)) = vectors
        .iter()
        .map(|v| kernel::norm2(v))
        .enumerate()
        .max_by(|(_, one), (_, other)| one.total_cmp(other))
    {
        first = first.max(norm);
        // Before anything is taken out, what is next to nothing is as good a direction as any.
        if norm == 0.0 || norm < least || (least > 0.0 && norm < ROUNDED_OFF * first) {
            break;
        }
        let mut one = vectors.swap_remove(at);
        one.iter_mut().for_each(|v| *v /= norm);
        for other in &mut vectors {
            for _ in 0..2 {
                let along = kernel::dot(other, &one);
                kernel::add_scaled(other, -along, &one);
            }
        }
        basis.push(one);
    }
    basis
}

/// `U`, `V` and the singular values, which descend.
fn singular_values(dense: &Mat<f64>) -> Option<(Mat<f64>, Mat<f64>, Vec<f64>)> {
    let n = dense.nrows();
    let (mut u, mut v, mut s) = (Mat::zeros(n, n), Mat::zeros(n, n), Diag::zeros(n));
    let (par, full) = (Par::Seq, ComputeSvdVectors::Full);
    let mut memory = MemBuffer::new(svd_scratch::<f64>(n, n, full, full, par, Default::default()));
    let stack = MemStack::new(&mut memory);
    let (left, right) = (Some(u.as_mut()), Some(v.as_mut()));
    svd(dense.as_ref(), s.as_mut(), left, right, par, stack, Default::default()).ok()?;
    let values = (0..n).map(|at| s[at]).collect();
    Some((u, v, values))
}

/// Directions, each with a place of its own, and rows of their own.
fn paired(mut z: Vec<Vec<f64>>, mut w: Vec<Vec<f64>>, of_cols: &[f64]) -> Vec<Dependence> {
    let (cols, rows) = (separate(&mut z), separate(&mut w));
    let mut free: Vec<usize> = (0..z.len()).collect();
    let pairs = cols.into_iter().zip(z).map(|(col, mut z)| {
        // What hangs together is paired, the first where several do.
        let shared =
            |at: &usize| -> f64 { w[*at].iter().zip(&z).map(|(w, z)| (w * z).abs()).sum() };
        let shares: Vec<f64> = free.iter().map(shared).collect();
        let most = kernel::max_abs(&shares);
        let best = shares.iter().position(|share| *share >= 0.99 * most).unwrap_or(0);
        let best = free.remove(best);
        let (row, w) = (rows[best], w[best].clone());
        z.iter_mut().zip(of_cols).for_each(|(z, scale)| *z *= scale);
        let at_col = z[col];
        z.iter_mut().for_each(|z| *z /= at_col);
        Dependence { row, col, z, w }
    });
    let mut found: Vec<Dependence> = pairs.collect();
    found.sort_by_key(|dependence| dependence.z.iter().position(|z| z.abs() > NOISE));
    found
}

/// Entries of a direction below this are rounding.
const NOISE: f64 = 1e-9;

/// The scales of rows and of columns by which the largest magnitude in each is about 1.
fn balance(rows: Rows) -> (Vec<f64>, Vec<f64>) {
    let n = rows.count();
    let (mut of_rows, mut of_cols) = (vec![1.0; n], vec![1.0; n]);
    for _ in 0..BALANCING {
        let (mut row_max, mut col_max) = (vec![0.0_f64; n], vec![0.0_f64; n]);
        for row in 0..n {
            for (col, value) in rows.entries(row) {
                let size = (value * of_rows[row] * of_cols[col as usize]).abs();
                row_max[row] = row_max[row].max(size);
                col_max[col as usize] = col_max[col as usize].max(size);
            }
        }
        let scale = |scales: &mut [f64], most: &[f64]| {
            let held = scales.iter_mut().zip(most).filter(|(_, most)| **most > 0.0);
            held.for_each(|(scale, most)| *scale /= most.sqrt());
        };
        scale(&mut of_rows, &row_max);
        scale(&mut of_cols, &col_max);
    }
    (of_rows, of_cols)
}

/// Of the unknowns that could be told apart by it, the first one is taken whose part is at least this much of the most.
const EARLY: f64 = 0.3;

/// Mixes these vectors, which are orthonormal, so that each is 1 where all others are 0; returns where. Which places that
/// are depends on what they span alone.
fn separate(vectors: &mut [Vec<f64>]) -> Vec<usize> {
    let mut rest = vectors.to_vec();
    let mut places = vec![];
    for at in 0..vectors.len() {
        let size = |place: usize| rest.iter().map(|v| v[place] * v[place]).sum::<f64>().sqrt();
        let sizes: Vec<f64> = (0..rest[0].len()).map(size).collect();
        let most = kernel::max_abs(&sizes);
        let place = sizes.iter().position(|size| *size >= EARLY * most).unwrap_or(0);
        let parts: Vec<f64> = rest.iter().map(|v| v[place] / sizes[place]).collect();
        let mut one = vec![0.0; sizes.len()];
        parts.iter().zip(&rest).for_each(|(part, v)| kernel::add_scaled(&mut one, *part, v));
        parts.iter().zip(&mut rest).for_each(|(part, v)| kernel::add_scaled(v, -part, &one));
        places.push(place);
        let held = |v: &Vec<f64>| v[place].abs();
        let largest =
            (at..vectors.len()).max_by(|&i, &j| held(&vectors[i]).total_cmp(&held(&vectors[j])));
        vectors.swap(at, largest.expect("there is one left"));
        let pivot = vectors[at][place];
        vectors[at].iter_mut().for_each(|v| *v /= pivot);
        let one = vectors[at].clone();
        for other in vectors.iter_mut().enumerate().filter(|(i, _)| *i != at).map(|(_, v)| v) {
            let part = other[place];
            kernel::add_scaled(other, -part, &one);
        }
    }
    places
}
