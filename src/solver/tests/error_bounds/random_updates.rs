//! Applies many random updates to random H-matrices, and checks every proven bound against the
//! exact solution of the current system.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::componentwise::ComponentwiseBound;
use super::exact::{self, Exact};
use crate::accuracy::ScalingVector;
use crate::advanced::random::{uniform, uniform_index, uniform_signed};
use crate::advanced::{LinearSystem, MatrixArrays};
use crate::driver::scaling_search::{SearchLimits, find};
use crate::tests::support::{max_abs, settle, unsolved};
use crate::{BoundKind, Options, Solver, Update};

/// The powers of ten by which `A` and `b` are scaled. A live system has a narrower range.
const EXPONENTS: [i32; 9] = [0, 0, 0, 3, -3, 40, -40, 120, -120];
const LIVE_EXPONENTS: [i32; 7] = [0, 0, 0, 3, -3, 20, -20];

fn random_scale(rng: &mut ChaCha8Rng, exponents: &[i32]) -> f64 {
    10f64.powi(exponents[uniform_index(rng, exponents.len())])
}

/// A dense model of a changing system, with an approximate solution.
struct Model {
    n: usize,
    matrix: Vec<f64>,
    b: Vec<f64>,
    x: Vec<f64>,
}

impl Model {
    /// Creates a randomly scaled system whose rows are dominant after scaling the columns by a
    /// random `v`, which makes it an H-matrix. Some rows have only a diagonal entry.
    fn random(rng: &mut ChaCha8Rng, exponents: &[i32]) -> Self {
        let n = 1 + uniform_index(rng, 7);
        let v: Vec<f64> = (0..n).map(|_| 0.1 + uniform(rng)).collect();
        let mut matrix = vec![0.0; n * n];
        let row_scale = random_scale(rng, exponents);
        let b_scale = random_scale(rng, exponents);

        for i in 0..n {
            let row_scale =
                if uniform(rng) < 0.1 { random_scale(rng, exponents) } else { row_scale };
            let is_decoupled = uniform(rng) < 0.15;
            for j in (0..n).filter(|j| *j != i && !is_decoupled) {
                if uniform(rng) < 0.6 {
                    matrix[i * n + j] = uniform_signed(rng) * row_scale;
                }
            }
            let off_diagonal: f64 = (0..n).map(|j| matrix[i * n + j].abs() * v[j]).sum();
            let gap = if uniform(rng) < 0.2 { 1e-9 } else { uniform(rng) + 1e-3 };
            let sign = uniform_signed(rng).signum();
            let decoupled_diagonal = if off_diagonal == 0.0 { row_scale } else { 0.0 };
            matrix[i * n + i] = sign * (off_diagonal / v[i] * (1.0 + gap) + decoupled_diagonal);
        }

        let b = (0..n).map(|_| uniform_signed(rng) * b_scale).collect();
        let mut model = Self { n, matrix, b, x: vec![0.0; n] };
        model.solve(rng);
        model
    }

    /// Sets `x` to the exact solution, either rounded or slightly perturbed.
    fn solve(&mut self, rng: &mut ChaCha8Rng) {
        let perturbation = [0.0, 1e-14, 1e-8, 1e-2][uniform_index(rng, 4)];
        if let Some(exact) = exact::solution(&self.matrix, &self.b) {
            let perturb =
                |x: &exact::Exact| x.to_f64() * (1.0 + perturbation * uniform_signed(rng));
            let x: Vec<f64> = exact.iter().map(perturb).collect();
            if x.iter().all(|x| x.is_finite()) {
                self.x = x;
            }
        }
    }

    fn system(&self) -> LinearSystem {
        let arrays = MatrixArrays::Dense { values: self.matrix.clone() };
        LinearSystem::assemble(self.n, self.n, arrays, self.b.clone())
            .expect("all values are finite")
    }

    fn find_scaling(&self) -> Option<ScalingVector> {
        find(self.system().rows(), SearchLimits::default()).ok()
    }

    /// Applies one random edit to `A` or `b`, and returns it.
    fn update(&mut self, rng: &mut ChaCha8Rng) -> Update {
        let n = self.n;
        let row = uniform_index(rng, self.n);
        if uniform(rng) < 0.3 {
            self.b[row] *= 1.0 + uniform_signed(rng);
            return Update::new().set_b(row, self.b[row]).clone();
        }
        let col = uniform_index(rng, n);
        let old = self.matrix[row * n + col];
        let size = if old == 0.0 { self.matrix[row * n + row].abs() / n as f64 } else { old };
        let new = match uniform_index(rng, 6) {
            0 => -old,
            1 => size * 4.0 * uniform_signed(rng),
            2 => 0.0,
            _ => size * (1.0 + 0.3 * uniform_signed(rng)),
        };
        self.matrix[row * n + col] = new;
        Update::new().set_entry(row, col, new).clone()
    }
}

/// Counts of the cases that a run exercised.
#[derive(Debug, Default)]
struct Coverage {
    updates: u64,
    proven: u64,
    /// The number of bounds within a factor of 10⁶ of the true error, or of the rounding error of
    /// `x` if that is larger.
    tight: u64,
}

impl Coverage {
    /// Asserts that the bounds on `x` and on each of its entries hold, and counts the case.
    fn check(&mut self, model: &Model, absolute: f64, relative: Option<f64>, entry_bounds: &[f64]) {
        let exact = exact::solution(&model.matrix, &model.b);
        let exact = exact.expect("a matrix with a proven bound is nonsingular");
        let context = (&model.matrix, &model.b, &model.x);
        let mut worst = Exact::from_f64(0.0);
        let mut norm = Exact::from_f64(0.0);
        for (index, (exact, x)) in exact.into_iter().zip(&model.x).enumerate() {
            let error = exact::error(&exact, *x);
            exact::assert_within(&error, entry_bounds[index], (index, context));
            worst = worst.max(error);
            norm = norm.max(exact.abs());
        }
        exact::assert_within(&worst, absolute, context);
        if let Some(relative) = relative {
            let limit = Exact::from_f64(relative).times(&norm);
            assert!(!worst.exceeds(&limit), "relative bound {relative:e}: {context:?}");
        }
        self.proven += 1;
        let reference = worst.to_f64().max(f64::EPSILON * norm.to_f64());
        self.tight += u64::from(absolute <= 1e6 * reference);
    }

    /// Asserts that the test did not pass vacuously.
    fn assert_sufficient(&self) {
        assert!(self.proven * 10 > self.updates * 8 && self.tight * 2 > self.proven, "{self:?}");
    }
}

#[test]
fn componentwise_bounds_hold_at_extreme_scales() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut coverage = Coverage::default();
    while coverage.updates < 50_000 {
        let mut model = Model::random(&mut rng, &EXPONENTS);
        for _ in 0..40 {
            let Some(scaling) = model.find_scaling() else { break };
            let system = model.system();
            let bound = ComponentwiseBound::new(&scaling, system.rows(), &model.b, &model.x);
            if let Some(overall) = bound.norm_bound(max_abs(&model.x)) {
                let entries =
                    Vec::from_iter((0..model.n).map(|row| bound.entry_bound(row).unwrap()));
                coverage.check(&model, overall.absolute, overall.relative, &entries);
            }
            model.update(&mut rng);
            coverage.updates += 1;
            if uniform_index(&mut rng, 3) == 0 {
                model.solve(&mut rng);
            }
        }
    }
    coverage.assert_sufficient();
}

/// Checks the solver's bounds if they are proven, and returns whether they are.
fn check_solver(solver: &mut Solver, model: &mut Model, coverage: &mut Coverage) -> bool {
    let bound = solver.error_bound();
    if bound.kind == BoundKind::Proven {
        let entry_bound = |row| {
            let (_, bound) = solver.entry(row).unwrap();
            bound.absolute
        };
        let entries = Vec::from_iter((0..model.n).map(entry_bound));
        model.x = solver.iterate();
        coverage.check(model, bound.absolute, bound.relative, &entries);
    }
    bound.kind == BoundKind::Proven
}

#[test]
fn proven_bounds_hold_under_random_updates() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut coverage = Coverage::default();
    while coverage.updates < 50_000 {
        let mut model = Model::random(&mut rng, &LIVE_EXPONENTS);
        let mut solver = unsolved(&model.system(), Options::default());
        for _ in 0..40 {
            solver.apply(&model.update(&mut rng)).unwrap();
            coverage.updates += 1;
            // Most bounds are read while updates are pending, if a proof survives them.
            if uniform_index(&mut rng, 3) > 0
                && check_solver(&mut solver, &mut model, &mut coverage)
            {
                continue;
            }
            drop(settle(&mut solver));
            if !check_solver(&mut solver, &mut model, &mut coverage) {
                break;
            }
        }
    }
    coverage.assert_sufficient();
}
