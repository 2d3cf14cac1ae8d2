//! The network of the what-if tests.

use serde_json::{Value, json};

/// A loop with parallel edges and an offset, and a spur that alone supplies `town`.
pub(crate) fn grid() -> Value {
    json!({
        "labels": ["north", "south", "east", "town"],
        "vector": [1, -0.2, -0.3, -0.25],
        "edges": {
            "name": ["L1", "L2", "L3", "L4", "spur", "G"],
            "from": [0, 0, 0, 2, 1, 1],
            "to": [1, 1, 2, 1, 3, null],
            "weight": [10, 5, 4, 2, 3, 20],
            "offset": [0, 0, 0.05, 0, 0, 0],
            "limit": [0.7, 0.4, null, null, null, null],
        },
    })
}
