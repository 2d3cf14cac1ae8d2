//! Tests the server behind an nginx reverse proxy, with the configuration from the manual.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use crate::support::http::client::{get, post_json};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;
use crate::support::http::websocket::client::Socket;

/// An nginx process that proxies requests to its servers in turn. Killed on drop.
pub(crate) struct Nginx {
    pub address: SocketAddr,
    _process: Process,
    _dir: TempDir,
}

impl Nginx {
    pub(crate) fn start(upstream: SocketAddr) -> Self {
        Self::round_robin(&[upstream])
    }

    pub(crate) fn round_robin(upstreams: &[SocketAddr]) -> Self {
        let servers = String::from_iter(upstreams.iter().map(|it| format!("server {it}; ")));
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let manual = include_str!("../../../docs/operations/tls.md");
        let manual_config =
            manual.split("```nginx\n").nth(1).and_then(|rest| rest.split("```").next());
        let config = include_str!("../../it/http/nginx.conf")
            .replace(
                "MANUAL_CONFIG",
                &format!("upstream weir {{ {servers} }}\n{}", manual_config.unwrap()),
            )
            .replace("listen 8080", &format!("listen {address}"))
            .replace("127.0.0.1:3000", "weir");
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("nginx.conf"), config).unwrap();
        let mut child = Command::new("/usr/sbin/nginx")
            .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(dir.path())
            .spawn()
            .expect("cannot run nginx; install it with `.ci/run setup`");
        while TcpStream::connect(address).is_err() {
            let exit_status = child.try_wait().unwrap();
            assert!(exit_status.is_none(), "nginx exited during startup: {exit_status:?}");
        }
        Self { address, _process: Process::from_child(child), _dir: dir }
    }
}

#[test]
fn updates_and_streams_work_through_nginx() {
    let server = TestServer::start();
    let nginx = Nginx::start(server.address);
    let body = poisson(6, "hybrid", json!({ "live": true }));
    let opened = post_json(nginx.address, "/api/v1/sessions", &body).json();
    let session = opened["session_id"].as_str().unwrap();
    let mut frames = get(nginx.address, &format!("/api/v1/sessions/{session}/stream")).frames();
    assert!(frames.any(|frame| frame["type"] == "solution"));
    let mut socket = Socket::open(nginx.address);
    let updates = json!([{ "index": 0, "new_value": 3 }]);
    let update = json!({ "type": "cost_update", "session_id": session, "b_updates": updates });
    assert_eq!(socket.request(&update)["status"], "accepted");
    assert!(frames.any(|frame| frame["settled_version"] == 1));
}
