//! The kernels of the factorization. Solves are not refined here, so that nothing hides a wrong
//! factor. The entries have few bits, so `b = A x` is exact for an integer `x`.
//!
//! `.ci/run checked` also runs the module `memory` under valgrind.

use std::collections::BTreeMap;

use super::error_bounds::exact;
use super::support::{TestRng, max_abs, max_difference, power_grid, update_for};
use crate::direct::{EntryChange, Factor, FactorError, FactorOptions};
use crate::sparse::csr::Rows;
use crate::{
    CancelToken, Complex64, CsrMatrix, Factorization, Matrix, MatrixRef, MethodName, Options,
    Orientation, Solver, Update, gallery,
};

/// An n × n matrix, with its entries by row and column.
#[derive(Clone)]
struct Case {
    n: usize,
    entries: BTreeMap<(usize, usize), f64>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Symmetric,
    Nonsymmetric,
    /// Nonsymmetric, and the links of the first fifth of the nodes have entries only below the
    /// diagonal.
    Reducible,
    /// Reducible, with its rows rotated so that the dominant entries are off the diagonal.
    Permuted,
}

const KINDS: [Kind; 4] = [Kind::Symmetric, Kind::Nonsymmetric, Kind::Reducible, Kind::Permuted];

/// The number of nodes of a matrix, and the number of links and of unknowns of each node.
#[derive(Debug, Clone, Copy)]
struct Shape {
    nodes: usize,
    links: usize,
    size: usize,
}

/// Shapes for networks, pairs, fronts and large fronts.
const SHAPES: [Shape; 7] = [
    Shape { nodes: 1, links: 1, size: 1 },
    Shape { nodes: 9, links: 2, size: 1 },
    Shape { nodes: 70, links: 1, size: 1 },
    Shape { nodes: 50, links: 1, size: 2 },
    Shape { nodes: 120, links: 5, size: 1 },
    Shape { nodes: 50, links: 3, size: 3 },
    Shape { nodes: 100, links: 12, size: 5 },
];

impl Case {
    /// Returns a random indefinite matrix with dominant rows, up to their order.
    fn random(rng: &mut TestRng, shape: Shape, kind: Kind) -> Self {
        let Shape { nodes, links, size } = shape;
        // The last node may lack unknowns.
        let n = nodes * size - rng.below(size);

        let mut entries = BTreeMap::new();
        for node in 0..nodes {
            for link in 0..=links {
                // The first link fills the diagonal block of the node.
                let other = if link == 0 { node } else { rng.below(nodes) };
                let later = node.max(other);
                let earlier = node.min(other);
                let is_two_way = kind == Kind::Nonsymmetric || node == other || earlier > nodes / 5;

                for i in later * size..n.min((later + 1) * size) {
                    for j in earlier * size..i.min((earlier + 1) * size) {
                        let value = rng.integer(4);
                        entries.insert((i, j), value);
                        if kind == Kind::Symmetric {
                            entries.insert((j, i), value);
                        } else if is_two_way {
                            entries.insert((j, i), rng.integer(4));
                        }
                    }
                }
            }
        }

        for i in 0..n {
            let count = entries.range((i, 0)..(i, n)).count();
            entries.insert((i, i), (64.0 + 8.0 * count as f64).copysign(rng.number()));
        }

        let shift = if kind == Kind::Permuted { n / 3 } else { 0 };
        Self {
            n,
            entries: entries.into_iter().map(|((i, j), a)| (((i + shift) % n, j), a)).collect(),
        }
    }

    /// Returns a matrix with the same pattern and symmetry.
    fn imaginary_part(&self) -> Self {
        let entry = |(&(i, j), a): (&(usize, usize), &f64)| ((i, j), a * ((i + j) % 3) as f64 - a);
        Self { n: self.n, entries: self.entries.iter().map(entry).collect() }
    }

    /// Returns the real matrix of order 2 n that represents the complex matrix with this real part
    /// and [`imaginary_part`](Self::imaginary_part). Each entry becomes a 2 × 2 block.
    fn real_form(&self) -> Self {
        let imaginary_part = self.imaginary_part();
        let mut entries = BTreeMap::new();
        for (&(i, j), &real) in &self.entries {
            let imaginary = imaginary_part.entries[&(i, j)];
            entries.insert((2 * i, 2 * j), real);
            entries.insert((2 * i, 2 * j + 1), -imaginary);
            entries.insert((2 * i + 1, 2 * j), imaginary);
            entries.insert((2 * i + 1, 2 * j + 1), real);
        }
        Self { n: 2 * self.n, entries }
    }

    fn matrix(&self) -> CsrMatrix {
        Matrix::from_triplets(self.n, self.entries.iter().map(|(&(i, j), &a)| (i, j, a)))
            .into_csr()
            .unwrap()
    }

    fn dense(&self) -> Vec<f64> {
        (0..self.n * self.n)
            .map(|k| *self.entries.get(&(k / self.n, k % self.n)).unwrap_or(&0.0))
            .collect()
    }

    /// Checks single, block, transposed and sparse solves.
    fn check(&self, factor: &Factor, rng: &mut TestRng) {
        assert!(factor.is_ready() && !factor.is_pivoted());
        for orientation in [Orientation::Normal, Orientation::Transposed] {
            let x = Vec::from_iter((0..self.n).map(|_| rng.integer(9)));
            let mut b = vec![0.0; self.n];
            for (&(i, j), a) in &self.entries {
                let (i, j) = if orientation == Orientation::Normal { (i, j) } else { (j, i) };
                b[i] += a * x[j];
            }

            // Scaling by a power of two is exact, so a block of such multiples of `b` must give the
            // same multiples of the single solution.
            let multiples = |value: &f64| {
                [1.0, -1.0, 2.0, -2.0, 4.0, -4.0, 8.0, -8.0].map(|scale| scale * value)
            };
            let mut block = Vec::from_iter(b.iter().map(multiples));
            factor.solve::<1>(b.as_chunks_mut().0, orientation);
            factor.solve(&mut block, orientation);
            assert!(
                max_difference(&b, &x) < 1e-11,
                "{orientation:?}: {:e}",
                max_difference(&b, &x)
            );
            assert!(b.iter().map(multiples).eq(block), "a column depends on its neighbors");
        }

        // If `b` is a column of the matrix, the solution is a unit vector.
        let col = rng.below(self.n);
        let mut b = vec![[0.0; 2]; self.n];
        let column = self.entries.iter().filter(|&(&(_, j), _)| j == col);
        for (&(i, _), &a) in column.clone() {
            b[i] = [a; 2];
        }
        factor.solve_sparse(column.map(|(&(i, _), _)| i as u32), &mut b);
        assert!(b.iter().enumerate().all(|(i, x)| (x[1] - f64::from(i == col)).abs() < 1e-12));
    }

    /// Adds small amounts to `count` entries, and to their mirror images for a symmetric `kind`.
    fn edit(&mut self, rng: &mut TestRng, count: usize, kind: Kind) -> Vec<EntryChange> {
        let positions = Vec::from_iter(self.entries.keys().copied());
        let mut changes = BTreeMap::new();
        for _ in 0..count {
            let (i, j) = positions[rng.below(positions.len())];
            let amount = (rng.eighths() / 4.0).copysign(rng.number());
            changes.insert((i, j), amount);
            if kind == Kind::Symmetric {
                changes.insert((j, i), amount);
            }
        }
        for (position, amount) in &changes {
            *self.entries.get_mut(position).unwrap() += amount;
        }
        changes
            .into_iter()
            .map(|((i, j), difference)| EntryChange { row: i as u32, col: j as u32, difference })
            .collect()
    }
}

fn new_factor() -> Factor {
    Factor::new(FactorOptions {
        max_memory_bytes: u64::MAX,
        max_work: f64::INFINITY,
        ..Default::default()
    })
}

/// Makes `factor` ready for `a`. Returns the number of orderings and numeric factorizations.
fn refactorize(factor: &mut Factor, a: &CsrMatrix) -> usize {
    factor.invalidate();
    let mut steps = 0;
    while !factor.is_ready() {
        factor.prepare(Rows::from_matrix(a), &CancelToken::new()).unwrap();
        steps += 1;
    }
    steps
}

fn factorize(a: &CsrMatrix) -> Factor {
    let mut factor = new_factor();
    refactorize(&mut factor, a);
    factor
}

fn check_kernels(seed: u64, shapes: &[Shape]) {
    let rng = &mut TestRng::seeded(seed);
    for (shape, kind) in shapes.iter().flat_map(|&shape| KINDS.map(|kind| (shape, kind))) {
        println!("seed {seed}, {shape:?}, {kind:?}");
        let mut case = Case::random(rng, shape, kind);
        let mut factor = new_factor();
        let complex = case.real_form();
        if kind == Kind::Permuted && shape.nodes < 10 {
            // Such a matrix may do without a matching, at the expense of a few digits.
            continue;
        }
        complex.check(&factorize(&complex.matrix()), rng);

        refactorize(&mut factor, &case.matrix());
        for (count, edit_kind) in [(1, kind), (40, kind), (3, Kind::Nonsymmetric)] {
            case.check(&factor, rng);
            let changes = case.edit(rng, count, edit_kind);
            let a = case.matrix();
            factor.update(&changes, Rows::from_matrix(&a));
            // An entry outside the diagonal blocks takes a refactorization.
            if factor.is_ready() || matches!(kind, Kind::Symmetric | Kind::Nonsymmetric) {
                case.check(&factor, rng);
            }
            assert_eq!(refactorize(&mut factor, &a), 1, "the analysis is reused");
        }
        case.check(&factor, rng);
    }
}

mod memory {
    #[test]
    fn single_precision_kernels_iterate_and_follow_edits() {
        crate::tests::single_precision::check_edits(1_000, 3);
    }

    #[test]
    fn every_kernel_factorizes_solves_and_updates() {
        super::check_kernels(0, &super::SHAPES);
    }
}

#[test]
fn refactorizations_updates_and_downdates_give_the_exact_solution() {
    (1..30).for_each(|seed| check_kernels(seed, &SHAPES[..6]));
}

#[test]
fn badly_scaled_and_nearly_singular_sequences_stay_within_their_bounds() {
    for seed in 0..48_u64 {
        let rng = &mut TestRng::seeded(seed);
        let kind = KINDS[seed as usize % 4];
        let shape = if seed < 8 {
            Shape { nodes: 32, links: 40, size: 1 }
        } else {
            Shape { nodes: 12, links: 2, size: 1 }
        };
        let mut case = Case::random(rng, shape, kind);
        let n = case.n;
        let scales = Vec::from_iter((0..n).map(|_| rng.integer(20).exp2()));
        let is_badly_scaled = (seed / 4).is_multiple_of(2);
        if is_badly_scaled {
            for (&(i, j), a) in &mut case.entries {
                *a *= scales[i] * scales[j];
            }
        } else {
            // Rows that sum to 2⁻¹⁶ make the matrix nearly singular.
            for i in 0..n {
                let sum: f64 = case.entries.range((i, 0)..(i, n)).map(|(_, a)| a).sum();
                *case.entries.entry((i, i)).or_default() -= sum - 2f64.powi(-16);
            }
        }

        let b = Vec::from_iter((0..n).map(|_| rng.eighths()));
        let options = Options { method: MethodName::Direct, ..Options::default() };
        let mut solver = Solver::new(case.matrix(), b.clone(), options).unwrap();
        for scale in [1.0, 1.5, 0.25] {
            let index = rng.below(case.entries.len());
            let (&(i, j), a) = case.entries.iter_mut().nth(index).unwrap();
            *a *= scale;
            solver.apply(Update::new().set_entry(i, j, *a)).unwrap();
            solver.settle().unwrap();

            let dense = case.dense();
            let block = solver.solve_block(&b, None, Orientation::Transposed).unwrap();
            let transposed = Vec::from_iter((0..n * n).map(|k| dense[k % n * n + k / n]));
            for (a, x, bound) in [
                (dense, solver.iterate(), solver.error_bound()),
                (transposed, block.x, block.error_bounds[0]),
            ] {
                let limit = bound.absolute.min(1e-6 * max_abs(&x));
                for (exact, x) in exact::solution(&a, &b).unwrap().iter().zip(x) {
                    exact::assert_within(&exact::error(exact, x), limit, (seed, scale));
                }
            }
        }
    }
}

#[test]
fn pivot_that_becomes_zero_leads_to_a_new_matching() {
    let rng = &mut TestRng::seeded(1);
    for shape in [SHAPES[2], SHAPES[4]] {
        let base = Case::random(rng, shape, Kind::Nonsymmetric);
        let mut factor = new_factor();
        let n = base.n;
        for shift in [0, 1, 2, 0] {
            // On one pattern, the only nonzero of the first three diagonals moves.
            let mut case = base.clone();
            for row in 0..n {
                for offset in 0..3 {
                    let value = if offset == shift { 512.0 } else { 0.0 };
                    case.entries.insert((row, (row + offset) % n), value);
                }
            }
            refactorize(&mut factor, &case.matrix());
            case.check(&factor, rng);
        }
    }
}

#[test]
fn cancelled_pivot_is_replaced_and_refined_away() {
    // Both orders of elimination meet the pivot 1 − 1, and every entry is as good a match as another.
    let chain =
        (0..4).flat_map(|i: usize| (i.saturating_sub(1)..4.min(i + 2)).map(move |j| (i, j, 1.0)));
    let a = Matrix::from_triplets(4, chain);
    let cancel = CancelToken::new();
    let lu = Factorization::new(a).unwrap();
    assert!(!lu.factor().unwrap().is_pivoted());
    let x = lu.solve_with_bounds(&[3.0, 6.0, 9.0, 7.0], Orientation::Normal, &cancel).unwrap().x;
    assert!(max_difference(&x, &[1.0, 2.0, 3.0, 4.0]) < 1e-14);
    let determinant = lu.slogdet().unwrap();
    assert!(determinant.sign == -1.0 && determinant.log_abs.abs() < 1e-14);
}

#[test]
fn triangular_matrix_and_dense_row_cause_no_fill() {
    let n = 2_000;
    let rng = &mut TestRng::seeded(1);
    let triangular = Vec::from_iter((5..5 * n).map(|k| (k / 5, rng.below(k / 5))));
    let arrow = Vec::from_iter((1..n).flat_map(|i| [(0, i), (i, 0)]));
    for positions in [triangular, arrow] {
        let entries = positions
            .into_iter()
            .map(|position| (position, 1.0))
            .chain((0..n).map(|i| ((i, i), 4096.0)));
        let case = Case { n, entries: entries.collect() };
        let factor = factorize(&case.matrix());
        assert!(factor.solve_work().unwrap().nonzeros <= 2 * case.entries.len() as u64);
        case.check(&factor, rng);
    }
}

#[test]
fn dropped_zeros_do_not_change_the_ordering_of_blocks() {
    let mesh = gallery::poisson_2d(30, 1).unwrap().into_parts().0;
    // Each entry of the mesh becomes a 2 × 2 block, whose places are numbered row by row. A third of
    // the blocks has only the places in `kept`.
    const WHOLE: &[u32] = &[0, 1, 2, 3];
    const DIAGONAL: &[u32] = &[0, 3];
    let solve_work = |kept: &[u32]| {
        let mut entries = vec![];
        for (&a, (i, j)) in mesh.iter() {
            let places = if (i + j) % 3 == 0 { kept } else { WHOLE };
            for &place in places {
                let value = if DIAGONAL.contains(&place) { a } else { 1e-4 };
                entries.push((2 * i + place / 2, 2 * j + place % 2, value));
            }
        }
        factorize(&Matrix::from_triplets(1_800, entries).into_csr().unwrap()).solve_work()
    };
    assert_eq!(solve_work(WHOLE), solve_work(DIAGONAL));
}

#[test]
fn thread_count_changes_no_bit_and_a_cancelled_factorization_resumes() {
    let (symmetric, b) = gallery::poisson_3d(20, 1).unwrap().into_parts();
    let mut nonsymmetric = symmetric.clone();
    nonsymmetric.data_mut()[1] = -0.5;
    for a in [symmetric, nonsymmetric] {
        let solve = || {
            let mut factor = new_factor();
            let mut x = b.clone();
            let cancel = CancelToken::new();
            factor.prepare(Rows::from_matrix(&a), &cancel).unwrap();
            cancel.cancel();
            assert_eq!(factor.prepare(Rows::from_matrix(&a), &cancel), Err(FactorError::Cancelled));
            assert_eq!(refactorize(&mut factor, &a), 1);
            factor.solve::<1>(x.as_chunks_mut().0, Orientation::Normal);
            x
        };
        let [one, two, five] = [1, 2, 5].map(|threads| {
            rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap().install(solve)
        });
        assert!(one == two && one == five);
    }
}

/// Returns the logarithm of the determinant, by dense elimination with partial pivoting.
fn dense_log_determinant(n: usize, mut a: Vec<Complex64>) -> Complex64 {
    let mut sum = Complex64::ZERO;
    for k in 0..n {
        let row =
            (k..n).max_by(|i, j| a[i * n + k].norm().total_cmp(&a[j * n + k].norm())).unwrap();
        (0..n).for_each(|j| a.swap(k * n + j, row * n + j));
        sum += (if row == k { a[k * n + k] } else { -a[k * n + k] }).ln();
        for i in k + 1..n {
            let multiple = a[i * n + k] / a[k * n + k];
            (k..n).for_each(|j| a[i * n + j] = a[i * n + j] - multiple * a[k * n + j]);
        }
    }
    sum
}

#[test]
fn determinants_match_dense_elimination() {
    let rng = &mut TestRng::seeded(3);
    let options = &Options::default();
    let cancel = &CancelToken::new();

    for (shape, kind) in SHAPES[..6].iter().flat_map(|&shape| KINDS.map(|kind| (shape, kind))) {
        let real = Case::random(rng, shape, kind);
        let n = real.n;
        let imaginary = real.imaginary_part();
        let check = |sign: Complex64, log_abs: f64, expected: Complex64| {
            assert!((sign * (log_abs - expected).exp() - 1.0).norm() < 1e-10, "{shape:?} {kind:?}");
        };

        let expected = dense_log_determinant(n, real.dense().into_iter().map(Into::into).collect());
        let mut pivoted = new_factor();
        pivoted.require_pivoting();
        for earlier in [None, Some(pivoted.into())] {
            let found = Factorization::factorize(real.matrix(), earlier, u64::MAX, cancel)
                .unwrap()
                .slogdet()
                .unwrap();
            check(found.sign.into(), found.log_abs, expected);
        }

        let parts = real.dense().into_iter().zip(imaginary.dense());
        let expected = dense_log_determinant(n, parts.map(|(p, q)| Complex64::new(p, q)).collect());
        let pattern = real.matrix();
        let parts = real.entries.values().zip(imaginary.entries.values());
        let values = Vec::from_iter(parts.map(|(&p, &q)| Complex64::new(p, q)));
        let a =
            MatrixRef::from_csr(n, pattern.indptr().into_raw_storage(), pattern.indices(), &values);
        let found = crate::slogdet(a).unwrap();
        check(found.sign, found.log_abs, expected);

        let found = Factorization::new_with(&real.real_form().matrix(), options, cancel)
            .unwrap()
            .slogdet()
            .unwrap();
        check(found.sign.into(), found.log_abs, (2.0 * expected.re).into());
    }
}

#[test]
fn hundred_thousand_outages_and_restorations_do_not_drift() {
    let (a, b) = power_grid("ieee118").into_parts();
    let n = b.len() as u32;
    let rng = &mut TestRng::seeded(1);
    let entry = |i: u32, j: u32| *a.get(i as usize, j as usize).unwrap_or(&0.0);

    // The outage of a line in a triangle leaves no island.
    let is_meshed = |&(i, j): &(u32, u32)| {
        i < j && (0..n).filter(|&k| entry(i, k) * entry(j, k) != 0.0).count() > 2
    };
    let lines = Vec::from_iter(a.iter().map(|(_, position)| position).filter(is_meshed));

    let options = Options { method: MethodName::Direct, ..Options::default() };
    let mut solver = Solver::new(&a, b, options).unwrap();
    solver.settle().unwrap();
    let initial_x = solver.iterate();

    for _ in 0..100_000 {
        let (i, j) = lines[rng.below(lines.len())];
        for change in [entry(i, j), 0.0] {
            let edits = [(i, i, change), (j, j, change), (i, j, -change), (j, i, -change)];
            let set = |update: &mut Update, (i, j, change): (u32, u32, f64)| {
                update.set_entry(i as usize, j as usize, entry(i, j) + change);
            };
            solver.apply(&update_for(edits, set)).unwrap();
            solver.settle().unwrap();
        }
        assert!(max_difference(&solver.iterate(), &initial_x) <= 1e-12 * max_abs(&initial_x));
    }
}

#[test]
fn scaled_columns_hide_neither_a_singularity_nor_an_unstable_pivot() {
    let rng = &mut TestRng::seeded(1);
    let options = &Options::default();
    let cancel = &CancelToken::new();
    let factorize = |a: &[f64], scales: &[f64]| {
        let n = scales.len();
        let entries = (0..n * n).map(|k| (k / n, k % n, a[k] * scales[k % n]));
        Factorization::new_with(Matrix::from_triplets(n, entries), options, cancel)
    };
    assert!(
        factorize(&[-2.0, -2.0, 2.0, 2.0, 2.0, -1.0, -2.0, -2.0, -1.0], &[1e4, 1e4, 1e-4]).is_err()
    );

    for _ in 0..2_000 {
        let mut a = Vec::from_iter((0..25).map(|_| [-2.0, -1.0, 1.0, 2.0][rng.below(4)]));
        let expected = dense_log_determinant(5, a.iter().map(Into::into).collect()).exp().re;
        if expected.abs() > 0.5 {
            let found = factorize(&a, &[1.0, 1e6, 1e-6, 1.0, 1.0]).unwrap().slogdet().unwrap();
            assert!((found.sign * found.log_abs.exp() / expected - 1.0).abs() < 1e-8, "{a:?}");
        }

        // Two equal columns make the matrix singular.
        for row in 0..5 {
            a[5 * row + 1] = a[5 * row];
        }
        let singular = factorize(&a, &[1e6, 1e6, 1e-6, 1.0, 1.0]);
        assert!(singular.is_err(), "{a:?}");
    }
}

#[test]
fn determinant_with_partial_pivoting_does_not_depend_on_the_scaling() {
    let rng = &mut TestRng::seeded(1);
    let n = 100;
    let cancel = &CancelToken::new();
    for _ in 0..20 {
        // Each row has seven entries, from the diagonal to the right and around the corner.
        let band = (0..7 * n)
            .map(|k| ((k / 7, (k / 7 + k % 7) % n), rng.number() * rng.integer(12).exp2()));
        let mut case = Case { n, entries: band.collect() };
        let scales = Vec::from_iter((0..n).map(|_| rng.integer(12).exp2()));
        let expected = dense_log_determinant(n, case.dense().into_iter().map(Into::into).collect())
            .re
            + scales.iter().map(|scale| scale.ln()).sum::<f64>();

        case.entries.iter_mut().for_each(|(&(_, j), a)| *a *= scales[j]);
        let a = case.matrix();
        let mut factor = new_factor();
        factor.require_pivoting();
        refactorize(&mut factor, &a);
        let found = factor.determinant(Rows::from_matrix(&a).into(), cancel).unwrap();
        assert!((found.log_abs - expected).abs() < 1e-11, "{found:?}, {expected}");
    }
}
