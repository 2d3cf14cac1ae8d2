//! Exchanges JSON lines with an MCP server or client in a child process.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

use crate::support::http::process::Process;

pub(crate) const WEIR: &str = env!("CARGO_BIN_EXE_weir");

pub(crate) const SOLVE: &str = "sublinear_solver_stream";

/// A child process that reads and writes one JSON value per line.
pub(crate) struct JsonLines {
    pub input: Option<ChildStdin>,
    output: Lines<BufReader<ChildStdout>>,
    pub process: Process,
}

impl JsonLines {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let input = child.stdin.take();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { input, output, process: Process::from_child(child) }
    }

    pub(crate) fn send(&mut self, line: impl std::fmt::Display) {
        self.input.as_ref().unwrap().write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    pub(crate) fn receive(&mut self) -> Option<Value> {
        let line = self.output.next()?.unwrap();
        Some(serde_json::from_str(&line).unwrap_or_else(|_| panic!("not JSON: {line}")))
    }
}

/// Returns the arguments for a system whose solution is `[1, 2]`, with further `fields`.
pub(crate) fn small_system(mut fields: Value) -> Value {
    fields["matrix"] = json!([[4, 1], [1, 3]]);
    fields["vector"] = json!([6, 7]);
    fields
}
