//! Every field of a workflow is explained, is checked, and takes effect.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::edited;
use crate::support::deploy::{WORKFLOW, run_workflow, stdout, weir};
use crate::support::http::access::{ApiKey, access_yaml, problem_code};
use crate::support::http::client::{Response, get, get_undocumented, request};
use crate::support::http::process::{OPERATOR_KEY, Process};
use crate::support::http::systems::{IDENTITY, long_running, poisson};

#[test]
fn explanation_covers_every_field() {
    let explanation = stdout(run_workflow(WORKFLOW, &[]));
    for (index, line) in WORKFLOW.lines().enumerate() {
        let Some((name, _)) = line.trim_start_matches([' ', '-']).split_once(": ") else {
            continue;
        };
        let is_explained = |explained: &str| {
            explained.trim_start().starts_with(&format!("{} ", index + 1))
                && explained.contains(&format!("{name}: "))
        };
        assert!(explanation.lines().any(is_explained), "{line}");
    }
    insta::assert_snapshot!(explanation);
}

#[test]
fn manual_lists_every_field_with_its_flags() {
    let manual = include_str!("../../../docs/operations/configuration.md");
    let (tables, _) = manual.split_once("## What a workflow does not contain").unwrap();
    let rows = tables.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    let rows = BTreeMap::from_iter(rows);

    let explanation = stdout(run_workflow(WORKFLOW, &[]));
    let mut fields = BTreeSet::new();
    for (line, effect) in explanation.lines().zip(explanation.lines().skip(1)) {
        // A line with `spec.PATH: VALUE` is followed by one with the flags that it sets.
        let Some((_, setting)) = line.split_once("  spec.") else { continue };
        let (path, _) = setting.split_once(':').unwrap();
        let field = path.split_once("].").map_or(path, |(_, of_agent)| of_agent);
        let row = rows.get(field).unwrap_or_else(|| panic!("the manual lacks `{field}`"));
        for flag in effect.split([' ', ',']).filter(|word| word.starts_with("--")) {
            let is_named = row.split(['`', ' ']).any(|word| word == flag);
            assert!(is_named, "the manual lacks {flag} for `{field}`");
        }
        fields.insert(field);
    }
    assert_eq!(fields, rows.into_keys().collect());
}

/// Each case replaces a text. The error must be on the line that has the comment `#!`.
const BROKEN: &[(&str, &str)] = &[
    ("flow-nexus.ruv.io/v1", "v2 #!"),
    ("SolverWorkflow", "Deployment #!"),
    ("name: distributed-sublinear-solver", "name: My_Solver #!"),
    ("metadata:\n  name: distributed-sublinear-solver", "metadata: #!"),
    ("topology: mesh", "topology: ring #!"),
    ("topology: mesh", "topology: [mesh] #!"),
    ("topology: mesh", "topology: mesh\n  topology: mesh #!"),
    ("  topology: mesh", "\ttopology: mesh #!"),
    ("  topology: mesh", "  streaming.protocol: sse #!"),
    ("type: bearer_token", "type: none\n    !tag type: bearer_token #!"),
    ("type: solver", "type: oracle #!"),
    (
        "  agents:\n    - name: primary-solver\n      type: solver",
        "  agents: #!\n    - name: a\n      type: verifier",
    ),
    ("- name: verifier\n      type: verifier", "- name: verifier #!"),
    ("name: verifier", "name: primary-solver #!"),
    ("name: verifier", "name: a-name-that-is-too-long-for-a-pod #!"),
    ("replicas: 3", "replicas: 0 #!"),
    ("replicas: 3", "replicas: three #!"),
    ("replicas: 2", "replica: 2 #!"),
    ("cpu: \"2000m\"", "cpu: 2 cores #!"),
    ("memory: \"4Gi\"", "memory: 4GB #!"),
    ("memory: \"1Gi\"", "memory: 512m #!"),
    ("memory: \"1Gi\"", "gpu: 1 #!"),
    (
        "      resources:\n        cpu: \"500m\"\n        memory: \"1Gi\"",
        "      resources: small #!",
    ),
    ("wasm: true", "wasm: maybe #!"),
    ("protocol: ndjson", "protocol: grpc #!"),
    ("    protocol: ndjson", "    protocol: ndjson\n      level: 9 #!"),
    ("compression: gzip", "compression: brotli #!"),
    ("interval: 15s", "interval: 15 #!"),
    ("duration: 1h", "duration: #!"),
    ("enabled: true", "enabled: 1 #!"),
    ("interval: 100", "interval: 0 #!"),
    ("probe_count: 10", "probe_count: 1000 #!"),
    ("tolerance: 1e-8", "tolerance: -1 #!"),
    ("cost_propagation: true", "cost_propagation: false #!"),
    ("mechanism: byzantine", "mechanism: raft #!"),
    ("byzantine\n    fault_tolerance: 0.33", "none\n    fault_tolerance: 0.33 #!"),
    ("fault_tolerance: 0.33", "fault_tolerance: 0.5 #!"),
    ("handling: true", "handling: false #!"),
    ("  monitoring:", "  monitorng: #!"),
    ("\"/metrics\"", "metrics #!"),
    ("\"/metrics\"", "/api/v1/solve-stream #!"),
    ("\"/metrics\"\n    health_check: \"/health\"", "/probe\n    health_check: /probe #!"),
    ("\"info\"", "verbose #!"),
    ("bearer_token\n    flow_nexus_integration: true", "basic #!"),
    (
        "bearer_token\n    flow_nexus_integration: true\n  rate_limiting:\n    requests_per_hour: 10000",
        "none\n  rate_limiting:",
    ),
    ("per_hour: 10000", "per_hour: -5 #!"),
    ("sessions: 100", "sessions: 1.5 #!"),
];

#[test]
fn broken_workflow_is_reported_with_its_line() {
    let report = BROKEN.iter().map(|case| {
        let text = edited(&[*case]);
        // Without a mark, the last line is at fault.
        let index = text.lines().position(|line| line.ends_with("#!"));
        let line = index.map_or(text.lines().count(), |index| index + 1);
        let output = run_workflow(&text, &["--kubernetes"]);
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), &output.stdout[..]), (Some(2), &[][..]), "{case:?}");
        let is_located =
            |message: &str| message.starts_with(&format!("error: workflow.yaml:{line}: "));
        assert!(!error.is_empty() && error.lines().all(is_located), "{case:?}: {line}: {error}");
        error
    });
    insta::assert_snapshot!(report.collect::<String>());
}

/// A directory with a workflow, and an access file with the key of [`user`].
struct Settings(TempDir);

impl Settings {
    fn new(edits: &[(&str, &str)], access: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("workflow.yaml"), edited(edits)).unwrap();
        std::fs::write(dir.path().join("access.yaml"), access_yaml(&[&user()], access)).unwrap();
        Self(dir)
    }

    fn command(&self, flags: &str) -> Command {
        let mut command = weir();
        let serve = "serve --port 0 --workflow workflow.yaml";
        command.current_dir(&self.0).args(serve.split(' ')).args(flags.split_whitespace());
        command
    }

    fn start(&self, flags: &str) -> Process {
        Process::spawn_and_await_listening(
            &mut self.command(&format!("--access access.yaml {flags}")),
        )
    }
}

fn user() -> ApiKey {
    ApiKey::new("user", "default", "solve, read, metrics")
}

fn send(server: &Process, line: &str, body: &str) -> Response {
    let key = user().header();
    let mut headers = vec![("authorization", &*key), ("accept-encoding", "gzip")];
    if !body.is_empty() {
        headers.push(("content-type", "application/json"));
    }
    request(server.address, line, &headers, body.as_bytes())
}

/// Stops the server, and returns its log.
fn stop_and_read_log(mut server: Process) -> String {
    let mut stderr = server.stderr();
    let mut log = String::new();
    server.signal(Signal::TERM);
    stderr.read_to_string(&mut log).unwrap();
    log
}

#[test]
fn streaming_monitoring_and_rate_limits_take_effect() {
    let edits = [
        ("protocol: ndjson", "protocol: sse"),
        ("compression: gzip", "compression: none"),
        ("interval: 15s", "interval: 100ms"),
        ("duration: 1h", "duration: 2s"),
        ("\"/metrics\"", "/internal/metrics"),
        ("\"/health\"", "/healthz"),
        ("\"info\"", "error"),
        ("per_hour: 10000", "per_hour: 77"),
        ("sessions: 100", "sessions: 1"),
    ];
    let settings = Settings::new(&edits, "");
    let server = settings.start("");

    let stream = send(&server, "POST /api/v1/solve-stream?time_budget_ms=2000", IDENTITY);
    assert!(stream.header("content-type").unwrap().starts_with("text/event-stream"));
    assert_eq!(stream.header("content-encoding"), None);
    assert!(stream.header("ratelimit-policy").unwrap().contains("q=77;w=3600"));

    let rejected = |path| problem_code(&send(&server, path, IDENTITY).json()).to_owned();
    assert_eq!(rejected("POST /api/v1/sessions"), "tenant-over-quota");
    assert_eq!(rejected("POST /api/v1/solve-stream"), "quota-exceeded");

    assert!(stream.text().contains("heartbeat"));
    let slow = send(&server, "POST /api/v1/sessions?wait_ms=60000", &long_running(60));
    assert_eq!(slow.json()["end_reason"], "expired");

    let fetch = |path, headers: &[_]| get_undocumented(server.address, path, headers).text();
    let key = user().header();
    assert!(fetch("/internal/metrics", &[("authorization", &key)]).contains("weir_build_info"));
    assert!(fetch("/internal/metrics", &[]).contains(r#""status":401"#));
    assert_eq!(fetch("/healthz", &[]), "{\"status\":\"ok\"}\n");
    assert_eq!(stop_and_read_log(server), "");
}

/// How a server verifies and corrects solves.
#[derive(Debug, PartialEq)]
struct Verification {
    /// The number of verifications of a long solve, up to 2. More than one shows periodic ones.
    checks: usize,
    tolerance: f64,
    /// The end reason of a solve that diverges unless it is corrected.
    diverging_solve: String,
    probes: usize,
}

/// Starts a server with the edited workflow, and observes requests with these `options`.
fn observe_verification(edits: &[(&str, &str)], options: Value) -> Verification {
    let settings = Settings::new(edits, "");
    let server = settings.start("--compression none");
    let solve =
        |body: &str| Vec::from_iter(send(&server, "POST /api/v1/solve-stream", body).frames());
    let frames = solve(&poisson(30, "jacobi", options.clone()));
    let checks = frames.iter().filter(|frame| frame["type"] == "verification_result").count();

    let diverging = json!({
        "matrix": [[1, 2], [3, 1]], "vector": [1, 1], "method": "jacobi", "options": options,
    });
    let end = solve(&diverging.to_string()).pop().unwrap();

    let session = send(&server, "POST /api/v1/sessions?wait_ms=10000", IDENTITY).json();
    let verify = json!({"session_id": session["session_id"]}).to_string();
    let result = send(&server, "POST /api/v1/verify", &verify).json();

    Verification {
        checks: checks.min(2),
        tolerance: frames[0]["tolerance"].as_f64().unwrap(),
        diverging_solve: end["reason"].as_str().unwrap().to_owned(),
        probes: result["residual_components"].as_array().unwrap().len(),
    }
}

#[test]
fn verification_fields_are_the_defaults_of_requests() {
    let unedited = Verification {
        checks: 2,
        tolerance: 1e-8,
        diverging_solve: "converged".to_owned(),
        probes: 10,
    };
    assert_eq!(observe_verification(&[], json!({})), unedited);
    let long_interval = [("interval: 100", "interval: 100000")];
    assert_eq!(observe_verification(&long_interval, json!({})).checks, 1);

    let edits = [
        ("enabled: true", "enabled: false"),
        ("1e-8", "0.01"),
        ("count: 10", "count: 3"),
        ("correction: true", "correction: false"),
    ];
    let disabled = Verification {
        checks: 0,
        tolerance: 0.01,
        diverging_solve: "diverged".to_owned(),
        probes: 3,
    };
    assert_eq!(observe_verification(&edits, json!({})), disabled);

    let options = json!({"verification_enabled": true, "tolerance": 1e-8, "auto_correction": true});
    let overridden = Verification { probes: 3, ..unedited };
    assert_eq!(observe_verification(&edits, options), overridden);
}

#[test]
fn flags_and_variables_override_the_workflow() {
    let settings = Settings::new(&[], "");
    let max_sessions_and_mebibytes = |flags: &str, variables: &[(&str, &str)]| {
        let mut command = settings.command(&format!("--access access.yaml {flags}"));
        let server = Process::spawn_and_await_listening(command.envs(variables.iter().copied()));
        let node = send(&server, "GET /health", "").json()["node"].take();
        let mebibytes = node["memory_limit_mb"].as_f64().unwrap() * 1e6 / 1_048_576.0;
        (node["max_running_sessions"].as_u64().unwrap(), mebibytes.round())
    };

    let verifier = "--workflow-agent verifier";
    assert_eq!(max_sessions_and_mebibytes(verifier, &[]), (0, 360.0));
    let variables = [("WEIR_MAX_SESSIONS", "5"), ("WEIR_MEMORY_LIMIT", "512MiB")];
    assert_eq!(max_sessions_and_mebibytes(verifier, &variables), (5, 168.0));
    assert_eq!(
        max_sessions_and_mebibytes(&format!("{verifier} --max-sessions 7"), &variables),
        (7, 168.0)
    );
    assert_eq!(max_sessions_and_mebibytes("--max-memory 100MiB", &[]), (2_000, 100.0));
}

#[test]
fn authentication_follows_the_workflow_unless_it_is_overridden() {
    let status = |command: &mut Command| {
        get(Process::spawn_and_await_listening(command).address, "/api/v1/sessions").status
    };
    let required = Settings::new(&[], "");
    let refused = required.command("").output().unwrap();
    let error = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(2));
    assert!(error.contains("workflow.yaml:50:") && error.contains("WEIR_KEY"), "{error}");
    assert_eq!(status(&mut required.command("--no-auth")), 200);

    let authentication_and_limits = &WORKFLOW[WORKFLOW.find("bearer_token").unwrap()..];
    let open = Settings::new(&[(authentication_and_limits, "none\n")], "");
    assert_eq!(status(&mut open.command("")), 200);
    assert_eq!(status(open.command("").env("WEIR_KEY", OPERATOR_KEY)), 401);
    let unusable = open.command("").env("WEIR_KEY", OsStr::from_bytes(&[0xff; 24])).output();
    assert_eq!(unusable.unwrap().status.code(), Some(2));
}

#[test]
fn identity_providers_are_used_only_with_the_integration() {
    let access = "issuers: [{issuer: 'http://127.0.0.1:1', audience: weir, permissions: [read]}]";
    for (value, is_used) in [("integration: true", true), ("integration: false", false)] {
        let settings = Settings::new(&[("integration: true", value)], access);
        let server = settings.start("");
        let metadata = get(server.address, "/.well-known/oauth-protected-resource").text();
        assert_eq!(metadata.contains("127.0.0.1:1\""), is_used, "{metadata}");
    }
}

#[test]
fn fields_that_a_lone_node_cannot_honor_are_logged_with_their_lines() {
    // The lines of these fields in the example workflow.
    const REPLICAS: u8 = 11;
    const CONSENSUS: u8 = 41;
    const TRACING: u8 = 48;
    const INTEGRATION: u8 = 51;
    const RATE_LIMIT: u8 = 53;

    let logged_lines = |edits: &[(&str, &str)], flags: &str| {
        let log = stop_and_read_log(Settings::new(edits, "").start(flags));
        let locations = log.split("workflow.yaml:").skip(1);
        Vec::from_iter(locations.map(|location| location[..2].parse::<u8>().unwrap()))
    };
    assert_eq!(logged_lines(&[], ""), [REPLICAS, TRACING, CONSENSUS, INTEGRATION]);
    let flags = "--otlp-endpoint http://127.0.0.1:1 --accept-tokens false";
    assert_eq!(logged_lines(&[], flags), [REPLICAS, CONSENSUS]);

    let settings = Settings::new(&[], "");
    let server =
        Process::spawn_and_await_listening(settings.command("").env("WEIR_KEY", OPERATOR_KEY));
    let log = stop_and_read_log(server);
    assert!(log.contains(&format!("workflow.yaml:{RATE_LIMIT}:")), "WEIR_KEY has no rate limit");

    // With tracing off, not even the collector's URL is read.
    let lines = logged_lines(&[("tracing: true", "tracing: false")], "--otlp-endpoint ?");
    assert_eq!(lines, [REPLICAS, CONSENSUS, INTEGRATION]);
}
