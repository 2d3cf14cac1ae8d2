//! [`Topology`]: the ends of the edges of a network, and an adjacency list for each node.
//!
//! The *terminals* of an edge are its nodes as they were given. Its *ends* are those that the equations
//! use: a grounded node, or a missing one, is replaced by ground, which is node n.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::names::Names;

/// The adjacency lists are rebuilt when they and their gaps exceed this many links per edge, plus
/// one per node.
const MAX_LINKS_PER_EDGE: usize = 4;

/// The terminal of an edge that was given without a node at that end.
pub(super) const NO_NODE: u32 = u32::MAX;

/// An edge in the adjacency list of one of its ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    /// The other end.
    pub neighbor: u32,
    pub edge: u32,
}

/// The ends and the shift of an edge as they were given.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Terminals {
    /// Each is a node, or [`NO_NODE`].
    pub nodes: [u32; 2],
    pub shift: f64,
}

/// The part of the edges that only structural updates and new shifts change. Ground is node n.
#[derive(Debug, Clone, Default)]
pub(crate) struct Topology {
    pub(super) names: Names,
    /// Ground takes the place of a grounded node here.
    pub ends: Vec<[u32; 2]>,
    pub(super) terminals: Vec<Terminals>,
    /// The grounded nodes.
    pub(super) potentials: BTreeMap<u32, f64>,
    /// The adjacency lists, each sorted by [`compare_links`]. A list that grows moves to the end, and
    /// leaves a gap.
    adjacent: Vec<Link>,
    /// The place of each node's list in `adjacent`.
    ranges: Vec<Range<u32>>,
    /// For each position and ground, whether it is vacant or grounded, and has a row of the identity.
    pub is_fixed: Vec<bool>,
    /// The length of the longest list, apart from that of ground.
    max_degree: usize,
}

impl PartialEq for Topology {
    fn eq(&self, other: &Self) -> bool {
        (&self.names, &self.terminals, &self.potentials)
            == (&other.names, &other.terminals, &other.potentials)
    }
}

impl Topology {
    /// Returns the value of `x` at a grounded node.
    pub(crate) fn potential(&self, node: u32) -> Option<f64> {
        self.potentials.get(&node).copied()
    }

    /// Returns the node that stands for `terminal` in `ends`.
    pub(super) fn end(&self, terminal: u32) -> u32 {
        let is_free = self.is_fixed.get(terminal as usize) == Some(&false);
        if is_free { terminal } else { self.is_fixed.len() as u32 - 1 }
    }

    /// Iterates over the edges that were given with one of `nodes` as an end. Some may repeat.
    pub(super) fn incident(&self, nodes: &BTreeSet<u32>) -> impl Iterator<Item = u32> {
        // All grounded nodes share one list, which is scanned only once.
        let ends = BTreeSet::from_iter(nodes.iter().map(|&node| self.end(node)));
        let edges = ends.into_iter().flat_map(|end| self.adjacent(end)).map(|link| link.edge);
        edges.filter(|&edge| {
            self.terminals[edge as usize].nodes.iter().any(|node| nodes.contains(node))
        })
    }

    /// Iterates over the edges that were given from one of `nodes` to the other. Finding and
    /// counting them takes O(log degree).
    pub(super) fn between(&self, nodes: [u32; 2]) -> impl ExactSizeIterator<Item = u32> {
        let [from, to] = nodes.map(|node| self.end(node));
        let list = self.adjacent(from);
        let key = |link: &Link| (link.neighbor, self.terminals[link.edge as usize].nodes);
        let first = list.partition_point(|link| key(link) < (to, nodes));
        let end = list.partition_point(|link| key(link) <= (to, nodes));
        // A loop is in its list twice.
        let step = if from == to { 2 } else { 1 };
        list[first..end].iter().step_by(step).map(|link| link.edge)
    }

    /// Builds the lists of all nodes, without gaps, by a counting sort.
    pub(super) fn build_lists(&mut self) {
        let ends = |terminals: &Terminals| terminals.nodes.map(|node| self.end(node));
        self.ends = self.terminals.iter().map(ends).collect();

        let mut degrees = vec![0_u32; self.is_fixed.len()];
        for &node in self.ends.iter().flatten() {
            degrees[node as usize] += 1;
        }

        // Each range starts empty, and grows as its links are entered.
        let mut link_count = 0;
        self.ranges = Vec::with_capacity(degrees.len());
        for degree in degrees {
            self.ranges.push(link_count..link_count);
            link_count += degree;
        }
        self.adjacent = vec![Link::default(); link_count as usize];
        for (edge, &ends) in self.ends.iter().enumerate() {
            for (node, link) in links_of(edge as u32, ends) {
                let range = &mut self.ranges[node as usize];
                self.adjacent[range.end as usize] = link;
                range.end += 1;
            }
        }

        for range in &self.ranges {
            let list = &mut self.adjacent[range.start as usize..range.end as usize];
            list.sort_unstable_by(|left, right| compare_links(&self.terminals, left, right));
        }
        self.max_degree = self.degrees().max().unwrap_or(0);
    }

    pub(super) fn max_degree(&self) -> usize {
        self.max_degree
    }

    /// Returns the total length of the adjacency lists, with their gaps.
    pub(super) fn stored_links(&self) -> usize {
        self.adjacent.len()
    }

    /// Iterates over the degrees of all nodes but ground.
    fn degrees(&self) -> impl Iterator<Item = usize> {
        self.ranges.iter().rev().skip(1).map(Range::len)
    }

    pub(crate) fn adjacent(&self, node: u32) -> &[Link] {
        let range = &self.ranges[node as usize];
        &self.adjacent[range.start as usize..range.end as usize]
    }

    /// Calls `edit` with the list of each end of `edges`, the ascending links that they have in it,
    /// and the terminals of all edges.
    fn edit_lists(
        &mut self,
        edges: &[u32],
        edit: impl Fn(&mut Vec<Link>, Vec<Link>, &[Terminals]),
    ) {
        let links = edges.iter().flat_map(|&edge| links_of(edge, self.ends[edge as usize]));
        let mut links = Vec::from_iter(links);
        links.sort_unstable();
        let mut has_lost_max = false;

        for group in links.chunk_by(|(node, _), (next, _)| node == next) {
            let (node, _) = group[0];
            let mut list = self.adjacent(node).to_vec();
            edit(&mut list, group.iter().map(|&(_, link)| link).collect(), &self.terminals);

            let node = node as usize;
            let mut start = self.ranges[node].start as usize;
            let degree = self.ranges[node].len();
            if list.len() > degree {
                start = self.adjacent.len();
                self.adjacent.resize(start + list.len(), Link::default());
            }
            self.adjacent[start..][..list.len()].copy_from_slice(&list);
            self.ranges[node] = start as u32..(start + list.len()) as u32;

            let is_ground = node + 1 == self.ranges.len();
            if !is_ground {
                has_lost_max |= degree == self.max_degree && list.len() < degree;
                self.max_degree = self.max_degree.max(list.len());
            }
        }

        if has_lost_max && !self.degrees().any(|degree| degree == self.max_degree) {
            self.max_degree = self.degrees().max().unwrap_or(0);
        }
    }

    /// Enters `edges` in the lists of their ends. All other edges must be in them.
    pub(super) fn link(&mut self, edges: &[u32]) {
        self.edit_lists(edges, |list, links, terminals| {
            list.extend(links);
            // The stable sort takes linear time for the part that is already sorted.
            list.sort_by(|left, right| compare_links(terminals, left, right));
        });
        if self.adjacent.len() > MAX_LINKS_PER_EDGE * self.ends.len() + self.ranges.len() {
            self.build_lists();
        }
    }

    /// Deletes `edges` from the lists of their ends.
    pub(super) fn unlink(&mut self, edges: &[u32]) {
        self.edit_lists(edges, |list, links, _| {
            list.retain(|link| links.binary_search(link).is_err())
        });
    }
}

/// Orders the links of a list by neighbor, then by the terminals of the edge, and then by edge.
fn compare_links(terminals: &[Terminals], left: &Link, right: &Link) -> Ordering {
    let key = |edge: u32| (terminals[edge as usize].nodes, edge);
    left.neighbor.cmp(&right.neighbor).then_with(|| key(left.edge).cmp(&key(right.edge)))
}

/// Returns each end of an edge, with the link that the edge has in its list.
fn links_of(edge: u32, [from, to]: [u32; 2]) -> [(u32, Link); 2] {
    [(from, Link { neighbor: to, edge }), (to, Link { neighbor: from, edge })]
}
