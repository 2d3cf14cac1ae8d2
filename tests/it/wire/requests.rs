//! Tests of solve request parsing: the resulting system and options, or the problem that is
//! returned.

use proptest::prelude::*;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solve::SolveRequest;
use weir_session::prepared::PreparedSession;
use weir_solver::advanced::MatrixArrays;
use weir_solver::{MethodName, PreconditionerName, Solver};

/// Example 9.1 of the specification, verbatim. Its arrays do not form a valid system.
const INVALID_EXAMPLE: &str = r#"{
"matrix": {
"rows": 1000,
"cols": 1000,
"data": {
"values": [2, -1, -1, 2, -1, -1, 2],
"row_indices": [0, 0, 1, 1, 1, 2, 2],
"col_pointers": [0, 2, 5, 7]
},
"format": "csr"
},
"vector": [1, 2, 3],
"method": "hybrid",
"options": {
"tolerance": 1e-8,
"swarm_enabled": true
}
}"#;

/// Example 9.1 corrected to a valid system, with every field from section 2.1 of the specification.
const FULL_EXAMPLE: &str = r#"{
"type": "solve_request",
"session_id": "4dbb51a1-2f0c-4d33-9a3f-0d2f6f2a7a11",
"matrix": {
"rows": 3, "cols": 3, "nnz": 7,
"data": {
"values": [2, -1, -1, 2, -1, -1, 2],
"row_indices": [0, 1, 0, 1, 2, 1, 2],
"col_pointers": [0, 2, 5, 7]
},
"format": "csr"
},
"vector": [1.0, 2.0, 3.0],
"method": "hybrid",
"options": {
"tolerance": 1e-8,
"max_iterations": 10000,
"preconditioner": "jacobi",
"swarm_enabled": true,
"verification_interval": 100
},
"flow_nexus": {
"swarm_topology": "mesh",
"cost_aggregation": "weighted_average",
"verification_strategy": "random_probe"
}
}"#;

fn prepare(body: &str) -> Result<PreparedSession, Problem> {
    SolveRequest::from_json(body.as_bytes())?.assemble()?.try_into()
}

#[track_caller]
fn accepted(body: &str) -> PreparedSession {
    prepare(body).unwrap_or_else(|problem| panic!("{}", problem.detail))
}

fn problem(body: &str) -> Problem {
    match prepare(body) {
        Ok(_) => panic!("unexpectedly accepted: {body}"),
        Err(problem) => problem,
    }
}

fn solve(mut solver: Solver) -> Vec<f64> {
    solver.settle().unwrap();
    solver.iterate()
}

#[test]
fn invalid_example_reports_every_error() {
    let problem = problem(INVALID_EXAMPLE);
    assert_eq!(problem.kind, ProblemKind::InvalidSystem);
    insta::assert_snapshot!(pretty(&problem));
}

#[test]
fn full_example_is_accepted_with_warnings() {
    let session = accepted(FULL_EXAMPLE);
    let warnings: Vec<String> = session
        .warnings
        .iter()
        .map(|warning| format!("{}: {}", warning.pointer, warning.detail))
        .collect();
    insta::assert_snapshot!(warnings.join("\n"));
    assert!(session.stream.live, "`swarm_enabled` makes a session live");
    let options = session.solver.options();
    assert_eq!(options.preconditioner, Some(PreconditionerName::Jacobi));
    assert_eq!((options.method, options.max_iterations), (MethodName::Hybrid, 10_000));
    let x = solve(*session.solver);
    for (found, expected) in x.iter().zip([2.5, 4.0, 3.5]) {
        assert!((found - expected).abs() < 1e-7, "{x:?}");
    }
}

fn pretty(problem: &Problem) -> String {
    let value: serde_json::Value = serde_json::from_slice(&problem.to_json()).unwrap();
    serde_json::to_string_pretty(&value).unwrap()
}

/// Returns a request body with the given `matrix` JSON and a right-hand side of length 2.
fn request_with_matrix(matrix: &str) -> String {
    format!(r#"{{"matrix": {matrix}, "vector": [1, 2]}}"#)
}

#[test]
fn every_matrix_format_yields_the_same_system() {
    let forms = [
        r#"[[4, 1], [0, 3]]"#,
        r#"{"data": [[4, 1], [0, 3]]}"#,
        r#"{"rows": 2, "cols": 2, "data": [4, 1, 0, 3], "format": "dense"}"#,
        r#"{"rows": 2, "cols": 2, "data": {"values": [4, 1, 0, 3]}}"#,
        r#"{"rows": 2, "cols": 2, "data": {"values": [[4, 1], [0, 3]]}, "nnz": 3}"#,
        r#"{"rows": 2, "cols": 2, "nnz": 3, "format": "csr",
            "data": {"values": [4, 1, 3], "col_indices": [0, 1, 1], "row_pointers": [0, 2, 3]}}"#,
        r#"{"rows": 2, "cols": 2, "format": "CSC",
            "data": {"values": [4, 1, 3], "row_indices": [0, 0, 1], "col_pointers": [0, 1, 3]}}"#,
        r#"{"rows": 2, "cols": 2, "format": "coo",
            "data": {"values": [3, 1, 3, 1], "row_indices": [1, 0, 0, 0], "col_indices": [1, 1, 0, 0]}}"#,
    ];
    let expected = accepted(&request_with_matrix(forms[0]));
    for form in forms {
        let session = accepted(&request_with_matrix(form));
        assert_eq!(session.solver.matrix(), expected.solver.matrix(), "{form}");
        assert_eq!(session.solver.b(), expected.solver.b(), "{form}");
        assert_eq!(session.warnings, [], "{form}");
    }
}

#[test]
fn format_that_contradicts_the_arrays_is_rejected() {
    let compressed_rows =
        r#"{"values": [4, 1, 3], "col_indices": [0, 1, 1], "row_pointers": [0, 2, 3]}"#;
    for (format, data) in
        [("csc", compressed_rows), ("csc", "[4, 0, 1, 3]"), ("column-major", "[4, 0, 1, 3]")]
    {
        let matrix = format!(r#"{{"rows": 2, "cols": 2, "format": "{format}", "data": {data}}}"#);
        let body = request_with_matrix(&matrix);
        assert_problem(&body, ProblemKind::InvalidRequest, &["/matrix/format"]);
    }
}

/// Asserts that `body` is rejected with `kind`, and that its field errors have exactly these JSON
/// `pointers`.
fn assert_problem(body: &str, kind: ProblemKind, pointers: &[&str]) {
    let problem = problem(body);
    let found: Vec<_> = problem.errors.iter().map(|entry| entry.pointer.as_str()).collect();
    assert_eq!((problem.kind, found.as_slice()), (kind, pointers), "{body}\n{}", pretty(&problem));
}

#[test]
fn missing_fields_and_the_first_mistyped_one_are_reported() {
    use ProblemKind::InvalidRequest;
    assert_problem("7", InvalidRequest, &[""]);
    assert_problem("{}", InvalidRequest, &["/matrix", "/vector"]);
    assert_problem(r#"{"matrix": 7, "vector": "b"}"#, InvalidRequest, &["/matrix"]);

    assert_problem(
        r#"{"matrix": {"rows": "2", "cols": 2.5, "data": {"values": [1, null]}}, "vector": [1, true]}"#,
        InvalidRequest,
        &["/matrix/rows"],
    );
    assert_problem(
        &request_with_matrix(r#"{"data": {"values": [1]}}"#),
        InvalidRequest,
        &["/matrix/rows", "/matrix/cols"],
    );
    assert_problem(
        &request_with_matrix(r#"{"rows": 2, "cols": 2}"#),
        InvalidRequest,
        &["/matrix/data"],
    );

    assert_problem(&request_with_matrix("[]"), InvalidRequest, &["/matrix"]);
    assert_problem(&request_with_matrix("[1, 2]"), InvalidRequest, &["/matrix/0"]);
    assert_problem(&request_with_matrix("[[1, 2], [3]]"), InvalidRequest, &["/matrix/1"]);
    assert_problem(&request_with_matrix(r#"[[1, 2], "x"]"#), InvalidRequest, &["/matrix/1"]);
    assert_problem(
        &request_with_matrix(r#"{"rows": 3, "cols": 2, "data": [[1, 2], [3, 4]]}"#),
        InvalidRequest,
        &["/matrix/rows"],
    );

    assert_problem(
        &request_with_matrix(
            r#"{"rows": 2, "cols": 2, "data": {"values": [1], "row_indices": [0]}}"#,
        ),
        InvalidRequest,
        &["/matrix/data"],
    );
    assert_problem(
        &request_with_matrix(
            r#"{"rows": 2, "cols": 2, "nnz": 5,
                "data": {"values": [1, 1], "row_indices": [0, 1], "col_indices": [0, 4294967296]}}"#,
        ),
        InvalidRequest,
        &["/matrix/data/col_indices/1", "/matrix/nnz"],
    );

    assert_problem(
        r#"{"matrix": [[1]], "matrix": [[1]], "vector": [1]}"#,
        InvalidRequest,
        &["/matrix"],
    );
}

#[test]
fn out_of_range_options_are_all_reported() {
    assert_problem(
        r#"{"matrix": [[1]], "vector": [1], "method": "conjugate", "type": "cost_update", "options": {
            "tolerance": 0, "max_iterations": 0, "damping": 2, "restart": 1001, "sweep": "up",
            "preconditioner": "agm", "max_memory_bytes": 0, "time_budget_ms": 0, "max_x_partial_entries": -1,
            "update_every": 0, "flush_interval_ms": 1001}}"#,
        ProblemKind::InvalidRequest,
        &[
            "/method",
            "/type",
            "/options/tolerance",
            "/options/max_iterations",
            "/options/damping",
            "/options/restart",
            "/options/sweep",
            "/options/preconditioner",
            "/options/max_memory_bytes",
            "/options/time_budget_ms",
            "/options/max_x_partial_entries",
            "/options/update_every",
            "/options/flush_interval_ms",
        ],
    );
}

#[test]
fn misspelled_option_is_rejected_with_a_suggestion() {
    let body = r#"{"matrix": [[1]], "vector": [1], "options": {"tolerence": 0.5, "colour": 1}}"#;
    let errors = SolveRequest::from_json(body.as_bytes()).unwrap_err().errors;
    let pointers = Vec::from_iter(errors.iter().map(|error| error.pointer.as_str()));
    assert_eq!(pointers, ["/options/tolerence", "/options/colour"]);
    assert!(errors[0].detail.contains("`tolerance`"), "{errors:?}");
}

#[test]
fn invalid_system_errors_point_to_the_field() {
    use ProblemKind::InvalidSystem;
    let compressed = |values, row_indices, col_pointers| {
        request_with_matrix(&format!(
            r#"{{"rows": 2, "cols": 2, "data": {{"values": {values}, "row_indices": {row_indices},
                "col_pointers": {col_pointers}}}}}"#
        ))
    };

    assert_problem(
        &compressed("[1, 1]", "[0, 2]", "[0, 1, 2]"),
        InvalidSystem,
        &["/matrix/data/row_indices/1"],
    );
    assert_problem(
        &compressed("[1, 1]", "[0, 1]", "[0, 1]"),
        InvalidSystem,
        &["/matrix/data/col_pointers", "/matrix/data/col_pointers/1"],
    );

    assert_problem(
        &request_with_matrix("[[1, 2, 3], [3, 4, 5]]"),
        InvalidSystem,
        &["/matrix/cols"],
    );
    assert_problem(
        &request_with_matrix("[[]]"),
        InvalidSystem,
        &["/matrix/cols", "/matrix/cols", "/vector"],
    );
    assert_problem(r#"{"matrix": [[1, 0], [0, 1]], "vector": [1]}"#, InvalidSystem, &["/vector"]);
}

#[test]
fn unsuitable_method_is_rejected_with_a_hint() {
    let problem = problem(r#"{"matrix": [[2, 1], [0, 2]], "vector": [1, 1], "method": "cg"}"#);
    assert_eq!(problem.kind, ProblemKind::UnsuitableMethod);
    assert!(problem.hint.is_some_and(|hint| hint.contains("hybrid")));
}

#[test]
fn byte_order_mark_is_skipped() {
    let request =
        SolveRequest::from_json("\u{feff}{\"matrix\": [[2]], \"vector\": [4]}".as_bytes());
    assert_eq!(request.unwrap().vector, [4.0]);
}

#[test]
fn malformed_json_errors_report_their_location() {
    let not_finite = problem(r#"{"matrix": [[NaN]], "vector": [1]}"#);
    assert_eq!(not_finite.kind, ProblemKind::MalformedBody);
    assert_eq!(not_finite.errors[0].pointer, "/matrix/0/0");
    assert!(not_finite.detail.contains("expected a finite number"), "{}", not_finite.detail);
    assert_eq!(problem("").kind, ProblemKind::MalformedBody);
    let not_utf8 = SolveRequest::from_json(b"{\"a\": \"\xff\"}").unwrap_err();
    assert_eq!(not_utf8.detail, "invalid UTF-8 at byte 7; encode the body as UTF-8");
}

fn request_json(arrays: &MatrixArrays, order: usize) -> String {
    let data = match arrays {
        MatrixArrays::Coordinates { row_indices, col_indices, values } => serde_json::json!({
            "values": values, "row_indices": row_indices, "col_indices": col_indices,
        }),
        other => panic!("{other:?}"),
    };
    let matrix = serde_json::json!({"rows": order, "cols": order, "data": data, "nnz": null});
    serde_json::json!({"matrix": matrix, "vector": vec![0.5; order]}).to_string()
}

proptest! {
    #[test]
    fn coordinate_arrays_round_trip(
        entries in prop::collection::vec((0u32..9, 0u32..9, -1e300..1e300), 0..40)
    ) {
        let arrays = MatrixArrays::Coordinates {
            row_indices: entries.iter().map(|entry| entry.0).collect(),
            col_indices: entries.iter().map(|entry| entry.1).collect(),
            values: entries.iter().map(|entry| entry.2).collect(),
        };
        let request = SolveRequest::from_json(request_json(&arrays, 9).as_bytes());
        let request = request.map_err(|problem| TestCaseError::fail(problem.detail))?;
        prop_assert_eq!(&request.arrays, &arrays);
        prop_assert_eq!((request.rows, request.cols, request.vector.len()), (9, 9, 9));
    }

    #[test]
    fn mutated_request_never_panics(position in 0usize..FULL_EXAMPLE.len(), replacement in "\\PC{0,4}") {
        let before = &FULL_EXAMPLE[..position];
        let after = &FULL_EXAMPLE[position + 1..];
        let body = format!("{before}{replacement}{after}");
        let _ = prepare(&body);
    }
}

#[test]
fn other_topologies_fall_back_to_mesh_with_a_warning() {
    for (topology, warnings) in [("mesh", 0), ("ring", 1)] {
        let body = format!(
            r#"{{"matrix": [[1]], "vector": [1], "flow_nexus": {{"swarm_topology": "{topology}"}}}}"#
        );
        let found = SolveRequest::from_json(body.as_bytes()).unwrap().warnings;
        assert_eq!(found.len(), warnings);
        for warning in &found {
            assert_eq!(warning.pointer, "/flow_nexus/swarm_topology");
            assert!(warning.detail.contains("forwarded directly"), "{}", warning.detail);
        }
    }
}

#[test]
fn unknown_topology_or_verification_strategy_is_rejected() {
    for (field, known) in [("swarm_topology", "mesh"), ("verification_strategy", "random_probe")] {
        let problem = problem(&FULL_EXAMPLE.replace(known, "other"));
        assert_eq!((problem.kind, problem.errors.len()), (ProblemKind::InvalidRequest, 1));
        assert_eq!(problem.errors[0].pointer, format!("/flow_nexus/{field}"));
        assert!(problem.errors[0].expected.as_ref().unwrap().contains(known));
    }
}
