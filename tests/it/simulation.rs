//! The same actors in virtual time: what a scenario shows, and that it shows it every time.

mod liars;
mod real_links;
mod reports;
mod seeded_bugs;
mod swarm;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use weir::ids::SystemVersion;
use weir::policy::correcting::{Cause, DriftKind};
use weir::policy::invariants::Invariant;
use weir::protocol::frame::{EndReason, Frame, FrameBody};
use weir::protocol::problem::ProblemKind;
use weir::protocol::verification::VerificationResult;
use weir::runtime::event::{Event, SessionRemoved, SubscriberLeft};
use weir::runtime::moment::Moment;
use weir::runtime::recorder::Record;
use weir::simulation::scenario::Scenario;
use weir::simulation::trace::{Line, Story};
use weir::simulation::world::{self, WorldOutcome};
use weir_solver::advanced::{Correction, EngineName};

use crate::sweep::sample_or_full;

const CONSTANT_STORM: &str = include_str!("../../scenarios/storm.yaml");
const DRIFT: &str = include_str!("../../scenarios/drift.yaml");
const MEMORY: &str = include_str!("../../scenarios/memory.yaml");
const HOSTILE_COSTS: &str = include_str!("../../scenarios/hostile_costs.yaml");
const SWARM_OWNERS: &str = include_str!("../../scenarios/swarm_owners.yaml");
const LIARS: &str = include_str!("../../scenarios/liars.yaml");
const SWARM_DAY: &str = include_str!("../../scenarios/swarm_day.yaml");
const HEARTBEATS: &str = include_str!("../../scenarios/heartbeats.yaml");
const CRASH: &str = include_str!("../../scenarios/crash.yaml");
const MIXED_FAULTS: &str = include_str!("../../scenarios/mixed_faults.yaml");
const CLIENT_LEAVES: &str = include_str!("../../scenarios/client_leaves.yaml");

/// With which each of its corrections is seen.
const DRIFT_SEED: u64 = 43;

const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");

fn run(text: &str, seed: u64) -> WorldOutcome {
    let scenario = Scenario::from_yaml(text).unwrap().in_folder(Path::new(SCENARIOS));
    world::run(&scenario, seed).unwrap()
}

/// When this first happened to a session.
fn first(story: &Story, session: &str, is_it: impl Fn(&Event) -> bool) -> Moment {
    let record = story.events_of(session).find(|record| is_it(&record.event));
    record.unwrap_or_else(|| panic!("it never happened to {session}: {story}")).at
}

/// When a session first ended, and why.
fn end_of(story: &Story, session: &str) -> (Moment, EndReason) {
    let end = |record: &Record| match record.event {
        Event::SessionEnded { reason, .. } => Some((record.at, reason)),
        _ => None,
    };
    let end = story.events_of(session).find_map(end);
    end.unwrap_or_else(|| panic!("{session} does not end: {story}"))
}

/// What the client of a session was told of this kind.
fn told<'s, T>(
    story: &'s Story,
    session: &str,
    read: impl Fn(&'s FrameBody) -> Option<T>,
) -> Vec<T> {
    story.frames_of(session).filter_map(|(_, frame)| read(&frame.body)).collect()
}

fn corrections(story: &Story, session: &str) -> Vec<(Correction, Cause)> {
    told(story, session, |body| match body {
        FrameBody::Correction(made) => Some((made.action, made.cause.kind)),
        _ => None,
    })
}

fn checks<'s>(story: &'s Story, session: &str) -> Vec<&'s VerificationResult> {
    told(story, session, |body| match body {
        FrameBody::VerificationResult(result) => Some(&**result),
        _ => None,
    })
}

fn solutions(story: &Story, session: &str) -> usize {
    told(story, session, |body| matches!(body, FrameBody::Solution(_)).then_some(())).len()
}

#[test]
fn a_client_that_leaves_stops_its_session_and_nobody_elses() {
    let outcome = run(CLIENT_LEAVES, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (2, 2));
    assert_eq!(end_of(&outcome.trace, "hasty").1, EndReason::SubscriberDisconnected);
    assert_eq!(end_of(&outcome.trace, "patient").1, EndReason::Converged);
}

#[test]
fn equal_seeds_give_equal_bytes_and_others_differ() {
    let traces = [7, 7, 8].map(|seed| run(CLIENT_LEAVES, seed).trace);
    assert_eq!(traces[0], traces[1]);
    assert_ne!(traces[0], traces[2]);
}

#[test]
fn worlds_on_other_threads_give_the_same_bytes() {
    let here = run(CLIENT_LEAVES, 3).trace;
    let elsewhere: Vec<Story> = std::thread::scope(|threads| {
        let worlds: Vec<_> =
            (0..3).map(|_| threads.spawn(|| run(CLIENT_LEAVES, 3).trace)).collect();
        worlds.into_iter().map(|world| world.join().unwrap()).collect()
    });
    assert!(elsewhere.iter().all(|trace| *trace == here));
}

#[test]
fn work_takes_simulated_time() {
    let slower =
        CLIENT_LEAVES.replace("workers: 1", "workers: 1\n  picoseconds_per_nonzero: 15000");
    let ended = |text| end_of(&run(text, 1).trace, "patient").0.nanoseconds();
    let (fast, slow) = (ended(CLIENT_LEAVES), ended(&slower));
    assert!(slow > 3 * fast, "{slow} ns against {fast} ns");
}

#[test]
fn a_residual_that_leaves_its_way_is_brought_back() {
    let outcome = run(DRIFT, DRIFT_SEED);
    assert_eq!((outcome.clients_done, outcome.clients), (5, 5));
    let healed = [
        ("little", Correction::Damp, Cause::Drift(DriftKind::Trend)),
        ("moderate", Correction::Precondition, Cause::Drift(DriftKind::Trend)),
        ("diverging", Correction::SwitchMethod, Cause::Divergence),
        ("corrupted", Correction::Restart, Cause::Drift(DriftKind::Gap)),
        ("standing", Correction::SwitchMethod, Cause::Stagnation),
    ];
    for (session, correction, cause) in healed {
        assert_eq!(corrections(&outcome.trace, session), [(correction, cause)], "{session}");
        assert_eq!(end_of(&outcome.trace, session).1, EndReason::Converged, "{session}");
    }
}

/// What heals a session is what heals it: without it the same session does not come to its end.
#[test]
fn without_corrections_the_same_solves_fail_or_take_far_longer() {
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
        assert_eq!(end_of(&outcome.trace, session).1, reason, "{session}");
    }
    // The directions of `corrupted` are conjugate no longer, and it is never told.
    let iterations = |outcome: &WorldOutcome| {
        let end = |body: &FrameBody| match body {
            FrameBody::End(end) => Some(end.iterations),
            _ => None,
        };
        told(&outcome.trace, "corrupted", end)[0]
    };
    let (alone, corrected) = (iterations(&outcome), iterations(&run(DRIFT, DRIFT_SEED)));
    assert!(alone > 3 * corrected, "{alone} iterations against {corrected}");
}

#[test]
fn memory_that_is_altered_is_found_and_mended_or_the_session_says_that_it_is_lost() {
    let story = run(MEMORY, 1).trace;
    let healed = [
        (Correction::Restart, Cause::Drift(DriftKind::Untracked)),
        (Correction::Repair, Cause::Drift(DriftKind::Corrupted)),
    ];
    assert_eq!(corrections(&story, "resting"), healed);
    let repaired = told(&story, "resting", |body| match body {
        FrameBody::Correction(made) => Some(made.effect.repaired_rows),
        _ => None,
    });
    assert_eq!(repaired, [0, 1]);
    assert!(checks(&story, "resting").last().unwrap().verified, "{story}");
    for session in ["lost", "solving"] {
        assert_eq!(end_of(&story, session).1, EndReason::Corrupted, "{session}");
        let errors = told(&story, session, |body| match body {
            FrameBody::Error { problem } => Some(problem),
            _ => None,
        });
        assert_eq!(errors[0].kind, ProblemKind::Corrupted);
        assert!(errors[0].detail.contains("row 70"), "{errors:?}");
        // The live one had come to a solution before.
        assert_eq!(solutions(&story, session), usize::from(session == "lost"), "{session}");
    }
    assert_eq!(corrections(&story, "unmended"), []);
    let is_found = checks(&story, "unmended").iter().any(|check| !check.verified);
    assert!(is_found, "what is not mended is told all the same: {story}");
}

const CHECKED: &str = "
name: states that are checked as they come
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
fn states_are_checked_as_they_come_and_found_true_or_not_there_yet() {
    let outcome = run(CHECKED, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (2, 2));
    let live = checks(&outcome.trace, "live");
    let took = |record: &Record| match record.event {
        Event::QuantumDone { took, .. } => Some(took.as_secs_f64() * 1e3),
        _ => None,
    };
    let working: f64 = outcome.trace.events_of("live").filter_map(took).sum();
    let checking: f64 = live.iter().map(|check| check.verification_time_ms).sum();
    // They may take 2 % of the work.
    assert!(live.len() >= 20 && checking < 0.025 * working, "{checking} ms of {working} ms");
    let drawn = live.iter().filter(|check| check.rows_probed < check.unknowns);
    assert!(drawn.count() >= 3, "{live:#?}");
    for check in &live {
        assert!(check.verification_score > 0.999 || !check.verified, "{check:?}");
        assert!(!check.escalated, "a true state was suspected: {check:?}");
    }
    let slow = checks(&outcome.trace, "slow");
    let (last, before) = slow.split_last().unwrap();
    assert!(before.len() >= 2, "{slow:#?}");
    assert!(before.iter().all(|check| !check.verified), "{slow:#?}");
    assert!(last.verified && last.rows_probed == last.unknowns, "{last:?}");
}

#[test]
fn a_session_that_wants_no_checks_has_none() {
    let unchecked = CHECKED
        .replace("verification_interval: 50", "verification_interval: 0")
        .replace("verification_interval: 5", "verification_interval: 0");
    let outcome = run(&unchecked, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (2, 2));
    for session in ["live", "slow"] {
        assert_eq!(checks(&outcome.trace, session).len(), 0, "{session}");
    }
}

/// Why its stream ended, as the client of a session was told last of all.
fn last_reason(story: &Story, session: &str) -> Option<EndReason> {
    match &story.frames_of(session).last()?.1.body {
        FrameBody::End(end) => Some(end.reason),
        _ => None,
    }
}

#[test]
fn a_slow_reader_is_conflated_and_still_gets_its_end() {
    let slow = CLIENT_LEAVES
        .replace("update_every: 500", "update_every: 1")
        .replace("disconnects_at: 6 ms", "pause: 300 ms");
    let story = run(&slow, 1).trace;
    let skipped = |body: &FrameBody| match body {
        FrameBody::IterationUpdate(update) => Some(update.skipped),
        _ => None,
    };
    assert!(told(&story, "hasty", skipped).iter().any(|skipped| *skipped > 0), "{story}");
    assert_eq!(last_reason(&story, "hasty"), Some(EndReason::Converged));
}

#[test]
fn a_listener_that_takes_nothing_is_given_up() {
    let stalled = CLIENT_LEAVES
        .replace("workers: 1", "workers: 1\n  stall_timeout: 100 ms")
        .replace("update_every: 500", "update_every: 1")
        .replace("disconnects_at: 6 ms", "pause: 1 s");
    let outcome = run(&stalled, 1);
    let is_given_up = |event: &Event| {
        matches!(event, Event::SubscriberLeft { cause: SubscriberLeft::Stalled, .. })
    };
    first(&outcome.trace, "hasty", is_given_up);
    assert!(outcome.elapsed < Duration::from_secs(3));
}

#[test]
fn a_silent_session_sends_heartbeats() {
    let silent = CLIENT_LEAVES
        .replace("workers: 1", "workers: 1\n  heartbeat_interval: 1 ms")
        .replace("update_every: 500", "update_every: 100000")
        .replace("disconnects_at: 6 ms", "disconnects_at: 9 ms");
    let story = run(&silent, 1).trace;
    let heartbeat = |body: &FrameBody| matches!(body, FrameBody::Heartbeat(_)).then_some(());
    assert!(told(&story, "hasty", heartbeat).len() > 1, "{story}");
}

#[test]
fn a_time_budget_ends_a_solve_with_its_state() {
    let budget = CLIENT_LEAVES.replace("update_every: 500", "time_budget: 3 ms");
    let story = run(&budget, 1).trace;
    assert_eq!(last_reason(&story, "hasty"), Some(EndReason::TimeBudget));
    assert_eq!(solutions(&story, "hasty"), 1);
}

/// `count` sessions of one size, and one that is `larger` times as large, on two workers.
fn crowd(count: usize, larger: Option<usize>) -> String {
    let mut text = "
name: a crowd
time_limit: 100 s
sessions:
"
    .to_owned();
    let mut add = |name: &str, side: usize, limit: usize| {
        text += &format!(
            "  - {{ name: {name}, system: {{ kind: poisson_2d, side: {side} }}, method: jacobi, \
             max_iterations: {limit}, update_every: 1000000 }}\n"
        );
    };
    if let Some(side) = larger {
        add("huge", side, 60);
    }
    for number in 0..count {
        add(&format!("small{number:04}"), 20, 400);
    }
    text
}

/// When each session with this prefix ended, ascending.
fn ends(story: &Story, prefix: &str) -> Vec<Duration> {
    let is_one = |line: &&Line| {
        let is_end = matches!(line, Line::Event(Record { event: Event::SessionEnded { .. }, .. }));
        is_end && story.session(line).is_some_and(|name| name.starts_with(prefix))
    };
    let ends = story.all().iter().filter(is_one);
    ends.map(|line| line.at().since(Moment::default())).collect()
}

fn check_fairness(count: usize) {
    let outcome = run(&crowd(count, None), 5);
    assert_eq!(outcome.clients_done, count);
    let ended = ends(&outcome.trace, "small");
    assert_eq!(ended.len(), count);
    // All ask for the same work and come at the same time: a fair node ends them together.
    let (first, last) = (ended[0], ended[count - 1]);
    assert!(last < first.mul_f64(1.25), "the first ended at {first:?}, the last at {last:?}");
}

#[test]
fn sixteen_sessions_progress_fairly() {
    check_fairness(16);
}

#[test]
fn hundreds_of_sessions_progress_fairly() {
    check_fairness(sample_or_full(200, 1_000));
}

#[test]
fn one_huge_system_does_not_starve_small_ones() {
    let alone = run(&crowd(8, None), 5);
    let beside = run(&crowd(8, Some(900)), 5);
    let last = |outcome: &WorldOutcome| *ends(&outcome.trace, "small").last().unwrap();
    assert_eq!(ends(&beside.trace, "huge").len(), 1);
    assert!(ends(&beside.trace, "huge")[0] > 4 * last(&beside), "the huge one is long at work");
    let (beside, alone) = (last(&beside), last(&alone));
    assert!(beside < alone.mul_f64(1.5), "{beside:?} against {alone:?}");
}

#[test]
fn a_world_that_is_not_done_by_its_time_limit_says_so() {
    let hurried = CLIENT_LEAVES.replace("time_limit: 2 s", "time_limit: 3 ms");
    let outcome = run(&hurried, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (1, 2));
    let unserved = outcome.findings.violations.iter();
    let unserved = unserved.filter(|found| found.invariant == Invariant::ClientsAreServed);
    assert_eq!(unserved.map(|found| found.who.as_str()).collect::<Vec<_>>(), ["client/hasty"]);
}

#[test]
fn a_time_budget_ends_a_system_of_long_steps_with_its_state() {
    // One iteration touches 3.2 million entries, more than a short step may.
    let budget = "
name: long steps
time_limit: 100 s
sessions:
  - name: long
    system: { kind: poisson_2d, side: 800 }
    method: jacobi
    time_budget: 100 ms
";
    let story = run(budget, 1).trace;
    assert_eq!(last_reason(&story, "long"), Some(EndReason::TimeBudget));
    assert_eq!(solutions(&story, "long"), 1);
}

fn is_opened(event: &Event) -> bool {
    matches!(event, Event::SessionOpened { .. })
}

fn is_back(event: &Event) -> bool {
    matches!(event, Event::QuantumDone { .. })
}

fn is_expired(event: &Event) -> bool {
    matches!(event, Event::SessionRemoved { cause: SessionRemoved::Expired, .. })
}

#[test]
fn a_session_whose_solve_is_out_is_kept_beyond_its_retention_until_it_is_back() {
    // The ordering of the large system takes a minute; its client leaves after a second.
    let text = "
name: a long set-up that nobody waits for
time_limit: 200 s
node: { picoseconds_per_nonzero: 25000000, retention: 5 s }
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
    let story = run(text, 1).trace;
    let (ended, reason) = end_of(&story, "hasty");
    assert_eq!(reason, EndReason::SubscriberDisconnected);
    assert!(ended < first(&story, "brief", is_opened), "{story}");
    assert!(first(&story, "brief", is_expired) < first(&story, "hasty", is_back), "{story}");
    assert!(first(&story, "hasty", is_back) < first(&story, "hasty", is_expired), "{story}");
}

/// Two factorisations of one size on a node that holds one of them; the first client leaves when its
/// own is under way.
fn two_factorisations(leaves: &str) -> String {
    format!(
        "
name: two factorisations
time_limit: 1000 s
node: {{ heavy_workers: 2, memory_limit: 9500000, picoseconds_per_nonzero: 1000000 }}
sessions:
  - name: first
    system: {{ kind: poisson_2d, side: 120 }}
    method: direct
    client: {{ {leaves} }}
  - name: second
    system: {{ kind: poisson_2d, side: 120 }}
    method: direct
    client: {{ opens_at: 1 s }}
"
    )
}

#[test]
fn growth_waits_for_memory_that_is_about_to_come_back_and_for_nothing_else() {
    let stays = run(&two_factorisations("opens_at: 0 s"), 1).trace;
    assert_eq!(end_of(&stays, "second").1, EndReason::MemoryBudget);
    let leaves = run(&two_factorisations("disconnects_at: 3500 ms"), 1).trace;
    // The second asks for its memory while the first still holds its own, and gets it.
    let asks = first(&leaves, "second", |event| matches!(event, Event::Prepared { .. }));
    let (left, reason) = end_of(&leaves, "first");
    assert_eq!(reason, EndReason::SubscriberDisconnected);
    let returned = leaves.events_of("first").filter(|record| is_back(&record.event)).last();
    assert!(left < asks && asks < returned.unwrap().at, "{leaves}");
    assert_eq!(end_of(&leaves, "second").1, EndReason::Converged);
}

/// A live session whose witness, plan and factor are made while its client changes costs.
const STORM: &str = "
name: costs change while a session sets up
time_limit: 10 s
node: { workers: 1 }
sessions:
  - name: grid
    system: { kind: poisson_2d, side: 70 }
    method: direct
    costs: { starts_at: 3 ms, every: 50us, updates: 120, costs: 2 }
";

/// The version of its system that a state or a signal says is solved.
fn solved(frame: &Frame) -> Option<SystemVersion> {
    match &frame.body {
        FrameBody::IterationUpdate(update) => update.live?.settled.map(|settled| settled.version),
        FrameBody::ConvergenceSignal(signal) if signal.converged => signal.settled_version,
        _ => None,
    }
}

#[test]
fn changes_that_come_during_a_set_up_are_announced_before_it_is_back() {
    let story = run(STORM, 1).trace;
    let (mut latencies, mut set_ups, mut begun) = (vec![], vec![], None);
    for Record { at, event, .. } in story.events_of("grid") {
        match event {
            Event::SetupStarted { .. } => begun = Some(*at),
            Event::SetupDone { .. } => {
                set_ups.push(at.since(begun.take().expect("it was started")));
            }
            Event::CostsAccepted { system_version, .. } if begun.is_some() => {
                let is_told =
                    |(_, frame): &(Moment, &Frame)| solved(frame) >= Some(*system_version);
                let told = story.frames_of("grid").find(is_told);
                latencies.push(told.expect("every change is worked in").0.since(*at));
            }
            _ => {}
        }
    }
    latencies.sort();
    let longest = set_ups.iter().max().copied().unwrap_or_default();
    assert!(set_ups.len() >= 2 && latencies.len() >= 10, "{set_ups:?}, {latencies:?}");
    let p99 = latencies[latencies.len() * 99 / 100];
    assert!(p99 < longest.mul_f64(0.3), "{p99:?} beside set-ups of {set_ups:?}");
    assert!(p99 < Duration::from_millis(2), "{p99:?}");
}

#[test]
fn a_session_that_ends_while_its_set_up_is_out_gives_its_memory_back_when_that_is_home() {
    // The set-up takes from about the 15th to the 27th second; the client leaves soon after it has begun.
    let text = "
name: a set-up that outlives its session
time_limit: 200 s
node: { picoseconds_per_nonzero: 8000000, retention: 1 s }
sessions:
  - name: hasty
    system: { kind: poisson_2d, side: 70 }
    method: direct
    costs: { starts_at: 100 s, every: 1 ms, updates: 1, costs: 1 }
    client: { disconnects_at: 18 s }
  - name: late
    system: { kind: poisson_2d, side: 4 }
    method: cg
    client: { opens_at: 60 s }
";
    let story = run(text, 1).trace;
    let is_started = |event: &Event| {
        matches!(event, Event::SetupStarted { engine: EngineName::FactorUpdate, .. })
    };
    let is_done =
        |event: &Event| matches!(event, Event::SetupDone { engine: EngineName::FactorUpdate, .. });
    let (ended, reason) = end_of(&story, "hasty");
    assert_eq!(reason, EndReason::SubscriberDisconnected);
    assert!(first(&story, "hasty", is_started) < ended, "{story}");
    // A sweep passes it over meanwhile, although its retention is over.
    let done = first(&story, "hasty", is_done);
    assert!(done.since(ended) > Duration::from_secs(5), "{story}");
    assert!(done < first(&story, "hasty", is_expired), "{story}");
    let started = story.events_of("hasty").filter(|record| is_started(&record.event));
    assert_eq!(started.count(), 1);
}

/// `weir simulate` on the shipped scenario with one more flag: exit code, standard output, error.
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
fn the_command_replays_a_scenario_to_the_byte() {
    let shipped = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let (code, trace, summary) = weir_simulate(&shipped.join("client_leaves.yaml"), "1");
    assert_eq!(code, Some(0), "{summary}");
    assert!(summary.contains("all 2 clients came to their end"), "{summary}");
    assert_eq!(trace, *run(CLIENT_LEAVES, 1).trace);
}

#[test]
fn the_command_says_where_a_scenario_is_wrong() {
    let folder = tempfile::tempdir().unwrap();
    let wrong = folder.path().join("wrong.yaml");
    std::fs::write(&wrong, CLIENT_LEAVES.replace("side: 12", "sides: 12")).unwrap();
    let (code, trace, error) = weir_simulate(&wrong, "1");
    assert_eq!((code, trace.as_str()), (Some(2), ""));
    assert!(error.contains("wrong.yaml") && error.contains("sides"), "{error}");
    let (code, _, error) = weir_simulate(&folder.path().join("absent.yaml"), "1");
    assert_eq!(code, Some(2));
    assert!(error.contains("absent.yaml"), "{error}");
}

#[test]
fn a_session_that_is_alone_keeps_its_worker() {
    let story = run(&CONSTANT_STORM.replace("workers: 1", "workers: 2"), 1).trace;
    let worker = |record: &Record| match record.event {
        Event::QuantumStarted { worker, .. } => Some(worker),
        _ => None,
    };
    let workers: Vec<_> = story.events_of("grid").filter_map(worker).collect();
    assert!(workers.len() > 100 && workers.iter().all(|worker| *worker == workers[0]));
}

#[test]
fn a_storm_in_which_nothing_is_ever_settled_shows_states_solved_for_versions_before() {
    let outcome = run(CONSTANT_STORM, 1);
    assert_eq!(outcome.clients_done, 1);
    let (mut of_states, mut of_signals) = (vec![], vec![]);
    for (_, frame) in outcome.trace.frames_of("grid") {
        let versions = match &frame.body {
            FrameBody::IterationUpdate(_) => &mut of_states,
            FrameBody::ConvergenceSignal(_) => &mut of_signals,
            _ => continue,
        };
        // The storm is over with the last of its 400 changes.
        if (1..400).contains(&frame.system_version.0) {
            let solved = solved(frame).expect("a version is solved");
            assert!(solved < frame.system_version, "the present version is solved: {frame:?}");
            versions.push(solved.0);
        }
    }
    assert!(of_states.is_sorted() && of_signals.is_sorted_by(|a, b| a < b), "{of_signals:?}");
    assert!(of_signals.len() >= 20 && of_signals[of_signals.len() - 1] > 350, "{of_signals:?}");
}

/// What befell the nodes and the sessions of a world, and what clients did about it, in order. Nothing in it
/// depends on how fast or how exact the numerics are.
fn outline(story: &Story) -> String {
    let tell = |line: &Line| {
        let session = story.session(line).unwrap_or_default();
        let (who, what) = match line {
            Line::Event(Record { node, event, .. }) => {
                let what = match event {
                    Event::QuantumFailed { .. } => format!("a worker fails with {session}"),
                    Event::DurabilityLost { .. } => format!("no longer keeps {session}"),
                    Event::RestoreFailed { .. } => format!("cannot restore {session}"),
                    Event::SessionRestored { .. } => format!("restores {session}"),
                    Event::SessionEnded { reason, .. } => {
                        format!("ends {session}: {}", reason.as_str())
                    }
                    _ => return None,
                };
                (node.to_string(), what)
            }
            Line::Frame { who, frame, .. } => match &frame.body {
                FrameBody::Durability(changed) if changed.durable => {
                    (who.clone(), "is told that changes are kept again".to_owned())
                }
                FrameBody::Durability(_) => {
                    (who.clone(), "is told that changes are not kept".to_owned())
                }
                _ => return None,
            },
            // When an update is answered is a matter of microseconds.
            Line::Note { who, .. } if who.ends_with("/costs") => return None,
            Line::Note { who, what, .. } => (who.clone(), what.clone()),
        };
        Some(format!("{who:<15} {what}\n"))
    };
    story.all().iter().filter_map(tell).collect()
}

#[test]
fn what_befalls_a_node_is_overcome_in_this_order() {
    for name in ["crash", "cut_off", "damaged_record", "store_outage"] {
        let text = std::fs::read_to_string(format!("{SCENARIOS}/{name}.yaml")).unwrap();
        let mut scenario = Scenario::from_yaml(&text).unwrap();
        let mut outline_at = |picoseconds_per_nonzero| {
            scenario.node.picoseconds_per_nonzero = picoseconds_per_nonzero;
            outline(&world::run(&scenario, 1).unwrap().trace)
        };
        let told = outline_at(1_500);
        // A snapshot is not to change with the price of work.
        for price in [1_000, 1_450, 1_550, 2_500] {
            assert_eq!(outline_at(price), told, "{name} at {price} ps an entry");
        }
        insta::assert_snapshot!(name, told);
    }
}

#[test]
fn every_shipped_scenario_is_sound_and_repeats() {
    let files = std::fs::read_dir(SCENARIOS).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|end| end == "yaml")).collect();
    files.sort();
    assert!(files.len() >= 15, "{files:?}");
    for path in files {
        let text = std::fs::read_to_string(&path).unwrap();
        let stem = path.file_stem().unwrap().to_str().unwrap();
        let seed = if stem == "drift" { DRIFT_SEED } else { 1 };
        let outcome = run(&text, seed).and_again(&run(&text, seed));
        assert_eq!(outcome.findings.violations, [], "{stem}");
    }
}

#[test]
fn what_is_expected_is_looked_for() {
    let text = HEARTBEATS.replace("at: 60 s, kind: store_down", "at: 90 s, kind: store_down");
    let violated = run(&text, 1).findings.violations.into_iter().map(|found| found.invariant);
    assert_eq!(violated.collect::<BTreeSet<_>>(), [Invariant::ExpectationsAreMet].into());
}

#[test]
fn changes_come_in_bursts() {
    let story = run(HOSTILE_COSTS, 1).trace;
    let accepted = story
        .events_of("grid")
        .filter(|record| matches!(record.event, Event::CostsAccepted { .. }));
    let times: Vec<Moment> = accepted.map(|record| record.at).collect();
    // A burst is over long before the next begins.
    let is_pause = |pair: &&[Moment]| pair[1].since(pair[0]) >= Duration::from_millis(5);
    let pauses = times.windows(2).filter(is_pause).count();
    assert!((5..=7).contains(&pauses), "{pauses} pauses");
}

fn is_restored(event: &Event) -> bool {
    matches!(event, Event::SessionRestored { .. })
}

/// The first change comes while the first solve is under way, so that it never ends as one.
const CHANGED_EARLY: &str = "
name: a worker fails on a session that was changed before it was solved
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
fn a_session_that_was_changed_before_it_was_solved_outlives_its_worker() {
    let outcome = run(CHANGED_EARLY, 1);
    let failed =
        first(&outcome.trace, "early", |event| matches!(event, Event::QuantumFailed { .. }));
    assert!(failed < first(&outcome.trace, "early", is_restored), "{}", outcome.trace);
    assert_eq!(outcome.findings.violations, []);
}

/// The last fault is over at once, the one before it lasts on: an answer that is lost must not be the only thing
/// that is, or a client would miss frames on a connection that holds.
const OVERLAPPING: &str = "
name: one partition within another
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
fn a_short_fault_does_not_end_a_longer_one() {
    for seed in 1..=20 {
        assert_eq!(run(OVERLAPPING, seed).findings.violations, [], "seed {seed}");
    }
}

#[test]
fn whatever_befalls_a_node_what_must_hold_does() {
    let scenario = Scenario::from_yaml(MIXED_FAULTS).unwrap();
    let mut struck = BTreeSet::new();
    for seed in 1..=sample_or_full(60, 200) {
        let outcome = world::run(&scenario, seed).unwrap();
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        assert_eq!(outcome.clients_done, outcome.clients, "seed {seed}");
        struck.extend(outcome.faults.into_keys());
    }
    assert_eq!(struck, scenario.fault_kinds(), "what never strikes is not judged");
}

/// The solve takes 2 ms; the node is stopped in its middle.
const STOPPED: &str = "
name: stopped while it solves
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
fn a_live_session_that_is_stopped_while_it_solves_goes_on() {
    let outcome = run(STOPPED, 1);
    assert_eq!(end_of(&outcome.trace, "grid").1, EndReason::Draining);
    let restored = outcome.trace.events_of("grid").filter(|record| is_restored(&record.event));
    assert_eq!(restored.count(), 1, "{}", outcome.trace);
    assert_eq!((outcome.clients_done, outcome.findings.violations), (1, vec![]));
}

#[test]
fn the_command_judges_many_worlds_and_says_which_to_replay() {
    let folder = tempfile::tempdir().unwrap();
    let sweep = |text: &str, seeds: &str| {
        let file = folder.path().join("scenario.yaml");
        std::fs::write(&file, text).unwrap();
        let run = std::process::Command::new(env!("CARGO_BIN_EXE_weir"))
            .arg("simulate")
            .arg(&file)
            .args(["--seeds", seeds])
            .current_dir(folder.path())
            .output()
            .unwrap();
        (run.status.code(), String::from_utf8(run.stdout).unwrap())
    };
    let (code, told) = sweep(CRASH, "1..4");
    assert_eq!(code, Some(0), "{told}");
    assert!(told.contains("4 worlds") && told.contains("updates-count-once"), "{told}");
    let crashes = told.lines().find(|line| line.trim().starts_with("crash")).unwrap();
    assert_eq!(crashes.split_whitespace().nth(1), Some("8"), "{told}");
    // Its client does not come back.
    let (code, told) = sweep(&CRASH.replace("client: { reconnects_after: 3 ms }", ""), "1..2");
    assert_eq!(code, Some(1), "{told}");
    assert!(told.contains("--seed 2"), "{told}");
    // Nothing is left to strike when the last client is done.
    let (code, told) = sweep(&CRASH.replace("at: 55 ms", "at: 15 s"), "1..1");
    assert_eq!(code, Some(1), "{told}");
    assert!(told.contains("never struck: restart"), "{told}");
}

#[test]
fn the_grammar_that_editors_get_fits_every_shipped_scenario() {
    let schema: serde_json::Value = serde_json::from_str(&Scenario::schema()).unwrap();
    let validator = jsonschema::validator_for(&schema).unwrap();
    let check = |text: &str| {
        let scenario: serde_json::Value = serde_saphyr::from_str(text).unwrap();
        validator.iter_errors(&scenario).map(|error| error.to_string()).collect::<Vec<_>>()
    };
    for file in std::fs::read_dir(SCENARIOS).unwrap().map(|file| file.unwrap().path()) {
        if file.extension().is_some_and(|end| end == "yaml") {
            let text = std::fs::read_to_string(&file).unwrap();
            assert_eq!(check(&text), [""; 0], "{}", file.display());
        }
    }
    for wrong in ["time_limit: 20 s", "kind: crash", "side: 9"] {
        let text = CRASH.replacen(wrong, "nothing: 1", 1);
        assert!(!check(&text).is_empty(), "{wrong}");
    }
}

/// `weir` with these arguments: exit code and standard output.
fn weir(arguments: &[&str]) -> (Option<i32>, String) {
    let output =
        std::process::Command::new(env!("CARGO_BIN_EXE_weir")).args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn a_world_is_shown_in_part_and_as_a_page() {
    let crash = format!("{SCENARIOS}/crash.yaml");
    let (code, told) = weir(&["replay", &crash, "--source", "fault", "--to", "30 ms"]);
    let faults: Vec<&str> = told.lines().collect();
    assert_eq!((code, faults.len()), (Some(0), 2), "{told}");
    assert!(faults[1].contains("20.000 ms") && faults[1].contains("crash for 30 ms"), "{told}");
    let (_, told) = weir(&["replay", &crash, "--source", "grid", "--kind", "restored"]);
    assert!(
        told.lines().count() >= 3 && told.lines().all(|line| line.contains("restored")),
        "{told}"
    );

    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("crash.html");
    let (code, _) = weir(&["simulate", &crash, "--report", page.to_str().unwrap()]);
    assert_eq!(code, Some(0));
    let text = std::fs::read_to_string(page).unwrap();
    let world = text.split("const world = ").nth(1).unwrap().split(";\n").next().unwrap();
    let world: serde_json::Value = serde_json::from_str(world).unwrap();
    assert_eq!(world["told"]["latencies"][0]["operation"], "initial connection");
    let waited = world["told"]["latencies"][1]["percentiles"][3][1].as_f64().unwrap();
    assert!((40.0..500.0).contains(&waited), "a message takes 50 to 200 µs: {waited}");
    assert!(!text.contains("http://") && !text.contains("https://"), "it needs no network");
}
