//! Tests of the MCP server with the official clients.

mod access;
mod heavy;
mod networks;
mod task;
mod tools;

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::http::mcp::{JsonLines, WEIR};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

const REVISIONS: [&str; 2] = ["2026-07-28", "2025-11-25"];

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

    fn stdio(directory: impl AsRef<Path>) -> Self {
        Self::connect(Sdk::TypeScript, REVISIONS[0], WEIR, |command| command.current_dir(directory))
    }

    fn http(url: &str, key: &str) -> Self {
        Self::connect(Sdk::TypeScript, REVISIONS[0], url, |command| command.env("BEARER", key))
    }

    fn request(&mut self, request: Value) -> Value {
        self.lines.send(&request);
        let mut result = self.lines.receive().unwrap_or_else(|| panic!("no result for {request}"));
        let progress = result["progress"].take();
        assert!(result.to_string().chars().count() <= MAX_RESULT_CHARS, "{request}");
        result["progress"] = progress;
        result
    }

    fn call(&mut self, name: &str, arguments: Value) -> Value {
        self.request(json!({ "name": name, "arguments": arguments }))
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
            let result = self.request(json!({ "uri": uri }));
            let text = result["contents"][0]["text"].as_str().unwrap_or_else(|| panic!("{result}"));
            let mut page: Value = serde_json::from_str(text).unwrap();
            x.extend(page["x"].as_array().unwrap().iter().map(|value| value.as_f64().unwrap()));
            uri = page["next"].take();
        }
        x
    }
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
