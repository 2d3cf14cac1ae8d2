//! The demo's third step, which crashes the owner of a session in the simulator.

use weir_runtime::moment::Moment;
use weir_runtime::recording::RecordedEvent;
use weir_simulation::details::{Activity, Detail};
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;

use crate::cli::demo::screen::Screen;
use crate::cli::simulate::describe_violation;
use crate::cli::text::format_duration;

const SCENARIO: &str = include_str!("../../../scenarios/cluster/failover.yaml");
const SEED: u64 = 1;

pub(crate) fn show(screen: &mut Screen) {
    show_scenario(SCENARIO, screen);
}

fn show_scenario(yaml: &str, screen: &mut Screen) {
    let scenario = Scenario::from_yaml(yaml).expect("the embedded scenario is valid");
    screen.title(&format!(
        "Crash one of {} servers in the simulator, while a client sends updates",
        scenario.nodes
    ));
    let outcome = runner::run_with_detail(&scenario, SEED, None, Detail::Full)
        .expect("the embedded scenario has a solvable system");
    for (at, node, activity) in &outcome.trace.details().activity {
        let event = match activity {
            Activity::Fault(_) => "crashes while it holds the client's system",
            Activity::Event(RecordedEvent::Acquired { is_takeover: true, .. }) => {
                "takes the system over, and the client continues"
            }
            Activity::Event(_) | Activity::Lie(..) => continue,
        };
        let time = format_duration(at.since(Moment::default()));
        screen.line(&format!("at {time}"), &format!("{node} {event}"));
    }
    let findings = &outcome.findings;
    for violation in &findings.violations {
        errln!("{}", describe_violation(violation));
    }
    let plans = scenario.sessions.iter().filter_map(|session| session.costs.as_ref());
    let updates: u64 = plans.map(|plan| plan.updates).sum();
    screen.check(
        findings.violations.is_empty() && findings.losses.is_empty(),
        &format!("nothing was lost: each of {updates} updates was applied exactly once"),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_fails_without_a_takeover_or_with_unsent_updates() {
        for (original, changed) in [("node: 0", "node: 2"), ("updates: 100", "updates: 300")] {
            let mut screen = Screen::default();
            show_scenario(&SCENARIO.replace(original, changed), &mut screen);
            assert!(screen.has_failed(), "{changed}");
        }
    }
}
