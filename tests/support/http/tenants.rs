//! Settings and clients for two tenants, `greedy` and `polite`.

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml, problem_code};
use crate::support::http::client::{Response, request_as};
use crate::support::http::monitoring::Scrape;
use crate::support::http::process::Process;
use crate::support::http::systems::poisson;

/// The size of an [`IDENTITY`] session in the store: 12 bytes per entry and 20 per row.
pub(crate) const IDENTITY_BYTES: u64 = 2 * 12 + 2 * 20;

/// A directory with a store and an access file for the tenants `greedy` and `polite`.
pub(crate) struct Settings(pub TempDir);

impl Settings {
    pub(crate) fn new(settings: &str) -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        this.set(settings);
        this
    }

    pub(crate) fn with_quotas(quotas: &str) -> Self {
        let this = Self::new("");
        this.set_quotas(quotas);
        this
    }

    fn set(&self, settings: &str) {
        let yaml = access_yaml(&[&key("greedy"), &key("polite")], settings);
        fs::write(self.0.path().join("access.yaml"), yaml).unwrap();
    }

    /// Sets the quotas of the tenant `greedy`.
    pub(crate) fn set_quotas(&self, quotas: &str) {
        self.set(&format!("{UNLIMITED}\nquotas: {{tenants: {{greedy: {{{quotas}}}}}}}"));
    }

    pub(crate) fn start(&self, flags: &str) -> Process {
        let dir = self.0.path().display();
        let flags =
            format!("--access {dir}/access.yaml --store {dir}/db --durability sync {flags}");
        Process::start(&Vec::from_iter(flags.split_whitespace()))
    }
}

fn key(tenant: &str) -> ApiKey {
    ApiKey::new("user", tenant, "solve, change, metrics")
}

pub(crate) struct Client {
    pub address: SocketAddr,
    pub authorization: Option<String>,
}

/// Returns clients of the tenants `greedy` and `polite`.
pub(crate) fn clients(address: SocketAddr) -> [Client; 2] {
    ["greedy", "polite"].map(|tenant| Client { address, authorization: Some(key(tenant).header()) })
}

impl Client {
    pub(crate) fn send(&self, line: &str, body: &str) -> Response {
        request_as(self.address, line, self.authorization.as_deref(), body)
    }

    pub(crate) fn try_open(&self, body: &str) -> Response {
        self.send("POST /api/v1/sessions", body)
    }

    /// Opens a session and returns its path.
    #[track_caller]
    pub(crate) fn open(&self, body: &str) -> String {
        let opened = self.try_open(body).json();
        let id = opened["session_id"].as_str().unwrap_or_else(|| panic!("{opened}"));
        format!("/api/v1/sessions/{id}")
    }

    pub(crate) fn read(&self, session: &str) -> Response {
        self.send(&format!("GET {session}/solution?settled=1"), "")
    }

    pub(crate) fn x(&self, session: &str) -> Value {
        self.read(session).json()["x"].take()
    }

    pub(crate) fn state(&self, session: &str) -> Value {
        self.send(&format!("GET {session}"), "").json()["state"].take()
    }

    /// Adds 1 to an entry of `A`.
    pub(crate) fn add_entry(&self, session: &str, row: usize, col: usize) -> Response {
        let update = json!({ "delta_matrix": { "rows": [row], "cols": [col], "values": [1] } });
        self.send(&format!("POST {session}/costs"), &update.to_string())
    }

    pub(crate) fn replace(&self, session: &str, side: usize) -> Response {
        let system: Value = serde_json::from_str(&poisson(side, "cg", json!({}))).unwrap();
        let body = json!({ "matrix": system["matrix"], "vector": system["vector"] });
        self.send(&format!("PUT {session}/system"), &body.to_string())
    }

    /// Solves a system, and returns the frames.
    pub(crate) fn solve(&self, body: &str) -> Vec<Value> {
        self.send("POST /api/v1/solve-stream", body).frames().collect()
    }

    /// Starts a request with a body of `length` bytes, and sends all but the last.
    pub(crate) fn stall(&self, path: &str, length: usize) -> TcpStream {
        let authorization =
            self.authorization.as_ref().map(|value| format!("authorization: {value}\r\n"));
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             {}content-length: {length}\r\n\r\n{}",
            authorization.unwrap_or_default(),
            " ".repeat(length - 1)
        );
        let mut socket = TcpStream::connect(self.address).unwrap();
        // The server may already have rejected the request.
        let _ = socket.write_all(request.as_bytes());
        socket
    }

    /// Returns how often `quota` has been exceeded, according to the metrics.
    pub(crate) fn times_exceeded(&self, quota: &str) -> f64 {
        let scrape = Scrape::parse(&self.send("GET /metrics", "").text());
        scrape.sum(&format!("weir_quota_exceeded_total{{quota=\"{quota}\"}}"))
    }
}

/// Checks that `response` reports `quota` with its `limit`, and returns the problem.
#[track_caller]
pub(crate) fn expect_quota(response: Response, quota: &str, limit: u64) -> Value {
    let problem = response.json();
    assert_eq!(problem_code(&problem), "tenant-over-quota", "{problem}");
    assert_eq!((&problem["quota"], &problem["limit"]), (&json!(quota), &json!(limit)));
    assert!(problem["hint"].is_string(), "{problem}");
    problem
}
