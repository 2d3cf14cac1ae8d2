//! Signing keys for validators, and requests for their quorum certificates.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::node::Node;
use crate::support::http::client::post_json;
use crate::support::redis::Redis;

pub(super) const WEIR: &str = env!("CARGO_BIN_EXE_weir");

/// Request for a session whose solutions the validators certify.
pub(super) const SYSTEM: &str =
    r#"{"matrix": [[4, 1], [1, 3]], "vector": [1, 2], "options": {"swarm_enabled": true}}"#;

/// A temporary directory with the signing keys of validators `v0`, `v1`, … and their validator
/// list.
pub(crate) struct ValidatorDir(TempDir);

impl ValidatorDir {
    pub(crate) fn new(validators: usize) -> Self {
        let dir = Self(tempfile::tempdir().unwrap());
        for index in 0..validators {
            dir.assert_command(&format!("keygen v{index}.key --add validators.json"), 0, "");
        }
        dir
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Returns the server flags for the validator with the given index.
    pub(crate) fn flags(&self, index: usize) -> String {
        format!("--validators {0}/validators.json --key {0}/v{index}.key", self.path().display())
    }

    pub(crate) fn start(&self, redis: &Redis, index: usize, flags: &str) -> Node {
        Node::start(redis, &format!("{} {flags}", self.flags(index)))
    }

    /// Runs `weir` in this directory, and asserts that it exits with `code` and prints `text`.
    #[track_caller]
    pub(crate) fn assert_command(&self, args: &str, code: i32, text: &str) {
        let output = Command::new(WEIR)
            .args(args.split_whitespace())
            .current_dir(self.path())
            .env("XDG_STATE_HOME", self.path())
            .output()
            .unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && printed.contains(text),
            "{args}: {}: {printed}",
            output.status
        );
    }

    pub(crate) fn write(&self, name: &str, text: impl ToString) {
        fs::write(self.path().join(name), text.to_string()).unwrap();
    }
}

/// Requests a new certificate through `POST /api/v1/verify`, adding `extra_fields` to the body.
pub(crate) fn request_certificate(node: &Node, session: &str, extra_fields: Value) -> Value {
    let mut body =
        json!({ "session_id": session.rsplit('/').next(), "certificate": true, "wait_ms": 15_000 });
    body.as_object_mut().unwrap().extend(extra_fields.as_object().unwrap().clone());
    node.retry_on_503(|| post_json(node.address, "/api/v1/verify", &body.to_string())).json()
}

/// Returns an array with the value of `field` for each validator in the response to
/// [`request_certificate`].
pub(super) fn validator_fields(response: &Value, field: &str) -> Value {
    let validators = response["validators"].as_array().unwrap_or_else(|| panic!("{response}"));
    validators.iter().map(|validator| validator[field].clone()).collect()
}
