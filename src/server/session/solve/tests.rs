//! Tests of whole quanta: their slices and lanes, what they publish, and their cost.

use weir_policy::idempotency::MIN_IDS;
use weir_policy::ids::{UpdateKey, UpdateSource};
use weir_policy::scheduling::QueueLength;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::stopwatch::WorkCost;
use weir_runtime::timeline::Timeline;
use weir_solver::advanced::{LinearSystem, Mode};
use weir_solver::{Change, MethodName, Options, Update, gallery};

use super::*;

/// A prime by which successive updates are spread over the rows.
const ROW_STRIDE: usize = 7_919;

/// Runs an uncontended quantum of 1 ms, charging 1 ns per nonzero.
fn run_quantum(clock: &Clock, solve: &mut Solve, input: QuantumInput, lane: Lane) -> QuantumReport {
    let charged = WorkCost::Charged { picoseconds_per_nonzero: 1_000 };
    let mut stopwatch = Stopwatch::start(clock, charged);
    let queue = QueueLength::default();
    let edits = QueueLength::default();
    let budget = QuantumBudget { fair_share: Duration::from_millis(1), queue, edits, lane };
    solve.run(input, &budget, &mut stopwatch, &CancelToken::new())
}

#[test]
fn long_batch_is_applied_in_slices_and_reported_as_a_whole() {
    let system = gallery::poisson_2d(3, 1).unwrap();
    let solver = Solver::open(system, None, None, Options::default(), Mode::Live).unwrap();
    let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
    let updates = vec![SourcedUpdate::new(Update::new().set_b(0, 2.0).clone(), None); 3];
    let mut input = QuantumInput { updates, ..QuantumInput::default() };
    // Without any time, each slice applies one update.
    let budget = QuantumBudget {
        fair_share: Duration::ZERO,
        queue: QueueLength::default(),
        edits: QueueLength::default(),
        lane: Lane::Inline,
    };
    // The version, the number of verdicts and the lane that continues, after each slice.
    for expected in [(1, 0, Some(Lane::Short)), (2, 0, Some(Lane::Short)), (3, 3, None)] {
        let stopwatch = &mut Stopwatch::start(&Clock::system(), WorkCost::Measured);
        let report = solve.run(take(&mut input), &budget, stopwatch, &CancelToken::new());
        assert_eq!(
            (solve.solver().version(), report.verdicts.len(), solve.unfinished_lane()),
            expected
        );
    }
}

/// Asserts that a worker in `lane` applies an update but leaves the resulting long step to the
/// lane `next`.
fn assert_deferred_to(next: Lane, lane: Lane, side: usize) {
    // A few sweeps suffice from a guess near the solution `x = 1`.
    let (matrix, _) = gallery::poisson_2d(side, 1).unwrap().into_parts();
    let n = matrix.rows();
    let mut b = vec![0.0; n];
    weir_solver::advanced::Rows::from_matrix(&matrix).product(&vec![1.0; n], &mut b);
    let system = LinearSystem::new(matrix, b).unwrap();
    let options =
        Options { method: MethodName::Jacobi, update_tolerance: 0.0, ..Options::default() };
    let mut guess = vec![1.0; n];
    guess[n / 2] += 1e-6;
    let solver = Solver::open(system, None, Some(guess), options, Mode::Live).unwrap();
    let every = UpdateEvery::Auto;
    let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), every);

    let clock = Clock::system();
    let run = |solve: &mut Solve, updates, lane| {
        run_quantum(&clock, solve, QuantumInput { updates, ..QuantumInput::default() }, lane)
    };

    run(&mut solve, vec![], next);
    while solve.has_work() {
        // The error bound may have built a factor, and the proof from that needs this lane.
        run(&mut solve, vec![], Lane::Setup);
    }
    assert_eq!((solve.lane(), solve.solver().is_settled()), (Lane::Short, true));

    let mut update = Update::default();
    update.edit_b(0, Change::Add(5.0), None);
    let before = solve.solver().iterations();
    let report = run(&mut solve, vec![SourcedUpdate::new(update, None)], lane);
    assert_eq!((report.verdicts.len(), report.accepted.updates), (1, 1));
    assert_eq!(
        (solve.solver().iterations(), &report.reports),
        (before, &vec![]),
        "the first lane takes no step"
    );

    assert_eq!((solve.lane(), solve.solver().is_settled()), (next, false));
    run(&mut solve, vec![], next);
    assert!(solve.solver().iterations() > before, "the next lane takes the step");
}

/// Applies local changes to a heat step with `side`² unknowns, and checks each published state
/// against a copy of `x` and `b`. Returns the mean charged time per change, and the number of
/// states whose residual was measured.
fn local_change_cost(side: usize, changes: u32) -> (Duration, u32) {
    let system = gallery::heat_step(side, 0.05, 1).unwrap();
    let (matrix, mut b) = system.clone().into_parts();
    let solver = Solver::open(system, None, None, Options::default(), Mode::Live);
    let mut solve = Solve::new(solver.unwrap(), PartialXLimit::AtMost(4), UpdateEvery::Auto);
    let clock = Clock::simulated(&Timeline::default(), Timestamp { unix_microseconds: 0 });

    let mut x = vec![0.0; b.len()];
    let mut product = vec![0.0; b.len()];
    let mut elapsed = Duration::ZERO;
    let mut measured = 0;
    // The first changes adapt the thresholds to their size, which takes O(n).
    const WARM_UP: u32 = 20;

    for change in 0..WARM_UP + changes {
        let row = change as usize * ROW_STRIDE % b.len();
        let mut update = Update::default();
        update.edit_b(row, Change::Add(0.5), None);
        b[row] += 0.5;
        let mut updates = vec![SourcedUpdate::new(update, None)];
        let mut last = None;

        while !updates.is_empty() || solve.has_work() {
            let input = QuantumInput { updates: take(&mut updates), ..Default::default() };
            let report = run_quantum(&clock, &mut solve, input, Lane::Short);
            elapsed += report.elapsed * u32::from(change >= WARM_UP);
            for report in report.reports {
                let Report::State(state) = report else { continue };
                let entries = state.changes.indices.iter().zip(&state.changes.values);
                for (&index, &value) in entries {
                    x[index as usize] = value;
                }
                measured += u32::from(change >= WARM_UP && !state.residual_is_bound);
                last = Some(state);
            }
        }

        assert!(x == solve.solver_mut().iterate(), "the published changes reproduce x");
        if change % 16 == 0 {
            weir_solver::advanced::Rows::from_matrix(&matrix).product(&x, &mut product);
            let squares = b.iter().zip(&product).map(|(b, product)| (b - product).powi(2));
            let found = squares.sum::<f64>().sqrt();
            let claimed = last.unwrap().residual_norm;
            assert!(found <= claimed * 1.001);
            assert!(claimed <= solve.solver().state().residual_threshold);
        }
    }
    (elapsed / changes, measured)
}

#[test]
fn long_iteration_publishes_true_intermediate_states_during_a_storm() {
    let (matrix, _) = gallery::heat_step(200, 200.0, 1).unwrap().into_parts();
    let rows = weir_solver::advanced::Rows::from_matrix(&matrix);
    let n = matrix.rows();
    let mut exact = vec![1.0; n];
    let mut x = vec![1.0; n];
    let mut b = vec![0.0; n];
    rows.product(&exact, &mut b);
    let system = LinearSystem::new(matrix.clone(), b).unwrap();
    let options = Options { method: MethodName::Jacobi, ..Options::default() };
    let solver = Solver::open(system, None, Some(x.clone()), options, Mode::Live).unwrap();
    let mut solve = Solve::new(solver, PartialXLimit::All, UpdateEvery::Auto);
    let clock = Clock::simulated(&Timeline::default(), Timestamp { unix_microseconds: 0 });

    let mut states = 0;
    for round in 0..200 {
        // `A` is symmetric, so adding a row to `b` adds 1 to one entry of the solution.
        let row = round * ROW_STRIDE % n;
        let mut update = Update::default();
        for (col, coefficient) in rows.entries(row) {
            _ = update.edit_b(col as usize, Change::Add(coefficient), None);
        }
        exact[row] += 1.0;

        let input =
            QuantumInput { updates: vec![SourcedUpdate::new(update, None)], ..Default::default() };
        for report in run_quantum(&clock, &mut solve, input, Lane::Short).reports {
            let Report::State(StateReport { changes, live: Some(live), .. }) = report else {
                continue;
            };
            for (&row, value) in changes.indices.iter().zip(changes.values) {
                x[row as usize] = value;
            }
            let error =
                x.iter().zip(&exact).map(|(x, exact)| (x - exact).abs()).fold(0.0, f64::max);
            assert!(error <= live.error_bound.absolute);
            assert!(live.error_bound.absolute.is_finite());
            // The first update is being solved, and the others wait for that.
            states += u32::from(live.settlement.is_none() && (x[0] - 2.0).abs() < 0.1);
        }
    }

    assert!(states >= 3, "{states} intermediate states");
}

#[test]
fn local_change_costs_the_same_at_any_size() {
    let (small, measured) = local_change_cost(100, 300);
    let (large, _) = local_change_cost(500, 300);
    assert!(large <= 2 * small, "{large:?} with 25 times the unknowns, against {small:?}");
    assert!((1..=10).contains(&measured), "{measured} of 300 states were measured");
}

#[test]
fn step_made_long_by_updates_moves_to_next_lane() {
    assert_deferred_to(Lane::Heavy, Lane::Short, 700);
    assert_deferred_to(Lane::Short, Lane::Inline, 200);
}

#[tokio::test]
async fn updates_do_not_wait_for_cold_solve_setup() {
    let system = gallery::poisson_2d(200, 1).unwrap();
    let options = Options { method: MethodName::Direct, ..Options::default() };
    let solver = Solver::open(system, None, None, options, Mode::Live).unwrap();
    let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
    let clock = Clock::system();
    let run = |solve: &mut Solve, updates| {
        run_quantum(&clock, solve, QuantumInput { updates, ..QuantumInput::default() }, Lane::Short)
    };
    run(&mut solve, vec![]);
    assert!(solve.take_setup_job().is_some(), "the ordering is computed in the background");
    assert!(!solve.has_work());
    for row in 0..2 {
        assert_eq!((solve.lane(), solve.stage()), (Lane::Short, Stage::Iterating));
        let mut update = Update::default();
        update.edit_b(row, Change::Add(1.0), None);
        let report = run(&mut solve, vec![SourcedUpdate::new(update, None)]);
        assert_eq!((report.accepted.updates, solve.solver().is_settled()), (1, false));
    }
}

/// Checks the memory of a live session without a factor or multigrid hierarchy, during a cost
/// storm that also inserts matrix entries.
#[tokio::test]
async fn live_session_uses_at_most_40_bytes_per_nonzero_and_68_per_row() {
    const ORDER: usize = 20_000;
    let clock = Clock::system();
    for entries in [ORDER, 25_000, 40_000, 60_000, 100_000, 140_000] {
        let system = gallery::diagonally_dominant(ORDER, entries, 3).unwrap();
        let method = MethodName::GaussSeidel;
        let options = Options { method, ..Options::default() };
        let mut nonzeros = system.nonzeros();
        let solver = Solver::open(system, None, None, options, Mode::Live).unwrap();
        let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);

        // Runs until no work remains and no setup is in flight.
        let run_until_idle = |solve: &mut Solve| loop {
            let setup = solve.take_setup_job().map(|setup_job| {
                let result = Ok(Box::new(setup_job.run()));
                FinishedSetup { result, elapsed: Duration::from_millis(1) }
            });
            if setup.is_none() && !solve.has_work() {
                break;
            }
            run_quantum(
                &clock,
                solve,
                QuantumInput { setup, ..QuantumInput::default() },
                Lane::Short,
            );
        };

        run_until_idle(&mut solve);
        for round in 0..60 {
            let mut update = Update::default();
            for k in 0..50 {
                let row = (round * ROW_STRIDE + k * 104_729) % ORDER;
                update.edit_entry(row, (row * 31 + round) % ORDER, Change::Add(1e-4), None);
                update.edit_b(row, Change::Add(1.0), None);
            }

            let updates = vec![SourcedUpdate::new(update, None)];
            let report = run_quantum(
                &clock,
                &mut solve,
                QuantumInput { updates, ..QuantumInput::default() },
                Lane::Short,
            );
            nonzeros += report.accepted.new_entries as usize;
            run_until_idle(&mut solve);
            assert!(solve.solver().is_settled());

            // 4 of the bytes per row label the connected components, if there are several.
            let bytes = solve.memory_bytes();
            let max_bytes = (40 * nonzeros + 68 * ORDER) as u64;
            assert!(
                bytes <= max_bytes,
                "{bytes} bytes for {nonzeros} nonzeros, expected at most {max_bytes}"
            );
        }
    }
}

#[test]
fn first_update_of_a_session_allocates_little() {
    let clock = Clock::system();
    let system = gallery::diagonally_dominant(5_000, 25_000, 1).unwrap();
    let solver = Solver::open(system, None, None, Options::default(), Mode::Live).unwrap();
    let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
    let mut memory_after = |mut updates: Vec<SourcedUpdate>| {
        while !updates.is_empty() || solve.has_work() {
            let input = QuantumInput { updates: take(&mut updates), ..Default::default() };
            run_quantum(&clock, &mut solve, input, Lane::Short);
        }
        solve.memory_bytes()
    };

    let opened = memory_after(vec![]);
    let mut update = Update::default();
    update.add_b(1, 1.0).add_b(2, 1.0);
    let updated = memory_after(vec![SourcedUpdate::new(update, None)]);
    assert!(updated < opened + opened / 10, "{opened} bytes have become {updated}");
}

#[test]
fn update_is_rejected_when_idempotency_table_is_full() {
    const BATCH: usize = 1 << 16;
    let system = gallery::diagonally_dominant(10, 50, 1).unwrap();
    let solver = Solver::open(system, None, None, Options::default(), Mode::Live).unwrap();
    let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
    let clock = Clock::system();

    let keyed = |id: usize| {
        let mut update = Update::default();
        update.edit_b(0, Change::Add(1.0), None);
        let key = UpdateKey::Id(id.to_string().into());
        let source = UpdateSource { node: "meter".to_owned(), key, sent_at: None };
        SourcedUpdate::new(update, Some(source))
    };
    let mut verdicts = |second, from: usize, count: usize| {
        let now = Moment::default().after(Duration::from_secs(second));
        let updates = (from..from + count).map(keyed).collect();
        let input = QuantumInput { now, updates, ..QuantumInput::default() };
        let mut report = run_quantum(&clock, &mut solve, input, Lane::Short);
        while let Some(lane) = solve.unfinished_lane() {
            report = run_quantum(&clock, &mut solve, QuantumInput::default(), lane);
        }
        report.verdicts
    };
    let is_accepted = |verdict: &UpdateVerdict| matches!(verdict, UpdateVerdict::Accepted { .. });

    for from in (0..MIN_IDS).step_by(BATCH) {
        assert!(verdicts(1, from, BATCH).iter().all(is_accepted));
    }
    assert_eq!(verdicts(2, MIN_IDS, 1), [UpdateVerdict::TooManyIds]);
    assert!(matches!(verdicts(2, 0, 1)[..], [UpdateVerdict::Duplicate { .. }]));
    assert!(verdicts(11, MIN_IDS, 1).iter().all(is_accepted));
}
