//! Tests of what holds for a `Solver` whichever engine does the work: a factor serves all its
//! users, a local update takes local work, and error bounds hold from the first solve on.

mod bounds;
mod factors;
mod locality;
mod structures;

use super::error_bounds::exact;
use super::support::*;
use crate::advanced::{LinearSystem, Mode, SolverExt, Strategy};
use crate::direct::{Factor, FactorError, FactorOptions};
use crate::sparse::csr::Rows;
use crate::system::{Edits, System};
use crate::{
    BoundKind, CancelToken, ErrorBound, Factorization, Matrix, MethodName, Options, Orientation,
    Solver, Update, gallery,
};

#[test]
fn stored_zero_that_becomes_nonzero_joins_its_components() {
    let entries = [(0, 0, 1.0), (0, 1, 0.0), (1, 1, 1.0), (1, 2, 0.0), (2, 2, 1.0)];
    let system = Matrix::from_triplets(3, entries).into_system(vec![1.0; 3]).unwrap();
    let mut system = System::new(system, vec![0.0; 3]);
    assert_eq!([0, 1, 2].map(|row| system.component(row)), [0, 1, 2]);
    let entry = |row, col| system.storage().get(row, col);
    let update = Update::new().set_entry(0, 1, 0.5).clone();
    let edits = Edits::plan(&update, &[1.0; 3], entry, 5, 5).unwrap();
    system.write(&edits);
    assert_eq!([0, 1, 2].map(|row| system.component(row)), [0, 0, 2]);
    system.overwrite(Some(&[1.0; 5]), None);
    assert_eq!([0, 1, 2].map(|row| system.component(row)), [0; 3]);
}

#[test]
fn relaxation_and_refinement_count_as_iterations() {
    for (system, method, strategy) in [
        (gallery::heat_step(100, 0.05, 1), MethodName::Hybrid, Strategy::Relaxation),
        (gallery::poisson_2d(30, 1), MethodName::Direct, Strategy::FactorUpdate),
    ] {
        let mut solver = live_solver(&system.unwrap(), options_for(method));
        for row in [5, 400, 777] {
            let before = solver.iterations();
            solver.apply(Update::new().add_b(row, 1.0)).unwrap();
            settle(&mut solver).unwrap();
            assert!(solver.iterations() > before, "{method}, row {row}");
        }
        assert_eq!(take_work(&mut solver).strategy, Some(strategy));
    }
}

#[test]
fn live_system_accepts_a_huge_penalty() {
    let system = gallery::poisson_2d(16, 1).unwrap();
    // The penalty pins `x[100]` to 2.5.
    let mut a = to_dense(&system);
    let mut b = system.b().to_vec();
    a[100] = (0..256).map(|col| f64::from(col == 100)).collect();
    b[100] = 2.5;

    let mut updated = live_solver(&system, Options::default());
    updated.apply(Update::new().add_entry(100, 100, 1e40).set_b(100, 2.5e40)).unwrap();
    let created = Solver::new(updated.matrix(), updated.b(), Options::default()).unwrap();
    for mut solver in [updated, created] {
        for load in [0.0, 1.0] {
            b[7] = system.b()[7] + load;
            solver.apply(Update::new().set_b(7, b[7])).unwrap();
            settle(&mut solver).unwrap();
            let expected = dense_solution(&a, &b).unwrap();
            let error = max_difference(&solver.iterate(), &expected);
            assert!(error <= 1e-6 * max_abs(&expected), "load {load}: {error:e}");
        }
    }
}
