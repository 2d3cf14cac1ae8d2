//! Tests the server behind an nginx reverse proxy, with the configuration from the manual.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;
use weir_http::access::AnonymousClients;

use crate::http::browser::run_script;
use crate::support::http::backup::{GRID, create, run};
use crate::support::http::client::{get, post_json};
use crate::support::http::curl::curl;
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;
use crate::support::http::websocket::client::Socket;
use crate::support::wait::eventually;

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
        Self::with_config(upstreams, manual_block(0))
    }

    /// Starts a proxy that serves `upstream` under `/weir/`.
    pub(crate) fn with_prefix(upstream: SocketAddr) -> Self {
        let (head, location) = manual_block(0).split_once("    location / {").unwrap();
        let (_, rest) = location.split_once("\n\n").unwrap();
        Self::with_config(&[upstream], &[head, manual_block(1), rest].concat())
    }

    pub(crate) fn with_config(upstreams: &[SocketAddr], config: &str) -> Self {
        let servers =
            String::from_iter(upstreams.iter().map(|address| format!("server {address}; ")));
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let config = include_str!("../../it/http/nginx.conf")
            .replace("MANUAL_CONFIG", &format!("upstream weir {{ {servers} }}\n{config}"))
            .replace("listen 8080", &format!("listen {address}"))
            .replace("127.0.0.1:3000", "weir");
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("nginx.conf"), config).unwrap();
        let mut child = Command::new("/usr/sbin/nginx")
            .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(dir.path())
            .spawn()
            .expect("cannot run nginx; install it with `.ci/run setup`");
        eventually("nginx accepts connections", || {
            let exit_status = child.try_wait().unwrap();
            assert!(exit_status.is_none(), "nginx exited during startup: {exit_status:?}");
            TcpStream::connect(address).is_ok().then_some(())
        });
        Self { address, _process: Process::from_child(child), _dir: dir }
    }
}

/// Returns the nginx block of the manual with this index.
pub(crate) fn manual_block(index: usize) -> &'static str {
    let manual = include_str!("../../../docs/operations/tls.md");
    let rest = manual.split("```nginx\n").nth(index + 1).unwrap();
    rest.split("```").next().unwrap()
}

/// Starts a server as with `--no-auth`.
fn start_open_server() -> TestServer {
    TestServer::with_config(|http, _| http.anonymous_clients = AnonymousClients::All)
}

#[test]
fn default_server_serves_only_health_checks_through_nginx() {
    let server = TestServer::start();
    let nginx = Nginx::start(server.address);
    let statuses = ["/api/v1/status", "/health"].map(|path| get(nginx.address, path).status);
    assert_eq!(statuses, [403, 200]);
}

#[test]
fn updates_and_streams_work_through_nginx() {
    let server = start_open_server();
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

#[test]
fn urls_in_responses_have_the_path_prefix() {
    let server = start_open_server();
    let nginx = Nginx::with_prefix(server.address);
    let base = format!("http://{}/weir", nginx.address);
    let sessions = format!("{base}/api/v1/sessions");

    let created = curl(&["--include", "--json", GRID, "-H", "accept: text/plain", &sessions]);
    assert!(created.contains("location: /weir/api/v1/sessions/grid\r\n"), "{created}");
    assert!(created.ends_with(&format!("{sessions}/grid\n")), "{created}");

    let link = curl(&["-X", "POST", &format!("{sessions}/grid/link")]);
    assert!(link.contains(&format!("{base}/#session=")), "{link}");
}

#[test]
fn pages_work_under_a_path_prefix() {
    let server = start_open_server();
    let nginx = Nginx::with_prefix(server.address);
    let base = format!("http://{}/weir/", nginx.address);

    let pages = run_script("path_prefix.mjs", &[&base]);
    assert_eq!(pages["outside"], json!([]));

    let reference = run_script("docs_page.mjs", &[&base]);
    assert_eq!(reference["errors"], json!([]));
    assert_eq!(reference["external_requests"], json!([]));
}

#[test]
fn restore_names_the_body_limit_of_a_proxy() {
    let source = TestServer::start();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    create(source.address, "", GRID);
    run("backup", &file, source.address, 0);

    let target = start_open_server();
    let config = manual_block(0).replace("client_max_body_size 0", "client_max_body_size 100");
    let nginx = Nginx::with_config(&[target.address], &config);
    let errors = run("restore", &file, nginx.address, 1);
    assert!(errors.contains("client_max_body_size"), "{errors}");
}
