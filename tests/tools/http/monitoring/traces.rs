//! Exports spans to a collector that decodes them with the official OTLP schema.

use std::io::{BufRead, BufReader, Lines};
use std::process::{ChildStdout, Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::swarm::node::LONG_LEASE;
use crate::support::http::client::{get, post_json};
use crate::support::http::monitoring::{
    ADD_ONE, CALLER, ENDPOINT, TRACE, open, start, traced_post,
};
use crate::support::http::process::Process;
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;

struct Collector {
    url: String,
    lines: Lines<BufReader<ChildStdout>>,
    _process: Process,
}

impl Collector {
    fn start() -> Self {
        let root = env!("CARGO_MANIFEST_DIR");
        let mut command = Command::new(format!("{root}/.tools/python/bin/python"));
        command.arg(format!("{root}/tests/monitoring/otlp_collector.py")).stdout(Stdio::piped());
        let mut child = command.spawn().expect("`.ci/run setup` has installed Python");
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let url = format!("http://127.0.0.1:{}", lines.next().unwrap().unwrap());
        Self { url, lines, _process: Process::from_child(child) }
    }

    fn spans(&mut self) -> impl Iterator<Item = Value> {
        self.lines.by_ref().map(|line| serde_json::from_str(&line.unwrap()).unwrap())
    }
}

#[test]
fn spans_join_the_callers_trace_across_a_relay() {
    let mut collector = Collector::start();
    let redis = Redis::start();
    let node = |name, flags| {
        let headers = ("OTEL_EXPORTER_OTLP_HEADERS", "api-key=secret");
        let variables = [(ENDPOINT, &*collector.url), ("OTEL_SERVICE_NAME", name), headers];
        start(&format!("--store {} {LONG_LEASE} {flags}", redis.address()), &variables)
    };
    let _owner = node("owner", "");
    let relay = node("relay", "--max-sessions 0");
    let body = IDENTITY.replacen('{', r#"{"session_id": "grid", "#, 1);
    assert_eq!(traced_post(&relay, "/api/v1/sessions", &body, "01"), 201);
    assert_eq!(traced_post(&relay, "/api/v1/sessions/grid/costs", ADD_ONE, "01"), 200);

    let mut spans = vec![];
    let mut received = collector.spans();
    let ancestry = |spans: &[Value], name: &str| {
        let mut path = vec![];
        let mut span = spans.iter().find(|span| span["name"] == name)?;
        loop {
            assert_eq!([&span["trace"], &span["api_key"]], [TRACE, "secret"]);
            path.push(json!([span["service.name"], span["name"]]));
            if span["parent"] == CALLER {
                return Some(Value::from(path));
            }
            span = spans.iter().find(|parent| parent["id"] == span["parent"])?;
        }
    };
    let (solve, update) = loop {
        spans.extend(received.next());
        if let Some(found) = ancestry(&spans, "solve").zip(ancestry(&spans, "update")) {
            break found;
        }
    };
    let create = "POST /api/v1/sessions";
    let costs = "POST /api/v1/sessions/{id}/costs";
    assert_eq!(solve, json!([["owner", "solve"], ["owner", "relay open"], ["relay", create]]));
    assert_eq!(update, json!([["owner", "update"], ["owner", "relay update"], ["relay", costs]]));
}

#[test]
fn updates_are_sampled_unless_the_caller_decides_and_shutdown_sends_the_rest() {
    let mut collector = Collector::start();
    let mut server = start("", &[(ENDPOINT, &collector.url)]);
    let costs = format!("{}/costs", open(server.address, "grid"));
    for _ in 0..3_000 {
        assert_eq!(post_json(server.address, &costs, ADD_ONE).status, 200);
    }
    for _ in 0..100 {
        assert_eq!(get(server.address, "/health").status, 200);
    }
    assert_eq!(traced_post(&server, "/api/v1/sessions", IDENTITY, "00"), 201);
    assert_eq!(traced_post(&server, "/api/v1/last", "", "01"), 404);
    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());

    let spans = Vec::from_iter(collector.spans().take_while(|span| span["trace"] != TRACE));
    let named = |name: &'static str| spans.iter().filter(move |span| span["name"] == name);
    let updates = named("update").count();
    assert!((5..=80).contains(&updates), "{updates} of 3,000 updates are traced");
    assert_eq!(named("POST /api/v1/sessions/{id}/costs").count(), updates);
    assert_eq!(named("GET /health").count(), 0);
    let root = Vec::from_iter(named("POST /api/v1/sessions"));
    assert_eq!(
        json!([root.len(), root[0]["parent"], root[0]["service.name"]]),
        json!([1, "", "weir"])
    );
    assert_eq!(named("solve").next().unwrap()["parent"], root[0]["id"]);
}

#[test]
fn service_is_named_by_its_variable_or_else_by_the_resource_attributes() {
    let attributes = ("OTEL_RESOURCE_ATTRIBUTES", "service.name=listed");
    for (name, expected) in [("", "listed"), ("own", "own")] {
        let mut collector = Collector::start();
        let variables = [(ENDPOINT, &*collector.url), attributes, ("OTEL_SERVICE_NAME", name)];
        let server = start("", &variables);
        assert_eq!(traced_post(&server, "/none", "", "01"), 404);
        assert_eq!(collector.spans().next().unwrap()["service.name"], expected);
    }
}
