//! How `x` of a session may be drawn, as a document.

use schemars::JsonSchema;
use serde::Serialize;

use crate::ids::{SessionId, SystemVersion};
use crate::layout::picture::{Picture, PictureEntries};

/// `GET /api/v1/sessions/{id}/picture`. Nodes are told by their number in `positions`, from 0.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct PictureResponse {
    pub session_id: SessionId,
    pub system_version: SystemVersion,
    pub unknowns: usize,
    pub kind: PictureKind,
    /// Columns, lines and layers of a grid. Of several layers the middle one is shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grid_shape: Option<[usize; 3]>,
    /// The unknown that each node shows, where some stand for all. Otherwise node `i` shows `x[i]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub indices: Option<Vec<u32>>,
    /// How far to the right and down each node is; an edge is about 1 long. At most 10,000, none for a profile.
    pub positions: Vec<[f64; 2]>,
    /// Pairs of nodes that the matrix joins.
    pub edges: Vec<[u32; 2]>,
    /// The diagonal entry of each node, where all unknowns are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diagonal: Option<Vec<f64>>,
    /// The entries `[a_ij, a_ji]` of each edge `[i, j]`, where all unknowns are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub couplings: Option<Vec<[f64; 2]>>,
}

/// What the unknowns are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PictureKind {
    /// Points of a grid, one line after the other.
    Grid,
    /// Nodes of a graph.
    Graph,
    /// Nothing that is worth a picture: `x` is best drawn against its index.
    Profile,
}

impl PictureResponse {
    pub fn new(
        session_id: SessionId,
        system_version: SystemVersion,
        unknowns: usize,
        picture: Option<Picture>,
    ) -> Self {
        let kind = match &picture {
            Some(Picture { grid_shape: Some(_), .. }) => PictureKind::Grid,
            Some(Picture { grid_shape: None, .. }) => PictureKind::Graph,
            None => PictureKind::Profile,
        };
        let empty = Picture::default();
        let Picture { grid_shape, unknowns: shown, positions, edges, entries } =
            picture.unwrap_or(empty);
        let is_complete = shown.is_empty() || entries.is_some();
        let (diagonal, couplings) = entries
            .map(|PictureEntries { diagonal, off_diagonal }| (diagonal, off_diagonal))
            .unzip();
        // A hundredth of an edge cannot be seen.
        let rounded =
            |position: [f64; 2]| position.map(|coordinate| (100.0 * coordinate).round() / 100.0);
        Self {
            session_id,
            system_version,
            unknowns,
            kind,
            grid_shape,
            indices: (!is_complete).then_some(shown),
            positions: positions.into_iter().map(rounded).collect(),
            edges,
            diagonal,
            couplings,
        }
    }
}
