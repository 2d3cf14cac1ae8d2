//! Tests that sparse systems with a few dense rows or columns are solved quickly and in little
//! memory.

use proptest::prelude::*;

use crate::advanced::{LinearSystem, MatrixArrays, Outcome};
use crate::tests::support::{SolveResult, solve};
use crate::{MethodName, Options};

/// A matrix in coordinate format. Duplicate entries are summed.
#[derive(Default)]
struct Triplets {
    rows: Vec<u32>,
    cols: Vec<u32>,
    values: Vec<f64>,
}

impl Triplets {
    fn push(&mut self, row: usize, col: usize, value: f64) {
        self.rows.push(row as u32);
        self.cols.push(col as u32);
        self.values.push(value);
    }

    /// Returns the system whose solution is `x`. All products and sums must be exact in f64.
    fn with_solution(self, x: &[f64]) -> LinearSystem {
        let mut b = vec![0.0; x.len()];
        for ((&row, &col), value) in self.rows.iter().zip(&self.cols).zip(&self.values) {
            b[row as usize] += value * x[col as usize];
        }
        let Self { rows: row_indices, cols: col_indices, values } = self;
        let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
        LinearSystem::assemble(x.len(), x.len(), arrays, b).unwrap()
    }
}

fn assert_solution(result: &SolveResult, x: &[f64]) {
    assert!(matches!(result.outcome, Outcome::Converged { .. }), "{:?}", result.outcome);
    let error = result.x.iter().zip(x).map(|(found, x)| (found - x).abs()).fold(0.0, f64::max);
    assert!(error <= 1e-7, "{error:e}");
}

#[test]
fn large_arrow_matrix_fits_default_memory_limit() {
    let n = 46_500;
    let mut triplets = Triplets::default();
    for i in 0..n {
        triplets.push(i, i, if i == 0 { 2.0 } else { 1.0 });
        if i > 0 {
            triplets.push(0, i, 1.0);
            triplets.push(i, 0, 2.0);
        }
    }
    let x = vec![1.0; n];
    let system = triplets.with_solution(&x);
    for method in [MethodName::Hybrid, MethodName::Direct] {
        let options = Options { method, ..Options::default() };
        assert_solution(&solve(system.clone(), None, options).unwrap(), &x);
    }
}

/// The leading block is the Laplacian of an ungrounded network and is singular. Only the dense row
/// and column make the system nonsingular.
#[test]
fn solves_singular_block_with_dense_border() {
    let side = 40;
    let n = 1_601;
    let mut triplets = Triplets::default();
    let mut add_edge = |i: usize, j: usize, weight: f64| {
        triplets.push(i, i, weight);
        triplets.push(j, j, weight);
        triplets.push(i, j, -weight);
        triplets.push(j, i, -weight);
    };

    for i in 0..n - 1 {
        if i % side + 1 < side {
            add_edge(i, i + 1, 1.0 + (i % 3) as f64);
        }
        if i + side < n - 1 {
            add_edge(i, i + side, 1.0);
        }
    }

    for i in 0..n - 1 {
        triplets.push(n - 1, i, 1.0 + (i % 2) as f64);
        triplets.push(i, n - 1, 1.0);
    }

    let x: Vec<f64> = (0..n).map(|i| (i * 7 % 11) as f64 - 5.0).collect();
    let options = Options { tolerance: 1e-12, ..Options::default() };
    assert_solution(&solve(triplets.with_solution(&x), None, options).unwrap(), &x);
}

/// Returns a strictly dominant, tree-structured system with `rows` dense rows and `cols` dense
/// columns, and its solution. The rows are permuted. All values are small dyadic fractions, so
/// products and sums are exact.
fn bordered(n: usize, rows: usize, cols: usize, samples: &[u32]) -> (LinearSystem, Vec<f64>) {
    let sample = |i: usize, salt: usize| samples[(i * 31 + salt * 17) % samples.len()] as usize;
    let small = |i: usize, salt: usize| (sample(i, salt) % 17) as f64 - 8.0;
    // A stride that is coprime to n visits every row once.
    let step = (n / 3..).find(|step| gcd(*step, n) == 1).unwrap();
    let permute = |row: usize| (row * step + samples[0] as usize) % n;
    let borders = rows.max(cols);

    let mut triplets = Triplets::default();
    for i in 0..n {
        triplets.push(permute(i), i, 24.0);
        if i >= borders && i + 1 < n {
            let parent = i + 1 + sample(i, 1) % (n - i - 1).min(40);
            triplets.push(permute(i), parent, small(i, 2) / 4.0);
            triplets.push(permute(parent), i, small(i, 3) / 64.0);
        }
    }

    for border in 0..borders {
        for i in (0..n).filter(|&i| i != border) {
            if border < rows {
                triplets.push(permute(border), i, (small(i, 4 + border) + 0.5) / 1024.0);
            }
            if border < cols {
                triplets.push(permute(i), border, (small(i, 40 + border) + 0.5) / 1024.0);
            }
        }
    }

    let x: Vec<f64> = (0..n).map(|i| small(i, 99)).collect();
    (triplets.with_solution(&x), x)
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// A tree causes no fill, so the factors have barely more entries than the matrix. Each entry
    /// needs up to 48 bytes at the peak, whereas a dense factorization would take at least 24 n²
    /// bytes.
    #[test]
    fn few_dense_borders_cost_little_memory_and_no_accuracy(
        n in 1_000..1_500_usize,
        (rows, cols) in (0..6_usize, 0..6_usize),
        samples in proptest::collection::vec(0..1_000_000_u32, 64..128),
    ) {
        let (system, x) = bordered(n, rows, cols, &samples);
        let max_memory_bytes = 48 * 9 * system.nonzeros() as u64;
        prop_assert!(max_memory_bytes < 24 * (n * n) as u64);
        let method = MethodName::Direct;
        let options = Options { method, max_memory_bytes, tolerance: 1e-13, ..Default::default() };
        assert_solution(&solve(system, None, options).unwrap(), &x);
    }
}
