//! The protocol's own conformance suite.

use std::process::Command;

use super::{REVISIONS, ROOT};
use crate::support::http::server::TestServer;

#[test]
fn conformance_suite_passes() {
    let server = TestServer::start();
    for revision in REVISIONS {
        let output = Command::new("node")
            .current_dir(ROOT)
            .args([".tools/node_modules/.bin/conformance", "server", "--url", &server.url("/mcp")])
            .args(["--requirements", revision])
            .args(["--expected-failures", "tests/mcp/inapplicable_checks.yml"])
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}
