//! The example messages of the specification on one node.

use crate::support::http::specification::{run_on_one_node, subscribe};

#[test]
fn examples_run_in_sequence_on_one_node() {
    run_on_one_node(subscribe);
}
