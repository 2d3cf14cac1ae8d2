//! Parsing of solve requests and assembly of their linear systems. Both are pure, but can take
//! hundreds of milliseconds for large systems, so run them on a background thread.

use weir_solver::advanced::{LinearSystem, MatrixArrays, SystemError, matrix_errors};
use weir_solver::{Network, Options};

use crate::protocol::fields::unknown_field_warning;
use crate::protocol::json::{FieldError, JsonReader, SyntaxError};
use crate::protocol::matrix::{MatrixPointers, MatrixRequest, read_matrix};
use crate::protocol::options::{RequestOptions, locate_option_error};
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::system_fields::{SystemFields, SystemParts};
use crate::protocol::warning::Warning;

/// The known fields of a solve request, including those that are accepted but ignored.
pub(super) const FIELDS: [&str; 14] = [
    "type",
    "session_id",
    "persistent",
    "matrix",
    "edges",
    "vector",
    "labels",
    "ground",
    "outputs",
    "method",
    "options",
    "initial_guess",
    "system_version",
    "flow_nexus",
];

/// The fields of the compatibility object `flow_nexus`, and the values of the two that select
/// nothing.
const FLOW_NEXUS_FIELDS: [&str; 3] =
    ["cost_aggregation", "swarm_topology", "verification_strategy"];
const TOPOLOGIES: [&str; 4] = ["mesh", "hierarchical", "ring", "star"];
const VERIFICATION_STRATEGIES: [&str; 1] = ["random_probe"];

/// A parsed solve request. Field types are checked; [`assemble`](Self::assemble) checks that the
/// arrays form a valid system.
#[derive(Debug, Clone, PartialEq)]
pub struct SolveRequest {
    pub rows: usize,
    pub cols: usize,
    pub arrays: MatrixArrays,
    pub vector: Vec<f64>,
    /// The labels, edges and outputs. With edges, `arrays` and `vector` were built from them.
    pub network: Option<Network>,
    pub initial_guess: Option<Vec<f64>>,
    pub options: Options,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    pub pointers: MatrixPointers,
}

/// An assembled linear system and the options for solving it.
#[derive(Debug)]
pub struct PreparedSolve {
    pub system: LinearSystem,
    pub network: Option<Network>,
    pub initial_guess: Option<Vec<f64>>,
    pub options: Options,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
}

impl SolveRequest {
    /// Parses a JSON body in time linear in its size. Arrays are parsed directly into their
    /// vectors.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        Self::from_json_with_options(RequestOptions::default(), body)
    }

    /// Parses a JSON body, starting from `options` that were given elsewhere, such as in the query
    /// string. Options in the body take precedence.
    ///
    /// # Errors
    /// See [`from_json`](Self::from_json).
    pub fn from_json_with_options(options: RequestOptions, body: &[u8]) -> Result<Self, Problem> {
        let text = decode_utf8(body)?;
        let mut reader = JsonReader::new(text, "");
        let mut fields = Fields { options, ..Fields::default() };
        let is_object = reader.object("an object with `matrix` and `vector`", |reader, name| {
            fields.read(reader, name)
        })?;
        reader.finish()?;
        if is_object {
            fields.system.check_required(&mut reader);
        }
        let errors = &mut reader.errors;
        let option_errors = fields.options.solve.errors();
        option_errors
            .into_iter()
            .for_each(|error| errors.push(locate_option_error("/options/", error)));
        let request = Self::from_parts(fields.system.finish(&reader)?, fields.options);
        Ok(Self { initial_guess: fields.initial_guess, ..request })
    }

    pub(super) fn from_parts(parts: SystemParts, options: RequestOptions) -> Self {
        let SystemParts { matrix: MatrixRequest { rows, cols, arrays, pointers }, vector, network } =
            parts;
        let RequestOptions { solve: options, stream, warnings } = options;
        Self {
            rows,
            cols,
            arrays,
            vector,
            network,
            initial_guess: None,
            options,
            stream,
            warnings,
            pointers,
        }
    }

    /// Parses a JSON matrix by itself. `b` is all ones.
    ///
    /// # Errors
    /// See [`from_json`](Self::from_json).
    pub fn from_matrix_json(text: &str) -> Result<Self, Problem> {
        let (mut reader, mut options) =
            (JsonReader::new(text, "/matrix"), RequestOptions::default());
        let matrix = read_matrix(&mut reader, &mut options.warnings)?;
        let matrix = matrix.filter(|_| reader.errors.is_empty()).ok_or_else(|| {
            Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors)
        })?;
        // A short text can declare any number of rows, so validate the matrix before allocating `b`.
        let errors = matrix_errors(matrix.rows, matrix.cols, &matrix.arrays);
        if !errors.is_empty() {
            return Err(invalid_system(&matrix.pointers, errors));
        }
        let vector = vec![1.0; matrix.rows];
        Ok(Self::from_parts(SystemParts { matrix, vector, network: None }, options))
    }

    /// Validates the arrays and assembles the linear system. O(nnz).
    ///
    /// # Errors
    /// Returns a problem that lists the errors in the system.
    pub fn assemble(self) -> Result<PreparedSolve, Problem> {
        let Self {
            rows,
            cols,
            arrays,
            vector,
            network,
            initial_guess,
            options,
            stream,
            warnings,
            pointers,
        } = self;
        let system = LinearSystem::assemble(rows, cols, arrays, vector)
            .map_err(|errors| invalid_system(&pointers, errors))?;
        Ok(PreparedSolve { system, network, initial_guess, options, stream, warnings })
    }
}

/// Reads one of the strings `choices`. For any other value, records a field error and returns
/// `None`.
fn read_choice(
    reader: &mut JsonReader<'_>,
    choices: &[&'static str],
) -> Result<Option<&'static str>, SyntaxError> {
    let (expected, found) = (format!("one of {}", choices.join(", ")), reader.describe()?);
    let Some(text) = reader.string("a name")? else { return Ok(None) };
    let choice = choices.iter().copied().find(|choice| text == *choice);
    if choice.is_none() {
        reader.push_error(expected, found);
    }
    Ok(choice)
}

/// Returns the error for the missing field `name` of the object at `parent`.
pub(super) fn missing_field(parent: &str, name: &str, expected: &str) -> FieldError {
    let (expected, found) = (expected.to_owned(), "nothing".to_owned());
    FieldError { pointer: format!("{parent}/{name}"), expected, found }
}

/// Returns the problem for arrays that do not form a valid linear system.
pub fn invalid_system(pointers: &MatrixPointers, errors: Vec<SystemError>) -> Problem {
    let mut field_errors = crate::protocol::json::FieldErrors::default();
    errors.into_iter().for_each(|error| field_errors.push(pointers.locate(error)));
    Problem::from_field_errors(ProblemKind::InvalidSystem, &field_errors)
}

#[derive(Default)]
struct Fields {
    system: SystemFields,
    initial_guess: Option<Vec<f64>>,
    options: RequestOptions,
}

impl Fields {
    fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        match name {
            _ if self.system.read(reader, name, &mut self.options.warnings)? => {}
            "initial_guess" if reader.null()? => {}
            "initial_guess" => self.initial_guess = reader.numbers()?,
            "system_version" if reader.null()? => {}
            "system_version" => _ = reader.integer(0..=u64::MAX)?,
            "session_id" | "persistent" | "method" | "feeds" | "cost_aggregation" => {
                self.options.read(reader, name)?
            }
            "options" => self.options.read_all(reader)?,
            "type" => {
                let found = reader.describe()?;
                if reader.string("\"solve_request\"")?.is_some_and(|text| text != "solve_request") {
                    reader.push_error("the string \"solve_request\"", found);
                }
            }

            "flow_nexus" if reader.null()? => {}
            "flow_nexus" => {
                reader
                    .object("an object", |reader, name| self.read_flow_nexus_field(reader, name))?;
            }
            _ => {
                self.options.warnings.push(unknown_field_warning(reader, name, &FIELDS));
                reader.skip()?;
            }
        }
        Ok(())
    }

    /// Reads a field of the compatibility object `flow_nexus`.
    fn read_flow_nexus_field(
        &mut self,
        reader: &mut JsonReader<'_>,
        name: &str,
    ) -> Result<(), SyntaxError> {
        match name {
            _ if reader.null()? => {}
            "cost_aggregation" => self.options.read(reader, name)?,
            "verification_strategy" => drop(read_choice(reader, &VERIFICATION_STRATEGIES)?),
            "swarm_topology" => {
                if read_choice(reader, &TOPOLOGIES)?.is_some_and(|it| it != "mesh") {
                    let detail = "treated as `mesh`: updates are always forwarded directly to the \
                         session's owner";
                    let pointer = reader.pointer().to_owned();
                    self.options.warnings.push(Warning { pointer, detail: detail.to_owned() });
                }
            }
            _ => {
                self.options.warnings.push(unknown_field_warning(reader, name, &FLOW_NEXUS_FIELDS));
                reader.skip()?;
            }
        }
        Ok(())
    }
}
