//! The server of `weir simulate --ui`, and the property on which its page relies: a fault changes
//! nothing that has happened before it.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use weir_policy::invariants::Invariant;
use weir_simulation::runner;
use weir_simulation::scenario::Scenario;

use super::run;
use crate::support::simulation::{SCENARIOS, SimulatorPage};
use crate::support::sweep::sample_or_full;

const SWARM: &str = include_str!("../../../scenarios/cluster/swarm.yaml");

#[derive(Debug, PartialEq)]
struct Reply {
    status: u16,
    body: String,
}

/// Sends a request with exactly these `headers`.
fn send(page: &SimulatorPage, target: &str, headers: &str, body: &str) -> Reply {
    let mut stream = TcpStream::connect(page.address).unwrap();
    let head = format!("{target} HTTP/1.1\r\n{headers}connection: close\r\n");
    write!(stream, "{head}content-length: {}\r\n\r\n{body}", body.len()).unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Reply { status, body: body.to_owned() }
}

fn post_run(page: &SimulatorPage, scenario: &str) -> Reply {
    let headers = "host: localhost\r\ncontent-type: application/json\r\n";
    send(page, "POST /run", headers, &json!({"scenario": scenario, "seed": "1"}).to_string())
}

fn with_system(system: &str) -> String {
    format!("name: a\ntime_limit: 1000 s\nsessions: [{{ name: a, system: {system} }}]\n")
}

#[test]
fn other_hosts_origins_and_proxies_are_rejected() {
    let page = SimulatorPage::start(&[]);
    assert!(page.address.ip().is_loopback());

    let host = format!("host: {}\r\n", page.address);
    let cases = [
        (host.clone(), 200),
        (format!("{host}origin: http://{}\r\n", page.address), 200),
        (format!("{host}origin: http://127.0.0.1:1\r\n"), 403),
        (format!("{host}origin: null\r\n"), 403),
        (format!("{host}x-forwarded-for: 203.0.113.9\r\n"), 403),
        ("host: 127.0.0.1.example.com\r\n".to_owned(), 403),
        ("host: example.com:80\r\norigin: http://example.com:80\r\n".to_owned(), 403),
    ];
    for (headers, status) in cases {
        assert_eq!(send(&page, "GET /", &headers, "").status, status, "{headers}");
    }

    // A form of another site can send this without a preflight request.
    let form = format!("{host}content-type: text/plain\r\n");
    assert_eq!(send(&page, "POST /run", &form, "{}").status, 415);
}

#[test]
fn only_the_files_of_the_command_line_are_read() {
    let directory = tempfile::tempdir().unwrap();
    let with_file =
        |name| with_system(&format!("{{ kind: file, path: {SCENARIOS}/systems/{name} }}"));
    let path = directory.path().join("grid.yaml");
    fs::write(&path, with_file("ieee118.mtx")).unwrap();
    let page = SimulatorPage::start(&[path.to_str().unwrap()]);

    let Reply { status, body } = post_run(&page, &with_file("ieee118.mtx"));
    assert_eq!(status, 200, "{body}");
    let response: Value = serde_json::from_str(&body).unwrap();
    let expected = run(&with_file("ieee118.mtx"), 1).trace.fingerprint();
    assert_eq!(response["report"]["simulation"]["trace"], expected);

    // The response does not reveal whether another file exists.
    let existing = post_run(&page, &with_file("case300.mtx"));
    assert_eq!(existing.status, 422);
    assert_eq!(existing, post_run(&page, &with_file("missing.mtx")));
}

#[test]
fn run_is_stopped_at_its_limits() {
    let page = SimulatorPage::start(&["--cpu-limit", "1"]);
    let endless = SWARM.replace("rounds: 60", "rounds: 60000").replace("60 s", "6000 s");

    let Reply { status, body: message } = post_run(&page, &endless);
    assert!(status == 422 && message.contains("1 s of CPU time"), "{message}");

    // Validation is limited too. Each fault is checked against each user.
    let faults = "{ at: 0 s, kind: false_reports, duration: 1 s }, ".repeat(4_000);
    let crowded = SWARM.replace("    system:", "    users: 20000\n    system:");
    let message = post_run(&page, &format!("{crowded}faults: [{faults}]\n")).body;
    assert!(message.contains("1 s of CPU time"), "{message}");

    assert_eq!(post_run(&page, &with_system("{ kind: poisson_3d, side: 400 }")).status, 422);
    assert_eq!(post_run(&page, &with_system("{ kind: cycle, unknowns: 3 }")).status, 200);

    let headers = "host: localhost\r\ncontent-type: application/json\r\ncontent-length: 300000";
    let mut stream = TcpStream::connect(page.address).unwrap();
    write!(stream, "POST /run HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    let mut status_line = [0; 12];
    stream.read_exact(&mut status_line).unwrap();
    assert_eq!(&status_line, b"HTTP/1.1 413");
}

/// Returns the lines of a trace from before `milliseconds`. Each starts with its time in microseconds.
fn lines_before(trace: &str, milliseconds: u32) -> Vec<&str> {
    let time = |line: &str| line.split_whitespace().next().unwrap().parse::<f64>().unwrap();
    trace.lines().take_while(|line| time(line) < f64::from(1000 * milliseconds)).collect()
}

#[test]
fn added_fault_changes_nothing_before_it() {
    const FAULTS: [&str; 9] = [
        "kind: crash, node: NODE",
        "kind: false_verdict, node: 3",
        "kind: cost_storm, session: grid, rate: 100, senders: 4",
        "kind: false_reports, agent: 1",
        "kind: cut, node: NODE",
        "kind: freeze, node: NODE",
        "kind: store_down",
        "kind: power_loss, node: NODE",
        "kind: false_solution, node: 0",
    ];

    for seed in 1..=sample_or_full(1, 40) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut scenario = SWARM.replace("rounds: 60", "rounds: 5") + "faults:\n";
        let mut previous = run(scenario.trim_end_matches("faults:\n"), seed).trace;

        for fault in FAULTS {
            let at = rng.random_range(50..500);
            let fault = fault.replace("NODE", &rng.random_range(0..4).to_string());
            scenario += &format!("  - {{ at: {at} ms, {fault}, duration: 100 ms }}\n");

            let trace = run(&scenario, seed).trace;
            assert_eq!(lines_before(&trace, at), lines_before(&previous, at), "{seed}: {scenario}");
            previous = trace;
        }
    }
}

#[test]
fn storm_at_its_deadline_changes_nothing_before_it() {
    for name in ["cluster/concurrent_takeover", "storms/full_queue", "storms/adversarial_updates"] {
        let text = fs::read_to_string(format!("{SCENARIOS}/{name}.yaml")).unwrap();
        let scenario = Scenario::from_yaml(&text).unwrap();
        let calm = runner::run(&scenario, 1).unwrap();
        let (session, deadline) = scenario.storm_deadlines(&calm.requests).remove(0);

        let at = deadline.as_millis() as u32;
        let storm = json!({
            "at": format!("{at} ms"), "kind": "cost_storm", "session": session, "rate": 100,
            "duration": "50 ms",
        });
        let mut stormy = scenario.clone();
        stormy.faults.push(serde_json::from_value(storm).unwrap());

        let trace = runner::run(&stormy, 1).unwrap().trace;
        assert_eq!(lines_before(&trace, at), lines_before(&calm.trace, at), "{name}");
    }
}

#[test]
fn agent_that_begins_to_lie_is_outvoted_only_in_a_minority() {
    let first_violation = |byzantine: &[u8]| {
        let faults = byzantine.iter().map(|agent| {
            format!("  - {{ at: 200 ms, kind: false_reports, agent: {agent}, duration: 1 s }}\n")
        });
        let scenario = SWARM.replace("rounds: 60", "rounds: 6") + "faults:\n";
        let findings = run(&(scenario + &String::from_iter(faults)), 1).findings;

        assert!(findings.check_counts[&Invariant::NoFalseCertificates] > 5);
        findings.violations.iter().map(|violation| violation.invariant).next()
    };

    assert_eq!(first_violation(&[0, 3]), None);
    assert_eq!(first_violation(&[0, 3, 4]), Some(Invariant::FalseReportsAreMasked));
}
