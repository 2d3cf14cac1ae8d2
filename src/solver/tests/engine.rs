//! Tests of what a single solve loop guarantees: shared setups, local work for local updates, and
//! honest bounds from the first solve on.

use super::error_bounds::exact;
use super::support::*;
use crate::advanced::{LinearSystem, Mode, SolverExt, Strategy};
use crate::direct::{Factor, FactorError, FactorOptions};
use crate::sparse::csr::Rows;
use crate::system::{Edits, System};
use crate::tests::support::update_for;
use crate::{
    BoundKind, CancelToken, ErrorBound, Factorization, Matrix, MethodName, Options, Orientation,
    Solver, Update, gallery,
};

/// Asserts that `bound` covers the error of `x`, in exact arithmetic.
fn assert_exactly_within(system: &LinearSystem, x: &[f64], bound: ErrorBound, context: &str) {
    let exact = exact::solution(&to_dense(system).concat(), system.b());
    for (exact, x) in exact.expect("the matrix is nonsingular").iter().zip(x) {
        exact::assert_within(&exact::error(exact, *x), bound.absolute, (context, bound));
    }
}

fn assert_proven_bound_holds(solver: &mut Solver, context: &str) {
    let system = current_system(solver);
    let x = solver.iterate();
    let bound = solver.error_bound();
    assert_eq!(bound.kind, BoundKind::Proven, "{context}");
    assert!(bound.absolute < 1e-4 * max_abs(&x), "{context}: {bound}");
    if system.order() <= 32 {
        return assert_exactly_within(&system, &x, bound, context);
    }
    let error = max_difference(&x, &dense_solution(&to_dense(&system), system.b()).unwrap());
    assert!(error <= bound.absolute + 1e-14 * max_abs(&x), "{context}: {error:e} > {bound}");
}

#[test]
fn column_dominance_proves_a_bound_from_the_first_solve() {
    for scale in [5, 9] {
        let n = 1 << scale;
        let mut rng = TestRng::seeded(1);
        let system = gallery::page_rank(scale, 8 * n, 1).unwrap();
        let is_dominant = |row: &Vec<f64>| row.iter().map(|a| a.abs()).sum::<f64>() < 2.0;
        assert!(!to_dense(&system).iter().all(is_dominant), "the rows must not be dominant");
        let mut once = cold_solver(&system, Options::default());
        once.settle().unwrap();
        assert_proven_bound_holds(&mut once, "a single solve");
        let mut solver = unsolved(&system, Options::default());
        for round in 0..6 {
            run_until(&mut solver, |solver| solver.is_settled());
            assert_proven_bound_holds(&mut solver, &format!("n = {n}, round {round}"));
            // Replace the links of one page.
            let page = rng.below(n);
            let others = (0..n).filter(|row| *row != page);
            let mut update = Update::new();
            for row in others {
                update.set_entry(row, page, 0.0);
            }
            for _ in 0..4 {
                update.add_entry((page + 1 + rng.below(n - 1)) % n, page, -0.85 / 4.0);
            }
            solver.apply(&update).unwrap();
        }
    }
}

#[test]
fn one_factorization_serves_updates_block_solves_and_what_if_queries() {
    let system = gallery::poisson_3d(20, 1).unwrap();
    let options = options_for(MethodName::Direct);
    let factor = Factorization::new(system.matrix()).unwrap();
    let mut solver = unsolved(&system, options);
    let mut reports = run(&mut solver);

    let before = solver.memory_bytes();
    for row in [7, 4_000, 7_999] {
        solver.apply(Update::new().add_b(row, 1.0)).unwrap();
        reports.extend(run(&mut solver));
        assert!(solver.is_settled());
        let block = solver.solve_block(system.b(), None, Orientation::Normal).unwrap();
        assert!(!block.is_iterative && residual_norm(&system, &block.x) < 1e-10);
        assert!(!solver.what_if().unwrap().is_iterative());
    }

    reports.extend(run(&mut solver));
    let inverse = &solver.inverse.as_ref().unwrap().factorization;
    for other in [solver.factorization.as_ref().unwrap(), inverse] {
        assert!(std::sync::Arc::ptr_eq(
            other.factor().unwrap(),
            solver.driver.last_factor().unwrap()
        ));
    }

    let growth = solver.memory_bytes() - before;
    let factor_bytes = factor.memory_bytes();
    assert!(growth < factor_bytes, "{growth} more bytes; a factor takes {factor_bytes}");
    assert_eq!(count_factorizations(&reports), 1, "{:?}", Vec::from_iter(setups(&reports)));
}

#[test]
fn factor_notices_that_symmetry_was_lost_after_the_ordering() {
    // A sparse factor, and one with dense blocks.
    for system in [gallery::poisson_2d(12, 1).unwrap(), gallery::poisson_3d(14, 1).unwrap()] {
        let max_memory_bytes = u64::MAX;
        let max_work = f64::INFINITY;
        let cancel = CancelToken::new();
        let options = FactorOptions {
            max_memory_bytes,
            max_work,
            expects_updates: false,
            ..Default::default()
        };
        let mut factor = Factor::new(options);
        let rows = system.rows();
        factor.prepare(rows, &cancel).unwrap();
        // Small enough to pass the test solve of a symmetric factor.
        let mut values = rows.values().to_vec();
        values[1] *= 1.0 + 1e-9;
        let rows = Rows::new(rows.pattern(), &values);
        factor.invalidate();
        let mut description = String::new();
        while !factor.is_ready() {
            description = factor.prepare(rows, &cancel).unwrap().description;
        }
        assert!(description.starts_with("LDU"), "{description}");
    }
}

#[test]
fn cheap_lu_is_not_rejected_for_the_fill_of_the_symmetrized_pattern() {
    let n = 3_000;
    let mut rng = TestRng::seeded(1);
    let mut order = Vec::from_iter(0..n);
    (0..n).for_each(|row| order.swap(row, rng.below(row + 1)));
    // The shuffled rows of a tridiagonal matrix.
    let mut a = vec![vec![0.0; n]; n];
    for (row, col) in a.iter_mut().zip(order) {
        row[col] = 4.0;
        row[col.abs_diff(1)] = -1.0;
        row[(col + 1) % n] = -1.0;
    }
    let system = system_from_dense(&a, vec![1.0; n]);
    let options = FactorOptions { max_memory_bytes: 1 << 30, max_work: 1e6, ..Default::default() };
    let mut factor = Factor::new(options);
    while !factor.is_ready() {
        factor.prepare(system.rows(), &CancelToken::new()).unwrap();
    }
    let x = factor.solve_refined(system.rows().into(), Orientation::Normal, system.b());
    assert!(residual_norm(&system, &x) < 1e-12);
}

#[test]
fn rejected_matrix_is_ordered_again_only_if_that_is_cheap() {
    let n = 3_000;
    let mut rng = TestRng::seeded(1);
    let mut a = vec![vec![0.0; n]; n];
    for (index, row) in a.iter_mut().enumerate() {
        (0..4).for_each(|_| row[rng.below(n)] = -1.0);
        row[index] = 5.0;
    }
    let system = system_from_dense(&a, vec![1.0; n]);
    let price = |max_work| {
        let options = FactorOptions { max_memory_bytes: 1 << 20, max_work, ..Default::default() };
        match Factor::new(options).prepare(system.rows(), &CancelToken::new()) {
            Err(FactorError::TooExpensive(cost)) => Some(cost.setup),
            Err(FactorError::OutOfMemory { .. }) => None,
            other => panic!("{other:?}"),
        }
    };
    // The static factor does not fit. Only the second ordering shows that the other does not either.
    let quoted = price(2e7).expect("the second ordering is too expensive");
    assert!(quoted > 2e7);
    assert_eq!(price(quoted), None);
}

#[test]
fn block_solve_is_accurate_after_an_entry_has_grown() {
    let system = gallery::poisson_2d(20, 1).unwrap();
    for penalty in [1.1e9, 1.1e12] {
        let mut solver = live_solver(&system, options_for(MethodName::Direct));
        solver.apply(Update::new().set_entry(210, 210, penalty)).unwrap();
        solver.settle().unwrap();
        let block = solver.solve_block(system.b(), None, Orientation::Normal).unwrap();
        assert!(residual_norm(&current_system(&solver), &block.x) < 1e-11, "{penalty:e}");
    }
}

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
fn small_link_changes_in_a_large_graph_are_solved_by_sweeps() {
    let n = 1 << 14;
    let mut rng = TestRng::seeded(2);
    let system = gallery::page_rank(14, 16 * n, 1).unwrap();
    let mut solver = live_solver(&system, Options::default());
    for step in 0..8 {
        // Page 0 is a hub, so that the change reaches most rows.
        let update = Update::new().add_entry(1 + rng.below(n - 1), 0, -1e-4).clone();
        solver.apply(&update).unwrap();
        settle(&mut solver).unwrap();
        assert_eq!(take_work(&mut solver).strategy, Some(Strategy::Relaxation), "step {step}");
        let b_norm = system.b().iter().map(|b| b * b).sum::<f64>().sqrt();
        assert!(residual_norm(&current_system(&solver), &solver.iterate()) <= 1e-8 * b_norm);
    }
}

#[test]
fn block_solve_iterates_where_the_factor_would_be_large() {
    let n = 10_000;
    let mut rng = TestRng::seeded(2);
    let mut entries = Vec::from_iter((0..n).map(|page| (page, page, 1.0)));
    entries.extend((0..8 * n).map(|link| (rng.below(n), link / 8, -0.85 / 8.0)));
    let expected = Vec::from_iter((0..5 * n).map(|_| rng.number()));
    let mut b = vec![0.0; 5 * n];
    for (b, x) in b.chunks_mut(n).zip(expected.chunks(n)) {
        for &(row, col, a) in &entries {
            b[row] += a * x[col];
        }
    }

    let a = Matrix::from_triplets(n, entries);
    let mut solver = Solver::new(a, vec![0.15 / n as f64; n], Options::default()).unwrap();
    solver.settle().unwrap();
    let block = solver.solve_block(&b, None, Orientation::Normal).unwrap();
    assert!(block.is_iterative);

    for (column, (x, b)) in block.x.chunks(n).zip(b.chunks(n)).enumerate() {
        let system = LinearSystem::new(solver.matrix(), b.to_vec()).unwrap();
        assert!(residual_norm(&system, x) <= 1e-8 * residual_norm(&system, &vec![0.0; n]));
        let error = max_difference(x, &expected[column * n..]);
        let bound = block.error_bounds[column];
        // The second term allows for the rounding of `b`.
        assert!(error < 1e-6 && error <= bound.absolute + 1e-13, "{error:e}, {bound}");
    }
}

#[test]
fn local_updates_of_any_size_do_local_work() {
    assert_updates_stay_local(&gallery::heat_step(300, 0.05, 1).unwrap());
    assert_updates_stay_local(&gallery::heat_step(500, 0.25, 2).unwrap());
}

fn assert_updates_stay_local(system: &LinearSystem) {
    let n = system.order();
    let mut rng = TestRng::seeded(3);
    let mut solver = unsolved(system, Options::default());
    solver.settle().unwrap();

    for step in 0..=2_000 {
        let row = rng.below(n);
        let size = 10f64.powf(3.0 * rng.number() - 3.0);
        let update = match rng.below(2) {
            0 => Update::new().add_b(row, size.copysign(rng.number())).clone(),
            _ => Update::new().add_entry(row, row, size).clone(),
        };
        solver.apply(&update).unwrap();
        settle(&mut solver).unwrap();
        let (_, bound) = solver.entry(row).unwrap();
        assert_eq!(bound.kind, BoundKind::Proven, "step {step}");
        let touched = take_work(&mut solver).touched_entries;
        assert!(
            step == 0 || touched < n as u64 / 10,
            "step {step}, size {size:e}: {touched} entries"
        );
    }

    let options = Options { tolerance: 1e-13, ..Options::default() };
    let fresh = crate::solve(solver.matrix(), solver.b(), options).unwrap();
    let error = max_difference(&solver.iterate(), &fresh.x);
    let bound = solver.error_bound();
    assert!(error <= bound.absolute + fresh.error_bound().absolute, "{error:e} > {bound}");
    assert!(error <= 1e-6 * max_abs(&fresh.x), "{error:e}");
}

#[test]
fn pushes_use_most_of_the_tolerance_and_stay_local_after_covering_the_system() {
    let system = gallery::heat_step(100, 0.05, 1).unwrap();
    let mut rng = TestRng::seeded(3);
    let mut solver = unsolved(&system, Options::default());
    solver.settle().unwrap();
    for step in 0..=10_000 {
        solver.apply(Update::new().add_b(rng.below(system.order()), rng.number())).unwrap();
        settle(&mut solver).unwrap();
        let touched = take_work(&mut solver).touched_entries;
        assert!(step == 0 || touched < system.order() as u64 / 2, "step {step}: {touched} entries");
    }
    let system = current_system(&solver);
    let norm = |x: &[f64]| residual_norm(&system, x);
    let used = norm(&solver.iterate()) / norm(&[0.0; 10_000]) / Options::default().tolerance;
    assert!((0.6..=1.0).contains(&used), "{used}");
}

#[test]
fn estimate_covers_small_residuals_that_add_up_at_a_single_ground() {
    let mut a = to_dense(&gallery::poisson_2d(27, 1).unwrap());
    for (index, row) in a.iter_mut().enumerate() {
        row[index] -= row.iter().sum::<f64>();
    }
    a[0][0] += 1.0;

    // A current between two neighbors gives a small `x`, which reveals little about `A⁻¹`.
    let mut b = vec![0.0; a.len()];
    b[364] = 1.0;
    b[365] = -1.0;
    let exact = dense_solution(&a, &b).unwrap();
    let drift = dense_solution(&a, &vec![1.0; a.len()]).unwrap();
    let system = system_from_dense(&a, b);

    for method in [MethodName::Cg, MethodName::Gmres] {
        for residual in [1e-9, 1e-10, 1e-11, 1e-12] {
            let guess = exact.iter().zip(&drift).map(|(x, drift)| x + residual * drift).collect();
            let options = options_for(method);
            let mut solver =
                Solver::open(system.clone(), None, Some(guess), options, Mode::Once).unwrap();
            finish(&mut solver);

            let error = max_difference(&solver.iterate(), &exact);
            let bound = solver.error_bound();
            assert!(error <= bound.absolute, "{method}, {residual:e}: {error:e} > {bound}");
        }
    }
}

#[test]
fn estimate_covers_the_displacement_of_a_weakly_coupled_group() {
    let grid = gallery::poisson_3d(9, 1).unwrap();
    let is_inside =
        |row: usize| [1, 9, 81].iter().all(|stride| (3..6).contains(&(row / stride % 9)));
    for exponent in 2..=12 {
        let mut a = to_dense(&grid);
        for (&value, (row, col)) in grid.matrix() {
            let row = row as usize;
            let col = col as usize;
            if is_inside(row) != is_inside(col) {
                a[row][col] = value * 0.1_f64.powi(exponent);
                a[row][row] += value - a[row][col];
            }
        }
        let b = Vec::from_iter((0..729).map(|row| f64::from(row < 81)));
        let exact = dense_solution(&a, &b).unwrap();
        let mut solver = cold_solver(&system_from_dense(&a, b), options_for(MethodName::Cg));
        finish(&mut solver);
        let error = max_difference(&solver.iterate(), &exact);
        let bound = solver.error_bound();
        // The oracle loses as many digits as the coupling is weak.
        let noise = f64::EPSILON * 10_f64.powi(exponent + 1);
        assert!(error <= bound.absolute + noise, "1e-{exponent}: {error:e} > {bound}");
    }
}

/// Returns nonsingular matrices whose condition number is about 1e16 or more.
fn numerically_singular_matrices() -> Vec<(String, Dense)> {
    let mut matrices = vec![];
    let mut add = |name: &str, n: usize, entry: &dyn Fn(f64, f64) -> f64| {
        let row = |i| (0..n).map(|j| entry(i as f64, j as f64)).collect();
        matrices.push((format!("{name} {n}"), (0..n).map(row).collect()));
    };
    (13..=20).for_each(|n| add("Hilbert", n, &|i, j| 1.0 / (i + j + 1.0)));
    add("Lotkin", 14, &|i, j| if i == 0.0 { 1.0 } else { 1.0 / (i + j + 1.0) });
    add("Vandermonde", 22, &|i, j| ((i + 1.0) / 22.0).powi(j as i32));
    add("Gaussian kernel", 16, &|i, j| (-(i - j).powi(2) / 100.0).exp());
    add("rounded rank 2", 5, &|i, j| (0.7 * i + 1.3 * j + 0.1).sin());
    matrices
}

#[test]
fn numerically_singular_matrix_gets_no_false_bound() {
    let check = |solver: &mut Solver, context: String| {
        let is_solved = settle(solver).is_ok();
        let bound = solver.error_bound();
        if bound.kind == BoundKind::Proven || (is_solved && bound.kind == BoundKind::Estimated) {
            assert_exactly_within(&current_system(solver), &solver.iterate(), bound, &context);
        }
    };
    for (name, a) in numerically_singular_matrices() {
        let n = a.len();
        let b = Vec::from_iter(a.iter().map(|row| row.iter().sum::<f64>()));
        let system = system_from_dense(&a, b.clone());
        let mut shifted = a.clone();
        (0..n).for_each(|row| shifted[row][row] += 30.0);
        for method in [MethodName::Hybrid, MethodName::Direct] {
            check(
                &mut cold_solver(&system, options_for(method)),
                format!("{name}, {method}, cold"),
            );
            let mut solver =
                live_solver(&system_from_dense(&shifted, b.clone()), options_for(method));
            let restore = |update: &mut Update, row: usize| {
                update.set_entry(row, row, a[row][row]);
            };
            solver.apply(&update_for(0..n, restore)).unwrap();
            check(&mut solver, format!("{name}, {method}, new A"));
            let add_column = |update: &mut Update, row: usize| {
                update.add_b(row, a[row][1]);
            };
            solver.apply(&update_for(0..n, add_column)).unwrap();
            check(&mut solver, format!("{name}, {method}, new b"));
        }
    }
}

/// Returns an Euler-Bernoulli steel beam without supports, under its own weight. Each node has a
/// deflection and a rotation.
fn free_beam(elements: usize) -> LinearSystem {
    let n = 2 * elements + 2;
    let h = 7.3 / elements as f64;
    let stiffness = [
        [12.0, 6.0 * h, -12.0, 6.0 * h],
        [6.0 * h, 4.0 * h * h, -6.0 * h, 2.0 * h * h],
        [-12.0, -6.0 * h, 12.0, -6.0 * h],
        [6.0 * h, 2.0 * h * h, -6.0 * h, 4.0 * h * h],
    ];
    let load = [0.5, h / 12.0, 0.5, -h / 12.0];
    let mut a = vec![vec![0.0; n]; n];
    let mut b = vec![0.0; n];
    for (first, i) in (0..elements).flat_map(|element| (0..4).map(move |i| (2 * element, i))) {
        b[first + i] -= 9.81 * 78.5 * h * load[i];
        (0..4)
            .for_each(|j| a[first + i][first + j] += 2.1e11 * 8.3e-6 / h.powi(3) * stiffness[i][j]);
    }
    system_from_dense(&a, b)
}

/// Returns a plane truss of irregular triangles without supports, under its own weight.
fn free_truss(nodes: usize) -> LinearSystem {
    let mut rng = TestRng::seeded(4);
    let place = |node| [0.9 * node as f64 + 0.1 * rng.number(), 1.3 * (node % 2) as f64];
    let places = Vec::from_iter((0..nodes).map(place));
    let mut a = vec![vec![0.0; 2 * nodes]; 2 * nodes];
    for (p, q) in (0..nodes).flat_map(|p| (p + 1..nodes.min(p + 3)).map(move |q| (p, q))) {
        let [dx, dy] = [0, 1].map(|axis| places[q][axis] - places[p][axis]);
        let terms = [(2 * p, -dx), (2 * p + 1, -dy), (2 * q, dx), (2 * q + 1, dy)];
        for ((i, u), (j, v)) in terms.iter().flat_map(|term| terms.map(|other| (*term, other))) {
            a[i][j] += 2.1e11 * 3.1e-4 / dx.hypot(dy).powi(3) * (u * v);
        }
    }
    system_from_dense(&a, [0.0, -9.81 * 4.7].repeat(nodes))
}

/// Returns a steel beam in plane stress without supports, under its own weight. The mesh has
/// `length` × `height` nodes and linear triangles.
fn free_solid_beam(length: usize, height: usize) -> LinearSystem {
    let dx = 0.23;
    let dy = 0.11;
    let poisson_ratio = 0.3;
    let modulus = 2.1e11 / (1.0 - poisson_ratio * poisson_ratio);
    let gradients = [[-1.0 / dx, -1.0 / dy], [1.0 / dx, 0.0], [0.0, 1.0 / dy]];

    let mut entries = vec![];
    for cell in (0..(length - 1) * height).filter(|cell| (cell + 1) % height != 0) {
        let far = cell + height + 1;
        for nodes in [[cell, cell + height, cell + 1], [far, far - height, far - 1]] {
            for (p, q) in (0..6).flat_map(|p| (0..6).map(move |q| (p, q))) {
                let g = gradients[p / 2];
                let h = gradients[q / 2];
                let i = p % 2;
                let j = q % 2;
                let normal = g[i] * (modulus * if i == j { 1.0 } else { poisson_ratio }) * h[j];
                let shear = g[1 - i] * (modulus * (1.0 - poisson_ratio) / 2.0) * h[1 - j];
                // As in a finite element code, rounding leaves `A` slightly asymmetric.
                let value = (normal + shear) * dx * dy / 2.0;
                entries.push((2 * nodes[p / 2] + i, 2 * nodes[q / 2] + j, value));
            }
        }
    }

    let a = Matrix::from_triplets(2 * length * height, entries);
    a.into_system([0.0, -9.81 * 4.7].repeat(length * height)).unwrap()
}

#[test]
fn unsupported_structure_under_gravity_is_reported_as_singular() {
    let beams = [3, 20, 150].map(|elements| ("beam", free_beam(elements)));
    let trusses = [4, 30, 200].map(|nodes| ("truss", free_truss(nodes)));
    let solids = [(20, 5), (80, 10), (100, 10), (120, 12), (130, 12), (60, 20)]
        .map(|(x, y)| ("solid beam", free_solid_beam(x, y)));
    for (name, system) in beams.into_iter().chain(trusses).chain(solids) {
        for mut solver in [cold_solver, unsolved].map(|open| open(&system, Options::default())) {
            let context = format!("{name} with {} unknowns", system.order());
            let error = settle(&mut solver).expect_err(&context);
            assert!(error.to_string().contains("singular"), "{context}: {error:?}");
        }
    }
}

#[test]
fn ordinary_newton_step_gets_no_accuracy_warning() {
    let laplacian = gallery::poisson_3d(28, 1).unwrap();
    let n = laplacian.order();
    let mut solver = live_solver(&laplacian, Options::default());

    for asymmetry in [0.0, 0.02] {
        // The reaction term of the Bratu problem, and the derivative of a nonlinear coefficient.
        let u = |row: usize| (0.37 * row as f64).sin();
        let jacobian = laplacian.matrix().iter().map(|(a, (row, col))| {
            let row = row as usize;
            let col = col as usize;
            let term =
                if row == col { -0.005 * u(row).exp() } else { asymmetry * (u(row) - u(col)) };
            (row, col, a + term)
        });
        let tiny = [(5, 1e-14), (n / 3, 1e-12), (n / 2, 1e-10)];
        let tiny = tiny.into_iter().flat_map(|(i, a)| [(i, i + 2, a), (i + 2, i, a)]);
        let entries = Vec::from_iter(jacobian.chain(tiny));
        let a = || Matrix::from_triplets(n, entries.iter().copied());

        solver.replace(Some(a()), None).unwrap();
        solver.settle().unwrap();
        let cold = crate::solve(a(), laplacian.b(), Options::default()).unwrap();
        for (name, solution) in [("cold", cold), ("live", solver.solution())] {
            let accuracy = solution.accuracy;
            assert_eq!(
                accuracy.accuracy_warning, None,
                "{name}, {asymmetry}: {}",
                accuracy.error_bound
            );
        }
    }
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
