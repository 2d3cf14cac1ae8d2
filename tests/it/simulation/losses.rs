//! The count of the acknowledged updates and sessions that a run has lost, and what their owners do.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_policy::invariants::Invariant;
use weir_runtime::event::Event;
use weir_simulation::checks::findings::{LossCause, LossReason};
use weir_simulation::runner::RunOutcome;
use weir_simulation::trace::TraceEntry;

use super::{ERASURE, STALE_FAILOVER, events_of, run};
use crate::support::simulation::weir;
use crate::support::sweep::sample_or_full;

const SENDER: &str = "costs: { starts_at: 200 ms, every: 3 ms, updates: 60, costs: 1 }, \
                      client: { reconnects_after: 5 ms }";

/// The owner and the store's primary fail while the replicas lack nine updates.
const STALE_REPLICA: &str = "
name: a failover to a replica that is behind
time_limit: 100 s
nodes: 2
node: { store: { durability: interval, replicas: 0 } }
sessions:
  - name: grid
    system: { kind: cycle, unknowns: 8 }
    costs: { starts_at: 1 s, every: 1 s, updates: 12, costs: 1 }
    client: { reconnects_after: 500 ms }
faults:
  - { at: 500 ms, kind: replicas_stall, node: 1, duration: 9 s }
  - { at: 9200 ms, kind: power_loss, node: 0, duration: 10 s }
  - { at: 9300 ms, kind: primary_fails, node: 1 }
";

/// Returns a scenario of one node with the `store`, one session with the `client`, and the `faults`.
fn scenario(store: &str, client: &str, faults: &str) -> String {
    format!(
        "name: losses\ntime_limit: 60 s\nnode: {{ store: {store} }}\n\
         sessions: [{{ name: grid, system: {{ kind: resistor_grid, side: 4 }}, {client} }}]\n\
         faults: [{faults}]\n"
    )
}

fn crash_at(milliseconds: u64) -> String {
    format!("{{ at: {milliseconds} ms, kind: crash, duration: 10 ms }}")
}

fn lost_updates(outcome: &RunOutcome) -> BTreeMap<LossReason, usize> {
    assert_eq!(outcome.findings.violations, [], "{}", outcome.trace);
    outcome.findings.lost.iter().map(|(reason, count)| (*reason, count.updates)).collect()
}

/// The sender's own record is the oracle: at its end it resends each update, and only a lost one is
/// applied a second time.
#[test]
fn count_equals_the_updates_that_the_sender_had_to_repeat() {
    let mut total = 0;
    for seed in 1..=20 {
        let faults = [crash_at(205 + 3 * seed), crash_at(300 + 2 * seed)].join(", ");
        let outcome = run(&scenario("{ durability: interval }", SENDER, &faults), seed);
        let applied = outcome.trace.entries().iter().filter(|entry| {
            matches!(entry, TraceEntry::Note { message, .. } if message.contains("applied at version"))
        });
        let repeated = applied.count() - 60;

        let lost = outcome.findings.total_lost();
        assert_eq!((lost.updates, lost.sessions), (repeated, 0), "seed {seed}: {}", outcome.trace);
        assert!(lost_updates(&outcome).keys().all(|reason| *reason == LossReason::WithinWindow));
        assert!(lost.max_age <= Duration::from_millis(50));
        total += repeated;
    }
    assert!(total > 20, "{total}");
}

#[test]
fn replacements_are_counted_like_other_updates() {
    let replacing = SENDER.replace("costs: 1 }", "costs: 1, replace_every: 1 }");
    let durable = run(&scenario("{}", &replacing, &crash_at(240)), 1);
    assert_eq!(lost_updates(&durable), [].into());
    let pending = run(&scenario("{ durability: interval }", &replacing, &crash_at(210)), 1);
    assert!(lost_updates(&pending).contains_key(&LossReason::WithinWindow), "{}", pending.trace);
}

#[test]
fn default_durability_loses_nothing_in_a_crash() {
    for seed in 1..=10 {
        let outcome = run(&scenario("{}", SENDER, &crash_at(205 + 3 * seed)), seed);
        assert_eq!(lost_updates(&outcome), [].into(), "seed {seed}");
    }
}

#[test]
fn losses_of_every_kind_of_client_are_counted() {
    let script = |step: &str| {
        format!(
            "script: [{{ at: 0 s, action: open }}, {{ at: 210 ms, {step} }}, {{ at: 1 s, action: read }}]"
        )
    };
    let message =
        "{ type: cost_update, session_id: grid, delta_costs: { indices: [0], values: [1] } }";
    let storm = "{ at: 200 ms, kind: cost_storm, rate: 1000, duration: 100 ms }, ";
    let agents = "agents: { honest: 3, aggregation: median, rounds: 40, every: 3 ms }";
    let reconnects = "client: { reconnects_after: 5 ms }";

    for (client, storm) in [
        (script("action: update"), ""),
        (script(&format!("action: send, message: {message}")) + ", named: true", ""),
        (format!("{agents}, {reconnects}"), ""),
        (reconnects.to_owned(), storm),
    ] {
        let faults = format!("{storm}{}", crash_at(215));
        let outcome = run(&scenario("{ durability: interval }", &client, &faults), 1);
        assert!(lost_updates(&outcome).contains_key(&LossReason::WithinWindow), "{client}");
    }
}

#[test]
fn session_without_a_store_is_lost_with_its_updates() {
    let outcome = run(&scenario("null", SENDER, &crash_at(229)), 1);
    // The updates were due at 200, 203, … 227 ms.
    assert_eq!(lost_updates(&outcome), [(LossReason::OnlyInMemory, 10)].into());
    assert_eq!(outcome.findings.total_lost().sessions, 1);
}

#[test]
fn pending_update_is_overdue_while_the_store_fails() {
    let faults = format!("{{ at: 210 ms, kind: store_down, duration: 1 s }}, {}", crash_at(300));
    let outcome = run(&scenario("{ durability: interval }", SENDER, &faults), 1);
    assert!(lost_updates(&outcome).contains_key(&LossReason::StoreFailing), "{}", outcome.trace);
    assert!(outcome.findings.total_lost().max_age > Duration::from_millis(90));
}

#[test]
fn updates_that_the_store_has_lost_are_counted_in_both_modes() {
    for durability in ["interval", "sync"] {
        let outcome = run(&STALE_REPLICA.replace("interval", durability), 1);
        let restored = events_of(&outcome.trace, "grid").find_map(|record| match record.event {
            Event::SessionRestored { durable_version, .. } => Some(durable_version.0),
            _ => None,
        });
        assert_eq!(restored, Some(0));

        let reason = LossReason::Store(LossCause::StaleReplica);
        assert_eq!(lost_updates(&outcome), [(reason, 9)].into(), "{durability}");
        // The first was acknowledged at 1 s, and its node failed at 9.2 s.
        let age = outcome.findings.total_lost().max_age;
        assert!((8_100..8_200).contains(&age.as_millis()), "{age:?}");
    }
}

#[test]
fn summary_report_and_sweep_state_the_losses() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name).to_str().unwrap().to_owned();
    std::fs::write(path("scenario.yaml"), STALE_REPLICA).unwrap();

    let output = std::process::Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["simulate", &path("scenario.yaml"), "--report", &path("report.html")])
        .output()
        .unwrap();
    let summary = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{summary}");
    assert!(summary.contains("Lost 9 acknowledged updates, up to 8.20 s old"), "{summary}");
    assert!(summary.contains("held, but the run lost 9 acknowledged updates"), "{summary}");
    let report = std::fs::read_to_string(path("report.html")).unwrap();
    assert!(report.contains(r#""losses":{"updates":9,"sessions":0,"#));

    let (code, sweep) = weir(&["simulate", &path("scenario.yaml"), "--seeds", "1..2"]);
    assert_eq!(code, Some(0), "{sweep}");
    assert!(sweep.contains("in 2 runs, but 2 of them lost 18 acknowledged updates."), "{sweep}");
}

#[test]
fn safe_settings_lose_nothing_in_the_same_failover() {
    let outcome = run(&STALE_REPLICA.replace("durability: interval, replicas: 0", ""), 1);
    assert_eq!(lost_updates(&outcome), [].into());
    assert_eq!(outcome.skipped_faults, []);
}

#[test]
fn running_owner_reports_a_loss_and_saves_its_copy() {
    for (text, cause) in [(ERASURE, LossCause::Erased), (STALE_FAILOVER, LossCause::StaleReplica)] {
        let outcome = run(text, 1);
        assert!(lost_updates(&outcome).keys().eq([&LossReason::Store(cause)]), "{}", outcome.trace);
        assert_eq!(outcome.findings.check_counts[&Invariant::LossesAreReported], 1);

        let count = |is_counted: fn(&Event) -> bool| {
            events_of(&outcome.trace, "grid").filter(|record| is_counted(&record.event)).count()
        };
        assert_eq!(count(|event| matches!(event, Event::SessionLost { .. })), 1);
        assert_eq!(count(|event| matches!(event, Event::CopySaved { .. })), 1);
        assert_eq!(count(|event| matches!(event, Event::SessionRestored { .. })), 0);
    }
}

#[test]
fn invariants_hold_under_random_faults_with_unsafe_settings() {
    let mut reports = 0;
    for seed in 1..=sample_or_full(12, 200) {
        let outcome = run(include_str!("../../../scenarios/randomized/unsafe_store.yaml"), seed);
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        reports += outcome.findings.check_counts.get(&Invariant::LossReportsAreTrue).unwrap_or(&0);
    }
    assert!(reports > 0);
}
