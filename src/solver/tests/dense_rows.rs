//! Sparse systems with a few dense rows or columns: solved quickly and in little memory, whoever is dense.

use proptest::prelude::*;

use crate::advanced::{LinearSystem, MatrixArrays, Outcome};
use crate::tests::support::{Solved, solve};
use crate::{MethodName, Options};

/// Entries by row and column; later ones add up with earlier ones.
#[derive(Default)]
struct Entries {
    rows: Vec<u32>,
    cols: Vec<u32>,
    values: Vec<f64>,
}

impl Entries {
    fn push(&mut self, row: usize, col: usize, value: f64) {
        self.rows.push(row as u32);
        self.cols.push(col as u32);
        self.values.push(value);
    }

    /// The system that `x` solves. All products and sums must be exact in f64.
    fn solved_by(self, x: &[f64]) -> LinearSystem {
        let mut rhs = vec![0.0; x.len()];
        for ((&row, &col), value) in self.rows.iter().zip(&self.cols).zip(&self.values) {
            rhs[row as usize] += value * x[col as usize];
        }
        let Self { rows: row_indices, cols: col_indices, values } = self;
        let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
        LinearSystem::assemble(x.len(), x.len(), arrays, rhs).unwrap()
    }
}

fn assert_found(solved: &Solved, x: &[f64]) {
    assert!(matches!(solved.outcome, Outcome::Converged { .. }), "{:?}", solved.outcome);
    let error = solved.x.iter().zip(x).map(|(found, x)| (found - x).abs()).fold(0.0, f64::max);
    assert!(error <= 1e-7, "{error:e}");
}

#[test]
fn a_large_arrow_needs_no_more_than_the_default_memory() {
    let n = 46_500;
    let mut entries = Entries::default();
    for i in 0..n {
        entries.push(i, i, if i == 0 { 2.0 } else { 1.0 });
        if i > 0 {
            entries.push(0, i, 1.0);
            entries.push(i, 0, 2.0);
        }
    }
    let x = vec![1.0; n];
    let system = entries.solved_by(&x);
    for method in [MethodName::Hybrid, MethodName::Direct] {
        let options = Options { method, ..Options::default() };
        assert_found(&solve(system.clone(), None, options).unwrap(), &x);
    }
}

/// Networks without a reference: each row of the rest adds up to 0, so it is singular, and the dense row and
/// column are all that makes the system regular.
#[test]
fn a_dense_row_that_fixes_a_singular_rest_is_kept() {
    let (side, n) = (40, 1_601);
    let mut entries = Entries::default();
    let mut join = |i: usize, j: usize, weight: f64| {
        entries.push(i, i, weight);
        entries.push(j, j, weight);
        entries.push(i, j, -weight);
        entries.push(j, i, -weight);
    };
    for i in 0..n - 1 {
        if i % side + 1 < side {
            join(i, i + 1, 1.0 + (i % 3) as f64);
        }
        if i + side < n - 1 {
            join(i, i + side, 1.0);
        }
    }
    for i in 0..n - 1 {
        entries.push(n - 1, i, 1.0 + (i % 2) as f64);
        entries.push(i, n - 1, 1.0);
    }
    let x: Vec<f64> = (0..n).map(|i| (i * 7 % 11) as f64 - 5.0).collect();
    let options = Options { tolerance: 1e-12, ..Options::default() };
    assert_found(&solve(entries.solved_by(&x), None, options).unwrap(), &x);
}

/// A tree of strictly dominant rows with `rows` dense rows and `cols` dense columns, its rows in any order.
/// All numbers are small multiples of 1/1024, so products and sums are exact.
fn bordered(n: usize, (rows, cols): (usize, usize), draws: &[u32]) -> (LinearSystem, Vec<f64>) {
    let draw = |i: usize, salt: usize| draws[(i * 31 + salt * 17) % draws.len()] as usize;
    let small = |i: usize, salt: usize| (draw(i, salt) % 17) as f64 - 8.0;
    // A step that shares no factor with n visits every row once.
    let step = (n / 3..).find(|step| gcd(*step, n) == 1).unwrap();
    let place = |row: usize| (row * step + draws[0] as usize) % n;
    let borders = rows.max(cols);
    let mut entries = Entries::default();
    for i in 0..n {
        entries.push(place(i), i, 24.0);
        if i >= borders && i + 1 < n {
            let parent = i + 1 + draw(i, 1) % (n - i - 1).min(40);
            entries.push(place(i), parent, small(i, 2) / 4.0);
            entries.push(place(parent), i, small(i, 3) / 64.0);
        }
    }
    for border in 0..borders {
        for i in (0..n).filter(|&i| i != border) {
            if border < rows {
                entries.push(place(border), i, (small(i, 4 + border) + 0.5) / 1024.0);
            }
            if border < cols {
                entries.push(place(i), border, (small(i, 40 + border) + 0.5) / 1024.0);
            }
        }
    }
    let x: Vec<f64> = (0..n).map(|i| small(i, 99)).collect();
    (entries.solved_by(&x), x)
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// The tree fills nothing, so the factors have hardly more entries than the matrix. Each takes up to 48
    /// bytes at the peak; the whole square would take 24 n² and more.
    #[test]
    fn up_to_five_dense_rows_or_columns_cost_little_memory_and_no_accuracy(
        n in 1_000..1_500_usize,
        borders in (0..6_usize, 0..6_usize),
        draws in proptest::collection::vec(0..1_000_000_u32, 64..128),
    ) {
        let (system, x) = bordered(n, borders, &draws);
        let max_memory_bytes = 48 * 9 * system.nonzeros() as u64;
        prop_assert!(max_memory_bytes < 24 * (n * n) as u64);
        let method = MethodName::Direct;
        let options = Options { method, max_memory_bytes, tolerance: 1e-13, ..Default::default() };
        assert_found(&solve(system, None, options).unwrap(), &x);
    }
}
