//! Selected inversion, compared with dense inverses.

use super::problem::{Number, Problem};
use crate::tests::oracle::TestRng;
use crate::{
    CancelToken, Complex64, ErrorKind, Factorization, FactorizationCache, InversionOptions,
    MatrixRef, Options, Orientation, Reuse,
};

/// Inverts by Gauss-Jordan elimination with partial pivoting.
fn dense_inverse<T: Number>(problem: &Problem<T>) -> Vec<Vec<Complex64>> {
    let n = problem.n;
    let mut rows = problem.to_dense();
    for (index, row) in rows.iter_mut().enumerate() {
        row.extend((0..n).map(|col| Complex64::from(f64::from(col == index))));
    }
    for k in 0..n {
        let best = (k..n).max_by(|&i, &j| rows[i][k].norm().total_cmp(&rows[j][k].norm())).unwrap();
        rows.swap(k, best);
        let pivot = Vec::from_iter(rows[k].iter().map(|entry| entry / rows[k][k]));
        for row in rows.iter_mut().filter(|row| row[k] != Complex64::ZERO) {
            let factor = row[k];
            row.iter_mut().zip(&pivot).skip(k).for_each(|(entry, pivot)| *entry -= factor * pivot);
        }
        rows[k] = pivot;
    }
    rows.into_iter().map(|row| row[n..].to_vec()).collect()
}

/// Checks all three selections, and returns whether one has needed solves.
fn check_inverse<T: Number>(
    lu: &Factorization<T>,
    problem: &Problem<T>,
    options: InversionOptions,
) -> bool {
    let cancel = &CancelToken::new();
    let inverse = dense_inverse(problem);
    let largest = inverse.iter().flatten().map(|entry| entry.norm()).fold(1.0, f64::max);
    let check = |found: T, row: usize, col: usize| {
        let error = (found.into() - inverse[row][col]).norm();
        assert!(error <= 1e-9 * largest * largest, "({row}, {col}): {error:e} of {largest:e}");
    };

    let diagonal = lu.inverse_diagonal_with(options, cancel).unwrap();
    assert_eq!(diagonal.values.len(), problem.n);
    diagonal.values.iter().enumerate().for_each(|(row, &value)| check(value, row, row));

    let mut used_solves = diagonal.used_solves;
    for orientation in [Orientation::Normal, Orientation::Transposed] {
        let check = |value: T, row: usize, col: usize| match orientation {
            Orientation::Normal => check(value, row, col),
            Orientation::Transposed => check(value, col, row),
        };
        let selected = lu.selected_inverse_with(orientation, options, cancel).unwrap();
        let values = selected.to_values();
        assert_eq!(values.len(), problem.values.len());
        (0..values.len()).for_each(|k| check(values[k], problem.rows[k], problem.cols[k]));
        let matrix = selected.to_matrix();
        assert_eq!(matrix.structure_view(), lu.to_matrix().structure_view());
        matrix.iter().for_each(|(&value, (row, col))| check(value, row as usize, col as usize));
        used_solves |= selected.used_solves();
    }

    used_solves
}

/// The number of nodes of a matrix, and the number of links and of unknowns of each node.
#[derive(Debug, Clone, Copy)]
struct Shape {
    nodes: usize,
    links: usize,
    size: usize,
}

/// Returns a matrix of this `shape`. The first fifth of the nodes is not reached from the others.
/// Its dominant entries are `shift` rows from the diagonal.
fn dominant<T: Number>(rng: &mut TestRng, shape: Shape, shift: usize) -> Problem<T> {
    let Shape { nodes, links, size } = shape;
    let n = nodes * size;
    let mut pairs = Vec::from_iter((0..nodes).map(|node| (node, node)));
    for node in (0..nodes * links).map(|link| link / links) {
        let other = rng.below(nodes);
        pairs.push((node.max(other), node.min(other)));
        if node.min(other) > nodes / 5 {
            pairs.push((node.min(other), node.max(other)));
        }
    }

    let block = |(i, j): (usize, usize)| {
        (0..size * size).map(move |k| (i * size + k / size, j * size + k % size))
    };
    let positions = pairs.into_iter().flat_map(block).filter(|(row, col)| row != col);
    let mut problem = Problem::<T>::random(rng, n, positions, 0.0);

    problem.rows.extend(0..n);
    problem.cols.extend(0..n);
    let weight = (4 * (links + 1) * size) as f64;
    problem.values.extend((0..n).map(|_| T::random(rng)).map(|x| x * (weight / x.into().norm())));
    problem.rows.iter_mut().for_each(|row| *row = (*row + shift) % n);
    problem
}

/// Covers scalars, pairs and fronts, each symmetric, reducible and after a matching.
fn check_kernels<T: Number>(seed: u64, shapes: &[Shape]) {
    let rng = &mut TestRng::seeded(seed);
    for &shape in shapes {
        let plain = dominant::<T>(rng, shape, 0);
        for problem in [plain.symmetrized(), plain, dominant(rng, shape, 1 + shape.nodes / 3)] {
            println!("seed {seed}, {shape:?}");
            let lu = Factorization::new(problem.matrix()).unwrap();
            let used_solves = check_inverse(&lu, &problem, InversionOptions::default());
            assert!(!used_solves);
        }
    }
}

mod memory {
    use super::*;

    #[test]
    fn every_kernel_inverts() {
        check_kernels::<f64>(
            0,
            &[
                Shape { nodes: 70, links: 1, size: 1 },
                Shape { nodes: 40, links: 1, size: 2 },
                Shape { nodes: 30, links: 4, size: 4 },
            ],
        );
        check_kernels::<Complex64>(
            0,
            &[Shape { nodes: 70, links: 1, size: 1 }, Shape { nodes: 24, links: 4, size: 4 }],
        );
    }
}

#[test]
fn takahashi_equations_match_the_dense_inverse() {
    for seed in 1..8 {
        let shapes = [
            Shape { nodes: 70, links: 1, size: 1 },
            Shape { nodes: 50, links: 1, size: 2 },
            Shape { nodes: 120, links: 5, size: 1 },
            Shape { nodes: 40, links: 3, size: 3 },
        ];
        check_kernels::<f64>(seed, &shapes);
        check_kernels::<Complex64>(seed, &shapes);
    }
    // The root has several blocks of columns.
    check_kernels::<f64>(0, &[Shape { nodes: 60, links: 12, size: 5 }]);
    check_kernels::<Complex64>(0, &[Shape { nodes: 60, links: 12, size: 5 }]);
}

fn check_random_pivots<T: Number>() {
    let mut by_solves = 0;
    let mut by_selected_inversion = 0;
    for seed in 0..300 {
        let rng = &mut TestRng::seeded(seed);
        let n = 1 + rng.below(70);
        let shift = rng.below(3);
        let others = Vec::from_iter((0..rng.below(5) * n).map(|k| (k % n, rng.below(n))));
        let positions = (0..n).map(|row| (row, (row + shift) % n)).chain(others);
        let mut problem = Problem::<T>::random(rng, n, positions, [1e-9, 1.0][seed as usize % 2]);
        if seed % 3 == 0 {
            // Entries of equal size cancel, which defeats static pivots.
            let unit = problem.values[0];
            problem
                .values
                .iter_mut()
                .for_each(|value| *value = unit * 1_f64.copysign(rng.number()));
        }
        if let Ok(lu) = Factorization::new(problem.matrix()) {
            if check_inverse(&lu, &problem, InversionOptions::default()) {
                by_solves += 1;
            } else {
                by_selected_inversion += 1;
            }
        }
    }
    assert!(by_solves > 20, "{by_solves}");
    assert!(by_selected_inversion > 20, "{by_selected_inversion}");
}

#[test]
fn any_regular_matrix_is_inverted_by_one_of_the_two_methods() {
    check_random_pivots::<f64>();
    check_random_pivots::<Complex64>();
}

#[test]
fn small_pivot_does_not_cost_digits() {
    let dense = |n: usize, values: Vec<f64>| {
        let (rows, cols) = (0..n * n).map(|entry| (entry / n, entry % n)).unzip();
        Problem { n, rows, cols, values }
    };
    let known = dense(3, vec![1e-6, -3.0, -3.0, -3.0, 0.0, 2.0, -3.0, 2.0, -2.0]);
    let random = (0..2_000).map(|seed| {
        let rng = &mut TestRng::seeded(seed);
        // The largest size has one front.
        let sizes: &[usize] = if seed < 300 { &[2, 3, 3, 4, 4, 40] } else { &[2, 3, 3, 4, 4] };
        let n = sizes[seed as usize % sizes.len()];
        let mut problem = dense(n, (0..n * n).map(|_| rng.integer(3)).collect());
        problem.values[0] = 0.1_f64.powi(2 + rng.below(10) as i32);
        problem
    });
    for problem in random.chain([known]) {
        if let Ok(lu) = Factorization::new(problem.matrix()) {
            check_inverse(&lu, &problem, InversionOptions::default());
        }
    }
}

#[test]
fn memory_limit_leaves_the_entries_to_solves_and_both_methods_can_be_cancelled() {
    let problem = Problem::<f64>::grid(&mut TestRng::seeded(1), 6, 3, 20.0);
    let lu = Factorization::new(problem.matrix()).unwrap();
    let cancel = &CancelToken::new();
    cancel.cancel();
    for max_memory_bytes in [None, Some(lu.memory_bytes())] {
        let options = InversionOptions { max_memory_bytes, ..InversionOptions::default() };
        assert_eq!(check_inverse(&lu, &problem, options), max_memory_bytes.is_some());
        assert_eq!(
            lu.inverse_diagonal_with(options, cancel).unwrap_err().kind(),
            ErrorKind::Cancelled
        );
    }
}

#[test]
fn cached_factor_is_inverted_in_the_layout_of_its_caller() {
    let rng = &mut TestRng::seeded(1);
    let mut problem = Problem::<f64>::grid(rng, 18, 2, 20.0);
    let cache = FactorizationCache::new(u64::MAX);
    let check = |problem: &Problem<f64>, reuse: Reuse| {
        let cached = cache.factorize(problem.matrix(), &Options::default(), &CancelToken::new());
        let mut cached = cached.unwrap();
        assert_eq!(cached.reuse, reuse);
        assert!(!check_inverse(&cached.value, problem, InversionOptions::default()));
        cached.value.refactorize(&problem.values).unwrap();
        assert!(!check_inverse(&cached.value, problem, InversionOptions::default()));
    };
    check(&problem, Reuse::Nothing);
    problem.values[0] = 0.0;
    check(&problem, Reuse::Update);
    // The same matrix without its explicit zero, and with its values in another order.
    let other = Problem {
        n: problem.n,
        rows: problem.rows[1..].iter().rev().copied().collect(),
        cols: problem.cols[1..].iter().rev().copied().collect(),
        values: problem.values[1..].iter().rev().copied().collect(),
    };
    check(&other, Reuse::Factor);
    check(&problem, Reuse::Factor);
}

#[test]
fn empty_matrix_has_an_empty_inverse() {
    let lu = Factorization::<f64>::new(MatrixRef::from_csr(0, &[0], &[], &[])).unwrap();
    assert!(lu.inverse_diagonal().unwrap().values.is_empty());
    assert_eq!(lu.selected_inverse(Orientation::Normal).unwrap().to_matrix().shape(), (0, 0));
}
