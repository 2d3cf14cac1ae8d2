//! Cancelled and invalid calls, on the wire.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::http::client::get;
use crate::support::http::mcp::{JsonLines, SOLVE, WEIR, small_system};
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;
use crate::support::wait::eventually;

/// The JSON-RPC error code for invalid JSON.
const PARSE_ERROR: i32 = -32700;

pub(super) fn call(id: u64, name: &str, arguments: Value) -> Value {
    let params = json!({ "name": name, "arguments": arguments, "_meta": { "progressToken": id } });
    json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params })
}

/// Returns a call whose solve takes hours.
fn endless_call(id: u64) -> Value {
    let options = json!({
        "tolerance": 1e-12,
        "max_iterations": 10_000_000_000u64,
        "damping": 1e-5,
        "auto_correction": false,
    });
    call(id, SOLVE, serde_json::from_str(&poisson(8, "jacobi", options)).unwrap())
}

fn cancel(id: u64) -> Value {
    json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": id } })
}

/// A client of `weir mcp` that checks every line of output.
pub(super) struct Wire {
    pub lines: JsonLines,
    unanswered: BTreeSet<u64>,
}

impl Wire {
    fn start() -> Self {
        Self::start_with(|command| command)
    }

    pub(crate) fn start_with(configure: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        let mut wire = Self {
            lines: JsonLines::spawn(configure(Command::new(WEIR).arg("mcp"))),
            unanswered: BTreeSet::new(),
        };
        let params = json!({
            "protocolVersion": "2025-11-25",
            "capabilities": {},
            "clientInfo": { "name": "t", "version": "1" },
        });
        wire.request(
            json!({ "jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params }),
        );
        wire.lines.send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
        wire
    }

    fn send(&mut self, request: Value) {
        self.unanswered.insert(request["id"].as_u64().unwrap());
        self.lines.send(request);
    }

    pub(crate) fn request(&mut self, request: Value) -> Value {
        let id = request["id"].clone();
        self.send(request);
        self.receive_until(|message| message["id"] == id)
    }

    fn receive_until(&mut self, is_awaited: impl Fn(&Value) -> bool) -> Value {
        loop {
            let message = self.lines.receive().expect("the server is running");
            // A message is exactly one of a result, an error and a notification.
            let kinds = ["result", "error", "method"]
                .iter()
                .filter(|field| message.get(field).is_some())
                .count();
            assert!(message["jsonrpc"] == "2.0" && kinds == 1, "{message}");
            if let Some(id) = message["id"].as_u64() {
                assert!(self.unanswered.remove(&id), "unexpected response {message}");
            }
            if is_awaited(&message) {
                return message;
            }
        }
    }
}

#[test]
fn a_thousand_calls_are_answered_or_cancelled_and_leave_no_solve_running() {
    let mut wire = Wire::start();
    wire.request(call(0, SOLVE, small_system(json!({ "session_id": "s" }))));

    let add = json!({ "session_id": "s", "delta_costs": { "indices": [0], "values": [1] } });
    for id in 1..=1_000 {
        match id % 10 {
            // One solve is cancelled after it has reported progress, and another at once.
            0 => {
                wire.lines.send(endless_call(id));
                wire.receive_until(|message| message["params"]["progressToken"] == id);
                wire.lines.send(cancel(id));
            }
            5 => {
                wire.lines.send(endless_call(id));
                wire.lines.send(cancel(id));
            }
            1 | 6 => wire.send(call(id, "update_session", add.clone())),
            2 => wire.send(call(id, SOLVE, json!({ "matrix": [[0]], "vector": [1] }))),
            3 => wire.send(call(id, "no_such_tool", json!({}))),
            4 => wire.send(call(id, "read_entries", json!({ "session_id": 7 }))),
            7 => wire.send(call(id, "solver_verification", json!({ "session_id": "s" }))),
            8 => wire.send(call(id, SOLVE, json!("not an object"))),
            _ => {
                let garbage = ["", "not JSON", "{}", "[1"];
                wire.lines.send(garbage[id as usize / 10 % garbage.len()]);
                wire.send(call(id, "read_entries", json!({ "session_id": "s" })));
            }
        }
    }

    while !wire.unanswered.is_empty() {
        wire.receive_until(|_| true);
    }
    let expected =
        json!([{ "session_id": "s", "state": "live", "unknowns": 2, "system_version": 200 }]);
    eventually("only the first session is left", || {
        let listing = wire.request(call(0, "list_sessions", json!({})));
        (listing["result"]["structuredContent"]["sessions"] == expected).then_some(())
    });
}

#[test]
fn request_that_cannot_be_represented_is_answered() {
    let mut wire = Wire::start();
    let overflow = "1e999";
    let lone_surrogate = r#""\ud800""#;
    let deep_nesting = "[".repeat(200) + &"]".repeat(200);
    for (id, value) in (1..).zip([overflow, lone_surrogate, deep_nesting.as_str()]) {
        wire.unanswered.insert(id);
        let request = call(id, SOLVE, json!({ "vector": "VALUE" })).to_string();
        wire.lines.send(request.replace(r#""VALUE""#, value));
        assert_eq!(wire.receive_until(|message| message["id"] == id)["error"]["code"], PARSE_ERROR);
    }
}

#[test]
fn closing_the_input_ends_the_process_during_a_solve() {
    let mut wire = Wire::start();
    wire.send(endless_call(1));
    wire.receive_until(|message| message["method"] == "notifications/progress");
    wire.lines.input = None;
    while wire.lines.receive().is_some() {}
    assert!(wire.lines.process.wait().unwrap().success());
}

#[test]
fn closing_the_http_request_cancels_its_solve() {
    let server = TestServer::start();
    let session_count =
        || get(server.address, "/api/v1/sessions").json()["sessions"].as_array().unwrap().len();
    for wants_progress in [true, false] {
        let mut socket = TcpStream::connect(server.address).unwrap();
        let mut call = endless_call(1);
        if !wants_progress {
            call["params"]["_meta"] = json!({});
        }
        let body = call.to_string();
        let accept = "accept: application/json, text/event-stream";
        let head = format!(
            "POST /mcp HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n{accept}"
        );
        write!(socket, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();

        let mut lines = BufReader::new(socket).lines();
        if wants_progress {
            assert!(lines.any(|line| line.unwrap().contains("relative residual")));
        }
        eventually("the solve has started", || (session_count() == 1).then_some(()));
        drop(lines);
        eventually("the solve is cancelled", || (session_count() == 0).then_some(()));
    }
}
