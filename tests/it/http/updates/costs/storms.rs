//! Tests NDJSON update streams: high volume, slow readers and client disconnects.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::http::client::{Response, get, request};
use crate::support::http::costs::{Oracle, costs_path, dominant_system, line, open};
use crate::support::http::server::TestServer;

const NDJSON_HEADERS: [(&str, &str); 1] = [("content-type", "application/x-ndjson")];

/// Selects the OpenAPI operation that validates responses to [`start_chunked_request`], for any
/// session.
const POST_COSTS: &str = "POST /api/v1/swarm/costs";

/// Sends the headers of a chunked NDJSON request. The caller writes the body to the returned
/// socket.
fn start_chunked_request(server: &TestServer, path: &str) -> TcpStream {
    let mut socket = TcpStream::connect(server.address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: {}\r\ncontent-type: application/x-ndjson\r\n\
         transfer-encoding: chunked\r\n\r\n",
        server.address
    );
    socket.write_all(head.as_bytes()).unwrap();
    socket
}

fn chunk(text: &str) -> String {
    format!("{:x}\r\n{text}\r\n", text.len())
}

#[test]
fn rejected_lines_do_not_affect_other_lines() {
    let server = TestServer::start();
    let system = dominant_system(20);
    let mut oracle = Oracle::new(&system);
    let session = open(&server, &system);

    let current = oracle.dense[1][1];
    let stale = json!({
        "matrix_updates": [{"row": 1, "col": 1, "old_value": current + 1.0, "new_value": 1}],
    });
    let body =
        [&line(3, 1.0, 1), &format!("{stale}\nnot json\n"), &line(3, 1.0, 1), &line(4, 2.0, 2)];
    let body = body.map(String::as_str).concat();
    let send = |query: &str| -> Vec<Value> {
        let post = format!("POST {}{query}", costs_path(&session));
        request(server.address, &post, &NDJSON_HEADERS, body.as_bytes()).frames().collect()
    };

    let acks = send("");
    let statuses: Vec<&str> = acks.iter().filter_map(|ack| ack["status"].as_str()).collect();
    assert_eq!(statuses, ["accepted", "rejected", "rejected", "duplicate", "accepted"]);
    assert_eq!(acks[1]["problem"]["errors"][0]["current"], current);
    oracle.b[3] += 1.0;
    oracle.b[4] += 2.0;
    oracle.check(&server, &session, 2);

    // With `acknowledge=rejected`, the response contains only the rejections and the totals.
    let acks = send("?acknowledge=rejected");
    let lines: Vec<u64> = acks.iter().filter_map(|ack| ack["line"].as_u64()).collect();
    assert_eq!(lines, [2, 3]);
    let end = json!({"type": "end", "accepted": 0, "duplicates": 3, "rejected": 2});
    assert_eq!(acks.last().unwrap(), &end);
    oracle.check(&server, &session, 2);
}

#[test]
fn lines_are_routed_to_their_sessions() {
    let server = TestServer::start();
    let system = dominant_system(20);
    let mut oracles = [Oracle::new(&system), Oracle::new(&system)];
    let sessions = [open(&server, &system), open(&server, &system)];

    let mut body = String::new();
    for number in 0..200usize {
        let session_index = number % 2;
        let row = number % 20;
        let update = json!({
            "session_id": sessions[session_index],
            "delta_costs": {"indices": [row], "values": [number]},
        });
        body += &format!("{update}\n");
        oracles[session_index].b[row] += number as f64;
    }

    let acks: Vec<Value> =
        request(server.address, "POST /api/v1/swarm/costs", &NDJSON_HEADERS, body.as_bytes())
            .frames()
            .collect();

    for (number, ack) in acks[..200].iter().enumerate() {
        assert_eq!(ack["session_id"], sessions[number % 2], "{ack}");
        assert_eq!(ack["system_version"], number / 2 + 1, "{ack}");
    }
    for (oracle, session) in oracles.iter().zip(&sessions) {
        oracle.check(&server, session, 100);
    }
}

#[test]
fn sender_that_does_not_read_gets_backpressure_and_loses_nothing() {
    let server = TestServer::start();
    let session = open(&server, &dominant_system(20));
    let mut socket = start_chunked_request(&server, &costs_path(&session));

    // Long IDs make the acknowledgements long, so the response buffers fill up sooner.
    let id = "i".repeat(115);
    let mut sent = 0u64;
    let mut unwritten: Vec<u8> = vec![];
    socket.set_write_timeout(Some(Duration::from_secs(1))).unwrap();
    loop {
        let mut text = String::new();
        for _ in 0..500 {
            sent += 1;
            let idempotency_key = format!(r#""source_node":"w","update_id":"{id}{sent}""#);
            text += &format!("{{\"matrix_updates\":[],{idempotency_key}}}\n");
        }
        unwritten.extend_from_slice(chunk(&text).as_bytes());
        if !try_write_all(&mut socket, &mut unwritten) {
            break;
        }
        assert!(sent < 1_000_000, "the server applies no backpressure");
    }

    // Once the client starts reading, every update is acknowledged, including those not yet
    // written.
    let mut write_half = socket.try_clone().unwrap();
    write_half.set_write_timeout(Some(Duration::from_secs(20))).unwrap();
    #[allow(clippy::disallowed_methods, reason = "the client must read and write concurrently")]
    let writer = std::thread::spawn(move || {
        write_half.write_all(&unwritten).unwrap();
        write_half.write_all(b"0\r\n\r\n").unwrap();
    });

    let mut acknowledged = 0_u64;
    let mut last = String::new();
    for ack in Response::read_from(POST_COSTS, socket).lines() {
        let next_line = format!("\"line\":{},", acknowledged + 1);
        if ack.contains(&next_line) {
            acknowledged += 1;
        }
        last = ack;
    }
    writer.join().unwrap();

    assert_eq!(acknowledged, sent, "{last}");
    let end: Value = serde_json::from_str(&last).unwrap();
    assert_eq!((&end["accepted"], &end["rejected"]), (&json!(sent), &json!(0)));
}

/// Writes `bytes` until a write times out, removing the part written. Returns whether everything
/// was written.
fn try_write_all(socket: &mut TcpStream, bytes: &mut Vec<u8>) -> bool {
    while !bytes.is_empty() {
        match socket.write(bytes) {
            Ok(bytes_written) => drop(bytes.drain(..bytes_written)),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                return false;
            }
            Err(error) => panic!("{error}"),
        }
    }
    true
}

#[test]
fn acknowledged_updates_survive_a_client_disconnect() {
    let server = TestServer::start();
    let system = dominant_system(20);
    let mut oracle = Oracle::new(&system);
    let session = open(&server, &system);
    let body: String = (1..=2_000).map(|number| line(number as usize % 20, 0.5, number)).collect();
    for number in 1..=2_000_usize {
        oracle.b[number % 20] += 0.5;
    }

    let mut socket = start_chunked_request(&server, &costs_path(&session));
    socket.write_all(chunk(&body).as_bytes()).unwrap();
    let acks: Vec<String> = Response::read_from(POST_COSTS, socket).lines().take(700).collect();
    assert!(acks[699].contains(r#""line":700,"#), "{}", acks[699]);
    let status = get(server.address, &format!("/api/v1/status/{session}")).json();
    assert!(status["system_version"].as_u64().unwrap() >= 700, "{status}");

    // Resending the whole stream does not apply any update twice.
    let post = format!("POST {}", costs_path(&session));
    let acks: Vec<Value> =
        request(server.address, &post, &NDJSON_HEADERS, body.as_bytes()).frames().collect();
    assert!(acks[..700].iter().all(|ack| ack["status"] == "duplicate"));
    assert_eq!(acks[2_000]["rejected"], 0);
    oracle.check(&server, &session, 2_000);
}

#[test]
fn update_stream_ends_with_its_session() {
    let server = TestServer::start();
    let session = open(&server, &dominant_system(20));
    let mut socket = start_chunked_request(&server, &costs_path(&session));
    socket.write_all(chunk(&line(0, 1.0, 1)).as_bytes()).unwrap();
    let mut write_half = socket.try_clone().unwrap();
    let mut acks = Response::read_from(POST_COSTS, socket).lines();
    assert!(acks.next().unwrap().contains("accepted"));

    let deleted = request(server.address, &format!("DELETE /api/v1/sessions/{session}"), &[], b"");
    assert_eq!(deleted.status, 204);
    write_half.write_all(chunk(&line(0, 1.0, 2)).as_bytes()).unwrap();
    let rejected: Value = serde_json::from_str(&acks.next().unwrap()).unwrap();
    assert_eq!((&rejected["line"], &rejected["status"]), (&json!(2), &json!("rejected")));

    let end: Value = serde_json::from_str(&acks.next().unwrap()).unwrap();
    assert_eq!((&end["type"], &end["accepted"]), (&json!("end"), &json!(1)));
    assert_eq!(end["problem"]["type"], rejected["problem"]["type"], "{end}");
    assert!(acks.next().is_none());
    // The server closes the connection without waiting for the rest of the request.
    let mut rest = vec![];
    write_half.read_to_end(&mut rest).unwrap();
}
