//! What a cache remembers of earlier matrices changes neither results nor, for long, speed.

use proptest::prelude::*;

use super::pivoting::is_pivoted;
use super::problem::Problem;
use crate::tests::oracle::TestRng;
use crate::{CancelToken, Cholesky, EliminationOrder, FactorizationCache, Options};

/// Returns a positive definite grid with so many random `links` added.
fn linked_grid(rng: &mut TestRng, links: usize) -> Problem<f64> {
    let mut problem = Problem::<f64>::grid(&mut TestRng::seeded(1), 12, 2, 0.0);
    for _ in 0..links {
        problem.rows.push(rng.below(problem.n));
        problem.cols.push(rng.below(problem.n));
        problem.values.push(0.5);
    }

    problem.rows.extend(0..problem.n);
    problem.cols.extend(0..problem.n);
    problem.values.extend(vec![20.0; problem.n]);
    problem.symmetrized()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn cholesky_permutation_follows_from_the_matrix_alone(
        calls in prop::collection::vec((0..3_u64, 0..6_usize, any::<bool>()), 1..8),
    ) {
        let cache = FactorizationCache::new(u64::MAX);
        let options = Options::default();
        let cancel = CancelToken::new();

        for (seed, links, is_cholesky) in calls {
            let problem = linked_grid(&mut TestRng::seeded(seed), links);
            if is_cholesky {
                let cached = cache.cholesky(problem.matrix(), &EliminationOrder::Auto, &options, &cancel);
                let cached = cached.unwrap().value;
                let fresh = Cholesky::new(problem.matrix()).unwrap();
                prop_assert_eq!(cached.permutation(), fresh.permutation());
            } else {
                cache.factorize(problem.matrix(), &options, &cancel).unwrap();
            }
        }
    }
}

#[test]
fn sweep_returns_to_static_pivots_after_a_hard_matrix() {
    let mut lattice = Problem::<f64>::grid(&mut TestRng::seeded(1), 12, 3, 1.0);
    let diagonal = lattice.values.len() - lattice.n;
    lattice.values.fill(-1.0);

    let cache = FactorizationCache::new(u64::MAX);
    let mut needs_pivoting = |energy: f64| {
        lattice.values[diagonal..].fill(energy);
        let cached = cache.factorize(lattice.matrix(), &Options::default(), &CancelToken::new());
        is_pivoted(&cached.unwrap().value)
    };

    assert!(needs_pivoting(-1e-9));
    let sweep = Vec::from_iter((1..=12).map(|step| needs_pivoting(0.137 * f64::from(step))));
    assert!(!sweep[8..].contains(&true), "{sweep:?}");
}
