//! Tests that run the server's actors in virtual time. This file has the scenarios and the queries
//! of a trace that they share.
//!
//! A run is determined by its scenario and its seed. A test that needs no particular seed usually
//! passes 1.

mod byzantine;
mod capacity;
mod command;
mod fairness;
mod faults;
mod feeds;
mod history;
mod html_report;
mod inputs;
mod latencies;
mod long_work;
mod losses;
mod objectives;
mod protocols;
mod reference;
mod regressions;
mod reports;
mod scheduling;
mod seeded_bugs;
mod simulator;
mod storms;
mod streams;
mod swarm;
mod ui;
mod verification;

use std::path::Path;

use weir_protocol::stream::frame::{EndReason, Frame, FrameBody};
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::recorder::Record;
use weir_simulation::runner::{self, RunOutcome};
use weir_simulation::scenario::Scenario;
use weir_simulation::trace::{TraceEntry, TraceLog};

use crate::support::simulation::SCENARIOS;

const CONSTANT_STORM: &str = include_str!("../../../scenarios/storms/running_solve.yaml");
const DRIFT: &str = include_str!("../../../scenarios/sessions/drift.yaml");
const MEMORY_CORRUPTION: &str = include_str!("../../../scenarios/sessions/memory_corruption.yaml");
const SWARM_OWNERS: &str = include_str!("../../../scenarios/randomized/swarm_owners.yaml");
const SWARM_DAY: &str = include_str!("../../../scenarios/randomized/swarm_day.yaml");
const SUBSCRIBERS: &str = include_str!("../../../scenarios/randomized/subscribers.yaml");
const INPUTS: &str = include_str!("../../../scenarios/randomized/inputs.yaml");
const CRASH: &str = include_str!("../../../scenarios/node/crash.yaml");
const ERASURE: &str = include_str!("../../../scenarios/store/erasure.yaml");
const STALE_FAILOVER: &str = include_str!("../../../scenarios/store/stale_replica.yaml");
const MIXED_FAULTS: &str = include_str!("../../../scenarios/randomized/mixed_faults.yaml");
const CLIENT_DISCONNECT: &str = include_str!("../../../scenarios/sessions/client_disconnect.yaml");

/// A seed with which the `DRIFT` scenario shows every kind of correction.
const DRIFT_SEED: u64 = 43;

/// Runs the scenario in the YAML `text`. Its file paths are relative to `scenarios/storms`.
fn run(text: &str, seed: u64) -> RunOutcome {
    let folder = Path::new(SCENARIOS).join("storms");
    let scenario = Scenario::from_yaml(text).unwrap().with_base_dir(&folder);
    runner::run(&scenario, seed).unwrap()
}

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

/// Returns the time of the first event of `session` that satisfies `predicate`.
fn first_event_time(trace: &TraceLog, session: &str, predicate: impl Fn(&Event) -> bool) -> Moment {
    let record = events_of(trace, session).find(|record| predicate(&record.event));
    record.unwrap_or_else(|| panic!("no matching event for {session}: {trace}")).at
}

struct SessionEnd {
    at: Moment,
    reason: EndReason,
}

/// Returns the first end of `session`.
fn session_end(trace: &TraceLog, session: &str) -> SessionEnd {
    let end = events_of(trace, session).find_map(|record| match record.event {
        Event::SessionEnded { reason, .. } => Some(SessionEnd { at: record.at, reason }),
        _ => None,
    });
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

fn solution_count(trace: &TraceLog, session: &str) -> usize {
    collect_frames(trace, session, |body| matches!(body, FrameBody::Solution(_)).then_some(()))
        .len()
}
