//! Runs curl.

use std::process::Command;

/// Runs curl in the repository root and returns its standard output. Panics if curl fails.
pub(crate) fn curl(arguments: &[&str]) -> String {
    let output = Command::new("curl")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["--silent", "--show-error", "--no-buffer"])
        .args(arguments)
        .output()
        .expect("cannot run curl; check that it is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
