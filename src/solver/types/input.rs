//! [`Input`]: a named number on which a system depends, and the edits of inputs.

use crate::types::network::{Id, MAX_NAME_BYTES};

/// Estimated memory of an input, without its name and its terms.
pub(crate) const BYTES_PER_INPUT: usize = 240;

/// Estimated memory of one term of an input, with the value that depends on it.
pub(crate) const BYTES_PER_INPUT_TERM: usize = 256;

/// A named number on which the system depends, such as the power of a load or the state of a breaker.
///
/// An entry of `b` or `A` is its *own value*, plus `coefficient · value` for each input that lists it. The
/// weight of an edge is its own weight, times the value of each input that lists it. Other edits change
/// the own values, so they and the inputs do not overwrite each other.
///
/// # Examples
/// ```
/// use weir_solver::{Input, Matrix, Options, Solver, Update};
///
/// let a = Matrix::from_triplets(1, [(0, 0, 2.0)]);
/// let mut solver = Solver::new(a, [10.0], Options::default())?;
/// solver.apply(Update::new().add_input(Input::new("load").with_b(0, -1.0)))?;
/// solver.apply(Update::new().set_input("load", 4.0))?;
/// assert!((solver.x()?[0] - 3.0).abs() < 1e-6);
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Input {
    /// The name by which updates refer to the input. It may also be that of an edge or an output.
    pub name: String,
    /// Without it, an existing input keeps its value. A new one is then 1 if it has `entries` or
    /// `edges`, and otherwise 0.
    pub value: Option<f64>,
    /// Entries of `b` with their coefficients. Without labels, a name can be an index as text.
    pub b: Vec<(Id, f64)>,
    /// The rows, columns and coefficients of entries of `A`, in a system without edges.
    pub entries: Vec<(Id, Id, f64)>,
    /// The edges whose weights the value multiplies.
    pub edges: Vec<Id>,
    /// Whether the input is a state, such as that of a breaker, for which only 0 and 1 are valid.
    pub binary: bool,
    /// The value for which the rest of the system was computed, if that depends on the input in a way
    /// that its terms cannot express. See [`Network::unexpected_inputs`](crate::Network::unexpected_inputs).
    pub expected: Option<f64>,
    /// How many agents must report the input before a server changes it. The solver only stores this.
    pub min_reporters: Option<u16>,
}

impl Input {
    /// Creates an input on which nothing depends yet.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Sets the initial value.
    #[must_use]
    pub fn with_value(self, value: f64) -> Self {
        Self { value: Some(value), ..self }
    }

    /// Adds `coefficient · value` to `b[row]`.
    #[must_use]
    pub fn with_b(mut self, row: impl Into<Id>, coefficient: f64) -> Self {
        self.b.push((row.into(), coefficient));
        self
    }

    /// Adds `coefficient · value` to `A[row, col]`.
    #[must_use]
    pub fn with_entry(mut self, row: impl Into<Id>, col: impl Into<Id>, coefficient: f64) -> Self {
        self.entries.push((row.into(), col.into(), coefficient));
        self
    }

    /// Multiplies the weight of an edge by the value.
    #[must_use]
    pub fn with_edge(mut self, edge: impl Into<Id>) -> Self {
        self.edges.push(edge.into());
        self
    }

    /// Rejects all values but 0 and 1.
    #[must_use]
    pub fn binary(self) -> Self {
        Self { binary: true, ..self }
    }

    /// Returns the number of entries and edges that depend on the input.
    pub fn term_count(&self) -> usize {
        self.b.len() + self.entries.len() + self.edges.len()
    }
}

/// The edits of inputs in an update. They take effect in the order of these fields, after the changes
/// of nodes and edges.
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct InputEdits {
    /// The names of the inputs to remove.
    pub remove: Vec<String>,
    /// New inputs, and new definitions of existing ones.
    pub add: Vec<Input>,
    /// New values.
    pub set: Vec<(String, f64)>,
    /// When the values of `set` were measured, in microseconds since the Unix epoch. A server orders
    /// them by it, and the solver ignores it.
    pub time: Option<i64>,
}

impl InputEdits {
    /// Returns the number of edits. Each term of a definition counts as one more.
    pub fn len(&self) -> usize {
        let added: usize = self.add.iter().map(|input| 1 + input.term_count()).sum();
        self.remove.len() + added + self.set.len()
    }

    /// Returns whether there are no edits.
    pub fn is_empty(&self) -> bool {
        self.remove.is_empty() && self.add.is_empty() && self.set.is_empty()
    }

    /// Estimates the memory for the definitions.
    pub(crate) fn added_bytes(&self) -> usize {
        let bytes = |input: &Input| {
            let edge_names = input.edges.iter().map(|edge| match edge {
                Id::Name(name) => name.len(),
                Id::Index(_) | Id::Pair(_) => MAX_NAME_BYTES,
            });
            let names = input.name.len() + edge_names.sum::<usize>();
            BYTES_PER_INPUT + BYTES_PER_INPUT_TERM * input.term_count() + names
        };
        self.add.iter().map(bytes).sum()
    }

    pub(crate) fn append(&mut self, later: Self) {
        self.remove.extend(later.remove);
        self.add.extend(later.add);
        self.set.extend(later.set);
        self.time = later.time.or(self.time);
    }
}

/// The own value of an entry of `A` or `b` to which inputs add. See [`Input`].
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct OwnValue {
    /// The row of the entry.
    pub row: u32,
    /// The column of an entry of `A`, or `None` for `b`.
    pub col: Option<u32>,
    /// The entry without the inputs.
    pub value: f64,
}
