//! Sessions whose setup or solve takes long: the updates that they publish meanwhile, and the memory
//! that they hold after their end.

use std::time::Duration;

use weir_policy::ids::SystemVersion;
use weir_protocol::stream::frame::{EndReason, Frame, FrameBody};
use weir_runtime::event::{Event, RemovalReason};
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;
use weir_solver::advanced::Strategy;

use super::{CONSTANT_STORM, events_of, first_event_time, frames_of, run, session_end};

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
    let end = session_end(&trace, "hasty");
    assert_eq!(end.reason, EndReason::SubscriberDisconnected);
    assert!(end.at < first_event_time(&trace, "brief", is_opened), "{trace}");

    // `brief` ends later than `hasty`, but is purged first.
    let quantum_done_at = first_event_time(&trace, "hasty", is_quantum_done);
    assert!(first_event_time(&trace, "brief", is_expired) < quantum_done_at, "{trace}");
    assert!(quantum_done_at < first_event_time(&trace, "hasty", is_expired), "{trace}");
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
    assert_eq!(session_end(&connected, "second").reason, EndReason::MemoryBudget);

    let disconnected = run(&two_factorizations("disconnects_at: 9 s"), 1).trace;
    // The second session requests its memory while the first still holds its own, and gets it after
    // waiting.
    let requested_at =
        first_event_time(&disconnected, "second", |event| matches!(event, Event::Prepared { .. }));
    let first_end = session_end(&disconnected, "first");
    assert_eq!(first_end.reason, EndReason::SubscriberDisconnected);
    let last_quantum =
        events_of(&disconnected, "first").filter(|record| is_quantum_done(&record.event)).last();
    assert!(
        first_end.at < requested_at && requested_at < last_quantum.unwrap().at,
        "{disconnected}"
    );
    assert_eq!(session_end(&disconnected, "second").reason, EndReason::Converged);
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
    let mut setup_started_at = None;
    for Record { at, event, .. } in events_of(&trace, "grid") {
        match event {
            Event::SetupStarted { .. } => setup_started_at = Some(*at),
            Event::SetupDone { .. } => {
                let start = setup_started_at.take().expect("`SetupStarted` precedes `SetupDone`");
                setup_times.push(at.since(start));
            }
            Event::CostsAccepted { system_version, .. } if setup_started_at.is_some() => {
                let is_published =
                    |(_, frame): &(Moment, &Frame)| settled_version(frame) >= Some(*system_version);
                let published = frames_of(&trace, "grid").find(is_published);
                let (published_at, _) = published.expect("every update is eventually settled");
                latencies.push(published_at.since(*at));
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

    let end = session_end(&trace, "hasty");
    assert_eq!(end.reason, EndReason::SubscriberDisconnected);
    assert!(first_event_time(&trace, "hasty", is_setup_started) < end.at, "{trace}");

    // The session is not purged during the setup, although its retention period has expired.
    let done = first_event_time(&trace, "hasty", is_setup_done);
    assert!(done.since(end.at) > Duration::from_secs(5), "{trace}");
    assert!(done < first_event_time(&trace, "hasty", is_expired), "{trace}");
    let started = events_of(&trace, "hasty").filter(|record| is_setup_started(&record.event));
    assert_eq!(started.count(), 1);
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
