//! End-to-end tests of `weir demo`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Output, Stdio};

use crate::http::client::get;

fn demo(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_weir"))
        .arg("demo")
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("Cargo builds the binary for integration tests")
}

#[test]
fn demo_completes_and_all_claims_hold() {
    let output = demo(&["--side", "100"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        output.status.code(),
        Some(0),
        "{text}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    for expected in [
        "9,240 unknowns, 37,644 nonzeros, symmetric indefinite",
        "cg is unsuitable",
        "422",
        "All 7 checks passed",
        "curl -N -F matrix=@scenarios/systems/case9241pegase.mtx",
        "┤",
    ] {
        assert!(text.contains(expected), "`{expected}` not found in:\n{text}");
    }
    assert!(!text.contains('✗') && !text.contains('\x1b'), "{text}");
}

#[test]
fn out_of_range_grid_size_is_a_usage_error() {
    assert_eq!(demo(&["--side", "1"]).status.code(), Some(2));
}

/// A child process that is killed when the test ends.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn demo_with_serve_runs_until_interrupted() {
    let child = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["demo", "--serve", "--side", "50"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut demo = KillOnDrop(child);
    let mut lines = BufReader::new(demo.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut stdout = String::new();
    let address = loop {
        let line = lines.next().unwrap_or_else(|| panic!("no server URL in:\n{stdout}"));
        if let Some((_, rest)) = line.split_once("Open http://") {
            break rest.split('/').next().unwrap().parse().unwrap();
        }
        stdout += &format!("{line}\n");
    };
    assert!(stdout.contains("All 7 checks passed"), "{stdout}");
    assert!(get(address, "/").text().contains("<title>"), "the start page is served");
    let status = get(address, "/api/v1/status").json();
    assert_eq!(
        status["sessions"].as_array().map(Vec::len),
        Some(4),
        "the demo's sessions remain: {status}"
    );
    // Once the instructions have been printed, the SIGINT handler is installed.
    assert!(lines.any(|line| line.contains("Ctrl-C")));

    let id = demo.0.id().to_string();
    assert!(Command::new("kill").args(["-INT", &id]).status().unwrap().success());
    assert_eq!(demo.0.wait().unwrap().code(), Some(0));
    assert_eq!(lines.next(), None, "the demo exits without further output");
}
