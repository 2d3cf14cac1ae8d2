//! Parsing of the JSON fields that define a system, for a new session or a replacement: `matrix` or
//! `edges`, `vector`, `labels` and `outputs`.

use weir_solver::advanced::{Diagnosis, MatrixArrays};
use weir_solver::{Edge, Error, Ground, Id, Network, NetworkDefinition};

use crate::protocol::fields::{read_optional_number, reject_unknown_field, report_missing};
use crate::protocol::json::{FieldError, JsonReader, SyntaxError, ValueKind};
use crate::protocol::matrix::{MatrixPointers, MatrixRequest, read_matrix};
use crate::protocol::output_fields::{LimitFields, check_length, read_outputs};
use crate::protocol::outputs::{read_id, read_name};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::warning::Warning;

pub(super) const EDGE_FIELDS: [&str; 9] =
    ["name", "from", "to", "weight", "shift", "offset", "min", "max", "limit"];

/// The description of a valid right-hand side, shown as `expected` in errors about a request's
/// `vector` field.
pub(super) const VECTOR_EXPECTED: &str = "the right-hand side as an array of numbers";

/// The arrays of `A` and `b`, which are not yet validated, and the system's network.
pub(super) struct SystemParts {
    pub matrix: MatrixRequest,
    pub vector: Vec<f64>,
    pub network: Option<Network>,
}

impl SystemParts {
    /// Builds `A` and `b` from a network that has edges. O(edges).
    pub fn from_edges(network: Network) -> Self {
        let system = network.system().expect("the caller passed edges");
        let (rows, order) = (system.rows(), system.order());
        let arrays = MatrixArrays::CompressedRows {
            row_pointers: rows.pointers().to_vec(),
            col_indices: rows.indices().to_vec(),
            values: rows.values().to_vec(),
        };
        let pointers = MatrixPointers::for_files();
        let matrix = MatrixRequest { rows: order, cols: order, arrays, pointers };
        Self { matrix, vector: system.b().to_vec(), network: Some(network) }
    }
}

#[derive(Default)]
pub(super) struct SystemFields {
    matrix: Option<MatrixRequest>,
    vector: Option<Vec<f64>>,
    definition: NetworkDefinition,
    matrix_seen: bool,
    vector_seen: bool,
}

impl SystemFields {
    /// Reads the field `name` and returns `true`, or returns `false` if it does not define the
    /// system.
    pub fn read(
        &mut self,
        reader: &mut JsonReader<'_>,
        name: &str,
        warnings: &mut Vec<Warning>,
    ) -> Result<bool, SyntaxError> {
        let definition = &mut self.definition;
        match name {
            "matrix" => (self.matrix_seen, self.matrix) = (true, read_matrix(reader, warnings)?),
            "vector" => (self.vector_seen, self.vector) = (true, reader.numbers()?),
            "labels" | "edges" | "ground" | "outputs" if reader.null()? => {}
            "labels" => {
                // An empty label is a vacant position, as in a system that was downloaded.
                definition.labels =
                    reader.items(|it| Ok(it.string("a name")?.unwrap_or_default().into_owned()))?;
            }
            "ground" => {
                definition.ground.extend(reader.items(read_ground)?.into_iter().flatten().flatten())
            }
            "edges" => definition.edges = Some(read_edges(reader, |index, _| index.to_string())?),
            "outputs" => definition.outputs = read_outputs(reader)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Records an error unless there is a `vector` and either a `matrix` or `edges`.
    pub fn check_required(&self, reader: &mut JsonReader<'_>) {
        let has_edges = self.definition.edges.is_some();
        if self.matrix_seen && has_edges {
            let (pointer, found) = ("/edges".to_owned(), "both".to_owned());
            let expected = "either `matrix` or `edges`".to_owned();
            reader.errors.push(FieldError { pointer, expected, found });
        }
        let required = [
            ("matrix", !self.matrix_seen && !has_edges, "a matrix"),
            ("vector", !self.vector_seen, VECTOR_EXPECTED),
        ];
        report_missing(reader, &required);
    }

    /// Validates the network, and with edges builds the arrays from it.
    ///
    /// # Errors
    /// Fails with the field errors of `reader`, or else if the network is invalid.
    pub fn finish(self, reader: &JsonReader<'_>) -> Result<SystemParts, Problem> {
        let Self { matrix, vector, mut definition, .. } = self;
        let Some(vector) = vector.filter(|_| reader.errors.is_empty()) else {
            return Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors));
        };
        definition.order = vector.len();
        let Some(matrix) = matrix else {
            definition.b = vector;
            return Ok(SystemParts::from_edges(
                Network::restore(definition).map_err(invalid_network)?,
            ));
        };
        let has_network = definition.labels.is_some()
            || !definition.outputs.is_empty()
            || !definition.ground.is_empty();
        let network = has_network.then(|| Network::restore(definition).map_err(invalid_network));
        Ok(SystemParts { matrix, vector, network: network.transpose()? })
    }
}

fn invalid_network(error: Error) -> Problem {
    match error.diagnosis() {
        Diagnosis::Network(error) => error.into(),
        _ => Problem::new(ProblemKind::InvalidSystem, error.to_string()),
    }
}

fn read_names(reader: &mut JsonReader<'_>) -> Result<Option<Vec<String>>, SyntaxError> {
    reader.items(|reader| Ok(read_name(reader)?.unwrap_or_default()))
}

/// Reads one end of every edge. `null` is ground.
fn read_ends(reader: &mut JsonReader<'_>) -> Result<Option<Vec<Option<Id>>>, SyntaxError> {
    reader.items(|reader| if reader.null()? { Ok(None) } else { read_id(reader) })
}

/// Reads a node at potential 0, or an object with `node` and `potential`.
pub(super) fn read_ground(reader: &mut JsonReader<'_>) -> Result<Option<Ground>, SyntaxError> {
    if reader.peek()? != ValueKind::Object {
        return Ok(read_id(reader)?.map(Ground::from));
    }
    let (mut node, mut potential) = (None, None);
    reader.object("an object", |reader, name| match name {
        "node" => read_id(reader).map(|id| node = id),
        "potential" => reader.number().map(|value| potential = value),
        _ => reject_unknown_field(reader, name, &["node", "potential"]),
    })?;
    report_missing(
        reader,
        &[("node", node.is_none(), "a node"), ("potential", potential.is_none(), "a number")],
    );
    Ok(node.zip(potential).map(|(node, potential)| Ground { node, potential }))
}

/// Reads the columns of `edges`. The result is meaningful only if no field error was recorded.
pub(super) fn read_edges(
    reader: &mut JsonReader<'_>,
    default_name: fn(usize, [&Option<Id>; 2]) -> String,
) -> Result<Vec<Edge>, SyntaxError> {
    let (mut names, mut from, mut to, mut weight, mut offset) = (None, None, None, None, None);
    let (mut shift, mut min, mut max, mut limit) = (None, None, None, None);
    let is_object = reader.object("an object with `from`, `to` and `weight`", |reader, name| {
        match name {
            "from" => from = read_ends(reader)?,
            "to" => to = read_ends(reader)?,
            "weight" => weight = reader.numbers()?,
            _ if EDGE_FIELDS.contains(&name) && reader.null()? => {}
            "name" => names = read_names(reader)?,
            "shift" => shift = reader.numbers()?,
            "offset" => offset = reader.numbers()?,
            "min" => min = reader.items(read_optional_number)?,
            "max" => max = reader.items(read_optional_number)?,
            "limit" => limit = reader.items(read_optional_number)?,
            _ => reject_unknown_field(reader, name, &EDGE_FIELDS)?,
        }
        Ok(())
    })?;
    if is_object {
        let ends = "an array of indices, labels or null for ground";
        let weights = ("weight", weight.is_none(), "an array of numbers");
        report_missing(
            reader,
            &[("from", from.is_none(), ends), ("to", to.is_none(), ends), weights],
        );
    }
    let Some(from) = from else { return Ok(vec![]) };
    let count = from.len();
    let (mut names, mut to) =
        (column(reader, "name", names, count), column(reader, "to", to, count));
    let mut weight = column(reader, "weight", weight, count);
    let mut shift = column(reader, "shift", shift, count);
    let mut offset = column(reader, "offset", offset, count);
    let [mut min, mut max, mut limit] = [("min", min), ("max", max), ("limit", limit)]
        .map(|(field, values)| column(reader, field, values, count));
    let edges = from.into_iter().enumerate().map(|(index, from)| {
        let [min, max, limit] = [&mut min, &mut max, &mut limit].map(|it| it.next().flatten());
        let to = to.next().flatten();
        Edge {
            name: names.next().unwrap_or_else(|| default_name(index, [&from, &to])),
            from,
            to,
            shift: shift.next().unwrap_or_default(),
            weight: weight.next().unwrap_or_default(),
            offset: offset.next().unwrap_or_default(),
            limits: LimitFields { min, max, limit }.finish(reader, format_args!("/{index}")),
        }
    });
    Ok(edges.collect())
}

/// Returns the items of a column of `edges`, if it is present, and checks that it has `count`.
fn column<T>(
    reader: &mut JsonReader<'_>,
    field: &str,
    items: Option<Vec<T>>,
    count: usize,
) -> std::vec::IntoIter<T> {
    if let Some(items) = &items {
        check_length(reader, field, items.len(), (count, "edge in `from`"));
    }
    items.unwrap_or_default().into_iter()
}
