//! Block solves on the wire: several right-hand sides for a session's `A`, and their solutions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_formats::numpy::{self, Archive, NumpyError};
use weir_policy::ids::{SessionName, SystemVersion};
use weir_solver::{BlockSolution, ErrorBound};

use crate::json::{finite, to_vec};
use crate::parse::{Json, Numbers};
use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemKind};
use crate::values::accuracy::ErrorBoundDef;

/// Maximum number of right-hand sides in one request.
pub(crate) const MAX_COLUMNS: usize = 4_096;

/// The name of the only array in an archive.
const ARRAY: &str = "b";

/// Right-hand sides to solve for with a session's matrix.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(example = Self::example())]
pub struct BlockSolveRequest {
    /// The right-hand sides. Each has one entry per unknown.
    #[schemars(length(min = 1, max = MAX_COLUMNS))]
    pub vectors: Vec<Numbers<f64>>,
}

impl BlockSolveRequest {
    /// Returns an example request for two columns of the inverse of a 3 × 3 matrix.
    pub fn example() -> Value {
        json!({ "vectors": [[1, 0, 0], [0, 1, 0]] })
    }
}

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
        Json::new(body).read(|BlockSolveRequest { vectors }, findings| {
            let length = vectors.first()?.0.len();
            let mut values = Vec::with_capacity(vectors.iter().map(|vector| vector.0.len()).sum());
            for (index, Numbers(vector)) in vectors.into_iter().enumerate() {
                let item = "entry of the first right-hand side";
                findings.check_length(format_args!("/vectors/{index}"), vector.len(), length, item);
                values.extend(vector);
            }
            Some(Self { values, length, pointer: "/vectors", warnings: findings.take_warnings() })
        })
    }

    /// Parses an `.npz` archive whose array `b` is a vector, or has a right-hand side in each
    /// column. The caller must have checked its decompressed size.
    ///
    /// # Errors
    /// Fails if the archive is malformed, has other arrays, or `b` is invalid.
    pub fn from_npz(body: &[u8]) -> Result<Self, Problem> {
        let invalid = |expected: &str, found: String| {
            Problem::at(ProblemKind::InvalidRequest, "/b", expected, found)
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
        if !(1..=MAX_COLUMNS).contains(&columns) {
            return Err(invalid(
                &format!("1 to {MAX_COLUMNS} right-hand sides"),
                columns.to_string(),
            ));
        }

        let values = numpy::to_columns(array).map_err(malformed)?;
        if let Some(position) = values.iter().position(|value| !value.is_finite()) {
            let row = position % length;
            let column = position / length;
            let found = format!("{} in row {row} of column {column}", values[position]);
            return Err(invalid("finite numbers", found));
        }
        Ok(Self { values, length, pointer: "/b", warnings: vec![] })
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
        Err(Problem::at(ProblemKind::InvalidSystem, self.pointer, expected, found))
    }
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
