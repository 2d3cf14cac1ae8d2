//! End-to-end tests of `weir solve --entries`.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use weir_formats::matrix_market::{ReadLimits, read_matrix, write_matrix, write_vector};
use weir_solver::advanced::LinearSystem;
use weir_solver::{gallery, solve};

use crate::support::{dense_solution, to_dense};

fn weir(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_weir"))
        .arg("solve")
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("Cargo builds the binary for integration tests")
}

fn parse_report(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn write_system(directory: &TempDir, system: &LinearSystem) -> String {
    let path = directory.path().join("A.mtx");
    write_matrix(&mut std::fs::File::create(&path).unwrap(), system.matrix(), &[]).unwrap();
    let b = directory.path().join("A_b.mtx");
    write_vector(&mut std::fs::File::create(b).unwrap(), system.b(), &[]).unwrap();
    path.to_str().unwrap().to_owned()
}

fn grid_path(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("scenarios/systems/{name}.mtx"));
    path.to_str().unwrap().to_owned()
}

#[test]
fn entries_are_within_their_proven_bounds() {
    let directory = TempDir::new().unwrap();
    let system = gallery::diagonally_dominant(200, 1_000, 3).unwrap();
    let x = dense_solution(&to_dense(&system), system.b()).unwrap();
    let path = write_system(&directory, &system);

    let output = weir(&[&path, "--entries", "0,150,199", "--accuracy", "1e-5", "--json"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");

    let report = parse_report(&output);
    for (entry, index) in report["entries"].as_array().unwrap().iter().zip([0, 150, 199]) {
        assert_eq!(
            (&entry["entry"], &entry["error_bound"]["kind"]),
            (&index.into(), &"proven".into())
        );
        let bound = entry["error_bound"]["absolute"].as_f64().unwrap();
        assert!((entry["value"].as_f64().unwrap() - x[index]).abs() <= bound + 1e-13, "{entry}");
        assert!(bound <= 1e-5 * x[index].abs() * (1.0 + 1e-9), "{entry}");
    }
}

#[test]
fn text_output_reports_fallback_to_a_full_solve() {
    let output = weir(&[&grid_path("case9241pegase"), "--entries", "17", "--accuracy", "1e-7"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0), "{text}");
    for part in ["9,240 unknowns", "x[17]", "estimated", "solve: ", "solved the whole system"] {
        assert!(text.contains(part), "`{part}` not found in: {text}");
    }
}

#[test]
fn grid_entries_match_a_full_solve() {
    let file = std::fs::File::open(grid_path("case9241pegase")).unwrap();
    let parsed = read_matrix(std::io::BufReader::new(file), ReadLimits::default()).unwrap();
    let b = vec![1.0; parsed.rows];
    let system = LinearSystem::assemble(parsed.rows, parsed.cols, parsed.arrays, b).unwrap();

    let directory = TempDir::new().unwrap();
    let path = write_system(&directory, &system);
    let output = weir(&[&path, "--entries", "5,9239", "--absolute-accuracy", "1e-4", "--json"]);
    let report = parse_report(&output);

    let options = weir_solver::Options { tolerance: 1e-12, ..weir_solver::Options::default() };
    let x = solve(system.matrix(), system.b(), options).unwrap().x;
    for (entry, index) in report["entries"].as_array().unwrap().iter().zip([5, 9_239]) {
        let bound = entry["error_bound"]["absolute"].as_f64().unwrap();
        let error = (entry["value"].as_f64().unwrap() - x[index]).abs();
        assert!(error <= 2.0 * bound && entry["end"] == "reached", "{error:e}: {entry}");
    }
}

#[test]
fn missed_accuracy_exits_with_1_and_invalid_input_with_2() {
    let directory = TempDir::new().unwrap();
    let path = write_system(&directory, &gallery::poisson_2d(100, 3).unwrap());

    let over_budget = weir(&[
        &path,
        "--entries",
        "5050",
        "--accuracy",
        "1e-9",
        "--max-touched-entries",
        "100000",
    ]);
    assert_eq!(over_budget.status.code(), Some(1), "{over_budget:?}");
    assert!(String::from_utf8_lossy(&over_budget.stdout).contains("work limit"), "{over_budget:?}");

    let ieee = grid_path("ieee118");
    let too_many = vec!["1"; 1_001].join(",");
    for (arguments, expected) in [
        (vec!["--entries", "5,900"], "900"),
        (vec!["--entries", "x"], "x"),
        (vec!["--entries", &too_many], "1000"),
        (vec!["--entries", "1", "--accuracy", "2"], "less than 1"),
        (vec!["--entries", "1", "--confidence", "0.1"], "0.5"),
        (vec!["--entries", "1", "--method", "cg"], "--method"),
        (vec!["--accuracy", "1e-3"], "--entries"),
    ] {
        let output = weir(&[&[ieee.as_str()], arguments.as_slice()].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {error}");
        assert!(error.contains(expected), "{arguments:?}: `{expected}` not found in: {error}");
    }
}
