//! Tests of interactive output, with the binary running in a pseudo-terminal created by `script`
//! (util-linux).

use std::process::{Command, Output, Stdio};

use crate::support::terminal::slow_system;

/// Runs `weir ARGUMENTS` with all standard streams on a 100-column terminal. Returns the terminal
/// output and the exit code.
fn run_in_terminal(arguments: &str) -> (String, Option<i32>) {
    let weir = env!("CARGO_BIN_EXE_weir");
    let output: Output = Command::new("script")
        .args(["--quiet", "--return", "--command"])
        .arg(format!("stty cols 100 rows 40 && '{weir}' {arguments}"))
        .arg("/dev/null")
        .env("TERM", "xterm-256color")
        .env_remove("NO_COLOR")
        .env_remove("CI")
        .stdin(Stdio::null())
        .output()
        .expect("`script` from util-linux is installed (run `.ci/run setup`)");
    (String::from_utf8(output.stdout).unwrap(), output.status.code())
}

const SLOW_FLAGS: &str = "--method jacobi --max-iterations 100000000 --time-budget 1s";

/// The values shown by one redraw of the progress bar.
#[derive(Debug)]
struct BarState {
    percent: u32,
    iteration: u64,
    residual: f64,
}

/// Parses a line such as `… 19 % iteration 200, residual 3.1e-2, ×0.983`.
fn parse_bar(line: &str) -> Option<BarState> {
    let (before, after) = line.split_once(" % iteration ")?;
    let percent = before.rsplit(' ').next()?.parse().ok()?;
    let (iteration, after) = after.split_once(", residual ")?;
    let residual = after.split(',').next()?.trim().parse().ok()?;
    Some(BarState { percent, iteration: iteration.parse().ok()?, residual })
}

#[test]
fn progress_bar_tracks_residual_and_is_cleared() {
    let (_directory, path) = slow_system();
    let (screen, code) = run_in_terminal(&format!("solve {path} {SLOW_FLAGS}"));
    assert_eq!(code, Some(1), "{screen}");
    let states: Vec<BarState> = screen.split('\r').filter_map(parse_bar).collect();
    assert!(states.len() >= 3, "expected at least 3 redraws in one second: {screen}");
    for pair in states.windows(2) {
        assert!(pair[0].iteration <= pair[1].iteration, "{pair:?}");
        assert!(pair[0].residual >= pair[1].residual, "{pair:?}");
        assert!(pair[0].percent <= pair[1].percent && pair[1].percent <= 100, "{pair:?}");
    }
    let first = &states[0];
    let last = &states[states.len() - 1];
    assert!(first.iteration < last.iteration && first.residual > last.residual, "{states:?}");
    // The bar is cleared before the summary is printed.
    let (_, summary) = screen.rsplit_once("\x1b[2K").expect("the progress bar is cleared");
    assert!(parse_bar(summary).is_none() && summary.contains("time budget"), "{summary}");
}

#[test]
fn demo_marks_its_checks_in_color() {
    let (screen, code) = run_in_terminal("demo");
    assert_eq!(code, Some(0), "{screen}");
    assert!(screen.contains("\x1b[32m✓"), "{screen}");
}
