//! The manifests in `deploy/`: their arguments, variables and probes work with the real programs.
//!
//! No container runs here. Only addresses differ from those in a cluster.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::{Value, json};

use crate::http::client::{get, request};
use crate::http::process::Process;
use crate::http::systems::poisson;
use crate::storage::Redis;

const KEY: &str = "5f1d0c7be2a94386b7c1d0e9";

const DEPLOYMENT: &str = include_str!("../../deploy/deployment.yaml");
const REDIS: &str = include_str!("../../deploy/redis.yaml");

/// The container of the first object in a manifest, as Kubernetes would start it.
struct Container {
    spec: Value,
    arguments: Vec<String>,
    variables: BTreeMap<String, String>,
}

impl Container {
    fn of(manifest: &str) -> Self {
        let spec = object(manifest, 0)["spec"]["template"]["spec"]["containers"][0].take();
        let secrets = json!({"weir": {"key": KEY, "redis-password": "93c4e1f07a"}});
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

fn object(manifest: &str, index: usize) -> Value {
    serde_saphyr::from_str(manifest.split("\n---\n").nth(index).unwrap()).unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}

/// Replaces each `$(NAME)`.
fn expand(value: &Value, variables: &BTreeMap<String, String>) -> String {
    let replace = |text: String, (name, by): (_, &String)| text.replace(&format!("$({name})"), by);
    variables.iter().fold(text(value).to_owned(), replace)
}

#[test]
fn servers_with_the_settings_of_the_deployment_share_a_session_and_hand_it_on() {
    let redis = Redis::with_settings(Container::of(REDIS).arguments);
    assert!(redis.ask(&["ping"]).starts_with("NOAUTH"));
    let service = object(REDIS, 1);
    let (name, port) = (text(&service["metadata"]["name"]), &service["spec"]["ports"][0]["port"]);
    let here = redis.address().replace("redis://", "");
    let weir = Container::of(&DEPLOYMENT.replace(&format!("{name}:{port}"), &here));
    let [mut first, second] = [0, 1].map(|_| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
        command.env_clear().env("WEIR_BIND", "127.0.0.1:0");
        Process::listening(command.envs(&weir.variables).args(&weir.arguments))
    });
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        let path = text(&weir.spec[probe]["httpGet"]["path"]);
        assert_eq!(get(first.address, path).status, 200, "{probe}");
    }

    let bearer = format!("Bearer {KEY}");
    let post = |server: &Process, path: &str, body: &str| {
        let headers = [("authorization", bearer.as_str()), ("content-type", "application/json")];
        request(server.address, &format!("POST {path}"), &headers, body.as_bytes())
    };
    let opened = post(&first, "/api/v1/sessions", &poisson(4, "cg", json!({"live": true})));
    let session = opened.header("location").unwrap();
    assert_eq!(get(second.address, session).status, 401);
    let check_change = || {
        let change = r#"{"source_node": "meter", "sequence": 1,
                         "delta_costs": {"indices": [0], "values": [1]}}"#;
        let answer = post(&second, &format!("{session}/costs"), change).json();
        assert_eq!(answer["durability"], "durable", "{answer}");
        answer["status"].clone()
    };
    assert_eq!(check_change(), "accepted");
    first.signal("-TERM");
    assert!(first.wait().unwrap().success());
    assert_eq!(check_change(), "duplicate");
}
