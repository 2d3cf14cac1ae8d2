//! When a factor is computed, shared or rejected.

use super::*;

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
        let cancel = CancelToken::new();
        let options = FactorOptions {
            max_memory_bytes: u64::MAX,
            max_work: f64::INFINITY,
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

    // Returns the predicted cost of a setup that exceeds `max_work`, or `None` if it exceeds the
    // memory limit.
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
