//! Encodes solve requests for the tests and the benchmarks.

use serde_json::Value;
use weir_solver::advanced::LinearSystem;

/// Encodes `system` as a JSON solve request in CSR format. Builds an intermediate JSON tree of all
/// its numbers.
pub fn json_request(system: &LinearSystem, method: &str, options: &Value) -> Vec<u8> {
    let rows = system.rows();
    serde_json::to_vec(&serde_json::json!({
        "matrix": {
            "rows": system.order(),
            "cols": system.order(),
            "data": {
                "values": rows.values(),
                "col_indices": rows.indices(),
                "row_pointers": rows.pointers(),
            },
            "format": "csr",
        },
        "vector": system.b(),
        "method": method,
        "options": options,
    }))
    .expect("a JSON value always serializes")
}

#[cfg(test)]
mod tests {
    use weir_solver::gallery;

    use super::*;
    use crate::solve::SolveRequest;

    #[test]
    fn encoded_request_round_trips() {
        let system = gallery::diagonally_dominant(40, 200, 1).unwrap();
        let options = serde_json::json!({ "tolerance": 1e-3 });
        let request = SolveRequest::from_json(&json_request(&system, "cg", &options)).unwrap();
        assert_eq!(request.vector, system.b());
        assert_eq!(request.options.tolerance, 1e-3);
        let read =
            LinearSystem::assemble(request.rows, request.cols, request.arrays, request.vector)
                .unwrap();
        assert_eq!(read.matrix(), system.matrix());
    }
}
