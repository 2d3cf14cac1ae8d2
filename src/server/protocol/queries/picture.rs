//! The response that describes a 2D layout for visualizing a session's `x`.

use schemars::JsonSchema;
use serde::Serialize;
use weir_layout::picture::{Picture, PictureEntries};
use weir_policy::ids::{SessionName, SystemVersion};

/// A 2D layout of a session's unknowns, for visualizing `x`. Nodes are identified by their
/// zero-based index in `positions`.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct PictureResponse {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    pub unknowns: usize,
    pub kind: PictureKind,
    /// Number of columns, rows and layers of the grid. If there are several layers, the middle one
    /// is shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grid_shape: Option<[usize; 3]>,
    /// The unknown that each node represents. Present if only a subset is shown; otherwise node `i`
    /// represents `x[i]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub indices: Option<Vec<u32>>,
    /// The `[right, down]` coordinates of each node, scaled so that an edge has a length of
    /// about 1. At most 10,000 nodes; empty if `kind` is `profile`.
    pub positions: Vec<[f64; 2]>,
    /// Pairs of nodes that are coupled in the matrix.
    pub edges: Vec<[u32; 2]>,
    /// The diagonal entry of `A` for each node. Present if all unknowns are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diagonal: Option<Vec<f64>>,
    /// The entries `[a_ij, a_ji]` of `A` for each edge `[i, j]`. Present if all unknowns are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub couplings: Option<Vec<[f64; 2]>>,
}

/// How a session's unknowns are laid out to visualize `x`: as a regular grid, as a graph, or as a
/// plot against their index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PictureKind {
    /// The unknowns are the points of a regular grid, in row-major order.
    Grid,
    /// The unknowns are the nodes of a graph.
    Graph,
    /// There is no useful layout; plot `x` against its index.
    Profile,
}

impl PictureResponse {
    pub fn new(
        session_id: SessionName,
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

        // Round to shorten the JSON; a hundredth of an edge is invisible.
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
