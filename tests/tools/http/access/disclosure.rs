//! Tests that responses reveal no more than the caller's credential allows.

use crate::support::http::access::problem_code;
use crate::support::http::client::{get, request};
use crate::support::http::process::Process;
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;

#[test]
fn link_holder_sees_no_node_addresses() {
    const KEY: &str = "weir_key-of-the-operator";
    let redis = Redis::start();
    let prelude = format!("export WEIR_KEY={KEY}");
    let node = Process::start_with_shell_prelude(&prelude, &["--store", &redis.address()]);
    let header = format!("Bearer {KEY}");
    let headers = [("authorization", header.as_str()), ("content-type", "application/json")];
    let opened = request(node.address, "POST /api/v1/sessions", &headers, IDENTITY.as_bytes());
    let session = format!("/api/v1/sessions/{}", opened.json()["session_id"].as_str().unwrap());
    let with_key = |line: &str| request(node.address, line, &headers[..1], b"");
    let link = with_key(&format!("POST {session}/link")).json();
    let with_link =
        |path: &str| get(node.address, &format!("{path}?link={}", link["link"].as_str().unwrap()));
    let address = node.address.to_string();
    for path in ["/api/v1/swarm", &session] {
        assert!(with_key(&format!("GET {path}")).text().contains(&address), "{path}");
        assert!(!with_link(path).text().contains(&address), "{path}");
    }
    assert_eq!(with_link(&session).status, 200);
    assert_eq!(problem_code(&with_link("/api/v1/swarm").json()), "insufficient-permissions");
}
