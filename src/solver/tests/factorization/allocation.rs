//! What a factorization allocates, as the allocator counts it.

use super::problem::{Number, Problem};
use crate::tests::oracle::TestRng;
use crate::{Complex64, Factorization, MatrixRef, SymbolicFactorization, gallery};

/// Runs `work` where the solver finds no other threads.
pub(super) fn on_one_thread(work: impl FnOnce() + Send) {
    rayon::ThreadPoolBuilder::new().num_threads(1).build().unwrap().install(work);
}

/// Returns whether faer allocates a packing buffer for each dense product on this processor.
fn dense_products_allocate() -> bool {
    cfg_select! {
        target_arch = "x86_64" => !(is_x86_feature_detected!("avx2") && is_x86_feature_detected!("fma")),
        _ => true,
    }
}

fn check_warm_loops<T: Number>() {
    let rng = &mut TestRng::seeded(1);
    let mut shifted = Problem::<T>::grid(rng, 12, 2, 30.0);
    shifted.rows.iter_mut().for_each(|row| *row = (*row + 50) % 144);
    let triangular = (0..300).flat_map(|row| [(row, row), (row, row / 2), (row, row / 3)]);
    let problems = [
        ("network", Problem::grid(rng, 200, 1, 30.0)),
        ("mesh", Problem::grid(rng, 40, 2, 30.0)),
        ("large fronts", Problem::grid(rng, 17, 3, 30.0).symmetrized()),
        ("matching", shifted),
        ("stages", Problem::random(rng, 300, triangular, 30.0)),
        ("partial pivoting", super::pivoting::cancelling_chain()),
    ];

    for (name, mut problem) in problems {
        let mut lu = Factorization::new(problem.matrix()).unwrap();
        let b = problem.right_hand_sides(rng, 11);
        let mut x = b.clone();
        let original = problem.values.clone();
        // The pivots of the wider spread differ enough to be tested again.
        let sequence = [3.0, 1.01].map(|spread| {
            problem.rescale(rng, spread);
            problem.values.clone()
        });

        let mut run = || {
            for values in [&original, &sequence[0], &sequence[1]] {
                x.copy_from_slice(&b);
                lu.refactorize(values).unwrap();
                let (single, block) = x.split_at_mut(problem.n);
                lu.solve_in_place(single).unwrap();
                lu.solve_in_place(block).unwrap();
                lu.solve_transpose_in_place(block).unwrap();
            }
        };

        run();
        let allocations = allocation_counter::measure(run);
        if name == "large fronts" && dense_products_allocate() {
            // A product holds its packing buffer, and flags for the parts that it has packed.
            assert!(allocations.count_max <= 2, "{name}: {allocations:?}");
            assert_eq!(allocations.bytes_current, 0, "{name}");
        } else {
            assert_eq!(allocations.count_total, 0, "{name}");
        }
        assert_eq!(super::pivoting::is_pivoted(&lu), name == "partial pivoting");
    }
}

#[test]
fn warm_real_loop_allocates_nothing() {
    on_one_thread(check_warm_loops::<f64>);
}

#[test]
fn warm_complex_loop_allocates_nothing() {
    on_one_thread(check_warm_loops::<Complex64>);
}

#[test]
fn values_are_stored_once_beside_the_factor() {
    // A triangular matrix has no fill, so its entries are all of its factor.
    let n = 400;
    let positions = (0..n).flat_map(|row| (0..=row).map(move |col| (row, col)));
    let problem = Problem::<f64>::random(&mut TestRng::seeded(1), n, positions, 1e3);
    let matrix = Factorization::new(problem.matrix()).unwrap().to_matrix();
    on_one_thread(|| {
        let symbolic = SymbolicFactorization::analyze(&matrix).unwrap();
        let mut lu = None;
        let allocations = allocation_counter::measure(|| {
            let new = lu.insert(symbolic.factorize(matrix.data()).unwrap());
            new.solve_transpose_in_place(&mut vec![1.0; n]).unwrap();
        });
        // An entry takes 24 bytes in the factor, 8 for its indices, and 8 for its value.
        let entry_bytes = allocations.bytes_current as f64 / matrix.nnz() as f64;
        assert!(entry_bytes < 44.0, "{entry_bytes}");
    });
}

#[test]
fn predicted_bytes_bound_what_a_static_factorization_allocates() {
    for system in [gallery::poisson_3d(16, 1), gallery::convection_diffusion(80, 5.0, 1)] {
        let matrix = system.unwrap().into_parts().0;
        on_one_thread(|| {
            let symbolic = SymbolicFactorization::analyze(MatrixRef::from(&matrix)).unwrap();
            // The first product allocates the buffers of the dense kernels.
            symbolic.factorize(matrix.data()).unwrap();
            let allocations =
                allocation_counter::measure(|| drop(symbolic.factorize(matrix.data()).unwrap()));
            let ratio = allocations.bytes_max as f64 / symbolic.predicted_bytes() as f64;
            assert!((0.5..=1.0).contains(&ratio), "{ratio}");
        });
    }
}
