//! Sends every kind of stream through nginx and HAProxy, as the manual configures them.

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::haproxy::Haproxy;
use crate::http::nginx::{Nginx, manual_block};
use crate::support::http::client::{Response, get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::websocket::client::Socket;

const SESSION: &str = "/api/v1/sessions/grid";
const ADD_ONE: &str = r#"{"delta_costs": {"indices": [0], "values": [1]}}"#;
/// Long lines fill the socket buffers with few updates.
const LINE_BYTES: usize = 30_011;

/// Starts a server with the session `grid`, in which `x = b = [0]`.
fn start_server(flags: &[&str]) -> Process {
    let server = Process::start(&[&["--no-auth"], flags].concat());
    let system = r#"{"matrix": [[1]], "vector": [0]}"#;
    let created = post_json(server.address, "/api/v1/sessions?live=true&session_id=grid", system);
    assert_eq!(created.status, 201);
    server
}

fn update_chunk() -> String {
    format!("{:x}\r\n{ADD_ONE:LINE_BYTES$}\n\r\n", LINE_BYTES + 1)
}

/// Opens an update stream of unknown length, and sends one update.
fn open_update_stream(proxy: SocketAddr, prefix: &str) -> (TcpStream, Response) {
    let mut socket = TcpStream::connect(proxy).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    let head = format!(
        "POST {prefix}{SESSION}/costs HTTP/1.1\r\nhost: {proxy}\r\n\
         content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n"
    );
    socket.write_all((head + &update_chunk()).as_bytes()).unwrap();
    let response =
        Response::read_from(&format!("POST {SESSION}/costs"), socket.try_clone().unwrap());
    (socket, response)
}

/// Sends updates to a paused server until the proxy accepts no more. Returns their number, and the
/// unsent end of the last one.
fn send_until_blocked(server: &Process, socket: &mut TcpStream) -> (usize, Vec<u8>) {
    server.signal(Signal::STOP);
    socket.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    let chunk = update_chunk().into_bytes();
    let mut sent = 0;
    loop {
        match socket.write(&chunk[sent % chunk.len()..]) {
            Ok(bytes) => sent += bytes,
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => panic!("{error}"),
        }
    }
    socket.set_write_timeout(None).unwrap();
    server.signal(Signal::CONT);
    (sent / chunk.len() + 1, chunk[sent % chunk.len()..].to_vec())
}

fn check_backpressure(server: &Process, proxy: SocketAddr, prefix: &str) {
    let (mut socket, response) = open_update_stream(proxy, prefix);
    let mut responses = response.frames();
    assert_eq!(responses.next().unwrap()["status"], "accepted", "the stream is full duplex");

    let (count, rest) = send_until_blocked(server, &mut socket);
    socket.write_all(&[&rest[..], b"0\r\n\r\n"].concat()).unwrap();
    let total = count + 1;
    let end = json!({ "type": "end", "accepted": total, "duplicates": 0, "rejected": 0 });
    assert_eq!(responses.last().unwrap(), end);

    let solution = get(server.address, &format!("{SESSION}/solution")).json();
    assert_eq!(solution["x"][0].as_f64(), Some(total as f64));
}

/// Checks that an update over the WebSocket reaches subscribers of both formats.
fn check_subscriptions(proxy: SocketAddr) {
    let subscribe = |format| {
        request(proxy, &format!("GET {SESSION}/stream"), &[("accept", format)], b"").lines()
    };
    let subscribers = ["application/x-ndjson", "text/event-stream"].map(subscribe);

    let updates = json!([{ "index": 0, "new_value": -3 }]);
    let update = json!({ "type": "cost_update", "session_id": "grid", "b_updates": updates });
    let version = &Socket::open(proxy).request(&update)["system_version"];
    for mut lines in subscribers {
        assert!(lines.any(|line| line.contains(&format!(r#""settled_version":{version}"#))));
    }
}

/// The manual's timeouts must replace the defaults, which here expire during the server's pause.
#[test]
fn nginx_carries_streams_through_backpressure_and_pauses() {
    let server = start_server(&[]);
    let defaults = "client_body_timeout 1ms; proxy_read_timeout 1ms; grpc_read_timeout 1ms; \
                    grpc_send_timeout 1ms;\n";
    let nginx = Nginx::with_config(&[server.address], &format!("{defaults}{}", manual_block(0)));
    check_backpressure(&server, nginx.address, "");
    check_subscriptions(nginx.address);
}

#[test]
fn nginx_carries_update_streams_under_a_path_prefix() {
    let server = start_server(&[]);
    let nginx = Nginx::with_prefix(server.address);
    check_backpressure(&server, nginx.address, "/weir");
}

#[test]
fn haproxy_carries_streams_through_backpressure() {
    let server = start_server(&["--allow-host", "weir.example"]);
    let haproxy = Haproxy::start(server.address);
    check_backpressure(&server, haproxy.address, "");
    check_subscriptions(haproxy.address);
}

/// Returns when the stream has ended, which takes the pause that the server allows behind nginx.
fn check_stall_behind_nginx_over_http1() {
    let server = start_server(&[]);
    let config = manual_block(0).replace("grpc_pass 127.0.0.1:3000;", "");
    let nginx = Nginx::with_config(&[server.address], &config);
    let (mut socket, response) = open_update_stream(nginx.address, "");
    send_until_blocked(&server, &mut socket);

    let end = response.frames().find(|line| line["type"] == "end").unwrap();
    assert_eq!(end["problem"]["type"], "/problems/body-timeout");
    assert!(end["problem"]["hint"].as_str().unwrap().contains("grpc_pass"), "{end}");
    let solution = get(server.address, &format!("{SESSION}/solution")).json();
    assert_eq!(solution["x"][0].as_f64(), end["accepted"].as_f64());
}

#[test]
fn pause_after_a_burst_over_http1_ends_a_stream_behind_nginx_but_not_haproxy() {
    let server = start_server(&[]);
    let haproxy = Haproxy::without_http2(server.address);
    let (mut socket, response) = open_update_stream(haproxy.address, "");
    let chunk = update_chunk();
    let (line_start, line_end) = chunk.split_at(100);
    socket.write_all((chunk.repeat(100) + line_start).as_bytes()).unwrap();
    let mut responses = response.frames();
    assert_eq!(responses.nth(100).unwrap()["status"], "accepted");

    check_stall_behind_nginx_over_http1();

    socket.write_all(format!("{line_end}0\r\n\r\n").as_bytes()).unwrap();
    let end = json!({ "type": "end", "accepted": 102, "duplicates": 0, "rejected": 0 });
    assert_eq!(responses.last().unwrap(), end);
}

#[test]
fn default_server_rejects_proxied_requests_of_both_http_versions() {
    let server = Process::start(&[]);
    let nginx = Nginx::start(server.address);
    let haproxy = Haproxy::start(server.address);
    for proxy in [nginx.address, haproxy.address] {
        for media_type in ["application/json", "application/x-ndjson"] {
            let headers = [("content-type", media_type)];
            let response = request(proxy, &format!("POST {SESSION}/costs"), &headers, b"");
            assert_eq!(response.json()["type"], "/problems/local-user-only", "{media_type}");
        }
    }
}

#[test]
fn manual_browser_example_resumes_after_a_restart_behind_nginx() {
    let store = tempfile::tempdir().unwrap();
    let store = store.path().join("store");
    let flags = ["--no-auth", "--store", store.to_str().unwrap()];
    let mut server = start_server(&flags[1..]);
    let nginx = Nginx::start(server.address);

    let mut node = Command::new("node")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["tests/browser/proxied_restart.mjs", &format!("http://{}/", nginx.address)])
        .stdout(Stdio::piped())
        .spawn()
        .expect("cannot run node; install it with `.ci/run setup`");
    let mut lines = BufReader::new(node.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("subscribed"));

    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());
    assert_eq!(lines.next().as_deref(), Some("closed"));
    let server = Process::start_at(server.address, &flags);
    assert_eq!(post_json(server.address, &format!("{SESSION}/costs"), ADD_ONE).status, 200);

    let observed: Value = serde_json::from_str(&lines.next().unwrap()).unwrap();
    assert!(node.wait().unwrap().success());
    let resumed = json!({ "x": [1], "has_event_id": true, "unknown_session_ends": true });
    assert_eq!(observed, json!({ "EventSource": resumed, "EventSourcePolyfill": resumed }));
}
