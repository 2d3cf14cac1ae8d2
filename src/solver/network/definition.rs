//! Converts between a [`Network`] and its [`NetworkDefinition`], and validates the parts of a definition.

use std::sync::Arc;

use super::edges::{EdgeValues, Edges};
use super::inputs::Place;
use super::names::{self, Names};
use super::topology::{NO_NODE, Terminals, Topology};
use super::{LinearForm, Network, PlainOutputs, check_length, check_limits, check_value};
use crate::error::Error;
use crate::types::network::{
    Edge, Ground, Id, NetworkDefinition, NetworkError, NetworkField, Output,
};

impl Network {
    /// Validates and indexes a definition, in O(m log m) for m unknowns, edges and terms.
    ///
    /// # Errors
    /// Fails if a name is empty, too long or repeated, a label or index does not exist, a length is
    /// wrong, a value is not finite or exceeds 1e100, or a lower limit exceeds the upper one.
    pub fn new(definition: NetworkDefinition) -> Result<Self, Error> {
        let labels = definition.labels.as_deref().unwrap_or_default();
        names::check_names(labels).map_err(|error| in_field(error, NetworkField::Labels))?;
        Self::restore(definition)
    }

    /// Builds a network of labeled nodes with the injections `b`. Unlike a definition, it takes the
    /// `edges` one at a time, so that a large list need not exist twice.
    ///
    /// # Errors
    /// Fails like [`new`](Self::new).
    pub fn from_edges(
        labels: Vec<String>,
        b: Vec<f64>,
        edges: impl ExactSizeIterator<Item = Edge>,
    ) -> Result<Self, Error> {
        let order = labels.len();
        let nodes = NetworkDefinition { order, labels: Some(labels), ..Default::default() };
        let mut network = Self::new(nodes)?;
        check_length(NetworkField::B, b.len(), order)?;
        network.set_edges(edges, b, &[])?;
        Ok(network)
    }

    /// Rebuilds a network from its [`definition`](Self::definition), in which an empty label marks a
    /// vacant position.
    ///
    /// # Errors
    /// Fails like [`new`](Self::new), or if a vacant position has an edge or a nonzero `b`.
    pub fn restore(definition: NetworkDefinition) -> Result<Self, Error> {
        let NetworkDefinition { order, labels, edges, b, ground, outputs, inputs, own_values } =
            definition;
        let mut network = Self::empty(order);
        if let Some(labels) = labels {
            check_length(NetworkField::Labels, labels.len(), order)?;
            let names = Names::with_vacancies(labels)
                .map_err(|error| in_field(error, NetworkField::Labels))?;
            network.labels = Some(Arc::new(names));
        }

        let expected_b_len = if edges.is_some() { order } else { 0 };
        check_length(NetworkField::B, b.len(), expected_b_len)?;
        match edges {
            Some(edges) => network.set_edges(edges.into_iter(), b, &ground)?,
            // Without edges, this only rejects grounded nodes.
            None => network.ground_nodes(&ground, NetworkField::Ground, |_| true)?,
        }

        network.plain = Arc::new(network.index_outputs(&outputs, NetworkField::Outputs)?);
        network.limits.extend(outputs.iter().map(|output| output.limits));
        network.set_inputs(inputs, &own_values)?;
        Ok(network)
    }

    fn set_edges(
        &mut self,
        edges: impl ExactSizeIterator<Item = Edge>,
        injection: Vec<f64>,
        ground: &[Ground],
    ) -> Result<(), NetworkError> {
        if self.order == 0 {
            return Err(NetworkError::new("at least one node", 0).at(NetworkField::B, 0));
        }
        for (index, &value) in injection.iter().enumerate() {
            check_value(value).map_err(|error| error.at(NetworkField::B, index))?;
        }
        self.check_vacant_b(&injection).map_err(|error| in_field(error, NetworkField::B))?;

        let mut topology = Topology::default();
        topology.is_fixed = (0..=self.order).map(|node| self.is_vacant(node)).collect();
        self.edges = Some(Edges { topology: Arc::new(topology), values: vec![], injection });
        self.ground_nodes(ground, NetworkField::Ground, |_| true)?;

        let mut names = Vec::with_capacity(edges.len());
        let mut terminals = Vec::with_capacity(edges.len());
        let mut values = Vec::with_capacity(edges.len());
        self.limits.reserve_exact(edges.len());
        for (index, edge) in edges.enumerate() {
            let (edge_terminals, edge_values) =
                self.check_edge(&edge).map_err(|error| error.at(NetworkField::Edges, index))?;
            terminals.push(edge_terminals);
            values.push(edge_values);
            self.limits.push(edge.limits);
            names.push(edge.name);
        }

        let edges = self.edges.as_mut().expect("they were just created");
        let topology = Arc::make_mut(&mut edges.topology);
        topology.names = Names::new(names).map_err(|error| in_field(error, NetworkField::Edges))?;
        topology.terminals = terminals;
        edges.values = values;
        topology.build_lists();
        Ok(())
    }

    /// Grounds the nodes of the list `field`. Each must be new, so that it has no edges yet.
    pub(super) fn ground_nodes(
        &mut self,
        ground: &[Ground],
        field: NetworkField,
        is_new: impl Fn(u32) -> bool,
    ) -> Result<(), NetworkError> {
        for (index, node) in ground.iter().enumerate() {
            self.ground_node(node, &is_new).map_err(|error| error.at(field, index))?;
        }
        Ok(())
    }

    fn ground_node(
        &mut self,
        ground: &Ground,
        is_new: impl Fn(u32) -> bool,
    ) -> Result<(), NetworkError> {
        let id = &ground.node;
        self.require_edges()?;
        let potential = check_value(ground.potential)?;
        let node = self.unknown(id)?;
        if !is_new(node as u32) {
            return Err(NetworkError::new("a node that this update adds", format!("`{id}`")));
        }

        let edges = self.edges.as_mut().expect("they were required");
        let topology = Arc::make_mut(&mut edges.topology);
        topology.is_fixed[node] = true;
        edges.injection[node] = 0.0;
        match topology.potentials.insert(node as u32, potential) {
            Some(other) if other != potential => Err(names::repeated(&id.to_string(), 0)),
            Some(_) | None => Ok(()),
        }
    }

    /// Validates `edge`, and returns it in its stored form.
    pub(super) fn check_edge(&self, edge: &Edge) -> Result<(Terminals, EdgeValues), NetworkError> {
        let Edge { weight, shift, offset, limits, .. } = *edge;
        let terminal = |end: &Option<Id>| match end {
            Some(id) => self.unknown(id).map(|node| node as u32),
            None => Ok(NO_NODE),
        };
        let nodes = [terminal(&edge.from)?, terminal(&edge.to)?];
        for value in [weight, shift, offset] {
            check_value(value)?;
        }
        check_limits(limits)?;

        let terminals = Terminals { nodes, shift };
        Ok((terminals, EdgeValues { weight, offset, shift: self.total_shift(terminals) }))
    }

    /// Validates `outputs`, which are in the list `field`, and returns them in their stored form.
    pub(super) fn index_outputs(
        &self,
        outputs: &[Output],
        field: NetworkField,
    ) -> Result<PlainOutputs, NetworkError> {
        let mut forms = vec![];
        let mut term_count = 0;
        for (index, output) in outputs.iter().enumerate() {
            term_count += output.terms.len();
            if index >= Self::MAX_OUTPUTS || term_count > Self::MAX_TERMS {
                let outputs = Self::MAX_OUTPUTS;
                let terms = Self::MAX_TERMS;
                let expected = format!("at most {outputs} outputs with {terms} terms in total");
                return Err(NetworkError::new(expected, "more").at(field, index));
            }
            let terms = self.terms_of(output).map_err(|error| error.at(field, index))?;
            forms.push(LinearForm { terms, offset: output.offset });
        }

        let names = Names::new(outputs.iter().map(|output| output.name.clone()).collect());
        Ok(PlainOutputs {
            names: names.map_err(|error| in_field(error, field))?,
            forms,
            term_count,
        })
    }

    /// Validates `output`, and returns its terms with indices.
    fn terms_of(&self, output: &Output) -> Result<Vec<(u32, f64)>, NetworkError> {
        if self.has_edge(&output.name) {
            return Err(names::repeated(&output.name, 0));
        }
        check_value(output.offset)?;
        check_limits(output.limits)?;

        let term = |(id, value): &(Id, f64)| Ok((self.unknown(id)? as u32, check_value(*value)?));
        output.terms.iter().map(term).collect()
    }

    /// Returns the definition of the current state, in which all references are indices.
    pub fn definition(&self) -> NetworkDefinition {
        let end = |node: u32| (node != NO_NODE).then_some(Id::Index(node as usize));
        let edge = |edges: &Edges, index: usize| {
            let EdgeValues { weight, offset, .. } = edges.values[index];
            let Terminals { nodes: [from, to], shift } = edges.topology.terminals[index];
            let name = self.output_name(index).to_owned();
            let own_weight =
                self.has_inputs().then(|| self.inputs.own(&Place::Edge(name.as_str().into())));
            let weight = own_weight.flatten().unwrap_or(weight);
            let limits = self.limits[index];
            Edge { name, from: end(from), to: end(to), weight, shift, offset, limits }
        };
        let output = |(index, form): (usize, &LinearForm)| Output {
            name: self.output_name(index).to_owned(),
            terms: form
                .terms
                .iter()
                .map(|&(node, value)| (Id::Index(node as usize), value))
                .collect(),
            offset: form.offset,
            limits: self.limits[index],
        };

        let count = self.edge_count();
        let potentials = self.edges.iter().flat_map(|edges| &edges.topology.potentials);
        let ground = |(&node, &potential)| Ground { node: Id::Index(node as usize), potential };
        NetworkDefinition {
            order: self.order,
            labels: self.labels().map(<[String]>::to_vec),
            edges: self
                .edges
                .as_ref()
                .map(|edges| (0..count).map(|index| edge(edges, index)).collect()),
            ground: potentials.map(ground).collect(),
            b: self.b().unwrap_or_default().into_owned(),
            outputs: (count..).zip(&self.plain.forms).map(output).collect(),
            inputs: self.input_definitions(),
            own_values: self.own_values(),
        }
    }
}

impl TryFrom<NetworkDefinition> for Network {
    type Error = Error;

    fn try_from(definition: NetworkDefinition) -> Result<Self, Error> {
        Self::restore(definition)
    }
}

impl From<Network> for NetworkDefinition {
    fn from(network: Network) -> Self {
        network.definition()
    }
}

fn in_field(error: NetworkError, field: NetworkField) -> NetworkError {
    NetworkError { field, ..error }
}
