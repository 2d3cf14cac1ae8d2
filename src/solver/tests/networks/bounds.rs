//! The bound on the error of `x` refers to the exact weights, and not to their rounded sums.

use super::*;

/// Asserts that the bound of `solver` holds, and returns its kind.
fn check_bound(table: &Table, solver: &mut Solver) -> BoundKind {
    let x = solver.x().unwrap();
    let bound = solver.error_bound();
    for (node, (exact, value)) in table.exact_solution().unwrap().iter().zip(x).enumerate() {
        let (_, own) = solver.entry(node).unwrap();
        exact::assert_within(
            &exact::error(exact, value),
            own.absolute.min(bound.absolute),
            (node, table),
        );
    }
    bound.kind
}

#[test]
fn bound_covers_a_leak_that_is_rounded_on_the_diagonal() {
    for leak in [1e-3, 1e-9] {
        let table = Table::new(&[0.0, leak], &[(0, 2, leak), (0, 1, 1e3)]);
        assert_eq!(check_bound(&table, &mut table.solver()), BoundKind::Estimated);
    }
}

#[test]
fn bounds_hold_for_weights_of_any_magnitude() {
    let mut estimated = 0;
    for seed in 0..400 {
        let random = &mut TestRng::seeded(seed);
        let table = Table::random(random, 12.0);
        let mut solver = table.solver();
        if table.islands().is_empty() && solver.settle().is_ok() {
            estimated += usize::from(check_bound(&table, &mut solver) == BoundKind::Estimated);
        }
    }
    assert!(estimated > 50, "{estimated}");
}

#[test]
fn condition_of_a_tight_pair_is_found_wherever_it_is() {
    // The pair is held by one weak edge. At some positions a probe with random signs cancels on it.
    let n = 200;
    for first in 0..n - 1 {
        let mut edges = vec![(first, first + 1, 1e5), (first, n, 1e-3)];
        let mut injection = vec![0.0; n];
        injection[first + 1] = 1e-3;
        // The other nodes hang on weak edges too, but only in pairs that are less tight.
        let others = Vec::from_iter((0..n).filter(|node| !(first..=first + 1).contains(node)));
        for pair in others.chunks(2) {
            edges.extend([(pair[0], pair[1], 1e4), (pair[0], n, 1e-3)]);
        }
        let mut solver = Table::new(&injection, &edges).solver();
        solver.settle().unwrap();
        let condition = solver.driver.last_factor().unwrap().condition().skeel.unwrap();
        assert!((condition / 4e8 - 1.0).abs() < 1e-3, "{first}: {condition:e}");
    }
}

#[test]
fn bound_holds_if_offsets_or_parallel_weights_cancel() {
    let parallel = [(0, 1, 1.0); 3];
    let triangle = [(0, 3, 1.0), (0, 1, 1.0), (1, 2, 1.0), (2, 0, 1.0)];
    for table in [
        Table { offsets: vec![1e12, -1e12, 0.0], ..Table::new(&[0.3], &parallel) },
        Table { weights: vec![0.3, 1e12, -1e12], ..Table::new(&[0.03], &parallel) },
        Table { offsets: vec![0.0, 1e9, 1e9, 1e9], ..Table::new(&[0.1, 0.2, 0.3], &triangle) },
    ] {
        assert_ne!(check_bound(&table, &mut table.solver()), BoundKind::None);
    }
}

#[test]
fn network_belongs_to_a_system_whose_sums_were_rounded_term_by_term() {
    let table = Table::new(&[1.0], &[(0, 1, 0.1), (0, 1, 0.2), (0, 1, 0.3)]);
    assert_ne!(table.solver().matrix_entry(0, 0), 0.1 + 0.2 + 0.3);
    for (diagonal, belongs) in [(0.1 + 0.2 + 0.3, true), (0.6 + 1e-13, false)] {
        let a = Matrix::from_triplets(1, [(0, 0, diagonal)]);
        let mut solver = Solver::new(a, [1.0], Options::default()).unwrap();
        assert_eq!(solver.set_network(Network::new(table.definition()).unwrap()).is_ok(), belongs);
    }
}
