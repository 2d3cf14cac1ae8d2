//! Parsing of a system that is uploaded as files: a matrix in any format that
//! `weir_formats::matrix_file` reads, an optional right-hand side, and options. `http` extracts the
//! files from the request.

use weir_formats::matrix_file::{self, MatrixFileError};
use weir_formats::matrix_market::{MatrixMarketError, RawMatrix, ReadLimits};
use weir_formats::numpy::NumpyError;
use weir_solver::advanced::matrix_errors;

use crate::protocol::json::JsonReader;
use crate::protocol::matrix::MatrixPointers;
use crate::protocol::options::{RequestOptions, locate_option_error};
use crate::protocol::problem::{Problem, ProblemEntry, ProblemKind};
use crate::protocol::solve::{SolveRequest, invalid_system};
use crate::protocol::warning::Warning;

impl SolveRequest {
    /// Parses a matrix file and an optional right-hand side file, in time linear in their size.
    /// Without `vector`, `b` is taken from the matrix file if it has one, and otherwise defaults to
    /// all ones with a warning.
    ///
    /// # Errors
    /// Returns a problem that names the file and the location of the error.
    pub fn from_files(
        matrix: &[u8],
        vector: Option<&[u8]>,
        options: RequestOptions,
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
        let RequestOptions { solve, stream, mut warnings } = options;
        let vector = match (vector, b) {
            (Some(vector), _) => {
                matrix_file::read_b(vector, rows).map_err(|error| file_problem("vector", &error))?
            }
            (None, Some(b)) => b,
            (None, None) => {
                let detail = "no right-hand side was provided; using a vector of ones".to_owned();
                warnings.push(Warning { pointer: String::new(), detail });
                vec![1.0; rows]
            }
        };
        Ok(Self {
            rows,
            cols,
            arrays,
            vector,
            network: None,
            initial_guess: None,
            options: solve,
            stream,
            warnings,
            pointers,
        })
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

impl RequestOptions {
    /// Returns these options overridden by those in the JSON object `text`. `part` names that
    /// object in error pointers.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid options.
    pub fn with_json(self, text: &[u8], part: &str) -> Result<Self, Problem> {
        let text = std::str::from_utf8(text).map_err(|_| {
            Problem::new(
                ProblemKind::MalformedBody,
                format!("part `{part}` is not valid UTF-8; send it as UTF-8 encoded JSON"),
            )
        })?;
        let mut options = self;
        let mut reader = JsonReader::new(text, part);
        options.read_all(&mut reader)?;
        reader.finish()?;
        let prefix = format!("{part}/");
        let errors = &mut reader.errors;
        options
            .solve
            .errors()
            .into_iter()
            .for_each(|error| errors.push(locate_option_error(&prefix, error)));
        match errors.is_empty() {
            true => Ok(options),
            false => Err(Problem::from_field_errors(ProblemKind::InvalidRequest, errors)),
        }
    }
}

fn file_problem(file: &str, error: &MatrixFileError) -> Problem {
    let kind = match error {
        MatrixFileError::Text(MatrixMarketError::BShape { .. }) => ProblemKind::InvalidSystem,
        MatrixFileError::Text(MatrixMarketError::TooLarge { .. }) => ProblemKind::BodyTooLarge,
        MatrixFileError::Text(_) => ProblemKind::MalformedBody,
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
