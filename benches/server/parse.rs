//! Compares weir's validating JSON reader with parsing into a `serde_json::Value`.

use serde_json::{Value, json};
use weir_policy::ids::SessionId;
use weir_protocol::costs::read_line;
use weir_protocol::solve::SolveRequest;
use weir_protocol::solve::request_encoder::json_request;
use weir_solver::gallery;

use crate::harness::{Contender, interleave, print_comparison};
use crate::http::update_lines;

pub(crate) fn run() {
    let generic = |text: &[u8]| serde_json::from_slice::<Value>(text).expect("valid JSON");
    let system = gallery::diagonally_dominant(250_000, 1_250_000, 1).expect("sizes in range");

    let body = json_request(&system, "hybrid", &json!({}));
    let contenders = vec![
        Contender::cpu("weir", || SolveRequest::from_json(&body).expect("a valid request")),
        Contender::cpu("serde_json::Value", || generic(&body)),
    ];
    let title = format!("solve request of {} MB", body.len() / 1_000_000);
    print_comparison(&title, &interleave(9, contenders));

    let lines: Vec<String> = (0..50_000).map(update_lines(&system)).collect();
    let lines = || lines.iter().map(|line| line.trim_end().as_bytes());
    let session = Some(SessionId::from_random_bits(1).into());
    let contenders = vec![
        Contender::cpu("weir", || assert!(lines().all(|line| read_line(line, session).is_ok()))),
        Contender::cpu("serde_json::Value", || lines().all(|line| generic(line).is_object())),
    ];
    print_comparison("50,000 single-edit updates", &interleave(9, contenders));
}
