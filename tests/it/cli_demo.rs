//! End-to-end tests of a newcomer's first commands: `weir demo` and `weir serve`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

#[test]
fn demo_checks_three_steps_and_fits_on_one_screen() {
    let empty = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_weir"))
        .arg("demo")
        .current_dir(&empty)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));

    let mut rest = text.as_str();
    for expected in [
        "9999.0",
        "✓ it is outvoted",
        "times as fast",
        "✓ the server verifies",
        "✓ the client recomputes",
        "node-0 loses power",
        "takes the session over",
        "✓ nothing is lost",
        "✓ a quorum certifies",
        "simulate --ui",
        "serve",
        "python -m weir",
    ] {
        (_, rest) = rest.split_once(expected).unwrap_or_else(|| panic!("no `{expected}`:\n{text}"));
    }

    assert_eq!(rest.contains("--release"), cfg!(debug_assertions), "{text}");
    assert!(text.lines().count() < 24, "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    assert!(!text.contains('\x1b'), "{text}");
}

#[test]
fn server_mentions_release_only_in_a_debug_build() {
    let mut server = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["serve", "--port", "0", "--store", "none"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().starts_with("weir is listening"));

    // A graceful shutdown begins only after the whole banner is printed.
    kill_process(Pid::from_child(&server), Signal::TERM).unwrap();
    let rest: String = lines.collect();
    assert!(server.wait().unwrap().success());

    assert_eq!(rest.contains("--release"), cfg!(debug_assertions), "{rest}");
}
