//! The demo's third step, in which a simulated swarm meets a storm and a crash.

use weir_policy::invariants::Invariant;
use weir_runtime::client_request::RequestOutcome;
use weir_runtime::moment::Moment;
use weir_runtime::recording::RecordedEvent;
use weir_simulation::runner::{self, RunOutcome};
use weir_simulation::scenario::Scenario;
use weir_simulation::trace::details::{Activity, Detail};

use crate::cli::demo::screen::Screen;
use crate::cli::simulate::describe_violation;
use crate::cli::text::{format_count, format_duration};

const SCENARIO: &str = include_str!("../../../scenarios/cluster/swarm_under_attack.yaml");
const SEED: u64 = 1;

pub(crate) fn show(screen: &mut Screen) {
    show_scenario(SCENARIO, screen);
}

fn show_scenario(yaml: &str, screen: &mut Screen) {
    let scenario = Scenario::from_yaml(yaml).expect("the embedded scenario is valid");
    screen.title(&format!(
        "In the simulator, one of {} nodes crashes during a storm of updates",
        scenario.nodes
    ));
    let outcome = runner::run_with_detail(&scenario, SEED, None, Detail::Full)
        .expect("the embedded scenario has a solvable system");
    for violation in &outcome.findings.violations {
        errln!("{}", describe_violation(violation));
    }

    let has_failed_over = show_failover(&outcome, screen);
    let updates = outcome.requests.iter().filter(|request| request.is_update());
    let are_applied = updates.clone().all(|update| update.outcome == RequestOutcome::Completed);
    let is_safe = outcome.has_passed() && !outcome.findings.has_losses();
    let count = format_count(updates.count());
    screen.check(
        has_failed_over && are_applied && is_safe,
        &format!("nothing is lost: each of {count} updates is applied exactly once"),
    );

    let certificates = outcome.findings.check_counts.get(&Invariant::QuorumsAreValid);
    let mut activity = outcome.trace.details().activity.iter();
    let has_lied = activity.any(|(.., activity)| matches!(activity, Activity::Lie(..)));
    screen.check(
        certificates.is_some() && has_lied && is_safe,
        "a quorum certifies the result, although one validator casts false votes",
    );
}

/// Shows the crash and the takeover, and returns whether there was a takeover.
fn show_failover(outcome: &RunOutcome, screen: &Screen) -> bool {
    let mut has_failed_over = false;
    for (at, node, activity) in &outcome.trace.details().activity {
        let event = match activity {
            Activity::Fault(_) => "loses power while it owns the session",
            Activity::Event(RecordedEvent::Acquired { is_takeover: true, .. }) => {
                has_failed_over = true;
                "takes the session over"
            }
            Activity::Event(_) | Activity::Lie(..) => continue,
        };
        let time = format_duration(at.since(Moment::default()));
        screen.line(&format!("at {time}"), &format!("{node} {event}"));
    }
    has_failed_over
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_fails_without_a_takeover_or_with_rejected_updates() {
        for (original, changed) in [("node: 0", "node: 2"), ("timeout: 5 s", "timeout: 1 ms")] {
            let mut screen = Screen::default();
            show_scenario(&SCENARIO.replace(original, changed), &mut screen);
            assert!(screen.has_failed(), "{changed}");
        }
    }
}
