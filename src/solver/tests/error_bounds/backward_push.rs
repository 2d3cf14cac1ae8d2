//! Tests of backward push and the bidirectional estimator for single entries. Proven bounds are
//! checked against the exact solution, and probabilistic bounds against their confidence level.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::componentwise::ComponentwiseBound;
use super::exact;
use crate::accuracy::ScalingVector;
use crate::advanced::random::{uniform, uniform_index, uniform_signed};
use crate::advanced::{LinearSystem, MatrixArrays};
use crate::driver::scaling_search::{SearchLimits, find};
use crate::entries::estimates::LiveSource;
use crate::entries::{
    AccuracyTarget, CsrSource, Deadline, EntryEstimate, EntryOutcome, EntryQuery, EntryQueryError,
    PushWorkspace, bidirectional, push,
};
use crate::system::System;
use crate::tests::support::solve;
use crate::{Options, gallery};

/// A system with an H-matrix, and what a query needs to bound the error of its entries.
struct Fixture {
    system: LinearSystem,
    scaling: ScalingVector,
    /// [`EntryQuery::quotient`] for `x = 0`. Before any push, `v_i` times this bounds entry `i`.
    quotient: f64,
}

impl Fixture {
    fn new(system: LinearSystem) -> Self {
        let scaling =
            find(system.rows(), SearchLimits::default()).expect("the fixture is an H-matrix");
        let zero = vec![0.0; system.order()];
        let quotient = quotient(&system, &scaling, &zero);
        Self { system, scaling, quotient }
    }

    fn query(&self, entry: usize, accuracy: f64) -> EntryQuery<'_> {
        EntryQuery {
            source: CsrSource { rows: self.system.rows(), b: self.system.b() },
            scaling: &self.scaling,
            quotient: self.quotient,
            entry,
            accuracy: AccuracyTarget::Absolute(accuracy),
            max_entries: 50_000_000,
            relaxation: 1.0,
            deadline: Deadline::NEVER,
        }
    }

    /// Runs `query` as a correction to the approximate solution `x`.
    fn push_from(
        &self,
        x: &[f64],
        query: &EntryQuery,
        workspace: &mut PushWorkspace,
    ) -> EntryEstimate {
        let &EntryQuery { scaling, entry, accuracy, max_entries, relaxation, deadline, .. } = query;
        let system = System::new(self.system.clone(), x.to_vec());
        let source = LiveSource::new(&system);
        let quotient = quotient(&self.system, scaling, x);
        let query = EntryQuery {
            source,
            scaling,
            quotient,
            entry,
            accuracy,
            max_entries,
            relaxation,
            deadline,
        };
        push(&query, workspace).unwrap()
    }

    fn exact(&self) -> Vec<exact::Exact> {
        let n = self.system.order();
        let mut dense = vec![0.0; n * n];
        for row in 0..n {
            let (cols, values) = self.system.rows().row(row);
            for (&col, &value) in cols.iter().zip(values) {
                dense[row * n + col as usize] = value;
            }
        }
        exact::solution(&dense, self.system.b()).expect("an H-matrix is nonsingular")
    }
}

fn quotient(system: &LinearSystem, scaling: &ScalingVector, x: &[f64]) -> f64 {
    ComponentwiseBound::new(scaling, system.rows(), system.b(), x).quotient_max()
}

/// Returns a system with a small, randomly scaled H-matrix that need not be diagonally dominant.
fn random_h_matrix(rng: &mut ChaCha8Rng) -> LinearSystem {
    let n = 1 + uniform_index(rng, 9);
    let v: Vec<f64> = (0..n).map(|_| 0.1 + uniform(rng)).collect();
    let scale = 10f64.powi([0, 5, -5, 130, -130][uniform_index(rng, 5)]);
    let mut values = vec![0.0; n * n];
    for i in 0..n {
        for j in (0..n).filter(|j| *j != i) {
            let is_stored = uniform(rng) < 0.4;
            values[i * n + j] = if is_stored { scale * uniform_signed(rng) } else { 0.0 };
        }
        let off_diagonal: f64 = (0..n).map(|j| values[i * n + j].abs() * v[j]).sum();
        let gap = 0.02 + uniform(rng);
        values[i * n + i] =
            uniform_signed(rng).signum() * (off_diagonal / v[i] * (1.0 + gap) + 0.1 * scale);
    }
    let b = match uniform_index(rng, 5) {
        0 => vec![0.0; n],
        _ => (0..n).map(|_| uniform_signed(rng)).collect(),
    };
    LinearSystem::assemble(n, n, MatrixArrays::Dense { values }, b).unwrap()
}

fn check_proven(estimate: &EntryEstimate, exact: &exact::Exact, accuracy: f64) {
    exact::assert_within(&exact::error(exact, estimate.value), estimate.bound, estimate);
    assert_eq!(
        estimate.outcome == EntryOutcome::Reached,
        estimate.bound <= accuracy,
        "{estimate:?}"
    );
}

#[test]
fn push_bound_always_holds() {
    let mut rng = ChaCha8Rng::seed_from_u64(11);
    let mut workspace = PushWorkspace::default();
    let mut reached = 0;
    for _ in 0..3_000 {
        let fixture = Fixture::new(random_h_matrix(&mut rng));
        let exact = fixture.exact();
        let entry = uniform_index(&mut rng, exact.len());
        let initial_bound = fixture.scaling.v()[entry] * fixture.quotient;
        let accuracy = initial_bound * 10f64.powi(-(uniform_index(&mut rng, 17) as i32));
        let relaxation = [0.6, 1.0, 1.3][uniform_index(&mut rng, 3)];
        let max_entries = [50, 2_000, 1_000_000][uniform_index(&mut rng, 3)];
        let query = EntryQuery { relaxation, max_entries, ..fixture.query(entry, accuracy) };
        let estimate = push(&query, &mut workspace).unwrap();
        check_proven(&estimate, &exact[entry], accuracy);
        assert!(estimate.touched_entries <= max_entries);
        reached += u32::from(estimate.outcome == EntryOutcome::Reached);
        // Repeat the query, starting from an `x` that is accurate to five digits.
        let x: Vec<f64> =
            exact.iter().map(|x| x.to_f64() * (1.0 + 1e-5 * uniform_signed(&mut rng))).collect();
        let tightened = fixture.push_from(&x, &query, &mut workspace);
        check_proven(&tightened, &exact[entry], accuracy);
    }
    assert!(reached > 1_500, "{reached}");
}

#[test]
fn few_pushes_tighten_entry_of_approximate_solution() {
    let (system, solution) =
        gallery::with_known_solution(gallery::diagonally_dominant(5_000, 15_000, 3).unwrap(), 4);
    let fixture = Fixture::new(system);
    let x: Vec<f64> = solution.iter().map(|x| x + 1e-6 * (1e3 * x).sin()).collect();
    let quotient = quotient(&fixture.system, &fixture.scaling, &x);
    let initial_bound = fixture.scaling.v()[42] * quotient;
    let accuracy = initial_bound / 100.0;
    let estimate =
        fixture.push_from(&x, &fixture.query(42, accuracy), &mut PushWorkspace::default());
    assert!(estimate.outcome == EntryOutcome::Reached && estimate.pushes < 5_000, "{estimate:?}");
    assert!((estimate.value - solution[42]).abs() <= estimate.bound);
    assert!((estimate.value - solution[42]).abs() < 0.1 * (x[42] - solution[42]).abs());
}

#[test]
fn push_cost_is_independent_of_n() {
    let mut workspace = PushWorkspace::default();
    let touched = [60, 200].map(|side| {
        let fixture = Fixture::new(gallery::heat_step(side, 2.5, 5).unwrap());
        let query = fixture.query(side * side / 2 + side / 2, 4e-4);
        let estimate = push(&query, &mut workspace).unwrap();
        assert_eq!(estimate.outcome, EntryOutcome::Reached);
        estimate.touched_entries
    });
    assert!(touched[1] < 150_000 && touched[1] <= touched[0] * 5 / 4, "{touched:?}");
}

/// Asserts that over `seeds` runs the bound fails no more often than `failure_probability` allows,
/// up to sampling error.
fn check_coverage(
    estimate: impl Fn(u64, &mut PushWorkspace) -> EntryEstimate,
    exact: &exact::Exact,
    seeds: u64,
    failure_probability: f64,
) {
    let mut workspace = PushWorkspace::default();
    let mut failed = 0;
    let mut squares = 0.0;
    let mut expected_squares = 0.0;

    for seed in 0..seeds {
        let estimate = estimate(seed, &mut workspace);
        let error = exact::error(exact, estimate.value).to_f64();
        assert!(
            estimate.failure_probability == failure_probability && estimate.walks > 0,
            "{estimate:?}"
        );
        failed += u64::from(error > estimate.bound);
        squares += error * error;
        expected_squares += estimate.standard_error.powi(2);
    }

    // Allow four standard deviations of the binomial distribution.
    let mean = seeds as f64 * failure_probability;
    assert!(
        failed as f64 <= mean + 4.0 * mean.sqrt(),
        "the bound failed for {failed} of {seeds} seeds"
    );

    // The observed RMS error must match the reported standard error, which also shows that the
    // walks are unbiased.
    let ratio = (squares / expected_squares).sqrt();
    assert!((0.8..1.25).contains(&ratio), "{ratio}");
}

/// Returns a PageRank system that is large enough to make push alone expensive. `b` has mixed
/// signs, the rows are not dominant, and the scaling vector is far from uniform.
fn page_rank_fixture() -> Fixture {
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    let system = gallery::page_rank(12, 60_000, 2).unwrap();
    let b = (0..system.order()).map(|_| uniform_signed(&mut rng)).collect();
    Fixture::new(LinearSystem::new(system.into_parts().0, b).unwrap())
}

#[test]
fn bidirectional_estimate_is_unbiased_and_meets_confidence() {
    let fixture = page_rank_fixture();
    let options = Options { tolerance: 1e-13, ..Options::default() };
    let x = solve(fixture.system.clone(), None, options).unwrap().x;
    let initial_bound = fixture.scaling.v()[3] * fixture.quotient;
    let query = fixture.query(3, 0.05 * initial_bound);
    let run =
        |seed, workspace: &mut PushWorkspace| bidirectional(&query, 0.05, seed, workspace).unwrap();
    check_coverage(run, &exact::Exact::from_f64(x[3]), 300, 0.05);
}

#[test]
fn same_seed_gives_same_estimate() {
    let fixture = page_rank_fixture();
    let query = fixture.query(3, 0.05 * fixture.scaling.v()[3] * fixture.quotient);
    let mut workspace = PushWorkspace::default();
    let first = bidirectional(&query, 0.05, 8, &mut workspace).unwrap();
    push(&fixture.query(200, 1e-3), &mut workspace).unwrap();
    assert_eq!(first, bidirectional(&query, 0.05, 8, &mut workspace).unwrap());
    assert_ne!(first.value, bidirectional(&query, 0.05, 9, &mut workspace).unwrap().value);
}

#[test]
fn exhausted_budget_reports_achieved_bound() {
    let fixture = Fixture::new(gallery::diagonally_dominant(2_000, 10_000, 2).unwrap());
    let mut workspace = PushWorkspace::default();
    for max_entries in [0, 1, 100, 3_000] {
        let query = EntryQuery { max_entries, ..fixture.query(9, 1e-9) };
        for estimate in [
            push(&query, &mut workspace).unwrap(),
            bidirectional(&query, 0.1, 1, &mut workspace).unwrap(),
        ] {
            assert_eq!(estimate.outcome, EntryOutcome::OverBudget);
            assert!(estimate.touched_entries <= max_entries && estimate.bound.is_finite());
            assert!(estimate.bound <= 1.001 * fixture.scaling.v()[9] * fixture.quotient);
        }
    }
}

#[test]
fn handles_1x1_system_decoupled_row_and_zero_b() {
    let system = |n: usize, values: Vec<f64>, b: Vec<f64>| {
        LinearSystem::assemble(n, n, MatrixArrays::Dense { values }, b).unwrap()
    };
    let mut workspace = PushWorkspace::default();
    let one = Fixture::new(system(1, vec![-4.0], vec![2.0]));
    for estimate in [
        push(&one.query(0, 1e-12), &mut workspace).unwrap(),
        bidirectional(&one.query(0, 0.01), 0.1, 1, &mut workspace).unwrap(),
    ] {
        assert!((estimate.value + 0.5).abs() <= estimate.bound);
    }
    let decoupled = Fixture::new(system(2, vec![3.0, 0.0, 1.0, 3.0], vec![6.0, 0.0]));
    let estimate = push(&decoupled.query(0, 1e-12), &mut workspace).unwrap();
    assert!((estimate.value - 2.0).abs() <= 1e-12 && estimate.touched_entries <= 4);
    let zero = Fixture::new(system(2, vec![3.0, 1.0, 1.0, 3.0], vec![0.0, 0.0]));
    let estimate = push(&zero.query(1, 0.0), &mut workspace).unwrap();
    assert_eq!((estimate.value, estimate.bound, estimate.pushes), (0.0, 0.0, 0));
    assert_eq!(zero.system.order(), 2);
}

#[test]
fn invalid_queries_are_rejected() {
    let fixture = Fixture::new(gallery::diagonally_dominant(10, 30, 2).unwrap());
    let mut workspace = PushWorkspace::default();
    let mut push_error = |query: &EntryQuery| push(query, &mut workspace).unwrap_err();
    let query = fixture.query(10, 0.1);
    assert_eq!(push_error(&query), EntryQueryError::OutOfRange { entry: 10, order: 10 });
    let query = fixture.query(1, f64::NAN);
    assert!(matches!(push_error(&query), EntryQueryError::Option { field: "accuracy", .. }));
    let query = EntryQuery { relaxation: 2.0, ..fixture.query(1, 0.1) };
    assert!(matches!(push_error(&query), EntryQueryError::Option { field: "relaxation", .. }));
    let query = EntryQuery { quotient: f64::INFINITY, ..fixture.query(1, 0.1) };
    assert!(matches!(push_error(&query), EntryQueryError::Option { field: "quotient", .. }));
    let error = bidirectional(&fixture.query(1, 0.1), 1.0, 1, &mut workspace).unwrap_err();
    assert!(matches!(error, EntryQueryError::Option { field: "failure_probability", .. }));
}
