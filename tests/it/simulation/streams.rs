//! What slow, stalled and disconnecting subscribers receive, and how their sessions end.
//!
//! Most tests edit the session `hasty` of [`CLIENT_DISCONNECT`].

use std::time::Duration;

use weir_protocol::stream::frame::{EndReason, FrameBody};
use weir_runtime::event::{Event, LeaveReason};
use weir_simulation::trace::TraceLog;

use super::{
    CLIENT_DISCONNECT, collect_frames, first_event_time, frames_of, run, session_end,
    solution_count,
};

/// Returns the end reason if the last frame that the client of `session` received is an end frame.
fn last_end_reason(trace: &TraceLog, session: &str) -> Option<EndReason> {
    let (_, frame) = frames_of(trace, session).last()?;
    match &frame.body {
        FrameBody::End(end) => Some(end.reason),
        _ => None,
    }
}

#[test]
fn client_disconnect_ends_only_its_own_session() {
    let outcome = run(CLIENT_DISCONNECT, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (2, 2));
    assert_eq!(session_end(&outcome.trace, "hasty").reason, EndReason::SubscriberDisconnected);
    assert_eq!(session_end(&outcome.trace, "patient").reason, EndReason::Converged);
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
    // This panics if there is no such event.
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
