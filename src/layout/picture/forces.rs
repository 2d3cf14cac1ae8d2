//! Nodes that push each other away and edges that pull: where they come to rest, a graph can be read.
//!
//! Source: Hu, *Efficient, high-quality force-directed graph drawing*, The Mathematica Journal 10 (2006) 37. The push
//! falls with the square of the distance, which keeps the rim of a graph from being pressed together.

use super::graph::Graph;

/// A place in the plane.
pub(super) type Place = [f64; 2];

/// The push between two nodes at distance 1; the pull of an edge of length 1 is 1.
const PUSH: f64 = 0.2;
/// Nodes of a cell push as one where the cell's side is at most this part of its distance.
const OPENING: f64 = 1.0;
/// A cell with more nodes than this is divided.
const CELL_NODES_MAX: usize = 8;
/// Cells are halved so often at most, however close nodes lie.
const DEPTH_MAX: usize = 40;

/// Moves nodes by what pushes and pulls them, so many rounds, by shorter and shorter steps. O(n log n + edges) a round.
pub(super) fn settle(graph: &Graph, places: &mut [Place], rounds: usize) {
    let mut forces = vec![[0.0; 2]; places.len()];
    for round in 0..rounds {
        let cells = Cells::of(places);
        for (node, force) in forces.iter_mut().enumerate() {
            *force = cells.push(node, places);
            for &other in graph.neighbours(node) {
                let [across, down] = apart(places[other as usize], places[node]);
                let length = length([across, down]);
                *force = [force[0] + length * across, force[1] + length * down];
            }
        }
        let longest = 1.0 - round as f64 / rounds as f64;
        for (node, (place, force)) in places.iter_mut().zip(&forces).enumerate() {
            // A node with many edges is held stiffly, and a long step would throw it to and fro.
            let step = 0.5 / (1 + graph.neighbours(node).len()) as f64;
            let step = step.min(longest / length(*force).max(1e-300));
            *place = [0, 1].map(|axis| place[axis] + step * force[axis]);
        }
    }
}

pub(super) fn apart(to: Place, from: Place) -> Place {
    [to[0] - from[0], to[1] - from[1]]
}

pub(super) fn length([across, down]: Place) -> f64 {
    (across * across + down * down).sqrt()
}

/// Squares within squares, each before those inside it, and the nodes of each in one stretch of `order`.
struct Cells {
    cells: Vec<Cell>,
    order: Vec<u32>,
}

struct Cell {
    centre: Place,
    side: f64,
    /// Its nodes in `order`.
    first: u32,
    count: u32,
    /// The next cell that is not inside it.
    next: u32,
}

impl Cells {
    fn of(places: &[Place]) -> Self {
        let (mut corner, mut far) = ([f64::MAX; 2], [f64::MIN; 2]);
        for place in places {
            corner = [0, 1].map(|axis| corner[axis].min(place[axis]));
            far = [0, 1].map(|axis| far[axis].max(place[axis]));
        }
        let side = (far[0] - corner[0]).max(far[1] - corner[1]);
        let mut order: Vec<u32> = (0..places.len() as u32).collect();
        let mut cells = Self { cells: vec![], order: vec![] };
        cells.divide(places, &mut order, 0, (corner, side), 0);
        Self { order, ..cells }
    }

    fn divide(
        &mut self,
        places: &[Place],
        nodes: &mut [u32],
        first: usize,
        (corner, side): (Place, f64),
        depth: usize,
    ) {
        let sum = nodes.iter().fold([0.0; 2], |sum, &node| {
            [0, 1].map(|axis| sum[axis] + places[node as usize][axis])
        });
        let at = self.cells.len();
        let centre = sum.map(|sum| sum / nodes.len() as f64);
        let count = nodes.len() as u32;
        self.cells.push(Cell { centre, side, first: first as u32, count, next: 0 });
        if nodes.len() > CELL_NODES_MAX && depth < DEPTH_MAX {
            let half = side / 2.0;
            let quarter_of = |node: u32| {
                let place = places[node as usize];
                let is_far = |axis: usize| usize::from(place[axis] >= corner[axis] + half);
                (is_far(0), is_far(1))
            };
            nodes.sort_by_key(|&node| quarter_of(node));
            let mut first = first;
            for inside in nodes.chunk_by_mut(|&one, &other| quarter_of(one) == quarter_of(other)) {
                let quarter = quarter_of(inside[0]);
                let corner =
                    [corner[0] + half * quarter.0 as f64, corner[1] + half * quarter.1 as f64];
                self.divide(places, inside, first, (corner, half), depth + 1);
                first += inside.len();
            }
        }
        self.cells[at].next = self.cells.len() as u32;
    }

    /// What all others push a node by.
    fn push(&self, node: usize, places: &[Place]) -> Place {
        let mut force = [0.0; 2];
        let mut add = |from: Place, count: u32| {
            let away = apart(places[node], from);
            let square = (away[0] * away[0] + away[1] * away[1]).max(1e-12);
            let push = PUSH * f64::from(count) / (square * square.sqrt());
            force = [force[0] + push * away[0], force[1] + push * away[1]];
        };
        let mut at = 0;
        while let Some(cell) = self.cells.get(at) {
            let away = apart(places[node], cell.centre);
            let reach = OPENING * OPENING * (away[0] * away[0] + away[1] * away[1]);
            let is_undivided = cell.next as usize == at + 1;
            if cell.side * cell.side < reach {
                add(cell.centre, cell.count);
                at = cell.next as usize;
                continue;
            }
            if is_undivided {
                let inside = cell.first as usize..(cell.first + cell.count) as usize;
                let others = self.order[inside].iter().map(|&other| other as usize);
                others.filter(|&other| other != node).for_each(|other| add(places[other], 1));
            }
            at += 1;
        }
        force
    }
}
