//! Regression cases: systems that other solvers are reported to solve incorrectly, each
//! representing a class of problems.
//!
//! The expected values are independent of weir. They were computed exactly, with 60 digits, or by
//! SciPy 1.17.1 (`scipy.sparse.linalg.spsolve(mmread(A), mmread(b))`).

use std::process::{Command, Stdio};

use serde_json::Value;

fn case_path(name: &str) -> String {
    format!("{}/tests/it/cases/{name}.mtx", env!("CARGO_MANIFEST_DIR"))
}

/// Runs `weir solve CASE ARGUMENTS… --json` and returns the exit code, the JSON report and `x`.
fn solve(name: &str, arguments: &[&str]) -> (i32, Value, Vec<f64>) {
    let directory = tempfile::TempDir::new().unwrap();
    let output = directory.path().join("x.mtx");
    let run = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["solve", &case_path(name), "--json", "--output", output.to_str().unwrap()])
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("Cargo builds the binary for integration tests");
    let report: Value =
        serde_json::from_slice(&run.stdout).unwrap_or_else(|error| panic!("{error}: {run:?}"));
    let text = std::fs::read_to_string(&output).expect("the solution file was written");
    let numbers = text.lines().filter(|line| !line.starts_with('%')).skip(1);
    (run.status.code().unwrap(), report, numbers.map(|line| line.parse().unwrap()).collect())
}

/// Asserts that the case converges and that `x` matches the `(index, value)` pairs in `expected`
/// within the absolute `tolerance`. Returns the JSON report.
fn assert_converges(
    name: &str,
    arguments: &[&str],
    expected: &[(usize, f64)],
    tolerance: f64,
) -> Value {
    let (code, report, x) = solve(name, arguments);
    assert_eq!((code, &report["end_reason"]), (0, &Value::from("converged")), "{report:#}");
    for &(index, value) in expected {
        assert!(
            (x[index] - value).abs() <= tolerance,
            "x[{index}] = {}, expected {value}: {report:#}",
            x[index]
        );
    }
    report
}

fn indexed(values: &[f64]) -> Vec<(usize, f64)> {
    values.iter().copied().enumerate().collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[test]
fn penalty_rows_do_not_mask_errors_in_other_rows() {
    let expected = [(0, 300.0), (1000, 330.57664654), (1477, 392.91888619), (1500, 349.41456665)];
    assert_converges("penalty-3d", &[], &expected, 1e-6);
    let line: Vec<f64> = (0..40).map(|i| f64::from(i) / 39.0).collect();
    assert_converges("penalty-1d", &["-m", "cg", "-p", "jacobi"], &indexed(&line), 1e-8);
    assert_converges("penalty-1d", &[], &indexed(&line), 1e-8);
}

#[test]
fn ill_conditioned_direct_solve_reports_its_accuracy() {
    let expected = [(0, 1.0000007263852604), (1, 0.9999949020261722), (7, 1.0000054341133766)];
    let report = assert_converges("kkt-121", &[], &expected, 1e-9);
    assert_eq!(report["error_bound"]["kind"], "estimated", "{report:#}");
    assert!(report["error_bound"]["relative"].as_f64().unwrap() < 1e-9, "{report:#}");

    let expected = [(0, 0.9999999712869407), (7, 1.250404479048926), (8, 0.7069454941952766)];
    let report = assert_converges("hilbert-12", &[], &expected, 1e-9);
    assert!(text(&report["accuracy_warning"]).contains("no correct digits"), "{report:#}");
}

#[test]
fn accurate_solution_converges_at_the_rounding_floor() {
    let (code, report, x) = solve("closed-switch", &[]);
    assert_eq!((code, &report["end_reason"]), (0, &Value::from("converged")), "{report:#}");
    assert!(report["relative_residual"].as_f64().unwrap() > 1e-8, "{report:#}");
    for (x, expected) in x.iter().zip([-0.2, -0.2, -0.4]) {
        assert!((x - expected).abs() < 1e-11, "expected {expected}, found {x}");
    }
    assert!(report["error_bound"]["absolute"].as_f64().unwrap() < 1e-10, "{report:#}");
    assert_eq!(report["rounding_limited"], true, "{report:#}");
    // An iterative method stops at the rounding floor too, and its bound covers its larger error.
    let (code, report, x) = solve("closed-switch", &["-m", "cg"]);
    assert_eq!((code, &report["rounding_limited"]), (0, &Value::from(true)), "{report:#}");
    let bound = report["error_bound"]["absolute"].as_f64().unwrap();
    assert!((x[0] + 0.2).abs() <= bound + 1e-11, "{x:?}: {report:#}");
}

#[test]
fn consistent_singular_systems_are_solved() {
    // The least-squares solution, computed by SVD (`numpy.linalg.lstsq`) and checked by hand.
    let grid = [0.0256140350877193, -0.04175438596491228, 0.01614035087719298];
    let report = assert_converges("no-slack-balanced", &[], &indexed(&grid), 1e-12);
    assert_eq!(report["undetermined"][0]["freedom"], "constant", "{report:#}");

    // The minimum-norm solution, which is orthogonal to the null vector [1, -2, 1].
    let min_norm = [-1.0 / 18.0, 1.0 / 9.0, 5.0 / 18.0];
    let report = assert_converges("ranks-123", &[], &indexed(&min_norm), 1e-12);
    assert_eq!(report["undetermined"][0]["freedom"], "vector", "{report:#}");

    // Row i sums x[i] and its two neighbors, and x[i] = i + 1 is a solution.
    let (code, report, x) = solve("ring", &[]);
    assert_eq!(code, 0, "{report:#}");
    for i in 0..12 {
        let neighbors = [(i + 11) % 12, i, (i + 1) % 12];
        let expected: usize = neighbors.iter().map(|index| index + 1).sum();
        let sum: f64 = neighbors.iter().map(|index| x[*index]).sum();
        assert!((sum - expected as f64).abs() < 1e-10, "{x:?}");
    }
    assert_eq!(report["undetermined"].as_array().map(Vec::len), Some(2), "{report:#}");
}

#[test]
fn inconsistent_singular_system_reports_its_imbalance() {
    let (code, report, x) = solve("no-slack-unbalanced", &[]);
    assert_eq!((code, &report["end_reason"]), (1, &Value::from("singular")), "{report:#}");
    let imbalance = report["undetermined"][0]["excess"].as_f64().unwrap();
    assert!((imbalance + 2.0).abs() < 1e-9, "{report:#}");
    let hint = text(&report["hint"]);
    assert!(hint.contains("balance") && hint.contains("or ground x["), "{hint}");
    assert!(x.iter().all(|x| x.abs() < 10.0), "{x:?}");
}

#[test]
fn disconnected_unknown_is_free_and_the_rest_is_solved() {
    let report = assert_converges("dead-bus", &[], &[(0, -0.05), (1, -0.09)], 1e-12);
    assert_eq!(report["undetermined"][0]["freedom"], "arbitrary", "{report:#}");
}

#[test]
fn arrowhead_matrix_solves_in_little_memory_and_by_krylov_methods() {
    let ones = indexed(&[1.0; 1_500]);
    assert_converges("arrow", &["--max-memory", "1MiB"], &ones, 1e-9);
    assert_converges("arrow", &["--max-memory", "1MiB", "-m", "direct"], &ones, 1e-9);
    for method in ["gmres", "bicgstab"] {
        assert_converges("arrow", &["-m", method], &ones, 1e-6);
        // If the requested preconditioner is the cause of the failure, the hint is to omit it.
        let (code, report, _) = solve("arrow", &["-m", method, "-p", "ilu"]);
        assert_eq!((code, text(&report["end_reason"])), (1, "unsuitable_preconditioner"));
        let hint = text(&report["hint"]);
        assert!(hint.contains("omit `preconditioner`"), "{hint}");
    }
}
