//! Tests that a name which had to sign its reports still has to after a restore.

use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_protocol::storage::backup::{EXPORT_MEDIA_TYPE, from_export};

use super::import_forged;
use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml, problem_code};
use crate::support::http::backup::{create, import, read, session_count};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::reports::{
    Session, agent, join, report, sign, with_field, write_agent_list,
};
use crate::support::http::server::TestServer;
use crate::support::http::systems::IDENTITY;

/// Exports the session `meters`. `north` has signed a report, `south` has only joined with a key,
/// `west` has no key, and `other` has a key but is no member.
fn export() -> Vec<u8> {
    let source = TestServer::start();
    let id = create(source.address, "?session_id=meters&live=true", IDENTITY);
    let session = Session { server: source.address, id: id.into() };
    join(source.address, "north", 1);
    join(source.address, "other", 3);
    let joining = with_field(agent("south", 2), "session_id", "meters");
    post_json(source.address, "/api/v1/swarm/join", &joining.to_string());
    session.assert_accepted(&sign(&session, report("north", 1, 4.0), 1));
    session.assert_accepted(&report("west", 1, 4.0));
    read(source.address, "/meters/export").bytes()
}

fn registered(server: SocketAddr) -> Value {
    get(server, "/api/v1/swarm/agents").json()["agents"].take()
}

#[test]
fn restored_session_requires_the_signatures_that_it_required() {
    let store = tempfile::tempdir().unwrap();
    let flags = ["--store", store.path().to_str().unwrap()];
    let mut target = Process::start(&flags);
    let id = import(target.address, "", &export()).json()["internal_id"].take();
    target.kill();

    let target = Process::start(&flags);
    let session = Session { server: target.address, id };
    assert_eq!(registered(target.address), json!([agent("north", 1), agent("south", 2)]));
    for (name, secret) in [("north", 1), ("south", 2)] {
        assert_eq!(problem_code(&session.send(&report(name, 2, 9.0))), "invalid-signature");
        session.assert_accepted(&sign(&session, report(name, 2, 9.0), secret));
    }
    session.assert_accepted(&report("west", 2, 9.0));
}

#[test]
fn existing_key_and_static_list_take_precedence() {
    let export = export();
    let target = TestServer::start();
    join(target.address, "north", 7);
    assert_eq!(import(target.address, "", &export).status, 201);
    assert_eq!(registered(target.address), json!([agent("north", 7), agent("south", 2)]));

    let dir = tempfile::tempdir().unwrap();
    let list = write_agent_list(dir.path(), json!([agent("east", 1)]));
    let target = Process::start(&["--store", "none", "--agents", &list]);
    assert_eq!(import(target.address, "", &export).status, 201);
    assert_eq!(registered(target.address), json!([agent("east", 1)]));
}

#[test]
fn rejected_import_registers_nothing() {
    let export = export();
    let target = TestServer::start();
    create(target.address, "?session_id=meters&live=true", IDENTITY);
    assert_eq!(problem_code(&import(target.address, "", &export).json()), "session-exists");
    assert_eq!(registered(target.address), json!([]));

    // Another name has the key of `south`.
    let target = TestServer::start();
    join(target.address, "east", 2);
    assert_eq!(problem_code(&import(target.address, "", &export).json()), "agent-conflict");
    assert_eq!(registered(target.address), json!([agent("east", 2)]));
    assert_eq!(session_count(target.address), 0);
}

#[test]
fn new_keys_require_the_change_permission() {
    let dir = tempfile::tempdir().unwrap();
    let access = dir.path().join("access.yaml");
    let solver = ApiKey::new("solver", "default", "solve");
    let editor = ApiKey::new("editor", "default", "solve, change");
    std::fs::write(&access, access_yaml(&[&solver, &editor], UNLIMITED)).unwrap();
    let target = Process::start(&["--store", "none", "--access", access.to_str().unwrap()]);
    let export = export();
    let import_as = |key: &ApiKey| {
        let headers = [("content-type", EXPORT_MEDIA_TYPE), ("authorization", &key.header())];
        request(target.address, "POST /api/v1/import", &headers, &export)
    };

    assert_eq!(import_as(&solver).json()["required_permission"], "change");
    assert_eq!(import_as(&editor).status, 201);
}

#[test]
fn invalid_keys_are_rejected() {
    let session: Value = serde_json::from_slice(from_export(&export()).unwrap()).unwrap();
    let target = TestServer::start();
    for (pointer, value) in [
        ("/agent_keys/1/name", json!("stranger")),
        ("/agent_keys/1/name", json!("north")),
        ("/agent_keys/1/public_key", session["agent_keys"][0]["public_key"].clone()),
        ("/agent_keys/1/public_key", json!("0".repeat(64))),
    ] {
        let mut forged = session.clone();
        *forged.pointer_mut(pointer).unwrap() = value;
        assert_eq!(import_forged(target.address, &forged.to_string()).status, 400, "{pointer}");
    }
    assert_eq!(registered(target.address), json!([]));
}
