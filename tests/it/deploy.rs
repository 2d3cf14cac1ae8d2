//! Tests that the arguments, environment variables and probes of the manifests in `deploy/` work
//! with the real programs.
//!
//! The programs run as local processes, without containers. Only the network addresses differ from
//! a Kubernetes deployment.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::{Value, json};

use crate::http::client::{get, request};
use crate::http::process::Process;
use crate::http::systems::poisson;
use crate::storage::Redis;

const API_KEY: &str = "5f1d0c7be2a94386b7c1d0e9";

const DEPLOYMENT: &str = include_str!("../../deploy/deployment.yaml");
const REDIS: &str = include_str!("../../deploy/redis.yaml");

/// The container of a manifest's first object, with its arguments and environment expanded as
/// Kubernetes would expand them.
struct Container {
    spec: Value,
    arguments: Vec<String>,
    variables: BTreeMap<String, String>,
}

impl Container {
    fn from_manifest(manifest: &str) -> Self {
        let spec = parse_object(manifest, 0)["spec"]["template"]["spec"]["containers"][0].take();
        let secrets = json!({"weir": {"key": API_KEY, "redis-password": "93c4e1f07a"}});
        let mut variables = BTreeMap::new();
        for variable in spec["env"].as_array().unwrap() {
            let value = match variable.pointer("/valueFrom/secretKeyRef") {
                Some(secret) => &secrets[text(&secret["name"])][text(&secret["key"])],
                None => &variable["value"],
            };
            variables.insert(text(&variable["name"]).to_owned(), expand(value, &variables));
        }
        let arguments = spec["args"].as_array().unwrap().iter();
        let arguments = arguments.map(|argument| expand(argument, &variables)).collect();
        Self { spec, arguments, variables }
    }
}

fn parse_object(manifest: &str, index: usize) -> Value {
    serde_saphyr::from_str(manifest.split("\n---\n").nth(index).unwrap()).unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("expected a string, found {value}"))
}

/// Replaces each `$(NAME)` in `value` with the value of that variable.
fn expand(value: &Value, variables: &BTreeMap<String, String>) -> String {
    let replace = |text: String, (name, replacement): (_, &String)| {
        text.replace(&format!("$({name})"), replacement)
    };
    variables.iter().fold(text(value).to_owned(), replace)
}

#[test]
fn deployment_settings_support_shared_sessions_and_failover() {
    let redis = Redis::with_settings(Container::from_manifest(REDIS).arguments);
    assert!(redis.command(&["ping"]).starts_with("NOAUTH"));
    let service = parse_object(REDIS, 1);
    let (name, port) = (text(&service["metadata"]["name"]), &service["spec"]["ports"][0]["port"]);
    let local_address = redis.address().replace("redis://", "");
    let weir =
        Container::from_manifest(&DEPLOYMENT.replace(&format!("{name}:{port}"), &local_address));
    let [mut first, second] = [0, 1].map(|_| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.env_clear().env("WEIR_BIND", "127.0.0.1:0");
        Process::spawn_and_await_listening(command.envs(&weir.variables).args(&weir.arguments))
    });
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        let path = text(&weir.spec[probe]["httpGet"]["path"]);
        assert_eq!(get(first.address, path).status, 200, "{probe}");
    }

    let bearer = format!("Bearer {API_KEY}");
    let post = |server: &Process, path: &str, body: &str| {
        let headers = [("authorization", bearer.as_str()), ("content-type", "application/json")];
        request(server.address, &format!("POST {path}"), &headers, body.as_bytes())
    };
    let opened = post(&first, "/api/v1/sessions", &poisson(4, "cg", json!({"live": true})));
    let session = opened.header("location").unwrap();
    assert_eq!(get(second.address, session).status, 401);
    let send_update = || {
        let update = r#"{"source_node": "meter", "sequence": 1,
                         "delta_costs": {"indices": [0], "values": [1]}}"#;
        let response = post(&second, &format!("{session}/costs"), update).json();
        assert_eq!(response["durability"], "durable", "{response}");
        response["status"].clone()
    };
    assert_eq!(send_update(), "accepted");
    first.signal("-TERM");
    assert!(first.wait().unwrap().success());
    assert_eq!(send_update(), "duplicate");
}
