//! Valid systems with many inputs. A schema cannot express that their names differ and their references
//! exist, so the generated bodies are rejected before their inputs are built.

use serde_json::{Value, json};
use weir_protocol::solve::SolveRequest;

use crate::hostile::outline;
use crate::json::{JSON, decoder};
use crate::server::{Head, Server};
use crate::{LENGTH, peak_bytes};

/// The number of nodes and of edges.
const ORDER: usize = 64;

/// Returns `count` inputs. `define` returns the fields of each, apart from its name.
fn inputs(count: usize, define: impl Fn(usize) -> Value) -> Value {
    let input = |index: usize| {
        let mut input = define(index);
        input["name"] = json!(index.to_string());
        input
    };
    (0..count).map(input).collect()
}

/// Returns systems with each kind of term. The names of their edges have `name_bytes`.
fn systems(name_bytes: usize) -> Vec<Value> {
    let positions = Vec::from_iter(0..ORDER);
    let ones = vec![1; ORDER];
    let data = json!({ "values": ones, "row_indices": positions, "col_indices": positions });
    let diagonal = json!({ "rows": ORDER, "cols": ORDER, "data": data });
    let names = Vec::from_iter((0..ORDER).map(|edge| format!("{edge:0>name_bytes$}")));
    let edges =
        json!({ "name": names, "from": positions, "to": vec![Value::Null; ORDER], "weight": ones });

    let all_rows = Value::from_iter((0..ORDER).map(|row| (row.to_string(), 1)));
    let one_row =
        |row| json!({ "matrix": { "rows": vec![row; ORDER], "cols": positions, "values": ones } });
    let of_matrix = [
        inputs(LENGTH, |_| json!({})),
        inputs(LENGTH, |index| json!({ "b": { (index % ORDER).to_string(): 1 } })),
        inputs(ORDER, |_| json!({ "b": all_rows })),
        inputs(ORDER, one_row),
    ];
    let of_edges = [
        inputs(LENGTH, |index| json!({ "edges": [index % ORDER] })),
        inputs(ORDER, |_| json!({ "edges": positions })),
    ];

    let of_matrix =
        of_matrix.map(|inputs| json!({ "matrix": diagonal, "vector": ones, "inputs": inputs }));
    let of_edges =
        of_edges.map(|inputs| json!({ "edges": edges, "vector": ones, "inputs": inputs }));
    of_matrix.into_iter().chain(of_edges).collect()
}

#[test]
fn system_with_inputs_reserves_what_it_allocates() {
    let mut server = Server::start();
    for operation in ["POST /api/v1/sessions", "PUT /api/v1/sessions/{id}/system"] {
        let decode = decoder(operation);
        decode(b"{}");
        for system in systems(256) {
            let text = system.to_string();
            let allocated = peak_bytes(decode, text.as_bytes());
            let description = outline(&system["inputs"]);
            server.check(Head::new(operation, JSON), text.as_bytes(), allocated, &description);
        }
    }
    server.finish();
}

#[test]
fn size_of_a_network_covers_its_inputs() {
    let build = |text: &str| {
        let request = SolveRequest::from_json(text.as_bytes()).unwrap();
        request.assemble().unwrap().network.unwrap()
    };
    let mut too_small = vec![];
    for system in systems(256) {
        let text = system.to_string();
        // The first call derives the parser's rules, which are then cached.
        let size = build(&text).memory_bytes();
        let mut networks = Vec::with_capacity(1);
        let retained = allocation_counter::measure(|| networks.push(build(&text))).bytes_current;
        if retained > size.cast_signed() {
            too_small.push(format!("{size} for {retained} bytes: {}", outline(&system["inputs"])));
        }
    }
    assert_eq!(too_small, Vec::<String>::new());
}
