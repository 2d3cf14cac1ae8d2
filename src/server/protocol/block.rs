//! Block solves on the wire: several right-hand sides for a session's `A`, and their solutions.

use schemars::JsonSchema;
use serde::Serialize;
use weir_formats::numpy::{self, Archive, NumpyError};
use weir_solver::{BlockSolution, ErrorBound};

use crate::ids::{SessionName, SystemVersion};
use crate::protocol::accuracy::ErrorBoundDef;
use crate::protocol::fields::{report_missing, skip_unknown_field};
use crate::protocol::json::{FieldError, FieldErrors, JsonReader, finite, to_vec};
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};
use crate::protocol::warning::Warning;

/// Maximum number of right-hand sides in one request.
pub const MAX_COLUMNS: usize = 4_096;

pub(super) const FIELDS: [&str; 1] = ["vectors"];
/// The name of the only array in an archive.
const ARRAY: &str = "b";

/// Finite right-hand sides of equal length. There is at least one.
#[derive(Debug, PartialEq)]
pub struct RightHandSides {
    /// The right-hand sides, one after another.
    pub values: Vec<f64>,
    length: usize,
    /// Where the request holds them.
    pointer: &'static str,
    pub warnings: Vec<Warning>,
}

impl RightHandSides {
    /// Parses a JSON body, in time linear in its size.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        const EXPECTED: &str = "an array of right-hand sides";
        let mut reader = JsonReader::new(decode_utf8(body)?, "");
        let (mut values, mut warnings) = (vec![], vec![]);
        let (mut columns, mut length, mut is_seen) = (0, None, false);
        let is_object = reader.object("an object with `vectors`", |reader, name| {
            if name != "vectors" {
                return skip_unknown_field(&mut warnings, reader, name, &FIELDS);
            }
            is_seen = true;
            reader.array(EXPECTED, |reader, _| {
                let Some(vector) = reader.numbers()? else { return Ok(()) };
                let expected = *length.get_or_insert(vector.len());
                if vector.len() != expected {
                    let expected = format!("length {expected}, like the first right-hand side");
                    reader.push_error(expected, format!("length {}", vector.len()));
                }
                values.extend(vector);
                columns += 1;
                Ok(())
            })?;
            Ok(())
        })?;
        reader.finish()?;
        if is_object {
            report_missing(&mut reader, &[("vectors", !is_seen, EXPECTED)]);
        }
        if !reader.errors.is_empty() {
            return Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors));
        }
        check_columns("/vectors", columns)?;
        Ok(Self { values, length: length.unwrap_or(0), pointer: "/vectors", warnings })
    }

    /// Parses an `.npz` archive whose array `b` is a vector, or has a right-hand side in each
    /// column. The caller must have checked its decompressed size.
    ///
    /// # Errors
    /// Fails if the archive is malformed, has other arrays, or `b` is invalid.
    pub fn from_npz(body: &[u8]) -> Result<Self, Problem> {
        let invalid = |expected: &str, found| {
            field_problem(ProblemKind::InvalidRequest, "/b", expected.to_owned(), found)
        };
        let archive = Archive::open(body).map_err(malformed)?;
        let names: Vec<&str> = archive.names().collect();
        let Some(array) = archive.array(ARRAY).map_err(malformed)?.filter(|_| names.len() == 1)
        else {
            let found = format!("{} arrays", names.len());
            return Err(invalid("an archive whose only array is named `b`", found));
        };
        let (length, columns) = match *array.shape() {
            [length] => (length, 1),
            [length, columns] => (length, columns),
            ref shape => return Err(invalid("1 or 2 dimensions", shape.len().to_string())),
        };
        check_columns("/b", columns)?;
        let values = numpy::to_columns(array).map_err(malformed)?;
        if let Some(position) = values.iter().position(|value| !value.is_finite()) {
            let (row, column) = (position % length, position / length);
            let found = format!("{} in row {row} of column {column}", values[position]);
            return Err(invalid("finite numbers", found));
        }
        Ok(Self { values, length, pointer: "/b", warnings: vec![] })
    }

    /// Returns the number of values that an archive declares, or 0 if it is malformed.
    pub fn declared_values(archive: &[u8]) -> u64 {
        Archive::open(archive).and_then(|archive| archive.array_len(ARRAY)).unwrap_or(0)
    }

    /// Checks that the right-hand sides fit a system with this many unknowns.
    ///
    /// # Errors
    /// `invalid-system` if they do not.
    pub fn check_length(&self, unknowns: usize) -> Result<(), Problem> {
        if self.length == unknowns {
            return Ok(());
        }
        let expected = format!("right-hand sides of length {unknowns}, the number of unknowns");
        let found = format!("length {}", self.length);
        Err(field_problem(ProblemKind::InvalidSystem, self.pointer, expected, found))
    }
}

fn check_columns(pointer: &str, columns: usize) -> Result<(), Problem> {
    if (1..=MAX_COLUMNS).contains(&columns) {
        return Ok(());
    }
    let expected = format!("1 to {MAX_COLUMNS} right-hand sides");
    Err(field_problem(ProblemKind::InvalidRequest, pointer, expected, columns.to_string()))
}

fn field_problem(kind: ProblemKind, pointer: &str, expected: String, found: String) -> Problem {
    let mut errors = FieldErrors::default();
    errors.push(FieldError { pointer: pointer.to_owned(), expected, found });
    Problem::from_field_errors(kind, &errors)
}

fn malformed(error: NumpyError) -> Problem {
    Problem::new(ProblemKind::MalformedBody, error.to_string())
        .with_hint("write the body with `numpy.savez(file, b=B)`")
}

/// The solutions for several right-hand sides, all for one version of a session's `A`.
#[derive(Serialize, JsonSchema)]
pub struct BlockSolveResponse<'a> {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    /// Whether each right-hand side was solved iteratively, because no factorization fit in memory.
    pub iterative: bool,
    /// One solution per right-hand side, in request order.
    pub solutions: Vec<ColumnSolution<'a>>,
    pub warnings: Vec<Warning>,
}

/// The solution for one right-hand side.
#[derive(Serialize, JsonSchema)]
pub struct ColumnSolution<'a> {
    /// The measured `‖b − A x‖₂`, or `‖b − Aᵀx‖₂` for a transposed solve.
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    #[serde(with = "ErrorBoundDef")]
    pub error_bound: ErrorBound,
    pub x: &'a [f64],
}

/// The result of a block solve, with the system that it refers to.
pub struct SolvedBlock {
    pub session: SessionName,
    pub system_version: SystemVersion,
    /// The number of unknowns, which is positive.
    pub unknowns: usize,
    pub solution: BlockSolution,
    pub warnings: Vec<Warning>,
}

impl SolvedBlock {
    /// Encodes the result as a [`BlockSolveResponse`].
    pub fn into_json(self) -> Vec<u8> {
        let BlockSolution { x, residual_norms, error_bounds, is_iterative, .. } = self.solution;
        let columns = x.chunks(self.unknowns).zip(residual_norms).zip(error_bounds);
        let solutions = columns
            .map(|((x, residual_norm), error_bound)| ColumnSolution {
                residual_norm,
                error_bound,
                x,
            })
            .collect();
        to_vec(&BlockSolveResponse {
            session_id: self.session,
            system_version: self.system_version,
            iterative: is_iterative,
            solutions,
            warnings: self.warnings,
        })
    }

    /// Encodes the result as an `.npz` archive.
    pub fn into_npz(self) -> Vec<u8> {
        let Self { solution, unknowns, system_version, .. } = self;
        let bytes = 8 * solution.x.len() + 32 * solution.residual_norms.len() + 4_096;
        let mut archive = Vec::with_capacity(bytes);
        numpy::write_block_solution(&mut archive, &solution, unknowns, system_version.0)
            .expect("writing to a Vec cannot fail");
        archive
    }
}
