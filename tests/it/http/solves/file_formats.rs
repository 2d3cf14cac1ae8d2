//! Tests that the server accepts the same file formats as the command line.

use std::fs;

use serde_json::Value;

use crate::files::{case_path, gzip};
use crate::numpy::with_declared_size;
use crate::support::http::client::{Response, get, post_json, request};
use crate::support::http::file_formats::{EXAMPLE_POTENTIALS, example_edges};
use crate::support::http::server::TestServer;

const SOLVE: &str = "POST /api/v1/solve-stream?max_x_partial_entries=all";

fn post_file(server: &TestServer, body: &[u8]) -> Response {
    request(server.address, SOLVE, &[("content-type", "text/x-matrix-market")], body)
}

fn check_solved(response: Response, expected: &[f64]) {
    let frames: Vec<Value> = response.frames().collect();
    assert_eq!(frames.last().unwrap()["reason"], "converged", "{frames:?}");
    let x =
        frames.iter().rev().find_map(|frame| frame["x"].as_array()).expect("a frame contains x");
    let x: Vec<f64> = x.iter().map(|value| value.as_f64().unwrap()).collect();
    assert_eq!(x.len(), expected.len());
    assert!(
        x.iter().zip(expected).all(|(found, expected)| (found - expected).abs() < 1e-7),
        "{x:?}"
    );
}

#[test]
fn unsorted_csr_rows_are_accepted() {
    let server = TestServer::start();
    let unsorted = fs::read_to_string(case_path("unsorted-csr.json")).unwrap();
    check_solved(post_json(server.address, "/api/v1/solve-stream", &unsorted), &[1.0, 1.0]);
    // The result of `D @ E` in SciPy 1.17, which has unsorted column indices. The vector is `A`
    // times `[1, 2, 3]`.
    let product = r#"{"matrix": {"rows": 3, "cols": 3, "data": {"row_pointers": [0, 3, 4, 7],
        "col_indices": [2, 1, 0, 1, 2, 1, 0], "values": [1, 4, 7, 3, 4, 2, 21]}}, "vector": [18, 6, 37]}"#;
    check_solved(post_json(server.address, "/api/v1/solve-stream", product), &[1.0, 2.0, 3.0]);
}

#[test]
fn harwell_boeing_fortran_and_gzip_files_are_read() {
    let server = TestServer::start();
    let springs = fs::read(case_path("harwell-boeing.mtx")).unwrap();
    check_solved(post_file(&server, &springs), &[1.5, 2.0, 1.5]);
    let exponents = fs::read(case_path("fortran-exponent.mtx")).unwrap();
    check_solved(post_file(&server, &exponents), &[1.0, 4.0]);
    // Gzip is detected without a `Content-Encoding` header.
    check_solved(post_file(&server, &gzip(&exponents)), &[1.0, 4.0]);
}

#[test]
fn inconsistent_files_are_rejected_with_the_cause() {
    let server = TestServer::start();
    for (name, cause) in [("pattern-with-values.mtx", "`4`"), ("two-sizes.mtx", "`3 2`")] {
        let response = post_file(&server, &fs::read(case_path(name)).unwrap());
        assert_eq!(response.status, 400);
        let problem = response.json();
        assert_eq!(problem["type"], "/problems/malformed-body");
        assert!(problem["detail"].as_str().unwrap().contains(cause), "{problem}");
    }
}

/// Sends a multipart form with the given named parts.
pub(crate) fn post_form(server: &TestServer, path: &str, parts: &[(&str, &[u8])]) -> Response {
    let mut body = vec![];
    for (name, content) in parts {
        let head = format!("--part\r\ncontent-disposition: form-data; name=\"{name}\"\r\n\r\n");
        body.extend_from_slice(head.as_bytes());
        body.extend_from_slice(content);
        body.extend_from_slice(b"\r\n");
    }
    body.extend_from_slice(b"--part--\r\n");
    let headers = [("content-type", "multipart/form-data; boundary=part")];
    request(server.address, path, &headers, &body)
}

#[test]
fn numpy_files_are_accepted_as_systems_and_updates() {
    let server = TestServer::start();
    let file = |name: &str| fs::read(case_path("numpy").join(name)).unwrap();
    let matrix = file("csr.npz");
    let vector = file("b.npy");
    let parts = [("matrix", &matrix[..]), ("vector", &vector)];
    check_solved(post_form(&server, SOLVE, &parts), &[1.0, 2.0, 3.0, 4.0]);

    let opened = post_form(&server, "POST /api/v1/sessions?live=true&wait_ms=10000", &parts);
    let session = format!("/api/v1/sessions/{}", opened.json()["session_id"].as_str().unwrap());
    // The file adds 1 to `b[0]`, and sets `b[3]` to 8 and `A[2, 1]` to -1. The update is keyed, so
    // resending it has no effect.
    let costs = format!("POST {session}/costs?source_node=meter&sequence=1&wait_ms=10000");
    let headers = [("content-type", "application/x-npz")];
    for status in ["accepted", "duplicate"] {
        let response = request(server.address, &costs, &headers, &file("changes.npz")).json();
        assert_eq!(response["status"], status, "{response}");
    }

    let solution = get(server.address, &format!("{session}/solution")).json();
    // Computed with `numpy.linalg.solve`.
    let expected = [1.2057416267942584, 1.8229665071770333, 2.0861244019138754, 2.5215311004784686];
    let x = solution["x"].as_array().unwrap().iter().map(|value| value.as_f64().unwrap());
    assert!(x.zip(expected).all(|(found, expected)| (found - expected).abs() < 1e-7), "{solution}");

    let rejected = request(server.address, &format!("POST {session}/costs"), &headers, &matrix);
    let status = rejected.status;
    let problem = rejected.json();
    assert_eq!((status, &problem["errors"][0]["pointer"]), (422, &"/_is_array".into()));
}

#[test]
fn archive_cannot_inflate_beyond_the_body_limit() {
    let server = TestServer::with_config(|http, _| http.max_body_bytes = 1 << 20);
    let bomb = with_declared_size(fs::read(case_path("numpy").join("csr.npz")).unwrap(), 1 << 30);
    let response = post_form(&server, SOLVE, &[("matrix", &bomb)]);
    assert_eq!(response.status, 413);
    // If an archive understates its size, decompression stops at the declared size.
    let understated = with_declared_size(fs::read(case_path("numpy").join("csr.npz")).unwrap(), 10);
    assert_eq!(post_form(&server, SOLVE, &[("matrix", &understated)]).status, 400);
}

#[test]
fn edge_table_is_solved_as_a_resistor_network() {
    let server = TestServer::start();
    let edges = example_edges().as_bytes();
    let parts = [("edges", edges), ("ground", b"0"), ("inject", b"battery=1")];
    check_solved(post_form(&server, SOLVE, &parts), &EXAMPLE_POTENTIALS);
    // With the lamp grounded too, the paths have 2 Ω and 4 Ω.
    let parts = [&parts[..], &[("ground", b"lamp")]].concat();
    check_solved(post_form(&server, SOLVE, &parts), &[4.0 / 3.0, 1.0]);
}

#[test]
fn injections_are_uploaded_as_a_table() {
    let server = TestServer::start();
    let edges = &b"Feeder 12\r\nfrom;to;ohm\r\nS\xfcd;b;0,5\r\nb;g;2\r\n;;\r\n"[..];
    let table = "node,injection\nSüd,3\n".as_bytes();
    let parts = [("edges", edges), ("ground", b"g"), ("inject", table), ("inject", b"b=-1")];
    check_solved(post_form(&server, SOLVE, &parts), &[5.5, 4.0]);
}

#[test]
fn unknown_column_of_an_edge_table_causes_a_warning() {
    let server = TestServer::start();
    let edges = &b"from,to,ohm,length\na,0,2,5"[..];
    let parts = [("edges", edges), ("ground", b"0"), ("inject", b"a=1")];
    let opened = post_form(&server, SOLVE, &parts).frames().next().unwrap();
    let created = post_form(&server, "POST /api/v1/sessions", &parts).json();
    for response in [opened, created] {
        assert!(response["warnings"].to_string().contains("`length`"), "{response}");
    }
}

#[test]
fn misnamed_column_or_part_is_rejected_with_a_suggestion() {
    let server = TestServer::start();
    let upload = |column: &str, ground: &str| {
        let edges = format!("from,to,ohm,{column}\na,0,2,5");
        let parts = [("edges", edges.as_bytes()), (ground, b"0"), ("inject", b"a=1")];
        post_form(&server, SOLVE, &parts).json()["detail"].take()
    };
    for (column, ground, intended) in [
        ("maximum", "ground", "max"),
        ("Min Flow", "ground", "min"),
        ("limt", "ground", "limit"),
        ("capacity", "ground", "limit"),
        ("ofset", "ground", "offset"),
        ("names", "ground", "name"),
        ("max", "grounds", "ground"),
    ] {
        let detail = upload(column, ground);
        assert!(detail.to_string().contains(&format!("did you mean `{intended}`")), "{detail}");
    }
}

#[test]
fn misnamed_right_hand_side_of_an_archive_is_rejected() {
    let server = TestServer::start();
    let system = weir_solver::gallery::poisson_2d(2, 0).unwrap();
    let mut archive = vec![];
    weir_formats::numpy::write_system(&mut archive, system.rows(), system.b(), 0).unwrap();
    for start in 0..archive.len() {
        if archive[start..].starts_with(b"b.npy") {
            archive[start] = b'B';
        }
    }
    let problem = post_form(&server, SOLVE, &[("matrix", &archive[..])]).json();
    assert!(problem["detail"].to_string().contains("did you mean `b`"), "{problem}");
}

#[test]
fn invalid_network_is_rejected_by_part() {
    let server = TestServer::start();
    let edges = ("edges", example_edges());
    let inject = ("inject", "battery=1");
    let long = "n".repeat(257);
    for (parts, status, pointer) in [
        (vec![edges], 422, "inject"),
        (vec![edges, ("inject", "battery")], 422, "inject"),
        (vec![edges, ("inject", "batery=1")], 422, "inject"),
        (vec![edges, inject, ("ground", "battery")], 422, "inject"),
        (vec![edges, inject, ("ground", "earth")], 422, "ground"),
        (vec![edges, inject, ("ground", &long)], 422, "ground"),
        (vec![edges, inject, ("vector", "1")], 422, "edges"),
        (vec![("edges", "from,to,ohm\na,b,0"), inject], 400, "edges"),
        (vec![("matrix", "1"), inject], 422, "matrix"),
    ] {
        let bytes = Vec::from_iter(parts.iter().map(|(name, text)| (*name, text.as_bytes())));
        let problem = post_form(&server, SOLVE, &bytes).json();
        assert_eq!(problem["status"], status, "{parts:?}: {problem}");
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{parts:?}: {problem}");
    }
}
