//! Islands: connected groups of unknowns that no edge in service links to ground.
//!
//! A graph search finds them, because rounding hides the singularity that they cause. One unknown
//! of each island, its *pin*, is tied to ground so that the rest of the network can be solved.

use std::borrow::Cow;

use super::Changes;
use super::edges::{Edges, lookup};
use crate::accuracy::rounding::sum_slack;
use crate::types::network::Id;
use crate::types::undetermined::MAX_LISTED_UNKNOWNS;

/// Above this number of switched edges, one search of the whole network is cheaper.
const MAX_SEARCHES: usize = 16;

/// A group of unknowns that is cut off from ground.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Island"))]
pub struct Island<Unknown = Id> {
    /// The first 100 unknowns, by label or else by index.
    pub unknowns: Vec<Unknown>,
    /// The number of unknowns.
    pub count: usize,
    /// The sum of its entries of `b`.
    pub imbalance: f64,
    /// Whether the imbalance is 0 up to rounding, so that the flows in the island are determined.
    #[cfg_attr(feature = "serde", serde(rename = "balanced"))]
    pub is_balanced: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct PinnedIsland {
    pub pin: u32,
    pub island: Island<u32>,
}

/// All islands of a network.
#[derive(Debug, Clone, Default)]
pub(crate) struct Islands {
    pub groups: Vec<PinnedIsland>,
    /// The unknowns in islands, ascending, with their indices into `groups`.
    members: Vec<(u32, u32)>,
}

impl Islands {
    /// Finds the islands after `changes`. O(n + edges).
    pub(crate) fn find(edges: &Edges, changes: &Changes) -> Self {
        let ground = edges.ground();
        let mut islands = Self::default();
        let mut is_seen = edges.topology.is_fixed.clone();
        let mut queue = vec![];

        // The search from ground comes first, so every later one finds an island.
        for start in [ground].into_iter().chain(0..ground) {
            if std::mem::replace(&mut is_seen[start as usize], true) {
                continue;
            }
            queue.clear();
            queue.push(start);
            let mut next = 0;
            while let Some(&node) = queue.get(next) {
                let is_new = |node: &u32| !std::mem::replace(&mut is_seen[*node as usize], true);
                queue.extend(neighbors(edges, changes, node).filter(is_new));
                next += 1;
            }
            if start != ground {
                islands.push(edges, changes, &mut queue);
            }
        }
        islands.members.sort_unstable();
        islands
    }

    /// Adds the island `nodes`, whose first element becomes the pin.
    fn push(&mut self, edges: &Edges, changes: &Changes, nodes: &mut [u32]) {
        let pin = nodes[0];
        nodes.sort_unstable();
        let injections = nodes.iter().map(|&node| edges.injection_after(changes, node));
        // Adding 0 turns −0 into 0.
        let imbalance = injections.clone().sum::<f64>() + 0.0;
        let rounding = sum_slack(nodes.len(), injections.map(f64::abs).sum());
        let unknowns = nodes[..nodes.len().min(MAX_LISTED_UNKNOWNS)].to_vec();
        let is_balanced = imbalance.abs() <= rounding;
        self.members.extend(nodes.iter().map(|&node| (node, self.groups.len() as u32)));
        let island = Island { unknowns, count: nodes.len(), imbalance, is_balanced };
        self.groups.push(PinnedIsland { pin, island });
    }

    /// Returns the islands after `changes`, given that `self` are those before. The usual cases,
    /// a bridge or edges with a detour, take time proportional to the island or the detour.
    pub(crate) fn after(
        &self,
        edges: &Edges,
        changes: &Changes,
        search: &mut Search,
    ) -> Cow<'_, Self> {
        let ends = |edge: u32| edges.topology.ends[edge as usize];
        let switched = changes.edges.iter().filter(|(edge, values)| {
            ends(*edge)[0] != ends(*edge)[1]
                && values.is_in_service() != edges.values[*edge as usize].is_in_service()
        });
        let mut touched = (switched.clone().flat_map(|&(edge, _)| ends(edge)))
            .chain(changes.b.iter().map(|&(node, _)| node));
        let count = switched.clone().count();
        if count > MAX_SEARCHES || touched.any(|node| self.of(node).is_some()) {
            return Cow::Owned(Self::find(edges, changes));
        }

        for &(edge, _) in switched.filter(|(_, values)| !values.is_in_service()) {
            match search.smaller_side(edges, changes, ends(edge)) {
                // The edge has a detour.
                None => {}
                Some(side) if count == 1 && !side.contains(&edges.ground()) => {
                    let mut islands = self.clone();
                    islands.push(edges, changes, side);
                    islands.members.sort_unstable();
                    return Cow::Owned(islands);
                }
                Some(_) => return Cow::Owned(Self::find(edges, changes)),
            }
        }
        Cow::Borrowed(self)
    }

    /// Returns the index into `groups` of the island that contains `node`.
    pub(crate) fn of(&self, node: u32) -> Option<usize> {
        lookup(&self.members, node).map(|group| group as usize)
    }

    /// Returns the island that contains `node`.
    pub(crate) fn containing(&self, node: u32) -> Option<&Island<u32>> {
        Some(&self.groups[self.of(node)?].island)
    }

    pub(crate) fn pins(&self) -> impl Iterator<Item = u32> {
        self.groups.iter().map(|group| group.pin)
    }

    /// Iterates over the pins that `other` does not have, with their islands.
    pub(crate) fn pins_missing_from(&self, other: &Self) -> impl Iterator<Item = &PinnedIsland> {
        let is_shared = |pin| other.of(pin).is_some_and(|group| other.groups[group].pin == pin);
        self.groups.iter().filter(move |group| !is_shared(group.pin))
    }

    /// Iterates over the islands that `base` does not have with the same unknowns and imbalance.
    pub(crate) fn new_since(&self, base: &Self) -> impl Iterator<Item = &Island<u32>> {
        let islands = self.groups.iter().map(|group| &group.island);
        islands.filter(|&island| base.containing(island.unknowns[0]) != Some(island))
    }
}

fn neighbors(edges: &Edges, changes: &Changes, node: u32) -> impl Iterator<Item = u32> {
    let links = edges.topology.adjacent(node).iter();
    let in_service = links.filter(|link| edges.values_after(changes, link.edge).is_in_service());
    in_service.map(|link| link.neighbor)
}

/// The workspace of a bidirectional breadth-first search.
#[derive(Default)]
pub(crate) struct Search {
    /// For each node, 0 or the number of the side that has reached it.
    sides: Vec<u8>,
    queues: [Vec<u32>; 2],
}

impl Search {
    /// Returns the component of one of `ends`, with that end first, unless they are connected.
    fn smaller_side(
        &mut self,
        edges: &Edges,
        changes: &Changes,
        ends: [u32; 2],
    ) -> Option<&mut [u32]> {
        self.sides.resize(edges.ground() as usize + 1, 0);
        for node in self.queues.iter_mut().flat_map(|queue| queue.drain(..)) {
            self.sides[node as usize] = 0;
        }

        for (side, end) in ends.into_iter().enumerate() {
            self.sides[end as usize] = side as u8 + 1;
            self.queues[side].push(end);
        }

        // The sides take turns, so the smaller component is exhausted first.
        for step in 0.. {
            let side = step % 2;
            let Some(&node) = self.queues[side].get(step / 2) else {
                return Some(&mut self.queues[side]);
            };
            for neighbor in neighbors(edges, changes, node) {
                let mark = &mut self.sides[neighbor as usize];
                if *mark == 0 {
                    *mark = side as u8 + 1;
                    self.queues[side].push(neighbor);
                } else if *mark != side as u8 + 1 {
                    return None;
                }
            }
        }
        unreachable!("a finite graph ends the search")
    }
}
