//! The memory that `weir mcp` uses for files and messages.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;

use super::cancellation::{Wire, call};
use crate::support::http::mcp::SOLVE;
use crate::support::http::process::MemoryPeak;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(vec![], Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn compressed_file_that_exceeds_the_budget_is_rejected_before_it_is_loaded() {
    let directory = tempfile::tempdir().unwrap();
    let fields = "{'descr': '<f8', 'fortran_order': False, 'shape': (8192, 8192), }";
    let header = [b"\x93NUMPY\x01\x00\x76\x00", format!("{fields:117}\n").as_bytes()].concat();
    let array = [gzip(&header), gzip(&vec![0; 1 << 20]).repeat(512)].concat();
    let small = gzip(b"%%MatrixMarket matrix coordinate real general\n1 1 1\n1 1 4\n");
    std::fs::write(directory.path().join("large.npy.gz"), array).unwrap();
    std::fs::write(directory.path().join("small.mtx.gz"), small).unwrap();
    let mut wire = Wire::start_with(|command| {
        command.current_dir(&directory).env("WEIR_MAX_REQUEST_MEMORY", "64MiB")
    });
    let peak = MemoryPeak::start(wire.lines.process.id());
    for (tool, arguments, is_rejected) in [
        (SOLVE, json!({ "matrix_file": "large.npy.gz" }), true),
        (SOLVE, json!({ "matrix_file": "small.mtx.gz", "b_file": "large.npy.gz" }), true),
        ("analyze_matrix", json!({ "matrix_file": "large.npy.gz" }), true),
        (SOLVE, json!({ "matrix_file": "small.mtx.gz" }), false),
    ] {
        let result = wire.request(call(1, tool, arguments))["result"].take();
        assert_eq!(result["isError"], is_rejected, "{result}");
        assert_eq!(result.to_string().contains("--max-request-memory"), is_rejected, "{result}");
    }
    let growth = peak.growth();
    assert!(growth < 64 << 20, "the peak grew by {growth} bytes");
}

#[test]
fn message_that_exceeds_the_budget_is_rejected_before_it_is_parsed() {
    let mut wire = Wire::start_with(|command| command.env("WEIR_MAX_REQUEST_MEMORY", "16MiB"));
    let peak = MemoryPeak::start(wire.lines.process.id());
    let response = wire.request(call(1, SOLVE, json!({ "matrix": vec![[[1]]; 100_000] })));
    let growth = peak.growth();
    assert!(growth < 16 << 20, "the peak grew by {growth} bytes");
    assert_eq!(response["error"]["code"], -32700);
    assert_eq!(wire.request(call(2, "list_sessions", json!({})))["result"]["isError"], false);
}
