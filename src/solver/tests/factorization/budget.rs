//! Factorizations of the cache under a limit on work or memory.

use crate::sparse::csr::LinearSystem;
use crate::tests::oracle::residual_norm;
use crate::{
    Budgeted, CancelToken, ErrorKind, FactorCost, FactorizationCache, Matrix, Options, Refine,
    Reuse, gallery,
};

fn factorize_within(cache: &FactorizationCache, system: &LinearSystem, work: f64) -> Budgeted<f64> {
    let (a, _) = system.clone().into_parts();
    cache.factorize_within(&a, work, &Options::default(), &CancelToken::new()).unwrap()
}

#[test]
fn refused_factor_retains_its_ordering_and_is_built_at_the_quoted_price() {
    let system = gallery::poisson_3d(20, 1).unwrap();
    let least = FactorCost::least_for(8_000, system.rows().values().len());
    let cache = FactorizationCache::new(1 << 30);

    let unordered = factorize_within(&cache, &system, least.setup / 2.0);
    assert!(unordered.factorization.is_none());
    assert_eq!(unordered.cost, least);
    let matrix_bytes = cache.memory_bytes();

    let ordered = factorize_within(&cache, &system, least.setup + least.solve);
    assert!(ordered.factorization.is_none());
    assert!(cache.memory_bytes() > matrix_bytes);

    let price = ordered.cost.setup + ordered.cost.solve;
    assert!(factorize_within(&cache, &system, 0.99 * price).factorization.is_none());
    let built = factorize_within(&cache, &system, price);
    assert_eq!(built.cost, ordered.cost);
    let mut x = system.b().to_vec();
    built.factorization.unwrap().value.solve_in_place(&mut x).unwrap();
    assert!(residual_norm(&system, &x) < 1e-10);

    assert_eq!(factorize_within(&cache, &system, 0.0).factorization.unwrap().reuse, Reuse::Factor);
}

#[test]
fn solve_without_room_for_a_factor_iterates_or_declines() {
    let system = gallery::poisson_2d(60, 1).unwrap();
    let (a, b) = system.clone().into_parts();
    let options = Options { max_memory_bytes: 400_000, ..Options::default() };
    let cancel = CancelToken::new();
    let cache = FactorizationCache::new(1 << 30);
    let mut x = vec![0.0; b.len()];

    let declined = cache.solve_if_factor_fits(&a, &b, &mut x, Refine::Auto, &options, &cancel);
    assert!(declined.unwrap().is_none());
    let solved = cache.solve(&a, &b, &mut x, Refine::Auto, &options, &cancel).unwrap();
    assert!(solved.value.is_iterative && residual_norm(&system, &x) < 1e-10);
}

#[test]
fn floating_network_is_found_singular_without_any_budget() {
    let a = Matrix::from_triplets(2, [(0, 0, 0.3), (0, 1, -0.3), (1, 0, -0.3), (1, 1, 0.1 + 0.2)]);
    let cache = FactorizationCache::new(1 << 30);
    let result = cache.factorize_within(a, 0.0, &Options::default(), &CancelToken::new());
    assert_eq!(result.unwrap_err().kind(), ErrorKind::Singular);
}

#[test]
fn factor_that_is_never_reused_ages_out_and_stays_once_its_matrix_returns() {
    let large = gallery::poisson_2d(60, 1).unwrap();
    let small = gallery::poisson_2d(4, 1).unwrap();
    let cache = FactorizationCache::new(1 << 30);
    let reuse = |system| factorize_within(&cache, system, f64::MAX).factorization.unwrap().reuse;

    for is_retained in [false, true] {
        assert_eq!(reuse(&large), Reuse::Nothing);
        let full_bytes = cache.memory_bytes();
        for _ in 0..100 {
            reuse(&small);
        }
        assert_eq!(cache.memory_bytes() >= full_bytes, is_retained);
    }
    assert_eq!(reuse(&large), Reuse::Factor);
}
