//! Queries yield their worker at the end of a time slice.

use std::mem::take;
use std::time::Duration;

use weir_policy::publish_interval::UpdateEvery;
use weir_policy::scheduling::{Lane, QuantumBudget};
use weir_runtime::clock::Clock;
use weir_runtime::stopwatch::{Stopwatch, WorkCost};
use weir_session::query::{EntriesQuery, GetRecord, GetSystem, Query, QueryResult, RowSample};
use weir_session::solve::{QuantumInput, QuantumReport, Solve, SourcedUpdate};
use weir_solver::advanced::entries::AccuracyTarget;
use weir_solver::advanced::{Mode, PartialXLimit, SolverExt};
use weir_solver::{CancelToken, MethodName, Options, OutputSelection, Solver, Update, gallery};

use crate::support::http::client::post_json;
use crate::support::http::server::TestServer;
use crate::support::http::websocket::client::{Socket, masked};

/// Runs a quantum in slices of no time, and returns their number and the last report.
fn run_in_slices(solve: &mut Solve, mut input: QuantumInput) -> (usize, QuantumReport) {
    let (fair_share, queue, edits) = Default::default();
    let budget = QuantumBudget { fair_share, queue, edits, lane: Lane::Short };
    let run = |slices| {
        let stopwatch = &mut Stopwatch::start(&Clock::system(), WorkCost::Measured);
        let report = solve.run(take(&mut input), &budget, stopwatch, &CancelToken::new());
        solve.unfinished_lane().is_none().then_some((slices, report))
    };
    (1..100).find_map(run).unwrap()
}

fn solved_grid(side: usize) -> Solve {
    let system = gallery::poisson_2d(side, 1).unwrap();
    let options = Options { method: MethodName::Direct, ..Options::default() };
    let mut solver = Solver::open(system, None, None, options, Mode::Live).unwrap();
    // A quantum would detach the ordering of a large grid, and nothing here runs such a job.
    solver.settle().unwrap();
    let mut solve = Solve::new(solver, PartialXLimit::All, UpdateEvery::Auto);
    while solve.has_work() {
        run_in_slices(&mut solve, QuantumInput::default());
    }
    solve
}

#[test]
fn long_query_for_entries_takes_several_slices_with_one_limit_on_its_work() {
    let mut query = EntriesQuery { entries: Vec::from_iter(0..1_000), options: Default::default() };
    query.options.solver.accuracy = AccuracyTarget::Relative(1e-30);
    query.options.solver.max_entries = 15_000_000;
    let input = QuantumInput { queries: vec![Query::Entries(query)], ..Default::default() };
    let (slices, report) = run_in_slices(&mut solved_grid(40), input);
    let [Ok(QueryResult::Entries(result))] = &report.query_results[..] else {
        panic!("no entries")
    };
    assert!(result.entries.iter().map(|(estimate, _)| estimate.entry).eq(0..1_000));
    assert_eq!(slices, 4);
}

#[test]
fn each_query_can_end_a_slice() {
    let mut solve = solved_grid(3);
    let misspelled = Query::Outputs(OutputSelection::Listed(vec!["nort".into()]));
    let reads = vec![misspelled, Query::Probes(RowSample::All), Query::System(GetSystem)];
    let entries =
        Query::Entries(EntriesQuery { entries: vec![7, 0, 4], options: Default::default() });
    let queries = [vec![entries, Query::Record(GetRecord)], reads.clone()].concat();
    let updates = vec![SourcedUpdate::new(Update::new().set_b(0, 2.0).clone(), None)];
    let (slices, report) =
        run_in_slices(&mut solve, QuantumInput { updates, queries, ..Default::default() });
    assert_eq!((slices, report.verdicts.len(), report.query_results.len()), (5, 1, 5));

    solve.retire();
    let (slices, report) =
        run_in_slices(&mut solve, QuantumInput { queries: reads, ..Default::default() });
    assert_eq!((slices, report.query_results.len()), (3, 3));
}

#[test]
fn ended_session_answers_queries_that_take_several_slices() {
    let server = TestServer::with_config(|_, node| node.quantum = Duration::ZERO);
    let system = r#"{"session_id": "a", "matrix": [[2]], "vector": [4]}"#;
    post_json(server.address, "/api/v1/solve-stream", system).bytes();
    let mut socket = Socket::open(server.address);
    socket.send_bytes(&masked(0x81, br#"{"type": "verify", "session_id": "a"}"#).repeat(32));
    for _ in 0..32 {
        assert_eq!(socket.json()["type"], "verification_result");
    }
}
