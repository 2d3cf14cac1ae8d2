//! Tenants with keys and feeds, and the check that a restored server has all of them.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml};
use crate::support::http::backup::command;
use crate::support::http::client::request_as;
use crate::support::http::feeds::{COSTS, increment};
use crate::support::http::reports::agent;

/// `grid` has a feed with a follower, `r&d+west` only a feed, and `heat` only a key.
const TENANTS: [&str; 3] = ["grid", "r&d+west", "heat"];

pub(crate) struct Tenants(TempDir);

fn key(tenant: &str) -> ApiKey {
    ApiKey::new("user", tenant, if tenant == "operations" { "admin" } else { "solve, change" })
}

#[track_caller]
fn send(server: SocketAddr, tenant: &str, line: &str, body: Option<Value>) -> Value {
    let body = body.map_or(String::new(), |body| body.to_string());
    let response = request_as(server, line, Some(&key(tenant).header()), &body);
    assert!(response.status < 300, "{line}: {}", response.text());
    response.json()
}

#[track_caller]
fn publish(server: SocketAddr, tenant: &str, amount: i64, sequence: Option<u64>) -> Value {
    let update = increment("prices", amount, sequence);
    send(server, tenant, &format!("POST {COSTS}"), Some(update))["status"].take()
}

impl Tenants {
    pub(crate) fn new() -> Self {
        let tenants = Self(tempfile::tempdir().unwrap());
        tenants.write_access_file(&TENANTS);
        tenants
    }

    /// Gives API keys to an administrator, and to `tenants`.
    pub(crate) fn write_access_file(&self, tenants: &[&str]) {
        let keys = Vec::from_iter(tenants.iter().chain(&["operations"]).map(|tenant| key(tenant)));
        fs::write(self.path("access"), access_yaml(&Vec::from_iter(&keys), UNLIMITED)).unwrap();
    }

    /// Returns the path of a temporary file, such as `access` or `backup`.
    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    /// Runs `weir backup` or `weir restore`, checks its exit code, and returns its standard error.
    #[track_caller]
    pub(crate) fn run(&self, name: &str, server: SocketAddr, code: i32) -> String {
        let mut command = command(name, &PathBuf::from(self.path("backup")), server);
        let output = command.env("WEIR_KEY", key("operations").secret).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Backs up `server` while the access file names none of the tenants, as if they had tokens.
    #[track_caller]
    pub(crate) fn back_up_unlisted(&self, server: SocketAddr, code: i32) -> String {
        self.write_access_file(&[]);
        let errors = self.run("backup", server, code);
        self.write_access_file(&TENANTS);
        errors
    }
}

pub(crate) fn populate(server: SocketAddr) {
    let options = json!({"feeds": ["prices"]});
    let follower =
        json!({"session_id": "city", "matrix": [[1]], "vector": [0], "options": options});
    send(server, "grid", "POST /api/v1/sessions", Some(follower));
    for tenant in ["grid", "r&d+west"] {
        publish(server, tenant, 1, Some(1));
        publish(server, tenant, 10, None);
    }
    send(server, "grid", "POST /api/v1/swarm/join", Some(agent("north", 1)));
    send(server, "heat", "POST /api/v1/swarm/join", Some(agent("south", 2)));
}

/// Asserts that `server` has all that [`populate`] creates, and continues from there.
pub(crate) fn assert_restored(server: SocketAddr) {
    let expected = [json!([agent("north", 1)]), json!([]), json!([agent("south", 2)])];
    for (tenant, agents) in TENANTS.into_iter().zip(expected) {
        assert_eq!(send(server, tenant, "GET /api/v1/swarm/agents", None)["agents"], agents);
    }

    assert_eq!(send(server, "heat", "GET /api/v1/feeds", None)["feeds"], json!([]));
    for tenant in ["grid", "r&d+west"] {
        assert_eq!(send(server, tenant, "GET /api/v1/feeds", None)["feeds"][0]["feed"], "prices");
        assert_eq!(publish(server, tenant, 1, Some(1)), "duplicate");
        assert_eq!(publish(server, tenant, 100, Some(2)), "accepted");
    }
    let solution = send(server, "grid", "GET /api/v1/sessions/city/solution?settled=1", None);
    assert_eq!(solution["x"], json!([111.0]));
}
