//! Fuzzes the public interface with malformed shapes, indices and lengths. The everyday interface must
//! return an error, and the advanced one may panic. `.ci/run checked` runs this under valgrind, which
//! shows that neither reads out of bounds.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::problem::Number;
use crate::advanced::analysis::Analysis;
use crate::advanced::{LinearSystem, Rows};
use crate::tests::oracle::TestRng;
use crate::{
    CancelToken, CsrMatrix, EliminationOrder, Factorization, FactorizationCache, Matrix, MatrixRef,
    MethodName, Options, Orientation, Refine, SolveOptions, Solver, SymbolicFactorization,
    Triangle, Update, slogdet,
};

/// Arrays that describe a matrix, unless they have been damaged.
struct Arrays<T> {
    n: usize,
    pointers: Vec<i64>,
    indices: Vec<i64>,
    values: Vec<T>,
}

impl<T: Number> Arrays<T> {
    fn random(rng: &mut TestRng) -> Self {
        let n = [0, 1, 2, 5, 9, 70][rng.below(6)];
        let mut arrays = Self { n, pointers: vec![0], indices: vec![], values: vec![] };
        for row in 0..n {
            let others = Vec::from_iter((0..rng.below(5)).map(|_| rng.below(n) as i64));
            arrays.indices.extend(others);
            arrays.indices.extend((rng.below(40) > 0).then_some(row as i64));
            arrays.pointers.push(arrays.indices.len() as i64);
        }
        arrays.values = arrays.indices.iter().map(|_| T::random(rng)).collect();
        if rng.below(2) == 0 {
            arrays.damage(rng);
        }
        arrays
    }

    fn damage(&mut self, rng: &mut TestRng) {
        let index = [-1, 0, self.n as i64, self.n as i64 + 1, 2_000_000_000, 1 << 40][rng.below(6)];
        match rng.below(7) {
            0 => self.n = [0, self.n + 1, self.n / 2, 1 << 31, usize::MAX][rng.below(5)],
            1 => replace_one(rng, &mut self.pointers, index),
            2 => replace_one(rng, &mut self.indices, index),
            3 => self.pointers.truncate(rng.below(self.pointers.len())),
            4 => drop(self.indices.pop()),
            5 => drop(self.values.pop()),
            _ => {
                let value = T::random(rng) * [0.0, f64::NAN, f64::MAX, 1e-320][rng.below(4)];
                replace_one(rng, &mut self.values, value);
            }
        }
    }

    /// Returns a vector that may have the length of some right-hand sides.
    fn vector(&self, rng: &mut TestRng) -> Vec<T> {
        let len =
            self.n.min(100) * [0, 1, 1, 1, 3, 9][rng.below(6)] + usize::from(rng.below(6) == 0);
        (0..len).map(|_| T::random(rng)).collect()
    }
}

fn replace_one<T>(rng: &mut TestRng, items: &mut [T], new: T) {
    if !items.is_empty() {
        items[rng.below(items.len())] = new;
    }
}

/// Returns whether a system was solved.
fn call_factorizations<T: Number>(rng: &mut TestRng, cache: &FactorizationCache) -> bool {
    let arrays = Arrays::<T>::random(rng);
    let Arrays { n, pointers, indices, values } = &arrays;
    let a = match rng.below(3) {
        0 => MatrixRef::from_csr(*n, pointers, indices, values),
        1 => MatrixRef::from_csc(*n, pointers, indices, values),
        _ => MatrixRef::from_coo(*n, indices, indices, values),
    };

    let options = &Options::default();
    let cancel = &CancelToken::new();
    let refine = [Refine::Auto, Refine::Extra, Refine::None][rng.below(3)];
    let orientation = [Orientation::Normal, Orientation::Transposed][rng.below(2)];
    let mut b = arrays.vector(rng);
    let mut x = if rng.below(4) == 0 { arrays.vector(rng) } else { b.clone() };

    let _ = slogdet(a.clone());
    let _ = cache.solve(a.clone(), &b, &mut x, refine, options, cancel);
    if let Ok(symbolic) = SymbolicFactorization::analyze(a.clone()) {
        let _ = symbolic.factorize(&arrays.vector(rng));
    }

    let Ok(mut lu) = Factorization::new(a) else { return false };
    let mut new = Arrays { n: *n, pointers: vec![0], indices: vec![], values: values.clone() };
    new.damage(rng);
    let _ = lu.refactorize(&new.values);
    let _ = lu.solve_with(&b, &mut x, SolveOptions { orientation, refine }, cancel);
    let _ = lu.solve_with_bounds(&b, orientation, cancel);
    let _ = lu.slogdet();
    let _ = lu.condition_number();
    let _ = lu.is_nearly_singular();
    let _ = lu.to_matrix();
    let _ = lu.inertia();
    let _ = lu.inverse_diagonal();
    let _ = lu.selected_inverse(orientation).map(|inverse| inverse.to_values());
    lu.solve_in_place(&mut b).is_ok() && !b.is_empty()
}

/// Returns whether a matrix was factorized.
fn call_cholesky(rng: &mut TestRng, cache: &FactorizationCache) -> bool {
    let mut arrays = Arrays::<f64>::random(rng);
    // The last value of most rows is on the diagonal.
    for end in arrays.pointers.iter().filter_map(|end| usize::try_from(end - 1).ok()) {
        arrays.values.get_mut(end).into_iter().for_each(|value| *value += 20.0);
    }
    let a = MatrixRef::from_csr(arrays.n, &arrays.pointers, &arrays.indices, &arrays.values);
    let a = a.symmetric_from([Triangle::Lower, Triangle::Upper][rng.below(2)]);

    let mut permutation = Vec::from_iter((0..arrays.n.min(100) as u32).rev());
    if rng.below(4) == 0 {
        replace_one(rng, &mut permutation, 5);
    }
    let orders = [EliminationOrder::Auto, EliminationOrder::Given(permutation.into())];

    let cancel = &CancelToken::new();
    let cached = cache.cholesky(a, &orders[rng.below(2)], &Options::default(), cancel);
    let Ok(mut cholesky) = cached.map(|cached| cached.value) else { return false };

    arrays.damage(rng);
    let _ = cholesky.refactorize(&arrays.values);
    let b = arrays.vector(rng);
    let mut x = if rng.below(4) == 0 { arrays.vector(rng) } else { b.clone() };
    let _ = cholesky.solve_lower(&b, &mut x, Orientation::Normal, cancel);
    let _ = cholesky.sample(&b, &mut x, cancel);
    let _ = cholesky.to_lower();
    let _ = cholesky.selected_inverse(Orientation::Normal).map(|inverse| inverse.to_values());
    true
}

/// Returns whether a system was solved.
fn call_solver(rng: &mut TestRng) -> bool {
    let arrays = Arrays::<f64>::random(rng);
    let a = Matrix::from_csr(
        arrays.n,
        arrays.pointers.clone(),
        arrays.indices.clone(),
        arrays.values.clone(),
    );
    let methods =
        [MethodName::Hybrid, MethodName::Direct, MethodName::Gmres, MethodName::GaussSeidel];
    let options =
        Options { method: methods[rng.below(4)], max_iterations: 20, ..Options::default() };
    let Ok(mut solver) = Solver::new(a, arrays.vector(rng), options) else { return false };
    let _ = solver.settle();
    let indices = [0, arrays.n - 1, arrays.n, usize::MAX];
    let row = indices[rng.below(4)];
    let col = indices[rng.below(4)];
    let _ = solver.apply(Update::new().set_entry(row, col, 3.0).add_b(col, 1.0));
    let _ = solver.solve_block(&arrays.vector(rng), None, Orientation::Transposed);
    solver.settle().is_ok()
}

/// Passes what `sprs` accepts: any shape, either storage order, and pointers with an offset.
fn call_advanced(rng: &mut TestRng) {
    let rows = rng.below(4);
    let cols = [rows, rows, rows + 1, 2_000_000_000][rng.below(4)];
    let offset = [0, 0, 1_000_000][rng.below(3)];
    let per_row = u32::from(cols > 0);
    let pointers = (0..=rows as u32).map(|row| offset + per_row * row).collect();
    let indices = vec![cols.saturating_sub(1) as u32; per_row as usize * rows];
    let values = vec![1.0; indices.len()];
    let mut matrix = CsrMatrix::new((rows, cols), pointers, indices, values);
    if rng.below(3) == 0 {
        matrix.transpose_mut();
    }
    let x = vec![1.0; rng.below(5)];
    let mut y = vec![0.0; rng.below(5)];
    let _ = Factorization::new(&matrix);
    let _ = Solver::new(&matrix, x.clone(), Options::default());
    let _ = catch_unwind(AssertUnwindSafe(|| Rows::from_matrix(&matrix).product(&x, &mut y)));
    if let Ok(system) = LinearSystem::new(matrix, x.clone()) {
        Analysis::new(&system);
        let _ = catch_unwind(AssertUnwindSafe(|| system.rows().product(&x, &mut y)));
    }
}

mod memory {
    use super::*;
    use crate::Complex64;

    thread_local! {
        static EXPECTS_PANICS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    }

    #[test]
    fn malformed_input_is_rejected_without_reading_out_of_bounds() {
        // The expected panics would each resolve a backtrace. Other tests share the hook.
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !EXPECTS_PANICS.get() {
                hook(panic);
            }
        }));
        EXPECTS_PANICS.set(true);
        let advanced =
            catch_unwind(|| (0..400).for_each(|seed| call_advanced(&mut TestRng::seeded(seed))));
        EXPECTS_PANICS.set(false);
        advanced.expect("only products may panic");

        let cache = FactorizationCache::new(u64::MAX);
        let mut solved = [0; 4];
        for seed in 0..600 {
            let rng = &mut TestRng::seeded(seed);
            solved[0] += u32::from(call_factorizations::<f64>(rng, &cache));
            solved[1] += u32::from(call_factorizations::<Complex64>(rng, &cache));
            solved[2] += u32::from(call_solver(rng));
            solved[3] += u32::from(call_cholesky(rng, &cache));
        }
        assert!(solved.iter().all(|count| (30..500).contains(count)), "{solved:?}");
    }
}
