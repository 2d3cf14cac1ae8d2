//! `weir demo` as a person starts it: the real binary, to its end.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Output, Stdio};

use crate::http::client::get;

fn demo(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_weir"))
        .arg("demo")
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("the binary was built for this test")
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
        "9,240 unknowns, 37,644 entries, symmetric, INDEFINITE",
        "cg cannot solve it",
        "422",
        "All 7 claims held",
        "curl -N -F matrix=@scenarios/systems/case9241pegase.mtx",
        "┤",
    ] {
        assert!(text.contains(expected), "`{expected}` is not in:\n{text}");
    }
    assert!(!text.contains('✗') && !text.contains('\x1b'), "{text}");
}

#[test]
fn out_of_range_grid_size_is_a_usage_error() {
    assert_eq!(demo(&["--side", "1"]).status.code(), Some(2));
}

/// A demo that stays up; killed when the test is over.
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
        let line = lines.next().unwrap_or_else(|| panic!("no invitation in:\n{stdout}"));
        if let Some((_, rest)) = line.split_once("the page is http://") {
            break rest.split('/').next().unwrap().parse().unwrap();
        }
        stdout += &format!("{line}\n");
    };
    assert!(stdout.contains("All 7 claims held"), "{stdout}");
    assert!(get(address, "/").text().contains("<title>"), "the page is served");
    let status = get(address, "/api/v1/status").json();
    assert_eq!(status["sessions"].as_array().map(Vec::len), Some(4), "what was shown: {status}");
    // The invitation's last line says how to end it; only then does it listen for that.
    assert!(lines.any(|line| line.contains("ctrl-c")));

    let id = demo.0.id().to_string();
    assert!(Command::new("kill").args(["-INT", &id]).status().unwrap().success());
    assert_eq!(demo.0.wait().unwrap().code(), Some(0));
    assert_eq!(lines.next(), None, "it ends without another word");
}
