//! Deterministic multilevel graph layout, which reveals the shape of a graph: a ring is drawn round
//! and a grid flat.
//!
//! A coarsened graph is laid out first, and each node starts at the final position of its coarse
//! node.
//!
//! Source: Walshaw, *A multilevel algorithm for force-directed graph drawing*, J. Graph Algorithms
//! Appl. 7 (2003) 253.

use super::coarsening::CoarseGraph;
use super::forces::{Point, apply_forces, displacement, length};
use super::graph::Graph;

/// Number of force-directed iterations per level, as (maximum nodes, iterations). Small graphs
/// determine the overall shape and get the most; large ones only refine details.
const ROUNDS: [(usize, usize); 3] = [(500, 300), (5_000, 80), (usize::MAX, 40)];

/// Side of the square in which the nodes of one coarse node are scattered, in edge lengths.
const JITTER: f64 = 0.4;

/// Gap between connected components, in edge lengths.
const MARGIN: f64 = 1.5;

/// Target ratio of width to height when packing connected components, chosen to suit a screen.
const ASPECT_RATIO: f64 = 1.6;

/// The 2D node positions that force-directed layout computed for a graph, with the relative edge
/// length by which the drawing's legibility is judged.
pub(super) struct Layout {
    /// Position of each node, measured rightward and downward from the origin. Edges have a length
    /// of about 1.
    pub positions: Vec<Point>,
    /// Mean edge length, relative to the mean distance between nodes of the same component.
    pub edge_length: f64,
}

impl Layout {
    /// Lays out each connected component and packs them side by side, largest first. Takes about a
    /// second for 10,000 nodes.
    pub(crate) fn new(graph: &Graph) -> Self {
        let mut positions = vec![[0.0; 2]; graph.node_count()];
        let mut components = connected_components(graph);
        components.sort_by_key(|nodes| std::cmp::Reverse(nodes.len()));

        let mut edge_lengths = 0.0;
        let mut distances = 0.0;
        let mut sizes = Vec::with_capacity(components.len());
        for nodes in &components {
            let component = subgraph(graph, nodes);
            let mut local = multilevel_layout(&component, &vec![1; nodes.len()]);
            align_principal_axis(&mut local);
            let edge_length =
                |(one, other): (usize, usize)| length(displacement(local[one], local[other]));
            edge_lengths += component.edges().map(edge_length).sum::<f64>();
            distances += component.edge_count() as f64 * mean_distance(&local);
            sizes.push(move_to_origin(&mut local));
            for (&node, position) in nodes.iter().zip(local) {
                positions[node as usize] = position;
            }
        }

        for (nodes, corner) in components.iter().zip(pack_shelves(&sizes)) {
            for &node in nodes {
                let position = &mut positions[node as usize];
                *position = [position[0] + corner[0], position[1] + corner[1]];
            }
        }
        Self { positions, edge_length: edge_lengths / distances }
    }
}

/// Estimates the mean distance between nodes by pairing each node with a pseudorandom other node.
fn mean_distance(positions: &[Point]) -> f64 {
    let nodes = positions.len();
    let other = |node: usize| (node * 7_919 + nodes / 2 + 1) % nodes;
    let distances =
        (0..nodes).map(|node| length(displacement(positions[node], positions[other(node)])));
    distances.sum::<f64>() / nodes as f64
}

/// Returns the nodes of each connected component.
fn connected_components(graph: &Graph) -> Vec<Vec<u32>> {
    let mut visited = vec![false; graph.node_count()];
    let mut components = vec![];
    let mut stack = vec![];
    for root in 0..graph.node_count() {
        if visited[root] {
            continue;
        }
        visited[root] = true;
        stack.push(root as u32);

        let mut component = vec![];
        while let Some(node) = stack.pop() {
            component.push(node);
            for &other in graph.neighbors(node as usize) {
                if !std::mem::replace(&mut visited[other as usize], true) {
                    stack.push(other);
                }
            }
        }
        components.push(component);
    }
    components
}

/// Returns the subgraph of the component `nodes`, renumbered in the given order.
fn subgraph(graph: &Graph, nodes: &[u32]) -> Graph {
    if nodes.len() == graph.node_count() && nodes.is_sorted() {
        return graph.clone();
    }
    let mut local_index = vec![0; graph.node_count()];
    for (index, &node) in nodes.iter().enumerate() {
        local_index[node as usize] = index;
    }
    let pairs = nodes.iter().enumerate().flat_map(|(index, &node)| {
        graph.neighbors(node as usize).iter().map(move |&other| (index, other))
    });
    let pairs = pairs.map(|(index, other)| (index, local_index[other as usize]));
    Graph::from_edges(nodes.len(), pairs.filter(|(one, other)| one < other))
}

/// Lays out a connected graph whose nodes represent `sizes` original nodes each.
fn multilevel_layout(graph: &Graph, sizes: &[u32]) -> Vec<Point> {
    let nodes = graph.node_count();
    if nodes <= 2 {
        return (0..nodes).map(|node| [node as f64, 0.0]).collect();
    }

    let coarse = CoarseGraph::new(graph, sizes);
    let coarse_positions = multilevel_layout(&coarse.graph, &coarse.sizes);
    let scale = graph.diameter() as f64 / coarse.graph.diameter().max(1) as f64;
    let mut positions: Vec<Point> = (0..nodes)
        .map(|node| {
            let [x, y] = coarse_positions[coarse.fine_to_coarse[node] as usize];
            let [dx, dy] = jitter(node);
            [scale * x + JITTER * dx, scale * y + JITTER * dy]
        })
        .collect();

    let rounds =
        ROUNDS.iter().find(|(max_nodes, _)| nodes <= *max_nodes).map_or(0, |(_, rounds)| *rounds);
    apply_forces(graph, &mut positions, rounds);
    positions
}

/// Returns point `index` of a low-discrepancy sequence in the unit square centered on the origin.
/// The points are deterministic and distinct.
///
/// Source: Roberts, *The unreasonable effectiveness of quasirandom sequences* (2018).
fn jitter(index: usize) -> Point {
    [0.754_877_666_246_692_7, 0.569_840_290_998_053_2]
        .map(|step| (index as f64 * step).fract() - 0.5)
}

/// Rotates the points so that their principal axis is horizontal.
fn align_principal_axis(positions: &mut [Point]) {
    let sum = positions
        .iter()
        .fold([0.0; 2], |sum, position| [sum[0] + position[0], sum[1] + position[1]]);
    let center = sum.map(|sum| sum / positions.len() as f64);

    // The sums of products of the coordinates, relative to the center.
    let mut xx = 0.0;
    let mut yy = 0.0;
    let mut xy = 0.0;
    for position in positions.iter() {
        let [x, y] = displacement(*position, center);
        xx += x * x;
        yy += y * y;
        xy += x * y;
    }

    // The eigenvector for the larger eigenvalue of `[xx xy; xy yy]`.
    let half = (xx - yy) / 2.0;
    let root = length([half, xy]);
    let axis = if half > 0.0 { [half + root, xy] } else { [xy, root - half] };
    let length = length(axis);

    if length > 0.0 {
        let [cos, sin] = axis.map(|value| value / length);
        for position in positions {
            let [x, y] = displacement(*position, center);
            *position = [cos * x + sin * y, cos * y - sin * x];
        }
    }
}

/// Translates the points so that their minimum coordinates are 0, and returns the size of their
/// bounding box.
fn move_to_origin(positions: &mut [Point]) -> Point {
    let min =
        |axis: usize| positions.iter().fold(f64::MAX, |min, position| min.min(position[axis]));
    let corner = [min(0), min(1)];
    let mut size = [0.0_f64; 2];
    for position in positions {
        *position = displacement(*position, corner);
        size = [size[0].max(position[0]), size[1].max(position[1])];
    }
    size
}

/// Packs boxes of the given sizes into rows, each as tall as its tallest box, and returns their
/// top-left corners.
fn pack_shelves(sizes: &[Point]) -> Vec<Point> {
    let sizes: Vec<Point> = sizes.iter().map(|size| size.map(|side| side + MARGIN)).collect();
    let area: f64 = sizes.iter().map(|size| size[0] * size[1]).sum();
    let width = sizes.iter().fold((ASPECT_RATIO * area).sqrt(), |width, size| width.max(size[0]));

    let mut corners = Vec::with_capacity(sizes.len());
    let mut corner = [0.0, 0.0];
    let mut shelf_height = 0.0_f64;
    for &[box_width, box_height] in &sizes {
        if corner[0] + box_width > width * (1.0 + 1e-9) {
            corner = [0.0, corner[1] + shelf_height];
            shelf_height = 0.0;
        }
        corners.push(corner);
        corner[0] += box_width;
        shelf_height = shelf_height.max(box_height);
    }
    corners
}
