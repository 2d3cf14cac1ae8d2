//! Tests that run the server's actors in virtual time: the behavior in each scenario, and its
//! determinism.

mod byzantine;
mod capacity;
mod html_report;
mod latencies;
mod objectives;
mod protocols;
mod reference;
mod reports;
mod scheduling;
mod seeded_bugs;
mod storms;
mod swarm;
mod ui;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use weir_policy::correction::{Cause, DriftKind};
use weir_policy::ids::SystemVersion;
use weir_policy::invariants::Invariant;
use weir_protocol::problem::ProblemKind;
use weir_protocol::stream::frame::{EndReason, Frame, FrameBody};
use weir_protocol::verification::VerificationResult;
use weir_runtime::event::{Event, LeaveReason, RemovalReason};
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;
use weir_simulation::runner::{self, RunOutcome};
use weir_simulation::scenario::Scenario;
use weir_simulation::trace::{TraceEntry, TraceLog};
use weir_solver::advanced::{Correction, Strategy};

use crate::support::simulation::{HEARTBEATS, SCENARIOS, shipped_scenarios};
use crate::support::sweep::sample_or_full;

const CONSTANT_STORM: &str = include_str!("../../../scenarios/storms/running_solve.yaml");
const DRIFT: &str = include_str!("../../../scenarios/sessions/drift.yaml");
const MEMORY_CORRUPTION: &str = include_str!("../../../scenarios/sessions/memory_corruption.yaml");
const ADVERSARIAL_UPDATES: &str =
    include_str!("../../../scenarios/storms/adversarial_updates.yaml");
const SWARM_OWNERS: &str = include_str!("../../../scenarios/randomized/swarm_owners.yaml");
const SWARM_DAY: &str = include_str!("../../../scenarios/randomized/swarm_day.yaml");
const SUBSCRIBERS: &str = include_str!("../../../scenarios/randomized/subscribers.yaml");

const CRASH: &str = include_str!("../../../scenarios/node/crash.yaml");
const MIXED_FAULTS: &str = include_str!("../../../scenarios/randomized/mixed_faults.yaml");
const CLIENT_DISCONNECT: &str = include_str!("../../../scenarios/sessions/client_disconnect.yaml");

/// A seed with which the `DRIFT` scenario shows every kind of correction.
const DRIFT_SEED: u64 = 43;

/// Returns the actors' events for the named session, in order.
fn events_of<'a>(trace: &'a TraceLog, session: &str) -> impl Iterator<Item = &'a Record> {
    trace.entries().iter().filter_map(move |entry| match entry {
        TraceEntry::Event(record) if trace.session(entry) == Some(session) => Some(record),
        _ => None,
    })
}

/// Returns the frames that the named session's client received, with their arrival times.
fn frames_of<'a>(trace: &'a TraceLog, session: &str) -> impl Iterator<Item = (Moment, &'a Frame)> {
    trace.entries().iter().filter_map(move |entry| match entry {
        TraceEntry::Frame { at, frame, .. } if trace.session(entry) == Some(session) => {
            Some((*at, &**frame))
        }
        _ => None,
    })
}

fn run(text: &str, seed: u64) -> RunOutcome {
    let folder = Path::new(SCENARIOS).join("storms");
    let scenario = Scenario::from_yaml(text).unwrap().with_base_dir(&folder);
    runner::run(&scenario, seed).unwrap()
}

/// Returns the time of the first event of `session` that satisfies `predicate`.
fn first_event_time(trace: &TraceLog, session: &str, predicate: impl Fn(&Event) -> bool) -> Moment {
    let record = events_of(trace, session).find(|record| predicate(&record.event));
    record.unwrap_or_else(|| panic!("no matching event for {session}: {trace}")).at
}

/// Returns the time and the reason of the first end of `session`.
fn session_end(trace: &TraceLog, session: &str) -> (Moment, EndReason) {
    let end = |record: &Record| match record.event {
        Event::SessionEnded { reason, .. } => Some((record.at, reason)),
        _ => None,
    };
    let end = events_of(trace, session).find_map(end);
    end.unwrap_or_else(|| panic!("{session} never ended: {trace}"))
}

/// Applies `extract` to the frames that the client of `session` received, and collects the results.
fn collect_frames<'s, T>(
    trace: &'s TraceLog,
    session: &str,
    extract: impl Fn(&'s FrameBody) -> Option<T>,
) -> Vec<T> {
    frames_of(trace, session).filter_map(|(_, frame)| extract(&frame.body)).collect()
}

fn corrections(trace: &TraceLog, session: &str) -> Vec<(Correction, Cause)> {
    collect_frames(trace, session, |body| match body {
        FrameBody::Correction(correction) => Some((correction.action, correction.cause.kind)),
        _ => None,
    })
}

fn verifications<'s>(trace: &'s TraceLog, session: &str) -> Vec<&'s VerificationResult> {
    collect_frames(trace, session, |body| match body {
        FrameBody::VerificationResult(result) => Some(&**result),
        _ => None,
    })
}

fn solution_count(trace: &TraceLog, session: &str) -> usize {
    collect_frames(trace, session, |body| matches!(body, FrameBody::Solution(_)).then_some(()))
        .len()
}

#[test]
fn client_disconnect_ends_only_its_own_session() {
    let outcome = run(CLIENT_DISCONNECT, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (2, 2));
    assert_eq!(session_end(&outcome.trace, "hasty").1, EndReason::SubscriberDisconnected);
    assert_eq!(session_end(&outcome.trace, "patient").1, EndReason::Converged);
}

#[test]
fn trace_is_determined_by_seed() {
    let traces = [7, 7, 8].map(|seed| run(CLIENT_DISCONNECT, seed).trace);
    assert_eq!(traces[0], traces[1]);
    assert_ne!(traces[0], traces[2]);
}

#[test]
fn trace_is_identical_across_threads() {
    let baseline = run(CLIENT_DISCONNECT, 3).trace;
    let traces: Vec<TraceLog> = std::thread::scope(|threads| {
        let handles: Vec<_> =
            (0..3).map(|_| threads.spawn(|| run(CLIENT_DISCONNECT, 3).trace)).collect();
        handles.into_iter().map(|handle| handle.join().unwrap()).collect()
    });
    assert!(traces.iter().all(|trace| *trace == baseline));
}

#[test]
fn work_takes_simulated_time() {
    let slower =
        CLIENT_DISCONNECT.replace("workers: 1", "workers: 1\n  picoseconds_per_nonzero: 35000");
    let ended = |text| session_end(&run(text, 1).trace, "patient").0.nanoseconds();
    let fast = ended(CLIENT_DISCONNECT);
    let slow = ended(&slower);
    assert!(slow > 3 * fast, "slow run: {slow} ns, fast run: {fast} ns");
}

#[test]
fn drifting_residual_is_corrected() {
    let outcome = run(DRIFT, DRIFT_SEED);
    assert_eq!((outcome.clients_done, outcome.clients), (5, 5));
    let expected = [
        ("little", Correction::Damp, Cause::Drift(DriftKind::Trend)),
        ("moderate", Correction::Precondition, Cause::Drift(DriftKind::Trend)),
        ("diverging", Correction::SwitchMethod, Cause::Divergence),
        ("corrupted", Correction::Restart, Cause::Drift(DriftKind::Gap)),
        ("standing", Correction::SwitchMethod, Cause::Stagnation),
    ];
    for (session, correction, cause) in expected {
        assert_eq!(corrections(&outcome.trace, session), [(correction, cause)], "{session}");
        assert_eq!(session_end(&outcome.trace, session).1, EndReason::Converged, "{session}");
    }
}

/// The control for the previous test: shows that the corrections are what makes those solves
/// converge.
#[test]
fn uncorrected_solves_fail() {
    let uncorrected = DRIFT
        .replace("    update_every", "    auto_correction: false\n    update_every")
        .replace("    time_limit: 20 s", "    time_limit: 200 s");
    let outcome = run(&uncorrected, DRIFT_SEED);
    for (session, reason) in [
        ("little", EndReason::Diverged),
        ("moderate", EndReason::Diverged),
        ("diverging", EndReason::Diverged),
        ("standing", EndReason::Stagnated),
    ] {
        assert_eq!(corrections(&outcome.trace, session), [], "{session}");
        assert_eq!(session_end(&outcome.trace, session).1, reason, "{session}");
    }
}

#[test]
fn memory_corruption_is_repaired_or_reported() {
    let trace = run(MEMORY_CORRUPTION, 1).trace;

    let expected = [
        (Correction::Restart, Cause::Drift(DriftKind::Untracked)),
        (Correction::Repair, Cause::Drift(DriftKind::Corrupted)),
    ];
    assert_eq!(corrections(&trace, "resting"), expected);
    let repaired = collect_frames(&trace, "resting", |body| match body {
        FrameBody::Correction(correction) => Some(correction.effect.repaired_rows),
        _ => None,
    });
    assert_eq!(repaired, [0, 1]);
    assert!(verifications(&trace, "resting").last().unwrap().verified, "{trace}");

    for session in ["lost", "solving"] {
        assert_eq!(session_end(&trace, session).1, EndReason::Corrupted, "{session}");
        let errors = collect_frames(&trace, session, |body| match body {
            FrameBody::Error { problem } => Some(problem),
            _ => None,
        });
        assert_eq!(errors[0].kind, ProblemKind::Corrupted);
        assert!(errors[0].detail.contains("row 70"), "{errors:?}");
        // The live session had published a solution before the corruption.
        assert_eq!(solution_count(&trace, session), usize::from(session == "lost"), "{session}");
    }

    assert_eq!(corrections(&trace, "unmended"), []);
    let is_detected = verifications(&trace, "unmended").iter().any(|check| !check.verified);
    assert!(is_detected, "corruption must be reported even without automatic correction: {trace}");
}

const PERIODIC_VERIFICATION: &str = "
name: periodic verification
time_limit: 10 s
node: { workers: 1 }
sessions:
  - name: live
    system: { kind: diagonally_dominant, unknowns: 3000, nonzeros: 15000 }
    verification_interval: 5
    update_tolerance: 0
    costs: { starts_at: 10 ms, every: 50us, updates: 200, costs: 20, entries: 1 }
  - name: slow
    system: { kind: poisson_2d, side: 60 }
    method: jacobi
    tolerance: 1.0e-3
    verification_interval: 50
    client: { opens_at: 2 s }
";

#[test]
fn default_verification_is_cheap() {
    let scenario = PERIODIC_VERIFICATION.replace("    verification_interval: 5\n", "");
    let outcome = run(&scenario, 1);
    let live = verifications(&outcome.trace, "live");
    let quantum_ms = |record: &Record| match record.event {
        Event::QuantumDone { elapsed, .. } => Some(elapsed.as_secs_f64() * 1e3),
        _ => None,
    };
    let work_ms: f64 = events_of(&outcome.trace, "live").filter_map(quantum_ms).sum();
    let verification_ms: f64 = live.iter().map(|check| check.verification_time_ms).sum();
    // Verification is budgeted at 2% of the solve time.
    assert!(
        live.len() >= 2 && verification_ms < 0.025 * work_ms,
        "{} checks took {verification_ms} ms of {work_ms} ms",
        live.len()
    );
}

#[test]
fn periodic_verification_has_no_false_alarms() {
    let outcome = run(PERIODIC_VERIFICATION, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (2, 2));
    let live = verifications(&outcome.trace, "live");
    assert!(live.len() >= 20, "{live:#?}");

    let sampled = live.iter().filter(|check| check.rows_probed < check.unknowns);
    assert!(sampled.count() >= 3, "{live:#?}");
    for check in &live {
        assert!(check.verification_score > 0.999 || !check.verified, "{check:?}");
        assert!(!check.escalated, "false alarm on a correct state: {check:?}");
    }
    let slow = verifications(&outcome.trace, "slow");
    let (last, before) = slow.split_last().unwrap();
    assert!(before.len() >= 2, "{slow:#?}");
    assert!(before.iter().all(|check| !check.verified), "{slow:#?}");
    assert!(last.verified && last.rows_probed == last.unknowns, "{last:?}");
}

#[test]
fn zero_interval_disables_verification() {
    let unverified = PERIODIC_VERIFICATION
        .replace("verification_interval: 50", "verification_interval: 0")
        .replace("verification_interval: 5", "verification_interval: 0");
    let outcome = run(&unverified, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (2, 2));
    for session in ["live", "slow"] {
        assert_eq!(verifications(&outcome.trace, session).len(), 0, "{session}");
    }
}

/// Returns the end reason if the last frame that the client of `session` received is an end frame.
fn last_end_reason(trace: &TraceLog, session: &str) -> Option<EndReason> {
    match &frames_of(trace, session).last()?.1.body {
        FrameBody::End(end) => Some(end.reason),
        _ => None,
    }
}

#[test]
fn slow_subscriber_gets_conflated_updates_and_end_frame() {
    let slow = CLIENT_DISCONNECT
        .replace("update_every: 500", "update_every: 1")
        .replace("disconnects_at: 6 ms", "pause: 300 ms");
    let trace = run(&slow, 1).trace;
    let skipped = |body: &FrameBody| match body {
        FrameBody::IterationUpdate(update) => Some(update.skipped),
        _ => None,
    };
    assert!(collect_frames(&trace, "hasty", skipped).iter().any(|skipped| *skipped > 0), "{trace}");
    assert_eq!(last_end_reason(&trace, "hasty"), Some(EndReason::Converged));
}

#[test]
fn stalled_subscriber_is_disconnected() {
    let stalled = CLIENT_DISCONNECT
        .replace("workers: 1", "workers: 1\n  stall_timeout: 100 ms")
        .replace("update_every: 500", "update_every: 1")
        .replace("disconnects_at: 6 ms", "pause: 1 s");
    let outcome = run(&stalled, 1);
    let is_stalled =
        |event: &Event| matches!(event, Event::SubscriberLeft { cause: LeaveReason::Stalled, .. });
    first_event_time(&outcome.trace, "hasty", is_stalled);
    assert!(outcome.elapsed < Duration::from_secs(3));
}

#[test]
fn quiet_session_sends_heartbeats() {
    let silent = CLIENT_DISCONNECT
        .replace("workers: 1", "workers: 1\n  heartbeat_interval: 1 ms")
        .replace("update_every: 500", "update_every: 100000")
        .replace("disconnects_at: 6 ms", "disconnects_at: 9 ms");
    let trace = run(&silent, 1).trace;
    let heartbeat = |body: &FrameBody| matches!(body, FrameBody::Heartbeat(_)).then_some(());
    assert!(collect_frames(&trace, "hasty", heartbeat).len() > 1, "{trace}");
}

#[test]
fn time_budget_ends_solve_with_a_solution() {
    let budget = CLIENT_DISCONNECT.replace("update_every: 500", "time_budget: 3 ms");
    let trace = run(&budget, 1).trace;
    assert_eq!(last_end_reason(&trace, "hasty"), Some(EndReason::TimeBudget));
    assert_eq!(solution_count(&trace, "hasty"), 1);
}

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
    let mut add = |name: &str, side: usize, limit: usize| {
        text += &format!(
            "  - {{ name: {name}, system: {{ kind: poisson_2d, side: {side} }}, method: jacobi, \
             max_iterations: {limit}, update_every: 1000000 }}\n"
        );
    };
    if let Some(side) = huge_side {
        add("huge", side, 60);
    }
    for number in 0..count {
        add(&format!("small{number:04}"), 20, 400);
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
    let alone = run(&concurrent_scenario(8, None), 5);
    let with_huge = run(&concurrent_scenario(8, Some(900)), 5);
    let last = |outcome: &RunOutcome| *end_times(&outcome.trace, "small").last().unwrap();
    assert_eq!(end_times(&with_huge.trace, "huge").len(), 1);
    assert!(
        end_times(&with_huge.trace, "huge")[0] > 4 * last(&with_huge),
        "the huge session must run much longer than the small ones"
    );
    let with_huge = last(&with_huge);
    let alone = last(&alone);
    assert!(
        with_huge < alone.mul_f64(1.5),
        "{with_huge:?} with the huge session, {alone:?} without"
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
    let longest_wait = |name| {
        let own = trace.entries().iter().filter(|entry| trace.session(entry) == Some(name));
        let waits = own.filter_map(|entry| match entry {
            TraceEntry::Event(Record {
                at, event: Event::QuantumStarted { waited, .. }, ..
            }) => (at.since(Default::default()) > Duration::from_secs(1)).then_some(*waited),
            _ => None,
        });
        waits.max().unwrap()
    };

    assert!(longest_wait("long-1") > Duration::from_millis(3));
    assert_eq!(["small", "large"].map(longest_wait), [Duration::ZERO; 2]);
}

#[test]
fn run_reports_unserved_clients_at_time_limit() {
    let short_limit = CLIENT_DISCONNECT.replace("time_limit: 2 s", "time_limit: 3 ms");
    let outcome = run(&short_limit, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (1, 2));
    let unserved = outcome.findings.violations.iter();
    let unserved = unserved.filter(|violation| violation.invariant == Invariant::ClientsAreServed);
    assert_eq!(
        unserved.map(|violation| violation.source.as_str()).collect::<Vec<_>>(),
        ["client/hasty"]
    );
}

#[test]
fn time_budget_ends_long_step_solve_with_a_solution() {
    // One iteration touches 3.2 million entries, which exceeds the limit for a short step.
    let budget = "
name: long steps
time_limit: 100 s
sessions:
  - name: long
    system: { kind: poisson_2d, side: 800 }
    method: jacobi
    time_budget: 100 ms
";
    let trace = run(budget, 1).trace;
    assert_eq!(last_end_reason(&trace, "long"), Some(EndReason::TimeBudget));
    assert_eq!(solution_count(&trace, "long"), 1);
}

fn is_opened(event: &Event) -> bool {
    matches!(event, Event::SessionOpened { .. })
}

fn is_quantum_done(event: &Event) -> bool {
    matches!(event, Event::QuantumDone { .. })
}

fn is_expired(event: &Event) -> bool {
    matches!(event, Event::SessionRemoved { cause: RemovalReason::Expired, .. })
}

#[test]
fn ended_session_is_retained_until_its_quantum_completes() {
    // Ordering the large system takes a minute, and its client disconnects after a second.
    let text = "
name: a client disconnects during a long setup
time_limit: 200 s
node: { picoseconds_per_nonzero: 8000000, retention: 5 s }
sessions:
  - name: hasty
    system: { kind: poisson_2d, side: 110 }
    method: direct
    client: { disconnects_at: 1 s }
  - name: brief
    system: { kind: poisson_2d, side: 4 }
    method: cg
    client: { opens_at: 2 s }
  - name: late
    system: { kind: poisson_2d, side: 4 }
    method: cg
    client: { opens_at: 100 s }
";

    let trace = run(text, 1).trace;
    let (ended, reason) = session_end(&trace, "hasty");
    assert_eq!(reason, EndReason::SubscriberDisconnected);
    assert!(ended < first_event_time(&trace, "brief", is_opened), "{trace}");
    assert!(
        first_event_time(&trace, "brief", is_expired)
            < first_event_time(&trace, "hasty", is_quantum_done),
        "{trace}"
    );
    assert!(
        first_event_time(&trace, "hasty", is_quantum_done)
            < first_event_time(&trace, "hasty", is_expired),
        "{trace}"
    );
}

/// Returns a scenario with two equal factorizations on a node that has memory for only one.
/// `first_client` is the YAML of the first session's client settings.
fn two_factorizations(first_client: &str) -> String {
    format!(
        "
name: two factorizations
time_limit: 1000 s
node: {{ heavy_workers: 2, memory_limit: 9500000, picoseconds_per_nonzero: 1000000 }}
sessions:
  - name: first
    system: {{ kind: poisson_2d, side: 120 }}
    method: direct
    client: {{ {first_client} }}
  - name: second
    system: {{ kind: poisson_2d, side: 120 }}
    method: direct
    client: {{ opens_at: 1 s }}
"
    )
}

#[test]
fn growth_waits_only_for_memory_about_to_be_released() {
    let connected = run(&two_factorizations("opens_at: 0 s"), 1).trace;
    assert_eq!(session_end(&connected, "second").1, EndReason::MemoryBudget);
    let disconnected = run(&two_factorizations("disconnects_at: 9 s"), 1).trace;
    // The second session requests its memory while the first still holds its own, and gets it after
    // waiting.
    let requested_at =
        first_event_time(&disconnected, "second", |event| matches!(event, Event::Prepared { .. }));
    let (disconnected_at, reason) = session_end(&disconnected, "first");
    assert_eq!(reason, EndReason::SubscriberDisconnected);
    let last_quantum =
        events_of(&disconnected, "first").filter(|record| is_quantum_done(&record.event)).last();
    assert!(
        disconnected_at < requested_at && requested_at < last_quantum.unwrap().at,
        "{disconnected}"
    );
    assert_eq!(session_end(&disconnected, "second").1, EndReason::Converged);
}

/// A live session that computes its scaling vector, factorization plan and factor in the background
/// while its client updates costs.
const UPDATES_DURING_SETUP: &str = "
name: cost updates during a background setup
time_limit: 10 s
node: { cores: 4, workers: 1, picoseconds_per_nonzero: 1500, cpu_costs: { factor: 0 } }
sessions:
  - name: grid
    system: { kind: file, path: ../systems/case9241pegase.mtx }
    method: direct
    costs: { starts_at: 9 ms, every: 50us, updates: 120, costs: 2 }
";

/// Returns the system version that an iteration update or a convergence signal reports as settled.
fn settled_version(frame: &Frame) -> Option<SystemVersion> {
    match &frame.body {
        FrameBody::IterationUpdate(update) => update.live?.settled.map(|settled| settled.version),
        FrameBody::ConvergenceSignal(signal) if signal.converged => signal.settled_version,
        _ => None,
    }
}

#[test]
fn updates_during_setup_are_published_before_it_completes() {
    let trace = run(UPDATES_DURING_SETUP, 1).trace;

    let mut latencies = vec![];
    let mut setup_times = vec![];
    let mut started_at = None;
    for Record { at, event, .. } in events_of(&trace, "grid") {
        match event {
            Event::SetupStarted { .. } => started_at = Some(*at),
            Event::SetupDone { .. } => {
                setup_times.push(
                    at.since(started_at.take().expect("`SetupStarted` precedes `SetupDone`")),
                );
            }
            Event::CostsAccepted { system_version, .. } if started_at.is_some() => {
                let is_published =
                    |(_, frame): &(Moment, &Frame)| settled_version(frame) >= Some(*system_version);
                let published = frames_of(&trace, "grid").find(is_published);
                latencies.push(published.expect("every update is eventually settled").0.since(*at));
            }
            _ => {}
        }
    }

    latencies.sort();
    let longest = setup_times.iter().max().copied().unwrap_or_default();
    assert!(setup_times.len() >= 2 && latencies.len() >= 10, "{setup_times:?}, {latencies:?}");
    let p99 = latencies[latencies.len() * 99 / 100];
    assert!(p99 < longest.mul_f64(0.3), "p99 latency {p99:?}, setup times {setup_times:?}");
    assert!(p99 < Duration::from_millis(2), "{p99:?}");
}

#[test]
fn ended_session_is_retained_until_its_setup_completes() {
    // The setup runs from about 0.5 s to 8 s, and the client disconnects soon after it starts.
    let text = "
name: a setup outlives its session
time_limit: 200 s
node: { picoseconds_per_nonzero: 8000000, retention: 1 s }
sessions:
  - name: hasty
    system: { kind: poisson_2d, side: 70 }
    method: direct
    costs: { starts_at: 100 s, every: 1 ms, updates: 1, costs: 1 }
    client: { disconnects_at: 1 s }
  - name: late
    system: { kind: poisson_2d, side: 4 }
    method: cg
    client: { opens_at: 60 s }
";

    let trace = run(text, 1).trace;
    let is_setup_started = |event: &Event| {
        matches!(event, Event::SetupStarted { strategy: Strategy::FactorUpdate, .. })
    };
    let is_setup_done =
        |event: &Event| matches!(event, Event::SetupDone { strategy: Strategy::FactorUpdate, .. });

    let (ended, reason) = session_end(&trace, "hasty");
    assert_eq!(reason, EndReason::SubscriberDisconnected);
    assert!(first_event_time(&trace, "hasty", is_setup_started) < ended, "{trace}");

    // The session is not purged during the setup, although its retention period has expired.
    let done = first_event_time(&trace, "hasty", is_setup_done);
    assert!(done.since(ended) > Duration::from_secs(5), "{trace}");
    assert!(done < first_event_time(&trace, "hasty", is_expired), "{trace}");
    let started = events_of(&trace, "hasty").filter(|record| is_setup_started(&record.event));
    assert_eq!(started.count(), 1);
}

/// Runs `weir simulate SCENARIO --seed SEED`. Returns the exit code, standard output and standard
/// error.
fn weir_simulate(scenario: &std::path::Path, seed: &str) -> (Option<i32>, String, String) {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_weir"))
        .arg("simulate")
        .arg(scenario)
        .args(["--seed", seed])
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn simulate_command_reproduces_trace_exactly() {
    let shipped = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let (code, trace, summary) =
        weir_simulate(&shipped.join("sessions/client_disconnect.yaml"), "1");
    assert_eq!(code, Some(0), "{summary}");
    assert!(summary.contains("2 of 2 clients finished"), "{summary}");
    assert_eq!(trace, *run(CLIENT_DISCONNECT, 1).trace);
}

#[test]
fn simulate_command_locates_scenario_errors() {
    let directory = tempfile::tempdir().unwrap();
    let invalid = directory.path().join("wrong.yaml");
    std::fs::write(&invalid, CLIENT_DISCONNECT.replace("side: 12", "sides: 12")).unwrap();
    let (code, trace, error) = weir_simulate(&invalid, "1");
    assert_eq!((code, trace.as_str()), (Some(2), ""));
    assert!(error.contains("wrong.yaml") && error.contains("sides"), "{error}");
    let (code, _, error) = weir_simulate(&directory.path().join("absent.yaml"), "1");
    assert_eq!(code, Some(2));
    assert!(error.contains("absent.yaml"), "{error}");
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

#[test]
fn constant_storm_reports_earlier_versions_as_settled() {
    let outcome = run(CONSTANT_STORM, 1);
    assert_eq!(outcome.clients_done, 1);

    let mut state_versions = vec![];
    let mut signal_versions = vec![];
    for (_, frame) in frames_of(&outcome.trace, "grid") {
        let versions = match &frame.body {
            FrameBody::IterationUpdate(_) => &mut state_versions,
            FrameBody::ConvergenceSignal(_) => &mut signal_versions,
            _ => continue,
        };
        // The storm ends with its 800th update.
        if (1..800).contains(&frame.system_version.0) {
            let settled = settled_version(frame).expect("an earlier version is settled");
            assert!(
                settled < frame.system_version,
                "the current version must not settle during the storm: {frame:?}"
            );
            versions.push(settled.0);
        }
    }

    assert!(
        state_versions.is_sorted() && signal_versions.is_sorted_by(|a, b| a < b),
        "{signal_versions:?}"
    );
    assert!(
        signal_versions.len() >= 20 && signal_versions[signal_versions.len() - 1] > 750,
        "{signal_versions:?}"
    );
}

#[test]
fn shipped_scenarios_pass_and_are_deterministic() {
    let mut files = shipped_scenarios();
    // These have tests of their own.
    files.retain(|path| !path.parent().unwrap().ends_with("protocols"));
    // The full load takes minutes in a debug build. `storms/load.yaml` is its sample.
    files.retain(|path| sample_or_full(!path.parent().unwrap().ends_with("capacity"), true));
    assert!(files.len() >= 15, "{files:?}");
    for (index, path) in files.into_iter().enumerate() {
        let text = std::fs::read_to_string(&path).unwrap();
        let stem = path.file_stem().unwrap().to_str().unwrap();
        let seed = if stem == "drift" { DRIFT_SEED } else { 1 };
        let mut outcome = run(&text, seed);
        if sample_or_full(index % 4 == 0, true) {
            outcome = outcome.check_determinism(&run(&text, seed));
        }
        assert_eq!(outcome.findings.violations, [], "{stem}");
        assert_eq!(outcome.missed_objectives, [""; 0], "{stem}");
    }
}

#[test]
fn unmet_expectation_is_a_violation() {
    let text = HEARTBEATS.replace("at: 60 s, kind: store_down", "at: 90 s, kind: store_down");
    let violated =
        run(&text, 1).findings.violations.into_iter().map(|violation| violation.invariant);
    assert_eq!(violated.collect::<BTreeSet<_>>(), [Invariant::ExpectationsAreMet].into());
}

#[test]
fn updates_arrive_in_bursts() {
    let trace = run(ADVERSARIAL_UPDATES, 1).trace;
    let accepted = events_of(&trace, "grid")
        .filter(|record| matches!(record.event, Event::CostsAccepted { .. }));
    let times: Vec<Moment> = accepted.map(|record| record.at).collect();
    // Each burst ends long before the next one starts.
    let is_pause = |pair: &&[Moment]| pair[1].since(pair[0]) >= Duration::from_millis(5);
    let pauses = times.windows(2).filter(is_pause).count();
    assert!((5..=7).contains(&pauses), "{pauses} pauses");
}

fn is_restored(event: &Event) -> bool {
    matches!(event, Event::SessionRestored { .. })
}

/// The first update arrives during the cold solve, so the cold solve never completes.
const UPDATE_BEFORE_FIRST_SOLVE: &str = "
name: a worker panics on a session that was updated before its first solution
time_limit: 60 s
node: { store: { latency: 500us } }
sessions:
  - name: early
    system: { kind: diagonally_dominant, unknowns: 120, nonzeros: 600 }
    costs: { starts_at: 1 ms, every: 5 ms, updates: 12, costs: 1 }
    client: { reconnects_after: 20 ms }
faults:
  - { at: 0 s, kind: slow_node, duration: 4 ms }
  - { at: 44 ms, kind: worker_panic }
";

#[test]
fn session_updated_before_first_solve_survives_worker_panic() {
    let outcome = run(UPDATE_BEFORE_FIRST_SOLVE, 1);
    let failed = first_event_time(&outcome.trace, "early", |event| {
        matches!(event, Event::QuantumFailed { .. })
    });
    assert!(failed < first_event_time(&outcome.trace, "early", is_restored), "{}", outcome.trace);
    assert_eq!(outcome.findings.violations, []);
}

/// The last partition heals immediately, while the previous one is still active. The link must stay
/// down: otherwise a client would lose frames on a connection that remains open.
const OVERLAPPING_PARTITIONS: &str = "
name: overlapping partitions
time_limit: 1 s
node: { store: { durability: interval, latency: 500us } }
sessions:
  - name: wind
    system: { kind: convection_diffusion, side: 10, peclet: 10.0 }
    costs: { starts_at: 5 ms, every: 1 ms, updates: 15, costs: 1 }
    client: { reconnects_after: 1 ms }
faults:
  - { at: 15 ms, kind: slow_link, duration: 100us }
  - { at: 20 ms, kind: one_way_partition, duration: 28 ms }
  - { at: 32 ms, kind: one_way_partition, duration: 28 ms }
  - { at: 42 ms, kind: one_way_partition }
";

#[test]
fn short_fault_does_not_end_overlapping_longer_one() {
    for seed in 1..=20 {
        assert_eq!(run(OVERLAPPING_PARTITIONS, seed).findings.violations, [], "seed {seed}");
    }
}

#[test]
fn node_invariants_hold_under_random_faults() {
    let scenario = Scenario::from_yaml(MIXED_FAULTS).unwrap();
    let mut injected = BTreeSet::new();
    for seed in 1..=sample_or_full(60, 200) {
        let outcome = runner::run(&scenario, seed).unwrap();
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        assert_eq!(outcome.clients_done, outcome.clients, "seed {seed}");
        injected.extend(outcome.faults.into_keys());
    }
    assert_eq!(injected, scenario.fault_kinds(), "every fault kind must be injected at least once");
}

/// The solve takes 2 ms, and the node restarts in the middle of it.
const RESTART_DURING_SOLVE: &str = "
name: restart during a solve
time_limit: 10 s
node: { workers: 1, picoseconds_per_nonzero: 100000, store: {} }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 9 }
    costs: { starts_at: 20 ms, every: 1 ms, updates: 2, costs: 1 }
    client: { reconnects_after: 1 ms }
faults:
  - { at: 500us, kind: restart, duration: 1 ms }
";

#[test]
fn live_session_survives_restart_during_solve() {
    let outcome = run(RESTART_DURING_SOLVE, 1);
    assert_eq!(session_end(&outcome.trace, "grid").1, EndReason::Draining);
    let restored = events_of(&outcome.trace, "grid").filter(|record| is_restored(&record.event));
    assert_eq!(restored.count(), 1, "{}", outcome.trace);
    assert_eq!((outcome.clients_done, outcome.findings.violations), (1, vec![]));
}

#[test]
fn simulate_command_sweeps_seeds_and_reports_failures() {
    let directory = tempfile::tempdir().unwrap();
    let sweep = |text: &str, seeds: &str| {
        let file = directory.path().join("scenario.yaml");
        std::fs::write(&file, text).unwrap();
        let run = std::process::Command::new(env!("CARGO_BIN_EXE_weir"))
            .arg("simulate")
            .arg(&file)
            .args(["--seeds", seeds])
            .current_dir(directory.path())
            .output()
            .unwrap();
        (run.status.code(), String::from_utf8(run.stdout).unwrap())
    };

    let (code, stdout) = sweep(CRASH, "1..4");
    assert_eq!(code, Some(0), "{stdout}");
    assert!(stdout.contains("4 runs") && stdout.contains("updates-apply-once"), "{stdout}");
    let crashes = stdout.lines().find(|line| line.trim().starts_with("crash")).unwrap();
    assert_eq!(crashes.split_whitespace().nth(1), Some("8"), "{stdout}");

    // A client that does not reconnect causes violations.
    let (code, stdout) = sweep(&CRASH.replace("client: { reconnects_after: 3 ms }", ""), "1..2");
    assert_eq!(code, Some(1), "{stdout}");
    assert!(stdout.contains("--seed 2"), "{stdout}");

    // The last client finishes before the restart, so that fault is never injected.
    let (code, stdout) = sweep(&CRASH.replace("at: 55 ms", "at: 15 s"), "1..1");
    assert_eq!(code, Some(1), "{stdout}");
    assert!(stdout.contains("faults never injected: restart"), "{stdout}");
}

#[test]
fn shipped_scenarios_match_json_schema() {
    let schema: serde_json::Value = serde_json::from_str(&Scenario::schema()).unwrap();
    let validator = jsonschema::validator_for(&schema).unwrap();
    let check = |text: &str| {
        let scenario: serde_json::Value = serde_saphyr::from_str(text).unwrap();
        validator.iter_errors(&scenario).map(|error| error.to_string()).collect::<Vec<_>>()
    };
    for file in shipped_scenarios() {
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(check(&text), [""; 0], "{}", file.display());
    }
    for line in ["time_limit: 20 s", "kind: crash", "side: 9"] {
        let text = CRASH.replacen(line, "nothing: 1", 1);
        assert!(!check(&text).is_empty(), "{line}");
    }
}
