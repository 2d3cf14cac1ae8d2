//! Tests that API keys, tokens and signed links never leak into logs, recordings or responses.

use std::fs;
use std::io::Read;
use std::process::Command;

use rustix::process::Signal;
use serde_json::json;

use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml};
use crate::support::http::client::request;
use crate::support::http::owner::is_relayed;
use crate::support::http::process::Process;
use crate::support::http::systems::poisson;
use crate::support::http::websocket::client::upgrade;

#[test]
#[allow(clippy::disallowed_methods, reason = "the log is read while the server runs")]
fn credentials_never_appear_in_logs_recordings_or_responses() {
    let dir = tempfile::tempdir().unwrap();
    let [access, recording] = ["access.yaml", "record.ndjson"].map(|name| dir.path().join(name));
    let key = ApiKey::new("operator", "grid", "solve, change");
    fs::write(&access, access_yaml(&[&key], UNLIMITED)).unwrap();
    let args = ["--access", access.to_str().unwrap(), "--record", recording.to_str().unwrap()];
    let mut server = Process::start_with_shell_prelude("export WEIR_LOG_LEVEL=trace", &args);

    let mut log = server.stderr();
    let log_reader = std::thread::spawn(move || {
        let mut log_text = String::new();
        log.read_to_string(&mut log_text).map(|_| log_text)
    });

    let mut outputs = vec![];
    let address = server.address;
    let unknown = "weir_nobody-knows-this-one";
    let mut send = |request_line: &str, key: &str, body: &str| {
        let bearer = format!("Bearer {key}");
        let headers = [("authorization", bearer.as_str()), ("content-type", "application/json")];
        let response = request(address, request_line, &headers, body.as_bytes()).text();
        outputs.push(response.clone());
        response
    };

    let opened =
        send("POST /api/v1/sessions", &key.secret, &poisson(4, "cg", json!({ "live": true })));
    let opened: serde_json::Value = serde_json::from_str(&opened).unwrap();
    let path = format!("/api/v1/sessions/{}", opened["session_id"].as_str().unwrap());
    send(&format!("GET {path}"), unknown, "");
    send(&format!("POST {path}/costs?token={unknown}"), &key.secret, "{}");

    let bearer = format!("Bearer {}", key.secret);
    let request_line = format!("POST {path}/link");
    let link = request(address, &request_line, &[("authorization", &bearer)], b"").json();
    let link = link["link"].as_str().unwrap();
    for request_line in [
        format!("GET {path}?link={link}"),
        format!("DELETE {path}?link={link}"),
        format!("GET {path}x?link={link}"),
    ] {
        outputs.push(request(address, &request_line, &[], b"").text());
    }

    let header = format!("authorization: {bearer}\r\n");
    let (_, mut socket) = upgrade(address, "/ws/solver", &header);
    for message in [
        json!({ "type": "authorize", "token": unknown }),
        json!({ "type": "authorize", "token": [unknown] }),
        json!({ "type": "authorise", "token": unknown }),
    ] {
        socket.send_json(&message);
        outputs.push(socket.json().to_string());
    }

    // Also use HTTP/2, whose implementation logs what it receives.
    let url = format!("http://{address}/api/v1/status");
    let curl_args = ["-s", "-m", "10", "--http2-prior-knowledge", "-H", header.trim_end(), &url];
    let response = Command::new("curl").args(curl_args).output().unwrap();
    assert!(response.status.success());

    server.signal(Signal::TERM);
    let log_text = log_reader.join().unwrap().unwrap();
    assert!(server.wait().unwrap().success());
    // The trace events come from the solve, which in relayed mode runs on another node.
    assert!(log_text.contains(if is_relayed() { "DEBUG" } else { "TRACE" }), "{log_text}");

    outputs.extend([log_text, fs::read_to_string(recording).unwrap()]);
    for secret in [&key.secret, unknown, link] {
        for text in &outputs {
            if let Some(offset) = text.find(secret) {
                let start = text[..offset].rfind('\n').map_or(0, |end| end + 1);
                panic!("{secret} leaked in {}", &text[start..(offset + 100).min(text.len())]);
            }
        }
    }
}
