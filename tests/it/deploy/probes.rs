//! What a container engine sees of a server: `weir health`, the probes, and its startup errors.

use std::io::Write;
use std::net::TcpStream;

use serde_json::json;

use crate::support::deploy::{health, weir};
use crate::support::http::client::{Response, request};
use crate::support::http::process::Process;
use crate::support::http::systems::poisson;
use crate::support::http::tls::Certificate;

#[test]
fn health_command_needs_no_key_and_follows_tls() {
    let certificate = Certificate::first();
    let flags = [&["--allow-host", "weir.example"][..], &certificate.args()].concat();
    let mut server =
        Process::start_with_shell_prelude("export WEIR_KEY=a-key-of-twenty-characters", &flags);
    let tls = [("WEIR_TLS_CERT", "certificate.pem")];
    assert_eq!(health(server.address, &tls), (0, "ok\n".to_owned()));
    assert_eq!(health(server.address, &[]).0, 1);
    server.kill();
    assert_eq!(health(server.address, &tls).0, 1);
}

#[test]
fn probes_and_scrapes_by_ip_address_pass_an_allowlist() {
    let server = Process::start(&["--allow-host", "weir.example"]);
    let status = |path: &str, host: &str| {
        let mut socket = TcpStream::connect(server.address).unwrap();
        write!(socket, "GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n").unwrap();
        Response::read_from(&format!("GET {path}"), socket).status
    };
    for path in ["/health", "/livez", "/metrics"] {
        assert_eq!(status(path, "192.0.2.7:3000"), 200, "{path}");
        assert_eq!(status(path, "other.example"), 421, "{path}");
    }
}

#[test]
fn health_command_takes_the_port_as_the_server_does() {
    let server = Process::start(&[]);
    let port = server.address.port().to_string();
    assert!(weir().args(["health", "--port", &port]).output().unwrap().status.success());
}

#[test]
fn server_without_a_key_names_the_variable() {
    let output = weir().args(["serve", "--bind", "0.0.0.0:0", "--store", "none"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8(output.stderr).unwrap().contains("WEIR_KEY"));
}

#[test]
fn single_document_is_a_503_if_the_server_runs_out_of_memory() {
    let server = Process::start(&["--max-memory", "1MiB"]);
    let headers = [("accept", "application/json"), ("content-type", "application/json")];
    let solve = |options| {
        let body = poisson(70, "direct", options);
        request(server.address, "POST /api/v1/solve-stream", &headers, body.as_bytes()).json()
    };
    assert_eq!(solve(json!({"auto_correction": false}))["type"], "/problems/insufficient-memory");
    let limited = solve(json!({"auto_correction": false, "max_memory_bytes": 500_000}));
    assert_eq!(limited["type"], "/problems/memory-budget", "{limited}");
}
