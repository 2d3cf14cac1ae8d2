//! Tests an NDJSON update stream from curl.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::http::costs::{Oracle, costs_path, dominant_system, line, open};
use crate::support::http::server::TestServer;

#[test]
fn ten_thousand_lines_from_curl_are_acknowledged_in_order() {
    let server = TestServer::start();
    let system = dominant_system(50);
    let mut oracle = Oracle::new(&system);
    let session = open(&server, &system);

    let mut curl = Command::new("curl")
        .args(["--silent", "--show-error", "--no-buffer", "-T", ".", "-X", "POST"])
        .args(["-H", "content-type: application/x-ndjson", &server.url(&costs_path(&session))])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("cannot run curl; check that it is installed");
    let mut stdin = curl.stdin.take().unwrap();
    let mut acks = BufReader::new(curl.stdout.take().unwrap()).lines();

    // The first line is acknowledged while the request is still open: with `-T .`, curl reads the
    // response while it waits for input.
    stdin.write_all(line(0, 1.0, 1).as_bytes()).unwrap();
    stdin.flush().unwrap();
    let first: Value = serde_json::from_str(&acks.next().unwrap().unwrap()).unwrap();
    assert_eq!((&first["line"], &first["status"]), (&json!(1), &json!("accepted")));
    oracle.b[0] += 1.0;

    let mut rest = String::new();
    for number in 2..=10_000u64 {
        let row = number as usize % 50;
        rest += &line(row, 0.001, number);
        oracle.b[row] += 0.001;
    }
    #[allow(
        clippy::disallowed_methods,
        reason = "curl's output is read while its input is written"
    )]
    let writer = std::thread::spawn(move || stdin.write_all(rest.as_bytes()).unwrap());
    let acks: Vec<Value> = acks.map(|ack| serde_json::from_str(&ack.unwrap()).unwrap()).collect();
    writer.join().unwrap();
    assert!(curl.wait().unwrap().success());

    assert_eq!(acks.len(), 10_000);
    for (ack, number) in acks.iter().zip(2..=10_000u64) {
        assert_eq!(ack["line"], number, "{ack}");
        assert_eq!(ack["sequence"], number, "{ack}");
        assert_eq!(ack["status"], "accepted", "{ack}");
        assert_eq!(ack["system_version"], number, "{ack}");
    }
    let end = json!({"type": "end", "accepted": 10_000, "duplicates": 0, "rejected": 0});
    assert_eq!(acks.last().unwrap(), &end);
    oracle.check(&server, &session, 10_000);
}
