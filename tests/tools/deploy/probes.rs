//! The probes of a server that restores its sessions from Redis.

use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use crate::http::swarm::node::reserve_port;
use crate::http::swarm::proxy::Proxy;
use crate::support::deploy::{health, weir};
use crate::support::http::client::{get, post_json};
use crate::support::http::process::{Process, STATE_HOME};
use crate::support::http::systems::poisson;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

#[test]
fn restoring_server_is_live_but_not_ready_and_holds_requests() {
    let redis = Redis::start();
    let port = reserve_port();
    let address = port.local_addr().unwrap().as_socket().unwrap();
    let link = Proxy::start(([127, 0, 0, 1], 0).into(), redis.socket());
    // The renewals of the lease share the slow link with the session.
    let flags = ["--store", &format!("redis://{}", link.address()), "--lease", "10s"];
    let mut server = Process::start_at(address, &flags);
    let system = poisson(100, "cg", json!({"live": true, "tolerance": 0.1}));
    let opened = post_json(address, "/api/v1/sessions", &system);
    let session = opened.header("location").unwrap().to_owned();
    server.kill();

    // Reading the session now takes a few seconds.
    link.throttle(250e3, Duration::ZERO);
    let start = || {
        let mut command = weir();
        command.env("XDG_STATE_HOME", STATE_HOME);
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
