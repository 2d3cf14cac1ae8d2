//! Bounds that are estimated, where nothing is proven: how often they are below the true error.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::grid;
use super::live::live_by;
use crate::advanced::draws::{below, signed, uniform};
use crate::advanced::{EngineName, LinearSystem};
use crate::tests::support::{Dense, Live, dense_solution, solve, system_of};
use crate::{BoundKind, Change, MethodName, Options, Update, gallery};

/// Indefinite, or not symmetric: with a diagonal of both signs and no dominance, but pivots to go by.
fn drawn(rng: &mut ChaCha8Rng, is_symmetric: bool) -> Dense {
    let n = 12 + below(rng, 40);
    let mut a = vec![vec![0.0; n]; n];
    for place in 0..2 * n {
        let (i, j, value) = (place / 2, below(rng, n), signed(rng));
        a[i][j] = value;
        a[j][i] = if is_symmetric { value } else { signed(rng) };
    }
    for (i, row) in a.iter_mut().enumerate() {
        let sign = if uniform(rng) < 0.3 { -1.0 } else { 1.0 };
        row[i] = sign * (0.6 + uniform(rng));
    }
    a
}

/// With a factor, and an estimate that has come to its end.
fn with_estimate(mut live: Live) -> Option<Live> {
    live.settle();
    for _ in 0..3 {
        live.work(EngineName::FactorUpdate, u64::MAX);
    }
    let kind = (0..12).map(|_| live.error_bound().kind).last();
    (kind == Some(BoundKind::Estimated)).then_some(live)
}

/// How many states were looked at, and how many errors were above their estimate.
fn count(is_symmetric: bool, systems: usize) -> (u32, u32) {
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    let (mut states, mut below_truth) = (0, 0);
    for _ in 0..systems {
        let mut a = drawn(&mut rng, is_symmetric);
        let n = a.len();
        let mut b: Vec<f64> = (0..n).map(|_| signed(&mut rng)).collect();
        let system = system_of(&a, b.clone());
        let Some(mut live) = with_estimate(live_by(system, MethodName::Direct)) else { continue };
        for _ in 0..10 {
            // Not worked in: the error is that of one to four residuals.
            let mut delta = Update::default();
            for _ in 0..1 + below(&mut rng, 4) {
                let (row, added) = (below(&mut rng, n), signed(&mut rng));
                b[row] += added;
                delta.edit_rhs(row, Change::Set(b[row]), None);
            }
            let (row, part) = (below(&mut rng, n), 1.0 + 0.01 * signed(&mut rng));
            a[row][row] *= part;
            delta.edit_entry(row, row, Change::Set(a[row][row]), None);
            live.apply(&delta).unwrap();
            let Some(x) = dense_solution(&a, &b) else { continue };
            let bound = live.error_bound();
            if bound.kind == BoundKind::None {
                // The unsettled changes of A have added up to so much that it could be singular.
                break;
            }
            let kept = live.copy_x();
            let error = x.iter().zip(&kept).map(|(x, y)| (x - y).abs()).fold(0.0, f64::max);
            states += 1;
            below_truth += u32::from(error > bound.absolute);
        }
    }
    (states, below_truth)
}

#[test]
fn an_estimate_is_hardly_ever_below_the_true_error() {
    for is_symmetric in [true, false] {
        let (states, below_truth) = count(is_symmetric, 1_000);
        println!("symmetric {is_symmetric}: {below_truth} of {states} below the true error");
        assert!(states > 5_000, "{states}");
        // 1 in 500 would be too many.
        assert!(500 * below_truth <= states, "{below_truth} of {states}");
    }
}

#[test]
fn an_indefinite_grid_gets_an_estimate_that_is_not_idle() {
    let live = live_by(grid("case9241pegase"), MethodName::Hybrid);
    let mut live = with_estimate(live).expect("a factor");
    let before = live.copy_x();
    let mut delta = Update::default();
    delta.edit_rhs(100, Change::Add(1e-3), None);
    live.apply(&delta).unwrap();
    let bound = live.error_bound();
    assert_eq!(bound.kind, BoundKind::Estimated);
    live.settle();
    let settled = live.copy_x();
    let error = before.iter().zip(&settled).map(|(x, y)| (x - y).abs()).fold(0.0, f64::max);
    assert!(error <= bound.absolute, "{error:e} {bound:?}");
    assert!(bound.absolute < 1e6 * error, "{error:e} {bound:?}");
}

/// Poisson's matrix squared: positive definite, and no H-matrix.
fn plate(side: usize) -> LinearSystem {
    let (matrix, rhs) = gallery::poisson_2d(side, 1).unwrap().into_parts();
    LinearSystem::new(&matrix * &matrix, rhs).unwrap()
}

#[test]
fn where_no_witness_is_found_the_bound_is_estimated_and_no_more_is_searched() {
    let mut live = live_by(plate(12), MethodName::Hybrid);
    let job = live.detach_certificate().expect("a search for a witness");
    live.take_over(job.run());
    assert!(!live.wants_certificate());
    let mut live = with_estimate(live).expect("a factor");
    let mut delta = Update::default();
    delta.edit_rhs(17, Change::Add(0.5), None);
    live.apply(&delta).unwrap();
    let bound = live.error_bound();
    assert_eq!(bound.kind, BoundKind::Estimated);
    let options = Options { method: MethodName::Direct, tolerance: 1e-13, ..Options::default() };
    let x = solve(live.live().to_system(), None, options).unwrap().x;
    let error = x.iter().zip(live.copy_x()).map(|(x, y)| (x - y).abs()).fold(0.0, f64::max);
    assert!(error > 1e-3 && error <= bound.absolute, "{error:e} {bound:?}");
}
