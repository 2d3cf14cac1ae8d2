//! Tests of the output when it does not go to a terminal.

use std::process::{Command, Stdio};

use crate::support::terminal::slow_system;

#[test]
fn piped_output_has_no_progress_bar() {
    let (_directory, path) = slow_system();
    let output = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["solve", &path, "--max-iterations", "20", "--method", "jacobi"])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let all = [output.stdout, output.stderr].concat();
    let text = String::from_utf8(all).unwrap();
    assert!(!text.contains('\x1b') && !text.contains('\r') && !text.contains("━"), "{text}");
}
