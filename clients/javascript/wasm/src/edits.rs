//! The edits of an update that has labels or changes a network.

use serde::Deserialize;
use weir_solver::{Edge, EdgeChange, Id, Update};

use crate::request::ChangeKind;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Edit {
    Entries { change: ChangeKind, rows: Vec<Id>, cols: Option<Vec<Id>>, values: Vec<f64> },
    EdgeUpdates(Vec<EdgeUpdate>),
    RemoveEdges(Vec<Id>),
    RemoveNodes(Vec<Id>),
    AddNodes(Vec<String>),
    AddEdges(Vec<Edge>),
}

#[derive(Deserialize)]
pub(crate) struct EdgeUpdate {
    edge: Id,
    weight: Option<f64>,
    shift: Option<f64>,
    offset: Option<f64>,
}

pub(crate) fn into_update(edits: Vec<Edit>) -> Update {
    let mut update = Update::new();
    edits.into_iter().fold(&mut update, append);
    update
}

fn append(update: &mut Update, edit: Edit) -> &mut Update {
    match edit {
        Edit::Entries { change, rows, cols, values } => {
            let mut cols = cols.into_iter().flatten();
            rows.into_iter().zip(values).fold(update, |update, (row, value)| match cols.next() {
                Some(col) => update.edit_entry(row, col, change.of(value), None),
                None => update.edit_b(row, change.of(value), None),
            })
        }
        Edit::EdgeUpdates(edges) => {
            edges.into_iter().fold(update, |update, EdgeUpdate { edge, weight, shift, offset }| {
                update.edit_edge(edge, EdgeChange { weight, shift, offset })
            })
        }
        Edit::RemoveEdges(edges) => edges.into_iter().fold(update, Update::remove_edge),
        Edit::RemoveNodes(nodes) => nodes.into_iter().fold(update, Update::remove_node),
        Edit::AddNodes(labels) => labels.into_iter().fold(update, Update::add_node),
        Edit::AddEdges(edges) => edges.into_iter().fold(update, Update::add_edge),
    }
}
