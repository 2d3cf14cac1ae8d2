//! `Solver::replace`, compared with dense elimination.

use super::oracle::{Dense, TestRng, dense_solution, residual_norm, system_from_dense, to_dense};
use super::support::{count_factorizations, run_until, setups, take_work};
use crate::advanced::{MAX_VALUE, SolverExt, StepReport, Strategy};
use crate::{BoundKind, ErrorKind, Matrix, MethodName, Options, Solver, Update, gallery};

fn matrix(dense: &Dense) -> Matrix {
    system_from_dense(dense, vec![0.0; dense.len()]).into_parts().0.into()
}

#[derive(Clone, Copy, PartialEq)]
enum MatrixChange {
    NewUnknown,
    OneEntry,
    ManyEntries,
    /// New values for all entries, about a fifth of which become 0.
    ValuesWithDeletions,
    Values,
}

const CHANGES: [MatrixChange; 6] = [
    MatrixChange::NewUnknown,
    MatrixChange::OneEntry,
    MatrixChange::ManyEntries,
    MatrixChange::ValuesWithDeletions,
    MatrixChange::Values,
    MatrixChange::Values,
];

/// Changes the order, the pattern or the values of `a`.
fn change_entries(a: &mut Dense, rng: &mut TestRng, change: MatrixChange) {
    match change {
        MatrixChange::NewUnknown => {
            let n = a.len() + 1;
            a.resize(n, vec![]);
            for row in a.iter_mut() {
                row.resize(n, 0.0);
            }
            set_random_entries(a, rng, 3);
        }
        MatrixChange::OneEntry => set_random_entries(a, rng, 1),
        MatrixChange::ManyEntries => {
            let n = a.len();
            set_random_entries(a, rng, n);
        }
        MatrixChange::ValuesWithDeletions | MatrixChange::Values => {
            for value in a.iter_mut().flatten().filter(|value| **value != 0.0) {
                let is_deleted = change == MatrixChange::ValuesWithDeletions && rng.below(5) == 0;
                *value = if is_deleted { 0.0 } else { rng.number() };
            }
        }
    }
}

fn set_random_entries(a: &mut Dense, rng: &mut TestRng, count: usize) {
    let n = a.len();
    for _ in 0..count {
        a[rng.below(n)][rng.below(n)] = rng.number();
    }
}

/// Changes `a` in one of several ways. It stays diagonally dominant by rows, or by columns.
fn change_matrix(a: &mut Dense, rng: &mut TestRng, is_symmetric: bool) {
    let change = CHANGES[rng.below(CHANGES.len())];
    let by_rows = rng.below(2) == 0;
    change_entries(a, rng, change);

    let n = a.len();
    if is_symmetric {
        for (row, col) in (0..n).flat_map(|row| (0..row).map(move |col| (row, col))) {
            a[row][col] = a[col][row];
        }
    }

    let off_diagonal_sum = |i: usize| {
        let line = (0..n).filter(|j| *j != i).map(|j| if by_rows { a[i][j] } else { a[j][i] });
        line.map(f64::abs).sum::<f64>()
    };
    let sums = Vec::from_iter((0..n).map(off_diagonal_sum));
    for (i, sum) in sums.into_iter().enumerate() {
        a[i][i] = 0.01 + sum;
    }
}

#[test]
fn random_replacements_are_solved_within_their_bounds() {
    for seed in 0..12 {
        let mut rng = TestRng::seeded(seed);
        let system = gallery::heat_step([4, 15][seed as usize % 2], 1.0, seed).unwrap();
        let mut a = to_dense(&system);
        let mut b = system.b().to_vec();
        let method = [MethodName::Hybrid, MethodName::Direct, MethodName::Gmres][seed as usize % 3];
        let options = Options { method, ..Options::default() };
        let mut solver = Solver::new(matrix(&a), b.clone(), options).unwrap();
        solver.enable_verification();

        for version in 1..=25 {
            let has_matrix = rng.below(3) > 0;
            if has_matrix {
                let is_symmetric = seed >= 6 && version < 15;
                change_matrix(&mut a, &mut rng, is_symmetric);
            }
            let n = a.len();
            let scale = [1e-3, 1.0, 1e3][rng.below(3)];
            b.resize(n, 1.0);
            let b_edits = [0, 1, 3 * n][rng.below(3)];
            for _ in 0..b_edits {
                b[rng.below(n)] = scale * rng.number();
            }

            assert_eq!(solver.replace(has_matrix.then(|| matrix(&a)), Some(&b)), Ok(version));
            if rng.below(4) == 0 {
                solver.step(1).unwrap();
                continue;
            }
            solver.settle().unwrap();

            let exact = dense_solution(&a, &b).unwrap();
            let bound = solver.error_bound();
            let size = exact.iter().fold(0.0, |max: f64, x| max.max(x.abs()));
            let allowed =
                if bound.kind == BoundKind::Proven { bound.absolute } else { 1e-5 * size };
            for (x, exact) in solver.iterate().iter().zip(&exact) {
                assert!((x - exact).abs() <= allowed + 1e-13 * size, "seed {seed}, {version}");
            }
            assert!(bound.absolute < 1e-3 * size, "seed {seed}, version {version}: {bound}");

            let (_, probe) = solver.probe();
            assert!(
                (0..n).all(|row| probe(row).is_intact && probe(row).is_tracked),
                "seed {seed}, version {version}"
            );
        }
    }
}

#[test]
fn rejected_replacement_changes_nothing() {
    let system = gallery::heat_step(15, 1.0, 1).unwrap();
    let dense = to_dense(&system);
    let n = system.order();
    let scaled = |factor: f64| {
        let scale = |row: &Vec<f64>| row.iter().map(|value| value * factor).collect();
        Some(matrix(&dense.iter().map(scale).collect()))
    };
    let mut solver = Solver::new(matrix(&dense), system.b(), Options::default()).unwrap();
    for (a, b) in [
        (scaled(2.0), Some(vec![f64::NAN; n])),
        (scaled(2.0), Some(vec![10.0 * MAX_VALUE; n])),
        (scaled(10.0 * MAX_VALUE), Some(vec![1.0; n])),
        (None, Some(vec![1.0; n + 1])),
        (Some(matrix(&vec![vec![1.0]])), None),
        (Some(matrix(&vec![vec![10.0 * MAX_VALUE]])), Some(vec![1.0])),
    ] {
        let kind = solver.replace(a, b.as_deref()).unwrap_err().kind();
        assert!(matches!(kind, ErrorKind::InvalidSystem | ErrorKind::InvalidUpdate));
        assert_eq!((solver.version(), solver.b()), (0, system.b()));
        assert_eq!(&solver.matrix(), system.matrix());
    }
}

#[test]
fn bulk_change_that_ungrounds_a_network_is_diagnosed() {
    let system = gallery::heat_step(20, 1.0, 1).unwrap();
    let mut a = to_dense(&system);
    let mut solver = Solver::new(matrix(&a), vec![1.0; a.len()], Options::default()).unwrap();
    solver.settle().unwrap();
    for (row, entries) in a.iter_mut().enumerate() {
        entries[row] -= entries.iter().sum::<f64>();
    }
    solver.replace(Some(matrix(&a)), None).unwrap();
    assert_eq!(solver.settle().unwrap_err().kind(), ErrorKind::Inconsistent);
}

/// The steps and the work that it took to settle `x`.
struct Settled {
    reports: Vec<StepReport>,
    strategy: Option<Strategy>,
    touched_entries: u64,
}

/// Runs until `x` is settled.
fn settle(solver: &mut Solver) -> Settled {
    let reports = run_until(solver, |solver| solver.is_settled());
    assert!(solver.is_settled());
    let work = take_work(solver);
    Settled { reports, strategy: work.strategy, touched_entries: work.touched_entries }
}

#[test]
fn newton_step_refactorizes_once_with_the_same_symbolic_analysis() {
    for as_edits in [false, true] {
        let (a, b) = gallery::convection_diffusion(30, 0.5, 1).unwrap().into_parts();
        let options = Options { method: MethodName::Direct, ..Options::default() };
        let mut solver = Solver::new(a, b, options).unwrap();
        solver.settle().unwrap();
        for step in 1..6 {
            let system = gallery::convection_diffusion(30, 0.5 + step as f64, step).unwrap();
            let mut update = Update::new().set_b_range(0, system.b()).clone();
            for (value, (row, col)) in system.matrix() {
                update.set_entry(row as usize, col as usize, *value);
            }
            if as_edits {
                solver.apply(&update).unwrap();
            } else {
                solver.replace(Some(system.matrix().into()), Some(system.b())).unwrap();
            }

            let Settled { reports, strategy, .. } = settle(&mut solver);
            assert_eq!(strategy, Some(Strategy::FactorUpdate), "step {step}");
            if step > 1 {
                let counts = (setups(&reports).count(), count_factorizations(&reports));
                assert_eq!(counts, (1, 1), "step {step}: {reports:?}");
            }
            assert!(residual_norm(&system, &solver.iterate()) < 1e-11);
        }
    }
}

#[test]
fn time_steps_of_a_dominant_system_end_up_on_a_factorization() {
    let (a, b) = gallery::heat_step(50, 8.0, 1).unwrap().into_parts();
    let mut solver = Solver::new(a, b, Options::default()).unwrap();
    solver.settle().unwrap();
    let time_step = |_| {
        let x = solver.iterate();
        solver.replace(None, Some(&x)).unwrap();
        settle(&mut solver).strategy
    };
    assert_eq!(Vec::from_iter((0..12).map(time_step)).pop(), Some(Some(Strategy::FactorUpdate)));
}

#[test]
fn factor_that_has_repaid_itself_serves_the_next_matrix_at_once() {
    let (a, b) = gallery::poisson_3d(22, 1).unwrap().into_parts();
    let mut solver = Solver::new(&a, b, Options::default()).unwrap();
    solver.settle().unwrap();
    let mut rng = TestRng::seeded(1);
    let mut strategy = |scale: f64| {
        let b = Vec::from_iter((0..a.rows()).map(|_| rng.number()));
        solver.replace(Some(a.map(|value| scale * value).into()), Some(&b)).unwrap();
        solver.settle().unwrap();
        take_work(&mut solver).strategy
    };
    assert_eq!([1.0; 50].map(&mut strategy)[49], Some(Strategy::FactorUpdate));
    // The savings pay for one factorization, however large they are.
    assert_eq!([2.0, 3.0].map(strategy), [Strategy::FactorUpdate, Strategy::Iteration].map(Some));
}

#[test]
fn local_changes_and_reads_of_a_large_system_make_no_pass_over_it() {
    let (a, b) = gallery::heat_step(300, 0.05, 1).unwrap().into_parts();
    let mut solver = Solver::new(a, b, Options::default()).unwrap();
    for step in 0..200 {
        let row = step * 7_919 % solver.order();
        solver.apply(Update::new().add_b(row, [0.005, 0.5][step % 2])).unwrap();
        let touched = settle(&mut solver).touched_entries;
        assert!(step < 4 || touched < 5_000, "step {step}: {touched}");
        let (_, bound) = solver.entry(row).unwrap();
        assert_eq!(bound.kind, BoundKind::Proven);
    }
}

#[test]
fn update_before_the_first_solution_leaves_no_small_component_unsolved() {
    let a = Matrix::from_triplets(2, [(0, 0, 2.0), (1, 1, 2.0)]);
    let mut solver = Solver::new(a, [1e9, 1.0], Options::default()).unwrap();
    solver.apply(Update::new().add_b(0, 1e9)).unwrap();
    solver.settle().unwrap();
    assert_eq!(solver.iterate(), [1e9, 0.5]);
}
