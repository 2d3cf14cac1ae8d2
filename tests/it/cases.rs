//! Systems that people have reported to be solved wrongly by others, each for its whole kind. What is right was found
//! without weir: exactly, with 60 digits, or by SciPy 1.17.1 (`scipy.sparse.linalg.spsolve(mmread(A), mmread(b))`).

use std::process::{Command, Stdio};

use serde_json::Value;

fn case(name: &str) -> String {
    format!("{}/tests/it/cases/{name}.mtx", env!("CARGO_MANIFEST_DIR"))
}

/// Runs `weir solve CASE ARGUMENTS… --json`; exit code, document and `x`.
fn solve(name: &str, arguments: &[&str]) -> (i32, Value, Vec<f64>) {
    let directory = tempfile::TempDir::new().unwrap();
    let output = directory.path().join("x.mtx");
    let run = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(["solve", &case(name), "--json", "--output", output.to_str().unwrap()])
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("the binary was built for this test");
    let document: Value =
        serde_json::from_slice(&run.stdout).unwrap_or_else(|error| panic!("{error}: {run:?}"));
    let text = std::fs::read_to_string(&output).expect("x was written");
    let numbers = text.lines().filter(|line| !line.starts_with('%')).skip(1);
    (run.status.code().unwrap(), document, numbers.map(|line| line.parse().unwrap()).collect())
}

/// The case converges, to what is known of `x`.
fn check(name: &str, arguments: &[&str], known: &[(usize, f64)], tolerance: f64) -> Value {
    let (code, document, x) = solve(name, arguments);
    assert_eq!((code, &document["end_reason"]), (0, &Value::from("converged")), "{document:#}");
    for &(at, value) in known {
        assert!(
            (x[at] - value).abs() <= tolerance,
            "x[{at}] = {}, not {value}: {document:#}",
            x[at]
        );
    }
    document
}

fn all(values: &[f64]) -> Vec<(usize, f64)> {
    values.iter().copied().enumerate().collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[test]
fn what_a_penalty_holds_does_not_speak_for_the_rest() {
    let known = [(0, 300.0), (1000, 330.57664654), (1477, 392.91888619), (1500, 349.41456665)];
    check("penalty-3d", &[], &known, 1e-6);
    let line: Vec<f64> = (0..40).map(|i| f64::from(i) / 39.0).collect();
    check("penalty-1d", &["-m", "cg", "-p", "jacobi"], &all(&line), 1e-8);
    check("penalty-1d", &[], &all(&line), 1e-8);
}

#[test]
fn a_factorisation_gives_what_it_can_and_says_how_good_that_is() {
    let known = [(0, 1.0000007263852604), (1, 0.9999949020261722), (7, 1.0000054341133766)];
    let document = check("kkt-121", &[], &known, 1e-9);
    assert_eq!(document["error_bound"]["kind"], "estimated", "{document:#}");
    assert!(document["error_bound"]["relative"].as_f64().unwrap() < 1e-9, "{document:#}");

    let known = [(0, 0.9999999712869407), (7, 1.250404479048926), (8, 0.7069454941952766)];
    let document = check("hilbert-12", &[], &known, 1e-9);
    assert!(text(&document["accuracy_warning"]).contains("no digit"), "{document:#}");
}

#[test]
fn a_residual_that_64_bits_cannot_have_is_not_asked_of_an_x_that_is_right() {
    let (code, document, x) = solve("closed-switch", &[]);
    assert_eq!((code, &document["end_reason"]), (0, &Value::from("converged")), "{document:#}");
    assert!(document["relative_residual"].as_f64().unwrap() > 1e-8, "{document:#}");
    for (x, known) in x.iter().zip([-0.2, -0.2, -0.4]) {
        assert!((x - known).abs() < 1e-11, "{x} is not {known}");
    }
    assert!(document["error_bound"]["absolute"].as_f64().unwrap() < 1e-10, "{document:#}");
    assert_eq!(document["rounding_limited"], true, "{document:#}");
    // An iterative method stops at the rounding floor too, and its bound covers its larger error.
    let (code, document, x) = solve("closed-switch", &["-m", "cg"]);
    assert_eq!((code, &document["rounding_limited"]), (0, &Value::from(true)), "{document:#}");
    let bound = document["error_bound"]["absolute"].as_f64().unwrap();
    assert!((x[0] + 0.2).abs() <= bound + 1e-11, "{x:?}: {document:#}");
}

#[test]
fn singular_systems_that_balance_have_a_solution_that_is_one_of_many() {
    // Least squares by SVD, `numpy.linalg.lstsq`, and by hand.
    let grid = [0.0256140350877193, -0.04175438596491228, 0.01614035087719298];
    let document = check("no-slack-balanced", &[], &all(&grid), 1e-12);
    assert_eq!(document["undetermined"][0]["freedom"], "constant", "{document:#}");

    // A x = b, and of least norm: nothing of [1, -2, 1] is in it.
    let least = [-1.0 / 18.0, 1.0 / 9.0, 5.0 / 18.0];
    let document = check("ranks-123", &[], &all(&least), 1e-12);
    assert_eq!(document["undetermined"][0]["freedom"], "vector", "{document:#}");

    // x[i] = i + 1 solves it: each entry with both of its neighbours.
    let (code, document, x) = solve("ring", &[]);
    assert_eq!(code, 0, "{document:#}");
    for i in 0..12 {
        let three = [(i + 11) % 12, i, (i + 1) % 12];
        let known: usize = three.iter().map(|at| at + 1).sum();
        let sum: f64 = three.iter().map(|at| x[*at]).sum();
        assert!((sum - known as f64).abs() < 1e-10, "{x:?}");
    }
    assert_eq!(document["undetermined"].as_array().map(Vec::len), Some(2), "{document:#}");
}

#[test]
fn singular_systems_without_a_solution_say_what_does_not_balance() {
    let (code, document, x) = solve("no-slack-unbalanced", &[]);
    assert_eq!((code, &document["end_reason"]), (1, &Value::from("singular")), "{document:#}");
    let lacks = document["undetermined"][0]["excess"].as_f64().unwrap();
    assert!((lacks + 2.0).abs() < 1e-9, "{document:#}");
    let hint = text(&document["hint"]);
    assert!(hint.contains("balance") && hint.contains("or hold x["), "{hint}");
    assert!(x.iter().all(|x| x.abs() < 10.0), "{x:?}");
}

#[test]
fn an_unknown_that_no_row_names_is_free_and_the_rest_is_solved() {
    let document = check("dead-bus", &[], &[(0, -0.05), (1, -0.09)], 1e-12);
    assert_eq!(document["undetermined"][0]["freedom"], "arbitrary", "{document:#}");
}

#[test]
fn an_arrow_is_solved_in_little_memory_and_by_any_krylov_method() {
    let ones = all(&[1.0; 1_500]);
    check("arrow", &["--memory-limit", "1"], &ones, 1e-9);
    check("arrow", &["--memory-limit", "1", "-m", "direct"], &ones, 1e-9);
    for method in ["gmres", "bicgstab"] {
        check("arrow", &["-m", method], &ones, 1e-6);
        // What leads out of a preconditioner that was asked for is just that.
        let (code, document, _) = solve("arrow", &["-m", method, "-p", "ilu"]);
        assert_eq!((code, text(&document["end_reason"])), (1, "unsuitable_preconditioner"));
        let hint = text(&document["hint"]);
        assert!(hint.contains("leave the preconditioner out"), "{hint}");
    }
}
