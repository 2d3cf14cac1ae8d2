//! Parsing of a system that is uploaded as files: a matrix in any format that
//! `weir_formats::matrix_file` reads, an optional right-hand side, and options. `http` extracts the
//! files from the request.

use schemars::JsonSchema;
use weir_formats::matrix_file::{self, MatrixFileError};
use weir_formats::matrix_market::{MatrixMarketError, RawMatrix, ReadLimits};
use weir_formats::numpy::NumpyError;
use weir_solver::advanced::matrix_errors;

use crate::json::schema::non_null;
use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemEntry, ProblemKind};
use crate::solve::matrix::{MatrixPointers, MatrixRequest};
use crate::solve::options::{MissingB, Options, RequestOptions};
use crate::solve::{SolveRequest, invalid_system};

/// A linear system as uploaded files: `matrix` and `vector`, or the resistor network that `edges`,
/// `ground` and `inject` describe.
#[derive(JsonSchema)]
#[schemars(extend("anyOf" = [{ "required": ["matrix"] }, { "required": ["edges", "inject"] }]))]
pub struct SystemUpload {
    /// A Matrix Market or Harwell-Boeing file, optionally compressed with gzip.
    #[schemars(transform = non_null, extend("contentMediaType" = "text/x-matrix-market"))]
    pub matrix: Option<String>,
    /// The right-hand side `b`: Matrix Market, or a CSV table with one column, one row, or two
    /// columns of which the first has indices or names.
    #[schemars(transform = non_null, extend("contentMediaType" = "text/x-matrix-market"))]
    pub vector: Option<String>,
    /// The `x` to start from, in the same formats as `vector`. The default is zero.
    #[schemars(transform = non_null, extend("contentMediaType" = "text/x-matrix-market"))]
    pub initial_guess: Option<String>,
    /// A CSV table with the columns `from`, `to` and either `weight` or its inverse `ohm`, and
    /// optionally `name`, `offset`, `min`, `max` and `limit`. The unknowns are the potentials of
    /// the ungrounded nodes, in order of first appearance, and are labeled with their names.
    #[schemars(transform = non_null, extend("contentMediaType" = "text/csv"))]
    pub edges: Option<String>,
    /// The nodes of `edges` that are at potential 0, one per part.
    #[schemars(transform = non_null)]
    pub ground: Option<Vec<String>>,
    /// The current or power to inject into nodes of `edges`. Each part is one `NODE=AMOUNT`, or a
    /// CSV table with the column `node` and the columns `injection`, `load` or both. They add up.
    #[schemars(transform = non_null)]
    pub inject: Option<Vec<String>>,
    #[schemars(transform = non_null)]
    pub options: Option<Options>,
}

impl SystemUpload {
    /// The matrix of the example solve request as a Matrix Market file.
    pub const EXAMPLE_MATRIX: &str = "%%MatrixMarket matrix coordinate real symmetric\n3 3 5\n1 1 2\n2 1 -1\n2 2 2\n3 2 -1\n3 3 2\n";
}

impl SolveRequest {
    /// Parses a matrix file and an optional right-hand side file, in time linear in their size.
    /// Without `vector`, `b` is taken from the matrix file if it has one, and otherwise follows
    /// [`RequestOptions::missing_b`].
    ///
    /// # Errors
    /// Returns a problem that names the file and the location of the error.
    pub fn from_files(
        matrix: &[u8],
        vector: Option<&[u8]>,
        mut options: RequestOptions,
    ) -> Result<Self, Problem> {
        let RawMatrix { rows, cols, arrays, b } =
            matrix_file::read_matrix(matrix, ReadLimits::default())
                .map_err(|error| file_problem("matrix", &error))?;
        let pointers = MatrixPointers::for_files();
        // A one-line file can declare any number of rows, so validate the matrix before allocating
        // `b`.
        let errors = matrix_errors(rows, cols, &arrays);
        if !errors.is_empty() {
            return Err(invalid_system(&pointers, errors));
        }
        let vector = match (vector, b) {
            (Some(vector), _) => {
                matrix_file::read_b(vector, rows).map_err(|error| file_problem("vector", &error))?
            }
            (None, Some(b)) => b,
            (None, None) if options.missing_b == MissingB::Rejected => {
                let detail = "the matrix has no right-hand side, and a replacement sets both `A` \
                              and `b`";
                return Err(Problem::new(ProblemKind::InvalidSystem, detail).with_hint(
                    "send a form with the parts `matrix` and `vector`, or an archive with `b`",
                ));
            }
            (None, None) => {
                let detail = "no right-hand side was provided; using a vector of ones".to_owned();
                options.warnings.push(Warning { pointer: String::new(), detail });
                vec![1.0; rows]
            }
        };
        Ok(Self::new(MatrixRequest { rows, cols, arrays, pointers }, vector, options))
    }

    /// Sets the initial guess from a file in any format of a right-hand side.
    ///
    /// # Errors
    /// Fails if the file is malformed or has the wrong length.
    pub fn with_initial_guess(self, file: &[u8]) -> Result<Self, Problem> {
        let guess = matrix_file::read_b(file, self.rows)
            .map_err(|error| file_problem("initial_guess", &error))?;
        Ok(Self { initial_guess: Some(guess), ..self })
    }
}

fn file_problem(file: &str, error: &MatrixFileError) -> Problem {
    let kind = match error {
        MatrixFileError::Text(MatrixMarketError::BShape { .. }) => ProblemKind::InvalidSystem,
        MatrixFileError::Text(MatrixMarketError::TooLarge { .. }) => ProblemKind::BodyTooLarge,
        MatrixFileError::Text(_) | MatrixFileError::Table(_) => ProblemKind::MalformedBody,
        MatrixFileError::Numpy(error) => match **error {
            NumpyError::Shape { .. } => ProblemKind::InvalidSystem,
            NumpyError::TooLarge { .. } => ProblemKind::BodyTooLarge,
            _ => ProblemKind::MalformedBody,
        },
    };
    let entry = ProblemEntry {
        pointer: file.to_owned(),
        detail: error.to_string(),
        expected: None,
        found: None,
        current: None,
    };
    Problem { errors: vec![entry], ..Problem::new(kind, format!("{file}: {error}")) }
}
