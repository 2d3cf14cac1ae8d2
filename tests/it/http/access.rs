//! A server that does not let everybody do everything: who is let in, what he gets, and how much of it.

mod operations;
mod secrets;
mod starting;
mod streams;
mod tokens;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use serde_json::{Value, json};
use tempfile::TempDir;
use weir::http::access::{Authenticator, KeySource};
use weir::protocol::access_file::KeyHash;
use weir::runtime::clock::Clock;

use crate::http::client::{Response, request};
use crate::http::server::TestServer;
use crate::http::systems::poisson;

/// So many requests come from one address that the usual limits would end a test.
pub const UNLIMITED: &str =
    "limits: {user: {requests: off}, address: {requests: off, streams: off}}";

/// A server with an `access.yaml`.
pub struct Guarded {
    pub server: TestServer,
    folder: TempDir,
    /// What the file has beside keys.
    rest: String,
}

/// A key and its line.
pub struct Key {
    pub key: String,
    line: String,
}

impl Key {
    /// `may` is a list with commas.
    pub fn new(name: &str, tenant: &str, may: &str) -> Self {
        Self::again(&format!("weir_{tenant}_{name}"), name, tenant, may)
    }

    /// One more for somebody who may have others.
    pub fn again(key: &str, name: &str, tenant: &str, may: &str) -> Self {
        let hash = KeyHash::of(key);
        let line =
            format!("- {{name: {name}, tenant: {tenant}, permissions: [{may}], hash: {hash}}}");
        Self { key: key.to_owned(), line }
    }

    pub fn header(&self) -> String {
        format!("Bearer {}", self.key)
    }
}

impl Guarded {
    pub fn start(keys: &[&Key], rest: &str) -> Self {
        Self::behind(&[], keys, rest)
    }

    /// One that believes these proxies.
    pub fn behind(proxies: &[&str], keys: &[&Key], rest: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("access.yaml");
        fs::write(&file, text_of(keys, rest)).unwrap();
        let source = KeySource { file: Some(file), key: None };
        let authenticator = Authenticator::new(source, [7; 32], Clock::system()).unwrap();
        let server = TestServer::with(|http, _| {
            http.authenticator = Some(Arc::new(authenticator));
            http.proxies = proxies.iter().map(|proxy| proxy.parse().unwrap()).collect();
        });
        Self { server, folder, rest: rest.to_owned() }
    }

    /// Writes the file anew, with these keys alone.
    pub fn set_keys(&self, keys: &[&Key]) {
        self.set(&self.rest, keys);
    }

    /// The same with other limits.
    pub fn set(&self, rest: &str, keys: &[&Key]) {
        fs::write(self.folder.path().join("access.yaml"), text_of(keys, rest)).unwrap();
    }

    /// Asks with this in `Authorization`, if anything.
    pub fn ask(&self, line: &str, authorization: Option<&str>, body: &str) -> Response {
        let mut headers = vec![];
        headers.extend(authorization.map(|value| ("authorization", value)));
        headers.extend((!body.is_empty()).then_some(("content-type", "application/json")));
        request(self.server.address, line, &headers, body.as_bytes())
    }

    /// The status of an answer that has no body, whatever its head says.
    pub fn head(&self, line: &str, authorization: Option<&str>) -> u16 {
        let mut socket = TcpStream::connect(self.server.address).unwrap();
        let header = authorization.map(|value| format!("authorization: {value}\r\n"));
        let head = format!(
            "{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{}\r\n",
            header.unwrap_or_default()
        );
        socket.write_all(head.as_bytes()).unwrap();
        let mut answer = String::new();
        socket.read_to_string(&mut answer).unwrap();
        answer[9..12].parse().unwrap()
    }

    /// Opens a live session of 36 unknowns.
    pub fn open(&self, key: &Key) -> String {
        let body = poisson(6, "hybrid", json!({"live": true}));
        let opened = self.ask("POST /api/v1/sessions", Some(&key.header()), &body);
        assert_eq!(opened.status, 201);
        opened.json()["session_id"].as_str().unwrap().to_owned()
    }
}

/// The text of such a file.
pub fn text_of(keys: &[&Key], rest: &str) -> String {
    let lines: Vec<&str> = keys.iter().map(|key| key.line.as_str()).collect();
    format!("keys:\n{}\n{rest}\n", lines.join("\n"))
}

/// The last segment of a problem's type.
pub fn code_of(problem: &Value) -> String {
    problem["type"].as_str().unwrap_or_default().trim_start_matches("/problems/").to_owned()
}
