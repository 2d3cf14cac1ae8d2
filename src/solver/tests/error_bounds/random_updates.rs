//! Applies many random updates to random H-matrices, and checks every proven bound against the
//! exact solution of the current system.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::exact::{self, Exact};
use crate::advanced::random::{uniform, uniform_index, uniform_signed};
use crate::advanced::{LinearSystem, MatrixArrays, Rows};
use crate::bounds::{ComponentwiseBound, ScalingVector, SearchLimits, find};

/// Returns a random power of ten between 1e-120 and 1e120, most often 1.
fn random_scale(rng: &mut ChaCha8Rng) -> f64 {
    let exponents = [0, 0, 0, 3, -3, 40, -40, 120, -120];
    10f64.powi(exponents[uniform_index(rng, exponents.len())])
}

/// A dense model of a changing system, with an approximate solution.
struct Model {
    n: usize,
    matrix: Vec<f64>,
    rhs: Vec<f64>,
    x: Vec<f64>,
}

impl Model {
    /// Creates a randomly scaled system whose rows are dominant after scaling the columns by a
    /// random `v`, which makes it an H-matrix. Some rows have only a diagonal entry.
    fn random(rng: &mut ChaCha8Rng) -> Self {
        let n = 1 + uniform_index(rng, 7);
        let v: Vec<f64> = (0..n).map(|_| 0.1 + uniform(rng)).collect();
        let mut matrix = vec![0.0; n * n];
        let (row_scale, rhs_scale) = (random_scale(rng), random_scale(rng));
        for i in 0..n {
            let row_scale = if uniform(rng) < 0.1 { random_scale(rng) } else { row_scale };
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
        let rhs = (0..n).map(|_| uniform_signed(rng) * rhs_scale).collect();
        let mut model = Self { n, matrix, rhs, x: vec![0.0; n] };
        model.solve(rng);
        model
    }

    /// Sets `x` to the exact solution, either rounded or slightly perturbed.
    fn solve(&mut self, rng: &mut ChaCha8Rng) {
        let perturbation = [0.0, 1e-14, 1e-8, 1e-2][uniform_index(rng, 4)];
        if let Some(exact) = exact::solution(&self.matrix, &self.rhs) {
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
        LinearSystem::assemble(self.n, self.n, arrays, self.rhs.clone())
            .expect("all values are finite")
    }

    fn find_scaling(&self) -> Option<ScalingVector> {
        find(self.system().rows(), SearchLimits::default()).ok()
    }

    /// Applies one random edit to `A` or `b`, and keeps `scaling` up to date.
    fn update(&mut self, scaling: &mut ScalingVector, rng: &mut ChaCha8Rng) {
        let (n, row) = (self.n, uniform_index(rng, self.n));
        if uniform(rng) < 0.3 {
            self.rhs[row] *= 1.0 + uniform_signed(rng);
            return;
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
        scaling.update_entry(row, col, old, new);
        self.matrix[row * n + col] = new;
    }
}

/// Counts of the cases that a run exercised.
#[derive(Debug, Default)]
pub struct Coverage {
    pub updates: u64,
    pub proven: u64,
    pub invalidated: u64,
    pub repaired: u64,
    /// The number of bounds within a factor of 10⁶ of the true error, or of the rounding error of
    /// `x` if that is larger.
    pub tight: u64,
}

/// Applies at least `updates` random updates, and asserts that every bound holds after each of
/// them.
pub fn run_updates(updates: u64, seed: u64) -> Coverage {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut coverage = Coverage::default();
    while coverage.updates < updates {
        let mut model = Model::random(&mut rng);
        let Some(mut scaling) = model.find_scaling() else { continue };
        for _ in 0..40 {
            check(&model, &scaling, &mut coverage);
            model.update(&mut scaling, &mut rng);
            coverage.updates += 1;
            if uniform_index(&mut rng, 3) == 0 {
                model.solve(&mut rng);
            }
            if !scaling.is_valid() {
                coverage.invalidated += 1;
                match repair(&model, scaling, &mut rng) {
                    Some(repaired) => scaling = repaired,
                    None => break,
                }
                coverage.repaired += 1;
            }
        }
    }
    coverage
}

/// Restores a valid scaling vector, either by local repair or by a new search.
fn repair(
    model: &Model,
    mut scaling: ScalingVector,
    rng: &mut ChaCha8Rng,
) -> Option<ScalingVector> {
    if uniform(rng) < 0.3 {
        return model.find_scaling();
    }
    let columns = model.system().transposed();
    let from = scaling.rows_to_repair();
    scaling.repair(Rows::from_matrix(&columns), &from, 4_000).ok()?;
    assert!(scaling.is_valid());
    Some(scaling)
}

fn check(model: &Model, scaling: &ScalingVector, coverage: &mut Coverage) {
    let system = model.system();
    let bound = ComponentwiseBound::new(scaling, system.rows(), &model.rhs, &model.x);
    let x_norm = model.x.iter().fold(0.0, |max: f64, x| max.max(x.abs()));
    let Some(overall) = bound.norm_bound(x_norm) else { return };
    let exact = exact::solution(&model.matrix, &model.rhs);
    let exact = exact.expect("a matrix with a scaling vector is nonsingular");
    let (mut worst, mut norm) = (Exact::from_f64(0.0), Exact::from_f64(0.0));
    for (index, (exact, x)) in exact.into_iter().zip(&model.x).enumerate() {
        let error = exact::error(&exact, *x);
        let entry_bound =
            bound.entry_bound(index).expect("entry bounds exist if the norm bound does");
        exact::assert_within(&error, entry_bound, (index, &model.matrix, &model.rhs, &model.x));
        worst = worst.max(error);
        norm = norm.max(exact.abs());
    }
    exact::assert_within(&worst, overall.absolute, (&model.matrix, &model.rhs, &model.x));
    if let Some(relative) = overall.relative {
        let limit = Exact::from_f64(relative).times(&norm);
        assert!(
            !worst.exceeds(&limit),
            "error {:e}, solution norm {:e}: {overall:?}",
            worst.to_f64(),
            norm.to_f64()
        );
    }
    coverage.proven += 1;
    let reference = worst.to_f64().max(f64::EPSILON * norm.to_f64());
    coverage.tight += u64::from(overall.absolute <= 1e6 * reference);
}

#[test]
fn proven_bounds_hold_under_random_updates() {
    let coverage = run_updates(100_000, 1);
    // Make sure that the test does not pass vacuously.
    assert!(coverage.proven * 10 > coverage.updates * 8, "{coverage:?}");
    assert!(coverage.tight * 2 > coverage.proven, "{coverage:?}");
    assert!(coverage.invalidated > 500 && coverage.repaired > 200, "{coverage:?}");
}
