//! Tests that inputs keep their definitions, values, timestamps and votes.

use serde_json::{Value, json};

use crate::support::http::backup::{import, read};
use crate::support::http::client::post_json;
use crate::support::http::inputs::{assert_history, open_with_history, plant};
use crate::support::http::networks::Session;
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::wait::eventually;

#[test]
fn inputs_survive_crashes() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--store", dir.path().to_str().unwrap()];
    let mut server = Process::start(&flags);
    let (mut session, inputs) = open_with_history(server.address);

    // The first restore replays the log, and the second reads the checkpoint that the first wrote.
    for _ in 0..2 {
        server.kill();
        server = Process::start(&flags);
        session.0 = server.address;
        assert_eq!(session.inputs(""), inputs);
    }
    assert_history(&session, &inputs);
}

#[test]
fn inputs_survive_an_eviction() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().to_str().unwrap();
    let server =
        Process::start(&["--store", store, "--max-sessions", "1", "--evictable-after", "100ms"]);
    let (session, inputs) = open_with_history(server.address);

    // There is room for one session, so another can be opened only after the eviction.
    let other = plant(json!({})).to_string();
    eventually("the session is evicted", || {
        (post_json(server.address, "/api/v1/sessions", &other).status == 201).then_some(())
    });
    eventually("the session is restored", || {
        Some(session.get("/inputs")["inputs"].take()).filter(Value::is_array)
    });
    assert_history(&session, &inputs);
}

#[test]
fn inputs_survive_an_export_and_an_import() {
    let [source, target] = [(); 2].map(|()| TestServer::start());
    let (session, inputs) = open_with_history(source.address);

    let export = read(source.address, "/plant/export").bytes();
    assert_eq!(import(target.address, "", &export).status, 201);
    assert_history(&Session(target.address, session.1), &inputs);
}
