//! Force-directed layout, in which nodes repel each other and edges attract their endpoints.
//!
//! Repulsion falls off with the square of the distance, which prevents the periphery of a graph
//! from being compressed.
//!
//! Source: Hu, *Efficient, high-quality force-directed graph drawing*, The Mathematica Journal 10
//! (2006) 37.

use super::graph::Graph;

/// A point or vector in the plane.
pub(super) type Point = [f64; 2];

/// Repulsive force between two nodes at distance 1. An edge of length 1 attracts with force 1.
const REPULSION: f64 = 0.2;
/// A quadtree cell repels a node as a single body if the ratio of the cell's side to its distance
/// from that node is below this value.
const BARNES_HUT_THETA: f64 = 1.0;
/// Maximum number of nodes in a quadtree leaf.
const MAX_CELL_NODES: usize = 8;
/// Maximum depth of the quadtree, which bounds the recursion for coincident nodes.
const MAX_DEPTH: usize = 40;
/// Lower bounds on two divisors, for a node without a net force and for coincident nodes.
const MIN_FORCE: f64 = 1e-300;
const MIN_DISTANCE_SQUARED: f64 = 1e-12;

/// Moves the nodes along their net forces for `rounds` iterations, with a decreasing step limit.
/// O(n log n + edges) per iteration.
pub(super) fn apply_forces(graph: &Graph, positions: &mut [Point], rounds: usize) {
    let mut forces = vec![[0.0; 2]; positions.len()];
    for round in 0..rounds {
        let tree = Quadtree::new(positions);
        for (node, force) in forces.iter_mut().enumerate() {
            *force = tree.repulsion(node, positions);
            for &other in graph.neighbors(node) {
                let [dx, dy] = displacement(positions[other as usize], positions[node]);
                let length = length([dx, dy]);
                *force = [force[0] + length * dx, force[1] + length * dy];
            }
        }

        let max_step = 1.0 - round as f64 / rounds as f64;
        for (node, (position, force)) in positions.iter_mut().zip(&forces).enumerate() {
            // High-degree nodes are stiff and would oscillate with a long step.
            let step = 0.5 / (1 + graph.neighbors(node).len()) as f64;
            let step = step.min(max_step / length(*force).max(MIN_FORCE));
            *position = [0, 1].map(|axis| position[axis] + step * force[axis]);
        }
    }
}

pub(super) fn displacement(to: Point, from: Point) -> Point {
    [to[0] - from[0], to[1] - from[1]]
}

pub(super) fn length([dx, dy]: Point) -> f64 {
    (dx * dx + dy * dy).sqrt()
}

/// A Barnes-Hut quadtree. Cells are stored in preorder, and the nodes of each cell are contiguous
/// in `order`.
struct Quadtree {
    cells: Vec<Cell>,
    order: Vec<u32>,
}

/// The region of a cell. `corner` has its smallest coordinates.
#[derive(Clone, Copy)]
struct Square {
    corner: Point,
    side: f64,
}

struct Cell {
    /// The mean position of the cell's nodes.
    center: Point,
    side: f64,
    /// Offset of the cell's first node in `order`.
    offset: u32,
    count: u32,
    /// Index of the first cell after this cell's subtree.
    next: u32,
}

impl Quadtree {
    fn new(positions: &[Point]) -> Self {
        let mut min = [f64::MAX; 2];
        let mut max = [f64::MIN; 2];
        for position in positions {
            min = [0, 1].map(|axis| min[axis].min(position[axis]));
            max = [0, 1].map(|axis| max[axis].max(position[axis]));
        }
        let side = (max[0] - min[0]).max(max[1] - min[1]);
        let mut order: Vec<u32> = (0..positions.len() as u32).collect();
        let mut tree = Self { cells: vec![], order: vec![] };
        tree.subdivide(positions, &mut order, 0, Square { corner: min, side }, 0);
        Self { order, ..tree }
    }

    /// Appends the cell for `nodes` and its subtree, and sorts `nodes` by quadrant. `nodes` is the
    /// part of `order` that starts at `offset`.
    fn subdivide(
        &mut self,
        positions: &[Point],
        nodes: &mut [u32],
        offset: usize,
        Square { corner, side }: Square,
        depth: usize,
    ) {
        let sum = nodes.iter().fold([0.0; 2], |sum, &node| {
            [0, 1].map(|axis| sum[axis] + positions[node as usize][axis])
        });
        let index = self.cells.len();
        let center = sum.map(|sum| sum / nodes.len() as f64);
        let count = nodes.len() as u32;
        self.cells.push(Cell { center, side, offset: offset as u32, count, next: 0 });

        if nodes.len() > MAX_CELL_NODES && depth < MAX_DEPTH {
            let half = side / 2.0;
            let quadrant_of = |node: u32| {
                let position = positions[node as usize];
                let is_upper_half =
                    |axis: usize| usize::from(position[axis] >= corner[axis] + half);
                (is_upper_half(0), is_upper_half(1))
            };
            nodes.sort_by_key(|&node| quadrant_of(node));
            let mut child_offset = offset;
            for members in nodes.chunk_by_mut(|&one, &other| quadrant_of(one) == quadrant_of(other))
            {
                let (column, row) = quadrant_of(members[0]);
                let corner = [corner[0] + half * column as f64, corner[1] + half * row as f64];
                let quadrant = Square { corner, side: half };
                self.subdivide(positions, members, child_offset, quadrant, depth + 1);
                child_offset += members.len();
            }
        }

        self.cells[index].next = self.cells.len() as u32;
    }

    /// Returns the total repulsive force that the other nodes exert on `node`.
    fn repulsion(&self, node: usize, positions: &[Point]) -> Point {
        let mut force = [0.0; 2];
        let mut add = |from: Point, count: u32| {
            let offset = displacement(positions[node], from);
            let distance_squared =
                (offset[0] * offset[0] + offset[1] * offset[1]).max(MIN_DISTANCE_SQUARED);
            let repulsion =
                REPULSION * f64::from(count) / (distance_squared * distance_squared.sqrt());
            force = [force[0] + repulsion * offset[0], force[1] + repulsion * offset[1]];
        };

        let mut index = 0;
        while let Some(cell) = self.cells.get(index) {
            let offset = displacement(positions[node], cell.center);
            let threshold = BARNES_HUT_THETA
                * BARNES_HUT_THETA
                * (offset[0] * offset[0] + offset[1] * offset[1]);
            let is_leaf = cell.next as usize == index + 1;
            if cell.side * cell.side < threshold {
                add(cell.center, cell.count);
                index = cell.next as usize;
                continue;
            }
            if is_leaf {
                let members = cell.offset as usize..(cell.offset + cell.count) as usize;
                let others = self.order[members].iter().map(|&other| other as usize);
                for other in others.filter(|&other| other != node) {
                    add(positions[other], 1);
                }
            }
            index += 1;
        }
        force
    }
}
