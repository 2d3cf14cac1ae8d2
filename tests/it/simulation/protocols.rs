//! The protocol traces of `scenarios/protocols`: their snapshots, what changes them and what does
//! not, and the manual's diagrams.

use std::fs;
use std::time::Duration;

use weir_runtime::seeded_bug::SeededBug;
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;
use weir_simulation::trace::details::Detail;
use weir_simulation::trace::protocol_trace::{Granularity, Line, lines, to_text};

use super::CRASH;
use crate::support::simulation::{BYZANTINE, SCENARIOS, weir};
use crate::support::sweep::sample_or_full;
use crate::wire::reference::check_generated_page;

const PROTOCOLS: [&str; 16] = [
    "solve",
    "update",
    "storm",
    "verification",
    "drift",
    "slow_subscriber",
    "resume",
    "websocket",
    "feed",
    "eviction",
    "relayed_update",
    "drain",
    "takeover",
    "fencing",
    "certificate",
    "byzantine_validator",
];

fn path(name: &str) -> String {
    format!("{SCENARIOS}/protocols/{name}.yaml")
}

fn scenario(name: &str) -> Scenario {
    Scenario::from_yaml(&fs::read_to_string(path(name)).unwrap()).unwrap()
}

fn replay(name: &str, options: &[&str]) -> String {
    let (code, text) = weir(&[&["replay", &path(name)], options].concat());
    assert_eq!(code, Some(0), "{name}: {text}");
    text
}

/// Runs a scenario, and returns the lines that its `replay` settings select.
fn trace(scenario: &Scenario, seed: u64, bug: Option<SeededBug>) -> Vec<Line> {
    let outcome = runner::run_with_detail(scenario, seed, bug, Detail::Full).unwrap();
    let granularity = if scenario.replay.actors { Granularity::Actors } else { Granularity::Nodes };
    let range = scenario.replay.from.0..=scenario.replay.to.map_or(Duration::MAX, |to| to.0);
    let mut lines = lines(&outcome.trace, granularity);
    lines.retain(|line| range.contains(&line.at));
    lines
}

#[test]
fn replay_prints_the_snapshot_of_each_protocol() {
    assert_eq!(fs::read_dir(format!("{SCENARIOS}/protocols")).unwrap().count(), PROTOCOLS.len());
    for name in PROTOCOLS {
        let text = replay(name, &[]);
        assert!((5..=80).contains(&text.lines().count()), "{name}:\n{text}");
        assert_eq!(text, to_text(&trace(&scenario(name), 1, None)));
        insta::assert_snapshot!(name, text);
    }
}

#[test]
fn traces_do_not_depend_on_delays_or_values() {
    for name in PROTOCOLS {
        let expected = to_text(&trace(&scenario(name), 1, None));
        // Another seed changes the system, the IDs and the keys.
        for (seed, factor) in [(2, 0.9), (3, 1.07), (4, 1.2)] {
            let mut scenario = scenario(name);
            let Scenario { node, link, faults, .. } = &mut scenario;
            node.picoseconds_per_nonzero = (node.picoseconds_per_nonzero as f64 * factor) as u64;
            node.cpu_costs.factor *= factor;
            let delays = [&mut link.latency_min, &mut link.between_nodes].into_iter();
            let delays = delays.chain(node.store.iter_mut().map(|store| &mut store.latency));
            for delay in delays {
                delay.0 = delay.0.mul_f64(factor);
            }
            // A longer storm would have more updates.
            for fault in faults.iter_mut().filter(|fault| fault.storm().is_none()) {
                fault.duration.0 += Duration::from_millis(seed);
            }

            let seed = if name == "drift" { 1 } else { seed };
            let found = to_text(&trace(&scenario, seed, None));
            assert!(found == expected, "{name} at {factor}:\n{found}\nexpected:\n{expected}");
        }
    }
}

#[test]
fn dropping_or_swapping_any_message_changes_the_trace() {
    for name in PROTOCOLS {
        let lines = trace(&scenario(name), 1, None);
        let expected = to_text(&lines);
        let text = |index: usize| to_text(&lines[index..=index]);
        for index in (0..lines.len()).step_by(sample_or_full(17, 1)) {
            let mut dropped = lines.clone();
            dropped.remove(index);
            assert_ne!(to_text(&dropped), expected, "{name} without {}", text(index));
            if index > 0 && text(index - 1) != text(index) {
                let mut swapped = lines.clone();
                swapped.swap(index - 1, index);
                assert_ne!(to_text(&swapped), expected, "{name} with {} earlier", text(index));
            }
        }
    }
}

#[test]
fn protocol_bugs_change_the_trace() {
    for (name, bug) in [
        ("update", SeededBug::AcknowledgesTooEarly),
        ("resume", SeededBug::ResumesOneTooLate),
        ("drain", SeededBug::PropagatesDrain),
        ("fencing", SeededBug::ContinuesWithoutLease),
        ("certificate", SeededBug::QuorumOffByOne),
    ] {
        let [correct, buggy] =
            [None, Some(bug)].map(|bug| to_text(&trace(&scenario(name), 1, bug)));
        assert_ne!(correct, buggy, "{name}");
    }
}

#[test]
fn tracing_messages_does_not_change_a_run() {
    for text in [CRASH, BYZANTINE] {
        let scenario = Scenario::from_yaml(text).unwrap();
        let run = |detail| runner::run_with_detail(&scenario, 2, None, detail).unwrap();
        assert!(run(Detail::None) == run(Detail::Full), "{}", scenario.name);
    }
}

#[test]
fn replay_filters_and_times_messages() {
    let text = replay("takeover", &["--format", "timed", "--kind", "FAULT"]);
    let words: Vec<&str> = text.split_whitespace().collect();
    assert_eq!(words.join(" "), "530.000 ms node-0 ! fault: crash [for 5 s]");

    let text = replay("takeover", &["--source", "store", "--from", "0 s", "--to", "400 ms"]);
    assert!(
        text.contains("checkpoint") && text.lines().all(|line| line.contains("store")),
        "{text}"
    );

    assert!(replay("takeover", &["--show", "actors"]).contains("node-1/worker"));
    assert!(!replay("update", &["--show", "nodes"]).contains("worker"));
}

#[test]
fn diagrams_in_the_manual_are_up_to_date() {
    let shown = ["update", "resume", "websocket", "takeover", "fencing", "byzantine_validator"];
    let sections = shown.map(|name| {
        let text = fs::read_to_string(path(name)).unwrap();
        let comment = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("# ")));
        let title = scenario(name).name;
        let diagram = replay(name, &["--format", "mermaid"]);
        format!(
            "\n## {title}\n\n{} Scenario: `{name}.yaml`.\n\n```mermaid\n{diagram}```\n",
            comment.join(" ")
        )
    });
    check_generated_page("protocols.md", &sections.concat());
}

/// Returns a scenario of one node whose session has the script `steps`.
fn scripted(steps: &str, faults: &str) -> Scenario {
    let session =
        format!("name: grid, system: {{ kind: poisson_2d, side: 40 }}, script: [{steps}]");
    let text =
        format!("name: s\ntime_limit: 10 s\nsessions: [{{ {session} }}]\nfaults: [{faults}]");
    Scenario::from_yaml(&text).unwrap()
}

#[test]
fn valid_scripts_violate_nothing() {
    let subscribe = "{ at: 20 ms, action: subscribe }";
    for (steps, faults) in [
        (format!("{subscribe}, {subscribe}, {{ at: 30 ms, action: update }}"), ""),
        ("{ at: 9950 ms, action: update }".to_owned(), ""),
        (subscribe.to_owned(), "{ at: 0 s, kind: partition, duration: 1 s }"),
    ] {
        let scenario = scripted(&format!("{{ at: 1 ms, action: open }}, {steps}"), faults);
        assert_eq!(runner::run(&scenario, 1).unwrap().findings.violations, [], "{steps}");
    }
}

#[test]
fn minimizer_does_not_blame_its_own_time_limit_for_an_interrupted_solve() {
    let steps = "{ at: 2 s, action: solve }";
    let scenario = scripted(steps, "{ at: 2000.5 ms, kind: crash, duration: 1 ms }");
    let minimal = weir_simulation::minimize::minimize(&scenario, 1, None).unwrap().unwrap();
    assert_eq!(minimal.scenario.faults.len(), 1, "{}", minimal.summary());
}
