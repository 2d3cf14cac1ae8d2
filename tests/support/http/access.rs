//! A server that requires authentication, and its API keys.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use serde_json::{Value, json};
use tempfile::TempDir;
use weir_http::access::{Authenticator, KeySource};
use weir_protocol::access_file::KeyHash;
use weir_runtime::clock::Clock;

use crate::support::http::client::{Response, request_as};
use crate::support::http::server::TestServer;
use crate::support::http::systems::poisson;

/// Access settings that disable the request rate limits, which many tests would exceed.
pub(crate) const UNLIMITED: &str = "limits: {user: {requests: off}, address: {requests: off}}";

/// A test server with an `access.yaml`.
pub(crate) struct AuthServer {
    pub inner: TestServer,
    dir: TempDir,
    /// The contents of `access.yaml` other than the keys.
    extra_config: String,
}

/// An API key and its entry in `access.yaml`.
pub(crate) struct ApiKey {
    pub secret: String,
    entry: String,
}

impl ApiKey {
    /// Creates a key whose secret is derived from its name and tenant. `permissions` is a
    /// comma-separated list.
    pub(crate) fn new(name: &str, tenant: &str, permissions: &str) -> Self {
        Self::with_secret(&format!("weir_{tenant}_{name}"), name, tenant, permissions)
    }

    /// Creates a key with an explicit secret, so that one user can have several keys.
    pub(crate) fn with_secret(key: &str, name: &str, tenant: &str, permissions: &str) -> Self {
        let hash = KeyHash::from_key(key);
        let entry = format!(
            "- {{name: {name}, tenant: {tenant}, permissions: [{permissions}], hash: {hash}}}"
        );
        Self { secret: key.to_owned(), entry }
    }

    /// Limits the key to `sessions`, a comma-separated list.
    pub(crate) fn limited_to(self, sessions: &str) -> Self {
        let entry = self.entry.replace("hash:", &format!("sessions: [{sessions}], hash:"));
        Self { entry, ..self }
    }

    pub(crate) fn header(&self) -> String {
        format!("Bearer {}", self.secret)
    }
}

impl AuthServer {
    pub(crate) fn start(keys: &[&ApiKey], extra_config: &str) -> Self {
        Self::behind_proxies(&[], keys, extra_config)
    }

    /// Starts a server that trusts the given reverse proxies.
    pub(crate) fn behind_proxies(proxies: &[&str], keys: &[&ApiKey], extra_config: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("access.yaml");
        fs::write(&file, access_yaml(keys, extra_config)).unwrap();
        let source = KeySource { file: Some(file), ..KeySource::default() };
        let authenticator = Authenticator::new(source, [7; 32].into(), Clock::system()).unwrap();
        let inner = TestServer::with_config(|http, _| {
            http.authenticator = Some(Arc::new(authenticator));
            http.proxies = proxies.iter().map(|proxy| proxy.parse().unwrap()).collect();
        });
        Self { inner, dir, extra_config: extra_config.to_owned() }
    }

    /// Rewrites `access.yaml` with exactly these keys.
    pub(crate) fn set_keys(&self, keys: &[&ApiKey]) {
        self.set_config(&self.extra_config, keys);
    }

    /// Rewrites `access.yaml` with these settings and keys.
    pub(crate) fn set_config(&self, extra_config: &str, keys: &[&ApiKey]) {
        fs::write(self.dir.path().join("access.yaml"), access_yaml(keys, extra_config)).unwrap();
    }

    /// Sends a request with an optional `Authorization` header.
    pub(crate) fn request(
        &self,
        request_line: &str,
        authorization: Option<&str>,
        body: &str,
    ) -> Response {
        request_as(self.inner.address, request_line, authorization, body)
    }

    /// Sends a `HEAD` request and returns the status, without expecting the body that the response
    /// headers describe.
    pub(crate) fn head(&self, request_line: &str, authorization: Option<&str>) -> u16 {
        let mut socket = TcpStream::connect(self.inner.address).unwrap();
        let header = authorization.map(|value| format!("authorization: {value}\r\n"));
        let head = format!(
            "{request_line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{}\r\n",
            header.unwrap_or_default()
        );
        socket.write_all(head.as_bytes()).unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        response.split(' ').nth(1).unwrap().parse().unwrap()
    }

    /// Opens a live session with 36 unknowns and returns its ID.
    pub(crate) fn open(&self, key: &ApiKey) -> String {
        let body = poisson(6, "hybrid", json!({"live": true}));
        let opened = self.request("POST /api/v1/sessions", Some(&key.header()), &body);
        assert_eq!(opened.status, 201);
        opened.json()["session_id"].as_str().unwrap().to_owned()
    }
}

/// Returns the contents of an `access.yaml` with these keys and settings.
pub(crate) fn access_yaml(keys: &[&ApiKey], extra_config: &str) -> String {
    let entries: Vec<&str> = keys.iter().map(|key| key.entry.as_str()).collect();
    format!("keys:\n{}\n{extra_config}\n", entries.join("\n"))
}

/// Returns the last path segment of a problem's `type`.
pub(crate) fn problem_code(problem: &Value) -> String {
    problem["type"].as_str().unwrap_or_default().trim_start_matches("/problems/").to_owned()
}
