//! Named and persistent sessions on one node: idempotent creation, lifetime and listing.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::names::{
    add, create, delete, first_entry, list_names, persistent, system,
};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::http::systems::{long_running, poisson};
use crate::support::http::websocket::client::Socket;
use crate::support::sweep::sample_or_full;
use crate::support::wait::eventually;

fn status(address: SocketAddr, name: &str) -> Value {
    get(address, &format!("/api/v1/sessions/{name}")).json()
}

fn live() -> Value {
    json!({"live": true})
}

#[test]
fn creating_is_idempotent_and_a_different_request_conflicts() {
    let server = TestServer::start();
    let created = create(server.address, "grid", 5, live());
    assert_eq!((created.status, created.header("location")), (201, Some("/api/v1/sessions/grid")));
    let created = created.json();
    assert_eq!(created["session_id"], "grid");
    assert_eq!(add(server.address, "grid").json()["session_id"], "grid");

    let repeated = create(server.address, "grid", 5, live());
    assert_eq!(repeated.status, 200);
    assert_eq!(repeated.json()["internal_id"], created["internal_id"]);
    for (first, options) in [(6, live()), (5, json!({"live": true, "tolerance": 1e-3}))] {
        let conflict = create(server.address, "grid", first, options).json();
        assert_eq!(
            (problem_code(&conflict), &conflict["status"]),
            ("session-exists".into(), &409.into())
        );
    }
    assert_eq!(first_entry(server.address, "grid"), 6.0);
    assert_eq!(first_entry(server.address, created["internal_id"].as_str().unwrap()), 6.0);
}

#[test]
fn concurrent_creations_produce_one_session() {
    let server = TestServer::start();
    let mut statuses: Vec<u16> = std::thread::scope(|scope| {
        let threads =
            [(); 8].map(|()| scope.spawn(|| create(server.address, "grid", 5, live()).status));
        threads.map(|thread| thread.join().unwrap()).to_vec()
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 200, 200, 200, 200, 200, 200, 201]);
    assert_eq!(list_names(server.address, 10), ["grid"]);
}

#[test]
fn invalid_names_are_rejected_with_the_allowed_form() {
    let server = TestServer::start();
    let internal_id = create(server.address, "a", 0, live()).json()["internal_id"].clone();
    for name in ["", "two words", "..", "a/b", "käse", &"a".repeat(65)] {
        let problem = create(server.address, name, 0, live()).json();
        assert_eq!(problem["status"], 422, "{name}");
        assert!(
            problem["errors"][0]["expected"].as_str().unwrap().contains("1 to 64"),
            "{problem}"
        );
    }
    assert_eq!(create(server.address, internal_id.as_str().unwrap(), 0, live()).status, 422);
    let body = r#"{"matrix": [[1]], "vector": [1]}"#;
    assert_eq!(post_json(server.address, "/api/v1/sessions?session_id=a%20b", body).status, 422);
    for name in ["007", "4DBB51A1-2F0C-4D33-9A3F-0D2F6F2A7A11", &"a".repeat(64)] {
        let path = format!("/api/v1/sessions?session_id={name}");
        assert_eq!(post_json(server.address, &path, body).json()["session_id"], name);
        assert_eq!(first_entry(server.address, name), 1.0);
    }
}

#[test]
fn tenants_have_separate_names_and_a_recreated_name_revives_no_link() {
    let keys = ["north", "south"].map(|tenant| ApiKey::new("ada", tenant, "solve, change"));
    let server = AuthServer::start(&[&keys[0], &keys[1]], UNLIMITED);
    let send =
        |key: &ApiKey, line: &str, body: &str| server.request(line, Some(&key.header()), body);
    for (key, first) in keys.iter().zip([1, 2]) {
        assert_eq!(send(key, "POST /api/v1/sessions", &system("grid", first, live())).status, 201);
    }
    for (key, first) in keys.iter().zip([1.0, 2.0]) {
        assert_eq!(
            send(key, "GET /api/v1/sessions/grid/solution?settled=1", "").json()["x"][0],
            first
        );
        let page = send(key, "GET /api/v1/sessions", "").json();
        assert_eq!(page["sessions"].as_array().unwrap().len(), 1);
    }

    let link = send(&keys[0], "POST /api/v1/sessions/grid/link", "").json()["link"].clone();
    let line = format!("GET /api/v1/sessions/grid?link={}", link.as_str().unwrap());
    assert_eq!(server.request(&line, None, "").status, 200);
    assert_eq!(send(&keys[0], "DELETE /api/v1/sessions/grid", "").status, 204);
    assert_eq!(send(&keys[0], "POST /api/v1/sessions", &system("grid", 1, live())).status, 201);
    assert_eq!(server.request(&line, None, "").status, 404);
    assert_eq!(send(&keys[1], "GET /api/v1/sessions/grid", "").status, 200);
}

#[test]
fn named_live_session_outlives_the_stream_that_created_it() {
    let server = TestServer::start();
    let mut socket = Socket::open(server.address);
    socket.send(&system("grid", 5, live()).replacen('{', r#"{"type":"solve_request","#, 1));
    assert_eq!(socket.next_of_type("subscribed")["session_id"], "grid");
    assert_eq!(socket.next_of_type("solution")["session_id"], "grid");
    socket.send_json(&json!({"type": "unsubscribe", "session_id": "grid"}));
    socket.next_of_type("unsubscribed");
    eventually("the subscriber has left", || {
        (status(server.address, "grid")["subscribers"] == 0).then_some(())
    });
    assert_eq!(add(server.address, "grid").status, 200);

    // A retry of the streaming request subscribes to the same session.
    let retried = post_json(server.address, "/api/v1/solve-stream", &system("grid", 5, live()));
    assert_eq!(retried.header("weir-session-id"), Some("grid"));
    assert!(
        retried
            .frames()
            .any(|frame| frame["x"][0] == 6.0 || frame["x_partial"]["values"][0] == 6.0)
    );
}

#[test]
fn retry_with_an_idempotency_key_header_is_applied_once() {
    let server = TestServer::start();
    create(server.address, "grid", 5, live());
    let send = |key, body: &Value| {
        let headers = [("content-type", "application/json"), ("idempotency-key", key)];
        request(
            server.address,
            "POST /api/v1/sessions/grid/costs",
            &headers,
            body.to_string().as_bytes(),
        )
        .status
    };
    let update = json!({"delta_costs": {"indices": [0], "values": [1]}});
    assert_eq!(["a", "a", "b"].map(|key| send(key, &update)), [200; 3]);
    assert!(send("c", &json!([update])) >= 400);
    assert!(send("", &update) >= 400);
    assert_eq!(first_entry(server.address, "grid"), 7.0);
}

#[test]
fn expired_session_cannot_be_read_and_its_name_is_free() {
    let server =
        TestServer::with_config(|_, node| node.session_idle_timeout = Duration::from_millis(300));
    let first = create(server.address, "grid", 5, json!({"live": true, "linger_ms": 1})).json();
    assert_eq!(first["persistent"], false);
    eventually("it has ended", || {
        (status(server.address, "grid")["end_reason"] == "idle").then_some(())
    });
    for query in ["", "?settled=1", "?indices=0"] {
        let problem = get(server.address, &format!("/api/v1/sessions/grid/solution{query}")).json();
        assert_eq!(problem_code(&problem), "session-ended", "{problem}");
    }
    let problem = post_json(server.address, "/api/v1/verify", r#"{"session_id": "grid"}"#).json();
    assert_eq!(problem_code(&problem), "session-ended", "{problem}");
    let second = create(server.address, "grid", 7, live());
    assert_eq!(second.status, 201);
    assert_ne!(second.json()["internal_id"], first["internal_id"]);
}

#[test]
fn unused_session_that_is_still_solving_gets_as_long_as_a_one_time_solve() {
    let server = TestServer::with_config(|_, node| {
        node.session_idle_timeout = Duration::from_millis(50);
        node.max_session_duration = Duration::from_millis(500);
    });
    let created = post_json(server.address, "/api/v1/sessions?live=true", &long_running(60)).json();
    let ended = eventually("it has ended", || {
        let status = status(server.address, created["session_id"].as_str().unwrap());
        (status["state"] == "ended").then_some(status)
    });
    assert_eq!((&ended["end_reason"], &ended["settled"]), (&json!("idle"), &json!(false)));
    assert!(ended["elapsed_ms"].as_f64().unwrap() >= 500.0, "{ended}");
}

#[test]
fn named_session_outlives_a_failed_solve() {
    let server = TestServer::start();
    let options = json!({"live": true, "session_id": "grid", "max_iterations": 1});
    post_json(server.address, "/api/v1/sessions", &poisson(8, "jacobi", options));
    let stuck = eventually("the solve has failed", || {
        Some(status(server.address, "grid"))
            .filter(|status| status["unsolvable_reason"].is_string())
    });
    assert_eq!(stuck["end_reason"], Value::Null);
    assert_eq!(add(server.address, "grid").status, 200);
}

#[test]
fn list_has_every_session_once_in_order_with_its_last_activity() {
    let server = TestServer::start();
    let mut names: Vec<String> = (0..7).map(|index| format!("s{}", 3 * index % 7)).collect();
    for name in names.iter() {
        assert_eq!(create(server.address, name, 0, live()).status, 201);
    }

    names.sort();
    for limit in [1, 3, 7, 100] {
        assert_eq!(list_names(server.address, limit), names);
    }

    let last_activity = || {
        let page = get(server.address, "/api/v1/sessions?limit=1").json();
        page["sessions"][0]["last_activity"].as_str().unwrap().to_owned()
    };
    let before = last_activity();
    assert_eq!(last_activity(), before, "listing is not an activity");
    eventually("an update is an activity", || {
        assert_eq!(add(server.address, "s0").status, 200);
        (last_activity() > before).then_some(())
    });

    for query in ["limit=0", "limit=1001", "after=s1", "page=2"] {
        assert_eq!(
            get(server.address, &format!("/api/v1/sessions?{query}")).status,
            400,
            "{query}"
        );
    }
}

#[test]
fn persistent_session_outlives_all_limits_and_restarts_until_it_is_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--store", folder.path().to_str().unwrap(), "--durability", "sync"];
    let limits = "--max-session-duration 300ms --max-idle 200ms --evictable-after 100ms";
    let flags: Vec<&str> = flags.into_iter().chain(limits.split(' ')).collect();
    let mut server = Process::start(&flags);
    let created = create(server.address, "grid", 5, persistent()).json();
    assert_eq!(add(server.address, "grid").status, 200);
    let evicted = eventually("the idle session is evicted", || {
        Some(status(server.address, "grid")).filter(|status| status["state"] == "evicted")
    });
    server.kill();

    let mut server = Process::start(&flags);
    assert_eq!(status(server.address, "grid")["last_activity"], evicted["last_activity"]);
    assert_eq!(
        create(server.address, "grid", 5, persistent()).json()["internal_id"],
        created["internal_id"]
    );
    assert_eq!(add(server.address, "grid").status, 200);
    server.kill();

    // A server without room for the session still knows its name.
    let mut server = Process::start(&[&flags[..], &["--max-memory", "1KiB"]].concat());
    assert_eq!(list_names(server.address, 10), ["grid"]);
    assert_eq!(create(server.address, "grid", 9, persistent()).status, 409);
    server.kill();

    let mut server = Process::start(&flags);
    assert_eq!(first_entry(server.address, "grid"), 7.0);
    assert_eq!(delete(server.address, "grid"), 204);
    server.kill();
    let server = Process::start(&flags);
    assert_eq!((delete(server.address, "grid"), list_names(server.address, 10).len()), (404, 0));
}

#[test]
fn deletion_is_durable_whatever_the_durability() {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--store", folder.path().to_str().unwrap(), "--durability", "interval"];
    let mut server = Process::start(&flags);
    assert_eq!(create(server.address, "grid", 5, persistent()).status, 201);
    assert_eq!(delete(server.address, "grid"), 204);
    server.kill();
    assert!(list_names(Process::start(&flags).address, 10).is_empty());
}

#[test]
fn stored_limit_is_reported_and_a_deletion_makes_room() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().to_str().unwrap();
    let server = Process::start(&["--store", store, "--max-stored", "512KiB"]);
    let unnamed = r#"{"persistent": true, "matrix": [[1]], "vector": [1]}"#;
    let first = post_json(server.address, "/api/v1/sessions", unnamed).json();
    assert_eq!(create(server.address, "a", 0, live()).status, 201);

    let problem = create(server.address, "b", 0, live()).json();
    assert_eq!(problem_code(&problem), "stored-limit-reached");
    assert_eq!(list_names(server.address, 10).len(), 2);
    let health = get(server.owner_address(), "/api/v1/health").json();
    assert_eq!([&health["node"]["stored_mb"], &health["node"]["stored_limit_mb"]], [0.524288; 2]);

    assert_eq!(create(server.address, "a", 0, live()).status, 200);
    assert_eq!(create(server.address, "once", 0, json!({})).status, 201);
    assert_eq!(delete(server.address, first["session_id"].as_str().unwrap()), 204);
    assert_eq!(create(server.address, "b", 0, live()).status, 201);
}

#[test]
fn persistent_session_needs_no_store_and_has_no_time_budget() {
    let server = Process::start(&["--store", "none"]);
    assert_eq!(create(server.address, "a", 0, persistent()).status, 201);
    let conflicting = json!({"persistent": true, "time_budget_ms": 1000});
    assert_eq!(create(server.address, "b", 0, conflicting).status, 422);
}

#[test]
fn creation_that_races_with_a_deletion_never_responds_with_404() {
    let server = TestServer::start();
    std::thread::scope(|scope| {
        let creator = scope.spawn(|| {
            for _ in 0..sample_or_full(60, 300) {
                let status = create(server.address, "grid", 0, live()).status;
                assert!([200, 201, 409].contains(&status), "{status}");
            }
        });
        while !creator.is_finished() {
            delete(server.address, "grid");
        }
    });
}

#[test]
fn deleting_a_live_session_sends_no_final_signal() {
    let server = TestServer::start();
    create(server.address, "grid", 0, live());
    assert_eq!(first_entry(server.address, "grid"), 0.0);
    let mut frames = get(server.address, "/api/v1/sessions/grid/stream").frames();
    frames.next();
    assert_eq!(delete(server.address, "grid"), 204);
    assert!(
        frames.all(|frame| frame["type"] != "convergence_signal" || frame["converged"] == true)
    );
}
