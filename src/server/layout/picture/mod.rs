//! Chooses how to draw the solution `x`: on a grid, on a graph laid out in the plane, or not at all
//! if neither would be informative.
//!
//! This module defines the size and legibility limits. `multilevel` computes the node positions.

mod coarsening;
mod forces;
mod graph;
mod grid;
mod multilevel;

use coarsening::CoarseGraph;
use graph::Graph;
use grid::Grid;
use multilevel::Layout;
use serde::{Deserialize, Serialize};
use weir_solver::CsrMatrix;
use weir_solver::advanced::Rows;

/// Maximum number of matrix entries for which a picture (a 2D layout of the unknowns) is computed.
pub const MAX_ENTRIES: usize = 8_000_000;
/// Approximate memory for the computation, per matrix entry.
pub const BYTES_PER_ENTRY: u64 = 25;
/// Maximum number of nodes in a picture. Larger systems are downsampled, so that each node
/// represents its neighborhood.
pub(crate) const MAX_NODES: usize = 10_000;
const MAX_EDGES: usize = 4 * MAX_NODES;

/// Maximum mean node degree of a graph that is drawn. A denser graph would be an unreadable tangle.
const MAX_MEAN_DEGREE: usize = 32;
/// A graph with at most this many nodes is drawn even if its layout is tangled, that is, if its
/// edges are longer than [`MAX_EDGE_LENGTH`] allows.
const SMALL_GRAPH_NODES: usize = 200;
/// Maximum mean edge length of a legible layout, relative to the mean distance between nodes. Grids
/// and power networks score 0.02 to 0.15; random graphs score 0.3 or more.
const MAX_EDGE_LENGTH: f64 = 0.25;

/// A 2D drawing of a linear system, on which its solution is displayed: positioned nodes for the
/// unknowns, and edges for the matrix entries that couple them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Picture {
    /// Width, height and depth, if the unknowns form a grid in row-major order. Only the middle
    /// layer of a 3D grid is shown.
    pub grid_shape: Option<[usize; 3]>,
    /// The unknown that each node represents: either all unknowns in order, or a sample.
    pub unknowns: Vec<u32>,
    /// Position of each node, measured rightward and downward from the origin. Edges have a length
    /// of about 1.
    pub positions: Vec<[f64; 2]>,
    /// Edges, as pairs of node indices.
    pub edges: Vec<[u32; 2]>,
    /// The values of `A` to display on the drawing's nodes (diagonal entries) and edges
    /// (off-diagonal entries). `None` if only a sample of the unknowns is drawn.
    pub entries: Option<PictureEntries>,
}

/// The matrix entries for the nodes and edges of a picture.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PictureEntries {
    /// The diagonal matrix entry `aᵢᵢ` of each unknown `i`, in the order of the drawing's nodes.
    pub diagonal: Vec<f64>,
    /// `aᵢⱼ` and `aⱼᵢ` of each edge from `i` to `j`.
    pub off_diagonal: Vec<[f64; 2]>,
}

impl Picture {
    /// Computes the picture of `matrix`, or returns `None` if it has no legible layout and `x` is
    /// better plotted by index.
    ///
    /// The result is deterministic. Needs up to two seconds for [`MAX_ENTRIES`] entries.
    pub fn from_matrix(matrix: &CsrMatrix) -> Option<Self> {
        let rows = Rows::from_matrix(matrix);
        let picture = match Grid::detect(rows) {
            Some(grid) if grid.is_line() => return None,
            Some(grid) => grid.to_picture(rows, MAX_NODES),
            None => Self::from_graph(rows)?,
        };
        let is_complete = picture.unknowns.len() == rows.count();
        let entries = is_complete.then(|| PictureEntries::new(rows, &picture.edges));
        Some(Self { entries, ..picture })
    }

    fn from_graph(rows: Rows<'_>) -> Option<Self> {
        let nodes = rows.count();
        let mut graph = Graph::from_matrix(rows);
        let mut unknowns: Vec<u32> = (0..nodes as u32).collect();
        let mut sizes = vec![1; nodes];

        loop {
            let nodes = graph.node_count();
            let edges = graph.edge_count();
            if edges == 0 || 2 * edges > MAX_MEAN_DEGREE * nodes {
                return None;
            }
            if nodes <= MAX_NODES && edges <= MAX_EDGES {
                break;
            }
            let coarse = CoarseGraph::new(&graph, &sizes);
            // Coarsening stalls if the graph has many components, which would not be legible
            // anyway.
            if 10 * coarse.graph.node_count() > 9 * nodes {
                return None;
            }
            unknowns = coarse.representatives().into_iter().map(|node| unknowns[node]).collect();
            graph = coarse.graph;
            sizes = coarse.sizes;
        }

        let Layout { positions, edge_length } = Layout::new(&graph);
        let is_legible = graph.node_count() <= SMALL_GRAPH_NODES || edge_length <= MAX_EDGE_LENGTH;
        let edges = graph.edges().map(|(one, other)| [one as u32, other as u32]).collect();
        is_legible.then_some(Self { grid_shape: None, unknowns, positions, edges, entries: None })
    }
}

impl PictureEntries {
    fn new(rows: Rows<'_>, edges: &[[u32; 2]]) -> Self {
        let diagonal = (0..rows.count()).map(|row| rows.value_at(row, row as u32)).collect();
        let off_diagonal = edges.iter().map(|&[one, other]| {
            [rows.value_at(one as usize, other), rows.value_at(other as usize, one)]
        });
        Self { diagonal, off_diagonal: off_diagonal.collect() }
    }
}

#[cfg(test)]
mod tests {
    use weir_solver::advanced::LinearSystem;
    use weir_solver::gallery;

    use super::*;

    /// Builds a matrix whose graph has the given edges.
    fn graph_matrix(nodes: usize, edges: impl IntoIterator<Item = (usize, usize)>) -> CsrMatrix {
        let mut entries: Vec<(usize, usize)> = (0..nodes).map(|node| (node, node)).collect();
        entries.extend(edges.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]));
        entries.sort_unstable();
        let mut pointers = vec![0; nodes + 1];
        for (row, _) in &entries {
            pointers[row + 1] += 1;
        }
        for row in 0..nodes {
            pointers[row + 1] += pointers[row];
        }
        let indices: Vec<u32> = entries.iter().map(|(_, col)| *col as u32).collect();
        let values = vec![1.0; indices.len()];
        CsrMatrix::new((nodes, nodes), pointers, indices, values)
    }

    fn picture_for(system: &LinearSystem) -> Picture {
        Picture::from_matrix(system.matrix()).expect("the system should have a picture")
    }

    fn distance(one: [f64; 2], other: [f64; 2]) -> f64 {
        (one[0] - other[0]).hypot(one[1] - other[1])
    }

    #[test]
    fn ring_is_laid_out_as_a_circle() {
        for nodes in [12, 200, 3_000] {
            let ring = graph_matrix(nodes, (0..nodes).map(|node| (node, (node + 1) % nodes)));
            let Picture { positions, .. } = Picture::from_matrix(&ring).unwrap();
            let sum = positions
                .iter()
                .fold([0.0; 2], |sum, position| [sum[0] + position[0], sum[1] + position[1]]);
            let center = sum.map(|sum| sum / nodes as f64);
            let radii = positions.iter().map(|position| distance(*position, center));
            let (min, max) = radii
                .fold((f64::MAX, 0.0_f64), |(min, max), radius| (min.min(radius), max.max(radius)));
            assert!(max < 1.05 * min, "{nodes} nodes: radii from {min} to {max}");
        }
    }

    /// Returns twice the signed area of a quadrilateral. The sign flips if it is mirrored.
    fn signed_area([a, b, c, d]: [[f64; 2]; 4]) -> f64 {
        (c[0] - a[0]) * (d[1] - b[1]) - (c[1] - a[1]) * (d[0] - b[0])
    }

    #[test]
    fn grid_layout_has_no_folds() {
        for side in [10, 40, 90] {
            // The first corner is missing, so the grid is not detected and the layout depends only
            // on the edges.
            let picture = picture_for(&gallery::resistor_grid(side, 1).unwrap());
            assert_eq!(picture.grid_shape, None);
            let cells = (0..side * (side - 1)).filter(|cell| cell % side + 1 < side).skip(1);
            let areas: Vec<f64> = cells
                .map(|cell| [cell, cell + 1, cell + side + 1, cell + side])
                .map(|corners| signed_area(corners.map(|corner| picture.positions[corner - 1])))
                .collect();
            assert!(areas.iter().all(|area| area * areas[0] > 0.0), "{side} by {side}: {areas:?}");
        }
    }

    #[test]
    fn components_do_not_overlap() {
        let rings = [40, 3, 17, 90, 8].into_iter().scan(0, |first, nodes| {
            *first += nodes;
            Some(*first - nodes..*first)
        });
        let rings: Vec<_> = rings.collect();
        let edges = rings.iter().cloned().flat_map(|ring| {
            let first = ring.start;
            let last = ring.end - 1;
            ring.map(move |node| (node, if node == last { first } else { node + 1 }))
        });
        let picture = Picture::from_matrix(&graph_matrix(158, edges)).unwrap();

        let boxes = rings.into_iter().map(|ring| {
            picture.positions[ring].iter().fold(
                [[f64::MAX; 2], [f64::MIN; 2]],
                |[min, max], position| {
                    let min = [min[0].min(position[0]), min[1].min(position[1])];
                    [min, [max[0].max(position[0]), max[1].max(position[1])]]
                },
            )
        });
        let boxes: Vec<_> = boxes.collect();

        for (index, one) in boxes.iter().enumerate() {
            for other in &boxes[..index] {
                let gap = |axis: usize| {
                    (other[0][axis] - one[1][axis]).max(one[0][axis] - other[1][axis])
                };
                assert!(gap(0).max(gap(1)) > 1.0, "{one:?} and {other:?}");
            }
        }
    }

    #[test]
    fn grids_are_detected_and_downsampled() {
        let picture = picture_for(&gallery::poisson_2d(30, 1).unwrap());
        assert_eq!(picture.grid_shape, Some([30, 30, 1]));
        assert_eq!((picture.positions[31], picture.edges.len()), ([1.0, 1.0], 2 * 30 * 29));
        let entries = picture.entries.unwrap();
        assert!(entries.diagonal.iter().all(|&value| value == 4.0));
        assert!(entries.off_diagonal.iter().all(|&pair| pair == [-1.0, -1.0]));

        let large = picture_for(&gallery::poisson_2d(450, 1).unwrap());
        assert_eq!((large.grid_shape, large.entries), (Some([450, 450, 1]), None));
        assert_eq!((large.unknowns.len(), large.unknowns[91]), (8_100, 5 * 450 + 5));

        let cube = picture_for(&gallery::poisson_3d(9, 1).unwrap());
        assert_eq!(cube.grid_shape, Some([9, 9, 9]));
        assert_eq!(
            (cube.unknowns[0], cube.unknowns.len()),
            (4 * 81, 81),
            "the middle layer should be shown"
        );
    }

    #[test]
    fn large_graph_is_coarsened_and_keeps_its_shape() {
        let system = gallery::resistor_grid(300, 1).unwrap();
        let picture = picture_for(&system);
        let nodes = picture.unknowns.len();
        assert!((MAX_NODES / 4..=MAX_NODES).contains(&nodes), "{nodes}");
        // Corners that are far apart in the grid must be far apart in the picture.
        let corner_positions = [299 - 1, 300 * 299 - 1, 300 * 300 - 2].map(|corner| {
            let grid_distance = |unknown: u32| {
                let one = unknown as usize + 1;
                let other = corner + 1;
                (one % 300).abs_diff(other % 300) + (one / 300).abs_diff(other / 300)
            };
            let nearest =
                (0..nodes).min_by_key(|&node| grid_distance(picture.unknowns[node])).unwrap();
            picture.positions[nearest]
        });
        let [right, left, far] = corner_positions;
        let side = distance(right, far);
        let other_side = distance(left, far);
        let diagonal = distance(right, left);
        assert!((0.6..1.7).contains(&(side / other_side)), "{side} and {other_side}");
        assert!(diagonal > 1.1 * side.max(other_side), "{diagonal}, {side} and {other_side}");
    }

    #[test]
    fn unstructured_matrix_has_no_picture() {
        let line = graph_matrix(500, (1..500).map(|node| (node - 1, node)));
        let star = graph_matrix(500, (1..500).map(|node| (0, node)));
        let isolated = graph_matrix(500, []);
        let pairs = graph_matrix(30_000, (0..15_000).map(|node| (2 * node, 2 * node + 1)));
        let full =
            graph_matrix(300, (0..300).flat_map(|node| (0..node).map(move |other| (node, other))));
        let random = gallery::diagonally_dominant(5_000, 25_000, 1).unwrap();
        let pages = gallery::page_rank(14, 100_000, 1).unwrap();
        for matrix in [&line, &star, &isolated, &pairs, &full, random.matrix(), pages.matrix()] {
            assert_eq!(Picture::from_matrix(matrix), None, "{} unknowns", matrix.rows());
        }
    }

    #[test]
    fn picture_is_deterministic() {
        let system = gallery::resistor_graph(150, 180, 3).unwrap();
        let picture = picture_for(&system);
        assert_eq!(picture, picture_for(&system));
    }
}
