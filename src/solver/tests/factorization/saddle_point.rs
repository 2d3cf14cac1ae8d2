//! Saddle point matrices, whose zero pivots are regularized.

use proptest::prelude::*;

use super::problem::Problem;
use crate::tests::oracle::{TestRng, dense_solution};
use crate::{
    CancelToken, Complex64, ErrorKind, Factorization, FactorizationCache, Inertia, Matrix, Options,
    Orientation, Refine, Reuse, SolveOptions, Solver, Update,
};

#[derive(Clone, Copy, PartialEq)]
enum Pressure {
    /// One cell has an opening to the outside.
    Fixed,
    /// A constant pressure is a null vector.
    Free,
}

/// The mixed Poisson problem `[M Bᵀ; B 0]` on a cubic grid. The unknowns are a flux for each inner face, and
/// then a pressure for each cell.
struct MixedPoisson {
    problem: Problem<f64>,
    fluxes: usize,
    cells: usize,
}

impl MixedPoisson {
    /// The diagonal of `M` has the values of `resistance`.
    fn new(side: usize, pressure: Pressure, mut resistance: impl FnMut() -> f64) -> Self {
        let cells = side.pow(3);
        let mut faces = vec![];
        for cell in 0..cells {
            for stride in [1, side, side * side] {
                if cell / stride % side + 1 < side {
                    faces.push(vec![(cell, 1.0), (cell + stride, -1.0)]);
                }
            }
        }
        if pressure == Pressure::Fixed {
            faces.push(vec![(0, 1.0)]);
        }

        let fluxes = faces.len();
        let problem = Problem { n: fluxes + cells, rows: vec![], cols: vec![], values: vec![] };
        let mut this = Self { problem, fluxes, cells };
        for (flux, neighbors) in faces.into_iter().enumerate() {
            this.add(flux, flux, resistance());
            for (cell, sign) in neighbors {
                this.add(flux, fluxes + cell, sign);
                this.add(fluxes + cell, flux, sign);
            }
        }
        this
    }

    /// Couples the fluxes of neighboring faces by up to a sixth of `size`, so that most pressures are
    /// eliminated before their fluxes. `asymmetry` is the relative difference between the two directions.
    fn with_couplings(mut self, size: f64, asymmetry: f64) -> Self {
        for flux in 0..self.fluxes {
            for other in flux + 1..self.fluxes.min(flux + 4) {
                self.add(flux, other, -size / 8.0);
                self.add(other, flux, -size / 8.0 * (1.0 + asymmetry));
            }
        }
        self
    }

    fn uniform(side: usize, pressure: Pressure) -> Self {
        Self::new(side, pressure, || 1.0).with_couplings(1.0, 0.0)
    }

    fn add(&mut self, row: usize, col: usize, value: f64) {
        self.problem.rows.push(row);
        self.problem.cols.push(col);
        self.problem.values.push(value);
    }

    fn factorize(&self) -> Factorization {
        Factorization::new(self.problem.matrix()).unwrap()
    }

    fn dense(&self) -> Vec<Vec<f64>> {
        let real_parts = |row: &Vec<Complex64>| row.iter().map(|value| value.re).collect();
        self.problem.to_dense().iter().map(real_parts).collect()
    }

    /// Returns the largest backward error of solves in both orientations.
    fn backward_error(&self, lu: &Factorization, rng: &mut TestRng) -> f64 {
        let b = self.problem.right_hand_sides(rng, 3);
        let error = |orientation| {
            let mut x = b.clone();
            let options = SolveOptions { orientation, ..SolveOptions::default() };
            lu.solve_in_place_with(&mut x, options).unwrap();
            self.problem.backward_error(orientation, &b, &x)
        };
        error(Orientation::Normal).max(error(Orientation::Transposed))
    }
}

fn is_regularized(lu: &Factorization) -> bool {
    lu.factor().unwrap().is_regularized()
}

/// Returns the logarithm of the absolute determinant, by elimination in the given order.
fn dense_log_determinant(mut dense: Vec<Vec<f64>>) -> f64 {
    let mut sum = 0.0;
    for step in 0..dense.len() {
        let pivot_row = dense[step].clone();
        sum += pivot_row[step].abs().ln();
        for row in &mut dense[step + 1..] {
            let multiplier = row[step] / pivot_row[step];
            for (entry, above) in row.iter_mut().zip(&pivot_row) {
                *entry -= multiplier * above;
            }
        }
    }
    sum
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn saddle_point_in_any_units_is_regularized_and_solved_accurately(
        seed: u64,
        exponent in -12..=12_i32,
        asymmetry in prop::sample::select(vec![0.0, 0.25]),
    ) {
        let rng = &mut TestRng::seeded(seed);
        let size = 10_f64.powi(exponent);
        let system = MixedPoisson::new(7, Pressure::Fixed, || size * (1.5 + rng.number() / 2.0));
        let mut system = system.with_couplings(size, asymmetry);
        system.problem.rescale(rng, 100.0);

        let lu = system.factorize();
        prop_assert!(is_regularized(&lu));
        prop_assert!(system.backward_error(&lu, rng) < 2e-14);
    }

    #[test]
    fn saddle_point_with_a_free_pressure_is_singular_in_any_units(seed: u64, exponent in -12..=12_i32) {
        let rng = &mut TestRng::seeded(seed);
        let size = 10_f64.powi(exponent);
        let system = MixedPoisson::new(6, Pressure::Free, || size * (1.5 + rng.number() / 2.0));
        let system = system.with_couplings(size, 0.0);

        let error = Factorization::new(system.problem.matrix()).unwrap_err();
        prop_assert_eq!(error.kind(), ErrorKind::Singular);
    }
}

#[test]
fn large_fluxes_do_not_hide_a_free_pressure() {
    for seed in 0..40 {
        let rng = &mut TestRng::seeded(seed);
        let system = MixedPoisson::new(6, Pressure::Free, || 1e-9 * (1.5 + rng.number() / 2.0));
        let system = system.with_couplings(1e-9, 0.0);
        assert!(Factorization::new(system.problem.matrix()).is_err(), "{seed}");
    }
}

#[test]
fn saddle_point_that_defeats_the_regularization_falls_back_to_better_pivots() {
    // The only opening is nearly closed, so the pressure level is hardly determined.
    let mut system = MixedPoisson::uniform(6, Pressure::Fixed);
    let opening = system.fluxes - 1;
    system.add(opening, opening, 1e9);

    let lu = system.factorize();
    assert!(!is_regularized(&lu));
    assert!(system.backward_error(&lu, &mut TestRng::seeded(1)) < 2e-14);
}

#[test]
fn inertia_determinant_and_inverse_are_those_of_the_true_matrix() {
    let system = MixedPoisson::uniform(6, Pressure::Fixed);
    let lu = system.factorize();
    assert!(is_regularized(&lu));
    let dense = system.dense();

    assert_eq!(lu.inertia().unwrap(), Inertia { positive: system.fluxes, negative: system.cells });

    let determinant = lu.slogdet().unwrap();
    assert_eq!(determinant.sign, (-1_f64).powi(system.cells as i32));
    let expected = dense_log_determinant(dense.clone());
    assert!((determinant.log_abs - expected).abs() < 1e-10, "{determinant:?}, {expected}");

    let diagonal = lu.inverse_diagonal().unwrap().values;
    for index in [0, system.problem.n - 1] {
        let mut unit = vec![0.0; system.problem.n];
        unit[index] = 1.0;
        let expected = dense_solution(&dense, &unit).unwrap()[index];
        assert!(
            (diagonal[index] / expected - 1.0).abs() < 1e-10,
            "{}, {expected}",
            diagonal[index]
        );
    }
}

#[test]
fn unchecked_solve_removes_the_regularization() {
    let system = MixedPoisson::uniform(6, Pressure::Fixed);
    let b = system.problem.right_hand_sides(&mut TestRng::seeded(1), 1);

    let mut x = b.clone();
    let options = SolveOptions { refine: Refine::None, ..SolveOptions::default() };
    system.factorize().solve_in_place_with(&mut x, options).unwrap();
    assert!(system.problem.backward_error(Orientation::Normal, &b, &x) < 2e-14);
}

#[test]
fn regularized_factor_is_updated_for_a_changed_entry() {
    let mut system = MixedPoisson::uniform(9, Pressure::Fixed);
    let cache = FactorizationCache::new(u64::MAX);
    let factorize = |system: &MixedPoisson| {
        cache.factorize(system.problem.matrix(), &Options::default(), &CancelToken::new()).unwrap()
    };
    factorize(&system);

    system.problem.values[0] += 0.5;
    let updated = factorize(&system);
    assert_eq!(updated.reuse, Reuse::Update);
    assert!(is_regularized(&updated.value));
    assert!(system.backward_error(&updated.value, &mut TestRng::seeded(1)) < 2e-14);
}

#[test]
fn live_saddle_point_stays_within_its_error_bound() {
    let system = MixedPoisson::uniform(6, Pressure::Fixed);
    let mut dense = system.dense();
    let Problem { n, rows, cols, values } = system.problem.clone();
    let triplets = (0..values.len()).map(|entry| (rows[entry], cols[entry], values[entry]));
    let mut b = system.problem.right_hand_sides(&mut TestRng::seeded(1), 1);
    let mut solver =
        Solver::new(Matrix::from_triplets(n, triplets), b.clone(), Options::default()).unwrap();

    for index in [3, 40, 200] {
        solver.apply(Update::new().add_entry(index, index, 0.5).add_b(n - index, 1.0)).unwrap();
        dense[index][index] += 0.5;
        b[n - index] += 1.0;

        let expected = dense_solution(&dense, &b).unwrap();
        let x = solver.x().unwrap();
        let bound = solver.error_bound().absolute;
        let errors = x.iter().zip(&expected).map(|(x, expected)| (x - expected).abs());
        // The dense solution has rounding errors of its own.
        assert!(errors.fold(0.0, f64::max) <= bound + 1e-11);
        assert!(bound < 1e-4, "{bound}");
    }
}
