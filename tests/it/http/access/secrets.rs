//! No key, token or link stands in a log, a recording or an answer.

use std::fs;
use std::io::Read;
use std::process::Command;

use serde_json::json;

use crate::http::access::{Key, UNLIMITED, text_of};
use crate::http::client::request;
use crate::http::process::Process;
use crate::http::systems::poisson;
use crate::http::websocket::client::upgrade;

#[test]
#[allow(clippy::disallowed_methods, reason = "the log is read while the server runs")]
fn what_callers_show_is_written_down_nowhere() {
    let folder = tempfile::tempdir().unwrap();
    let [access, recording] = ["access.yaml", "record.ndjson"].map(|name| folder.path().join(name));
    let key = Key::new("anna", "grid", "solve, change");
    fs::write(&access, text_of(&[&key], UNLIMITED)).unwrap();
    let arguments = ["--access", access.to_str().unwrap(), "--record", recording.to_str().unwrap()];
    let mut server = Process::start_after("export WEIR_LOG=trace", &arguments);
    let mut log = server.stderr();
    let logged = std::thread::spawn(move || {
        let mut said = String::new();
        log.read_to_string(&mut said).map(|_| said)
    });
    let (mut seen, address) = (vec![], server.address);
    let unknown = "weir_nobody-knows-this-one";
    let mut ask = |line: &str, key: &str, body: &str| {
        let bearer = format!("Bearer {key}");
        let headers = [("authorization", bearer.as_str()), ("content-type", "application/json")];
        let answer = request(address, line, &headers, body.as_bytes()).text();
        seen.push(answer.clone());
        answer
    };
    let opened = ask("POST /api/v1/sessions", &key.key, &poisson(4, "cg", json!({ "live": true })));
    let opened: serde_json::Value = serde_json::from_str(&opened).unwrap();
    let path = format!("/api/v1/sessions/{}", opened["session_id"].as_str().unwrap());
    ask(&format!("GET {path}"), unknown, "");
    ask(&format!("POST {path}/costs?token={unknown}"), &key.key, "{}");
    let bearer = format!("Bearer {}", key.key);
    let line = format!("POST {path}/link");
    let link = request(address, &line, &[("authorization", &bearer)], b"").json();
    let link = link["link"].as_str().unwrap();
    for line in [
        format!("GET {path}?link={link}"),
        format!("DELETE {path}?link={link}"),
        format!("GET {path}x?link={link}"),
    ] {
        seen.push(request(address, &line, &[], b"").text());
    }
    let header = format!("authorization: {bearer}\r\n");
    let (_, mut socket) = upgrade(address, "/ws/solver", &header);
    for message in [
        json!({ "type": "authorize", "token": unknown }),
        json!({ "type": "authorize", "token": [unknown] }),
        json!({ "type": "authorise", "token": unknown }),
    ] {
        socket.send_json(&message);
        seen.push(socket.json().to_string());
    }
    // Over HTTP/2, which logs what it takes.
    let url = format!("http://{address}/api/v1/status");
    let asked = ["-s", "-m", "10", "--http2-prior-knowledge", "-H", header.trim_end(), &url];
    let answer = Command::new("curl").args(asked).output().unwrap();
    assert!(answer.status.success());
    server.signal("-TERM");
    let said = logged.join().unwrap().unwrap();
    assert!(server.wait().unwrap().success());
    assert!(said.contains("TRACE"), "{said}");
    seen.extend([said, fs::read_to_string(recording).unwrap()]);
    for secret in [&key.key, unknown, link] {
        for text in &seen {
            if let Some(at) = text.find(secret) {
                let start = text[..at].rfind('\n').map_or(0, |end| end + 1);
                panic!("{secret} stands in {}", &text[start..(at + 100).min(text.len())]);
            }
        }
    }
}
