//! Places for the nodes of a graph, so that its shape can be seen: a ring comes out round, a grid flat. The same graph
//! gets the same places everywhere.
//!
//! A coarser graph is laid out first, and each node begins where its coarse one came to rest.
//!
//! Source: Walshaw, *A multilevel algorithm for force-directed graph drawing*, J. Graph Algorithms Appl. 7 (2003) 253.

use super::coarsening::Coarser;
use super::forces::{Place, apart, length, settle};
use super::graph::Graph;

/// Rounds for small graphs, which decide over the whole shape, and for large ones, where only details are left.
const ROUNDS: [(usize, usize); 3] = [(500, 300), (5_000, 80), (usize::MAX, 40)];

/// Free room around an island, in lengths of an edge.
const MARGIN: f64 = 1.5;

/// Wider than high, as screens are.
const ASPECT: f64 = 1.6;

/// Where the nodes of a graph are.
pub(super) struct Layout {
    /// To the right and down from 0; an edge is about 1 long.
    pub places: Vec<Place>,
    /// Mean length of an edge, as a part of the mean distance between nodes of the same island.
    pub edge_length: f64,
}

impl Layout {
    /// Islands lie beside each other, the largest first. 10,000 nodes take about a second.
    pub fn of(graph: &Graph) -> Self {
        let mut places = vec![[0.0; 2]; graph.nodes()];
        let mut islands = islands_of(graph);
        islands.sort_by_key(|nodes| std::cmp::Reverse(nodes.len()));
        let (mut edge_lengths, mut distances) = (0.0, 0.0);
        let mut sizes = Vec::with_capacity(islands.len());
        for nodes in &islands {
            let island = part_of(graph, nodes);
            let mut own = unfold(&island, &vec![1; nodes.len()]);
            turn_flat(&mut own);
            let between = |(one, other): (usize, usize)| length(apart(own[one], own[other]));
            edge_lengths += island.pairs().map(between).sum::<f64>();
            distances += island.edges() as f64 * mean_distance(&own);
            sizes.push(move_to_corner(&mut own));
            nodes.iter().zip(own).for_each(|(&node, place)| places[node as usize] = place);
        }
        for (nodes, corner) in islands.iter().zip(beside_each_other(&sizes)) {
            for &node in nodes {
                let place = &mut places[node as usize];
                *place = [place[0] + corner[0], place[1] + corner[1]];
            }
        }
        Self { places, edge_length: edge_lengths / distances }
    }
}

/// From each node to one whose number has nothing to do with its own.
fn mean_distance(places: &[Place]) -> f64 {
    let nodes = places.len();
    let other = |node: usize| (node * 7_919 + nodes / 2 + 1) % nodes;
    let distances = (0..nodes).map(|node| length(apart(places[node], places[other(node)])));
    distances.sum::<f64>() / nodes as f64
}

/// The nodes of each connected part.
fn islands_of(graph: &Graph) -> Vec<Vec<u32>> {
    let (mut is_known, mut islands) = (vec![false; graph.nodes()], vec![]);
    let mut stack = vec![];
    for node in 0..graph.nodes() {
        let mut island = vec![];
        stack.extend((!is_known[node]).then_some(node as u32));
        is_known[node] = true;
        while let Some(node) = stack.pop() {
            island.push(node);
            for &other in graph.neighbours(node as usize) {
                if !std::mem::replace(&mut is_known[other as usize], true) {
                    stack.push(other);
                }
            }
        }
        islands.extend((!island.is_empty()).then_some(island));
    }
    islands
}

/// The graph of these nodes, numbered in their order.
fn part_of(graph: &Graph, nodes: &[u32]) -> Graph {
    if nodes.len() == graph.nodes() && nodes.is_sorted() {
        return graph.clone();
    }
    let mut number = vec![0; graph.nodes()];
    nodes.iter().enumerate().for_each(|(at, &node)| number[node as usize] = at);
    let pairs = nodes.iter().enumerate().flat_map(|(at, &node)| {
        graph.neighbours(node as usize).iter().map(move |&other| (at, other))
    });
    let pairs = pairs.map(|(at, other)| (at, number[other as usize]));
    Graph::of_pairs(nodes.len(), pairs.filter(|(one, other)| one < other))
}

/// Lays out a connected graph whose nodes stand for `sizes` others.
fn unfold(graph: &Graph, sizes: &[u32]) -> Vec<Place> {
    let nodes = graph.nodes();
    if nodes <= 2 {
        return (0..nodes).map(|node| [node as f64, 0.0]).collect();
    }
    let coarser = Coarser::of(graph, sizes);
    let places = unfold(&coarser.graph, &coarser.sizes);
    let stretch = graph.diameter() as f64 / coarser.graph.diameter().max(1) as f64;
    let mut places: Vec<Place> = (0..nodes)
        .map(|node| {
            let [across, down] = places[coarser.of_node[node] as usize];
            let [right, below] = scattered(node);
            [stretch * across + 0.4 * right, stretch * down + 0.4 * below]
        })
        .collect();
    let rounds = ROUNDS.iter().find(|(most, _)| nodes <= *most).map_or(0, |(_, rounds)| *rounds);
    settle(graph, &mut places, rounds);
    places
}

/// Points that fill the square around 0 evenly: no two of them together, and none of them by chance.
///
/// Source: Roberts, *The unreasonable effectiveness of quasirandom sequences* (2018).
fn scattered(at: usize) -> Place {
    [0.754_877_666_246_692_7, 0.569_840_290_998_053_2].map(|step| (at as f64 * step).fract() - 0.5)
}

/// Turns places so that they reach farthest across.
fn turn_flat(places: &mut [Place]) {
    let sum = places.iter().fold([0.0; 2], |sum, place| [sum[0] + place[0], sum[1] + place[1]]);
    let centre = sum.map(|sum| sum / places.len() as f64);
    let (mut wide, mut high, mut both) = (0.0, 0.0, 0.0);
    for place in places.iter() {
        let [across, down] = apart(*place, centre);
        (wide, high, both) = (wide + across * across, high + down * down, both + across * down);
    }
    // The eigenvector of the larger eigenvalue of [wide both; both high].
    let half = (wide - high) / 2.0;
    let root = length([half, both]);
    let axis = if half > 0.0 { [half + root, both] } else { [both, root - half] };
    let length = length(axis);
    if length > 0.0 {
        let [cos, sin] = axis.map(|part| part / length);
        for place in places {
            let [across, down] = apart(*place, centre);
            *place = [cos * across + sin * down, cos * down - sin * across];
        }
    }
}

/// Moves places to where coordinates begin at 0; answers with how far they reach.
fn move_to_corner(places: &mut [Place]) -> Place {
    let least = |axis: usize| places.iter().fold(f64::MAX, |least, place| least.min(place[axis]));
    let corner = [least(0), least(1)];
    let mut size = [0.0_f64; 2];
    for place in places {
        *place = apart(*place, corner);
        size = [size[0].max(place[0]), size[1].max(place[1])];
    }
    size
}

/// Corners for boxes of these sizes: in lines, each as high as its first box.
fn beside_each_other(sizes: &[Place]) -> Vec<Place> {
    let sizes: Vec<Place> = sizes.iter().map(|size| size.map(|side| side + MARGIN)).collect();
    let area: f64 = sizes.iter().map(|size| size[0] * size[1]).sum();
    let width = sizes.iter().fold((ASPECT * area).sqrt(), |width, size| width.max(size[0]));
    let (mut corner, mut height) = ([0.0, 0.0], 0.0_f64);
    let place = |size: &Place| {
        if corner[0] + size[0] > width * (1.0 + 1e-9) {
            (corner, height) = ([0.0, corner[1] + height], 0.0);
        }
        let own = corner;
        (corner[0], height) = (corner[0] + size[0], height.max(size[1]));
        own
    };
    sizes.iter().map(place).collect()
}
