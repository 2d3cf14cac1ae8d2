//! What a container engine sees of a server: `weir health`, the probes, and its startup errors.

use std::net::{SocketAddr, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use super::weir;
use crate::http::client::{get, post_json, request};
use crate::http::process::Process;
use crate::http::swarm::node::{eventually, reserve_port};
use crate::http::swarm::proxy::Proxy;
use crate::http::systems::poisson;
use crate::http::tls::Certificate;
use crate::storage::Redis;

/// Returns the exit code and the output of `weir health`.
fn health(address: SocketAddr, variables: &[(&str, &str)]) -> (i32, String) {
    let bind = format!("0.0.0.0:{}", address.port());
    let output = weir()
        .arg("health")
        .env("WEIR_BIND", bind)
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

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
fn health_command_takes_the_port_as_the_server_does() {
    let server = Process::start(&[]);
    let port = server.address.port().to_string();
    assert!(weir().args(["health", "--port", &port]).output().unwrap().status.success());
}

#[test]
fn server_without_a_key_names_the_variable() {
    let output = weir().args(["serve", "--bind", "0.0.0.0:0"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8(output.stderr).unwrap().contains("WEIR_KEY"));
}

#[test]
fn restoring_server_is_live_but_not_ready_and_holds_requests() {
    let (redis, port) = (Redis::start(), reserve_port());
    let address = port.local_addr().unwrap().as_socket().unwrap();
    let link = Proxy::start(([127, 0, 0, 1], 0).into(), redis.socket());
    let flags = ["--store", &format!("redis://{}", link.address()), "--durability", "sync"];
    let mut server = Process::start_at(address, &flags);
    let system = poisson(100, "cg", json!({"live": true, "tolerance": 0.1}));
    let opened = post_json(address, "/api/v1/sessions", &system);
    let session = opened.header("location").unwrap().to_owned();
    server.kill();

    // Reading the session now takes a few seconds.
    link.throttle(250e3, Duration::ZERO);
    let start = || {
        let mut command = weir();
        command.args(["serve", "--bind", &address.to_string()]).args(flags).stdout(Stdio::null());
        let server = Process::from_child(command.stderr(Stdio::piped()).spawn().unwrap());
        eventually("the server listens", || TcpStream::connect(address).ok());
        assert_eq!(get(address, "/livez").status, 200);
        assert_eq!(health(address, &[]), (1, "restoring\n".to_owned()));
        server
    };
    server = start();
    assert_eq!(get(address, &session).status, 200);
    assert_eq!(health(address, &[]).0, 0);
    server.kill();

    server = start();
    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());
    assert_eq!(redis.command(&["EXISTS", &format!("{}:log", Redis::session_key(&session))]), "1\n");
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
    assert_eq!(limited["end_reason"], "memory_budget", "{limited}");
}
