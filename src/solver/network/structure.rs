//! Adding and removing nodes and edges.
//!
//! A position without a node is *vacant*, and has the equation `x[i] = 0`. To the layers below, a
//! structural update is therefore an ordinary edit, except when the positions run out.
//!
//! The other edits of an update are validated against its new structure. The network is therefore
//! changed in place, and a [`Journal`] restores it if the update is rejected.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::edges::EdgeValues;
use super::topology::{NO_NODE, Terminals, Topology};
use super::{Direction, Network, names};
use crate::sparse::csr::CsrMatrix;
use crate::types::network::{Edge, Id, Limits, NetworkError, NetworkField, StructureEdits};

/// When the positions run out, at least 1 / `GROWTH_DIVISOR` of their number is added. The solver then
/// starts again, which costs each new node the setup of about this many rows.
const GROWTH_DIVISOR: usize = 16;

#[derive(Clone)]
struct EdgeRecord {
    name: String,
    terminals: Terminals,
    values: EdgeValues,
    limits: Limits,
}

/// The state of a position.
struct NodeRecord {
    node: u32,
    /// Empty if the position is vacant.
    label: String,
    injection: f64,
    /// The value of `x`, if the node is grounded.
    potential: Option<f64>,
}

impl NodeRecord {
    fn new(node: u32, label: String) -> Self {
        Self { node, label, injection: 0.0, potential: None }
    }
}

/// Edges to take out and to put in, by ascending index. Together they leave no gap.
#[derive(Default)]
struct EdgeExchange {
    take: Vec<u32>,
    put: Vec<(u32, EdgeRecord)>,
}

/// What an update has changed in the structure.
#[derive(Default)]
pub(super) struct Journal {
    /// The whole network, if it has grown.
    original: Option<Network>,
    /// The earlier state of each changed position.
    nodes: Vec<NodeRecord>,
    /// The exchange that restores the edges.
    edges: EdgeExchange,
}

impl Journal {
    /// Returns the positions that have gained or lost their node, in ascending order.
    pub(crate) fn nodes(&self) -> Vec<u32> {
        let mut nodes = Vec::from_iter(self.nodes.iter().map(|record| record.node));
        nodes.sort_unstable();
        nodes
    }

    /// Iterates over the names of the edges that were removed, or have moved to another index.
    pub(crate) fn taken_edges(&self) -> impl Iterator<Item = &str> {
        self.edges.put.iter().map(|(_, record)| record.name.as_str())
    }

    /// Returns the limits that the [`taken_edges`](Self::taken_edges) had, with their names.
    pub(crate) fn taken_limits(&self) -> impl Iterator<Item = (String, Limits)> {
        let limited = self.edges.put.iter().filter(|(_, record)| record.limits.is_set());
        limited.map(|(_, record)| (record.name.clone(), record.limits))
    }

    /// Returns the pairs of nodes whose entries of `A` may have changed.
    pub(crate) fn pairs(&self, topology: &Topology) -> Vec<[u32; 2]> {
        let ground = topology.end(NO_NODE);
        let old = self.edges.put.iter().map(|(_, record)| record.terminals.nodes);
        let old = old.map(|nodes| nodes.map(|node| node.min(ground)));
        let new = self.edges.take.iter().map(|&edge| topology.ends[edge as usize]);
        old.chain(new).chain(self.nodes.iter().map(|record| [record.node; 2])).collect()
    }
}

impl Network {
    /// Applies `edits`, and records in `journal` what has changed, even if it fails.
    pub(super) fn restructure(
        &mut self,
        edits: &StructureEdits,
        keeps_outputs: bool,
        journal: &mut Journal,
    ) -> Result<(), NetworkError> {
        let mut removed_edges = distinct(&edits.remove_edges, NetworkField::RemoveEdges, |id| {
            self.edge(id, Direction::Either)
        })?;
        let removed_nodes = self.removable_nodes(&edits.remove_nodes, keeps_outputs)?;

        let count = edits.add_nodes.len();
        let mut positions = Vec::from_iter(self.vacant_positions().take(count));
        if positions.len() < count {
            self.require_labels().map_err(|error| error.at(NetworkField::AddNodes, 0))?;
            journal.original = Some(self.clone());
            self.grow(self.growth(count));
            positions = self.vacant_positions().take(count).collect();
        }

        if let Some(edges) = &self.edges {
            removed_edges.extend(edges.topology.incident(&removed_nodes));
        }
        for node in removed_nodes {
            journal.nodes.push(self.exchange_node(NodeRecord::new(node, String::new())));
        }
        for (index, (label, &node)) in edits.add_nodes.iter().zip(&positions).enumerate() {
            let checked = self.require_labels()?.check_new(label);
            checked.map_err(|error| error.at(NetworkField::AddNodes, index))?;
            journal.nodes.push(self.exchange_node(NodeRecord::new(node, label.clone())));
        }

        let is_new = |node| positions.binary_search(&node).is_ok();
        self.ground_nodes(&edits.ground, NetworkField::NewGround, is_new)?;
        let added = self.new_edges(&edits.add_edges, &removed_edges)?;
        journal.edges = self.exchange_edges(self.fill_gaps(removed_edges, added));
        Ok(())
    }

    pub(super) fn roll_back(&mut self, Journal { original, nodes, edges }: Journal) {
        match original {
            Some(original) => *self = original,
            None => {
                for record in nodes.into_iter().rev() {
                    self.exchange_node(record);
                }
                self.exchange_edges(edges);
            }
        }
    }

    fn require_labels(&self) -> Result<&names::Names, NetworkError> {
        self.labels.as_deref().ok_or_else(|| NetworkError::new("a system with labels", "none"))
    }

    fn removable_nodes(
        &self,
        ids: &[Id],
        keeps_outputs: bool,
    ) -> Result<BTreeSet<u32>, NetworkError> {
        let field = NetworkField::RemoveNodes;
        let nodes =
            distinct(ids, field, |id| self.require_labels().and_then(|_| self.unknown(id)))?;
        if !keeps_outputs || nodes.is_empty() {
            return Ok(nodes);
        }

        for (name, form) in self.plain.names.list.iter().zip(&self.plain.forms) {
            if let Some(&(node, _)) = form.terms.iter().find(|(node, _)| nodes.contains(node)) {
                let index = ids.iter().position(|id| self.unknown(id) == Ok(node as usize));
                let found = format!("`{}`, which `{name}` uses", self.label(node as usize));
                let error = NetworkError::new("a node that no output uses", found);
                return Err(error.at(field, index.unwrap_or(0)));
            }
        }
        Ok(nodes)
    }

    /// Validates `edges`, which may reuse the names of the `removed` ones.
    fn new_edges(
        &self,
        edges: &[Edge],
        removed: &BTreeSet<u32>,
    ) -> Result<Vec<EdgeRecord>, NetworkError> {
        let mut seen = BTreeSet::new();
        let mut record = |edge: &Edge| {
            let Edge { ref name, limits, .. } = *edge;
            let existing = self.require_edges()?.topology.names.find(name);
            self.plain.names.check_new(name)?;
            if existing.is_some_and(|index| !removed.contains(&(index as u32)))
                || !seen.insert(name.clone())
            {
                return Err(names::repeated(name, 0));
            }
            let (terminals, values) = self.check_edge(edge)?;
            Ok(EdgeRecord { name: name.clone(), terminals, values, limits })
        };
        let located =
            |(index, edge)| record(edge).map_err(|error| error.at(NetworkField::AddEdges, index));
        edges.iter().enumerate().map(located).collect()
    }

    /// Gives the indices of the `removed` edges to the `added` ones, and then to the last ones.
    fn fill_gaps(&self, mut removed: BTreeSet<u32>, mut added: Vec<EdgeRecord>) -> EdgeExchange {
        let old_count = self.edge_count() as u32;
        let new_count = old_count + added.len() as u32 - removed.len() as u32;

        // An edge that remains beyond the new end moves: it is removed, and added again.
        for edge in new_count..old_count {
            if removed.insert(edge) {
                added.push(self.record(edge));
            }
        }

        let free_indices = removed.range(..new_count).copied().chain(old_count..new_count);
        let put = free_indices.zip(added).collect();
        EdgeExchange { take: removed.into_iter().collect(), put }
    }

    fn record(&self, edge: u32) -> EdgeRecord {
        let edges = self.edges.as_ref().expect("the edge exists");
        let edge = edge as usize;
        let name = self.output_name(edge).to_owned();
        let terminals = edges.topology.terminals[edge];
        EdgeRecord { name, terminals, values: edges.values[edge], limits: self.limits[edge] }
    }

    /// Performs an exchange, and returns its inverse.
    fn exchange_edges(&mut self, EdgeExchange { take, put }: EdgeExchange) -> EdgeExchange {
        let inverse = EdgeExchange {
            take: put.iter().map(|&(edge, _)| edge).collect(),
            put: take.iter().map(|&edge| (edge, self.record(edge))).collect(),
        };
        let Some(edges) = self.edges.as_mut().filter(|_| take.len() + put.len() > 0) else {
            return inverse;
        };

        let topology = Arc::make_mut(&mut edges.topology);
        let old = edges.values.len();
        let count = old + put.len() - take.len();
        topology.unlink(&take);
        for &edge in &take {
            topology.names.replace(edge, String::new());
        }

        topology.names.resize(count);
        topology.ends.resize(count, [0; 2]);
        edges.values.resize(count, EdgeValues::default());
        topology.terminals.resize(count, Terminals::default());
        self.limits.splice(count.min(old)..old, (old..count).map(|_| Limits::default()));

        for (edge, EdgeRecord { name, terminals, values, limits }) in put {
            topology.names.replace(edge, name);
            let edge = edge as usize;
            topology.ends[edge] = terminals.nodes.map(|node| topology.end(node));
            topology.terminals[edge] = terminals;
            edges.values[edge] = values;
            self.limits[edge] = limits;
        }
        topology.link(&inverse.take);
        inverse
    }

    /// Sets the state of a position, and returns the earlier one.
    fn exchange_node(&mut self, record: NodeRecord) -> NodeRecord {
        let NodeRecord { node, label, mut injection, mut potential } = record;
        if let Some(edges) = &mut self.edges {
            let topology = Arc::make_mut(&mut edges.topology);
            topology.is_fixed[node as usize] = label.is_empty() || potential.is_some();
            potential = match potential {
                Some(potential) => topology.potentials.insert(node, potential),
                None => topology.potentials.remove(&node),
            };
            std::mem::swap(&mut edges.injection[node as usize], &mut injection);
        }
        let labels = Arc::make_mut(self.labels.as_mut().expect("nodes require labels"));
        NodeRecord { node, label: labels.replace(node, label), injection, potential }
    }

    /// Returns the number of positions that are appended for `count` new nodes.
    pub fn growth(&self, count: usize) -> usize {
        let vacancies = self.labels.as_ref().map_or(count, |labels| labels.vacant.len());
        match count.saturating_sub(vacancies) {
            0 => 0,
            missing => missing.max(self.order / GROWTH_DIVISOR),
        }
    }

    /// Appends `count` vacant positions. O(n + edges).
    fn grow(&mut self, count: usize) {
        let old = self.order;
        let order = self.order + count;
        self.order = order;
        if let Some(labels) = &mut self.labels {
            Arc::make_mut(labels).resize(order);
        }
        if let Some(edges) = &mut self.edges {
            let topology = Arc::make_mut(&mut edges.topology);
            topology.is_fixed.splice(old..old, vec![true; count]);
            topology.build_lists();
            edges.injection.resize(order, 0.0);
        }
    }

    fn vacant_positions(&self) -> impl Iterator<Item = u32> {
        self.labels.iter().flat_map(|labels| labels.vacant.iter().copied())
    }

    pub(crate) fn has_vacancies(&self) -> bool {
        self.vacant_positions().next().is_some()
    }

    pub(crate) fn is_vacant(&self, position: usize) -> bool {
        self.labels().and_then(|labels| labels.get(position)).is_some_and(String::is_empty)
    }

    pub(super) fn check_occupied(&self, position: usize) -> Result<(), NetworkError> {
        let error = || NetworkError::new("a node", format!("the vacant position {position}"));
        if self.is_vacant(position) { Err(error()) } else { Ok(()) }
    }

    /// Checks that `b`, of length n, is 0 at the vacant positions.
    pub(crate) fn check_vacant_b(&self, b: &[f64]) -> Result<(), NetworkError> {
        for row in self.vacant_positions().map(|row| row as usize) {
            if b[row] != 0.0 {
                let error = NetworkError::new("0 at a vacant position", b[row]);
                return Err(error.at(NetworkField::BEdits, row));
            }
        }
        Ok(())
    }

    /// Checks that the vacant rows and columns of the n × n matrix `a` are those of the identity.
    pub(crate) fn check_vacant_entries(&self, a: &CsrMatrix) -> Result<(), NetworkError> {
        let coupled = a.iter().filter(|(value, (row, col))| **value != 0.0 && row != col);
        let scaled =
            self.vacant_positions().filter(|&row| a.get(row as usize, row as usize) != Some(&1.0));
        let mut invalid = coupled.flat_map(|(_, (row, col))| [row, col]).chain(scaled);
        let Some(position) = invalid.find(|&position| self.is_vacant(position as usize)) else {
            return Ok(());
        };
        let error = NetworkError::new("the identity at a vacant position", "other entries");
        Err(error.at(NetworkField::Entries, position as usize))
    }
}

/// Resolves `ids`, none of which may repeat.
fn distinct(
    ids: &[Id],
    field: NetworkField,
    resolve: impl Fn(&Id) -> Result<usize, NetworkError>,
) -> Result<BTreeSet<u32>, NetworkError> {
    let mut found = BTreeSet::new();
    for (index, id) in ids.iter().enumerate() {
        let resolved = resolve(id).map_err(|error| error.at(field, index))?;
        if !found.insert(resolved as u32) {
            return Err(names::repeated(&id.to_string(), 0).at(field, index));
        }
    }
    Ok(found)
}
