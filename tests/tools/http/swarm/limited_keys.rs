//! Tests that a limited key keeps its limits when its requests are relayed to another node.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use weir_policy::formats::{Feature, FormatRange};
use weir_runtime::links::tls::TlsLinks;
use weir_store::redis::{NodeIdentity, RedisStorage};

use crate::http::swarm::node::{LONG_LEASE, Node, reserve_port};
use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml, problem_code};
use crate::support::http::client::{Response, post_json, request_as};
use crate::support::http::reports::report;
use crate::support::http::server::TestServer;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

const UPDATE: &str = r#"{"b_updates": [{"index": 1, "new_value": 3}]}"#;

/// Returns a key for all sessions, one for the session `own`, and one for reports.
fn keys() -> [ApiKey; 3] {
    [
        ApiKey::new("owner", "default", "solve, change"),
        ApiKey::new("limited", "default", "solve, change").limited_to("own"),
        ApiKey::new("meter", "default", "report"),
    ]
}

fn start_node(redis: &Redis, dir: &TempDir, flags: &str) -> Node {
    let file = dir.path().join("access.yaml");
    if !file.exists() {
        fs::write(&file, access_yaml(&keys().each_ref(), UNLIMITED)).unwrap();
    }
    Node::start(redis, &format!("{LONG_LEASE} --access {} {flags}", file.display()))
}

fn send(node: &Node, key: &ApiKey, line: &str, body: &str) -> Response {
    node.retry_on_503(|| request_as(node.address, line, Some(&key.header()), body))
}

fn system(name: Option<&str>) -> String {
    json!({ "session_id": name, "persistent": true, "matrix": [[1, 0], [0, 1]], "vector": [1, 1] })
        .to_string()
}

fn list(node: &Node, key: &ApiKey) -> Vec<Value> {
    let sessions = send(node, key, "GET /api/v1/sessions", "").json()["sessions"].take();
    sessions.as_array().unwrap().iter().map(|status| status["session_id"].clone()).collect()
}

#[test]
fn owner_enforces_the_limits_of_a_relayed_key() {
    let redis = Redis::start();
    let dir = tempfile::tempdir().unwrap();
    let [_owner, relay] = ["", "--max-sessions 0"].map(|flags| start_node(&redis, &dir, flags));
    let [unlimited, limited, meter] = keys();

    let [own, other, unnamed] =
        [(&limited, Some("own")), (&unlimited, Some("other")), (&unlimited, None)].map(
            |(key, name)| {
                let status = send(&relay, key, "POST /api/v1/sessions", &system(name)).json();
                status["internal_id"].as_str().unwrap().to_owned()
            },
        );
    assert_eq!(list(&relay, &limited), ["own"]);

    let reported = report("north", 1, 7.0).to_string();
    let costs = "POST /api/v1/sessions/own/costs";
    assert_eq!(
        [reported.as_str(), UPDATE].map(|body| send(&relay, &meter, costs, body).status),
        [200, 403]
    );

    for (method, suffix, body) in [
        ("GET", "", ""),
        ("GET", "/solution", ""),
        ("GET", "/stream", ""),
        ("GET", "/export", ""),
        ("POST", "/link", ""),
        ("POST", "/costs", UPDATE),
        ("DELETE", "", ""),
    ] {
        let status = |id: &str| {
            send(&relay, &limited, &format!("{method} /api/v1/sessions/{id}{suffix}"), body).status
        };
        assert_eq!(["other", &other, &unnamed].map(status), [404; 3], "{method} {suffix}");
        assert!(status(&own) < 300, "{method} {suffix}");
    }
    assert_eq!(list(&relay, &unlimited).len(), 2);

    // Limited keys leave the way back to the previous version open.
    let cluster_format = redis.command(&["HGET", "weir:{nodes}", "format"]);
    assert_ne!(cluster_format.trim(), Feature::Inputs.format().to_string());
}

/// Starts a node whose lease and links have only the format before limited keys.
fn start_earlier_node(redis: &Redis, port: &socket2::Socket) -> TestServer {
    let earlier = Feature::Inputs.format() - 1;
    let formats = FormatRange { oldest: earlier, newest: earlier };
    let address = port.local_addr().unwrap().as_socket().unwrap();
    let links = Arc::new(TlsLinks::generate());
    let identity = NodeIdentity {
        name: "earlier".to_owned(),
        address,
        is_encrypted: false,
        host: "test".to_owned(),
        run: 1,
        lease: Duration::from_secs(10),
        key: links.key(),
        formats,
    };
    let hour = Duration::from_secs(3_600);
    let storage = RedisStorage::open(&redis.address(), hour, identity, redis.recovery_dir());
    TestServer::with_storage(Some(Box::new(storage.unwrap())), |http, node| {
        http.bind = address;
        http.links = Some(links);
        node.formats = formats;
    })
}

#[test]
fn limited_key_is_not_relayed_to_a_node_that_would_ignore_its_limits() {
    let redis = Redis::start();
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_port();
    let earlier = start_earlier_node(&redis, &port);
    let [own, other] = ["own", "other"].map(|name| {
        let status = post_json(earlier.address, "/api/v1/sessions", &system(Some(name))).json();
        format!("/api/v1/sessions/{}", status["internal_id"].as_str().unwrap())
    });
    let node = start_node(&redis, &dir, "");
    let [unlimited, limited, meter] = keys();

    let reported = report("north", 1, 7.0).to_string();
    for (key, line, body) in [
        (&limited, format!("GET {other}"), ""),
        (&limited, format!("GET {other}/stream"), ""),
        (&limited, format!("POST {other}/costs"), UPDATE),
        (&limited, format!("DELETE {other}"), ""),
        (&meter, format!("POST {own}/costs"), reported.as_str()),
    ] {
        let problem = send(&node, key, &line, body).json();
        assert_eq!(problem_code(&problem), "upgrade-incomplete", "{line}: {problem}");
    }
    let page = send(&node, &limited, "GET /api/v1/sessions", "").json();
    assert_eq!(page["unreachable_nodes"], json!([earlier.url("")]));
    assert_eq!(send(&node, &unlimited, &format!("GET {other}"), "").json()["system_version"], 0);

    drop(earlier);
    let status = |path: &str| send(&node, &limited, &format!("GET {path}"), "").status;
    let statuses = eventually("the node notices that the earlier one has left", || {
        Some([status(&own), status(&other)]).filter(|statuses| !statuses.contains(&409))
    });
    assert_eq!(statuses, [200, 404]);
}
