//! Tests of HTTPS with the test clients and the `weir` command.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::http::operations::drain;
use crate::http::streams::subscribers::await_status;
use crate::support::http::client::{get, post_json};
use crate::support::http::process::Process;
use crate::support::http::systems::long_running;
use crate::support::http::tls::{Certificate, start, tunnel};

#[test]
fn invalid_certificate_prevents_startup() {
    let certificate = Certificate::first();
    let other = Certificate::second();
    let [path, key, foreign] = [&certificate.path, &certificate.key, &other.key];
    let missing = certificate.dir.path().join("missing.pem");
    let dir = certificate.dir.path().to_owned();

    for (path, key, blamed_path, reason) in [
        (&missing, key, &missing, "No such file"),
        (path, &missing, &missing, "No such file"),
        (key, path, key, "expected a PEM certificate"),
        (path, path, path, "expected an unencrypted PEM private key"),
        (path, &dir, &dir, "not a regular file"),
        (path, foreign, foreign, "does not match"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_weir"))
            // The address is unassigned, so the server exits even if it wrongly accepts the files.
            .args(["serve", "--bind", "192.0.2.1:9", "--tls-cert"])
            .args([path.as_os_str(), "--tls-key".as_ref(), key.as_os_str()])
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(
            stderr.contains(blamed_path.to_str().unwrap()) && stderr.contains(reason),
            "{stderr}"
        );
    }
}

#[test]
fn stalled_handshakes_time_out_without_blocking_others() {
    let certificate = Certificate::first();
    let server = start(&certificate, |http, node| {
        node.event_loops = 1;
        http.header_timeout = Duration::from_secs(3);
    });
    let address = server.url("").replace("https://", "");
    let silent: Vec<TcpStream> = (0..100)
        .map(|_| {
            let mut socket = TcpStream::connect(&address).unwrap();
            socket.write_all(&[22, 3, 1]).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            socket
        })
        .collect();
    assert_eq!(get(server.address, "/api/v1/health").status, 200);
    for mut socket in silent {
        assert_eq!(
            socket.read(&mut [0]).unwrap(),
            0,
            "the server should close the connection without sending data"
        );
    }
}

#[test]
fn stalled_reader_is_disconnected_and_its_session_ends() {
    let certificate = Certificate::first();
    let server = start(&certificate, |_, node| node.stall_timeout = Duration::from_millis(500));
    let mut response = post_json(server.address, "/api/v1/solve-stream", &long_running(50));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let has_ended = |status: &Value| status["state"] == "ended";
    let ended = await_status(server.address, &session, Duration::from_secs(60), has_ended);
    assert_eq!(ended["end_reason"], "subscriber_disconnected");
    assert!(response.read_to_end(&mut vec![]).is_err(), "the stream should end abruptly");
}

#[test]
fn unreadable_certificate_authorities_fail_only_https_requests() {
    let certificate = Certificate::first();
    let secure = Process::start(&[&["--store", "none"], &certificate.args()[..]].concat());
    let plain = Process::start(&["--store", "none"]);
    let https = format!("https://{}", secure.address);
    let http = format!("http://{}", plain.address);
    let trusted = Path::new(&certificate.path);
    let missing = trusted.with_file_name("missing.pem");
    let status = |url: &str, authorities: &Path| {
        Command::new(env!("CARGO_BIN_EXE_weir"))
            .args(["status", url])
            .env("SSL_CERT_FILE", authorities)
            .output()
            .unwrap()
    };

    for output in [status(&https, trusted), status(&http, &missing)] {
        assert!(output.status.success(), "{output:?}");
    }
    let refused = status(&https, &missing);
    let message = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(2), "{message}");
    assert!(message.contains("missing.pem") && message.contains("SSL_CERT_FILE"), "{message}");
}

#[test]
fn sigterm_sends_end_frames_and_exits() {
    let certificate = Certificate::first();
    let mut process = Process::start(&[&["--store", "none"], &certificate.args()[..]].concat());
    process.address = tunnel(process.address, &certificate);
    drain::check_drain(process, Signal::TERM);
}
