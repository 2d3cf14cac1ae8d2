//! What a picture of `x` shows: the unknowns as points of a grid, as nodes of a graph with places in the plane, or, where
//! neither says anything, nothing. Owns what is worth a picture and how large it may be; where nodes go is `layout`'s.

mod coarsening;
mod forces;
mod graph;
mod grid;
mod layout;

use serde::{Deserialize, Serialize};
use weir_solver::CsrMatrix;
use weir_solver::advanced::Rows;

use coarsening::Coarser;
use graph::Graph;
use grid::Grid;
use layout::Layout;

/// No picture is made of matrices with more entries. One takes about 25 bytes for each entry while it is made.
pub const ENTRIES_MAX: usize = 8_000_000;
/// A picture of more unknowns shows some of them, each for those around it.
pub const NODES_MAX: usize = 10_000;
const EDGES_MAX: usize = 4 * NODES_MAX;

/// With so many neighbours on average, nodes lie in a knot.
const NEIGHBOURS_MAX: usize = 32;
/// A graph with more nodes is worth a picture only where most edges come out short: at most this part of the distance
/// between any two nodes. Grids and power networks have 0.02 to 0.15, random graphs 0.3 and more.
const SMALL: usize = 200;
const EDGE_LENGTH_MAX: f64 = 0.25;

/// Nodes and edges to be drawn.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Picture {
    /// Columns, lines and layers, where the unknowns are the points of a grid one after the other. Of several layers the
    /// middle one is shown.
    pub sides: Option<[usize; 3]>,
    /// The unknown that each node shows. All of them in their order, or some.
    pub unknowns: Vec<u32>,
    /// Where each node is, to the right and down from 0; edges are about 1 long.
    pub places: Vec<[f64; 2]>,
    /// Pairs of nodes.
    pub edges: Vec<[u32; 2]>,
    /// What the matrix holds, where every unknown is shown.
    pub entries: Option<PicturedEntries>,
}

/// Entries of the matrix that a picture shows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PicturedEntries {
    /// `aᵢᵢ` of each node.
    pub diagonal: Vec<f64>,
    /// `aᵢⱼ` and `aⱼᵢ` of each edge from `i` to `j`.
    pub beside: Vec<[f64; 2]>,
}

impl Picture {
    /// The picture of a matrix; none where its structure is not worth one, and `x` is better shown by index. The same
    /// matrix has the same picture everywhere. Up to two seconds for [`ENTRIES_MAX`] entries.
    pub fn of(matrix: &CsrMatrix) -> Option<Self> {
        let rows = Rows::of(matrix);
        let picture = match Grid::of(rows) {
            Some(grid) if grid.is_line() => return None,
            Some(grid) => grid.picture(rows, NODES_MAX),
            None => Self::of_graph(rows)?,
        };
        let is_whole = picture.unknowns.len() == rows.count();
        let entries = is_whole.then(|| PicturedEntries::of(rows, &picture.edges));
        Some(Self { entries, ..picture })
    }

    fn of_graph(rows: Rows<'_>) -> Option<Self> {
        let nodes = rows.count();
        let mut graph = Graph::of_matrix(rows);
        let (mut unknowns, mut sizes): (Vec<u32>, _) =
            ((0..nodes as u32).collect(), vec![1; nodes]);
        loop {
            let (nodes, edges) = (graph.nodes(), graph.edges());
            if edges == 0 || 2 * edges > NEIGHBOURS_MAX * nodes {
                return None;
            }
            if nodes <= NODES_MAX && edges <= EDGES_MAX {
                break;
            }
            let coarser = Coarser::of(&graph, &sizes);
            // Many islands remain, and make no picture either.
            if 10 * coarser.graph.nodes() > 9 * nodes {
                return None;
            }
            unknowns = coarser.first_members().into_iter().map(|node| unknowns[node]).collect();
            (graph, sizes) = (coarser.graph, coarser.sizes);
        }
        let Layout { places, edge_length } = Layout::of(&graph);
        let is_legible = graph.nodes() <= SMALL || edge_length <= EDGE_LENGTH_MAX;
        let edges = graph.pairs().map(|(one, other)| [one as u32, other as u32]).collect();
        is_legible.then_some(Self { sides: None, unknowns, places, edges, entries: None })
    }
}

impl PicturedEntries {
    fn of(rows: Rows<'_>, edges: &[[u32; 2]]) -> Self {
        let diagonal = (0..rows.count()).map(|row| rows.value_at(row, row as u32)).collect();
        let beside = edges.iter().map(|&[one, other]| {
            [rows.value_at(one as usize, other), rows.value_at(other as usize, one)]
        });
        Self { diagonal, beside: beside.collect() }
    }
}

#[cfg(test)]
mod tests {
    use weir_solver::advanced::LinearSystem;
    use weir_solver::gallery;

    use super::*;

    /// A graph with these edges as a matrix.
    fn matrix_of(nodes: usize, edges: impl IntoIterator<Item = (usize, usize)>) -> CsrMatrix {
        let mut places: Vec<(usize, usize)> = (0..nodes).map(|node| (node, node)).collect();
        places.extend(edges.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]));
        places.sort_unstable();
        let mut pointers = vec![0; nodes + 1];
        places.iter().for_each(|(row, _)| pointers[row + 1] += 1);
        (0..nodes).for_each(|row| pointers[row + 1] += pointers[row]);
        let indices: Vec<u32> = places.iter().map(|(_, col)| *col as u32).collect();
        let values = vec![1.0; indices.len()];
        CsrMatrix::new((nodes, nodes), pointers, indices, values)
    }

    fn picture_of(system: &LinearSystem) -> Picture {
        Picture::of(system.matrix()).expect("it is worth a picture")
    }

    fn distance(one: [f64; 2], other: [f64; 2]) -> f64 {
        (one[0] - other[0]).hypot(one[1] - other[1])
    }

    #[test]
    fn a_ring_comes_out_round() {
        for nodes in [12, 200, 3_000] {
            let ring = matrix_of(nodes, (0..nodes).map(|node| (node, (node + 1) % nodes)));
            let Picture { places, .. } = Picture::of(&ring).unwrap();
            let sum =
                places.iter().fold([0.0; 2], |sum, place| [sum[0] + place[0], sum[1] + place[1]]);
            let centre = sum.map(|sum| sum / nodes as f64);
            let radii = places.iter().map(|place| distance(*place, centre));
            let (least, most) = radii.fold((f64::MAX, 0.0_f64), |(least, most), radius| {
                (least.min(radius), most.max(radius))
            });
            assert!(most < 1.05 * least, "{nodes} nodes: from {least} to {most}");
        }
    }

    /// Twice the area of the square that the diagonals of four corners span, negative where it is turned over.
    fn turned([a, b, c, d]: [[f64; 2]; 4]) -> f64 {
        (c[0] - a[0]) * (d[1] - b[1]) - (c[1] - a[1]) * (d[0] - b[0])
    }

    #[test]
    fn a_grid_unfolds_without_folds() {
        for side in [10, 40, 90] {
            // Its first corner is missing, so that nothing but its edges tells the places.
            let picture = picture_of(&gallery::resistor_grid(side, 1).unwrap());
            assert_eq!(picture.sides, None);
            let cells = (0..side * (side - 1)).filter(|cell| cell % side + 1 < side).skip(1);
            let areas: Vec<f64> = cells
                .map(|cell| [cell, cell + 1, cell + side + 1, cell + side])
                .map(|corners| turned(corners.map(|corner| picture.places[corner - 1])))
                .collect();
            assert!(areas.iter().all(|area| area * areas[0] > 0.0), "{side} by {side}: {areas:?}");
        }
    }

    #[test]
    fn islands_lie_apart() {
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
        let picture = Picture::of(&matrix_of(158, edges)).unwrap();
        let boxes = rings.into_iter().map(|ring| {
            picture.places[ring].iter().fold(
                [[f64::MAX; 2], [f64::MIN; 2]],
                |[least, most], place| {
                    let least = [least[0].min(place[0]), least[1].min(place[1])];
                    [least, [most[0].max(place[0]), most[1].max(place[1])]]
                },
            )
        });
        let boxes: Vec<_> = boxes.collect();
        for (at, one) in boxes.iter().enumerate() {
            for other in &boxes[..at] {
                let gap = |axis: usize| {
                    (other[0][axis] - one[1][axis]).max(one[0][axis] - other[1][axis])
                };
                assert!(gap(0).max(gap(1)) > 1.0, "{one:?} and {other:?}");
            }
        }
    }

    #[test]
    fn grids_are_known_by_their_numbers_and_shown_in_part_where_they_are_large() {
        let picture = picture_of(&gallery::poisson_2d(30, 1).unwrap());
        assert_eq!(picture.sides, Some([30, 30, 1]));
        assert_eq!((picture.places[31], picture.edges.len()), ([1.0, 1.0], 2 * 30 * 29));
        let entries = picture.entries.unwrap();
        assert!(entries.diagonal.iter().all(|&value| value == 4.0));
        assert!(entries.beside.iter().all(|&pair| pair == [-1.0, -1.0]));

        let large = picture_of(&gallery::poisson_2d(450, 1).unwrap());
        assert_eq!((large.sides, large.entries), (Some([450, 450, 1]), None));
        assert_eq!((large.unknowns.len(), large.unknowns[91]), (8_100, 5 * 450 + 5));

        let cube = picture_of(&gallery::poisson_3d(9, 1).unwrap());
        assert_eq!(cube.sides, Some([9, 9, 9]));
        assert_eq!((cube.unknowns[0], cube.unknowns.len()), (4 * 81, 81), "its middle layer");
    }

    #[test]
    fn a_large_graph_is_shown_by_some_of_its_unknowns_and_keeps_its_shape() {
        let system = gallery::resistor_grid(300, 1).unwrap();
        let picture = picture_of(&system);
        let nodes = picture.unknowns.len();
        assert!((NODES_MAX / 4..=NODES_MAX).contains(&nodes), "{nodes}");
        // What lies far apart in the grid does so in the picture.
        let of_corners = [299 - 1, 300 * 299 - 1, 300 * 300 - 2].map(|corner| {
            let is_at = |unknown: u32| {
                let (one, other) = (unknown as usize + 1, corner + 1);
                (one % 300).abs_diff(other % 300) + (one / 300).abs_diff(other / 300)
            };
            let nearest = (0..nodes).min_by_key(|&node| is_at(picture.unknowns[node])).unwrap();
            picture.places[nearest]
        });
        let [right, left, far] = of_corners;
        let (side, other_side, diagonal) =
            (distance(right, far), distance(left, far), distance(right, left));
        assert!((0.6..1.7).contains(&(side / other_side)), "{side} and {other_side}");
        assert!(diagonal > 1.1 * side.max(other_side), "{diagonal}, {side} and {other_side}");
    }

    #[test]
    fn what_has_no_shape_has_no_picture() {
        let line = matrix_of(500, (1..500).map(|node| (node - 1, node)));
        let star = matrix_of(500, (1..500).map(|node| (0, node)));
        let alone = matrix_of(500, []);
        let pairs = matrix_of(30_000, (0..15_000).map(|node| (2 * node, 2 * node + 1)));
        let full =
            matrix_of(300, (0..300).flat_map(|node| (0..node).map(move |other| (node, other))));
        let random = gallery::diagonally_dominant(5_000, 25_000, 1).unwrap();
        let pages = gallery::page_rank(14, 100_000, 1).unwrap();
        for matrix in [&line, &star, &alone, &pairs, &full, random.matrix(), pages.matrix()] {
            assert_eq!(Picture::of(matrix), None, "{} unknowns", matrix.rows());
        }
    }

    #[test]
    fn the_same_matrix_has_the_same_picture() {
        let system = gallery::resistor_graph(150, 180, 3).unwrap();
        let picture = picture_of(&system);
        assert_eq!(picture, picture_of(&system));
    }
}
