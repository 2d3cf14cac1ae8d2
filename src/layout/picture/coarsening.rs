//! A smaller graph of the same shape: neighbours are joined two by two.

use super::graph::Graph;

const FREE: u32 = u32::MAX;

/// A graph whose nodes stand for those of a finer one.
pub(super) struct Coarser {
    pub graph: Graph,
    /// The coarse node of each fine one.
    pub of_node: Vec<u32>,
    /// How many nodes of the finest graph each coarse one stands for.
    pub sizes: Vec<u32>,
}

impl Coarser {
    /// Joins each node with the free neighbour to which most edges lead for its size; so shapes stay compact. A node
    /// without one joins a pair, the smallest beside it, so that at most half of a connected graph is left, even
    /// of a star. Nodes with few neighbours choose first. `sizes` are those of the nodes of `graph`.
    pub fn of(graph: &Graph, sizes: &[u32]) -> Self {
        let nodes = graph.nodes();
        let mut of_node = vec![FREE; nodes];
        let mut joined: Vec<u32> = Vec::with_capacity(nodes / 2 + 1);
        let mut order: Vec<u32> = (0..nodes as u32).collect();
        order.sort_by_key(|&node| graph.neighbours(node as usize).len());
        for node in order.into_iter().map(|node| node as usize) {
            if of_node[node] != FREE {
                continue;
            }
            let free = graph.weighted(node).filter(|&(other, _)| of_node[other] == FREE);
            let pull = |(other, weight): (usize, u32)| f64::from(weight) / f64::from(sizes[other]);
            let best = free.max_by(|one, other| pull(*one).total_cmp(&pull(*other)));
            if let Some((other, _)) = best {
                (of_node[node], of_node[other]) = (joined.len() as u32, joined.len() as u32);
                joined.push(sizes[node] + sizes[other]);
            }
        }
        for node in 0..nodes {
            if of_node[node] != FREE {
                continue;
            }
            let pairs = graph.neighbours(node).iter().map(|&other| of_node[other as usize]);
            let smallest =
                pairs.filter(|&pair| pair != FREE).min_by_key(|&pair| joined[pair as usize]);
            of_node[node] = smallest.unwrap_or(joined.len() as u32);
            match smallest {
                Some(pair) => joined[pair as usize] += sizes[node],
                None => joined.push(sizes[node]),
            }
        }
        Self { graph: contracted(graph, &of_node, joined.len()), of_node, sizes: joined }
    }

    /// The lowest fine node of each coarse one.
    pub fn first_members(&self) -> Vec<usize> {
        let mut first = vec![usize::MAX; self.graph.nodes()];
        for (node, &coarse) in self.of_node.iter().enumerate().rev() {
            first[coarse as usize] = node;
        }
        first
    }
}

/// The graph of the coarse nodes: edges between the same two are one, of their weight together. O(edges).
fn contracted(graph: &Graph, of_node: &[u32], coarse: usize) -> Graph {
    let mut members: Vec<u32> = (0..graph.nodes() as u32).collect();
    members.sort_by_key(|&node| of_node[node as usize]);
    let (mut starts, mut neighbours, mut weights) = (vec![0u32], vec![], Vec::<u32>::new());
    // Where the edge to a coarse node is, if it has one from the present node.
    let mut place = vec![0usize; coarse];
    let mut members = members.into_iter().map(|node| node as usize).peekable();
    for node in 0..coarse as u32 {
        let first = neighbours.len();
        while let Some(member) = members.next_if(|&member| of_node[member] == node) {
            for (other, weight) in graph.weighted(member) {
                let other = of_node[other];
                let at = place[other as usize];
                if other == node {
                } else if at >= first && neighbours.get(at) == Some(&other) {
                    weights[at] += weight;
                } else {
                    place[other as usize] = neighbours.len();
                    neighbours.push(other);
                    weights.push(weight);
                }
            }
        }
        starts.push(neighbours.len() as u32);
    }
    Graph::of_parts(starts, neighbours, weights)
}
