//! How concurrent sessions share the workers of a node.

use std::time::Duration;

use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;
use weir_simulation::trace::{TraceEntry, TraceLog};

use super::{CONSTANT_STORM, events_of, run};
use crate::support::sweep::sample_or_full;

/// Returns a scenario for two workers with `count` identical small sessions and, if `huge_side` is
/// given, one session on a grid of that side length.
fn concurrent_scenario(count: usize, huge_side: Option<usize>) -> String {
    let mut text = "
name: concurrent sessions
time_limit: 100 s
node: { cores: 4, workers: 2 }
sessions:
"
    .to_owned();
    let mut add_session = |name: &str, side: usize, max_iterations: usize| {
        text += &format!(
            "  - {{ name: {name}, system: {{ kind: poisson_2d, side: {side} }}, method: jacobi, \
             max_iterations: {max_iterations}, update_every: 1000000 }}\n"
        );
    };
    if let Some(side) = huge_side {
        add_session("huge", side, 60);
    }
    for number in 0..count {
        add_session(&format!("small{number:04}"), 20, 400);
    }
    text
}

/// Returns the end times, in ascending order, of the sessions whose names start with `prefix`.
fn end_times(trace: &TraceLog, prefix: &str) -> Vec<Duration> {
    let is_match = |entry: &&TraceEntry| {
        let is_end =
            matches!(entry, TraceEntry::Event(Record { event: Event::SessionEnded { .. }, .. }));
        is_end && trace.session(entry).is_some_and(|name| name.starts_with(prefix))
    };
    let end_times = trace.entries().iter().filter(is_match);
    end_times.map(|entry| entry.at().since(Moment::default())).collect()
}

fn check_fairness(count: usize) {
    let outcome = run(&concurrent_scenario(count, None), 5);
    assert_eq!(outcome.clients_done, count);
    let ended = end_times(&outcome.trace, "small");
    assert_eq!(ended.len(), count);
    // All sessions start together and need the same work, so fair scheduling ends them at about the
    // same time.
    let first = ended[0];
    let last = ended[count - 1];
    assert!(
        last < first.mul_f64(1.25),
        "the first session ended at {first:?}, the last at {last:?}"
    );
}

#[test]
fn sixteen_sessions_progress_fairly() {
    check_fairness(16);
}

#[test]
fn hundreds_of_sessions_progress_fairly() {
    check_fairness(sample_or_full(100, 1_000));
}

#[test]
fn one_huge_system_does_not_starve_small_ones() {
    let alone = run(&concurrent_scenario(8, None), 5).trace;
    let with_huge = run(&concurrent_scenario(8, Some(900)), 5).trace;
    let end_alone = *end_times(&alone, "small").last().unwrap();
    let end_with_huge = *end_times(&with_huge, "small").last().unwrap();

    let huge_ends = end_times(&with_huge, "huge");
    assert_eq!(huge_ends.len(), 1);
    assert!(
        huge_ends[0] > 4 * end_with_huge,
        "the huge session must run much longer than the small ones"
    );
    assert!(
        end_with_huge < end_alone.mul_f64(1.5),
        "{end_with_huge:?} with the huge session, {end_alone:?} without"
    );
}

#[test]
fn probes_of_solved_systems_do_not_wait_behind_solves() {
    let text = "
name: probes during solves
time_limit: 100 s
node: { workers: 1, picoseconds_per_nonzero: 10000 }
sessions:
  - name: small
    system: { kind: diagonally_dominant, unknowns: 100, nonzeros: 500 }
    script: [{ at: 0 ms, action: open }, { at: 1020 ms, action: verify }]
  - name: large
    system: { kind: diagonally_dominant, unknowns: 20000, nonzeros: 100000 }
    script: [{ at: 0 ms, action: open }, { at: 1030 ms, action: verify }]
  - name: long
    users: 8
    system: { kind: poisson_2d, side: 60 }
    method: jacobi
    max_iterations: 100
    client: { opens_at: 1 s }
";

    let trace = run(text, 1).trace;
    let long_solves_start = Duration::from_secs(1);
    let wait_during_long_solves = |record: &Record| match record.event {
        Event::QuantumStarted { waited, .. } => {
            (record.at.since(Moment::default()) > long_solves_start).then_some(waited)
        }
        _ => None,
    };
    let longest_wait = |session: &str| {
        events_of(&trace, session).filter_map(wait_during_long_solves).max().unwrap()
    };

    assert!(longest_wait("long-1") > Duration::from_millis(3));
    assert_eq!(["small", "large"].map(longest_wait), [Duration::ZERO; 2]);
}

#[test]
fn single_session_stays_on_one_worker() {
    let trace = run(&CONSTANT_STORM.replace("workers: 1", "workers: 2"), 1).trace;
    let worker = |record: &Record| match record.event {
        Event::QuantumStarted { worker, .. } => Some(worker),
        _ => None,
    };
    let workers: Vec<_> = events_of(&trace, "grid").filter_map(worker).collect();
    assert!(workers.len() > 100);
    assert!(workers.iter().all(|worker| *worker == workers[0]));
}
