//! Tests of the MCP server with the official clients.
//!
//! Each client runs as a script of `tests/mcp/`. The script first prints the negotiated revision
//! and the tools. It then reads one request per line, and prints one result per line.

mod access;
mod heavy;
mod inputs;
mod networks;
mod task;
mod tools;

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::http::mcp::{JsonLines, WEIR};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

const LATEST_REVISION: &str = "2026-07-28";

/// The revisions of the protocol that the server supports.
const REVISIONS: [&str; 2] = [LATEST_REVISION, "2025-11-25"];

/// The limit on the size of a result that the manual promises (`docs/server/mcp.md`).
const MAX_RESULT_CHARS: usize = 20_000;

#[derive(Debug, Clone, Copy)]
enum Sdk {
    TypeScript,
    Python,
}

/// An official client, connected to a URL or to `weir mcp`.
struct Client {
    lines: JsonLines,
    tools: Vec<Value>,
}

impl Client {
    /// Connects to `target`, which is a URL or the path of `weir`. `configure` sets the directory
    /// or the environment of the client's process.
    fn connect(
        sdk: Sdk,
        revision: &str,
        target: &str,
        configure: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Self {
        let (program, script) = match sdk {
            Sdk::TypeScript => ("node".to_owned(), "client.mjs"),
            Sdk::Python => (format!("{ROOT}/.tools/mcp/bin/python"), "client.py"),
        };
        let mut command = Command::new(program);
        command.args([&format!("{ROOT}/tests/mcp/{script}"), revision, target]);
        configure(&mut command);

        let mut lines = JsonLines::spawn(&mut command);
        let listing = lines.receive().expect("the client connects");
        assert_eq!(listing["revision"], revision);
        Self { lines, tools: listing["tools"].as_array().unwrap().clone() }
    }

    /// Connects to a new `weir mcp` that runs in `directory`.
    fn stdio(directory: impl AsRef<Path>) -> Self {
        Self::connect(Sdk::TypeScript, LATEST_REVISION, WEIR, |command| {
            command.current_dir(directory)
        })
    }

    /// Connects to `url` with an API key, or without authentication if `key` is empty.
    fn http(url: &str, key: &str) -> Self {
        Self::connect(Sdk::TypeScript, LATEST_REVISION, url, |command| command.env("BEARER", key))
    }

    /// Sends a tool call or the `uri` of a resource. Every request of every test passes through
    /// here, so this is where the size of the result is checked.
    fn checked_request(&mut self, request: Value) -> Value {
        self.lines.send(&request);
        let result = self.lines.receive().unwrap_or_else(|| panic!("no result for {request}"));
        assert!(result_chars(&result) <= MAX_RESULT_CHARS, "{request}");
        result
    }

    /// Reads one page of a resource. The result has the field `error` if the read fails.
    fn read_resource(&mut self, uri: &Value) -> Value {
        self.checked_request(json!({ "uri": uri }))
    }

    /// Calls a tool and returns the whole result, whether or not the call succeeds.
    fn call(&mut self, name: &str, arguments: Value) -> Value {
        self.checked_request(json!({ "name": name, "arguments": arguments }))
    }

    /// Returns the structured content of a call that must succeed.
    #[track_caller]
    fn ok(&mut self, name: &str, arguments: Value) -> Value {
        let mut result = self.call(name, arguments);
        assert_eq!(result["isError"], false, "{result}");
        result["structuredContent"].take()
    }

    /// Returns the text of a call that must succeed.
    #[track_caller]
    fn text(&mut self, name: &str, arguments: Value) -> String {
        let result = self.call(name, arguments);
        assert_eq!(result["isError"], false, "{result}");
        result["content"][0]["text"].as_str().unwrap().to_owned()
    }

    /// Asserts that a call fails as a tool result whose text contains all of `parts`.
    #[track_caller]
    fn fails(&mut self, name: &str, arguments: Value, parts: &[&str]) -> String {
        let result = self.call(name, arguments);
        assert_eq!(result["isError"], true, "{result}");
        let text = result["content"][0]["text"].as_str().unwrap();
        assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in: {text}");
        text.to_owned()
    }

    /// Reads all pages of the resource `uri`.
    fn read_x(&mut self, uri: &Value) -> Vec<f64> {
        let mut x = vec![];
        let mut uri = uri.clone();
        while !uri.is_null() {
            let result = self.read_resource(&uri);
            let text = result["contents"][0]["text"].as_str().unwrap_or_else(|| panic!("{result}"));
            let mut page: Value = serde_json::from_str(text).unwrap();
            x.extend(page["x"].as_array().unwrap().iter().map(|value| value.as_f64().unwrap()));
            uri = page["next"].take();
        }
        x
    }
}

/// Returns the size of a result, without the progress notifications that the script adds to it.
fn result_chars(result: &Value) -> usize {
    let mut result = result.clone();
    result["progress"] = Value::Null;
    result.to_string().chars().count()
}

/// Returns the values of a summary's entries.
fn values(summary: &Value) -> Vec<f64> {
    summary["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["value"].as_f64().unwrap())
        .collect()
}
