//! No update from a feed is lost silently for lack of memory.

use std::net::SocketAddr;
use std::ops::Range;

use serde_json::{Value, json};

use super::{assert_close, identity, increment, report_until_rejected, solution, start};
use crate::support::http::access::problem_code;
use crate::support::http::backup::import;
use crate::support::http::client::{get, post_json, request};
use crate::support::http::feeds::COSTS;
use crate::support::http::networks::Session;

const ORDER: usize = 400;

fn open_follower(server: SocketAddr) -> Session {
    let mut system = identity("follower", ORDER);
    system["options"]["feeds"] = json!(["lines"]);
    let session = Session::open(server, &system);
    solution(&session);
    session
}

/// Returns an increment that also fills `rows` of `A` to the left of the diagonal.
fn fill(rows: Range<usize>) -> Value {
    let positions = rows.flat_map(|row| (0..row).map(move |col| (row, col)));
    let (rows, cols): (Vec<_>, Vec<_>) = positions.unzip();
    let mut update = increment();
    update["delta_matrix"] =
        json!({ "values": vec![1e-6; rows.len()], "rows": rows, "cols": cols });
    update
}

fn publish(server: SocketAddr, updates: impl IntoIterator<Item = Value>) {
    for mut update in updates {
        update["feed"] = json!("lines");
        let response = post_json(server, COSTS, &update.to_string());
        assert!(response.status == 200, "{}", response.text());
    }
}

#[test]
fn feed_waits_for_memory_that_another_session_holds() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path(), "--max-memory 3MB --evictable-after 1h");
    let follower = open_follower(server.address);
    let other = Session::open(server.address, &identity("other", 500));
    report_until_rejected(&other, 0..500);

    let mut frames = get(server.address, &format!("{}/stream", follower.1)).frames();
    publish(server.address, [increment(), fill(380..400), increment()]);
    let error = frames.find(|frame| frame["type"] == "error").unwrap();
    assert_eq!(error["problem"]["type"], "/problems/insufficient-memory");
    assert_eq!(follower.get("")["nonzeros"], ORDER);
    assert_eq!(follower.get("/system")["vector"][0], 2.0, "the third update waits for the second");

    // A backup has the updates that wait.
    let export = get(server.address, &format!("{}/export", follower.1)).bytes();
    let target = start(&dir.path().join("target"), "");
    assert_eq!(import(target.address, "", &export).status, 201);
    assert_close(solution(&Session(target.address, follower.1.clone()))[0], 4);

    assert_eq!(request(server.address, &format!("DELETE {}", other.1), &[], b"").status, 204);
    assert_close(solution(&follower)[0], 4);
    let status = follower.get("");
    assert_eq!(status["nonzeros"], ORDER + (380..400).sum::<usize>());
    assert_ne!(status["missed_feed_updates"], true);
}

#[test]
fn feed_update_that_can_never_fit_is_skipped_and_fails_the_reads() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path(), "--max-memory 500kB");
    let follower = open_follower(server.address);
    publish(server.address, [fill(370..400), increment()]);

    let entries = json!({ "session_id": "follower", "entries": [0] }).to_string();
    let cases = json!({ "cases": [increment()] }).to_string();
    let verify = json!({ "session_id": "follower" }).to_string();
    for response in [
        get(server.address, &format!("{}/solution", follower.1)),
        get(server.address, &format!("{}/outputs", follower.1)),
        post_json(server.address, "/api/v1/entries", &entries),
        post_json(server.address, &format!("{}/what-if", follower.1), &cases),
        post_json(server.address, "/api/v1/verify", &verify),
    ] {
        let problem = response.json();
        assert_eq!(problem_code(&problem), "feed-gap");
        assert!(problem["detail"].as_str().unwrap().contains("feed `lines`"), "{problem}");
    }

    let state = follower.get("/solution?settled=0&wait_ms=10000");
    assert_close(state["x"][0].as_f64().unwrap(), 2);
    assert_eq!(state["missed_feed_updates"], true);
}
