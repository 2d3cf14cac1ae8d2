//! [`Network`]: the labels, edges, inputs and outputs of a system.
//!
//! This file has its lookups. `definition.rs` builds one, and `plan.rs` applies an update to it.

pub(crate) mod alerts;
mod cancellation;
mod changes;
mod definition;
pub(crate) mod edges;
pub(crate) mod inputs;
pub(crate) mod islands;
pub(crate) mod labels;
mod limit_changes;
pub(crate) mod names;
pub(crate) mod outputs;
mod plan;
mod replay;
mod rounding;
mod structure;
mod subject;
mod target;
mod topology;
pub(crate) mod weights;

use std::borrow::Cow;
use std::sync::Arc;

use crate::error::Error;
use crate::sparse::csr::LinearSystem;
#[cfg(feature = "serde")]
use crate::types::network::NetworkDefinition;
use crate::types::network::{Id, Limits, MAX_NAME_BYTES, NetworkError, NetworkField};
use crate::types::update::MAX_VALUE;

pub(crate) use cancellation::{apply_update, resolve_additions};
pub(crate) use changes::{Changes, matrix_edit_error};
use edges::Edges;
use inputs::Inputs;
pub use limit_changes::LimitChange;
use names::Names;
pub use plan::Applied;
pub use replay::{Replay, ReplayError, replay};
pub use rounding::{EntryError, RoundingErrors};
pub use subject::{Subject, SubjectKind, SubjectState};
use topology::Terminals;

/// Labels for the unknowns of a system, named inputs and outputs, and optionally the edges that define it.
///
/// Outputs are numbered with the flows of the edges first. A clone shares the names, and takes
/// O(n + edges).
///
/// # Examples
/// ```
/// use weir_solver::{Edge, Network, NetworkDefinition, Options, OutputSelection, Solver, Update};
///
/// let network = Network::new(NetworkDefinition {
///     order: 2,
///     labels: Some(vec!["north".into(), "south".into()]),
///     edges: Some(vec![
///         Edge::new("L1", "north", "south", 10.0),
///         Edge::new("L2", "north", "south", 5.0),
///         Edge::to_ground("G", "south", 20.0),
///     ]),
///     b: vec![1.0, -0.4],
///     ..Default::default()
/// })?;
/// let mut grid = Solver::from_network(network, Options::default())?;
/// grid.apply(Update::new().set_edge("L1", 0.0))?;
/// grid.settle()?;
/// let flow = &grid.outputs(&OutputSelection::Listed(vec!["L2".into()]))?[0];
/// assert!((flow.value.unwrap() - 1.0).abs() <= flow.error_bound);
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "NetworkDefinition", into = "NetworkDefinition"))]
pub struct Network {
    order: usize,
    labels: Option<Arc<Names>>,
    pub(crate) edges: Option<Edges>,
    pub(crate) inputs: Arc<Inputs>,
    plain: Arc<PlainOutputs>,
    /// The limits of all outputs.
    pub(crate) limits: Vec<Limits>,
}

/// Whether a pair of labels also selects an edge from the second to the first.
#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Given,
    Either,
}

/// The value of an output that is not an edge: `Σ coefficient · x[unknown] + offset`.
#[derive(Debug, PartialEq)]
pub(crate) struct LinearForm {
    /// The unknowns with their coefficients.
    pub terms: Vec<(u32, f64)>,
    pub offset: f64,
}

/// The outputs that are not edges.
#[derive(Debug, Default, PartialEq)]
struct PlainOutputs {
    names: Names,
    forms: Vec<LinearForm>,
    term_count: usize,
}

impl Network {
    /// Maximum length of a label, or of the name of an edge or output, in bytes.
    pub const MAX_NAME_BYTES: usize = MAX_NAME_BYTES;
    /// Maximum number of outputs that are not edges.
    pub const MAX_OUTPUTS: usize = 1 << 16;
    /// Maximum total number of terms in those outputs.
    pub const MAX_TERMS: usize = 1 << 20;

    pub(crate) fn empty(order: usize) -> Self {
        Self {
            order,
            labels: None,
            edges: None,
            inputs: Arc::default(),
            plain: Arc::default(),
            limits: vec![],
        }
    }

    /// Returns the shift of an edge, including the potentials of its grounded ends.
    fn total_shift(&self, Terminals { nodes, shift }: Terminals) -> f64 {
        let [from, to] = nodes.map(|node| self.potential(node).unwrap_or(0.0));
        shift - (from - to)
    }

    /// Returns the value of `x` at a grounded node.
    pub(crate) fn potential(&self, node: u32) -> Option<f64> {
        self.edges.as_ref()?.topology.potential(node)
    }

    /// Returns the system that the edges define, or `None` without edges. O(n + edges).
    pub fn system(&self) -> Option<LinearSystem> {
        let (a, b) = self.edges.as_ref()?.system();
        Some(LinearSystem::new(a, b).expect("sums of validated values are finite"))
    }

    /// Returns n, the number of unknowns.
    pub fn order(&self) -> usize {
        self.order
    }

    /// Returns whether edges define the system.
    pub fn has_edges(&self) -> bool {
        self.edges.is_some()
    }

    /// Returns the number of edges, including those that are out of service.
    pub fn edge_count(&self) -> usize {
        self.edges.as_ref().map_or(0, |edges| edges.values.len())
    }

    /// Returns the number of outputs, including the edges.
    pub fn output_count(&self) -> usize {
        self.limits.len()
    }

    /// Returns the labels of the n unknowns, if they have any. That of a vacant position is empty.
    pub fn labels(&self) -> Option<&[String]> {
        self.labels.as_ref().map(|names| &names.list[..])
    }

    /// Returns `b` as it was given, if edges define the system. [`Solver::b`](crate::Solver::b)
    /// also includes the inputs, offsets, shifts and potentials. O(1), or O(n) with inputs.
    pub fn b(&self) -> Option<Cow<'_, [f64]>> {
        self.edges.as_ref().map(|edges| self.own_b(&edges.injection))
    }

    /// Returns the index of an unknown. O(log n).
    ///
    /// # Errors
    /// Fails if the index is out of range or vacant, or the label does not exist.
    pub fn unknown(&self, id: &Id) -> Result<usize, NetworkError> {
        let index = names::resolve(id, self.order, self.labels.as_deref().as_slice(), "a label")?;
        self.check_occupied(index).map(|()| index)
    }

    /// Returns the index of the unknown with this label or, without labels, with this index as text.
    fn unknown_from_text(&self, text: &str) -> Result<usize, NetworkError> {
        let index = text.parse().ok().filter(|_| self.labels.is_none());
        self.unknown(&index.map_or_else(|| text.into(), Id::Index))
    }

    /// Returns whether an edge has this name. O(log edges).
    fn has_edge(&self, name: &str) -> bool {
        self.edge_names().is_some_and(|names| names.find(name).is_some())
    }

    /// Returns the index of an edge. O(log(n + edges)).
    fn edge(&self, id: &Id, direction: Direction) -> Result<usize, NetworkError> {
        let topology = &self.require_edges()?.topology;
        let Id::Pair(ends) = id else {
            return names::resolve(id, self.edge_count(), &[&topology.names], "an edge's name");
        };

        let [from, to] = ends.each_ref().map(|label| self.unknown_from_text(label));
        let from = from? as u32;
        let to = to? as u32;

        let is_reversed = direction == Direction::Either && topology.between([from, to]).len() == 0;
        let mut found = topology.between(if is_reversed { [to, from] } else { [from, to] });
        let count = found.len();
        let first = found.next();
        if let (Some(edge), 1) = (first, count) {
            return Ok(edge as usize);
        }

        // The error suggests one of several parallel edges, or one in the other direction.
        let other = first.or_else(|| topology.between([to, from]).next());
        Err(NetworkError {
            is_unknown_name: true,
            closest: other.map(|edge| self.output_name(edge as usize).to_owned()),
            ..NetworkError::new(format!("one edge from `{}` to `{}`", ends[0], ends[1]), count)
        })
    }

    fn require_edges(&self) -> Result<&Edges, NetworkError> {
        self.edges.as_ref().ok_or_else(|| {
            NetworkError::new("a system that is defined by edges", "one defined by a matrix")
        })
    }

    /// Returns the index of an edge or another output.
    pub(crate) fn output(&self, id: &Id) -> Result<usize, NetworkError> {
        self.output_among(id, &self.plain)
    }

    fn output_among(&self, id: &Id, plain: &PlainOutputs) -> Result<usize, NetworkError> {
        if let Id::Pair(_) = id {
            return self.edge(id, Direction::Given);
        }
        let lists = Vec::from_iter(self.edge_names().into_iter().chain([&plain.names]));
        let count = self.edge_count() + plain.forms.len();
        names::resolve(id, count, &lists, "the name of an edge or output")
    }

    fn edge_names(&self) -> Option<&Names> {
        self.edges.as_ref().map(|edges| &edges.topology.names)
    }

    /// Returns the name of an edge or another output.
    ///
    /// # Panics
    /// Panics if `index` is out of range.
    pub fn output_name(&self, index: usize) -> &str {
        let edge = self.edge_names().and_then(|names| names.list.get(index));
        edge.unwrap_or_else(|| &self.plain.names.list[index - self.edge_count()])
    }

    /// Returns the definition of an output that is not an edge.
    pub(crate) fn plain_output(&self, index: usize) -> &LinearForm {
        &self.plain.forms[index - self.edge_count()]
    }

    /// Returns the label of an unknown or, without labels, its index.
    pub(crate) fn label(&self, unknown: usize) -> Id {
        self.labels().map_or(Id::Index(unknown), |labels| labels[unknown].as_str().into())
    }

    /// Returns the index of the edge or output `name`.
    pub(crate) fn find_output(&self, name: &str) -> Option<usize> {
        let plain = || Some(self.edge_count() + self.plain.names.find(name)?);
        self.edge_names().and_then(|names| names.find(name)).or_else(plain)
    }

    /// Replaces the indices in phrases such as `x[3]`, `b[3]` and `row 3` by labels.
    pub fn relabel(&self, text: &str) -> String {
        let labels = self.labels().unwrap_or_default();
        let mut result = String::new();
        let mut rest = text;
        while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
            let (before, tail) = rest.split_at(start);
            let (digits, after) =
                tail.split_at(tail.bytes().take_while(u8::is_ascii_digit).count());
            rest = after;
            let word = before.rsplit_terminator(' ').next().unwrap_or_default();
            let is_unknown = matches!(word.trim_start_matches(['(', '`']), "x[" | "b[" | "row");
            let label = digits.parse().ok().and_then(|index: usize| labels.get(index));
            let label = label.filter(|label| is_unknown && !label.is_empty());
            result += before;
            result += label.map_or(digits, String::as_str);
        }
        result + rest
    }

    /// Returns the approximate size in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let forms = 32 * self.plain.forms.len() + 16 * self.plain.term_count;
        self.labels.as_ref().map_or(0, |names| names.memory_bytes())
            + self.edges.as_ref().map_or(0, Edges::memory_bytes)
            + self.inputs.memory_bytes()
            + self.plain.names.memory_bytes()
            + (forms + size_of_val(&self.limits[..])) as u64
    }
}

impl Error {
    /// Words the message and the hint in terms of `network`.
    pub(crate) fn with_labels(self, network: Option<&Network>) -> Self {
        const ISLAND_HINT: &str = "reconnect the island, or change its entries of `b` so that they \
                                   sum to 0; the outputs of the grounded part can still be read";
        let Some(network) = network else { return self };
        let hint = if network.has_edges() && !self.undetermined().is_empty() {
            Some(ISLAND_HINT.to_owned())
        } else {
            self.hint().map(|hint| network.relabel(hint))
        };
        let message = network.relabel(&self.diagnosis().to_string());
        self.reworded(message, hint)
    }
}

pub(crate) fn check_length(
    field: NetworkField,
    found: usize,
    n: usize,
) -> Result<(), NetworkError> {
    let error = || NetworkError::new(format!("length {n}"), format!("length {found}"));
    if found == n { Ok(()) } else { Err(error().at(field, found.min(n))) }
}

fn check_value(value: f64) -> Result<f64, NetworkError> {
    if value.abs() <= MAX_VALUE {
        Ok(value)
    } else {
        Err(NetworkError::new(
            format!("a finite value with a magnitude of at most {MAX_VALUE:e}"),
            format!("{value:e}"),
        ))
    }
}

fn check_limits(limits: Limits) -> Result<(), NetworkError> {
    let [min, max] = limits.range();
    if limits.min.into_iter().chain(limits.max).all(f64::is_finite) && min <= max {
        Ok(())
    } else {
        Err(NetworkError::new("finite limits with min ≤ max", format!("{min} and {max}")))
    }
}
