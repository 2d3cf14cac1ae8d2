//! Tests of the WebSocket API with real clients: websocat and a browser.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::http::browser::run_in_browser;
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;
use crate::support::http::websocket::{live_session, solve_request};

#[test]
fn browser_solves_updates_and_verifies_over_websocket() {
    let report = run_in_browser(&TestServer::start(), "websocket.mjs");
    assert_eq!(report["x"], serde_json::json!([2, 2, 2]), "{report}");
    assert_eq!(report["version"], 1, "{report}");
    assert_eq!(report["verified"], true, "{report}");
    assert_eq!(report["close"]["code"], 1000, "{report}");
    assert_eq!(report["close"]["wasClean"], true, "{report}");
    assert_eq!(report["binary_close"]["code"], 1003, "{report}");
}

mod heavy {
    use super::*;

    /// Runs websocat with `input` on its standard input, and returns the messages that it prints.
    fn websocat(server: &TestServer, args: &[&str], path: &str, input: &str) -> Vec<Value> {
        let mut child = Command::new("websocat")
            .args(args)
            .arg(format!("ws://{}{path}", server.address))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot run websocat; `.ci/run heavy` installs it");
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success());
        let text = String::from_utf8(output.stdout).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn websocat_subscribes_with_multiline_json() {
        let server = TestServer::start();
        let session = live_session(&server);
        let input = format!("{{\n\"type\": \"subscribe\",\n\"session_id\": \"{session}\"\n}}\n");
        let messages = websocat(&server, &[], "/ws/solver", &input);
        assert_eq!(messages[0]["type"], "subscribed");
        assert_eq!(messages[1]["type"], "session_opened");
        assert!(messages.len() > 2);
        assert!(messages.iter().all(|frame| frame["session_id"] == *session));
    }

    #[test]
    fn websocat_streams_a_solve() {
        let server = TestServer::start();
        let request = solve_request(&poisson(8, "cg", serde_json::json!({})), Value::Null);
        // Keep websocat running after the end of its input, until it has received five messages.
        let stay_open_args = ["--no-close", "--max-messages-rev", "5"];
        let messages =
            websocat(&server, &stay_open_args, "/api/v1/solve-stream", &format!("{request}\n"));
        let kinds: Vec<&str> =
            messages.iter().map(|frame| frame["type"].as_str().unwrap()).collect();
        assert_eq!(kinds[..2], ["subscribed", "session_opened"], "{kinds:?}");
        assert!(kinds.contains(&"iteration_update"), "{kinds:?}");
    }
}
